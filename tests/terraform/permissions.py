"""Whether the module permits what vipward calls, and nothing else: the calls as the source has them, not as somebody remembers them."""

import re
from pathlib import Path

REPOSITORY = Path(__file__).resolve().parents[2]
# Each operation of the AWS SDK begins so.
CALL = re.compile(r"\.((?:assign|associate|create|describe|disassociate|get|put|replace|unassign)_[a-z0-9_]+)\(\)")
SERVICES = {"ec2": ["crates/aws/src/ec2"], "s3": ["crates/aws/src/arbiter/s3.rs"], "dynamodb": ["crates/aws/src/arbiter/dynamodb.rs"]}
# Of STS, which tells everybody who asks as whom he speaks.
FREE = {"ec2:GetCallerIdentity"}
# No call: without it S3 answers "forbidden" where an object is missing.
BESIDE = {"s3:ListBucket"}


def calls():
    """The actions that the daemon needs."""
    found = set()
    for service, places in SERVICES.items():
        for place in places:
            path = REPOSITORY / place
            for file in sorted(path.rglob("*.rs")) if path.is_dir() else [path] if path.exists() else []:
                if "tests" not in file.parts:
                    # What stands below is a test as well.
                    text = file.read_text().split("#[cfg(test)]\nmod tests {")[0]
                    found |= {f"{service}:{''.join(word.title() for word in name.split('_'))}" for name in CALL.findall(text)}
    return found - FREE


def permitted():
    """The actions that the module allows to the daemon."""
    text = (REPOSITORY / "terraform/permissions.tf").read_text().split('data "aws_iam_policy_document" "daemon"')[1]
    return set(re.findall(r'"((?:ec2|s3|dynamodb):\w+)"', text)) - BESIDE


def faults():
    """What is missing, and what is too much."""
    needed, allowed = calls(), permitted()
    return (
        "\n".join(f"{action} is called and not permitted" for action in sorted(needed - allowed)),
        "\n".join(f"{action} is permitted and never called" for action in sorted(allowed - needed)),
    )

"""Runs one share of the scenarios in one lab. `run` starts it in private namespaces."""

import shutil
import sys
import time
import traceback
from pathlib import Path

sys.path += [str(Path(__file__).resolve().parents[1] / name) for name in ("lab", "terraform", ".")]
import aws_script  # noqa: E402
import live_site  # noqa: E402
import rollouts  # noqa: E402
import scenarios  # noqa: E402
import site_checks  # noqa: E402
import swap_faults  # noqa: E402
import three_pages  # noqa: E402
from cloud import client  # noqa: E402
from lab import TARGET, Lab  # noqa: E402
from waiting import demand  # noqa: E402


def add_bystanders(lab: Lab) -> None:
    """Resources of a different run, which no clean-up may touch."""
    other = "accept-0000000abc"
    tags = [{"Key": "vipward:acceptance", "Value": other}]
    lab.cloud.ec2.create_vpc(CidrBlock="10.0.0.0/16", TagSpecifications=[{"ResourceType": "vpc", "Tags": tags}])
    lab.cloud.ec2.allocate_address(TagSpecifications=[{"ResourceType": "elastic-ip", "Tags": tags}])
    lab.cloud.iam.create_role(
        RoleName=f"vipward-{other}-zones-lb-a",
        AssumeRolePolicyDocument='{"Version":"2012-10-17","Statement":[]}',
        Tags=tags,
    )
    client("ssm").put_parameter(Name=f"/vipward/{other}-zones/key", Value="key", Type="String")
    client("s3").create_bucket(
        Bucket=f"vipward-{other}-package", CreateBucketConfiguration={"LocationConstraint": "eu-west-1"}
    )


def main() -> int:
    share, arguments = int(sys.argv[1]), sys.argv[2:]
    known = {
        test.__name__: test
        for tests in (
            *scenarios.FULL,
            rollouts.ALL,
            aws_script.ALL,
            live_site.ALL,
            three_pages.ALL,
            swap_faults.ALL,
            site_checks.ALL,
        )
        for test in tests
    }
    suites = {
        "": scenarios.SHORT,
        "--full": scenarios.FULL,
        "--rollout": [rollouts.ALL],
        "--live-site": [live_site.ALL + three_pages.ALL + aws_script.RELEASE + site_checks.ALL],
        "--swap": [swap_faults.ALL],
    }
    suite = suites.get(" ".join(arguments))
    if not suite and not set(arguments) <= set(known):
        print(
            "Arguments: --full, --rollout, --live-site, --swap, --prepare, or any of",
            *known,
            sep="\n  ",
            file=sys.stderr,
        )
        return 2
    tests = suite[share] if suite else [known[name] for name in arguments[share::2]]
    logs = TARGET / f"test-logs/acceptance-{share}"
    shutil.rmtree(logs, ignore_errors=True)
    logs.mkdir(parents=True)
    # The mount ends with the namespace.
    directory = Path("/run/lab")
    directory.mkdir()
    has_alarms = any(test is scenarios.the_steps_in_one_subnet_pass or test.__module__ == "rollouts" for test in tests)
    lab = Lab(
        directory,
        logs,
        "ec2,s3,s3control,sts,iam,ssm,kms,secretsmanager" + (",sns,sqs,cloudwatch" if has_alarms else ""),
    )
    add_bystanders(lab)
    failed = 0
    for test in tests:
        name, started, before = test.__name__.replace("_", " "), time.monotonic(), lab.resources()
        lab.gateway.observer = lambda _: None
        lab.cloud.errors.clear()
        try:
            test(lab)
            after = lab.resources()
            demand(after == before, f"left behind: {sorted(after - before)}; wrongly deleted: {sorted(before - after)}")
            demand(not lab.cloud.errors, f"the lab itself failed: {lab.cloud.errors}")
            print(f"   ok: {name} ({time.monotonic() - started:.0f} s)", flush=True)
        except Exception as error:
            failed += 1
            # A summary of the test log shows only this line.
            steps = "; ".join(line for line in str(error).splitlines() if ": failed: " in line)
            print(
                f"   FAILED: {name}: {steps or repr(error)[:200]} (logs: {logs})\n{traceback.format_exc()}", flush=True
            )
    print(f"{len(tests) - failed} passed, {failed} failed, 0 skipped")
    return 1 if failed else 0


sys.exit(main())

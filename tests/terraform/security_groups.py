"""No edit may remove a security group, or a rule of an example, before its replacement exists.

`terraform test` cannot show this, because it does not ask the provider which changes replace a mocked resource.
upgrade.py applies such an edit.
"""

import re
from pathlib import Path

MODULE = Path(__file__).resolve().parents[2] / "terraform"
RESOURCE = re.compile(r'^resource "(aws_\w*security_group\w*)" "(\w+)" \{$(.*?)^\}', re.M | re.S)
# A change of any of these replaces a group.
IMMUTABLE = {"description", "name", "name_prefix", "vpc_id"}


def faults() -> str:
    problems = []
    for path in sorted([*MODULE.glob("*.tf"), *MODULE.glob("examples/*/*.tf")]):
        for kind, name, body in RESOURCE.findall(path.read_text()):
            resource, is_group = f"{path.relative_to(MODULE)}: {kind}.{name}", kind == "aws_security_group"

            if (is_group or path.parent != MODULE) and not re.search("create_before_destroy += true", body):
                problems.append(f"{resource} lacks create_before_destroy")

            ignored = "".join(re.findall(r"ignore_changes += \[(.*)\]", body)).split(", ")
            if is_group and (missing := IMMUTABLE - set(ignored)):
                problems.append(f"{resource} is replaced by a change of {', '.join(sorted(missing))}")

    return "\n".join(problems)

"""Evaluates identity policies as IAM does, for the elements that vipward's policies use. Any other is an error."""

import re
from fnmatch import fnmatchcase

ELEMENTS = {"Sid", "Effect", "Action", "Resource", "Condition"}


def listed(value):
    return [value] if isinstance(value, str) else value


def allows(policies, action, arns, context):
    """Each resource needs a statement whose conditions hold. `context(arn, key)` is a condition key's value, or None."""
    statements = [statement for policy in policies for statement in policy["Statement"]]
    for statement in statements:
        if statement["Effect"] != "Allow" or set(statement) - ELEMENTS:
            raise NotImplementedError(statement)

    def grants(statement, arn):
        return (
            any(fnmatchcase(action, pattern) for pattern in listed(statement["Action"]))
            and any(fnmatchcase(arn, pattern) for pattern in listed(statement["Resource"]))
            and all(
                holds(operator, key, listed(values), lambda key: context(arn, key))
                for operator, tests in statement.get("Condition", {}).items()
                for key, values in tests.items()
            )
        )

    # An action that names no resource is authorized on `*`.
    return all(any(grants(statement, arn) for statement in statements) for arn in arns or ["*"])


def holds(operator, key, values, value_of):
    if operator not in ("StringEquals", "StringEqualsIfExists"):
        raise NotImplementedError(operator)
    actual = value_of(key)
    if actual is None:
        return operator.endswith("IfExists")
    return actual in [re.sub(r"\$\{(.*?)\}", lambda found: value_of(found[1]) or "", value) for value in values]

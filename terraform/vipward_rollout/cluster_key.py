"""Tells whether KMS protects the cluster key, from the history of its parameter."""

from .aws import ApiError, Aws
from .decisions import README
from .model import Json

# This KMS key decrypts for everyone who may read a parameter.
AWS_MANAGED_KEY = "alias/aws/ssm"


def warning(aws: Aws, parameter: str) -> str | None:
    try:
        # A parameter that has always had a customer-managed key is not decrypted.
        has_open_versions = any(map(is_open, aws.parameter_history(parameter, decrypts=False)))
        if not has_open_versions or not is_exposed(aws.parameter_history(parameter, decrypts=True)):
            return None
    except ApiError as error:
        return (
            f"it is unknown whether KMS protects the cluster key: reading the history of {parameter} failed with"
            f" {error.code or 'an error of the AWS CLI'}. See 'Permissions for a rollout' {README}."
        )

    return (
        f"the cluster key is not protected: anyone who may read {parameter} can decrypt it, such as an instance with"
        f" the policy AmazonSSMManagedInstanceCore. Follow 'Rotate the cluster key' {README}."
    )


def is_open(version: Json) -> bool:
    return str(version.get("KeyId", AWS_MANAGED_KEY)).endswith(AWS_MANAGED_KEY)


def is_exposed(versions: list[Json]) -> bool:
    """Whether an open version has a key that is still in use, because earlier versions stay readable."""
    current = keys(max(versions, key=lambda version: version["Version"]))
    return any(current & keys(version) for version in versions if is_open(version))


def keys(version: Json) -> set[str]:
    lines = (line.strip() for line in version["Value"].splitlines())
    return {line for line in lines if line and not line.startswith("#")}

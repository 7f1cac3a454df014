"""Tests what `prepare-aws.sh` assumes about an interface with two private addresses, and what AWS does not document."""

import contextlib
import time
from collections.abc import Iterator

from ..aws import ERRORS
from ..context import Context
from ..outcome import Failed, require, wait_for

# How long EC2 gets to release an automatic public IP, before the address counts as kept.
RELEASE_SECONDS = 30
KEPT = "an Elastic IP on the secondary address leaves the automatic public IP"
MOVED = "seconds until EC2 shows the move to the {} address"


def run(context: Context) -> None:
    context.deploy(None)
    ec2, timeout = context.aws["ec2"], context.settings.timeout
    with instance_interface(context) as interface, context.elastic_ip() as address:

        def public_ips() -> dict[str, str | None]:
            """By private address, with the primary one first."""
            (found,) = ec2.describe_network_interfaces(NetworkInterfaceIds=[interface])["NetworkInterfaces"]
            entries = sorted(found["PrivateIpAddresses"], key=lambda entry: not entry["Primary"])
            return {entry["PrivateIpAddress"]: entry.get("Association", {}).get("PublicIp") for entry in entries}

        def initial_state() -> dict[str, str | None]:
            found = public_ips()
            require(len(found) == 2 and any(found.values()), f"the interface has the addresses {found}")
            return found

        def move_to(private_ip: str) -> float:
            def require_moved() -> None:
                holders = [private for private, public in public_ips().items() if public == address["PublicIp"]]
                require(holders == [private_ip], f"it is on {holders}")

            ec2.associate_address(
                AllocationId=address["AllocationId"],
                NetworkInterfaceId=interface,
                PrivateIpAddress=private_ip,
                AllowReassociation=True,
            )
            started = time.monotonic()
            wait_for(f"the Elastic IP to be on {private_ip}", require_moved, timeout)
            return round(time.monotonic() - started, 1)

        ec2.assign_private_ip_addresses(NetworkInterfaceId=interface, SecondaryPrivateIpAddressCount=1)
        (primary, automatic), (secondary, _) = wait_for("both addresses", initial_state, timeout).items()

        # As on lb-b in the installation guide, when it first claims the VIP.
        move_to(secondary)
        time.sleep(RELEASE_SECONDS)
        context.observed[KEPT] = public_ips()[primary] == automatic

        # As in `--undo`, and then as in the swap.
        context.observed[MOVED.format("primary")] = move_to(primary)
        context.observed[MOVED.format("secondary")] = move_to(secondary)


@contextlib.contextmanager
def instance_interface(context: Context) -> Iterator[str]:
    """Launches an instance in the probe's subnet, which assigns automatic public IPs."""
    ec2 = context.aws["ec2"]
    (probe,) = context.aws.instances(InstanceIds=[context.outputs["probe"]["instance_id"]])
    (launched,) = ec2.run_instances(
        ImageId=probe["ImageId"],
        InstanceType=probe["InstanceType"],
        SubnetId=probe["SubnetId"],
        SecurityGroupIds=[context.outputs["network"]["admin_id"]],
        MinCount=1,
        MaxCount=1,
        TagSpecifications=context.tags("instance"),
    )["Instances"]
    instance = {"InstanceIds": [launched["InstanceId"]]}

    def require_state(wanted: str) -> None:
        try:
            (found,) = context.aws.instances(**instance)
        except ERRORS as error:
            raise Failed(str(error)) from error
        require(found["State"]["Name"] == wanted, f"it is {found['State']['Name']}")

    try:
        wait_for("the instance to run", lambda: require_state("running"), context.settings.timeout)
        yield launched["NetworkInterfaces"][0]["NetworkInterfaceId"]
    finally:
        ec2.terminate_instances(**instance)
        wait_for("the instance to terminate", lambda: require_state("terminated"), context.settings.timeout)

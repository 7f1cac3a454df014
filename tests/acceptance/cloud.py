"""Makes LocalStack's state real: instances become machines, and packets follow addresses, routes and network ACLs."""

import base64
import contextlib
import gzip
import threading
import traceback
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import boto3
import network
from machine import Instance, Machine

LOCALSTACK = "http://127.0.0.1:4566"
REGION = "eu-west-1"
# Traffic follows an API call this much later, as on EC2.
LAG_SECONDS = 0.5


def client(service: str, region: str = REGION) -> Any:
    return boto3.client(
        service, endpoint_url=LOCALSTACK, region_name=region, aws_access_key_id="test", aws_secret_access_key="test"
    )


class Cloud:
    def __init__(self, directory: Path, logs: Path) -> None:
        self.directory, self.logs = directory, logs
        self.ec2, self.iam, self.cloudwatch = client("ec2"), client("iam"), client("cloudwatch")
        self.machines: dict[str, Machine] = {}
        self.public_key = ""
        # The additional files of an image, by its ID, or None if the image does not boot.
        self.images: dict[str, dict[str, str] | None] = {}
        # The private address of each association, which LocalStack forgets.
        self.bound: dict[str, str] = {}
        # By private address, the automatic public IPs of instances that have no container.
        self.automatic_ips: dict[str, str] = {}
        self.elastic: dict[str, str] = {}
        self.interfaces: dict[str, list[str]] = {}
        # By interface. The machine's own address is first.
        self.ipv6s: dict[str, list[str]] = {}
        self.stopping: set[str] = set()
        self.power, self.data_plane = ThreadPoolExecutor(1), ThreadPoolExecutor(1)
        self.errors: list[str] = []
        # Held from a change until `follow` has read it, so that the data plane gets the changes in order.
        self.moving = threading.Lock()

    def later(self, queue: ThreadPoolExecutor, action: Callable[[], object]) -> None:
        def guarded() -> None:
            try:
                action()
            except Exception:
                self.errors.append(traceback.format_exc())
                traceback.print_exc()

        queue.submit(guarded)

    def machine_at(self, ip: str) -> Machine | None:
        ip = self.elastic.get(ip, ip)
        return next((machine for machine in list(self.machines.values()) if ip in machine.instance.addresses), None)

    def addresses_by_interface(self) -> dict[str, list[str]]:
        found = self.ec2.describe_network_interfaces()["NetworkInterfaces"]
        return {
            item["NetworkInterfaceId"]: list(
                dict.fromkeys(
                    [item["PrivateIpAddress"], *(ip["PrivateIpAddress"] for ip in item["PrivateIpAddresses"])]
                )
            )
            for item in found
        }

    def ipv6s_by_interface(self) -> dict[str, list[str]]:
        found = self.ec2.describe_network_interfaces()["NetworkInterfaces"]
        return {
            item["NetworkInterfaceId"]: [ip["Ipv6Address"] for ip in item.get("Ipv6Addresses", [])] for item in found
        }

    def template(self, template: str) -> Any:
        return self.ec2.describe_launch_template_versions(LaunchTemplateId=template, Versions=["$Latest"])[
            "LaunchTemplateVersions"
        ][0]["LaunchTemplateData"]

    def tag_with_template(self, instance_id: str, template: str) -> None:
        """EC2 adds these tags at the launch, but LocalStack does not."""
        (found,) = self.ec2.describe_launch_templates(LaunchTemplateIds=[template])["LaunchTemplates"]
        tags = {"id": template, "version": str(found["LatestVersionNumber"])}
        self.ec2.create_tags(
            Resources=[instance_id],
            Tags=[{"Key": f"aws:ec2launchtemplate:{key}", "Value": value} for key, value in tags.items()],
        )

    def tags(self, resource: str) -> dict[str, str]:
        found = self.ec2.describe_tags(Filters=[{"Name": "resource-id", "Values": [resource]}])["Tags"]
        return {tag["Key"]: tag["Value"] for tag in found}

    def role_of(self, profile: str) -> Any:
        return self.iam.get_instance_profile(InstanceProfileName=profile)["InstanceProfile"]["Roles"][0]["RoleName"]

    def launch(self, instance_id: str, template: str | None) -> None:
        found = self.ec2.describe_instances(InstanceIds=[instance_id])["Reservations"][0]["Instances"][0]
        interface, role, user_data = found["NetworkInterfaces"][0], None, b""
        if template:
            data = self.template(template)
            role = self.role_of(data["IamInstanceProfile"]["Name"])
            user_data = base64.b64decode(data["UserData"])
            with contextlib.suppress(gzip.BadGzipFile):
                user_data = gzip.decompress(user_data)
        public_ip = None if template else found["PublicIpAddress"].replace("54.214", network.AUTOMATIC)
        addresses = self.addresses_by_interface()[interface["NetworkInterfaceId"]]
        ipv6 = next(iter(self.ipv6s_by_interface()[interface["NetworkInterfaceId"]]), None)
        machine = Machine(
            self.directory,
            Instance(
                instance_id,
                interface["NetworkInterfaceId"],
                interface["MacAddress"],
                addresses,
                public_ip,
                role,
                user_data,
                self.public_key,
                ipv6,
                image=found["ImageId"],
            ),
        )
        self.machines[instance_id] = machine
        files = self.images.get(found["ImageId"], {})
        if files is None:
            return
        for path, text in files.items():
            machine.write(path, text)
        machine.start()
        if ipv6:
            with self.moving:
                self.follow()

    def stop(self, instance_id: str, *, orderly: bool) -> None:
        self.machines[instance_id].stop(orderly=orderly)
        self.stopping.discard(instance_id)

    def terminate(self, instance_id: str) -> None:
        if machine := self.machines.pop(instance_id, None):
            machine.remove(self.logs)

    def delete_automatic_interfaces(self) -> None:
        """EC2 deletes an interface that it created at launch with its instance. LocalStack only detaches it."""
        for found in self.ec2.describe_network_interfaces()["NetworkInterfaces"]:
            if found["Status"] == "available" and found.get("Description") == "Primary network interface":
                with contextlib.suppress(self.ec2.exceptions.ClientError):  # A concurrent call was faster.
                    self.ec2.delete_network_interface(NetworkInterfaceId=found["NetworkInterfaceId"])

    def follow(self) -> None:
        """Reads LocalStack's addresses, routes and ACLs, and programs the data plane after the lag."""
        self.interfaces = interfaces = self.addresses_by_interface()
        held = [
            address
            for address in self.ec2.describe_addresses()["Addresses"]
            if address.get("AssociationId") and address.get("NetworkInterfaceId") in interfaces
        ]
        self.elastic = elastic = {
            address["PublicIp"]: self.bound.get(address["AllocationId"]) or interfaces[address["NetworkInterfaceId"]][0]
            for address in held
        }
        routes = {f"{ip}/32": addresses[0] for addresses in interfaces.values() for ip in addresses[1:]}
        to_interfaces = [
            route
            for table in self.ec2.describe_route_tables()["RouteTables"]
            for route in table["Routes"]
            if route.get("NetworkInterfaceId") in interfaces
        ]
        routes |= {
            route["DestinationCidrBlock"]: interfaces[route["NetworkInterfaceId"]][0]
            for route in to_interfaces
            if route.get("DestinationCidrBlock")
        }
        dual_stack = {
            machine.instance.interface: machine for machine in list(self.machines.values()) if machine.instance.ipv6
        }
        self.ipv6s = self.ipv6s_by_interface() if dual_stack else {}
        prefixes = {f"{ip}/128": interface for interface, ips in self.ipv6s.items() for ip in ips}
        prefixes |= {
            route["DestinationIpv6CidrBlock"]: route["NetworkInterfaceId"]
            for route in to_interfaces
            if route.get("DestinationIpv6CidrBlock")
        }
        targets = {prefix: dual_stack[interface] for prefix, interface in prefixes.items() if interface in dual_stack}
        entries = [entry for acl in self.ec2.describe_network_acls()["NetworkAcls"] for entry in acl["Entries"]]
        denied = [
            entry["CidrBlock"] for entry in entries if entry["RuleAction"] == "deny" and entry["RuleNumber"] < 100
        ]
        timer = threading.Timer(
            LAG_SECONDS,
            self.later,
            (self.data_plane, lambda: (network.program(elastic, routes, denied), network.program_ipv6(targets))),
        )
        timer.daemon = True
        timer.start()

    def policies(self, role: str) -> list[Any]:
        documents = []
        for name in self.iam.list_role_policies(RoleName=role)["PolicyNames"]:
            # Terraform may have deleted the policy since it was listed.
            with contextlib.suppress(self.iam.exceptions.NoSuchEntityException):
                documents.append(self.iam.get_role_policy(RoleName=role, PolicyName=name)["PolicyDocument"])
        return documents

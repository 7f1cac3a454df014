"""An account that predates vipward: two instances and an Elastic IP, without a role, a bucket or an endpoint."""

import contextlib
import os
import signal
import subprocess
import time

import bindings
from cloud import LAG_SECONDS, client
from harness.network import delete_namespace, inside, plug
from image import run
from lab import OWN_IMAGES
from network import AUTOMATIC, ELASTIC
from waiting import demand

# The network namespace of the clients and of CloudShell.
INTERNET = "internet"
# The AWS API's public address.
API = f"{AUTOMATIC}.0.1"
VIP, PEER_IP = f"{ELASTIC}.1", f"{ELASTIC}.2"
ADDRESSES = {"lb-a": "10.0.1.10", "lb-b": "10.0.2.10"}
# Replaces `sleep` in the script, so that its deadlines pass about five times as fast.
FAST_CLOCK = {"BASH_FUNC_sleep%%": "() { SECONDS=$((SECONDS + 4 * $1)); command sleep $(($1 < 10 ? 1 : 2)); }"}


def is_change(action):
    return not action.startswith(("Describe", "Get", "List", "GET", "HEAD"))


class Account:
    def __init__(self, lab):
        self.lab, self.ec2, self.iam = lab, lab.cloud.ec2, lab.cloud.iam
        self.before = lab.resources()
        self.vpc = self.ec2.create_vpc(CidrBlock="10.0.0.0/16")["Vpc"]["VpcId"]
        self.subnets = {
            number: self.ec2.create_subnet(VpcId=self.vpc, CidrBlock=f"10.0.{number}.0/24")["Subnet"]["SubnetId"]
            for number in "123"
        }
        self.group = self.ec2.create_security_group(GroupName="web", Description="web", VpcId=self.vpc)["GroupId"]
        self.internet_gateway = self.ec2.create_internet_gateway()["InternetGateway"]["InternetGatewayId"]
        self.ec2.attach_internet_gateway(InternetGatewayId=self.internet_gateway, VpcId=self.vpc)
        (table,) = self.ec2.describe_route_tables(Filters=[{"Name": "vpc-id", "Values": [self.vpc]}])["RouteTables"]
        self.ec2.create_route(
            RouteTableId=table["RouteTableId"], DestinationCidrBlock="0.0.0.0/0", GatewayId=self.internet_gateway
        )

        # CloudShell has version 2 of the AWS CLI. `script` is the process of the latest run.
        self.cli_version, self.script = 2, None
        self.instances, self.interfaces = {}, {}
        for name, address in ADDRESSES.items():
            self.launch(name, address)
        self.allocation = self.allocate(VIP, "lb-a")
        self.allocate(PEER_IP, "lb-b")

    def launch(self, name, address, instance_type="t3.small"):
        subnet = self.subnets[address.split(".")[2]]
        created = self.ec2.create_network_interface(SubnetId=subnet, PrivateIpAddress=address, Groups=[self.group])
        self.interfaces[name] = created["NetworkInterface"]["NetworkInterfaceId"]
        self.instances[name] = self.ec2.run_instances(
            ImageId=OWN_IMAGES[0],
            InstanceType=instance_type,
            MinCount=1,
            MaxCount=1,
            NetworkInterfaces=[{"NetworkInterfaceId": self.interfaces[name], "DeviceIndex": 0}],
        )["Instances"][0]["InstanceId"]

    def replace(self, name):
        """The new instance has the old one's private address and its own public IP."""
        (public,) = (
            address
            for address in bindings.associations(self.lab.cloud)
            if address["PrivateIpAddress"] == ADDRESSES[name]
        )
        self.ec2.disassociate_address(AssociationId=public["AssociationId"])
        self.lab.cloud.terminate(self.instances[name])
        self.ec2.terminate_instances(InstanceIds=[self.instances[name]])
        self.ec2.delete_network_interface(NetworkInterfaceId=self.interfaces[name])

        self.launch(name, ADDRESSES[name])
        self.associate(public["AllocationId"], name)

    def allocate(self, ip, name):
        allocation = self.ec2.allocate_address(Address=ip, Domain="vpc")["AllocationId"]
        self.associate(allocation, name)
        return allocation

    def associate(self, allocation, name, private_ip=""):
        interface = self.interfaces[name]
        self.ec2.associate_address(AllocationId=allocation, NetworkInterfaceId=interface, AllowReassociation=True)
        self.lab.cloud.bound[allocation] = private_ip
        bindings.displace_others(self.lab.cloud, allocation)
        self.lab.cloud.follow()

    def disassociate(self, allocation):
        for address in bindings.associations(self.lab.cloud):
            if address["AllocationId"] == allocation:
                self.ec2.disassociate_address(AssociationId=address["AssociationId"])
        self.lab.cloud.follow()

    def give_automatic_ip(self, name, ip):
        """Only the API shows that address, which replaces the node's Elastic IP."""
        allocation = self.allocation_of(self.public_ips()[ADDRESSES[name]])
        self.disassociate(allocation)
        self.ec2.release_address(AllocationId=allocation)
        self.lab.cloud.automatic_ips[ADDRESSES[name]] = ip

    def allocation_of(self, ip):
        return self.ec2.describe_addresses(PublicIps=[ip])["Addresses"][0]["AllocationId"]

    def wait_for_network(self):
        """Returns when packets follow the changes so far."""
        time.sleep(2 * LAG_SECONDS)
        self.lab.cloud.data_plane.submit(lambda: None).result()

    def public_ips(self):
        """By private address."""
        return {address["PrivateIpAddress"]: address["PublicIp"] for address in bindings.associations(self.lab.cloud)}

    def environment(self):
        return self.lab.environment | {"PATH": self.lab.path_with_aws_cli(self.cli_version)}

    def run_commands(self, text):
        """Runs what the script has printed, in CloudShell."""
        with inside(INTERNET):
            done = subprocess.run(["bash", "-ec", text], env=self.environment(), capture_output=True, text=True)
        demand(done.returncode == 0, f"these commands have failed:\n{text}\n{done.stderr}")

    def run_script(
        self,
        path,
        *options,
        answers="",
        code=0,
        on_change=lambda *_: None,
        on_question=None,
        is_fast=False,
        on=INTERNET,
    ):
        """Runs the script in a network namespace. Returns its output, and the calls that changed something.

        `on_question` runs while the first question is open.
        """
        changes = []

        def observe(action):
            if is_change(action):
                changes.append(action)
                on_change(changes, self.script)

        self.lab.gateway.cli_observer = observe
        environment = self.environment() | (FAST_CLOCK if is_fast else {})
        with inside(on):
            process = self.script = subprocess.Popen(
                # A background job ignores SIGINT, unlike a terminal's.
                ["env", "--default-signal=INT", "bash", path.name, *options],
                cwd=path.parent,
                env=environment,
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=subprocess.STDOUT,
                text=True,
                start_new_session=True,
            )
        start = b""
        while on_question and (chunk := os.read(process.stdout.fileno(), 4096)):
            start += chunk
            if b"[y/N]" in start:
                on_question()
                break
        output = start.decode() + process.communicate(answers, timeout=600)[0]

        with (self.lab.logs / "prepare-aws.log").open("a") as log:
            log.write(f"$ bash {path.name} {' '.join(options)}\n{output}\n")
        demand(code in (None, process.returncode), f"the script exited with {process.returncode}:\n{output}")
        return output, changes

    def interrupt_script(self, path, count):
        """Kills the script when its change number `count` has been made. Returns the changes."""

        def interrupt(changes, process):
            if len(changes) == count:
                os.killpg(process.pid, signal.SIGKILL)

        return self.run_script(path, "--yes", code=None, on_change=interrupt, is_fast=True)[1]

    def remove(self):
        ec2, iam, s3, created = self.ec2, self.iam, client("s3"), self.lab.resources() - self.before
        for instance in self.instances.values():
            self.lab.cloud.terminate(instance)
        for address in bindings.associations(self.lab.cloud):
            ec2.disassociate_address(AssociationId=address["AssociationId"])
        ec2.terminate_instances(InstanceIds=list(self.instances.values()))

        for profile in iam.list_instance_profiles()["InstanceProfiles"]:
            name = {"InstanceProfileName": profile["InstanceProfileName"]}
            for role in profile["Roles"]:
                iam.remove_role_from_instance_profile(RoleName=role["RoleName"], **name)
            iam.delete_instance_profile(**name)
        for role in created & {role["RoleName"] for role in iam.list_roles()["Roles"]}:
            for policy in iam.list_role_policies(RoleName=role)["PolicyNames"]:
                iam.delete_role_policy(RoleName=role, PolicyName=policy)
            iam.delete_role(RoleName=role)
        for bucket in created & {bucket["Name"] for bucket in s3.list_buckets()["Buckets"]}:
            for item in s3.list_objects_v2(Bucket=bucket).get("Contents", []):
                s3.delete_object(Bucket=bucket, Key=item["Key"])
            s3.delete_bucket(Bucket=bucket)

        ec2.detach_internet_gateway(InternetGatewayId=self.internet_gateway, VpcId=self.vpc)
        for prefix, delete, key in (
            ("igw-", ec2.delete_internet_gateway, "InternetGatewayId"),
            ("eipalloc-", ec2.release_address, "AllocationId"),
            ("eni-", ec2.delete_network_interface, "NetworkInterfaceId"),
            ("subnet-", ec2.delete_subnet, "SubnetId"),
            ("rtb-", ec2.delete_route_table, "RouteTableId"),
            ("sg-", ec2.delete_security_group, "GroupId"),
            ("vpc-", ec2.delete_vpc, "VpcId"),
        ):
            for resource in (resource for resource in created if resource.startswith(prefix)):
                # The main route table and the default security group are deleted with their VPC.
                with contextlib.suppress(ec2.exceptions.ClientError):
                    delete(**{key: resource})


@contextlib.contextmanager
def existing_account(lab):
    plug(None, INTERNET, INTERNET)
    run("ip", "address", "add", f"{API}/24", "dev", INTERNET)
    run(
        "ip",
        "-n",
        INTERNET,
        "-batch",
        "-",
        text=f"address add {AUTOMATIC}.0.2/24 dev eth0\nroute add default via {API}\n",
    )
    run("ip", "route", "add", f"{ELASTIC}.0/24", "dev", INTERNET)

    lab.gateway.shows_bindings = True
    account = Account(lab)
    try:
        yield account
    finally:
        lab.gateway.shows_bindings = False
        lab.gateway.denied.clear()
        lab.cloud.automatic_ips.clear()
        account.remove()
        run("ip", "link", "delete", INTERNET)
        delete_namespace(INTERNET)

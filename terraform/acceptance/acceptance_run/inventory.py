"""Finds and deletes a run's resources without Terraform's state, which may be incomplete after an interruption.

A resource belongs to the run only if it has the run's tag (EC2), or the run's random ID in its name or description (other
services, where tagging can be a separate call).
"""

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from functools import partial
from typing import Any

from botocore.exceptions import ClientError

from .aws import TAG, Aws, filters
from .workspace import Identity

ALIVE = ["pending", "running", "shutting-down", "stopping", "stopped"]
# In deletion order: kind, list operation, its key, the ID's key, delete operation.
EC2_KINDS = (
    (
        "network interface",
        "describe_network_interfaces",
        "NetworkInterfaces",
        "NetworkInterfaceId",
        "delete_network_interface",
    ),
    ("Elastic IP", "describe_addresses", "Addresses", "AllocationId", "release_address"),
    ("volume", "describe_volumes", "Volumes", "VolumeId", "delete_volume"),
    ("launch template", "describe_launch_templates", "LaunchTemplates", "LaunchTemplateId", "delete_launch_template"),
    ("key pair", "describe_key_pairs", "KeyPairs", "KeyName", "delete_key_pair"),
    ("security group", "describe_security_groups", "SecurityGroups", "GroupId", "delete_security_group"),
    ("subnet", "describe_subnets", "Subnets", "SubnetId", "delete_subnet"),
    ("route table", "describe_route_tables", "RouteTables", "RouteTableId", "delete_route_table"),
    (
        "internet gateway",
        "describe_internet_gateways",
        "InternetGateways",
        "InternetGatewayId",
        "delete_internet_gateway",
    ),
    ("VPC", "describe_vpcs", "Vpcs", "VpcId", "delete_vpc"),
)


@dataclass
class Resource:
    kind: str
    name: str
    # The calls that delete it. Each is tried even if the one before failed.
    calls: list[Callable[[], object]]

    def __str__(self) -> str:
        return f"{self.kind} {self.name}"


class Inventory:
    def __init__(self, aws: Aws, identity: Identity) -> None:
        self.aws, self.run = aws, identity.run
        self.finders = [self.ec2, self.iam, self.parameters, self.kms_keys, self.buckets]
        # Other layouts do not require permissions for these services.
        if "healing" in identity.layouts:
            self.finders.insert(0, self.scaling_groups)
        if "subnet" in identity.layouts:
            self.finders.append(self.alarms)

    def is_tagged(self, item: dict[str, Any]) -> bool:
        """A deletion must not rely on the server's filter alone."""
        return {"Key": TAG, "Value": self.run} in item.get("Tags", item.get("TagSet", []))

    def ec2(self) -> Iterator[Resource]:
        ec2, tagged = self.aws["ec2"], {f"tag:{TAG}": [self.run]}
        instances = self.aws.instances(Filters=filters(tagged | {"instance-state-name": ALIVE}))
        for instance in filter(self.is_tagged, instances):
            yield Resource(
                "instance",
                instance["InstanceId"],
                [partial(ec2.terminate_instances, InstanceIds=[instance["InstanceId"]])],
            )
        for kind, listing, key, id_key, delete in EC2_KINDS:
            for item in filter(self.is_tagged, self.aws.all("ec2", listing, key, Filters=filters(tagged))):
                own = {id_key: item[id_key]}
                calls: list[Callable[[], object]] = []
                if kind == "Elastic IP" and item.get("AssociationId"):
                    calls.append(partial(ec2.disassociate_address, AssociationId=item["AssociationId"]))
                if kind == "subnet":
                    calls.append(partial(self.delete_reservations, item[id_key]))
                if kind == "route table":
                    calls += [
                        partial(ec2.disassociate_route_table, AssociationId=found["RouteTableAssociationId"])
                        for found in item.get("Associations", [])
                    ]
                if kind == "internet gateway":
                    calls += [
                        partial(ec2.detach_internet_gateway, VpcId=found["VpcId"], **own)
                        for found in item.get("Attachments", [])
                    ]
                yield Resource(kind, item[id_key], [*calls, partial(getattr(ec2, delete), **own)])

    def delete_reservations(self, subnet: str) -> None:
        reservations = self.aws["ec2"].get_subnet_cidr_reservations(SubnetId=subnet)
        for found in [
            *reservations.get("SubnetIpv4CidrReservations", []),
            *reservations.get("SubnetIpv6CidrReservations", []),
        ]:
            self.aws["ec2"].delete_subnet_cidr_reservation(SubnetCidrReservationId=found["SubnetCidrReservationId"])

    def iam(self) -> Iterator[Resource]:
        iam = self.aws["iam"]
        for profile in self.aws.all("iam", "list_instance_profiles", "InstanceProfiles"):
            if self.run in (name := profile["InstanceProfileName"]):
                calls: list[Callable[[], object]] = [
                    partial(iam.remove_role_from_instance_profile, InstanceProfileName=name, RoleName=role["RoleName"])
                    for role in profile["Roles"]
                ]
                yield Resource(
                    "instance profile", name, [*calls, partial(iam.delete_instance_profile, InstanceProfileName=name)]
                )
        for role in self.aws.all("iam", "list_roles", "Roles"):
            if self.run in (name := role["RoleName"]):
                yield Resource("role", name, [partial(self.delete_role, name)])

    def delete_role(self, name: str) -> None:
        for policy in self.aws.all("iam", "list_role_policies", "PolicyNames", RoleName=name):
            self.aws["iam"].delete_role_policy(RoleName=name, PolicyName=policy)
        # Some organizations attach managed policies to every new instance role.
        for policy in self.aws.all("iam", "list_attached_role_policies", "AttachedPolicies", RoleName=name):
            self.aws["iam"].detach_role_policy(RoleName=name, PolicyArn=policy["PolicyArn"])
        self.aws["iam"].delete_role(RoleName=name)

    def parameters(self) -> Iterator[Resource]:
        prefix = f"/vipward/{self.run}"
        for parameter in self.aws.all(
            "ssm",
            "describe_parameters",
            "Parameters",
            ParameterFilters=[{"Key": "Name", "Option": "BeginsWith", "Values": [prefix]}],
        ):
            if (name := parameter["Name"]).startswith(prefix):
                yield Resource("parameter", name, [partial(self.aws["ssm"].delete_parameter, Name=name)])

    def kms_keys(self) -> Iterator[Resource]:
        """KMS deletes a key only after a waiting period, for which it does not charge."""
        kms = self.aws["kms"]
        for listed in self.aws.all("kms", "list_keys", "Keys"):
            try:
                key = kms.describe_key(KeyId=listed["KeyId"])["KeyMetadata"]
            except ClientError as error:
                # The policy of somebody else's key may exclude these credentials. The module's key has the default policy.
                if error.response["Error"]["Code"] == "AccessDeniedException":
                    continue
                raise

            if self.run in key.get("Description", "") and key["KeyState"] != "PendingDeletion":
                delete = partial(kms.schedule_key_deletion, KeyId=key["KeyId"], PendingWindowInDays=7)
                yield Resource("KMS key", key["KeyId"], [delete])

    def buckets(self) -> Iterator[Resource]:
        for bucket in self.aws.all("s3", "list_buckets", "Buckets"):
            if self.run in (name := bucket["Name"]):
                yield Resource("bucket", name, [partial(self.delete_bucket, name)])

    def delete_bucket(self, name: str) -> None:
        for item in self.aws.all("s3", "list_objects_v2", "Contents", Bucket=name):
            self.aws["s3"].delete_object(Bucket=name, Key=item["Key"])
        self.aws["s3"].delete_bucket(Bucket=name)

    def scaling_groups(self) -> Iterator[Resource]:
        for group in self.aws.all("autoscaling", "describe_auto_scaling_groups", "AutoScalingGroups"):
            if self.run in (name := group["AutoScalingGroupName"]):
                yield Resource(
                    "Auto Scaling group",
                    name,
                    [
                        partial(
                            self.aws["autoscaling"].delete_auto_scaling_group,
                            AutoScalingGroupName=name,
                            ForceDelete=True,
                        )
                    ],
                )

    def alarms(self) -> Iterator[Resource]:
        for alarm in self.aws.all(
            "cloudwatch", "describe_alarms", "MetricAlarms", AlarmNamePrefix=f"vipward {self.run}"
        ):
            if self.run in (name := alarm["AlarmName"]):
                yield Resource("alarm", name, [partial(self.aws["cloudwatch"].delete_alarms, AlarmNames=[name])])
        for topic in self.aws.all("sns", "list_topics", "Topics"):
            if self.run in (arn := topic["TopicArn"]):
                yield Resource("topic", arn.rpartition(":")[2], [partial(self.aws["sns"].delete_topic, TopicArn=arn)])
        for url in self.aws.all("sqs", "list_queues", "QueueUrls", QueueNamePrefix=f"vipward-{self.run}"):
            if self.run in url:
                yield Resource("queue", url.rpartition("/")[2], [partial(self.aws["sqs"].delete_queue, QueueUrl=url)])

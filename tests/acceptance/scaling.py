"""Auto Scaling, which LocalStack lacks: groups of at most one instance, which takes the launch template's network interface."""

import threading
from dataclasses import dataclass
from typing import Any
from xml.sax.saxutils import escape

from cloud import REGION, Cloud

# How long a group takes to replace a terminated instance.
REPLACEMENT_SECONDS = 10


@dataclass
class Group:
    # The parameters of CreateAutoScalingGroup and later updates.
    settings: dict[str, str]
    instance: str | None = None

    def tags(self) -> list[dict[str, str]]:
        members = [key.removesuffix("Key") for key in self.settings if key.startswith("Tags.") and key.endswith(".Key")]
        return [
            {field: self.settings[member + field] for field in ("Key", "Value", "PropagateAtLaunch")}
            for member in members
        ]

    def template(self) -> dict[str, str]:
        return {field: self.settings[f"LaunchTemplate.{field}"] for field in ("LaunchTemplateId", "Version")}

    def describe(self) -> dict[str, Any]:
        settings = self.settings
        return {key: value for key, value in settings.items() if "." not in key} | {
            "AutoScalingGroupARN": f"arn:aws:autoscaling:{REGION}:000000000000:autoScalingGroup:lab:autoScalingGroupName/{settings['AutoScalingGroupName']}",
            "AvailabilityZones": [settings["AvailabilityZones.member.1"]],
            "DesiredCapacity": settings["MinSize"],
            "Instances": [{"InstanceId": self.instance, "HealthStatus": "Healthy", "LifecycleState": "InService"}]
            if self.instance
            else [],
            "LaunchTemplate": self.template(),
            "Tags": self.tags(),
        }


class AutoScaling:
    def __init__(self, cloud: Cloud) -> None:
        self.cloud = cloud
        self.groups: dict[str, Group] = {}

    def call(self, query: dict[str, str]) -> bytes:
        action, name = query["Action"], query.get("AutoScalingGroupName", "")
        result: dict[str, Any] = {}
        if action in ("CreateAutoScalingGroup", "UpdateAutoScalingGroup"):
            self.groups.setdefault(name, Group({})).settings |= query
            self.schedule(self.groups[name])
        elif action == "DeleteAutoScalingGroup":
            self.groups[name].settings["MinSize"] = "0"
            self.schedule(self.groups.pop(name))
        elif action == "DescribeAutoScalingGroups":
            wanted = query.get("AutoScalingGroupNames.member.1")
            result = {
                "AutoScalingGroups": [
                    group.describe() for found, group in list(self.groups.items()) if wanted in (None, found)
                ]
            }
        elif action not in ("DescribeScalingActivities", "SetInstanceProtection"):
            raise NotImplementedError(action)
        return xml({f"{action}Response": {f"{action}Result": result}}).encode()

    def replace(self, terminated: str) -> None:
        for group in list(self.groups.values()):
            if group.instance == terminated:
                group.instance = None
                threading.Timer(REPLACEMENT_SECONDS, self.schedule, (group,)).start()

    def schedule(self, group: Group) -> None:
        self.cloud.later(self.cloud.power, lambda: self.scale(group))

    def scale(self, group: Group) -> None:
        cloud, wanted = self.cloud, int(group.settings["MinSize"])
        if wanted and not group.instance:
            template = group.template()["LaunchTemplateId"]
            interfaces = [
                {key: found[key] for key in ("DeviceIndex", "NetworkInterfaceId")}
                for found in cloud.template(template)["NetworkInterfaces"]
            ]
            tags = [
                {"Key": tag["Key"], "Value": tag["Value"]} for tag in group.tags() if tag["PropagateAtLaunch"] == "true"
            ]
            tags.append({"Key": "aws:autoscaling:groupName", "Value": group.settings["AutoScalingGroupName"]})
            launched = cloud.ec2.run_instances(
                MinCount=1,
                MaxCount=1,
                LaunchTemplate=group.template(),
                NetworkInterfaces=interfaces,
                TagSpecifications=[{"ResourceType": "instance", "Tags": tags}],
            )
            group.instance = launched["Instances"][0]["InstanceId"]
            cloud.tag_with_template(group.instance, template)
            cloud.launch(group.instance, template)
        elif group.instance and not wanted:
            cloud.ec2.terminate_instances(InstanceIds=[group.instance])
            cloud.terminate(group.instance)
            group.instance = None


def xml(value: object) -> str:
    if isinstance(value, dict):
        return "".join(f"<{key}>{xml(item)}</{key}>" for key, item in value.items())
    if isinstance(value, list):
        return "".join(xml({"member": item}) for item in value)
    return escape(str(value))

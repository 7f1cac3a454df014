"""Checks what the example `lvs` has created in LocalStack, which itself enforces no security group."""

import tomllib
from collections.abc import Iterator
from typing import Any
from xml.etree.ElementTree import Element

ANYWHERE = "0.0.0.0/0"
FRAGMENTATION_NEEDED = ("icmp", "3", "4")
# The example's servers, and one more.
SERVERS = {"web-a1": 0, "web-a2": 0, "web-b1": 1, "web-b2": 1, "added": 1}
# LocalStack does not report the security groups of an instance that was launched with this argument.
OVERRIDE = """
resource "aws_instance" "server" {
  associate_public_ip_address = null
}
"""


def groups(interface: Element) -> set[str]:
    return {group.text or "" for group in interface.findall("groupSet/item/groupId")}


def sources(ec2: Any, interface: Element, traffic: tuple[str, str, str]) -> set[str]:
    """The prefixes and security groups from which an interface accepts a protocol and port range."""
    return {
        source.text
        for group in groups(interface)
        for rule in ec2.call("DescribeSecurityGroups", **{"GroupId.1": group}).findall(".//ipPermissions/item")
        if tuple(map(rule.findtext, ("ipProtocol", "fromPort", "toPort"))) == traffic
        for source in (*rule.iter("cidrIp"), *rule.iter("groupId"))
    }


def faults(ec2: Any, vpc: str, configuration: str) -> Iterator[str]:
    """Follows a connection from a client through each director to each server of vipward.toml."""
    settings = tomllib.loads(configuration)
    [service] = settings["lvs"]["services"]
    listed = ec2.call("DescribeNetworkInterfaces").findall("networkInterfaceSet/item")
    interfaces = {item.findtext("privateIpAddress"): item for item in listed if item.findtext("vpcId") == vpc}
    directors = [node["links"][0].split(":")[0] for node in settings["nodes"] if node["role"] == "balancer"]
    servers = dict(server["address"].split(":") for server in service["servers"])

    zones = {interfaces[ip].findtext("availabilityZone") for ip in servers}
    if (len(directors), len(servers), len(zones)) != (2, len(SERVERS), 2):
        yield f"the directors are {directors}, and the servers are {servers} in {zones}"

    port = service["address"].split(":")[1]
    for ip in directors:
        if ANYWHERE not in sources(ec2, interfaces[ip], ("tcp", port, port)):
            yield f"director {ip} rejects clients"

    for ip, port in servers.items():
        allowed = sources(ec2, interfaces[ip], ("tcp", port, port))
        if ANYWHERE in allowed or not all(allowed & groups(interfaces[director]) for director in directors):
            yield f"server {ip} accepts {allowed} instead of the directors"

    for ip in (*directors, *servers):
        if ANYWHERE not in sources(ec2, interfaces[ip], FRAGMENTATION_NEEDED):
            yield f"{ip} blocks path MTU discovery"

"""Adds what LocalStack forgets about an Elastic IP: the private address with which it is associated."""

from xml.etree import ElementTree

NAMESPACE = "http://ec2.amazonaws.com/doc/2016-11-15/"


def associations(cloud):
    """The associated Elastic IPs, each with its real `PrivateIpAddress`."""
    primary = {interface: addresses[0] for interface, addresses in cloud.addresses_by_interface().items()}
    return [
        address
        | {"PrivateIpAddress": cloud.bound.get(address["AllocationId"]) or primary[address["NetworkInterfaceId"]]}
        for address in cloud.ec2.describe_addresses()["Addresses"]
        if address.get("AssociationId")
    ]


def displace_others(cloud, allocation):
    """A private address has only one Elastic IP."""
    found = {address["AllocationId"]: address for address in associations(cloud)}
    target = found.pop(allocation)["PrivateIpAddress"]
    for address in found.values():
        if address["PrivateIpAddress"] == target:
            cloud.ec2.disassociate_address(AssociationId=address["AssociationId"])


def replace(parent, name, value):
    """Replaces a child with a text or a dictionary of texts, or removes it."""
    for old in parent.findall(name):
        parent.remove(old)
    if isinstance(value, dict):
        child = ElementTree.SubElement(parent, name)
        for key, text in value.items():
            replace(child, key, text)
    elif value:
        ElementTree.SubElement(parent, name).text = value


def add_to_response(cloud, action, content):
    if action not in ("DescribeAddresses", "DescribeNetworkInterfaces"):
        return content
    root, found = ElementTree.fromstring(content), associations(cloud)
    for element in root.iter():
        element.tag = element.tag.rpartition("}")[2]

    private = {address["AllocationId"]: address["PrivateIpAddress"] for address in found}
    for item in root.findall("addressesSet/item"):
        replace(item, "privateIpAddress", private.get(item.findtext("allocationId")))

    # An instance loses its automatic public IP only to an Elastic IP on its primary address. That is an assumption.
    instances = [machine.instance for machine in list(cloud.machines.values())]
    public = {instance.addresses[0]: {"publicIp": instance.public_ip} for instance in instances if instance.public_ip}
    public |= {private: {"publicIp": address} for private, address in cloud.automatic_ips.items()}
    public |= {
        address["PrivateIpAddress"]: {"publicIp": address["PublicIp"], "allocationId": address["AllocationId"]}
        for address in found
    }
    for interface in root.findall("networkInterfaceSet/item"):
        for item in [interface, *interface.findall("privateIpAddressesSet/item")]:
            replace(item, "association", public.get(item.findtext("privateIpAddress")))

    root.set("xmlns", NAMESPACE)
    return ElementTree.tostring(root)

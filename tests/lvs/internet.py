"""The VPC's internet gateway. Like EC2's, it translates without state, and drops packets that have no public source."""

import network

ELASTIC_IP = "203.0.113.1"
ALLOCATION = f"--allocation=eipalloc-0abc={ELASTIC_IP}"
OWN_PUBLIC_IPS = {"lb-a": "203.0.113.11", "lb-b": "203.0.113.12", "witness": "203.0.113.13"}
RULES = """\
table ip internet {
  map private { type ipv4_addr : ipv4_addr; }
  map public { type ipv4_addr : ipv4_addr; }
  chain in {
    type filter hook prerouting priority raw
    ip daddr != 10.0.0.0/16 meta mark set 1
    ip daddr set ip daddr map @private
  }
  chain out {
    type filter hook postrouting priority srcnat
    rt ip nexthop 10.0.1.1 accept comment "a return route, which stays in the VPC"
    meta mark & 1 == 1 ip saddr set ip saddr map @public
    meta mark & 1 == 1 ip saddr 10.0.0.0/16 drop
  }
}
"""


def attach():
    with network.inside("router"):
        network.run("nft", RULES)


def associate(private_address):
    """Maps the Elastic IP to this address, whose own public IP it displaces."""
    mapping = {network.ADDRESSES[name]: public for name, public in OWN_PUBLIC_IPS.items()}
    mapping[private_address] = ELASTIC_IP

    commands = ["flush map ip internet private", "flush map ip internet public"]
    for private, public in mapping.items():
        commands.append(f"add element ip internet private {{ {public} : {private} }}")
        commands.append(f"add element ip internet public {{ {private} : {public} }}")

    with network.inside("router"):
        network.run("nft", "\n".join(commands))

"""The two ways in which users get their `vipward.toml`. Both run on the first load balancer while it is serving."""

import re
from dataclasses import dataclass

from ..containers import Container
from ..site import Machine
from ..waiting import require
from .firewalls import Ports

# The usual file of tutorials: a weighted script, and keepalived's default of immediate preemption.
KEEPALIVED = """vrrp_script balancer {{
    script "killall -0 {program}"
    interval 1
    weight 20
}}

vrrp_instance web {{
    state BACKUP
    interface eth0
    virtual_router_id 51
    priority {priority}
    advert_int 1
    unicast_src_ip {address}
    unicast_peer {{
        {peer}
    }}
    virtual_ipaddress {{
        {vip}
    }}
    track_script {{
        balancer
    }}
}}
"""


@dataclass(frozen=True)
class Configuration:
    # Contains `vipward.toml` and the cluster key, as `vipward init --print-token --dir` requires.
    directory: str
    # What the user is told to open in the firewalls.
    ports: Ports
    output: str


def initialize(machine: Container, options: list[str]) -> Configuration:
    output = machine.shell(f"vipward init {' '.join(options)}")

    rules = re.findall(r"(TCP|UDP) ((?:\d+(?:, | and | ))+)(?:between|from clients|from all nodes)", output)
    ports = {(protocol.lower(), int(port)) for protocol, numbers in rules for port in re.findall(r"\d+", numbers)}
    require(ports, f"`init` listed no ports:\n{output}")
    return Configuration("/etc/vipward", ports, output)


def import_keepalived(first: Machine, second: Machine, program: str, vip: str, options: list[str]) -> Configuration:
    directory = "/root/migration"
    for machine, peer, priority in [(first, second, 101), (second, first, 100)]:
        text = KEEPALIVED.format(
            program=program, priority=priority, address=machine.address, peer=peer.address, vip=vip
        )
        first.write(f"{directory}/{machine.name}.conf", text)

    arguments = [f"{machine.name}={machine.name}.conf" for machine in (first, second)] + options
    output = first.shell(f"cd {directory}; vipward import {' '.join(arguments)} > vipward.toml")
    first.shell(f"umask 077; vipward keygen > {directory}/cluster.key")
    return Configuration(directory, {("tcp", 7400)}, output)

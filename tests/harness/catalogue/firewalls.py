"""Host firewalls that deny everything except the given ports. Each is enabled on a running machine, and survives a reboot."""

import functools
from collections.abc import Callable

from ..containers import Container

# Pairs of "tcp" or "udp" and a port number.
Ports = set[tuple[str, int]]

DEFAULT_DENY = """flush ruleset
table inet filter {
    chain input {
        type filter hook input priority filter; policy drop;
        iifname "lo" accept
        ct state established,related accept
        meta l4proto { icmp, ipv6-icmp } accept
        ct state invalid drop
        meta l4proto . th dport { PORTS } accept
    }
    chain forward {
        type filter hook forward priority filter; policy drop;
    }
}
"""
# A common defence against floods: TCP packets that belong to no tracked connection are dropped before routing.
ANTI_FLOOD = """table inet filter {
    chain early {
        type filter hook prerouting priority mangle;
        meta l4proto tcp ct state invalid drop
        ct state new tcp flags & (syn | ack) != syn drop
    }
}
"""


def enable_ufw(machine: Container, ports: Ports) -> None:
    for protocol in sorted({protocol for protocol, _ in ports}):
        numbers = ",".join(str(port) for kind, port in sorted(ports) if kind == protocol)
        machine.shell(f"ufw allow {numbers}/{protocol}")
    machine.shell("ufw --force enable; systemctl enable --no-reload ufw")


def enable_firewalld(machine: Container, ports: Ports) -> None:
    entries = "".join(f'  <port protocol="{protocol}" port="{port}"/>\n' for protocol, port in sorted(ports))
    zone = machine.read("usr/lib/firewalld/zones/public.xml").replace("</zone>", f"{entries}</zone>")
    machine.write("etc/firewalld/zones/public.xml", zone)
    machine.shell("systemctl enable --now firewalld; firewall-cmd --state")


def enable_nftables(ruleset: str, machine: Container, ports: Ports) -> None:
    elements = ", ".join(f"{protocol} . {port}" for protocol, port in sorted(ports))
    machine.write("etc/nftables.conf", ruleset.replace("PORTS", elements))
    machine.shell("systemctl enable --now nftables")


FIREWALLS: dict[str, Callable[[Container, Ports], None]] = {
    "ufw": enable_ufw,
    "firewalld": enable_firewalld,
    "nftables": functools.partial(enable_nftables, DEFAULT_DENY),
    "anti-flood": functools.partial(enable_nftables, DEFAULT_DENY + ANTI_FLOOD),
}

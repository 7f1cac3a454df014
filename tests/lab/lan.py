"""A network that all machines share: who answers for an address there, and the program that served it until now."""
import itertools
import subprocess
import sys
from pathlib import Path

from configuration import Group
from host import Service
from topology import link_address, run
from waiting import demand

WATCH = Path(__file__).resolve().parent / "wire_watch.py"
ANNOUNCE = WATCH.with_name("announce.py")
VIP = "10.0.1.60"
ANNOUNCED = (Group("web", addresses=(VIP,), announced=True),)
PRIORITY = {"lb-a": 150, "lb-b": 100}


class Wire:
    """A neighbour that asks all the time who has the address."""

    def __init__(self, lab):
        self.file, self.macs = lab.directory / "arp", {lab.world.nodes[node.name]["mac"]: node.name for node in lab.balancers}
        command = ["ip", "netns", "exec", "api", sys.executable, WATCH, VIP, link_address("api", 0), "eth0", self.file]
        self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        demand(self.process.stdout.readline() == b"asks\n", "nobody asks")

    def end(self):
        """For how long each node answered in a row, in this order: (name, first, last)."""
        self.process.communicate(timeout=10)
        answers = (line.split() for line in self.file.read_text(encoding="ascii").splitlines())
        runs = [(name, list(group)) for name, group in itertools.groupby(answers, key=lambda answer: self.macs[answer[1]])]
        demand(runs, "nobody answered at all")
        return [(name, float(group[0][0]), float(group[-1][0])) for name, group in runs]

    def both_ms(self):
        """For how long two answered at a time. After the end."""
        times = {}
        for line in self.file.read_text(encoding="ascii").splitlines():
            at, mac = line.split()
            times.setdefault(mac, []).append(float(at))
        if len(times) < 2:
            return 0.0
        return max(min(max(seen) for seen in times.values()) - max(min(seen) for seen in times.values()), 0.0) * 1000


def silence(runs):
    """Between two nodes that answer, one after the other: the longest and the shortest pause, in milliseconds."""
    pauses = [(after[1] - before[2]) * 1000 for before, after in itertools.pairwise(runs)]
    return f"{min(pauses):.0f} to {max(pauses):.0f} ms" if len(pauses) > 1 else f"{pauses[0]:.0f} ms"


def announce(machine: str) -> None:
    """Sends a gratuitous ARP for the VIP from that machine."""
    run("ip", "netns", "exec", machine, sys.executable, str(ANNOUNCE), VIP, "eth0")


def shown(node):
    """The addresses of a node's kernel."""
    return subprocess.run(["ip", "-n", node.name, "-4", "addr", "show"], capture_output=True, text=True, check=True).stdout


KEEPALIVED = """\
vrrp_instance web {{
    state BACKUP
    nopreempt
    version 3
    advert_int {interval}
    interface eth0
    virtual_router_id 51
    priority {priority}
    unicast_src_ip {own}
    unicast_peer {{
        {peer}
    }}
    virtual_ipaddress {{
        {address}/32 dev eth0
    }}
}}
"""


def keepalived(node, peer, interval=1):
    """What serves such addresses mostly, at this interval in seconds."""
    file = node.directory / "keepalived.conf"
    own, other = link_address(node.name, 0), link_address(peer.name, 0)
    file.write_text(KEEPALIVED.format(priority=PRIORITY[node.name], own=own, peer=other, address=VIP, interval=interval), encoding="ascii")
    command = ["keepalived", "-n", "-l", "-P", "-f", file, "-p", node.directory / "keepalived.pid", "-r", node.directory / "vrrp.pid"]
    return Service(node, "keepalived", command)

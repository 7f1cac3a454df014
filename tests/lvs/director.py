"""LVS: two directors and a witness before three real servers, with one address, and on it a service for each way to forward."""
import sys
import time
from pathlib import Path

import network
from cluster import HERE, ROUTE_TABLE, Cluster, listens
from servers import PORTS
from waiting import wait_until

DIRECTORS = ("lb-a", "lb-b")
SERVERS = ("rs1", "rs2", "rs3")
ADDRESS = "10.0.1.50"
FORWARD = {"NAT": "-m", "DR": "-g", "TUN": "-i"}
# Both directors choose the same server for the same client's port, and take over connections that they have not seen begin.
HASHING = "mh -b mh-port"
SLOPPY = {"ipv4__vs__sloppy_tcp": 1, "ipv4__vs__expire_nodest_conn": 1, "ipv4__vs__sync_threshold": "2 0", "ipv4__vs__sync_refresh_period": 10}
# An answer that a director forwards as it is, because it does not know the connection, must not reach the client, who would reset it.
UNTRANSLATED = ["-t", "mangle", "-A", "POSTROUTING", "-s", "10.0.1.20/30", "-p", "tcp", "--sport", str(PORTS["NAT"]), "-j", "DROP"]


class Directors(Cluster):
    """`sync`: vipward keeps the directors' tables of connections equal; None: it does not know of LVS. `keys` are further ones of the group."""

    file = Path("/etc/ipvsadm.rules")  # Of both directors: the guest has one disk.

    def __init__(self, directory, scheduler=HASHING, settings=SLOPPY, sync=None, **keys):
        self.scheduler, self.settings, self.sync = scheduler, settings, sync
        moving = [
            {"kind": "secondary-ip", "ip": ADDRESS, "interface": "eth0"},
            {"kind": "route", "destination": network.CLIENTS, "route_tables": [ROUTE_TABLE]},
        ]
        group = {"name": "lvs", "priority": {"lb-a": 200, "lb-b": 100}, "addresses": moving, **keys}
        tables = {} if sync is None else {"lvs": self.lvs()}
        super().__init__(directory, (*DIRECTORS, "witness"), [group], others=SERVERS, **tables)

    def lvs(self):
        """The keys of `[lvs]`."""
        return {"sync": self.sync, "file": str(self.file)}

    def start(self):
        self.file.write_text(self.rules(), encoding="ascii")
        for name in SERVERS:
            prepare_server(name)
        for name in DIRECTORS:
            self.prepare(name)
        self.run("api", sys.executable, HERE / "servers.py", *SERVERS)
        super().start()
        wait_until("the servers listen", lambda: all(listens(name, port) for name in SERVERS for port in PORTS.values()))
        wait_until("the sync daemons run", lambda: not self.sync or all(map(is_syncing, DIRECTORS)))

    def prepare(self, name):
        """What a director's boot does: forwarding, the kernel's settings, the services, the packet filter."""
        network.set_sysctls(name, ipv4__ip_forward=1, **self.settings)
        self.load(name)
        with network.inside(name):
            network.run("iptables-legacy", *UNTRANSLATED)

    def load(self, name):
        """Fills LVS's table from the file."""
        with network.inside(name):
            network.run("ipvsadm", "-R", text=self.file.read_text(encoding="ascii"))

    def rules(self):
        """As `ipvsadm-save -n` writes them."""
        lines = []
        for way, port in PORTS.items():
            lines.append(f"-A -t {ADDRESS}:{port} -s {self.scheduler}")
            lines += [f"-a -t {ADDRESS}:{port} -r {network.ADDRESSES[server]}:{port} {FORWARD[way]} -w 1" for server in SERVERS]
        return "\n".join(lines) + "\n"


def prepare_server(name):
    """A real server has the service's address, and does not say so. What it sends from there goes to clients, all else by the route table."""
    network.set_sysctls(name, ipv4__conf__all__arp_ignore=1, ipv4__conf__all__arp_announce=2)
    network.run("ip", "-n", name, "-batch", "-", text=f"link set tunl0 up\naddr add {ADDRESS}/32 dev tunl0\n"
        f"route add {network.CLIENTS} via {network.GATEWAY} dev eth0\n"
        f"rule add from {ADDRESS} lookup 9\nroute add {network.CLIENTS} dev eth0 table 9\n")  # fmt: skip


def known_ports(name):
    """The client ports of the connections in a director's table, each with its service port."""
    with network.inside(name), open("/proc/thread-self/net/ip_vs_conn", encoding="ascii") as file:
        rows = [line.split() for line in file][1:]
    return {(int(row[2], 16), int(row[4], 16)) for row in rows}


def knows(name, port):
    """Whether a director's kernel has a connection from that port of the client's."""
    return any(client == port for client, _ in known_ports(name))


def wait_for_sync(name, connections):
    """Waits until a director knows these connections. The kernel sends them in batches, and holds back the last one."""
    ports = {(each.getsockname()[1], each.getpeername()[1]) for each in connections.open}
    wait_until(f"{name} knows {len(ports)} connections", lambda: ports <= known_ports(name) or time.sleep(0.2))


def is_syncing(name):
    with network.inside(name):
        return network.run("ipvsadm", "-L", "--daemon").count("sync daemon") == 2

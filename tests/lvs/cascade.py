"""LVS before Nginx in one cluster of four voters: a pair of directors, and a pair of web servers whose address is LVS's only real server."""
import random
from contextlib import closing

import network
from cluster import ROUTE_TABLE, Cluster
from director import ADDRESS, HASHING, SLOPPY, knows
from download import Download
from helper import Helper
from host import Service
from users import Users
from waiting import demand, wait_until

WEB = "10.0.1.60"  # Clients do not know it.
DIRECTORS, SERVERS = ("lvs-a", "lvs-b"), ("web-a", "web-b")
REQUEST_MS = 100
INTERRUPTION_MS = 5000
CONTENT = random.Random(0).randbytes(8 << 20)  # No two places of it are alike.
RULES = f"-A -t {ADDRESS}:80 -s {HASHING}\n-a -t {ADDRESS}:80 -r {WEB}:80 -m\n"
NGINX = """\
daemon off;
user root;
pid {own}/nginx.pid;
events {{ }}
http {{
  access_log off;
  server {{
    listen 80;
    location / {{ return 200 "{name}\\n"; }}
    location /long {{ root {shared}; limit_rate 100k; }}
  }}
}}
"""


class Cascade(Cluster):
    def __init__(self, directory):
        address = {"kind": "secondary-ip", "interface": "eth0"}
        route = {"kind": "route", "destination": network.CLIENTS, "route_tables": [ROUTE_TABLE]}
        groups = [
            {"name": "lvs", "priority": {"lvs-a": 200, "lvs-b": 100}, "addresses": [{**address, "ip": ADDRESS}, route]},
            {"name": "web", "priority": {"web-a": 200, "web-b": 100}, "addresses": [{**address, "ip": WEB}]},
        ]
        super().__init__(directory, (*DIRECTORS, *SERVERS), groups, lvs={"sync": True, "group": "lvs"})
        (directory / "long").write_bytes(CONTENT)
        for name in SERVERS:
            self.install_nginx(self[name])

    def install_nginx(self, machine):
        file = machine.directory / "nginx.conf"
        file.write_text(NGINX.format(own=machine.directory, shared=self.directory, name=machine), encoding="ascii")
        machine.nginx = Service(machine, "nginx", ["nginx", "-c", file, "-e", machine.directory / "nginx.log"])

    def start(self):
        for name in self.machines:
            self.prepare(name)
        super().start()

    def prepare(self, name):
        """What a machine's boot does. Web servers answer clients through the director."""
        if name in SERVERS:
            network.run("ip", "-n", name, "route", "add", network.CLIENTS, "via", network.GATEWAY)
            return
        network.set_sysctls(name, ipv4__ip_forward=1, **SLOPPY)
        with network.inside(name):
            network.run("ipvsadm", "-R", text=RULES)


class Clients:
    """Short requests, one after the other, and a long download."""

    def __init__(self, directory):
        self.process = Helper("client", "client.py", log=directory / "client.log")
        self.users = Users(self.process, directory, REQUEST_MS)
        self.users.start(ADDRESS)
        self.download = Download(ADDRESS, "/long", CONTENT)

    def outage_ms(self, since):
        """How long requests went without an answer, now that they have one; the download has gone on."""
        self.users.settled()
        received = self.download.received
        wait_until("the download goes on", lambda: self.download.received > received + 200_000)
        demand(not self.download.wrong, f"the download was {self.download.wrong}")
        return self.users.outage_ms(since - 1)

    def close(self):
        self.download.close()
        self.process.end()


def require_whole(cluster, master):
    """Every daemon runs, and the group has not moved by itself. Otherwise the next death would cause no failover."""
    stopped = [machine for machine in cluster.machines.values() if not machine.running()]
    demand(not stopped, f"the daemon has exited on {stopped}")

    actual = cluster[master].group("lvs" if master in DIRECTORS else "web")["master"]
    demand(actual in (master, None), f"{actual} replaced {master}, which had not died")


def dies(cluster, victim, successor, address, clients):
    """What clients saw of it. The machine is back, and the cluster whole, when this returns."""
    broken = clients.download.broken
    if victim in DIRECTORS:  # The kernel tells the other one of a connection when the next one begins.
        wait_until(f"{successor} knows the download", lambda: knows(successor, clients.download.port))
    require_whole(cluster, victim)
    died = cluster[victim].fail()
    cluster.moved(address, cluster[successor], since=died)
    outage = clients.outage_ms(since=died)
    demand(outage < INTERRUPTION_MS, f"{victim} died, and no request was served for {outage:.0f} ms")
    broken = clients.download.broken - broken
    demand(broken == (victim in SERVERS), f"{victim} died, and the download broke {broken} times")
    cluster.replace(cluster[victim])
    cluster.prepare(victim)
    cluster[victim].start()
    cluster.settle()
    return f"{victim} {outage:.0f}"


def each_machine_dies(directory):
    """In turn, always one that serves. A director takes no connection along; a web server does, and what it sent is not sent again."""
    with Cascade(directory) as cluster, closing(Clients(directory)) as clients:
        clients.users.served_by("web-a")
        waited = [
            dies(cluster, "lvs-a", "lvs-b", ADDRESS, clients), dies(cluster, "web-a", "web-b", WEB, clients),
            dies(cluster, "lvs-b", "lvs-a", ADDRESS, clients), dies(cluster, "web-b", "web-a", WEB, clients),
        ]  # fmt: skip
        return f"requests waited {', '.join(waited)} ms; the download went on when directors died, and was resumed when web servers did"


TESTS = {"LVS before Nginx in one cluster: each of the four machines dies in turn": each_machine_dies}

"""keepalived's checker beside vipward: the one decides who gets connections, the other who has the address."""
import time
from contextlib import closing
from pathlib import Path

import network
from director import ADDRESS, DIRECTORS, SERVERS, Directors, wait_for_sync
from failover import Users, crash
from servers import PORTS
from waiting import demand, wait_until

SERVICE = """\
virtual_server {address} {port} {{
  delay_loop 1
  lb_algo mh
  mh-port
  lb_kind {way}
  protocol TCP
{servers}
}}
"""
SERVER = """\
  real_server {address} {port} {{
    weight 1
    TCP_CHECK {{
      connect_timeout 1
      retry 0
    }}
  }}"""


class Checked(Directors):
    """keepalived fills the directors' tables, and keeps them."""

    file = Path("/etc/keepalived/keepalived.conf")

    def rules(self):
        text = "global_defs {\n  router_id directors\n}\n"
        for way, port in PORTS.items():
            servers = "\n".join(SERVER.format(address=network.ADDRESSES[name], port=port) for name in SERVERS)
            text += SERVICE.format(address=ADDRESS, port=port, way=way, servers=servers)
        return text

    def load(self, name):
        own = [f"--{what}={self.directory}/{name}-{what}" for what in ("pid", "checkers_pid")]
        self.run(name, "keepalived", "--check", "--dont-release-ipvs", "--dont-fork", "--log-console", "-f", self.file, *own)


def servers_of(name):
    """How many real servers a director's table has, over all services."""
    with network.inside(name):
        return network.run("ipvsadm", "-Sn").count("-a ")


def a_server_dies(directory):
    with Checked(directory, sync=True) as cluster:
        for name in DIRECTORS:
            wait_until(f"{name} has all real servers", lambda n=name: servers_of(n) == len(SERVERS) * len(PORTS))
        with closing(Users(listening=0)) as users:
            for connections in users.asking.values():  # Without rs3, hashing assigns a few of them to a different server.
                wait_for_sync("lb-b", connections)
            changes = len(cluster.journal("role-changed"))
            network.cut("rs3")
            died = time.monotonic()
            for name in DIRECTORS:
                wait_until(f"{name} takes rs3 out", lambda n=name: servers_of(n) == (len(SERVERS) - 1) * len(PORTS))
            removed = time.monotonic() - died
            others_live(users, "a real server died")
            demand(len(cluster.journal("role-changed")) == changes, "vipward moved something")
            cluster.settle()
            crash(cluster)
            others_live(users, "then a director died")
            return f"out of both tables after {removed:.1f} s"


def others_live(users, after):
    """All connections but those with rs3."""
    asking, _ = users.outcomes()
    for way, outcome in asking.items():
        living = sum(count for server, count in users.asking[way].servers.items() if server != "rs3")
        demand(outcome["alive"] == living, f"{after}: {way}: {living} connections were with other servers, and {outcome['alive']} are alive")


TESTS = {"a real server dies: keepalived takes it out, no other connection breaks, not even when a director dies then": a_server_dies}

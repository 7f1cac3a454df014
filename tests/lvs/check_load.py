"""The guest's half of `bench/run --lvs-checks`: lets keepalived and vipward check the same real servers, one at a time.

It prints `begin` and `stop` around each sample, and then `sample` with its JSON, for bench/lvs_checks.py.
"""

import collections
import http.client
import ipaddress
import json
import os
import resource
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import network
from cluster import Cluster, listens
from waiting import demand, wait_until

COUNTS = (100, 300, 1000)
PER_SERVICE = 100
SETTLE_SECONDS, SAMPLE_SECONDS = 2, 8
SERVERS = ipaddress.ip_network("10.0.128.0/22")  # All are addresses of rs1.
VIPWARD, KEEPALIVED = "lb-a", "lvs-a"
NGINX = """\
daemon off; master_process off; pid {directory}/nginx.pid;
events {{ worker_connections 4000; }}
http {{ access_log off; server {{ listen 80 backlog=4000; location / {{ return 200; }} location /count {{ stub_status; }} }} }}
"""
# The same check for vipward and for keepalived.
CHECKS = {
    "tcp": ("tcp = true", "TCP_CHECK {\n}"),
    "http": ('http = "/"', "HTTP_GET {\nurl {\npath /\n}\n}"),
}


def pools(count: int) -> list[tuple[int, list[str]]]:
    """Each service's port and servers."""
    return [
        (1000 + first, [str(SERVERS[1 + first + n]) for n in range(PER_SERVICE)])
        for first in range(0, count, PER_SERVICE)
    ]


def vipward_services(kind: str, count: int) -> str:
    return "".join(
        f'[[lvs.services]]\naddress = "10.0.1.50:{port}"\nscheduler = "rr"\n'
        f'checks = [{{ {CHECKS[kind][0]}, interval = "1s", timeout = "5s", fall = 20 }}]\n'
        + "servers = [" + ", ".join(f'{{ address = "{ip}:80" }}' for ip in servers) + "]\n"
        for port, servers in pools(count)
    )  # fmt: skip


def keepalived_services(kind: str, count: int) -> str:
    return "".join(
        f"virtual_server 10.0.1.50 {port} {{\nprotocol TCP\nlb_algo rr\nlb_kind NAT\ndelay_loop 1\nconnect_timeout 5\nretry 19\n"
        + "".join(f"real_server {ip} 80 {{\n{CHECKS[kind][1]}\n}}\n" for ip in servers) + "}\n"
        for port, servers in pools(count)
    )  # fmt: skip


def servers_in_table(name: str) -> int:
    with network.inside(name):
        return Path("/proc/thread-self/net/ip_vs").read_text(encoding="ascii").count("Masq")


def handshakes() -> int:
    """The handshakes that the servers' kernel has counted. vipward's TCP check resets its handshake before nginx sees it."""
    with network.inside("rs1"):
        lines = Path("/proc/thread-self/net/snmp").read_text(encoding="ascii").splitlines()
    counters = dict(zip(*(line.split() for line in lines if line.startswith("Tcp:"))))
    return int(counters["PassiveOpens"]) + int(counters["AttemptFails"])


def served(kind: str) -> int:
    """The handshakes or requests that the servers have counted, including this one."""
    connection = http.client.HTTPConnection("127.0.0.1", timeout=10)
    with network.inside("rs1"):
        connection.connect()
    try:
        connection.request("GET", "/count")
        requests = int(connection.getresponse().read().splitlines()[2].split()[2])
    finally:
        connection.close()
    return requests if kind == "http" else handshakes()


def cpu_seconds(pid: int) -> float:
    """As the guest's kernel counts them, in ticks."""
    fields = Path(f"/proc/{pid}/stat").read_text(encoding="ascii").rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


class Bench(Cluster):
    """Three voters exchange heartbeats in every sample. Only lb-a is a director, so that each server is checked once."""

    def __init__(self, directory: Path) -> None:
        groups = [
            {"name": "web", "priority": {VIPWARD: 200, "lb-b": 100}, "addresses": []},
            {"name": "checks", "priority": {VIPWARD: 200}, "addresses": []},
        ]
        super().__init__(
            directory, (VIPWARD, "lb-b", "witness"), groups, others=(KEEPALIVED, "rs1"), lvs={"group": "checks"}
        )
        self.plain = {machine: machine.config.read_text(encoding="utf-8") for machine in self.machines.values()}

    def start(self) -> None:
        network.run("ip", "-n", "rs1", "route", "add", "local", str(SERVERS), "dev", "lo")
        for name in (VIPWARD, KEEPALIVED):
            network.run("ip", "-n", name, "route", "add", str(SERVERS), "via", network.ADDRESSES["rs1"])
        (self.directory / "nginx.conf").write_text(NGINX.format(directory=self.directory), encoding="ascii")
        self.run("rs1", "nginx", "-e", "stderr", "-c", self.directory / "nginx.conf")
        wait_until("nginx listens", lambda: listens("rs1", 80))
        super().start()

    def heartbeats(self) -> collections.Counter[str]:
        """Counts the heartbeats from and to lb-a: `received`, `missed`, and by their delay's upper bound in milliseconds."""
        total: collections.Counter[str] = collections.Counter()
        for pair in json.loads(self[VIPWARD].get("/v1/tuning"))["heard"]:
            if VIPWARD in (pair["node"], pair["peer"]):
                total.update({"received": pair["heartbeats"], "missed": pair["lost"] + pair["gone"], **pair["late"]})
        return total

    def sample(self, program: str, kind: str, count: int, pid: int) -> None:
        time.sleep(SETTLE_SECONDS)
        heartbeats = self.heartbeats()
        checks, cpu, began = served(kind), cpu_seconds(pid), time.monotonic()
        print("begin")
        time.sleep(SAMPLE_SECONDS)
        print("stop")
        checks, cpu, seconds = served(kind) - checks - 1, cpu_seconds(pid) - cpu, time.monotonic() - began
        result: dict[str, Any] = {
            "program": program,
            "kind": kind,
            "servers": count,
            "rate": checks / seconds,
            "process": cpu / seconds,
        }
        print("sample", json.dumps(result | {"heartbeats": self.heartbeats() - heartbeats}))

    def declare(self, kind: str, count: int) -> None:
        for machine, text in self.plain.items():
            machine.config.write_text(text + vipward_services(kind, count), encoding="utf-8")
            said = machine.command("reload")
            demand(said.returncode == 0, f"{machine}: reload: {said.stdout}{said.stderr}")
        wait_until(f"vipward has {count} servers", lambda: servers_in_table(VIPWARD) == count or time.sleep(0.2))

    def with_vipward(self, kind: str, count: int) -> None:
        self.declare(kind, count)
        self.sample("vipward", kind, count, self[VIPWARD].daemon.process.pid)
        self.declare(kind, 0)

    def with_keepalived(self, kind: str, count: int) -> None:
        file, pid_file = self.directory / "keepalived.conf", self.directory / "checker.pid"
        file.write_text(keepalived_services(kind, count), encoding="ascii")
        own = (f"--pid={self.directory}/keepalived.pid", f"--checkers_pid={pid_file}")
        process = self.run(KEEPALIVED, "keepalived", "--check", "--dont-fork", "-f", file, *own)
        wait_until(f"keepalived has {count} servers", lambda: servers_in_table(KEEPALIVED) == count or time.sleep(0.2))
        self.sample("keepalived", kind, count, int(pid_file.read_text(encoding="ascii")))
        process.terminate()
        process.wait(30)


def show(fresh_directory: Callable[[str], Path]) -> None:
    resource.setrlimit(resource.RLIMIT_NOFILE, (8192, 8192))
    with Bench(fresh_directory("check-load")) as bench:
        bench.sample("idle", "tcp", 0, bench[VIPWARD].daemon.process.pid)
        for kind in CHECKS:
            for count in COUNTS:
                bench.with_keepalived(kind, count)
                bench.with_vipward(kind, count)

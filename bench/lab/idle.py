"""Measures the CPU time and memory of idle daemons with the settings of `init --seamless --probe`.

vipward runs without and with many established connections. keepalived runs on the same hosts at the same time, with the
same heartbeat interval and one `curl` check per second. The CPU time includes child processes.
The exit code is 1 if a target is missed.
"""

import argparse
import contextlib
import os
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace
from typing import NamedTuple

HERE = Path(__file__).resolve().parent
sys.path.insert(0, str(HERE.parents[1] / "tests/lab"))

import clusters  # noqa: E402
import keepalived  # noqa: E402
from configuration import Settings  # type: ignore[attr-defined]  # noqa: E402
from helper import Helper  # noqa: E402
from host import Host, Service  # noqa: E402
from lab import Lab  # type: ignore[attr-defined]  # noqa: E402
from records import now  # noqa: E402
from scenarios import seamless  # noqa: E402
from topology import ZONES  # noqa: E402
from waiting import demand  # noqa: E402
from world import PUBLIC, World  # noqa: E402

CONNECTIONS = 50_000
PROCESSES = 8  # Of nginx and of the client, so that each needs fewer than OPEN_FILES.
OPEN_FILES = 8192
FIRST_PORT = 10_000
SETTLE_SECONDS = 6  # Outlasts the propagation delay of the first claim.
MAX_RESIDENT_MIB = 32
MAX_CPU_RATIO = 1.35  # The highest ratio that was published for 0.5.0, plus room for noise.


class Usage(NamedTuple):
    role: str
    connections: int
    core_percent: float
    keepalived_percent: float
    resident_mib: float


def cpu_seconds(pid: int) -> float:
    """The user and system time of a process and of its running and finished children."""
    fields = Path(f"/proc/{pid}/stat").read_text(encoding="ascii").rpartition(")")[2].split()
    seconds = sum(map(int, fields[11:15])) / os.sysconf("SC_CLK_TCK")

    for thread in Path(f"/proc/{pid}/task").iterdir():
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):  # The thread or the child has just ended.
            seconds += sum(cpu_seconds(int(child)) for child in (thread / "children").read_bytes().split())
    return seconds


def observe(master: Host, standby: Host, keepalived_on: dict[Host, Service], seconds: int) -> Iterator[Usage]:
    """Memory is the highest of one sample per second."""
    time.sleep(SETTLE_SECONDS)
    daemons = [master.daemon, standby.daemon, *keepalived_on.values()]
    started, before = now(), {daemon: cpu_seconds(daemon.process.pid) for daemon in daemons}

    resident = {master: 0.0, standby: 0.0}
    for _ in range(seconds):
        time.sleep(1)
        resident = {host: max(peak, host.rss_mib()) for host, peak in resident.items()}

    elapsed = now() - started
    shares = {daemon: 100 * (cpu_seconds(daemon.process.pid) - before[daemon]) / elapsed for daemon in daemons}

    verdict = master.status()["verdict"]
    demand(verdict["level"] == "ok", f"the cluster is not healthy: {verdict}")
    demand(master.group()["role"] == "master" and seamless.is_ready(master), "the master has changed")

    for role, host in (("master", master), ("standby", standby)):
        yield Usage(role, established(host), shares[host.daemon], shares[keepalived_on[host]], resident[host])


def established(host: Host) -> int:
    return int(host.shell(f"ss -Htn state established sport = :80 dst {ZONES[1]} | wc -l"))


def measure(lab: Lab, seconds: int) -> Iterator[Usage]:
    for host in lab.balancers:
        clusters.set_workers(host, PROCESSES)
        limits = f"worker_rlimit_nofile {OPEN_FILES};\nevents {{ worker_connections {OPEN_FILES}; }}"
        host.files.edit("events { worker_connections 4096; }", limits, "nginx.conf")
        host.files.edit("keepalive_timeout 60s", "keepalive_timeout 1d")

    master, standby = seamless.start(lab)
    lab.users.stop()

    # These daemons end with the lab's process namespace.
    keepalived_on = {
        host: keepalived.start_beside(host, peer, priority, clusters.HEARTBEAT_MS / 1000)
        for host, peer, priority in ((master, standby, 200), (standby, master, 100))
    }
    yield from observe(master, standby, keepalived_on, seconds)

    ports = list(range(FIRST_PORT, FIRST_PORT + CONNECTIONS))
    for index in range(PROCESSES):
        client = Helper("client", HERE / "idle_client.py", log=lab.directory / "idle_client.log")
        lab.world.helpers.append(client)
        client.ask("connect", address=PUBLIC[0], source=ZONES[1], ports=ports[index::PROCESSES])

    yield from observe(master, standby, keepalived_on, seconds)
    demand(established(master) == CONNECTIONS, f"the master does not have all {CONNECTIONS:,} connections")


def report(usages: list[Usage]) -> bool:
    """Returns whether all results meet the targets."""
    print("| Node | Established connections | Share of one core | keepalived's share | Ratio | Resident memory |")
    print("| --- | ---: | ---: | ---: | ---: | ---: |")

    is_met = True
    for role, connections, share, baseline, resident in usages:
        ratio = share / baseline
        print(f"| {role} | {connections:,} | {share:.2f} % | {baseline:.2f} % | {ratio:.2f} | {resident:.1f} MiB |")
        is_met &= ratio <= MAX_CPU_RATIO and resident <= MAX_RESIDENT_MIB

    if not is_met:
        print(f"MISSED: at most {MAX_CPU_RATIO} times keepalived's CPU time, and {MAX_RESIDENT_MIB} MiB")
    return is_met


@contextlib.contextmanager
def lab_with(world: World, settings: Settings, directory: Path) -> Iterator[Lab]:
    directory.mkdir()
    lab = Lab(world, SimpleNamespace(number=0, title=directory.name, settings=settings), directory)
    try:
        yield lab
    finally:
        lab.end()


def main() -> int:
    parser = argparse.ArgumentParser(prog="bench/run --idle", description=__doc__)
    parser.add_argument("--seconds", type=int, default=30, help="the duration of each measurement")
    seconds = parser.parse_args().seconds
    if seconds < 1:
        parser.error("--seconds must be at least 1")

    with tempfile.TemporaryDirectory(prefix="vipward-bench-") as directory:
        world = World(Path(directory))
        settings = clusters.probed_settings()
        try:
            with lab_with(world, settings, Path(directory, "vipward")) as lab:
                usages = list(measure(lab, seconds))
        finally:
            world.end()

    return 0 if report(usages) else 1


if __name__ == "__main__":
    sys.exit(main())

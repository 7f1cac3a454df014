"""Measures the CPU time, wake-ups and memory of idle daemons with the file that `init` writes in the install guide.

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
SETTLE_SECONDS = 6
QUICK_SECONDS = 30  # For this long after an election, the nodes request the site more often, and are not idle.
MAX_RESIDENT_MIB = 32
MAX_CPU_RATIO = 0.8


class Usage(NamedTuple):
    role: str
    connections: int
    core_percent: float
    keepalived_percent: float
    wake_ups_per_second: float
    keepalived_wake_ups_per_second: float
    resident_mib: float


class WakeUps:
    """Counts the voluntary context switches of a daemon's threads. Processes that start later are not counted."""

    def __init__(self, pid: int) -> None:
        self.pids = [pid, *children_of(pid)]
        self.by_thread: dict[Path, int] = {}
        self.sample()
        self.initial = sum(self.by_thread.values())

    def sample(self) -> None:
        """A thread that has ended keeps its last count."""
        for pid in self.pids:
            with contextlib.suppress(FileNotFoundError, ProcessLookupError):  # A thread or the child has just ended.
                for thread in Path(f"/proc/{pid}/task").iterdir():
                    status = (thread / "status").read_text(encoding="utf-8")
                    self.by_thread[thread] = int(status.partition("\nvoluntary_ctxt_switches:")[2].split()[0])

    def total(self) -> int:
        return sum(self.by_thread.values()) - self.initial


def children_of(pid: int) -> Iterator[int]:
    for thread in Path(f"/proc/{pid}/task").iterdir():
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):  # The thread has just ended.
            yield from map(int, (thread / "children").read_bytes().split())


def cpu_seconds(pid: int) -> float:
    """The user and system time of a process and of its running and finished children."""
    fields = Path(f"/proc/{pid}/stat").read_text(encoding="ascii").rpartition(")")[2].split()
    seconds = sum(map(int, fields[11:15])) / os.sysconf("SC_CLK_TCK")

    for child in children_of(pid):
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):  # The child has just ended.
            seconds += cpu_seconds(child)
    return seconds


def observe(master: Host, standby: Host, keepalived_on: dict[Host, Service], seconds: int) -> Iterator[Usage]:
    """Memory is the highest of one sample per second."""
    time.sleep(SETTLE_SECONDS)
    daemons = [master.daemon, standby.daemon, *keepalived_on.values()]
    wake_ups = {daemon: WakeUps(daemon.process.pid) for daemon in daemons}
    started, before = now(), {daemon: cpu_seconds(daemon.process.pid) for daemon in daemons}

    resident = {master: 0.0, standby: 0.0}
    for _ in range(seconds):
        time.sleep(1)
        resident = {host: max(peak, host.rss_mib()) for host, peak in resident.items()}
        for counter in wake_ups.values():
            counter.sample()

    elapsed = now() - started
    shares = {daemon: 100 * (cpu_seconds(daemon.process.pid) - before[daemon]) / elapsed for daemon in daemons}
    rates = {daemon: counter.total() / elapsed for daemon, counter in wake_ups.items()}

    verdict = master.status()["verdict"]
    demand(verdict["level"] == "ok", f"the cluster is not healthy: {verdict}")
    demand(master.group()["role"] == "master" and seamless.is_ready(master), "the master has changed")

    connections = established(master)
    for role, host in (("master", master), ("standby", standby)):
        ours, theirs = host.daemon, keepalived_on[host]
        yield Usage(role, connections, shares[ours], shares[theirs], rates[ours], rates[theirs], resident[host])


def established(host: Host) -> int:
    return int(host.shell(f"ss -Htn state established sport = :80 dst {ZONES[1]} | wc -l"))


def measure(lab: Lab, seconds: int) -> Iterator[Usage]:
    for host in lab.balancers:
        clusters.set_workers(host, PROCESSES)
        limits = f"worker_rlimit_nofile {OPEN_FILES};\nevents {{ worker_connections {OPEN_FILES}; }}"
        host.files.edit("events { worker_connections 4096; }", limits, "nginx.conf")
        host.files.edit("keepalive_timeout 60s", "keepalive_timeout 1d")

    clusters.prepare(lab)
    master, standby = clusters.start_vipward(lab)
    lab.users.stop()

    # These daemons end with the lab's process namespace.
    keepalived_on = {
        host: keepalived.start_beside(host, peer, priority, clusters.HEARTBEAT_MS / 1000)
        for host, peer, priority in ((master, standby, 200), (standby, master, 100))
    }
    time.sleep(QUICK_SECONDS)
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
    print(
        "| Node | Connections on the master | Share of one core, vipward | Share of one core, keepalived | Ratio "
        "| Wake-ups per second, vipward | Wake-ups per second, keepalived | Resident memory, vipward |"
    )
    print("| --- |" + " ---: |" * 7)

    is_met = True
    for role, connections, share, baseline, wake_ups, baseline_wake_ups, resident in usages:
        ratio = share / baseline
        print(
            f"| {role.capitalize()} | {connections:,} | {share:.2f} % | {baseline:.2f} % | {ratio:.2f} "
            f"| {wake_ups:.0f} | {baseline_wake_ups:.0f} | {resident:.1f} MiB |"
        )
        is_met &= ratio <= MAX_CPU_RATIO and resident <= MAX_RESIDENT_MIB

    if not is_met:
        print(f"\nMISSED: at most {MAX_CPU_RATIO} times keepalived's CPU time, and {MAX_RESIDENT_MIB} MiB")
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
    parser.add_argument("--seconds", type=int, default=60, help="the duration of each measurement")
    parser.add_argument("--witness", action="store_true", help="use a witness instead of the S3 arbiter")
    arguments = parser.parse_args()
    if arguments.seconds < 1:
        parser.error("--seconds must be at least 1")

    with tempfile.TemporaryDirectory(prefix="vipward-bench-") as directory:
        world = World(Path(directory))
        settings = clusters.Layout(arbiter=None) if arguments.witness else clusters.Layout()
        try:
            with lab_with(world, settings, Path(directory, "vipward")) as lab:
                usages = list(measure(lab, arguments.seconds))
        finally:
            world.end()

    return 0 if report(usages) else 1


if __name__ == "__main__":
    sys.exit(main())

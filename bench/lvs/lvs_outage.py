"""Measures LVS's outage of new connections and the surviving connections: vipward beside keepalived with a hook.

docs/benchmarks.md describes the method. The exit code is 1 if a run fails or a target is missed.
"""

import argparse
import os
import resource
import socket
import struct
import subprocess
import sys
import time
from contextlib import closing
from pathlib import Path
from statistics import median
from typing import NamedTuple

REPOSITORY = Path(__file__).resolve().parents[2]
sys.path += [str(REPOSITORY / "tests/lvs"), str(REPOSITORY / "tests/lab")]

import network  # noqa: E402
from cluster import TIMING, fresh  # type: ignore[attr-defined]  # noqa: E402
from connections import Connections, outcomes  # type: ignore[attr-defined]  # noqa: E402
from director import ADDRESS, SERVERS  # noqa: E402
from host import LINK_PORT  # noqa: E402
from lvs_client import Client  # noqa: E402
from lvs_setups import (  # noqa: E402
    CHECK_INTERVAL_MS,
    HEARTBEAT_MS,
    MASTER,
    PORT,
    STANDBY,
    Keepalived,
    Setup,
    Vipward,
    VipwardWithInitChecks,
)
from records import Lines, read_lines  # noqa: E402
from waiting import demand, wait_until  # noqa: E402

CONNECTIONS = 1000
MIN_SURVIVORS = 990  # In every planned move.
TOLERANCE, TOLERANCE_MS = 0.1, 50  # The larger applies.
WARM_UP_SECONDS, RECOVERY_SECONDS = 2, 1
RUN_LIMIT_SECONDS = 600
SAMPLES = "samples.jsonl"
SYN, PUSH = 0x02, 0x08


class Sample(NamedTuple):
    event: str
    program: str
    outage_ms: float
    survivors: int


def wait_for_packet(receiver: str, protocol: int, tcp_port: int, tcp_flag: int) -> None:
    """Returns when the master's next packet of this kind arrives."""
    deadline = time.monotonic() + 10
    with network.inside(receiver), socket.socket(socket.AF_INET, socket.SOCK_RAW, protocol) as listener:
        listener.connect((network.ADDRESSES[MASTER], 0))
        listener.settimeout(10)

        while time.monotonic() < deadline:
            packet = listener.recv(100)
            if protocol != socket.IPPROTO_TCP:
                return
            port, flags = struct.unpack_from("!2xH9xB", packet, offset=20)
            if port == tcp_port and flags & tcp_flag:
                return
    raise TimeoutError(f"{receiver} received no packet from {MASTER} on port {tcp_port}")


def kill_director(setup: Setup, phase: float) -> None:
    wait_for_packet(STANDBY, setup.heartbeat_protocol, LINK_PORT, PUSH)
    time.sleep(phase * HEARTBEAT_MS / 1000)

    setup[MASTER].fail()
    wait_until("the standby takes over", lambda: setup.receives_traffic(STANDBY))


def kill_server(setup: Setup, phase: float) -> None:
    server = SERVERS[-1]
    wait_for_packet(server, socket.IPPROTO_TCP, PORT, SYN)
    time.sleep(phase * CHECK_INTERVAL_MS / 1000)

    network.cut(server)
    wait_until(f"the master removes {server}", lambda: server not in setup.servers_of(MASTER))


def move(setup: Setup, _phase: float) -> None:
    setup.switch_over()
    wait_until("the standby takes over", lambda: setup.receives_traffic(STANDBY))


INIT_EVENT = "The same, with the checks that `init` writes"
EVENTS = {
    "The director dies": kill_director,
    "One of three real servers dies": kill_server,
    INIT_EVENT: kill_server,
    "Planned move": move,
}
PROGRAMS: dict[str, type[Setup]] = {"vipward": Vipward, "keepalived": Keepalived}


def setups_of(event: str) -> dict[str, type[Setup]]:
    return {"vipward": VipwardWithInitChecks} if event == INIT_EVENT else PROGRAMS


def measure(setup: Setup, event: str, phase: float) -> tuple[float, int]:
    """The outage and the survivors. A death occurs the fraction `phase` of an interval after a heartbeat or check."""
    with closing(Connections(ADDRESS, PORT, CONNECTIONS)) as established:
        with closing(Client(ADDRESS, PORT)) as client:
            started = time.monotonic()
            wait_until("the client is served", lambda: client.is_served(started, WARM_UP_SECONDS))
            demand(setup.receives_traffic(MASTER), "the VIP moved before the event; is this machine busy?")

            before = time.monotonic()
            EVENTS[event](setup, phase)
            after = time.monotonic()
            wait_until("the client is served again", lambda: client.is_served(after, RECOVERY_SECONDS))

        return client.outage_ms(before), outcomes([established])[0]["alive"]


def run_in_guest(runs: int, write_delay_ms: int) -> None:
    network.run("modprobe", "-a", "ip_vs", "ip_vs_rr", "veth", "bridge", "ipip", "vxlan")
    resource.setrlimit(resource.RLIMIT_NOFILE, (8192, 8192))
    TIMING.update(heartbeat_interval=f"{HEARTBEAT_MS}ms", misses=3)  # VRRP always waits for three adverts.
    samples = Lines(SAMPLES)

    for run in range(1, runs + 1):
        for event, action in EVENTS.items():
            for program, kind in sorted(setups_of(event).items(), reverse=run % 2 == 0):
                with kind(fresh(Path.cwd() / f"{run}-{action.__name__}-{kind.__name__}")) as setup:
                    setup.delay_writes(write_delay_ms)
                    sample = Sample(event, program, *measure(setup, event, phase=(run - 0.5) / runs))

                samples.write(**sample._asdict())
                print(f"{run}/{runs} {event}, {program}: {sample.outage_ms:.0f} ms, {sample.survivors} survivors")


def report(samples: list[Sample]) -> list[str]:
    """Prints the table, and returns the targets that vipward missed."""
    print("| Event | Outage, vipward | Outage, keepalived | Survivors, vipward | Survivors, keepalived |")
    print("| --- | ---: | ---: | ---: | ---: |")

    problems = []
    for event, action in EVENTS.items():
        of_event = [sample for sample in samples if sample.event == event]
        outages = {name: [sample.outage_ms for sample in of_event if sample.program == name] for name in PROGRAMS}
        survivors = {name: [sample.survivors for sample in of_event if sample.program == name] for name in PROGRAMS}

        cells = [f"{median(times):,.0f} ({max(times):,.0f})" if times else "–" for times in outages.values()]
        cells += [f"{median(counts):,.0f} ({min(counts):,})" if counts else "–" for counts in survivors.values()]
        print(f"| {event} | {' | '.join(cells)} |")

        if event == INIT_EVENT:
            continue

        ours, theirs = median(outages["vipward"]), median(outages["keepalived"])
        if ours > theirs + max(TOLERANCE * theirs, TOLERANCE_MS):
            problems.append(f"{event}: the median outage is {ours:.0f} ms, but keepalived's is {theirs:.0f} ms")
        if action is move and (fewest := min(survivors["vipward"])) < MIN_SURVIVORS:
            problems.append(f"{event}: only {fewest} of {CONNECTIONS} connections survived")

    print(f"\nMedian (worst run). Outages are in milliseconds, and survivors are out of {CONNECTIONS:,} connections.")
    return problems


def main() -> int:
    parser = argparse.ArgumentParser(prog="bench/run --lvs-outage", description=__doc__)
    parser.add_argument("--runs", type=int, default=3, metavar="N", help="runs per event and program (%(default)s)")
    parser.add_argument("--write-delay", type=int, default=0, metavar="MILLISECONDS", help="of mutating API calls (0)")
    parser.add_argument("--in-guest", action="store_true", help=argparse.SUPPRESS)
    options = parser.parse_args()
    if options.runs < 1 or options.write_delay < 0:
        parser.error("--runs must be at least 1, and --write-delay at least 0")

    if options.in_guest:
        run_in_guest(options.runs, options.write_delay)
        return 0

    logs = fresh(REPOSITORY / os.environ.get("CARGO_TARGET_DIR", "target") / "test-logs/lvs-outage")
    guest = [
        str(REPOSITORY / "tests/harness/guest"),
        "run",
        "-r",
        "-m",
        "1536",
        "-t",
        str(RUN_LIMIT_SECONDS * options.runs),
    ]
    environment = ["env", "PYTHONUNBUFFERED=1", "PYTHONDONTWRITEBYTECODE=1", f"VIPWARD={os.environ['VIPWARD']}"]
    command = [*guest, *environment, sys.executable, __file__, "--in-guest", *sys.argv[1:]]
    if subprocess.run(command, cwd=logs, stdout=sys.stderr, check=False).returncode:
        sys.exit(f"a run failed; the logs are in {logs}")

    problems = report([Sample(**fields) for fields in read_lines(logs / SAMPLES)])
    for problem in problems:
        print(f"Not met: {problem}")
    return 1 if problems else 0


if __name__ == "__main__":
    sys.exit(main())

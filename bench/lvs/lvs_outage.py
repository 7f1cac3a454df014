"""Measures LVS's outage of new connections and the surviving connections: vipward beside keepalived with a hook.

docs/benchmarks.md describes the method. The exit code is 1 if a run fails or a target is missed.
"""

import argparse
import os
import resource
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path
from statistics import median
from typing import Any, NamedTuple

REPOSITORY = Path(__file__).resolve().parents[2]
sys.path += [str(REPOSITORY / "tests/lvs"), str(REPOSITORY / "tests/lab"), str(REPOSITORY / "bench/lab")]

import connections  # noqa: E402
import network  # noqa: E402
import phase  # noqa: E402
from cluster import TIMING, fresh  # type: ignore[attr-defined]  # noqa: E402
from connections import Connections, outcomes  # type: ignore[attr-defined]  # noqa: E402
from director import ADDRESS, SERVERS  # noqa: E402
from lvs_client import Client  # noqa: E402
from lvs_setups import (  # noqa: E402
    HEARTBEAT_MS,
    MASTER,
    PORT,
    STANDBY,
    InstalledKeepalived,
    InstalledVipward,
    InstalledVipwardWithWitness,
    Keepalived,
    Setup,
    Vipward,
)
from records import Lines, now, read_lines  # noqa: E402
from waiting import Unmet, demand, wait_until  # noqa: E402

CONNECTIONS = 1000
MAX_DEAD_SERVER_RATIO = 0.5
MIN_SURVIVORS = 990  # In every planned move.
TOLERANCE, TOLERANCE_MS = 0.1, 50  # Of a planned move's outage. The larger applies.
WARM_UP_SECONDS, RECOVERY_SECONDS = 2, 1
SURVIVOR_TIMEOUT_SECONDS = 4  # Allows for four retransmissions.
RUN_LIMIT_SECONDS = 600
SAMPLES = "samples.jsonl"
PROGRAMS = ("vipward", "keepalived")
# The event, the program and the run, with the fields of a `Result` or an `error`.
Sample = dict[str, Any]


class Result(NamedTuple):
    outage_ms: float
    failed: int
    broken: int
    claim_ms: float | None


def kill_director(setup: Setup, fraction: float) -> float:
    """Returns the time from the death to the first claim, in milliseconds."""
    phase.wait_for_heartbeat(STANDBY, network.ADDRESSES[MASTER], setup.heartbeat_protocol, HEARTBEAT_MS / 1000)
    time.sleep(fraction * HEARTBEAT_MS / 1000)

    died: float = setup[MASTER].fail()
    wait_until("the standby takes over", lambda: setup.receives_traffic(STANDBY))
    return 1000 * (setup.claims(since=died)[0] - died)


def kill_server(setup: Setup, fraction: float) -> None:
    server = SERVERS[-1]
    phase.wait_for_tcp_check(server, network.ADDRESSES[MASTER], PORT)
    time.sleep(fraction * setup.check_interval_seconds)

    network.cut(server)
    wait_until(f"the master stops using {server}", lambda: server not in setup.servers_of(MASTER))


def move(setup: Setup, _fraction: float) -> None:
    setup.switch_over()
    wait_until("the standby takes over", lambda: setup.receives_traffic(STANDBY))


EVENTS: dict[str, Callable[[Setup, float], float | None]] = {
    "director": kill_director,
    "server": kill_server,
    "server-short-check": kill_server,
    "planned": move,
}
TITLES = {
    "director": "The director dies",
    "server": "One of three real servers dies",
    "server-short-check": "The same, with a short TCP check",
    "planned": "Planned move",
}


def setups_of(event: str, has_witness: bool) -> dict[str, type[Setup]]:
    if event == "server-short-check":
        return {"vipward": Vipward, "keepalived": Keepalived}
    return {
        "vipward": InstalledVipwardWithWitness if has_witness else InstalledVipward,
        "keepalived": InstalledKeepalived,
    }


def measure(setup: Setup, event: str, fraction: float) -> Result:
    """A death occurs that fraction of an interval after a heartbeat or a TCP check."""
    with closing(Connections(ADDRESS, PORT, CONNECTIONS)) as established:
        with closing(Client(ADDRESS, PORT)) as client:
            started = time.monotonic()
            wait_until("the client is served", lambda: client.is_served(started, WARM_UP_SECONDS))
            demand(setup.receives_traffic(MASTER), "the VIP moved before the event; is this machine busy?")

            before = time.monotonic()
            claim_ms = EVENTS[event](setup, fraction)
            after = time.monotonic()
            wait_until("the client is served again", lambda: client.is_served(after, RECOVERY_SECONDS))

        broken = CONNECTIONS - outcomes([established])[0]["alive"]
        return Result(client.outage_ms(before), len(client.failures(before)), broken, claim_ms)


def run_in_guest(options: argparse.Namespace) -> None:
    network.run("modprobe", "-a", "ip_vs", "ip_vs_rr", "ip_vs_mh", "veth", "bridge", "ipip", "vxlan")
    resource.setrlimit(resource.RLIMIT_NOFILE, (8192, 8192))
    TIMING.update(heartbeat_interval=f"{HEARTBEAT_MS}ms", misses=3)  # VRRP always waits for three adverts.
    connections.PATIENCE_SECONDS = SURVIVOR_TIMEOUT_SECONDS  # type: ignore[attr-defined]
    samples = Lines(SAMPLES)

    for run in range(options.runs):
        for event in options.only:
            for program, kind in sorted(setups_of(event, options.witness).items(), reverse=run % 2 == 1):
                started = now()
                directory = fresh(Path.cwd() / f"{run}-{event}-{program}")
                try:
                    with kind(directory) as setup:
                        setup.delay_cloud(options.write_delay)
                        outcome = measure(setup, event, phase.of_run(run, options.runs))._asdict()
                except Unmet as unmet:
                    outcome = {"error": str(unmet)}

                samples.write(event=event, program=program, run=run, **outcome)
                print(f"   {event}-{program}, run {run} ({now() - started:.0f} s): {outcome}")


def values(samples: list[Sample], event: str, program: str, key: str) -> list[float]:
    of_series = (sample for sample in samples if (sample["event"], sample["program"]) == (event, program))
    return [sample[key] for sample in of_series if sample.get(key) is not None]


def events_of(samples: list[Sample]) -> list[str]:
    return [event for event in EVENTS if any(sample["event"] == event for sample in samples)]


def table(samples: list[Sample]) -> str:
    """Each cell has the median, with the worst run in parentheses."""
    columns = {"outage_ms": "Outage", "failed": "Failed", "broken": "Broken", "claim_ms": "Death to claim"}
    header = [f"{title}, {program}" for title in columns.values() for program in PROGRAMS]
    rows = [["Event", *header], ["---", *["---:"] * len(header)]]

    for event in events_of(samples):
        cells = (values(samples, event, program, key) for key in columns for program in PROGRAMS)
        rows.append([TITLES[event], *(f"{median(cell):,.0f} ({max(cell):,.0f})" if cell else "–" for cell in cells)])
    return "\n".join(f"| {' | '.join(row)} |" for row in rows)


def misses(samples: list[Sample]) -> Iterator[str]:
    for sample in samples:
        if "error" in sample:
            yield f"{sample['event']}-{sample['program']}, run {sample['run']} failed: {sample['error']}"

    for event in events_of(samples):
        outages = [values(samples, event, program, "outage_ms") for program in PROGRAMS]
        if not all(outages):
            continue

        ours, theirs = map(median, outages)
        if event == "planned":
            limit = theirs + max(TOLERANCE * theirs, TOLERANCE_MS)
        else:
            limit = theirs if event == "director" else MAX_DEAD_SERVER_RATIO * theirs
        if ours > limit:
            yield f"{TITLES[event]}: the median outage is {ours:,.0f} ms; the limit is {limit:,.0f} ms"

        fewest = CONNECTIONS - max(values(samples, event, "vipward", "broken"))
        if event == "planned" and fewest < MIN_SURVIVORS:
            yield f"{TITLES[event]}: only {fewest} of {CONNECTIONS} connections survived"


def main() -> int:
    parser = argparse.ArgumentParser(prog="bench/run --lvs-outage", description=__doc__)
    parser.add_argument("--runs", type=int, default=3, metavar="N", help="runs per event and program (%(default)s)")
    parser.add_argument("--only", nargs="+", choices=EVENTS, default=EVENTS, metavar="EVENT", help=", ".join(EVENTS))
    parser.add_argument("--witness", action="store_true", help="use a witness instead of the S3 arbiter")
    parser.add_argument("--write-delay", type=int, default=0, metavar="MILLISECONDS", help="of mutating API calls (0)")
    parser.add_argument("--in-guest", action="store_true", help=argparse.SUPPRESS)
    options = parser.parse_args()
    if options.runs < 1 or options.write_delay < 0:
        parser.error("--runs must be at least 1, and --write-delay at least 0")

    if options.in_guest:
        run_in_guest(options)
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

    samples = read_lines(logs / SAMPLES)
    print(table(samples), end="\n\n")
    problems = list(misses(samples))
    for problem in problems:
        print(f"MISSED: {problem}")
    return 1 if problems else 0


if __name__ == "__main__":
    sys.exit(main())

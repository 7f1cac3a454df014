"""What heartbeats cost: processor time and memory of daemons at rest, by interval and by number of nodes.

Called by `bench/run --heartbeats`. Two links, one group. Another program is measured at the same time, in a cluster of its own.
Each run has new clusters: two of the same program differ by about a tenth.
"""

import argparse
import contextlib
import statistics
import time
from pathlib import Path
from typing import NamedTuple

from loopback import Cluster, processor_seconds, resident_mib

INTERVALS_MS = (20, 50, 100, 200)
NODES = (3, 9)


class Cost(NamedTuple):
    """Of one cluster: the median daemon's share of a core, and the largest one's memory."""

    percent: float
    resident_mib: float
    own_mib: float


def measure(programs: list[Path], nodes: int, interval_ms: int, seconds: int) -> list[Cost]:
    with contextlib.ExitStack() as stack:
        clusters = [stack.enter_context(Cluster(program, nodes, links=2, interval_ms=interval_ms, network=93 + n)) for n, program in enumerate(programs)]
        for cluster in clusters:
            cluster.wait()
        before = [[processor_seconds(daemon) for daemon in cluster.daemons] for cluster in clusters]
        began = time.monotonic()
        time.sleep(seconds)
        took = time.monotonic() - began
        costs = []
        for cluster, earlier in zip(clusters, before, strict=True):
            shares = [(processor_seconds(daemon) - then) / took * 100 for daemon, then in zip(cluster.daemons, earlier, strict=True)]
            whole, own = zip(*map(resident_mib, cluster.daemons), strict=True)
            costs.append(Cost(statistics.median(shares), max(whole), max(own)))
        return costs


def cells(runs: list[list[Cost]]) -> list[str]:
    """Medians for each program, and how the first compares with the second in the same run."""
    told = []
    for costs in zip(*runs, strict=True):
        percents, whole, own = zip(*costs, strict=True)
        told += [f"{statistics.median(percents):.2f} %", f"{min(percents):.2f} to {max(percents):.2f}"]
        told += [f"{statistics.median(mib):.1f} MiB" for mib in (whole, own)]
    if len(runs[0]) > 1:
        told.append(f"{statistics.median(this.percent / other.percent for this, other in runs):.2f}")
    return told


def main() -> None:
    parser = argparse.ArgumentParser(prog="bench/run --heartbeats")
    parser.add_argument("program", type=Path)
    parser.add_argument("--against", type=Path, metavar="PROGRAM")
    parser.add_argument("--seconds", type=int, default=20, help="of a run; best a multiple of 10, since some work is done each 10 s")
    parser.add_argument("--runs", type=int, default=3)
    parser.add_argument("--nodes", type=int, nargs="+", default=NODES)
    parser.add_argument("--intervals", type=int, nargs="+", default=INTERVALS_MS, metavar="MILLISECONDS")
    arguments = parser.parse_args()
    programs = [path.resolve() for path in (arguments.program, arguments.against) if path]
    heads = ["this build", "the other"][: len(programs)]
    columns = ["interval", "nodes", *(f"{head}: {what}" for head in heads for what in ("of a core, median", "range", "resident", "of it, its own"))]
    columns += ["ratio of the times"] if arguments.against else []
    print(f"| {' | '.join(columns)} |\n|{' --- |' * 2}{' ---: |' * (len(columns) - 2)}")
    for nodes in arguments.nodes:
        for interval_ms in arguments.intervals:
            runs = [measure(programs, nodes, interval_ms, arguments.seconds) for _ in range(arguments.runs)]
            print(f"| {interval_ms} ms | {nodes} | {' | '.join(cells(runs))} |", flush=True)


if __name__ == "__main__":
    main()

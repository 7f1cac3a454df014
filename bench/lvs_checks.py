"""Compares the cost of vipward's real server checks with that of keepalived's checker. Called by `bench/run --lvs-checks`.

Both programs need IPVS, so they run under User-Mode Linux (tests/lvs/check_load.py), one at a time, on one processor that they
share with nginx and the other voters. A system call there costs about a hundred times as much as on a real host, so the
percentages are no guide to production, and the ratio favours the program with fewer system calls.

"guest" is the CPU time of the whole guest as this host measures it, minus that of the idle cluster. It is exact, but includes
nginx, which moves the ratio towards 1. "process" is the checker's own CPU time, which the guest only samples every 10 ms; that of
the idle daemon is subtracted from vipward's. Ratios compare the cost per check that the servers counted.

The guest may not sustain 1,000 checks per second with either program; the output then says so. keepalived against itself differs
by a few percent with 1,000 servers, and by much more with 100.

Exit code 1: vipward missed a heartbeat, performed fewer checks than keepalived, used more CPU time per check with the most
servers, or its cost per check grew.
"""

import contextlib
import json
import os
import subprocess
import sys
import time
from pathlib import Path
from typing import NamedTuple

RUN = Path(__file__).resolve().parents[1] / "tests/lvs/run"
MIN_RATE = 0.95  # Of one check per server and second.
MAX_GROWTH = 1.25  # Of the cost per check, from the fewest servers to the most.


class Sample(NamedTuple):
    program: str
    kind: str
    servers: int
    rate: float  # Checks per second.
    process: float  # This and `guest` are shares of one processor.
    guest: float
    heartbeats: dict[str, int]

    def cost(self) -> float:
        """The guest's CPU seconds per check."""
        return self.guest / max(self.rate, 1)

    def delay(self) -> str:
        """The upper bound of the longest heartbeat delay."""
        return max((bound for bound in self.heartbeats if bound not in ("received", "missed")), key=float, default="-")

    def cells(self) -> str:
        missed = f"{self.heartbeats.get('missed', 0)} of {self.heartbeats.get('received', 0) + self.heartbeats.get('missed', 0)}"
        return (
            f"{self.program} | {self.rate:.0f} | {self.guest:.1%} | {self.process:.1%} | {self.delay()} ms | {missed}"
        )


def tree_seconds(root: int) -> float:
    """The CPU time of a process and its descendants."""
    stats: dict[int, list[str]] = {}
    for path in Path("/proc").glob("[0-9]*/stat"):
        with contextlib.suppress(OSError):
            stats[int(path.parent.name)] = path.read_text(errors="replace").rpartition(")")[2].split()
    ticks, pending = 0, [root]
    while pending:
        pid = pending.pop()
        ticks += sum(map(int, stats[pid][11:15]))
        pending += [child for child, fields in stats.items() if int(fields[1]) == pid]
    return ticks / os.sysconf("SC_CLK_TCK")


def measure() -> list[Sample]:
    samples = []
    marks: dict[str, tuple[float, float]] = {}
    with subprocess.Popen([RUN, "check-load"], stdout=subprocess.PIPE, text=True) as guest:
        for line in guest.stdout or ():
            word, _, rest = line.strip().partition(" ")
            if word in ("begin", "stop"):
                marks[word] = (tree_seconds(guest.pid), time.monotonic())
                continue
            print(line, end="", file=sys.stderr)
            if word == "sample":
                cpu, seconds = (stop - begin for begin, stop in zip(marks["begin"], marks["stop"], strict=True))
                samples.append(Sample(guest=cpu / seconds, **json.loads(rest)))
    if guest.returncode:
        sys.exit(f"the guest failed with exit code {guest.returncode}")
    return samples


def report(idle: Sample, loaded: list[Sample]) -> list[str]:
    """Prints the table, and returns the goals that vipward missed."""
    net = [
        it._replace(guest=it.guest - idle.guest, process=it.process - idle.process * (it.program == "vipward"))
        for it in loaded
    ]
    pairs = list(zip(net[::2], net[1::2], strict=True))
    print(
        "| Check | Servers | Program | Checks/s | CPU, guest | CPU, process | Heartbeat delay up to | Missed | Ratio, guest | Ratio, process |"
    )
    print("|" + " --- |" * 10)
    print(f"| none | 0 | {idle.cells()} | | |")
    problems, saturated = [], []
    for theirs, ours in pairs:
        own = ours.process / max(ours.rate, 1) * theirs.rate / theirs.process if theirs.process else float("nan")
        print(f"| {theirs.kind} | {theirs.servers} | {theirs.cells()} | | |")
        print(f"| {ours.kind} | {ours.servers} | {ours.cells()} | {ours.cost() / theirs.cost():.2f} | {own:.2f} |")
        if ours.heartbeats.get("missed"):
            problems.append(f"{ours.kind}, {ours.servers} servers: heartbeats were missed")
        if ours.rate < MIN_RATE * min(ours.servers, theirs.rate):
            problems.append(
                f"{ours.kind}, {ours.servers} servers: {ours.rate:.0f} checks per second, but keepalived performed {theirs.rate:.0f}"
            )
        elif ours.rate < MIN_RATE * ours.servers:
            saturated.append(f"{ours.kind} with {ours.servers} servers")
    print()
    if saturated:
        print(f"Neither program reached the full rate, so only the cost per check was compared: {'; '.join(saturated)}")
    for kind in dict.fromkeys(it.kind for it in net):
        (their_first, our_first), *_, (theirs, ours) = (pair for pair in pairs if pair[0].kind == kind)
        growth = ours.cost() / our_first.cost()
        print(f"{kind}: cost per check with {ours.servers} servers, relative to {our_first.servers} (1 is linear): "
              f"vipward {growth:.2f}, keepalived {theirs.cost() / their_first.cost():.2f}")  # fmt: skip
        if growth > MAX_GROWTH:
            problems.append(f"{kind}: the cost grows faster than the number of servers")
        if ours.cost() > theirs.cost():
            problems.append(f"{kind}, {ours.servers} servers: more CPU time per check than keepalived")
    return problems


def main() -> int:
    idle, *loaded = measure()
    problems = report(idle, loaded)
    for problem in problems:
        print(f"Not met: {problem}")
    return 1 if problems else 0


if __name__ == "__main__":
    sys.exit(main())

"""Detects stalls of the test machine itself, such as CPU steal on a virtual machine.

One real-time process per CPU sleeps in a loop and reports each late wake-up. Nothing in the lab can delay these
processes, so a late wake-up means that the CPU did not run at all.
"""

import os
import subprocess
import sys
import time

from records import now
from retries import Interval

# A stall can be measured too short by one sleep. That matters only with the short leases of a lab that runs alone.
SLEEP_SECONDS = 0.01
PRECISE_SLEEP_SECONDS = 0.002
MIN_REPORTED_SECONDS = 0.01
# Above the priority of the daemons' heartbeat threads.
PRIORITY = 50


class StallMonitor:
    """Reports the stalls between two calls of `take`."""

    def __init__(self, *, is_precise: bool) -> None:
        command = [sys.executable, __file__, str(PRECISE_SLEEP_SECONDS if is_precise else SLEEP_SECONDS)]
        cpus = os.sched_getaffinity(0)
        self.processes = [subprocess.Popen([*command, str(cpu)], stdout=subprocess.PIPE) for cpu in cpus]
        self.pipes = [process.stdout.fileno() for process in self.processes if process.stdout]
        for pipe in self.pipes:
            os.set_blocking(pipe, False)

    def take(self) -> list[Interval]:
        lines = [line.split() for pipe in self.pipes for line in drain(pipe).splitlines()]
        return [(float(start), float(end)) for start, end in lines]

    def close(self) -> None:
        for process in self.processes:
            process.kill()
            process.wait()


def drain(pipe: int) -> bytes:
    try:
        return os.read(pipe, 1 << 16)
    except BlockingIOError:
        return b""


def report_stalls(sleep_seconds: float, cpu: int) -> None:
    os.sched_setaffinity(0, {cpu})
    try:
        os.sched_setscheduler(0, os.SCHED_FIFO, os.sched_param(PRIORITY))
    except OSError:
        return  # Without real-time priority, ordinary load would look like a stall.
    previous = now()
    while True:
        time.sleep(sleep_seconds)
        due, previous = previous + sleep_seconds, now()
        if previous - due > MIN_REPORTED_SECONDS:
            print(f"{due:.4f} {previous:.4f}", flush=True)
            previous = now()  # Waiting for a full pipe is not a stall.


if __name__ == "__main__":
    report_stalls(float(sys.argv[1]), int(sys.argv[2]))

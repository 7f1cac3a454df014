"""Detects stalls of the test machine itself, such as CPU steal on a virtual machine.

One real-time process per CPU sleeps in a loop and reports each late wake-up. Nothing in the lab can delay these
processes, so a late wake-up means that the CPU did not run at all.
"""
import os
import subprocess
import sys
import time

SLEEP_SECONDS = 0.005
# Above the priority of the daemons' heartbeat threads.
PRIORITY = 50


class StallMonitor:
    """Reports the longest stall between two calls of `take_longest_ms`."""

    def __init__(self) -> None:
        command = [sys.executable, __file__]
        cpus = os.sched_getaffinity(0)
        self.processes = [subprocess.Popen([*command, str(cpu)], stdout=subprocess.PIPE) for cpu in cpus]
        self.pipes = [process.stdout.fileno() for process in self.processes if process.stdout]
        for pipe in self.pipes:
            os.set_blocking(pipe, False)

    def take_longest_ms(self) -> int:
        return max((int(stall) for pipe in self.pipes for stall in drain(pipe).split()), default=0)

    def close(self) -> None:
        for process in self.processes:
            process.kill()
            process.wait()


def drain(pipe: int) -> bytes:
    try:
        return os.read(pipe, 1 << 16)
    except BlockingIOError:
        return b""


def report_stalls(cpu: int) -> None:
    os.sched_setaffinity(0, {cpu})
    try:
        os.sched_setscheduler(0, os.SCHED_FIFO, os.sched_param(PRIORITY))
    except OSError:
        return  # Without real-time priority, ordinary load would look like a stall.
    previous = time.monotonic()
    while True:
        time.sleep(SLEEP_SECONDS)
        now = time.monotonic()
        late = now - previous - SLEEP_SECONDS
        if late > SLEEP_SECONDS:
            print(round(1000 * late), flush=True)
        previous = now


if __name__ == "__main__":
    report_stalls(int(sys.argv[1]))

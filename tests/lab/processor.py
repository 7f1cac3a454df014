"""Real-time priority for measuring clients."""
import contextlib
import os


def never_wait():
    """For an instrument, which must not wait for the processor behind what it measures."""
    with contextlib.suppress(OSError):
        os.sched_setscheduler(0, os.SCHED_RR, os.sched_param(1))

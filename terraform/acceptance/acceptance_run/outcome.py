"""How a step ends, and how it waits."""

import time
from collections.abc import Callable
from typing import TypeVar

from .console import Reminder

T = TypeVar("T")


class Failed(Exception):
    """A requirement is not met."""


class NotRun(Exception):
    """The step cannot test anything, for this reason."""


def require(condition: object, problem: str) -> None:
    if not condition:
        raise Failed(problem)


def wait_for(what: str, attempt: Callable[[], T], seconds: float) -> T:
    """Repeats `attempt` until it no longer raises `Failed`."""
    deadline, pause = time.monotonic() + seconds, 0.5
    reminder = Reminder(what)
    while True:
        try:
            return attempt()
        except Failed as problem:
            if time.monotonic() > deadline:
                raise Failed(f"waited {seconds:.0f} s for {what}: {problem}") from problem
        reminder.print_if_due()
        time.sleep(pause)
        pause = min(pause * 1.3, 3)

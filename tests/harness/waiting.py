"""Waits for conditions."""

import time
from collections.abc import Callable, Iterable
from functools import partial
from typing import TypeVar

T = TypeVar("T")


def require(holds: object, failure: str) -> None:
    if not holds:
        raise RuntimeError(failure)


def eventually(is_done: Callable[[], object], seconds: float, pause: float = 0.2) -> bool:
    """Whether the condition becomes true within `seconds`."""
    deadline = time.monotonic() + seconds
    while not is_done():
        if time.monotonic() > deadline:
            return False
        time.sleep(pause)
    return True


def wait(what: str, is_done: Callable[[], object], seconds: float = 60) -> None:
    require(eventually(is_done, seconds), f"timed out after {seconds} s waiting for {what}")


def wait_for_each(what: str, items: Iterable[T], is_done: Callable[[T], object]) -> None:
    for item in items:
        wait(what, partial(is_done, item))

"""Waiting for conditions, and telling what came of a test."""

import time

# Generous on purpose: a deadline is for a machine that is busy with other things.
DEADLINE_SECONDS = 45


class Unmet(Exception):
    """A condition that did not come true."""


def demand(condition, sentence):
    if not condition:
        raise Unmet(sentence)


def wait_until(what, condition, within=DEADLINE_SECONDS):
    """Returns the first true value of `condition`."""
    deadline = time.monotonic() + within
    while not (value := condition()):
        demand(time.monotonic() < deadline, f"{what}: not within {within} s")
        time.sleep(0.02)
    return value


def judge(title, test, *arguments):
    """Runs a test, which returns its figure, and prints the line that is returned."""
    try:
        line = f"   ok: {title}: {test(*arguments)}"
    except (Unmet, OSError) as error:
        line = f"   FAILED: {title}: {' '.join(str(error).split())}"
    print(line, flush=True)
    return line

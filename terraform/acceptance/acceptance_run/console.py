"""Terminal output and signals. Neither a closed terminal nor a repeated Ctrl-C may prevent the clean-up."""

import contextlib
import os
import signal
import time
from types import FrameType

SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP, signal.SIGQUIT)
REMINDER_SECONDS = 50


class Interrupted(BaseException):
    """A signal ended the steps."""


def say(text: str) -> None:
    with contextlib.suppress(OSError):
        os.write(1, f"{text}\n".encode(errors="replace"))


class Reminder:
    """Shows that a long wait continues."""

    def __init__(self, awaited: str) -> None:
        self.awaited = awaited
        self.started_at = self.printed_at = time.monotonic()

    def print_if_due(self) -> None:
        now = time.monotonic()
        if now - self.printed_at >= REMINDER_SECONDS:
            say(f"  still waiting for {self.awaited}, after {now - self.started_at:.0f} s")
            self.printed_at = now


class Signals:
    """The first signal raises `Interrupted`. Later ones, and all signals after `protect`, only print a message."""

    def __init__(self, resume: str) -> None:
        self.resume = resume
        self.protected = False
        self.interruption: Interrupted | None = None
        for number in SIGNALS:
            if signal.getsignal(number) != signal.SIG_IGN or number != signal.SIGHUP:  # Respects nohup.
                signal.signal(number, self.handle)

    def protect(self) -> None:
        self.protected = True

    def handle(self, number: int, _: FrameType | None) -> None:
        if not self.protected:
            self.protected = True
            self.interruption = Interrupted(f"interrupted by {signal.Signals(number).name}")
            raise self.interruption
        say(
            f"The clean-up continues, because abandoned resources cost money. To stop it anyway: kill -9 {os.getpid()}\nThen resume it with: {self.resume}"
        )

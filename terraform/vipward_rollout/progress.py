"""Reports what the rollout is doing. Every wait goes through this module, so none is silent or suspends the watcher."""

import subprocess
import threading
import time
from collections.abc import Callable, Iterator

RETRY_SECONDS = 5
# No wait sleeps for longer than RETRY_SECONDS at a time, so a line appears at least once a minute.
REMINDER_SECONDS = 50


class Progress:
    def __init__(self) -> None:
        self.activity = ""
        self.started_at = self.printed_at = time.monotonic()
        # Called repeatedly during every wait, including its own.
        self.watcher: Callable[[], None] = lambda: None

    def print(self, line: str) -> None:
        print(line, flush=True)
        self.printed_at = time.monotonic()

    def begin(self, line: str) -> None:
        """Prints an activity, which the reminders repeat until the next one begins."""
        self.print(line)
        self.activity, self.started_at = line.strip(), self.printed_at

    def announce(self, node: str, activity: str) -> None:
        self.begin(f"    {node}: {activity}")

    def note(self, node: str, text: str) -> None:
        self.print(f"    {node}: {text}")

    def sleep(self, seconds: float) -> None:
        time.sleep(seconds)
        self.tick()

    def attempts(self, seconds: float) -> Iterator[None]:
        """Yields immediately, and then at intervals until the time is over."""
        deadline = time.monotonic() + seconds
        yield
        while time.monotonic() < deadline:
            self.sleep(RETRY_SECONDS)
            yield

    def await_exit(self, process: subprocess.Popen[bytes]) -> None:
        has_exited = threading.Event()

        def wait() -> None:
            process.wait()
            has_exited.set()

        threading.Thread(target=wait, daemon=True).start()
        while not has_exited.wait(RETRY_SECONDS):
            self.tick()

    def tick(self) -> None:
        now = time.monotonic()
        if now - self.printed_at >= REMINDER_SECONDS:
            self.print(f"    still waiting after {now - self.started_at:.0f} s: {self.activity}")
        self.watcher()

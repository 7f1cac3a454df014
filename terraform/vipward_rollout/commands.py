"""Waits for the result of a request, for as long as the node's agent responds.

Run Command reports a command for an offline agent as `InProgress` until its time limit expires, which can take half an
hour. Only a second, trivial command distinguishes a slow request from a dead node.
"""

import contextlib
import time

from .aws import DELIVERY_SECONDS, ApiError, Aws, Command
from .model import Json, Unreachable
from .progress import RETRY_SECONDS, Progress

PING_INTERVAL_SECONDS = 15


class Pings:
    """Tests one instance's agent at intervals."""

    def __init__(self, aws: Aws, instance_id: str) -> None:
        self.aws, self.instance_id = aws, instance_id
        self.pending: Command | None = None
        self.answered_at = time.monotonic()
        # The time of the first ping since the last answer.
        self.asked_at: float | None = None

    def silence(self) -> float:
        """Sends or polls a ping. Returns the number of seconds for which the agent has failed to answer."""
        now = time.monotonic()
        if now - self.answered_at < PING_INTERVAL_SECONDS:
            return 0
        if self.asked_at is None:
            self.asked_at = now
        waited = now - self.asked_at

        try:
            if not self.pending:
                self.pending = self.aws.send(self.instance_id, "ping", {}, DELIVERY_SECONDS)
            elif self.aws.result(self.pending) is not None:
                self.pending, self.answered_at, self.asked_at = None, now, None
                return 0
        except Unreachable:
            self.pending = None
        return waited


def await_result(aws: Aws, progress: Progress, command: Command, seconds: int, longest_silence: int) -> Json:
    """Cancels a command that has no result, so that it does not run when the agent returns."""
    deadline = time.monotonic() + DELIVERY_SECONDS + seconds
    pings, pause = Pings(aws, command.instance_id), 0.5

    while True:
        progress.sleep(pause)
        pause = min(pause * 1.5, RETRY_SECONDS)
        if (result := aws.result(command)) is not None:
            return result
        if time.monotonic() > deadline or pings.silence() >= longest_silence:
            break

    with contextlib.suppress(ApiError):
        aws.cancel(command)
    raise Unreachable(f"the SSM Agent of {command.instance_id} has not responded to command {command.id}")

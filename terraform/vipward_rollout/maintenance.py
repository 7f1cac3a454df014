"""Takes nodes out of service, and returns them as soon as their clients need them."""

import contextlib
import math
import time
from collections.abc import Iterator

from . import decisions
from .model import Cluster, Failure, Pause
from .nodes import Nodes

WATCH_INTERVAL_SECONDS = 10
REASONS = {
    "witness": "until the witness is back",
    "replacement": "until its replacement",
    "fault": "because it is faulty",
}


class Maintenance:
    """While a node is in maintenance, the daemons cannot fail over to it, so the rollout must watch its master."""

    def __init__(self, cluster: Cluster, nodes: Nodes, paused: dict[str, Pause]) -> None:
        self.cluster, self.nodes, self.progress = cluster, nodes, nodes.progress
        # The watched nodes, including those that an interrupted rollout has left in maintenance.
        self.paused = paused
        # The nodes whose maintenance the watch has ended.
        self.recalled: set[str] = set()
        self.next_watch, self.deadline = time.monotonic(), math.inf

    def begin(self, node: str, reason: Pause) -> None:
        self.progress.announce(node, f"vipward maintenance on, {REASONS[reason]}")
        self.recalled.discard(node)
        try:
            self.nodes.run(node, "pause", reason=reason)
        finally:
            # A request without a result may have taken effect.
            self.paused[node] = reason

    def end(self, node: str) -> None:
        self.progress.announce(node, "vipward maintenance off")
        reason = self.paused.pop(node, None)
        try:
            self.nodes.run(node, "resume", seconds=self.nodes.timeout)
        except Failure:
            if reason:
                self.paused[node] = reason
            raise

    def forget(self, node: str) -> None:
        """Stops watching a node that must not, or cannot, return to service."""
        self.paused.pop(node, None)

    def paused_for(self, reason: Pause) -> list[str]:
        return [node for node in self.paused if self.paused[node] == reason]

    @contextlib.contextmanager
    def watching(self) -> Iterator[None]:
        def watch() -> None:
            if time.monotonic() >= self.next_watch:
                self.recall_needed_nodes()

        previous, self.progress.watcher = self.progress.watcher, watch
        try:
            yield
        finally:
            self.progress.watcher = previous

    @contextlib.contextmanager
    def limited_to(self, seconds: int) -> Iterator[None]:
        """Limits the maintenance during a wait that cannot be abandoned."""
        self.deadline = time.monotonic() + seconds
        try:
            yield
        finally:
            self.deadline = math.inf

    def recall_needed_nodes(self) -> None:
        """Asks only the nodes in maintenance, and never their master. Raises no error into the wait that it interrupts."""
        self.next_watch = math.inf
        for node in list(self.paused):
            try:
                if reason := self.reason_to_recall(node):
                    self.progress.note(node, f"returning to service, because {reason}")
                    self.recalled.add(node)
                    self.end(node)
            except Failure as failure:
                self.progress.print(f"    {failure}")
        self.next_watch = time.monotonic() + WATCH_INTERVAL_SECONDS

    def reason_to_recall(self, node: str) -> str | None:
        if time.monotonic() >= self.deadline:
            return f"Terraform has not finished within {self.nodes.timeout} s"
        return decisions.reason_to_recall(self.cluster, self.nodes.observe([node], is_urgent=True), node)

"""Observes the nodes, and sends them requests by name."""

import contextlib
import time
from collections.abc import Iterable, Iterator

from .aws import Aws
from .model import Failure, Instance, Json, Observation, Report, Unreachable
from .node import LOCK_SECONDS

RETRY_SECONDS = 5
INSPECTION_SECONDS = LOCK_SECONDS + 60
# `vipward-configure` has its own time limits for downloads and for apt. Killing it could leave a package half installed.
CONFIGURATION_SECONDS = 1800


def announce(node: str, text: str) -> None:
    print(f"    {node}: {text}", flush=True)


def attempts(seconds: float) -> Iterator[None]:
    """Yields immediately, and then at intervals until the time is over."""
    deadline = time.monotonic() + seconds
    yield
    while time.monotonic() < deadline:
        time.sleep(RETRY_SECONDS)
        yield


class Nodes:
    def __init__(self, aws: Aws, timeout: int) -> None:
        self.aws, self.timeout = aws, timeout
        self.instances: dict[str, Instance] = aws.instances()

    def run(self, node: str, request: str, **arguments: object) -> Json:
        limits = {"inspect": INSPECTION_SECONDS, "configure": CONFIGURATION_SECONDS}
        # A request waits for at most two conditions.
        limit = limits.get(request, 2 * self.timeout + INSPECTION_SECONDS)
        if node not in self.instances:
            raise Unreachable(f"{node} has no instance")

        try:
            result = self.aws.run(self.instances[node].id, request, arguments, limit)
        except Failure as failure:
            failure.args = (f"{node}: {failure}",)
            raise

        for note in result.get("notes", []):
            announce(node, note)
        return result

    def observe(self, names: Iterable[str] | None = None, *, tests_arbiter: bool = False) -> Observation:
        reports = {}
        for name in sorted(self.instances if names is None else self.instances.keys() & names):
            if self.instances[name].state == "running":
                try:
                    reports[name] = Report.parse(self.run(name, "inspect", tests_arbiter=tests_arbiter))
                except Unreachable as failure:
                    print(f"    {failure}", flush=True)
        return Observation(self.instances, reports)

    def await_boot(self, node: str, former: Instance | None = None) -> None:
        """Waits for an instance other than `former`, for its agent, and for its daemon."""
        announce(node, "waiting for the instance to boot")
        for _ in attempts(self.timeout):
            self.instances = self.aws.instances()
            if node in self.instances and not (former and self.instances[node].id == former.id):
                break
        else:
            raise Failure(f"{node} has no new instance after {self.timeout} s.")

        for _ in attempts(self.timeout):
            with contextlib.suppress(Unreachable):
                self.run(node, "await_boot", seconds=self.timeout)
                return
        raise Failure(
            f"{node} does not respond to Run Command after {self.timeout} s. Its boot log may show why: aws ec2"
            f" get-console-output --region {self.aws.cluster.region} --latest --instance-id {self.instances[node].id}"
        )

    def wait(self, node: str) -> None:
        announce(node, "vipward wait")
        self.run(node, "wait", seconds=self.timeout)

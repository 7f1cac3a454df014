"""Observes the nodes, and sends them requests by name."""

import contextlib
from collections.abc import Iterable

from . import commands
from .aws import Aws
from .model import Failure, Instance, Json, Observation, Report, Unreachable
from .node import LOCK_SECONDS
from .progress import Progress

INSPECTION_SECONDS = LOCK_SECONDS + 60
# `vipward-configure` has its own time limits for downloads and for apt. Killing it could leave a package half installed.
CONFIGURATION_SECONDS = 1800
# How long an agent may leave a ping unanswered. An installation can occupy a small instance, and must not be cancelled lightly.
SILENCE_SECONDS, CONFIGURATION_SILENCE_SECONDS = 30, 90


class Nodes:
    def __init__(self, aws: Aws, progress: Progress, timeout: int) -> None:
        self.aws, self.progress, self.timeout = aws, progress, timeout
        self.instances: dict[str, Instance] = aws.instances()

    def run(self, node: str, request: str, **arguments: object) -> Json:
        limits = {"inspect": INSPECTION_SECONDS, "configure": CONFIGURATION_SECONDS}
        # A request waits for at most two conditions.
        limit = limits.get(request, 2 * self.timeout + INSPECTION_SECONDS)
        longest_silence = CONFIGURATION_SILENCE_SECONDS if request == "configure" else SILENCE_SECONDS
        if node not in self.instances:
            raise Unreachable(f"{node} has no instance")

        try:
            command = self.aws.send(self.instances[node].id, request, arguments, limit)
            result = commands.await_result(self.aws, self.progress, command, limit, longest_silence)
        except Failure as failure:
            failure.args = (f"{node}: {failure}",)
            raise

        for note in result.get("notes", []):
            self.progress.note(node, note)
        return result

    def observe(
        self, names: Iterable[str] | None = None, *, tests_arbiter: bool = False, is_urgent: bool = False
    ) -> Observation:
        reports = {}
        for name in sorted(self.instances if names is None else self.instances.keys() & names):
            if self.instances[name].state == "running":
                try:
                    result = self.run(name, "inspect", tests_arbiter=tests_arbiter, is_urgent=is_urgent)
                    reports[name] = Report.parse(result)
                except Unreachable as failure:
                    self.progress.print(f"    {failure}")
        return Observation(self.instances, reports)

    def find_instances(self) -> None:
        self.instances = self.aws.instances()

    def await_boot(self, node: str, former: Instance | None = None) -> None:
        """Waits for an instance other than `former`, for its agent, and for its daemon."""
        self.progress.announce(node, "waiting for the instance to boot")
        for _ in self.progress.attempts(self.timeout):
            self.find_instances()
            if node in self.instances and not (former and self.instances[node].id == former.id):
                break
        else:
            raise Failure(f"{node} has no new instance after {self.timeout} s.")

        for _ in self.progress.attempts(self.timeout):
            with contextlib.suppress(Unreachable):
                self.run(node, "await_boot", seconds=self.timeout)
                return
        raise Failure(
            f"{node} does not respond to Run Command after {self.timeout} s. Its boot log may show why: aws ec2"
            f" get-console-output --region {self.aws.cluster.region} --latest --instance-id {self.instances[node].id}"
        )

    def wait(self, node: str) -> None:
        self.progress.announce(node, "vipward wait")
        self.run(node, "wait", seconds=self.timeout)

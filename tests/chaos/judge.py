"""Decides how long to watch a cluster, and tests the properties that require a command."""

import time

from harness.waiting import eventually, require

from .cluster import Cluster
from .expectations import Situations
from .layout import BALANCERS, peer_of
from .observer import LAG, Observer
from .properties import evaluate
from .properties.finding import Finding
from .properties.reporting import has_api_faults, webhook_mismatch

# Clients count as served once a single node has answered every request for this long.
STEADY_SECONDS = 1.5
WEBHOOK_SECONDS = 25
# How long the alarms of the start may last, while the other daemons were not running yet.
ALARM_SECONDS = 5
# How long a new or repaired cluster may take to become redundant.
REDUNDANCY_SECONDS, REDUNDANCY_SECONDS_WITH_API_FAULTS = 30, 90
# Longer than any budget.
WATCH_SECONDS = 150


# EXEMPTION: All properties. The backend stories of plan.py overlap no other fault. Reason: The judge does not model the
# waiting periods of a comparative check.
#
# EXEMPTION: `hang`, `streams`. Eviction is not judged: no property requires a keep-alive client to leave a node that
# returns errors, or a stream to survive there. Reason: `hang` accepts any response or reset, and eviction may cut
# streams (rule: eviction).
class Judge:
    def __init__(self, cluster: Cluster, observer: Observer) -> None:
        self.cluster, self.observer, self.layout = cluster, observer, cluster.layout
        self.findings: list[Finding] = []

    def server(self, group: str) -> str | None:
        return (
            self.observer.clients[group, 80].steady_server(STEADY_SECONDS) if self.cluster.cloud.is_settled() else None
        )

    def check_installation(self) -> bool:
        """Returns whether the new cluster is healthy. Otherwise, its later failures would prove nothing."""
        problem = self._await_redundancy(REDUNDANCY_SECONDS) or self._lasting_alarms() or self._move_to_first_owners()
        self.findings.append(Finding("installation", problem))
        return not problem

    def watch(self) -> None:
        """Returns when no violation is developing any more."""
        time.sleep(LAG)
        require(eventually(self._is_decided, WATCH_SECONDS, pause=1), "the cluster does not settle")

    def check_wait(self) -> None:
        """After `wait` has succeeded, the manual lets the operator stop the master, or change the next node."""
        for node in BALANCERS:
            if self._reason_to_wait(node):
                succeeded = self.cluster.machines[node].attempt("timeout 5 vipward wait --timeout 2s").returncode == 0
                time.sleep(LAG if succeeded else 0)

                reason = self._reason_to_wait(node)
                self.findings.append(
                    Finding("wait", f"it succeeded on {node}, {reason}" if succeeded and reason else "")
                )

    def check_recovery(self) -> None:
        seconds = REDUNDANCY_SECONDS_WITH_API_FAULTS if has_api_faults(self.observer.history()) else REDUNDANCY_SECONDS
        self.findings.append(Finding("recovery", self._await_redundancy(seconds)))

    def check_webhooks(self) -> None:
        if self.layout.webhooks:
            eventually(lambda: not webhook_mismatch(self.observer.history()), WEBHOOK_SECONDS, pause=1)
            self.findings.append(Finding("webhooks", webhook_mismatch(self.observer.history())))

    def _is_decided(self) -> bool:
        history = self.observer.history()
        findings = evaluate(history)
        if any(it.name == "moves" and it.violation for it in findings):
            return True

        return not any(it.is_open for it in findings) and all(
            it.delivered + 1 < history.end for it in history.transfers
        )

    def _reason_to_wait(self, node: str) -> str | None:
        history, site = self.observer.history(), self.layout.site
        situation, peer = Situations(history).all[-1], peer_of(node)
        if node not in situation.running:
            return None

        if site.mistake in self.cluster.machines[node].read(site.site_file):
            return "whose load balancer has rejected its files"
        if history.owner("web", history.end) == peer and not situation.survives_loss_of(peer):
            return f"which could not replace {peer}"
        return None

    def _alarms(self) -> list[str]:
        latest = {node: reports[-1] for node, reports in self.observer.reports.items()}
        return [
            f"{name} on {node}"
            for node, report in latest.items()
            for name, severity in report.alarms.items()
            if severity != "note"
        ]

    def _lasting_alarms(self) -> str:
        return (
            ""
            if eventually(lambda: not self._alarms(), ALARM_SECONDS)
            else f"a new cluster raises {', '.join(self._alarms())}"
        )

    def _move_to_first_owners(self) -> str:
        """The first election is a race, but a replay must start from the same owners. Returns the problem, if any."""
        for group, owner in self.layout.first_owners.items():
            if self.observer.history().owner(group, time.monotonic()) == owner:
                continue

            switchover = self.cluster.machines[owner].attempt(f"vipward switchover {group} --to {owner}")
            if switchover.returncode:
                return f"a new cluster refuses a switchover: {switchover.stdout.strip()}"
            if problem := self._await_redundancy(REDUNDANCY_SECONDS):
                return problem
        return ""

    def _health_problem(self) -> str:
        if unserved := [group for group in self.layout.vips if not self.server(group)]:
            return f"{unserved[0]} is not served"

        for node, machine in self.cluster.machines.items():
            status = machine.attempt("vipward status --check")
            if status.returncode:
                return f"{node} reports: {status.stdout.strip()}"
        return ""

    def _await_redundancy(self, seconds: float) -> str:
        """Returns the problem that remains after `seconds`, if any."""
        deadline = time.monotonic() + seconds
        while problem := self._health_problem():
            if time.monotonic() > deadline:
                return f"after {seconds} s without any fault, {problem}"
            time.sleep(2)

        for node in BALANCERS:
            wait = self.cluster.machines[node].attempt(
                f"vipward wait --timeout {max(deadline - time.monotonic(), 5):.0f}s"
            )
            if wait.returncode:
                return f"without any fault, `vipward wait` fails on {node}: {' '.join(wait.stdout.split())[-200:]}"
        return ""

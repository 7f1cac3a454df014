"""Observes a cluster from outside, and checks the properties that README.md lists."""

import itertools
import time
from collections import Counter

from harness.client import Client, request
from harness.network import inside
from harness.site import CLIENT, INSPECTOR_IP
from harness.waiting import eventually, require

from .actions import Effect
from .cluster import Cluster
from .expectations import Situation, affected, must_lose_nothing, must_stay, recovery_seconds, targets
from .layout import BALANCERS
from .neighbours import NeighbourWatch
from .plan import Plan

REQUEST_INTERVAL = 0.1
# Clients count as served once a single node has answered every request for this long.
STEADY_SECONDS = 2
# How long a status or a webhook may lag behind.
REPORT_SECONDS = 25
# How long a repaired cluster may take to become redundant again.
REDUNDANCY_SECONDS = 90
OK, CRITICAL = 0, 2


class Violation(Exception):
    """The message begins with the property's name and a colon."""


class Judge:
    def __init__(self, plan: Plan, cluster: Cluster) -> None:
        self.plan, self.cluster, self.vips = plan, cluster, plan.layout.vips
        self.clients = {group: Client(CLIENT, vip, REQUEST_INTERVAL) for group, vip in self.vips.items()}
        self.watches = {group: NeighbourWatch(vip) for group, vip in self.vips.items() if not plan.layout.in_cloud}
        self.start = 0.0
        self.first_owners = dict(zip(self.vips, BALANCERS))

    def begin(self) -> None:
        """Waits for a healthy cluster, from which on everything is judged."""
        self.check_redundancy()
        # The first election is a race, and a replay must start from the same owners.
        for group, owner in self.first_owners.items():
            if self.owner(group) != owner:
                self.cluster.machines[owner].shell(f"vipward switchover {group} --to {owner}")
                self.check_redundancy()
        self.cluster.failover_reports.clear()
        self.start = time.monotonic()
        require(all(self.server(group) == self.owners(group)[-1][1] == owner for group, owner in self.first_owners.items()), "the client and the network name different owners")

    def owners(self, group: str) -> list[tuple[float, str]]:
        """Each change of the machine to which the cloud assigns the VIP, or that answers for it on the LAN."""
        if group in self.watches:
            names = {machine.mac: name for name, machine in self.cluster.machines.items()}
            seen = [(at, names[mac]) for at, macs in list(self.watches[group].answers) for mac in macs]
        else:
            seen = [(at, owner) for at, vip, owner in self.cluster.cloud.moves if vip == self.vips[group] and owner]
        return [next(run) for _, run in itertools.groupby(seen, key=lambda entry: entry[1])]

    def owner(self, group: str) -> str | None:
        return self.cluster.cloud.owner(self.vips[group]) if self.plan.layout.in_cloud else self.server(group)

    def server(self, group: str) -> str | None:
        return self.clients[group].steady_server(STEADY_SECONDS) if self.cluster.cloud.is_settled() else None

    def situation(self) -> Situation:
        machines = self.cluster.machines
        with inside(CLIENT):
            serving = {name for name in BALANCERS if machines[name].is_running() and request(machines[name].address, INSPECTOR_IP).server}
        running = {name for name, machine in machines.items() if machine.inside("pgrep", "-r", "R,S,D", "-f", "^[^ ]*vipward run").strip().isdigit()}
        return Situation(self.plan, serving, running, set(self.cluster.broken))

    def check_service(self, since: float) -> None:
        bound, situation = recovery_seconds(self.plan), self.situation()

        def unserved() -> list[str]:
            return [group for group in self.vips if not self.server(group) and situation.can_be_served(self.owner(group))]

        if not eventually(lambda: not unserved(), since + bound + STEADY_SECONDS - time.monotonic()):
            raise Violation(f"availability: {unserved()} not served {bound} s after the last action, with working load balancers {situation.serving}")

    def status_disagreement(self) -> str | None:
        situation = self.situation()
        owners = {group: self.owner(group) for group in self.vips}
        for node in sorted(situation.running):
            status = self.cluster.machines[node].attempt("vipward status --check")
            down = [group for group in self.vips if not self.server(group)]
            # A node can know only about the owners whose daemons it reaches.
            knows = {node} | {peer for peer in situation.running if not {(node, peer), (peer, node)} & situation.broken}
            if down and (status.returncode == OK or status.returncode != CRITICAL and any(owners[group] in knows for group in down)):
                return f"{down} not served, but {node} reports: {status.stdout.strip()}"
            is_known = all(owner in knows and owner == self.server(group) for group, owner in owners.items())
            if is_known and status.returncode == CRITICAL and situation.has_quorum(node) and not situation.may_report_outage(node):
                return f"clients are served, but {node} reports: {status.stdout.strip()}"
        return None

    def check_status(self) -> None:
        if not eventually(lambda: not self.status_disagreement(), REPORT_SECONDS, pause=1) and (disagreement := self.status_disagreement()):
            raise Violation(f"status: {disagreement}")

    def check_wait(self) -> None:
        """After `wait` has succeeded on a standby, the manual lets the operator stop the master."""
        owner = self.owner("web")
        if not owner or self.situation().survives_loss_of(owner):
            return
        standby = next(name for name in BALANCERS if name != owner)
        if self.cluster.machines[standby].attempt("timeout 5 vipward wait --timeout 2s").returncode == 0 and not self.situation().survives_loss_of(owner):
            raise Violation(f"wait: it succeeded on {standby}, which could not replace {owner}")

    def check_redundancy(self) -> None:
        deadline = time.monotonic() + REDUNDANCY_SECONDS

        def is_healthy() -> bool:
            return all(map(self.server, self.vips)) and all(it.attempt("vipward status --check").returncode == OK for it in self.cluster.machines.values())

        if not eventually(is_healthy, REDUNDANCY_SECONDS, pause=0.5):
            raise Violation(f"recovery: without any fault, clients are not served or a status is not OK after {REDUNDANCY_SECONDS} s")
        for name in BALANCERS:
            if not self.cluster.on(name, f"vipward wait --timeout {max(deadline - time.monotonic(), 5):.0f}s"):
                raise Violation(f"recovery: without any fault, `vipward wait` fails on {name}")

    def check_harmlessness(self) -> None:
        for group, owner in self.first_owners.items():
            moves = [at for at, _ in self.owners(group) if at > self.start]
            if moves and must_stay(self.plan, owner):
                raise Violation(f"stability: {group} left {owner} without a reason")
            samples = self.clients[group].samples(self.start)
            # A connection that is open at the instant of a move may break.
            lost = [it for before, it, after in zip(samples, samples[1:], samples[2:]) if not it.server and {before.server, after.server} != set(BALANCERS)]
            if lost and must_lose_nothing(self.plan, owner):
                raise Violation(f"harm: {group} lost {len(lost)} requests, the first with: {lost[0].error}")

    def check_single_answer(self) -> None:
        for group, watch in self.watches.items():
            if both := [at for at, macs in watch.answers if len(macs) > 1]:
                raise Violation(f"split brain: two nodes answered for {group} at {both[0] - self.start:.1f} s")

    def webhook_mismatch(self) -> str | None:
        for group in self.vips:
            reports = [it for it in self.cluster.failover_reports if it["group"] == group]
            if len({it["term"] for it in reports}) < len(reports) and not affected(self.plan, Effect.API):
                return f"a failover of {group} was reported twice"
            if reports and must_stay(self.plan, self.first_owners[group]):
                return f"a failover of {group} was reported, but nothing moved"
            missing = Counter(owner for at, owner in self.owners(group) if at > self.start) - Counter(it["to"] for it in reports)
            # Without API responses, a node may own a VIP briefly and never know. The next report must then name that node.
            blind = targets(self.plan, "lose_api_responses") - {owner for _, owner in self.owners(group)[-1:]}
            missing -= Counter(it["from"] for it in reports if it.get("from") in blind)
            # Reports are queued in memory.
            if unreported := set(missing) - affected(self.plan, Effect.RESTART):
                return f"a move of {group} to {unreported} was not reported"
        return None

    def check_webhooks(self) -> None:
        if self.plan.layout.webhooks and not eventually(lambda: not self.webhook_mismatch(), REPORT_SECONDS):
            raise Violation(f"webhooks: {self.webhook_mismatch()}")

    def timeline(self) -> str:
        entries = list(self.cluster.timeline)
        for group, client in self.clients.items():
            entries += [(at, f"{group} is owned by {owner}") for at, owner in self.owners(group)]
            for server, run in itertools.groupby(client.samples(), key=lambda sample: sample.server):
                samples = list(run)
                outcome = f"answered by {server}" if server else f"LOST ({samples[0].error})"
                entries.append((samples[0].sent, f"{group}: {len(samples)} requests {outcome}"))
        start = self.start or min((at for at, _ in entries), default=0)
        return "\n".join(f"{at - start:7.2f} {text}" for at, text in sorted(entries))

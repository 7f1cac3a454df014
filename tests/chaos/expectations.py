"""What an operator can expect of any quorum-based failover tool, given what was done to the cluster."""

import bisect
from dataclasses import dataclass, replace

from harness.client import Sample

from .actions import Effect
from .history import History
from .layout import BALANCERS, Layout, peer_of
from .plan import Plan

# The time in which the cluster learns of a change: a reload is detected within a second, and heartbeats then report it.
PROPAGATION_SECONDS = 2.5
# How far the observed moment of a change can be from the real one.
UNCERTAINTY_SECONDS = 0.3


def must_stay(plan: Plan, owner: str) -> bool:
    """Whether nothing gives a reason to move a VIP: its owner is intact, and misses at most one other voter."""
    absent = plan.affected(Effect.VOTING | Effect.RESTART)
    return (
        owner not in plan.affected(Effect.SERVICE | Effect.MOVE) | absent
        and len(absent) <= 1
        and not plan.targets("switch_over")
    )


def is_single_planned_move(plan: Plan) -> bool:
    disturbing = [step for step in plan.steps if step.action.effect]
    return len(disturbing) == 1 and Effect.MOVE in disturbing[0].action.effect


def must_lose_nothing(plan: Plan, owner: str) -> bool:
    if must_stay(plan, owner):
        return owner not in plan.affected(Effect.BLIP)
    if is_single_planned_move(plan):
        return True

    # A cloud keeps delivering without a quorum, so only a broken load balancer excuses a loss.
    return plan.layout.in_cloud and not (plan.affected(Effect.SERVICE | Effect.BLIP) | plan.targets("reboot")) & set(
        BALANCERS
    )


@dataclass(frozen=True)
class Situation:
    """What is possible at one moment."""

    at: float
    layout: Layout
    # The load balancers that respond to a remote client on their own address.
    serving: set[str]
    # The nodes whose daemon is running, and was at the previous moment.
    running: set[str]
    broken: set[tuple[str, str]]
    # The load balancers that maintenance excludes, or that the consistency check may exclude.
    excluded: frozenset[str] = frozenset()

    def are_connected(self, first: str, second: str) -> bool:
        return not {(first, second), (second, first)} & self.broken

    def has_quorum(self, node: str, without: str | None = None) -> bool:
        voters = self.running - {node, without} | ({"store"} if self.layout.arbiter else set())
        return node in self.running and any(self.are_connected(node, voter) for voter in voters)

    def is_able(self, node: str, owner: str | None, without: str | None = None) -> bool:
        can_claim = not self.layout.in_cloud or node == owner or (node, "api") not in self.broken
        return node in self.serving and self.has_quorum(node, without) and can_claim

    # EXEMPTION: `outage`, `takeover`, `bridge`. A node need not take over if it is in maintenance. Nor need it if,
    # since the load balancers last ran together with the same files, it was away and its peer changed. A change of
    # the node itself excuses it only if it was edited while stopped, or if a voter or its peer failed during its
    # absence. Reason: The operator or the consistency check may exclude that node on purpose.
    def candidates(self, owner: str | None) -> set[str]:
        """The load balancers that could keep or take a VIP of `owner`."""
        return {node for node in BALANCERS if self.is_able(node, owner) and node not in self.excluded}

    def survives_loss_of(self, owner: str) -> bool:
        return self.is_able(peer_of(owner), owner, without=owner)


class Agreement:
    """Tracks who may have missed a change since the load balancers last ran together with the same files."""

    def __init__(self, files: dict[str, int]) -> None:
        self._files = files
        self._releases = dict.fromkeys(BALANCERS, 1)
        self._disturbed = 0.0
        # Since the last agreement: the nodes that have changed, when each node was last away, and the nodes whose
        # absence was more than maintenance or a clean stop.
        self._changed: set[str] = set()
        self._absent_at: dict[str, float] = {}
        self._unplanned: set[str] = set()

    def advance(
        self, situation: Situation, files: dict[str, int], releases: dict[str, int], has_failed_voter: bool
    ) -> set[str]:
        """`releases` are those of the serving nodes. Returns the nodes that the consistency check may exclude."""
        edited = {node for node in BALANCERS if files[node] != self._files[node]}
        changed = edited | {node for node, release in releases.items() if release != self._releases[node]}
        absent = {node for node in BALANCERS if not situation.has_quorum(node)} | situation.excluded

        self._files = files
        self._releases |= releases
        self._changed |= changed
        self._absent_at |= dict.fromkeys(absent, situation.at)

        for node, absent_at in self._absent_at.items():
            is_rejoining = situation.at - absent_at < PROPAGATION_SECONDS
            has_master = peer_of(node) in situation.serving - absent
            if is_rejoining and (has_failed_voter or not has_master or node in edited - situation.excluded):
                self._unplanned.add(node)

        are_together = not absent and situation.are_connected(*BALANCERS) and situation.serving == set(BALANCERS)
        are_equal = len(set(files.values())) == len(set(releases.values())) == 1
        if changed or not (are_together and are_equal):
            self._disturbed = situation.at
        elif situation.at - self._disturbed >= PROPAGATION_SECONDS:
            self._changed, self._absent_at, self._unplanned = set(), {}, set()

        overtaken = {node for node in self._absent_at if peer_of(node) in self._changed}
        return overtaken | (self._changed & self._unplanned)


def neighbouring(samples: list[Sample], at: float) -> list[Sample]:
    """The last request before `at`, and the first after it."""
    index = bisect.bisect(samples, at, key=lambda sample: sample.sent)
    return samples[max(index - 1, 0) : index + 1]


def inspection(history: History, node: str, at: float) -> Sample | None:
    """The response of a load balancer on its own address, if it was serving at that time."""
    samples = neighbouring(history.inspections[node], at)
    return samples[0] if samples and all(it.is_prompt and it.server == node for it in samples) else None


class Situations:
    """The situation at each snapshot of a history."""

    def __init__(self, history: History) -> None:
        self.all: list[Situation] = []
        agreement = Agreement(history.snapshots[0].files)
        maintenance = [period for period in history.periods if period.step.action.name == "enter_maintenance"]
        failures = [period for period in history.periods if Effect.VOTING in period.step.action.effect]

        for previous, snapshot in zip([history.snapshots[0], *history.snapshots], history.snapshots):
            served = {node: sample.release for node in BALANCERS if (sample := inspection(history, node, snapshot.at))}
            running = {node for node, _ in snapshot.daemons.items() & previous.daemons.items()} - snapshot.frozen
            excluded = frozenset(it.step.node for it in maintenance if it.began <= snapshot.at <= it.ended)
            situation = Situation(snapshot.at, history.plan.layout, set(served), running, snapshot.broken, excluded)

            has_failed_voter = any(period.began <= snapshot.at <= period.ended for period in failures)
            doubtful = agreement.advance(situation, snapshot.files, served, has_failed_voter)
            self.all.append(replace(situation, excluded=excluded | doubtful))

    def around(self, at: float) -> list[Situation]:
        """Every situation that may have applied at that time. There is at least one."""
        first, last = (
            bisect.bisect(self.all, at + offset, key=lambda it: it.at)
            for offset in (-UNCERTAINTY_SECONDS, UNCERTAINTY_SECONDS)
        )
        return self.all[max(first - 1, 0) : last + 1]

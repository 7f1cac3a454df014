"""Properties of requests on new connections. Time is counted in requests, so a stalled machine uses up no budget."""

import itertools
import math
from collections.abc import Iterator

from harness.client import TIMEOUT, Sample

from .. import budgets
from ..actions import Effect, Symptom
from ..expectations import UNCERTAINTY_SECONDS, Situations, must_lose_nothing
from ..history import REQUEST_INTERVAL, History, Period, describe
from ..layout import peer_of
from .finding import Finding

# After this time, a repaired fault must no longer slow down a failover or keep the bridge from working.
SETTLING_SECONDS = 5


# EXEMPTION: `outage`, `takeover`, `harm`. When a different node begins to serve, one request may be lost, and the
# connections that are open at that instant may be reset. A hung request counts from the time at which it began to
# connect. Reason: A move breaks open connections.
def without_handovers(samples: list[Sample]) -> list[Sample]:
    """Omits the requests that are open at the instant at which the other load balancer takes over."""
    answered = [it for it in samples if it.is_prompt]
    omitted: set[Sample] = set()

    for last, first in itertools.pairwise(answered):
        if last.server != first.server:
            # On a busy machine, several established connections can be open at once.
            omitted.update(it for it in samples if it.is_cut and it.sent < first.sent <= it.ended + UNCERTAINTY_SECONDS)

            between = [sample for sample in samples if last.sent < sample.sent and sample.opened < first.sent]
            lost = [sample for sample in between if sample not in omitted]
            omitted.update(lost if len(lost) == 1 else [])

    return [it for it in samples if it not in omitted]


def overlaps(period: Period, at: float) -> bool:
    return period.began <= at <= period.ended + SETTLING_SECONDS


def step_budgets(history: History) -> list[tuple[float, float]]:
    """When each budget is granted, and its length, the latest first."""
    grants = []
    for period in history.periods:
        others = [it.step for it in history.periods if it is not period and overlaps(it, period.began)]
        grants.append((period.began, budgets.for_step(history.plan.layout, period.step, others)))
    return sorted(grants, reverse=True)


def budgets_hold(history: History, situations: Situations) -> Iterator[Finding]:
    for (group, port), samples in history.requests.items():
        if finding := spend_budgets(history, situations, group, port, without_handovers(samples)):
            yield finding


def spend_budgets(
    history: History, situations: Situations, group: str, port: int, samples: list[Sample]
) -> Finding | None:
    """Each failure adds its budget to an account. Every request then uses some of it, unless vipward has to wait for something.

    In a shared run, an outage that begins within its budget may outlast it. Once the outage has ended, no request may fail.
    """
    grants, remaining, overtime = step_budgets(history), 0.0, 0.0
    was_possible, is_judged, is_open = True, False, False
    excess: list[Sample] = []

    for sample in samples:
        while grants and grants[-1][0] <= sample.sent + UNCERTAINTY_SECONDS:
            remaining += grants.pop()[1]

        owner, around = history.owner(group, sample.sent), situations.around(sample.sent)
        is_possible = all(it.candidates(owner) for it in around)
        if is_possible and not was_possible:
            remaining = max(remaining, budgets.for_recovery(history.plan.layout, history.steps_until(sample.sent)))
        was_possible = is_possible

        is_failing = is_possible and (not sample.is_prompt or owner not in around[-1].serving)
        is_judged |= is_failing

        if remaining > 0:
            overtime = budgets.overtime(history.plan)
        elif is_possible:
            overtime = max(overtime - REQUEST_INTERVAL, 0.0) if is_failing else 0.0

        is_open = is_failing and remaining + overtime > 0
        if is_possible and not sample.is_prompt and remaining + overtime == 0:
            excess.append(sample)

        is_fault_pending = sample.is_prompt and any(
            it.began - UNCERTAINTY_SECONDS <= sample.sent <= it.applied for it in history.periods
        )
        if is_possible and not is_fault_pending and not history.is_cloud_moving(group, sample.sent):
            remaining = max(remaining - REQUEST_INTERVAL, 0.0)

    name = "takeover" if depends_on_consistency(history, group) else "outage"
    if excess:
        first = f"the first at {history.clock(excess[0].sent)}: {describe(excess[0])}"
        return Finding(name, f"{len(excess)} requests to {group}:{port} failed beyond the budget, {first}")
    return Finding(name, is_open=is_open) if is_judged else None


def depends_on_consistency(history: History, group: str) -> bool:
    """Whether files have changed or the standby has rejoined, so that a wrong comparison could have blocked the failover."""
    plan = history.plan
    rejoining = plan.affected(Effect.RESTART) | plan.targets("enter_maintenance")
    return bool(plan.affected(Effect.DRIFT)) or peer_of(plan.layout.first_owners[group]) in rejoining


def spares_bridge(period: Period, master: str) -> bool:
    """The bridge needs neither the API nor the master's daemon, but it does need its rules, the master's host and a ready standby."""
    action = period.step.action
    if period.step.node == master and (action.symptom in (Symptom.EXIT, Symptom.STOP) or action.name == "kill_daemon"):
        return True
    return action.effect in (Effect.NONE, Effect.API) and action.name != "reload_firewall"


def bridged_until(history: History, situations: Situations, group: str, failure: Period) -> float:
    """The end of the time in which the bridge must cover a step. If it need not, the result is before the step."""
    master = failure.step.node
    if failure.step.action.symptom not in (Symptom.EXIT, Symptom.STOP) or history.owner(group, failure.began) != master:
        return 0.0
    if history.is_cloud_moving(group, failure.began) or peer_of(master) in situations.around(failure.began)[0].excluded:
        return 0.0

    obstacles = [
        it for it in history.periods if not spares_bridge(it, master) and it.ended + SETTLING_SECONDS > failure.began
    ]
    return min((it.began - TIMEOUT for it in obstacles), default=math.inf)


# EXEMPTION: `bridge`. An established connection may be reset. Reason: A dying load balancer loses the connections in
# its accept queue.
def bridge_refuses_nothing(history: History, situations: Situations) -> Iterator[Finding]:
    if not history.plan.layout.seamless:
        return

    for (group, port), failure in itertools.product(history.requests, history.periods):
        until = bridged_until(history, situations, group, failure)
        if until <= failure.applied:
            continue

        # The connections that the load balancer already had are reset, which the outage budget limits.
        samples = [it for it in history.requests[group, port] if failure.began < it.sent < until]
        if failed := [it for it in samples if not it.is_prompt and not it.is_cut]:
            yield Finding(
                "bridge",
                f"{len(failed)} connections to {group}:{port} failed, the first at {history.clock(failed[0].sent)}: {describe(failed[0])}",
            )
        else:
            yield Finding("bridge")


# EXEMPTION: `stall`. A connection that was opened before the hang may fail, even if its TLS handshake delays its
# request until the hang. Reason: The bridge cannot move a connection that the hung load balancer has already accepted.
def stall_is_bridged(history: History) -> Iterator[Finding]:
    """Judges a hang that is the first step, until the next step begins. A shared run judges only the order of events."""
    layout = history.plan.layout
    periods = sorted(history.periods, key=lambda period: period.began)
    if not periods or periods[0].step.action.symptom is not Symptom.HANG or not layout.has_queue_check:
        return
    hang, *later = periods

    # A stall shows only once a request is waiting in the queue.
    allowed = 1 + math.ceil(budgets.BRIDGED_HANG / REQUEST_INTERVAL)
    until = min((period.began - TIMEOUT for period in later), default=math.inf)

    for (group, port), samples in history.requests.items():
        if layout.first_owners[group] != hang.step.node or until <= hang.applied:
            continue

        during_hang = [sample for sample in samples if hang.applied < sample.opened < until]
        if not history.plan.is_shared:
            failed = sum(not sample.is_prompt for sample in during_hang)
            violation = f"{failed} requests to {group}:{port} failed during a hang, but at most {allowed} may"
            yield Finding("stall", violation if failed > allowed else "")
        elif moved := next((at for at, _ in history.moves(group) if hang.applied < at < until), None):
            is_bridged = any(sample.is_prompt and sample.opened < moved for sample in during_hang)
            yield Finding("stall", "" if is_bridged else f"no request to {group}:{port} was bridged before the move")


def no_harm(history: History) -> Iterator[Finding]:
    if history.plan.affected(Effect.SHARED_OUTAGE):
        return

    for (group, port), samples in history.requests.items():
        if not must_lose_nothing(history.plan, history.plan.layout.first_owners[group]):
            continue

        if lost := [it for it in without_handovers(samples) if not it.server]:
            yield Finding(
                "harm",
                f"{group}:{port} lost {len(lost)} requests, the first at {history.clock(lost[0].sent)}: {lost[0].error}",
            )
        else:
            yield Finding("harm")

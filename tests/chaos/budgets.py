"""How long clients may wait, according to the manual.

The figures are never read from the cluster's configuration, because a slower configuration must fail. They exclude the time that
the cloud takes for a move, which is measured.
"""

from .actions import Effect, Symptom
from .layout import Layout
from .plan import Plan, Step

# docs/reference/checks.md and docs/reference/configuration.md
CHECK_INTERVAL, CHECK_TIMEOUT, FALL, RISE, GRACE = 1.0, 0.5, 3, 2, 0.5
ARBITER_LEASE, CALL_TIMEOUT = 5.0, 5.0
# docs/reference/checks.md, "A lost default route"
LOST_ROUTE = 3.0
# A comparative check also waits for a later run on the peer, and for its report.
COMPARISON = 2.0
# How long Debian's unit lets a stopping nginx wait for its connections.
STOP_TIMEOUT = 5.0
# An election with its writes to disk, and new connections to the arbiter and the API.
ELECTION = 0.6
# README.md: the outage when nginx hangs, with `seamless`.
BRIDGED_HANG = 0.18
# How long a shared run waits for an event beyond its budget, before it concludes that the event will never happen.
SHARED_DEADLINE = 20.0


# EXEMPTION: `outage`, `takeover`, `hang`, `status`, `stall`. In a shared run, an outage that begins within its budget, a
# hanging connection and a wrong status may last `SHARED_DEADLINE` longer, and `stall` requires only one bridged request
# before the move. Reason: Other clusters delay this one. The parts `chaos-durations` and `chaos-sabotage` enforce
# the budgets.
def overtime(plan: Plan) -> float:
    return SHARED_DEADLINE if plan.is_shared else 0.0


def heartbeat(layout: Layout) -> float:
    """docs/tuning.md; the imported file has `advert_int 1`."""
    if layout.imported:
        return 1.0
    return 0.2 if layout.in_cloud else 0.1


def lease(layout: Layout) -> float:
    return heartbeat(layout) * (3 if layout.in_cloud or layout.imported else 10)


def detection(layout: Layout, symptom: Symptom) -> float:
    failed_requests = FALL * CHECK_INTERVAL
    match symptom:
        case Symptom.EXIT if layout.imported:
            return CHECK_INTERVAL
        case Symptom.EXIT:
            return failed_requests if layout.seamless else GRACE
        case Symptom.STOP:
            return STOP_TIMEOUT + CHECK_INTERVAL if layout.imported else failed_requests
        case Symptom.HANG:
            return failed_requests + CHECK_TIMEOUT
        case Symptom.SILENCE:
            return lease(layout) + heartbeat(layout)
        case Symptom.LOST_ROUTE:
            return LOST_ROUTE
        case Symptom.ERRORS:
            return failed_requests + COMPARISON
        case Symptom.NONE:
            return 0.0


def failed_claims(layout: Layout) -> float:
    """`RETRY_FACTOR` in crates/core/src/election/ability.rs."""
    return 8 * (CALL_TIMEOUT + lease(layout)) if layout.in_cloud else 0.0


def for_step(layout: Layout, step: Step, others: list[Step]) -> float:
    """The budget of a step, given the other steps that have begun."""
    if step.action.symptom is Symptom.NONE:
        return 0.0
    seconds = detection(layout, step.action.symptom) + ELECTION

    # A master waits one lease for an unreachable standby, a restarted voter waits one, and the arbiter's record must expire.
    if any(it.action.effect & (Effect.VOTING | Effect.RESTART) for it in others):
        seconds += 2 * lease(layout) + (ARBITER_LEASE if layout.arbiter else 0.0)
    return seconds


def for_recovery(layout: Layout, steps: list[Step]) -> float:
    """The budget when a node becomes able to serve. Its checks must pass, and a restarted daemon does not vote for one lease."""
    seconds = RISE * CHECK_INTERVAL + lease(layout) + heartbeat(layout) + ELECTION

    # The header of crates/core/src/election/resumption.rs
    if any(it.action.effect & (Effect.VOTING | Effect.RESTART) for it in steps):
        seconds += max(10 * lease(layout), 2 * ARBITER_LEASE if layout.arbiter else 0.0)
    if any(Effect.API in it.action.effect for it in steps):
        seconds += failed_claims(layout)
    return seconds

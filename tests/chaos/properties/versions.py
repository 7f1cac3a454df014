"""Properties of the site's versions that clients receive."""

import math
from collections.abc import Iterator

from harness.client import Sample

from ..actions import Effect
from ..expectations import PROPAGATION_SECONDS, Situations, inspection
from ..history import History, Period, describe
from ..layout import BALANCERS, peer_of
from .finding import Finding


def missed_release(history: History, situations: Situations, node: str) -> tuple[float, int] | None:
    """When the cluster has learnt of a release that the master loaded while `node` was away, and that release."""
    master = peer_of(node)
    known, loaded = None, None

    for snapshot, situation in zip(history.snapshots, situations.all):
        is_away = node not in snapshot.daemons or node in snapshot.in_maintenance
        response = inspection(history, master, snapshot.at)
        if not (is_away and response and situation.has_quorum(master) and history.owner("web", snapshot.at) == master):
            known, loaded = None, None
            continue

        known = known or response.release
        if response.release > known:
            loaded = loaded or snapshot.at
            if snapshot.at - loaded >= PROPAGATION_SECONDS:
                return snapshot.at, response.release
    return None


# EXEMPTION: `quarantine`. An outdated node may serve a VIP that has not left it yet. Reason: The cloud delivers that
# VIP regardless of the quarantine.
def outdated_node_does_not_serve(history: History, situations: Situations) -> Iterator[Finding]:
    for node in BALANCERS:
        missed = missed_release(history, situations, node)
        if not missed:
            continue
        since, release = missed

        if any(it.began > since and it.step.action.effect & (Effect.SERVICE | Effect.MOVE) for it in history.periods):
            yield Finding("quarantine")

        for (group, port), samples in history.requests.items():
            # vipward cannot keep clients from a node to which the cloud still delivers the VIP.
            departure = next((it.sent for it in samples if it.sent > since and it.server == peer_of(node)), math.inf)
            if stale := [it for it in samples if it.sent > departure and it.server == node and it.release < release]:
                yield Finding(
                    "quarantine",
                    f"{node} missed release {release}, but answered {len(stale)} requests to {group}:{port} from {history.clock(stale[0].sent)}",
                )


def is_older(sample: Sample, other: Sample) -> bool:
    return sample.release < other.release or sample.is_locked_out < other.is_locked_out


def forces_move(history: History, period: Period, master: str, since: float) -> bool:
    """Whether a step can leave only the choice between an older version and an outage."""
    action = period.step.action
    if period.step.node != master:
        return period.ended > since and bool(action.effect & (Effect.VOTING | Effect.RESTART))

    # An announced VIP is not served while the daemon is stopped.
    if action.name == "restart_daemon":
        return not history.plan.layout.in_cloud
    return bool(action.effect & ~(Effect.MOVE | Effect.DRIFT))


# EXEMPTION: `rollback`. Only the first group is judged. A reboot, a daemon restart with announced VIPs, and a move
# during a fault of the master or a voter may restore an older version. Reason: The first group's master defines the
# version. In the other cases, the alternative can be an outage.
def planned_move_keeps_version(history: History) -> Iterator[Finding]:
    """Only the first group is judged, because its master defines the cluster's version."""
    responses = [it for it in history.requests["web", 80] if it.is_prompt]

    for move in history.periods:
        if Effect.MOVE not in move.step.action.effect:
            continue

        known = next((it for it in reversed(responses) if it.ended < move.began - PROPAGATION_SECONDS), None)
        offered = inspection(history, peer_of(known.server), move.began) if known else None
        if not known or not offered or not is_older(offered, known):
            continue
        if any(forces_move(history, period, known.server, known.sent) for period in history.periods):
            continue

        if older := [it for it in responses if it.sent > move.began and is_older(it, known)]:
            yield Finding(
                "rollback",
                f"before {move.step}, requests were {describe(known)}; afterwards, {len(older)} were {describe(older[0])}",
            )
        else:
            yield Finding("rollback")

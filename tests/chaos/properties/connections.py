"""Properties of keep-alive connections and streams."""

import math
from collections.abc import Iterator

from harness.lasting_client import Session, Wait

from .. import budgets
from ..expectations import is_single_planned_move, must_lose_nothing, must_stay
from ..history import REQUEST_INTERVAL, History
from .finding import Finding

# docs/reference/bridge.md: the connections through a failed tunnel are reset within 4 s.
# The client probes once per second.
RELEASE_SECONDS = 5


# Two delays are not measured. The lasting clients retransmit every second, so `hang` excludes TCP's longer pauses. A
# request that hangs after a successful TLS handshake is dated from the end of that handshake, however slow it was.
def nothing_hangs(history: History) -> Iterator[Finding]:
    """Once the VIP's owner serves new connections, an old connection must be answered or reset."""
    for kind, sessions in history.sessions.items():
        for session in sessions:
            if is_dropped_by_firewall(history, session):
                continue

            if session.cut:
                yield Finding("hang")
            for wait in session.waits:
                if min(wait.ended, history.end) - wait.began > 1:
                    yield judge_wait(history, kind, wait)


# EXEMPTION: `hang`. Behind the anti-flood firewall, a connection may hang after a reboot, or after any move except a
# single planned one with `seamless`. Reason: That firewall silently drops untracked connections, with any failover
# tool.
def is_dropped_by_firewall(history: History, session: Session) -> bool:
    """An anti-flood rule silently drops the connections that its host has not tracked, unless the bridge drains them."""
    plan = history.plan
    if plan.layout.firewall != "anti-flood":
        return False

    has_moved = any(it.delivered > session.opened for it in history.transfers) or any(
        at > session.opened for at, _ in history.moves("web")
    )
    return bool(plan.targets("cut_power", "reboot")) or (has_moved and not must_drain(history))


def judge_wait(history: History, kind: str, wait: Wait) -> Finding:
    unserved_until, served = wait.began, 0
    for sample in history.requests["web", 80]:
        if not wait.began <= sample.sent <= wait.ended:
            continue

        if (
            sample.is_prompt
            and sample.server == history.owner("web", sample.sent)
            and not history.is_cloud_moving("web", sample.sent)
        ):
            served += 1
        else:
            unserved_until, served = sample.sent, 0

        # TCP doubles its pauses, so the next retransmission can take as long as the outage did.
        if served * REQUEST_INTERVAL > unserved_until - wait.began + RELEASE_SECONDS + budgets.overtime(history.plan):
            return Finding(
                "hang",
                f"the {kind} connection hangs from {history.clock(wait.began)}, although {served} new connections were served",
            )

    return Finding("hang", is_open=served > 0 and wait.ended == math.inf)


def must_drain(history: History) -> bool:
    plan = history.plan
    return plan.layout.seamless and is_single_planned_move(plan) and not plan.targets("reboot", "reload_firewall")


def streams_survive(history: History) -> Iterator[Finding]:
    """Keep-alive connections are not judged, because a load balancer closes them when it reloads."""
    plan, master = history.plan, history.plan.layout.first_owners["web"]
    is_spared = must_stay(plan, master) and must_lose_nothing(plan, master)
    if not is_spared and not must_drain(history):
        return

    cuts = [session.cut for session in history.sessions["stream"] if session.cut]
    name = "streams" if is_spared else "draining"
    yield Finding(name, f"a stream was cut at {history.clock(cuts[0])}" if cuts else "")

"""Properties of what vipward tells the operator."""

import math
from collections import Counter
from collections.abc import Iterator

from .. import budgets
from ..actions import Effect, Symptom
from ..expectations import Situation, Situations, must_stay, neighbouring
from ..history import STATUS_INTERVAL, History, Period, Report
from .finding import Finding

# The levels for which `status --check` is critical.
CRITICAL = ("down", "cut-off", "refused")
# How long a status may lag behind if API calls fail, because each of them can take its timeout.
LAG_WITH_API_FAULTS = 25
# How long a page may outlast its cause. After an API fault, the next preflight can be a minute away.
PAGE_SECONDS, PAGE_SECONDS_WITH_API_FAULTS = 15, 90


def has_api_faults(history: History) -> bool:
    return history.plan.layout.in_cloud and bool(history.plan.affected(Effect.API))


# EXEMPTION: `status`. In two cases, a node may report an outage although clients are served: the configuration contains
# a mistyped cloud VIP, or the node's daemon has restarted and cannot reach the API. Reason: The mistyped VIP really is
# not served, and a restarted daemon cannot know a VIP's owner without the API.
def may_report_outage(history: History, situation: Situation, node: str) -> bool:
    """Although clients are served: a mistyped VIP is in fact down, and a new process without the API cannot know the owner."""
    plan = history.plan
    is_blind = (node, "api") in situation.broken and node in plan.affected(Effect.RESTART)
    return plan.layout.in_cloud and (is_blind or bool(plan.targets("add_mistyped_vip")))


def disagreement(history: History, situation: Situation, node: str, group: str, report: Report) -> str | None:
    owner, level = history.owner(group, report.at), report.levels[group]
    servers = {sample.server for sample in neighbouring(history.requests[group, 80], report.at)}
    # A node can know only about an owner whose daemon it reaches.
    knows_owner = owner is not None and owner in situation.running and situation.are_connected(node, owner)

    if servers == {""} and (level == "ok" or (knows_owner and level not in CRITICAL)):
        return f"{group} is not served"
    if (
        servers == {owner}
        and level in CRITICAL
        and knows_owner
        and situation.has_quorum(node)
        and not may_report_outage(history, situation, node)
    ):
        return f"{group} is served"
    return None


def permitted_lag(history: History) -> float:
    """The slowest detection, and the time in which the other nodes learn its result."""
    if has_api_faults(history):
        return LAG_WITH_API_FAULTS

    layout = history.plan.layout
    symptoms = set(Symptom) - {Symptom.ERRORS} | {step.action.symptom for step in history.plan.steps}
    return max(budgets.detection(layout, symptom) for symptom in symptoms) + budgets.for_recovery(layout, [])


def status_agrees_with_client(history: History, situations: Situations) -> Iterator[Finding]:
    for node, reports in history.reports.items():
        for group in history.plan.layout.vips if reports else []:
            yield compare_reports(history, situations, node, group)


def compare_reports(history: History, situations: Situations, node: str, group: str) -> Finding:
    limit, wrong = (permitted_lag(history) + budgets.overtime(history.plan)) / STATUS_INTERVAL, 0
    for report in history.reports[node]:
        if history.is_cloud_moving(group, report.at):
            continue

        fact = disagreement(history, situations.around(report.at)[0], node, group, report)
        wrong = wrong + 1 if fact else 0
        if wrong > limit:
            return Finding(
                "status",
                f"{fact} at {history.clock(report.at)}, but {node} has reported {wrong} times: {report.sentences[group]}",
            )

    # A daemon that has stopped can neither repeat nor correct its last report.
    return Finding("status", is_open=wrong > 0 and node in situations.all[-1].running)


def can_cause_page(period: Period) -> bool:
    action = period.step.action
    return action.name == "add_mistyped_vip" or (action.name != "switch_over" and bool(action.effect & ~Effect.DRIFT))


def healthy_cluster_does_not_page(history: History) -> Iterator[Finding]:
    """A rollout alone is no reason for a page, but it prolongs the quarantine of a node that has missed it."""
    faults = [period for period in history.periods if can_cause_page(period)]
    began = min((period.began for period in faults), default=math.inf)
    repaired = max((period.ended for period in history.periods), default=math.inf)
    cleared = repaired + (PAGE_SECONDS_WITH_API_FAULTS if has_api_faults(history) else PAGE_SECONDS)

    for node, reports in history.reports.items():
        paging = [report for report in reports if "page" in report.alarms.values()]
        if wrong := next((report for report in paging if not began <= report.at <= cleared), None):
            pages = ", ".join(name for name, severity in wrong.alarms.items() if severity == "page")
            yield Finding("paging", f"{node} pages for a healthy cluster at {history.clock(wrong.at)}: {pages}")
        elif reports:
            yield Finding("paging", is_open=cleared < math.inf and reports[-1] in paging)


def approved_node_stays_idle(history: History) -> Iterator[Finding]:
    """After "it is now safe to stop the load balancer", that node gets no request unless something else happens."""
    for approved, node in history.approvals:
        periods = [
            it for it in history.periods if it.step.action.effect & ~Effect.DRIFT and it.ended > approved - PAGE_SECONDS
        ]
        if len(periods) != 1:
            continue

        # The end of maintenance permits a failback.
        in_maintenance = [it.at for it in history.snapshots if node in it.in_maintenance]
        until = max(in_maintenance, default=math.inf)
        served = [
            it
            for samples in history.requests.values()
            for it in samples
            if approved < it.sent < until and it.server == node
        ]
        yield Finding(
            "advice",
            f"{node} was declared safe to stop at {history.clock(approved)}, but then served {len(served)} requests"
            if served
            else "",
        )


# EXEMPTION: `webhooks`. A move need not be reported if the new master's daemon is restarted in the same test run.
# Reason: Notifications are queued in memory, so a restart can lose them.
#
# EXEMPTION: `webhooks`. Suppose that lb-a claims a VIP, but the API's responses to lb-a are lost, and the VIP then
# moves on to lb-b. The move to lb-a need not be reported, provided that a failover report names lb-a as the previous
# master. Reason: The VIP may leave before any API read shows the move, so no node has evidence of it.
#
# EXEMPTION: `webhooks`. With API faults or an isolated node, a failover may be reported twice. Reason: If the webhook's
# response is lost, the node sends the notification again.
def webhook_mismatch(history: History) -> str:
    plan = history.plan
    for group, first_owner in plan.layout.first_owners.items():
        reports = [it for it in history.failover_reports if it["group"] == group]
        if len({it["term"] for it in reports}) < len(reports) and not plan.affected(Effect.API):
            return f"a failover of {group} was reported twice"
        if reports and must_stay(plan, first_owner):
            return f"a failover of {group} was reported, but nothing moved"

        missing = Counter(owner for _, owner in history.moves(group)) - Counter(it["to"] for it in reports)
        # Without API responses, a node may own a VIP briefly and never know. The next report must then name that node.
        blind = plan.targets("lose_api_responses") - {history.owner(group, math.inf)}
        missing -= Counter(it["from"] for it in reports if it.get("from") in blind)

        # Reports are queued in memory.
        if unreported := set(missing) - plan.affected(Effect.RESTART):
            return f"a move of {group} to {unreported} was not reported"
    return ""

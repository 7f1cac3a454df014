"""The properties that can be judged from a history. README.md describes them."""

from ..expectations import Situations
from ..history import History
from . import connections, outages, ownership, reporting, versions
from .finding import Finding

# In the order of the summary. The judge tests the first three by running commands.
NAMES = [
    "installation",
    "recovery",
    "wait",
    "outage",
    "takeover",
    "bridge",
    "stall",
    "harm",
    "hang",
    "streams",
    "draining",
    "quarantine",
    "rollback",
    "moves",
    "split-brain",
    "status",
    "paging",
    "advice",
    "webhooks",
]


def evaluate(history: History) -> list[Finding]:
    situations = Situations(history)
    return [
        *outages.budgets_hold(history, situations),
        *outages.bridge_refuses_nothing(history, situations),
        *outages.stall_is_bridged(history),
        *outages.no_harm(history),
        *connections.nothing_hangs(history),
        *connections.streams_survive(history),
        *versions.outdated_node_does_not_serve(history, situations),
        *versions.planned_move_keeps_version(history),
        *ownership.moves_are_bounded(history),
        *ownership.one_node_answers(history),
        *reporting.status_agrees_with_client(history, situations),
        *reporting.healthy_cluster_does_not_page(history),
        *reporting.approved_node_stays_idle(history),
    ]

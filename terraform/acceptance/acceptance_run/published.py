"""Shows each measured gap beside the client outage that the project's README gives for the same event."""

from typing import NamedTuple

from .cluster import Cluster
from .console import say
from .context import Context
from .report import OUTAGES
from .traffic import Traffic

# The interval between the requests of the published benchmark.
INTERVAL_SECONDS = 0.005


class Event(NamedTuple):
    title: str
    outage: str


# A released module does not include that README. tests/acceptance/test_steps.py compares this copy with its table.
RESTART = Event("nginx is restarted", "3 ms")
EXIT = Event("nginx is killed", "24 ms")
CRASH = Event("nginx and the daemon are killed", "16 ms")
HANG = Event("nginx hangs", "180 ms")
HOST_FAILURE = Event("The host stops responding", "3,616 ms")
PLANNED_MOVE = Event("Planned move, new connections", "7 ms")


def compare(context: Context, event: Event, traffic: Traffic, move_ms: int | None = None) -> None:
    """`move_ms` is the time from the API call to the new master's first response."""
    gap_ms, refused = traffic.longest_gap_ms(), traffic.failures().get("refused", 0)
    gap = f"{gap_ms:,} ms"
    row = {"Event": event.title, "VIP": traffic.ip, "Longest gap": gap, "Published": event.outage, "Refused": refused}
    row |= {"kind": kind(context.cluster, traffic.ip), "gap_ms": gap_ms, "move_ms": move_ms}

    context.observed.setdefault(OUTAGES, []).append(row)
    say(f"  {event.title}: longest gap {gap} (published: {event.outage}), {refused} connections refused")


def kind(cluster: Cluster, ip: str) -> str:
    if ip == cluster.vip:
        return "Elastic IP"
    if ip not in cluster.private_vips:
        return "Secondary IP with an Elastic IP"
    return "Secondary IP" if ip == cluster.secondary_ip() else "Route"

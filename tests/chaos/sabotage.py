"""Clusters that are worse than the README promises. The judge is not told, and must notice each of them."""

import itertools
import re
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial

from harness.catalogue import backend
from harness.waiting import require

from .plan import MASTER, Plan, draw

# The VXLAN packets of the bridge that carry a client's TCP segments to port 80. vipward's own test of the tunnel still passes.
BRIDGED_SEGMENTS = "udp dport 7601 @th,312,8 6 @th,416,16 80"


@dataclass(frozen=True)
class Sabotage:
    # The property that must be violated.
    violates: str
    # Whether a plan depends on the sabotaged feature.
    is_exposed_by: Callable[[Plan], bool]
    # Changes `vipward.toml`.
    alter: Callable[[str], str] = str
    # An nftables expression for the load balancers' packets that the network drops.
    dropped: str = ""

    def first_seed(self, start: int) -> int:
        plans = map(draw, itertools.count(start))
        return next(plan.seed for plan in plans if self.is_exposed_by(plan))


def substitute(pattern: str, replacement: str, text: str) -> str:
    changed, count = re.subn(pattern, replacement, text, flags=re.MULTILINE)
    require(count, f"the sabotage found no {pattern} in:\n{text}")
    return changed


def without_seamless(text: str) -> str:
    return substitute(r"^(seamless|ports) = .*\n", "", text)


def without_consistency(text: str) -> str:
    return substitute(r"^\[consistency\]\n(.+\n)+", "", text)


def without_check(key: str, text: str) -> str:
    return substitute(rf"^\[\[checks\]\]\n(.+\n)*{key} = .*\n(.+\n)*", "", text)


def without_comparison(text: str) -> str:
    """Also turns off the supplied check and the test of the pool, because each replaces the comparative check."""
    ignored = f'["supplied-checks", "pool:{backend.ADDRESS}", "pool:application"]'
    return f"{without_check('comparative', text)}\n[site]\nignore = {ignored}\n"


def with_short_drain(text: str) -> str:
    return substitute(r"^seamless = ", 'drain = "1s"\nseamless = ', text)


def with_slow_checks(text: str) -> str:
    return substitute(r"^http = ", "fall = 9\nhttp = ", text)


def with_slow_heartbeats(text: str) -> str:
    return substitute(r'^heartbeat_interval = "100ms"', 'heartbeat_interval = "300ms"', text)


def is_only(plan: Plan, action: str) -> bool:
    return [(step.action.name, step.node) for step in plan.steps] == [(action, MASTER)]


def needs_bridge(plan: Plan) -> bool:
    return plan.layout.seamless and is_only(plan, "kill_balancer")


def needs_quarantine(plan: Plan) -> bool:
    names = [step.action.name for step in plan.steps]
    return len(plan.phases()) == 3 and names[1:] == ["roll_out_release", "kill_balancer"]


def needs_http_check(plan: Plan) -> bool:
    return is_only(plan, "freeze_balancer") and not plan.layout.has_queue_check


def needs_queue_check(plan: Plan) -> bool:
    return is_only(plan, "freeze_balancer") and plan.layout.has_queue_check


def needs_comparison(plan: Plan) -> bool:
    return is_only(plan, "lose_backend")


def needs_drain(plan: Plan) -> bool:
    return plan.layout.seamless and is_only(plan, "enter_maintenance")


def needs_lan_heartbeats(plan: Plan) -> bool:
    return is_only(plan, "cut_power") and not plan.layout.in_cloud and not plan.layout.imported


SABOTAGES = {
    "no-seamless": Sabotage("bridge", needs_bridge, without_seamless),
    "no-consistency": Sabotage("quarantine", needs_quarantine, without_consistency),
    "no-accept-queue": Sabotage("stall", needs_queue_check, partial(without_check, "accept_queue")),
    "no-comparison": Sabotage("outage", needs_comparison, without_comparison),
    "short-drain": Sabotage("draining", needs_drain, with_short_drain),
    "slow-checks": Sabotage("outage", needs_http_check, with_slow_checks),
    "slow-heartbeats": Sabotage("outage", needs_lan_heartbeats, with_slow_heartbeats),
    "lossy-bridge": Sabotage("bridge", needs_bridge, dropped=f"{BRIDGED_SEGMENTS} numgen inc mod 3 == 0"),
}

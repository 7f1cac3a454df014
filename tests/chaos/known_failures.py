"""The choices that fail because of a known fault. The fix for a fault removes its entry, and the last fix removes this file."""

from collections.abc import Callable
from dataclasses import dataclass

from .actions import Effect
from .plan import Plan


@dataclass(frozen=True)
class KnownFailure:
    issue: int
    fault: str
    # The only properties that the fault excuses.
    violates: tuple[str, ...]
    occurs_in: Callable[[Plan], object]

    def __str__(self) -> str:
        return f"issue {self.issue}: {self.fault}"


def bridges(plan: Plan) -> bool:
    return plan.layout.seamless and bool(plan.targets("kill_balancer", "restart_balancer", "freeze_balancer"))


def drains(plan: Plan) -> bool:
    return plan.layout.seamless and bool(plan.affected(Effect.MOVE | Effect.VOTING))


KNOWN_FAILURES = [
    KnownFailure(
        78,
        "ufw drops the bridged connections of a secondary IP or a route",
        ("bridge",),
        lambda plan: bridges(plan) and plan.layout.firewall == "ufw" and (plan.layout.kind != "elastic-ip" or plan.layout.second_group),
    ),
    KnownFailure(
        78,
        "an anti-flood rule makes bridged and drained connections hang",
        ("bridge", "hang", "outage", "takeover"),
        lambda plan: plan.layout.firewall == "anti-flood" and (bridges(plan) or drains(plan)),
    ),
    KnownFailure(78, "draining keeps clients on a hung load balancer", ("hang",), lambda plan: plan.layout.seamless and plan.targets("freeze_balancer")),
]


def expected_in(plan: Plan) -> list[KnownFailure]:
    return [failure for failure in KNOWN_FAILURES if failure.occurs_in(plan)]

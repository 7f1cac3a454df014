"""Compares what clients experience in the same event with and without `seamless`."""

import itertools
from dataclasses import dataclass

from harness.catalogue.firewalls import FIREWALLS
from harness.catalogue.sites import Feature, Haproxy, Nginx
from harness.lasting_client import Session, Wait

from .actions import ACTIONS
from .history import History
from .layout import Layout
from .plan import MASTER, STANDBY, Plan, Step
from .properties.connections import RELEASE_SECONDS, judge_wait
from .properties.outages import without_handovers

EVENTS = ["restart_balancer", "kill_balancer", "freeze_balancer", "switch_over"]
CASES = list(itertools.product([None, *FIREWALLS], EVENTS))
BRIDGED_KINDS = ["secondary-ip", "elastic-ip", "route"]


def plan_of(number: int, *, seamless: bool) -> Plan:
    """Consecutive numbers rotate through the cases, and independently through the kinds of VIP, the programs and the voters."""
    firewall, event = CASES[number % len(CASES)]
    kind = BRIDGED_KINDS[number % len(BRIDGED_KINDS)]
    program = Haproxy if number % 7 in (2, 5) else Nginx

    layout = Layout(kind, program(Feature.TLS), firewall, arbiter=number % 11 % 2 == 0, seamless=seamless)
    return Plan(number, layout, [Step(0, ACTIONS[event], MASTER)])


@dataclass(frozen=True)
class Experience:
    # For each kind of client, how many of its connections were refused, delayed, cut or left hanging.
    failures: dict[str, int]
    # The kinds of lasting client that were left hanging.
    hanging: list[str]

    def __str__(self) -> str:
        return ", ".join(
            f"{kind} {count}{' (hanging)' if kind in self.hanging else ''}" for kind, count in self.failures.items()
        )


def experience_in(history: History) -> Experience:
    def is_hang(kind: str, wait: Wait) -> bool:
        # The trial does not await the deadline of a connection that a firewall drops.
        finding = judge_wait(history, kind, wait)
        return bool(finding.violation) or (finding.is_open and history.end - wait.began > RELEASE_SECONDS)

    def hangs(kind: str, session: Session) -> bool:
        return any(is_hang(kind, wait) for wait in session.waits)

    failures = {
        f"port {port}": sum(not it.is_prompt for it in without_handovers(samples))
        for (_, port), samples in history.requests.items()
    }
    hanging = []

    for kind, sessions in history.sessions.items():
        failures[kind] = sum(session.cut is not None or hangs(kind, session) for session in sessions)
        if any(hangs(kind, session) for session in sessions):
            hanging.append(kind)

    return Experience(failures, hanging)


def disadvantages(seamless: Experience, plain: Experience) -> list[str]:
    worse = [kind for kind, count in seamless.failures.items() if count > plain.failures[kind]]
    return [f"more connections fail with seamless: {kind}" for kind in worse] + [
        f"left hanging with seamless: {kind}" for kind in seamless.hanging
    ]


def status_errors(history: History) -> list[str]:
    """Until the cloud has moved the VIP, a response from the standby can only have come through the bridge."""
    moved = min((at for at, _ in history.moves("web")), default=history.end)
    # An Elastic IP arrives at the master's own address, so the requests that inspect that address are bridged too.
    clients = [*history.requests.values(), history.inspections[MASTER]]
    by_standby = [it for samples in clients for it in samples if it.server == STANDBY]

    at_least = sum(it.ended < moved for it in by_standby)
    at_most = len(by_standby) + sum(len(sessions) for sessions in history.sessions.values())
    reported = history.reports[MASTER][-1].bridged - history.first_reports[MASTER].bridged

    errors = []
    if history.first_reports[MASTER].bridge_target != STANDBY:
        errors.append("before the event, the status did not name the standby as the bridge's target")
    if not at_least <= reported <= at_most:
        errors.append(
            f"the status counts {reported} bridged connections, but the clients had between {at_least} and {at_most}"
        )
    return errors

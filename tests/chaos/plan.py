"""Derives a layout and its steps from a seed."""

import random
from collections.abc import Callable
from dataclasses import dataclass, replace

from harness.catalogue.firewalls import FIREWALLS
from harness.catalogue.sites import Feature, Haproxy, Nginx, Site

from .actions import ACTIONS, Action, Effect
from .layout import BALANCERS, KINDS, Layout

MASTER, STANDBY = BALANCERS
# A name that is repeated is chosen more often.
ABSENCES = ["cut_power", "cut_power", "kill_daemon", "enter_maintenance"]
CHANGES = ["roll_out_release", "roll_out_release", "remove_account"]
FAILURES = ["kill_balancer", "kill_balancer", "freeze_balancer", "cut_power"]
PLANNED_MOVES = ["switch_over", "restart_daemon", "enter_maintenance"]
# These have their own stories, because the judge does not model the waiting periods of a comparative check.
BACKEND_FAILURES = ["lose_backend", "fail_shared_backend"]
# The shares of the other stories, except `missed_change`, that are replaced by a single kind of event. Overlapping
# actions rarely leave an outage or a drain that can be judged.
BACKEND_SHARE, DRAINING_SHARE, SINGLE_FAILURE_SHARE, MAINTENANCE_SHARE = 0.08, 0.08, 0.32, 0.05


@dataclass(frozen=True)
class Step:
    number: int
    action: Action
    node: str
    # The phases run in order, with a pause between them. The steps of one phase overlap.
    phase: int = 0
    # The delay from the beginning of the phase.
    start: float = 0.0
    # The action is undone after `seconds`, or at the end of `last_phase`. Otherwise, it lasts until the repairs.
    seconds: float | None = None
    last_phase: int | None = None

    def __str__(self) -> str:
        if self.seconds:
            return f"{self.action.name}({self.node}, {self.seconds} s)"
        return f"{self.action.name}({self.node}{'' if self.last_phase is None else ', returns'})"


@dataclass(frozen=True)
class Plan:
    seed: int
    layout: Layout
    steps: list[Step]
    # Whether other clusters use the cores, so that only events are judged, and no durations.
    is_shared: bool = False

    def affected(self, effect: Effect) -> set[str]:
        """The nodes on which a step has any of these effects."""
        return {step.node for step in self.steps if step.action.effect & effect}

    def targets(self, *actions: str) -> set[str]:
        return {step.node for step in self.steps if step.action.name in actions}

    def phases(self) -> list[list[Step]]:
        numbers = sorted({step.phase for step in self.steps})
        return [[step for step in self.steps if step.phase == number] for number in numbers]

    def __str__(self) -> str:
        return f"{self.layout}: {'; then '.join(', '.join(map(str, phase)) for phase in self.phases())}"


class Draft:
    """The steps that a story has chosen so far."""

    def __init__(self, chance: random.Random, layout: Layout) -> None:
        self.chance, self.layout = chance, layout
        self.steps: list[Step] = []

    def add(
        self, phase: int, node: str, choices: list[str], *, seconds: float | None = None, last_phase: int | None = None
    ) -> None:
        self.steps.append(
            Step(len(self.steps), self._choose(choices), node, phase, seconds=seconds, last_phase=last_phase)
        )

    def add_overlapping(self, phase: int, count: int) -> None:
        start = 0.0
        for _ in range(count):
            action = self._choose([name for name in ACTIONS if name not in BACKEND_FAILURES])
            node = self.chance.choice(self.layout.nodes if action.on_witness else BALANCERS)
            is_brief = action.can_be_brief and self.chance.random() < 0.4
            seconds = self.chance.choice([0.3, 1.5, 5.0]) if is_brief else None

            self.steps.append(Step(len(self.steps), action, node, phase, start, seconds))
            start += self.chance.choice([0.0, 0.3, 1.0, 3.0])

    def _choose(self, names: list[str]) -> Action:
        return self.chance.choice([ACTIONS[name] for name in names if ACTIONS[name].applies(self.layout)])


def overlapping_actions(draft: Draft) -> None:
    draft.add_overlapping(0, draft.chance.randint(2, 4))


def failed_master(draft: Draft) -> None:
    """The first failure is alone, so it has the smallest budget."""
    draft.add(0, MASTER, [*FAILURES, "restart_balancer", "reject_heartbeats"])
    draft.add_overlapping(1, draft.chance.randint(0, 2))


def missed_change(draft: Draft) -> None:
    draft.add(0, STANDBY, ABSENCES, last_phase=1)
    draft.add(1, MASTER, CHANGES)
    draft.add(2, MASTER, FAILURES + PLANNED_MOVES)


def finished_change(draft: Draft) -> None:
    draft.add(0, MASTER, ["roll_out_release", "edit_without_reload", "remove_account", "remove_account"], seconds=0.3)
    draft.add(1, STANDBY, [*ABSENCES, "restart_daemon"], last_phase=1)
    draft.add(2, MASTER, FAILURES)


def unfinished_change(draft: Draft) -> None:
    draft.add(0, MASTER, [*CHANGES, "reload_rejected_site"])
    draft.add(1, MASTER, [*PLANNED_MOVES, "kill_balancer"])


def single_failure(draft: Draft) -> None:
    draft.add(0, MASTER, [*FAILURES, "freeze_balancer", "isolate"])


def drained_move(draft: Draft) -> None:
    draft.add(0, MASTER, PLANNED_MOVES)


def maintenance(draft: Draft) -> None:
    """Only without `seamless` does the command say that the load balancer can be stopped."""
    draft.add(0, MASTER, ["enter_maintenance"])


def master_without_backend(draft: Draft) -> None:
    draft.add(0, MASTER, ["lose_backend"])


def flaky_shared_backend(draft: Draft) -> None:
    for phase in range(4):
        draft.add(phase, MASTER, ["fail_shared_backend"], seconds=round(draft.chance.uniform(1, 10), 1))


BACKEND_STORIES = [master_without_backend, flaky_shared_backend]
# Each other story, and its share of the seeds in percent.
STORIES: dict[Callable[[Draft], None], int] = {
    overlapping_actions: 35,
    missed_change: 25,
    failed_master: 20,
    finished_change: 12,
    unfinished_change: 8,
}


def draw_site(chance: random.Random) -> Site:
    program = Nginx if chance.random() < 0.65 else Haproxy
    features = Feature.NONE
    for feature in program.supported:
        if chance.random() < (0.5 if feature is Feature.PASSWORDS else 0.2):
            features |= feature
    return program(features)


def draw_layout(chance: random.Random) -> Layout:
    def coin(share: float = 0.5) -> bool:
        return chance.random() < share

    site, firewall = draw_site(chance), chance.choice([None, None, *FIREWALLS])
    if coin(0.2):
        return Layout(
            chance.choice(["announced", "secondary-ip"]),
            site,
            firewall,
            imported=True,
            arbiter=coin(),
            webhooks=coin(0.7),
        )

    kind = chance.choice(list(KINDS))
    seamless = coin(0.75) and not kind.startswith("announced")
    return Layout(
        kind,
        site,
        firewall,
        arbiter=coin(),
        second_group=coin(0.25),
        seamless=seamless,
        probe=coin(),
        webhooks=coin(0.7),
    )


def with_probed_backend(layout: Layout) -> Layout:
    """`init --probe` writes a comparative check for the first group. A password would keep its request from the backend."""
    site = type(layout.site)(layout.site.features & ~Feature.PASSWORDS | Feature.BACKENDS)
    return replace(layout, site=site, imported=False, second_group=False, probe=True)


def with_bridge(layout: Layout) -> Layout:
    return replace(layout, kind=layout.kind if layout.in_cloud else "secondary-ip", imported=False, seamless=True)


def draw(seed: int, selection: str | None = None) -> Plan:
    """`selection` lists the numbers of the steps to keep, such as "0,2"."""
    chance = random.Random(seed)
    draft = Draft(chance, draw_layout(chance))
    (story,) = chance.choices(list(STORIES), list(STORIES.values()))

    # A separate random stream keeps the plans of the other seeds independent of these shares.
    lot = 1.0 if story is missed_change else random.Random(f"backend {seed}").random()
    if lot < BACKEND_SHARE:
        draft, story = Draft(chance, with_probed_backend(draft.layout)), chance.choice(BACKEND_STORIES)
    elif lot < BACKEND_SHARE + DRAINING_SHARE:
        draft, story = Draft(chance, with_bridge(draft.layout)), drained_move
    elif lot < BACKEND_SHARE + DRAINING_SHARE + SINGLE_FAILURE_SHARE:
        story = single_failure
    elif lot < BACKEND_SHARE + DRAINING_SHARE + SINGLE_FAILURE_SHARE + MAINTENANCE_SHARE:
        draft, story = Draft(chance, replace(draft.layout, seamless=False)), maintenance
    story(draft)

    return Plan(
        seed,
        draft.layout,
        [step for step in draft.steps if selection is None or str(step.number) in selection.split(",")],
    )

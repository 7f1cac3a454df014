"""Runs one plan: the installation, the steps and the repairs, each followed by a judgement."""

import contextlib
import pickle
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

from harness.cluster import CONFIG
from .cluster import Cluster
from .history import History, Period
from .installation import install
from .judge import Judge
from .layout import BALANCERS
from .observer import Observer
from .plan import Plan, Step
from .properties import evaluate
from .properties.finding import Finding
from .properties.outages import SETTLING_SECONDS
from .sabotage import Sabotage

# The pause after each phase. It exceeds the time in which the cluster detects a failure or learns of a change.
PAUSE_SECONDS = 4.5
LOGS = {
    "status": "vipward status --long",
    "events": "vipward events",
    "journal": "journalctl -o short-precise",
    "configuration": f"cat {CONFIG} /root/configuration.log",
}

# An action that is in effect, and the generator that undoes it.
Lasting = tuple[Period, Iterator[None]]


def perform(cluster: Cluster, observer: Observer, step: Step) -> Lasting | None:
    time.sleep(step.start)
    cluster.note(f"step {step.number}: {step}")
    period = Period(step, time.monotonic())
    observer.periods.append(period)

    rest = step.action.body(cluster, step.node)
    if rest:
        next(rest, None)
    period.applied = time.monotonic()
    if rest and step.seconds is None:
        return period, rest

    time.sleep(step.seconds or 0)
    undo(cluster, period, rest or iter(()))
    return None


def undo(cluster: Cluster, period: Period, rest: Iterator[None]) -> None:
    next(rest, None)
    period.ended = time.monotonic()
    cluster.note(f"step {period.step.number} has ended")


def disturb(plan: Plan, cluster: Cluster, observer: Observer) -> list[Lasting]:
    """Runs the phases, and returns the actions that last until the repairs."""
    lasting: list[Lasting] = []
    for number in range(max(step.phase for step in plan.steps) + 1):
        steps = [step for step in plan.steps if step.phase == number]
        with ThreadPoolExecutor() as pool:
            lasting += filter(None, pool.map(partial(perform, cluster, observer), steps))
        time.sleep(PAUSE_SECONDS)

        for period, rest in list(lasting):
            if period.step.last_phase == number:
                lasting.remove((period, rest))
                undo(cluster, period, rest)
                time.sleep(SETTLING_SECONDS + 1)
    return lasting


def repair(cluster: Cluster, observer: Observer, lasting: list[Lasting]) -> None:
    """Undoes the failures, and then finishes the procedures. A command that failed because of a different step is repeated."""
    cluster.note("the repairs begin")
    maintenance = [it for it in lasting if it[0].step.action.name == "enter_maintenance"]
    for period, rest in (it for it in lasting if it not in maintenance):
        undo(cluster, period, rest)

    for node in cluster.layout.nodes:
        cluster.power_on(node)
        cluster.on(node, "systemctl start vipward; vipward reload")

    for node in BALANCERS:
        cluster.on(node, f"systemctl reset-failed; systemctl start {cluster.layout.balancer}")
        loaded = max(sample.release for sample in observer.inspectors[node].samples() if sample.server == node)
        if loaded < cluster.written_release(node):
            cluster.reload_balancer(node)

    for period, rest in maintenance:
        undo(cluster, period, rest)
    cluster.note("the repairs have ended")


def save_logs(cluster: Cluster, history: History, logs: Path) -> None:
    zero = time.time() - time.monotonic() + history.start
    (logs / "timeline").write_text(
        f"{history.timeline()}\nTime 0 is {time.strftime('%T', time.gmtime(zero))}.{zero % 1 * 1000:03.0f} UTC.\n"
    )
    (logs / "history.pickle").write_bytes(pickle.dumps(history))

    for node, machine in cluster.machines.items():
        for name, command in LOGS.items():
            (logs / f"{node}.{name}").write_text(machine.inside(*command.split()))


def run(plan: Plan, layer: Path, logs: Path, sabotage: Sabotage | None) -> list[Finding]:
    cluster = Cluster(plan.layout, layer, plan.seed)
    with cluster.running(), contextlib.ExitStack() as stack:
        install(cluster, sabotage.alter if sabotage else str)
        observer = Observer(plan, cluster)
        stack.callback(observer.stop)
        stack.callback(lambda: save_logs(cluster, observer.history(), logs))

        judge = Judge(cluster, observer)
        if not judge.check_installation():
            return judge.findings

        if sabotage and sabotage.dropped:
            stack.enter_context(cluster.filtering(dict.fromkeys(BALANCERS, sabotage.dropped)))
        observer.begin()

        lasting = disturb(plan, cluster, observer)
        judge.watch()
        judge.check_wait()

        repair(cluster, observer, lasting)
        judge.check_recovery()
        judge.watch()
        judge.check_webhooks()
        return judge.findings + evaluate(observer.history())

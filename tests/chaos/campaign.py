"""Runs many trials, each in its own namespaces, and reports their results."""

import json
import pickle
import shutil
import time
from collections import Counter
from dataclasses import dataclass, replace
from pathlib import Path

from harness.runner import isolated, judged

from .differential import disadvantages, experience_in, plan_of, status_errors
from .history import History
from .plan import Plan, draw
from .properties import NAMES
from .properties.finding import Finding
from .sabotage import SABOTAGES

FINDINGS = "findings.json"


@dataclass(frozen=True)
class Result:
    plan: Plan
    findings: list[Finding]
    logs: Path

    def violations(self) -> dict[str, str]:
        """The first violation of each property."""
        return {it.name: it.violation for it in reversed(self.findings) if it.violation}

    def history(self) -> History:
        history: History = pickle.loads((self.logs / "history.pickle").read_bytes())
        return history

    def report(self, replay: str = "") -> str:
        lines = [f"{name}: {violation}" for name, violation in self.violations().items()]
        if (timeline := self.logs / "timeline").exists():
            lines.append(timeline.read_text().rstrip())
        return "\n".join(
            [
                *lines,
                f"Logs: {self.logs}",
                f"To replay: tests/chaos/run {self.plan.seed} {replay or f'--steps {selection(self.plan)}'}",
                "",
            ]
        )


def selection(plan: Plan) -> str:
    return ",".join(str(step.number) for step in plan.steps)


class Campaign:
    def __init__(self, layer: Path, logs: Path, *, is_shared: bool) -> None:
        self.layer, self.logs, self.is_shared = layer, logs, is_shared
        self.results: list[Result] = []

    def run_seed(self, seed: int, steps: str | None, *, reduce: bool) -> None:
        plan, started = draw(seed, steps), time.monotonic()
        result = self._attempt(plan, str(seed))
        self.results.append(result)

        name = f"seed {seed} ({time.monotonic() - started:.0f} s): {plan}"
        if result.violations():
            judged(name, (self._reduce(result) if reduce else result).report())
        else:
            judged(name)

    def run_sabotage(self, name: str, first_seed: int) -> None:
        """The seed must pass without the sabotage, so that nothing else can be the reason for the violation."""
        sabotage = SABOTAGES[name]
        plan = draw(sabotage.first_seed(first_seed))
        control = self._attempt(plan, f"{name}-control")
        judged(f"without {name}, seed {plan.seed} passes: {plan}", control.report() if control.violations() else "")

        result = self._attempt(plan, name, f"--sabotage={name}")
        if violation := result.violations().get(sabotage.violates):
            judged(f"{name} is caught by {sabotage.violates}: {violation}")
        else:
            judged(f"{name} is caught by {sabotage.violates}", result.report())

    def run_differential(self, number: int) -> None:
        """Each of the two clusters must also satisfy every property by itself."""
        seamless = self._attempt(plan_of(number, seamless=True), f"{number}-seamless", "--differential")
        plain = self._attempt(
            plan_of(number, seamless=False), f"{number}-plain", "--differential", "--without-seamless"
        )

        name = f"case {number}: {seamless.plan}"
        if failed := [result for result in (seamless, plain) if result.violations()]:
            judged(name, failed[0].report("--differential"))
            return

        with_bridge, without_bridge = experience_in(seamless.history()), experience_in(plain.history())
        problems = disadvantages(with_bridge, without_bridge) + status_errors(seamless.history())
        report = "\n".join([*problems, seamless.report("--differential")]) if problems else ""
        judged(f"{name}: failed connections with seamless: {with_bridge}; without: {without_bridge}", report)

    def require_judged(self, name: str) -> None:
        passed = [result for result in self.results if not result.violations()]
        is_judged = any(finding.name == name for result in passed for finding in result.findings)
        judged(f"a passing seed exercises {name}", "" if is_judged else "choose different seeds")

    def print_shares(self) -> None:
        if not self.results:
            return

        judging = Counter(name for result in self.results for name in {finding.name for finding in result.findings})
        violating = Counter(name for result in self.results for name in result.violations())
        print(f"   Of {len(self.results)} seeds:")
        for name in NAMES:
            print(f"     {name:<13} judged in {judging[name] / len(self.results):4.0%}, violated in {violating[name]}")

    def _attempt(self, plan: Plan, directory: str, *options: str) -> Result:
        logs = self.logs / directory
        shutil.rmtree(logs, ignore_errors=True)
        logs.mkdir(parents=True)

        program = Path(__file__).with_name("__main__.py")
        options += ("--shared",) * self.is_shared
        done = isolated(
            program, plan.seed, f"--steps={selection(plan)}", "--inside", self.layer, "--logs", logs, *options
        )
        if done.returncode:
            return Result(plan, [Finding("trial", f"it exited with {done.returncode}:\n{done.stdout}")], logs)
        return Result(plan, [Finding(**entry) for entry in json.loads((logs / FINDINGS).read_text())], logs)

    def _reduce(self, result: Result) -> Result:
        """Drops each step without which the same properties are still violated."""
        for dropped in result.plan.steps:
            fewer = replace(result.plan, steps=[step for step in result.plan.steps if step is not dropped])
            if fewer.steps:
                again = self._attempt(fewer, f"{fewer.seed}-steps-{selection(fewer)}")
                result = again if again.violations().keys() >= result.violations().keys() else result
        return result

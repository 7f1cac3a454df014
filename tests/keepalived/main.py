"""Runs every case with keepalived and with vipward, concurrently and each in its own namespaces. Started by `run`."""

import os
import shutil
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Callable
from pathlib import Path

from cases import CASES, A, B, Case, Difference, Outcome
from machines import Network
from waiting import Unmet, demand, wait_until

PROGRAMS = ("keepalived", "vipward")
ISOLATED = ["unshare", "--mount", "--net", "--pid", "--fork", "--kill-child", "--mount-proc"]
GUIDE = Path(__file__).parents[2] / "docs/keepalived.md"
POLL_SECONDS = 0.2
STEP_SECONDS = 30
# Longer than two failed checks plus keepalived's takeover, so that an unwanted move is seen.
QUIET_SECONDS = 7
START_INTERVAL_SECONDS = 0.2


def slowly(condition: Callable[[], bool]) -> Callable[[], bool]:
    """Limits how often `condition` is polled, because all cases run at once."""

    def polled() -> bool:
        time.sleep(POLL_SECONDS)
        return condition()

    return polled


class Run:
    """One case with one program."""

    def __init__(self, case: Case, program: str, logs: Path) -> None:
        self.case, self.program = case, program
        self.network = Network(case.config, program, logs)
        self.expected: dict[str, Counter[str]] = {A: Counter(), B: Counter()}

    def execute(self) -> None:
        machines = self.network.machines
        if self.program == "keepalived":
            # One after the other, so that the hook calls do not depend on a race.
            machines[A].power_on()
            vips = [instance.vip for instance in self.case.config.instances]
            wait_until("lb-a serves alone", lambda: all(self.network.holder(vip) == A for vip in vips), STEP_SECONDS)
            machines[B].power_on()
            self.expect("start", self.case.keepalived_start)
        else:
            for machine in machines.values():
                machine.power_on()
            self.expect("start", self.case.vipward_start)
        for step in self.case.steps:
            if self.program == "vipward":
                # A fault during a restarted node's voting delay would be a second failure, and cost the quorum.
                wait_until("all nodes can vote", slowly(self.network.can_all_vote), STEP_SECONDS)
            step.action(machines[step.node])
            outcome = step.vipward[1] if step.vipward and self.program == "vipward" else step.outcome
            self.expect(f"{step.action.__name__} on {step.node}", outcome)
        # An unwanted move after an earlier step shows in the calls, which are cumulative.
        deadline = time.monotonic() + QUIET_SECONDS
        while time.monotonic() < deadline:
            time.sleep(POLL_SECONDS)
            self.compare_calls()
        self.expect("at the end", Outcome(outcome.holder))

    def expect(self, when: str, outcome: Outcome) -> None:
        config = self.case.config
        for node, states in ((A, outcome.a), (B, outcome.b)):
            for word in states.split():
                instance, _, state = word.rpartition(":")
                self.expected[node].update(config.calls(node, state, only=instance))
        holders = outcome.holder if isinstance(outcome.holder, tuple) else (outcome.holder,) * len(config.instances)

        def is_reached() -> bool:
            self.compare_calls()
            seen = tuple(self.network.holder(instance.vip) for instance in config.instances)
            demand(seen == holders, f"the client is served by {seen}, not by {holders}")
            return True

        wait_until(when, slowly(is_reached), STEP_SECONDS)

    def compare_calls(self) -> None:
        """Ignores the order within a step, because keepalived runs its hooks concurrently."""
        for node, expected in self.expected.items():
            calls = Counter(map(self.case.config.comparable, self.network.calls(node)))
            missing, extra = sorted((expected - calls).elements()), sorted((calls - expected).elements())
            demand(calls == expected, f"hook calls on {node}: missing {missing}, unexpected {extra}")


def logs_of(case: Case, program: str) -> Path:
    return Path(os.environ["LOGS"], case.name.replace(" ", "-"), program)


def run_one(name: str, program: str) -> int:
    demand(os.getpid() == 1, "a case must run in its own namespaces: use tests/keepalived/run")
    case = next(case for case in CASES if case.name == name)
    try:
        Run(case, program, logs_of(case, program)).execute()
    except (Unmet, OSError, subprocess.TimeoutExpired) as failure:
        print(failure)
        return 1
    return 0


def start(case: Case, program: str) -> subprocess.Popen[str]:
    logs = logs_of(case, program)
    shutil.rmtree(logs, ignore_errors=True)
    logs.mkdir(parents=True)
    time.sleep(START_INTERVAL_SECONDS)  # Spreads the CPU load of starting.
    command = [*ISOLATED, sys.executable, __file__, "--one", case.name, program]
    return subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)


def report(name: str, problems: list[str]) -> bool:
    print(f"{'FAILED' if problems else 'ok':6} {name}", *problems, sep="\n       ", flush=True)
    return not problems


def main(words: list[str]) -> int:
    cases = [case for case in CASES if not words or any(word in case.name for word in words)]
    if unmatched := [word for word in words if not any(word in case.name for case in cases)]:
        print(f"no case has one of these words in its name: {', '.join(unmatched)}")
        return 2
    started = [(case, {program: start(case, program) for program in PROGRAMS}) for case in cases]
    guide = GUIDE.read_text(encoding="utf-8")
    unlisted = [difference.value for difference in Difference if f"| {difference.value} |" not in guide]
    results = [report("the migration guide lists each intended difference", unlisted)]
    for case, processes in started:
        problems = []
        for program, process in processes.items():
            output = process.communicate()[0].strip()
            if process.returncode:
                problems.append(f"{program}: {output} (logs: {logs_of(case, program)})")
        results.append(report(case.name, problems))
    print(f"{results.count(True)} passed, {results.count(False)} failed, 0 skipped")
    return 0 if all(results) else 1


if __name__ == "__main__":
    sys.exit(run_one(*sys.argv[2:]) if sys.argv[1:2] == ["--one"] else main(sys.argv[1:]))

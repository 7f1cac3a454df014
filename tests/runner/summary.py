"""Counts the results of tests/run.

    summary.py RECORD             prints one part's line, and exits with 1 unless every test ran and passed
    summary.py --total RECORD...  prints the summary, and exits with 1 if a test failed or none ran

A record is named after its part. It holds the output of the part's test runners, and these lines from tests/run:

    @seeds [FIRST]    the cargo-style results that follow count simulation seeds
    @exit CODE TEXT   a runner has ended
    @seconds N        the part's duration
"""

import os
import re
import sys
from dataclasses import dataclass, field
from pathlib import Path

CARGO_RESULT = re.compile(r"test result: \w+\. (\d+) passed; (\d+) failed; (\d+) ignored;")
RUNNER_RESULT = re.compile(r"(\d+) passed, (\d+) failed, (\d+) skipped$")
MUTATION_RESULT = re.compile(r"caught (\d+) of (\d+)$")
UNITTEST_TOTAL = re.compile(r"Ran (\d+) tests? in ")
UNITTEST_RESULT = re.compile(r"(?:OK|FAILED) \((\w[\w ]*=\d.*)\)$")
# The reasons of `#[ignore]` that are not skips: a different suite or test runs it, or it checks nothing.
NOT_A_SKIP = re.compile(
    r"\bignored, (tests/fuzz runs it$|needs .*: tests/run arbiter$|a measurement|the other tests here run it, in a process of its own$)"
)


@dataclass
class Part:
    name: str
    passed: int = 0
    failed: int = 0
    skipped: int = 0
    seeds: int = 0
    retries: int = 0
    seconds: int | None = None
    notes: list[str] = field(default_factory=list)

    def add(self, passed: int, failed: int, skipped: int = 0) -> None:
        self.passed += passed
        self.failed += failed
        self.skipped += skipped

    def fail(self, reason: str) -> None:
        self.failed += 1
        self.notes.append(f"FAILED: {reason}")

    def total(self) -> int:
        return self.passed + self.failed + self.skipped

    def line(self) -> str:
        minutes, seconds = divmod(self.seconds or 0, 60)
        counts = f"{self.passed:5} passed, {self.failed} failed, {self.skipped} skipped, {self.retries} retried"
        return f"{self.name + ':':26}{counts} in {minutes}:{seconds:02}" + (
            f" ({self.seeds} seeds)" if self.seeds else ""
        )


def count_results(part: Part, line: str, counts_seeds: bool) -> None:
    """Adds the counts in one line of a runner's output."""
    if found := CARGO_RESULT.match(line):
        passed, failed, ignored = map(int, found.groups())
        if counts_seeds:  # The whole simulation is one test.
            part.seeds += passed + failed
            passed, failed = int(passed > 0 and not failed), int(failed > 0)
        part.add(passed, failed, ignored)
    elif found := RUNNER_RESULT.match(line):
        part.add(*map(int, found.groups()))
    elif found := MUTATION_RESULT.match(line):
        part.add(int(found[1]), int(found[2]) - int(found[1]))
    elif found := UNITTEST_TOTAL.match(line):
        part.passed += int(found[1])
    elif found := UNITTEST_RESULT.match(line):
        counts = {name: int(count) for name, count in re.findall(r"(\w[\w ]*)=(\d+)", found[1])}
        failed, skipped = counts.get("failures", 0) + counts.get("errors", 0), counts.get("skipped", 0)
        part.add(-failed - skipped, failed, skipped)
    elif NOT_A_SKIP.search(line):
        part.skipped -= 1
    elif line.startswith("skipped: "):  # From vipward_test_support::skip. Cargo counts the test as passed.
        part.add(-1, 0, 1)
        part.notes.append(line)
    elif line.startswith("   skipped: ") or " ... ignored" in line:
        part.notes.append(line.strip())
    elif line.startswith("   retried: "):
        part.retries += 1
        part.notes.append(line.strip())


def parse(name: str, record: str, in_ci: bool) -> Part:
    part, counts_seeds, earlier_failures, earlier_total = Part(name), False, 0, 0
    for line in record.splitlines():
        match line.split(" ", 2):
            case ["@seeds", *first]:
                counts_seeds = True
                part.notes += [f"the first seed was {seed}" for seed in first]
            case ["@seconds", seconds]:
                part.seconds = int(seconds)
            case ["@exit", code, command]:
                if code != "0" and part.failed == earlier_failures:
                    part.fail(f"exit code {code} without a failed test: {command}")
                elif part.total() == earlier_total:
                    part.fail(f"no test ran: {command}")
                earlier_failures, earlier_total = part.failed, part.total()
            case _:
                count_results(part, line, counts_seeds)
    if part.seconds is None:
        part.fail("the part did not finish")
    elif not part.total():
        part.fail("no test ran")
    if in_ci and part.skipped:
        part.notes.append(f"FAILED: CI must run every test, but {part.skipped} did not run")
        part.add(0, part.skipped, -part.skipped)
    return part


def summary(parts: list[Part]) -> list[str]:
    lines = [f"{part.name}: {note[:300]}" for part in parts for note in part.notes] + [part.line() for part in parts]
    return [
        *lines,
        f"{sum(part.seeds for part in parts)} simulation seeds, {sum(part.retries for part in parts)} retries",
        f"{sum(part.passed for part in parts)} passed, {sum(part.failed for part in parts)} failed, {sum(part.skipped for part in parts)} skipped",
    ]


def main(arguments: list[str]) -> int:
    paths = [Path(argument) for argument in arguments if argument != "--total"]
    parts = [
        parse(path.name, path.read_text(errors="replace") if path.exists() else "", bool(os.environ.get("VIPWARD_CI")))
        for path in paths
    ]
    if "--total" not in arguments:
        print(f"== {parts[0].line()}")
        return int(bool(parts[0].failed or parts[0].skipped))
    print(*summary(parts), sep="\n")
    return int(any(part.failed for part in parts) or not any(part.passed for part in parts))


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))

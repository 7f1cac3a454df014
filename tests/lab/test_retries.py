"""Tests the retry rule through `main.report`, with a lab that starts no process."""

import contextlib
import io
import tempfile
import unittest
from collections.abc import Callable
from pathlib import Path
from typing import Any
from unittest import mock

import main
from judge import Verdict, judge
from judge.tests.forge import START, good
from lab import Lab, demand
from retries import Failure, Interval, run_with_retries
from scenarios import Scenario, Settings, scenario

STALL = (10.0, 10.4)
Action = Callable[[Lab], None]


class StubLab(Lab):
    def __init__(self, *arguments: Any) -> None:
        self.is_shared, self.timing_failures = arguments[-1], []

    def settle(self) -> None:
        pass

    def end(self) -> dict[str, Any]:
        return {}


def slow(lab: Lab) -> None:
    lab.timely(False, "the failover took 900 ms", 9.9, 10.8)


def two_holders(_lab: Lab) -> None:
    demand(False, "both had the address for 300 ms")


def passes(_lab: Lab) -> None:
    pass


def loses(error: str, *times: float) -> Action:
    return lambda lab: lab.none_of([{"at": at, "took": 0.25, "error": error} for at in times])


def outcome(
    first: Action, stall: Interval | None = STALL, later: Action = passes, verdict: Verdict | None = None
) -> tuple[bool, int]:
    """Runs a scenario whose first attempt is `first`, with the findings `verdict`. Returns whether it passed, and the printed retries.

    Without a `stall`, the run is shared.
    """
    actions, verdicts, output = iter([first]), iter([verdict]), io.StringIO()
    stub = Scenario(1, "stub", Settings(), lambda lab: next(actions, later)(lab))
    with (
        tempfile.TemporaryDirectory() as directory,
        mock.patch.multiple(main, Lab=StubLab, judge=lambda _: next(verdicts, None)),
        contextlib.redirect_stdout(output),
    ):
        passed = main.report(None, stall and mock.Mock(take=lambda: [stall]), stub, Path(directory) / "records")
    return passed, output.getvalue().count("   retried: ")


def outcome_of_history(history: Any) -> tuple[bool, int]:
    """The outcome of a scenario with this forged history, if the machine stalls throughout."""
    with tempfile.TemporaryDirectory() as directory:
        history.write(Path(directory))
        return outcome(passes, (START, START + 100), verdict=judge(directory))


class Retries(unittest.TestCase):
    def test_two_holders_during_a_stall_fail(self) -> None:
        self.assertEqual(outcome(two_holders), (False, 0))

    def test_two_holders_after_a_timing_failure_fail(self) -> None:
        def both(lab: Lab) -> None:
            slow(lab)
            two_holders(lab)

        self.assertEqual(outcome(both), (False, 0))

    def test_timing_failure_during_a_stall_is_retried_and_counted(self) -> None:
        self.assertEqual(outcome(slow), (True, 1))

    def test_timing_failure_with_a_stall_at_a_different_moment_fails(self) -> None:
        self.assertEqual(outcome(slow, stall=(9.0, 9.8)), (False, 0))
        self.assertEqual(outcome(slow, stall=(10.9, 12.0)), (False, 0))

    def test_timing_failure_with_a_short_stall_fails(self) -> None:
        self.assertEqual(outcome(slow, stall=(10.0, 10.02)), (False, 0))

    def test_unexplained_timing_failure_names_the_short_stalls_in_its_interval(self) -> None:
        stalls = [(9.0, 9.5), (10.0, 10.015), (10.02, 10.038)]
        [failure] = run_with_retries("stub", lambda _: [Failure("late", ((9.9, 10.8),))], lambda: stalls)
        self.assertEqual(failure.message, "late (stalls of the machine: 15 ms, 18 ms)")

    def test_shared_run_judges_only_events_and_never_retries(self) -> None:
        self.assertEqual(outcome(slow, stall=None), (True, 0))
        for action in (two_holders, loses("timeout", 10.0), loses("refused", 10.0), loses("reset", 10.0)):
            self.assertEqual(outcome(action, stall=None), (False, 0))

    def test_retries_are_limited(self) -> None:
        self.assertEqual(outcome(slow, later=slow), (False, 2))

    def test_lost_requests_are_retried_only_if_each_timed_out_during_a_stall(self) -> None:
        self.assertEqual(outcome(loses("timeout", 9.9, 10.0)), (True, 1))
        self.assertEqual(outcome(loses("timeout", 10.0, 11.0)), (False, 0))
        self.assertEqual(outcome(loses("refused", 10.0)), (False, 0))

    def test_two_masters_in_the_history_fail(self) -> None:
        history = good()
        history.elect("lb-a", 8.0, 3, "preempt")
        self.assertEqual(outcome_of_history(history), (False, 0))

    def test_only_timeouts_in_the_history_are_retried(self) -> None:
        for change, expected in (
            ({"server": "lb-a"}, (False, 0)),
            ({"server": None, "error": "refused"}, (False, 0)),
            ({"server": None, "error": "timeout"}, (True, 1)),
        ):
            history = good()
            history.requests()
            for request in history.client[-20:]:
                request.update(change)
            self.assertEqual(outcome_of_history(history), expected, change)

    def test_short_lease_requires_running_alone(self) -> None:
        with self.assertRaisesRegex(ValueError, "alone"):
            scenario(1, "stub", heartbeat_ms=100)

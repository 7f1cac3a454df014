"""Tests which answers may be missing from a daemon's event log."""

import unittest

from late_answers import missed_deadline

CALL = {"address": "10.0.1.50", "arrived": 10.03, "answered": 12.01}
STARTED = {"event": "call-started", "address": "10.0.1.50", "boot": "a", "call_id": 1, "boottime": 10.0}
TIMED_OUT = STARTED | {"event": "call-finished", "outcome": "timeout", "boottime": 12.002}


class LateAnswers(unittest.TestCase):
    def test_the_timeout_runs_from_the_start_of_the_call(self):
        self.assertTrue(missed_deadline(CALL, [STARTED, TIMED_OUT], 2))

    def test_a_timely_answer_must_be_logged(self):
        self.assertFalse(missed_deadline(CALL | {"answered": 11.99}, [STARTED, TIMED_OUT], 2))

    def test_the_timeout_must_be_logged(self):
        self.assertFalse(missed_deadline(CALL, [STARTED], 2))

    def test_a_timeout_excuses_no_other_call(self):
        for difference in ({"address": "10.0.1.51"}, {"arrived": 9.99}, {"arrived": 12.005}):
            self.assertFalse(missed_deadline(CALL | difference, [STARTED, TIMED_OUT], 2))

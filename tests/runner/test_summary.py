"""Tests the counting of results."""

import unittest

from summary import Part, parse, summary

IGNORED = """\
test a ... ignored, tests/fuzz runs it
test b ... ignored, needs LocalStack: tests/run arbiter
test c ... ignored, a measurement: it prints
test d ... ignored, the other tests here run it, in a process of its own
test e ... ignored, needs a server
test f ... ignored
test result: ok. 3 passed; 0 failed; 6 ignored; 0 measured; 0 filtered out"""


def finished(output: str, in_ci: bool = False) -> Part:
    return parse("part", f"{output}\n@seconds 61\n", in_ci)


def counts(output: str, in_ci: bool = False) -> tuple[int, int, int]:
    part = finished(output, in_ci)
    return part.passed, part.failed, part.skipped


class Summary(unittest.TestCase):
    def test_only_unknown_ignore_reasons_are_skips(self) -> None:
        self.assertEqual(counts(IGNORED), (3, 0, 2))
        self.assertEqual(finished(IGNORED).notes, ["test e ... ignored, needs a server", "test f ... ignored"])

    def test_skips_fail_in_ci(self) -> None:
        self.assertEqual(counts(IGNORED, in_ci=True), (3, 2, 0))

    def test_missing_prerequisite_is_not_a_pass(self) -> None:
        self.assertEqual(counts("skipped: a: no nginx\ntest result: ok. 2 passed; 0 failed; 0 ignored;"), (1, 0, 1))

    def test_seeds_and_retries_are_separate_from_tests(self) -> None:
        simulation = finished("@seeds\ntest result: ok. 1000 passed; 0 failed; 0 ignored;")
        lab = finished("   retried: 2 host dies: the machine stalled\n5 passed, 0 failed, 0 skipped")
        self.assertEqual(
            summary([simulation, lab])[-2:], ["1000 simulation seeds, 1 retries", "6 passed, 0 failed, 0 skipped"]
        )
        self.assertIn("1 retried in 1:01", lab.line())

    def test_failed_seed_fails_the_simulation(self) -> None:
        self.assertEqual(
            counts("@seeds\ntest result: FAILED. 7 passed; 1 failed; 0 ignored;\n@exit 1 cargo test"), (0, 1, 0)
        )

    def test_surviving_mutation_fails(self) -> None:
        self.assertEqual(counts("caught 99 of 101\n@exit 1 tests/mutations/run"), (99, 2, 0))

    def test_unittest_results(self) -> None:
        self.assertEqual(counts("Ran 9 tests in 1s\nFAILED (failures=1, errors=2, skipped=1)"), (5, 3, 1))

    def test_crashed_runner_fails_after_an_earlier_failure(self) -> None:
        self.assertEqual(counts("1 passed, 1 failed, 0 skipped\n@exit 1 first\n@exit 101 second"), (1, 2, 0))

    def test_empty_or_unfinished_part_fails(self) -> None:
        self.assertEqual(counts("@exit 0 true"), (0, 1, 0))
        self.assertEqual(parse("part", "1 passed, 0 failed, 0 skipped", in_ci=False).failed, 1)

    def test_runner_without_tests_fails_beside_one_that_passes(self) -> None:
        passing = "2 passed, 0 failed, 0 skipped\n@exit 0 first"
        for output in ("", "0 passed, 0 failed, 0 skipped", "test result: ok. 0 passed; 0 failed; 0 ignored;"):
            empty = f"{output}\n@exit 0 second renamed"
            for record in (f"{passing}\n{empty}", f"{empty}\n{passing}"):
                self.assertEqual(counts(record), (2, 1, 0))
                self.assertEqual(finished(record).notes, ["FAILED: no test ran: second renamed"])

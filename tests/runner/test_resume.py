"""Tests `tests/run --resume` in a repository of its own, whose parts only record that they have run."""

import os
import shutil
import subprocess
import tempfile
import unittest
from pathlib import Path

TESTS = Path(__file__).resolve().parents[1]
# A file in `target` decides what a part does.
PARTS = """
need() { :; }
need_rust() { :; }
need_basics() { :; }

fake() {
    echo "$part" >>target/ran
    check "$part" bash -c "$(cat "target/$part" 2>/dev/null)"
}

part_core() { fake; }
part_docs() { fake; }
part_unit() { fake; [[ ! -e target/skip ]] || skip "a test" "no reason"; }
"""
ALL = ["core", "docs", "unit"]


class Resume(unittest.TestCase):
    def setUp(self) -> None:
        self.root = Path(self.enterContext(tempfile.TemporaryDirectory()))
        shutil.copytree(TESTS / "runner", self.root / "tests/runner")
        shutil.copy(TESTS / "run", self.root / "tests/run")
        (self.root / "target").mkdir()

        self.write("tests/runner/parts.sh", PARTS)
        self.write(".gitignore", "/target\n")
        self.write("source", "first")
        identity = ["-c", "user.name=test", "-c", "user.email=test@example.com"]
        for command in (["init"], ["add", "."], [*identity, "commit", "-m", "first"]):
            subprocess.run(["git", *command], cwd=self.root, check=True, capture_output=True)

    def write(self, path: str, text: str) -> None:
        (self.root / path).write_text(text)

    def ran(self, *options: str, **variables: str) -> list[str]:
        """Runs all parts, and returns those that were not skipped."""
        self.write("target/ran", "")
        self.done = subprocess.run(
            [self.root / "tests/run", *ALL, *options],
            env={"PATH": os.environ["PATH"], "HOME": os.environ.get("HOME", "/"), **variables},
            capture_output=True,
            text=True,
            check=False,
            start_new_session=True,
        )
        return (self.root / "target/ran").read_text().split()

    def test_an_interrupted_run_repeats_no_part_that_has_passed(self) -> None:
        self.write("target/docs", "kill -KILL 0")
        self.assertEqual(self.ran(), ["core", "docs"])

        self.write("target/docs", "")
        self.assertEqual(self.ran("--resume"), ["docs", "unit"])
        self.assertIn("passed on the same files: core\n", self.done.stdout)
        self.assertTrue(self.done.stdout.endswith("3 passed, 0 failed, 0 skipped\n"), self.done.stdout)

        self.assertEqual((self.ran("--resume"), self.done.returncode), ([], 0))
        self.assertEqual(self.ran(), ALL)

    def test_a_failure_or_a_skip_is_repeated_although_the_part_has_once_passed(self) -> None:
        self.ran()
        self.write("target/core", "false")
        self.write("target/skip", "")
        self.ran()

        self.assertEqual((self.ran("--resume"), self.done.returncode), (["core", "unit"], 1))

    def test_any_change_of_the_files_repeats_every_part(self) -> None:
        self.ran()
        for change in ("echo second >source", "touch new", "rm source"):
            subprocess.run(["sh", "-c", change], cwd=self.root, check=True)
            self.assertEqual(self.ran("--resume"), ALL)

    def test_a_result_does_not_count_if_the_files_changed_during_the_run(self) -> None:
        self.write("target/docs", "echo edited >source")
        self.ran()

        self.write("source", "first")
        self.assertEqual(self.ran("--resume"), ["docs", "unit"])

    def test_different_options_or_programs_repeat_every_part(self) -> None:
        self.ran("--seeds", "5")
        self.assertEqual(self.ran("--resume"), ALL)

        for program in ("first", "second"):
            self.write("target/program", program)
            self.assertEqual(self.ran("--resume", VIPWARD_BUILT="target/program"), ALL)

    def test_ci_never_resumes(self) -> None:
        self.assertEqual((self.ran("--resume", VIPWARD_CI="1"), self.done.returncode), ([], 2))

    def test_the_record_has_the_commit_the_result_and_the_duration(self) -> None:
        self.ran()
        record = (self.root / "target/test-results/core").read_text()
        self.assertRegex(record, r"(?s)^@result passed\n.*@commit [0-9a-f]{7,}\n.*@seconds \d+")

"""Tests that the acceptance run reports its long waits."""

import subprocess
import sys
import unittest
from pathlib import Path
from unittest.mock import Mock, patch

sys.path.append(str(Path(__file__).resolve().parents[2] / "terraform/acceptance"))
from acceptance_run import console, terraform  # noqa: E402
from acceptance_run.outcome import Failed, wait_for  # noqa: E402


class Reminders(unittest.TestCase):
    def setUp(self) -> None:
        self.say = self.enterContext(patch.object(console, "say"))
        self.enterContext(patch.object(console, "REMINDER_SECONDS", 0))

    def test_a_slow_program_is_reported(self) -> None:
        with patch.object(terraform, "POLL_SECONDS", 0.01), subprocess.Popen(["sleep", "0.2"]) as process:
            terraform.await_exit(process, Path("terraform.log"))
        self.assertIn("still waiting for Terraform", self.say.call_args.args[0])

    def test_an_unmet_condition_is_reported(self) -> None:
        with patch("time.sleep"):
            wait_for("the boot", Mock(side_effect=[Failed(), None]), 60)
        self.assertIn("still waiting for the boot", self.say.call_args.args[0])

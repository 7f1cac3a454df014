"""How terraform/rollout reads its options, and the results of AWS and of the nodes' commands."""

import ast
import contextlib
import io
import itertools
import json
import sys
import tempfile
import unittest
from pathlib import Path
from subprocess import CompletedProcess
from unittest import mock

from rollout_model import simulated_time
from vipward_rollout import cli, commands, node, progress
from vipward_rollout.aws import NODE_SCRIPT, ApiError, Aws
from vipward_rollout.model import Failure, Unreachable
from vipward_rollout.terraform import Terraform

SENT = {"Command": {"CommandId": "c"}}


def error(code):
    return ApiError("ssm", f"An error occurred ({code}) when calling the operation")


def invocation(status, output=""):
    return {"CommandId": "c", "Status": status, "StatusDetails": status, "StandardOutputContent": output}


class Options(unittest.TestCase):
    def test_variables_keep_their_order_and_text(self):
        options = cli.parse(["-var", 'a={b="c d"}', "-var-file=x y", "-var=a=2"])
        self.assertEqual(options.variables, ['-var=a={b="c d"}', "-var-file=x y", "-var=a=2"])

    def test_invalid_options_are_refused(self):
        for arguments in ("--replace", "--files image", "--timeout 0", "-target=x", "--accept-commands"):
            with self.assertRaisesRegex(SystemExit, "2"), contextlib.redirect_stderr(io.StringIO()):
                cli.parse(arguments.split())


class AwsResults(unittest.TestCase):
    def respond(self, *responses):
        """The last response is repeated."""
        self.aws = Aws("aws", None, None)
        self.aws.call = mock.Mock(side_effect=itertools.chain(responses, itertools.repeat(responses[-1])))

    def run_command(self, *responses):
        self.respond(*responses)
        with simulated_time(), contextlib.redirect_stdout(io.StringIO()), mock.patch.object(commands, "Pings") as pings:
            pings.return_value.silence.return_value = 0
            command = self.aws.send("i-1", "wait", {}, 100)
            return commands.await_result(self.aws, progress.Progress(), command, 100, 30)

    def test_a_delayed_result_is_awaited(self):
        delays = [error("InvocationDoesNotExist"), *map(invocation, ("Pending", "Delayed", "InProgress"))]
        self.assertEqual(self.run_command(SENT, *delays, invocation("Success", '{"result": {"a": 1}}')), {"a": 1})

    def test_an_unregistered_agent_is_unreachable_but_other_errors_end_the_rollout(self):
        self.assertRaises(Unreachable, self.run_command, error("InvalidInstanceId"))
        self.assertRaises(ApiError, self.run_command, error("AccessDeniedException"))
        self.assertRaises(ApiError, self.run_command, SENT, error("ThrottlingException"))

    def test_a_command_without_a_result_is_cancelled(self):
        for status in ("Delayed", "InProgress"):
            self.assertRaises(Unreachable, self.run_command, SENT, invocation(status))
            self.aws.call.assert_called_with("ssm cancel-command", CommandId="c")

    def test_a_truncated_or_failed_result_is_no_success(self):
        self.assertRaisesRegex(Failure, "truncated", self.run_command, SENT, invocation("Success", '{"result": {'))
        self.assertRaisesRegex(Failure, "TimedOut", self.run_command, SENT, invocation("TimedOut", '{"result": {}}'))

    def test_a_reverted_template_does_not_outdate_an_instance(self):
        versions = [
            {"VersionNumber": number, "LaunchTemplateData": {"ImageId": image, "TagSpecifications": [number]}}
            for number, image in zip((3, 2, 1), "aba")
        ]
        self.respond({"LaunchTemplateVersions": versions})
        for version, is_outdated in (("1", False), ("2", True), ("3", False)):
            tags = [
                {"Key": "aws:ec2launchtemplate:id", "Value": "lt"},
                {"Key": "aws:ec2launchtemplate:version", "Value": version},
            ]
            self.assertEqual(self.aws.is_outdated({"InstanceId": version, "Tags": tags}, "lt"), is_outdated)


class Programs(unittest.TestCase):
    """The adapters run a script in place of Terraform or the AWS CLI."""

    def setUp(self) -> None:
        self.directory = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.screen = self.enterContext(contextlib.redirect_stdout(io.StringIO()))
        self.progress = progress.Progress()

        program = str(self.directory / "program")
        self.aws = Aws(program, mock.Mock(region="eu-west-1"), self.progress)
        self.terraform = Terraform(program, [], self.directory, self.progress)

    def install(self, script: str) -> None:
        (self.directory / "program").write_text(f"#!{sys.executable} -IS\nimport os, sys, time\n{script}\n")
        (self.directory / "program").chmod(0o755)

    def test_a_slow_program_suspends_neither_the_reminders_nor_the_watcher(self) -> None:
        self.enterContext(mock.patch.multiple(progress, RETRY_SECONDS=0.01, REMINDER_SECONDS=0))
        self.install("time.sleep(0.2); print('{}')")

        for name, wait in (("lock", self.terraform.state), ("termination", lambda: self.aws.await_termination("i-1"))):
            self.progress.watcher = mock.Mock()
            self.progress.begin(name)
            wait()
            self.assertRegex(self.screen.getvalue(), f"still waiting after .* s: {name}")
            self.progress.watcher.assert_called()

    def test_the_error_format_of_the_profile_hides_no_code(self) -> None:
        self.enterContext(mock.patch.dict("os.environ", AWS_CLI_ERROR_FORMAT="json"))
        formats = {"legacy": "An error occurred (InvalidInstanceId)", "json": '{"Code": "InvalidInstanceId"}'}
        self.install(f"sys.exit({formats}[os.environ['AWS_CLI_ERROR_FORMAT']])")
        self.assertRaises(Unreachable, self.aws.send, "i-1", "ping", {}, 30)

    def test_a_later_plan_does_not_overwrite_an_earlier_one(self) -> None:
        self.install("print('{}')")
        self.assertNotEqual(self.terraform.plan([]).path, self.terraform.plan(["aws_instance.node"]).path)

    def test_the_revision_identifies_the_state_and_its_last_write(self) -> None:
        revisions = set()
        for lineage, serial in (("staging", 1), ("staging", 2), ("prod", 1)):
            output = "Warning: a wrapper\n" + json.dumps({"lineage": lineage, "serial": serial}, indent=2)
            self.install(f"print({output!r})")
            revisions.add(self.terraform.revision())
        self.assertEqual(len(revisions), 3)


class NodeScript(unittest.TestCase):
    def setUp(self):
        directory = Path(self.enterContext(tempfile.TemporaryDirectory()))
        paths = {name: directory / name for name, value in vars(node).items() if isinstance(value, Path)}
        self.enterContext(mock.patch.multiple(node, execute=self.execute, **paths))
        self.enterContext(simulated_time())
        self.commands, self.documents = [], {}

    def execute(self, *command):
        self.commands.append(" ".join(command))
        if command == ("vipward-configure",):
            node.CONFIGURATION.write_text("new")
            return CompletedProcess(command, 1, "secret", "secret\nvipward-configure: no https://host/deb?secret")
        return CompletedProcess(command, 0, json.dumps(self.documents.get(command[1], {})), "")

    def test_it_suits_run_command_and_amazon_linux(self):
        ast.parse(NODE_SCRIPT.read_text(), feature_version=(3, 9))
        self.assertNotIn("{{", NODE_SCRIPT.read_text())
        self.assertLess(len(json.dumps({"error": node.printable("\U0001f600" * 50000)})), 24000)

    def test_a_refused_file_is_restored(self):
        node.CONFIGURATION.write_text("old")
        node.CONFIGURATION.chmod(0o640)
        self.documents["reload"] = {"accepted": False, "problems": ["[state] cannot be changed by a reload"]}
        self.assertIn("'Change a setting'", node.respond("configure", {"sha256": ""})["error"])
        self.assertEqual((node.CONFIGURATION.read_text(), self.commands[-1]), ("old", "vipward reload"))
        self.assertEqual(node.CONFIGURATION.stat().st_mode & 0o777, 0o640)

    def test_an_error_omits_the_output_of_setup_and_signatures(self):
        self.assertEqual(node.respond("configure", {"sha256": ""}), {"error": "no https://host/deb"})

    def test_sync_accepts_no_commands_and_shows_no_lines(self):
        self.documents["sync"] = {"message": "refused", "changes": ["secret"], "command_changes": ["secret"]}
        self.assertNotIn("secret", node.sync())
        self.assertEqual(self.commands, ["vipward sync --yes --json"])

    def test_only_the_unloaded_edits_among_the_conditions_of_wait_count(self) -> None:
        for conditions, problem in (([], None), (["standby"], None), (["standby", "loaded"], "loaded")):
            unmet = [{"condition": name, "message": name} for name in conditions]
            self.documents["wait"] = {"safe": not unmet, "waiting_for": unmet}
            self.assertEqual(node.unloaded_edits(), {"problem": problem})

        for document in ({}, {"safe": False, "waiting_for": [{"condition": "daemon", "message": "-"}]}):
            self.documents["wait"] = document
            self.assertIn("unknown", node.unloaded_edits()["problem"])

    def test_a_node_is_admitted_only_after_its_checks_pass(self):
        for age in (None, 60000, 0):
            check = {"name": "site", "fatal": False, "comparative": True, "passed_ms_ago": age, "reason": None}
            self.documents["status"] = {"node": "lb-b", "standing": "quarantined", "checks": [check]}
            node.respond("adopt_files", {"files": "image", "seconds": 5})
            self.assertEqual("vipward admit lb-b" in self.commands, age == 0)

    def test_only_the_maintenance_of_the_rollout_is_ended(self):
        for standing, is_ended in (("maintenance", False), ("ready", True)):
            self.documents["status"] = {"standing": standing}
            node.pause("witness")
            node.resume(5)
            self.assertEqual("vipward maintenance off" in self.commands, is_ended)
            self.assertFalse(node.PAUSED.exists())

    def test_an_old_master_is_admitted_once_if_its_files_differ(self):
        for standing, is_consistent in (("quarantined", False), ("probation", False), ("probation", True)):
            with self.subTest(standing=standing, is_consistent=is_consistent):
                node.PAUSED.write_text("replacement")
                self.commands.clear()
                common = {"node": "lb-a", "reference": {"digest": "sha256:1", "consistent": is_consistent}}
                statuses = [common | {"standing": name} for name in ("joining", standing, "probation", "ready")]

                with mock.patch.object(node, "daemon_status", side_effect=statuses):
                    node.resume(5)

                admissions = [] if is_consistent else ["vipward admit lb-a"]
                self.assertEqual(self.commands, ["vipward maintenance off", *admissions])

    def test_only_an_urgent_inspection_overtakes_a_change(self) -> None:
        with node.exclusive():
            self.assertIn("error", node.respond("inspect", {"tests_arbiter": False, "is_urgent": False}))
            self.assertIn("result", node.respond("inspect", {"tests_arbiter": False, "is_urgent": True}))
            self.assertIn("result", node.respond("ping", {}))

    def test_only_new_requests_pass_the_probe(self):
        group = {"name": "web", "master": "lb-b", "probe": {"state": "passing", "reason": None}}
        self.documents = {"check": {"admin": {"socket": ""}}, "status": {"standing": "ready", "groups": [group]}}
        for increment, state in ((0, "unknown"), (1, "passing")):
            counts = ([passed, 0] for passed in itertools.count(100, increment))
            with mock.patch.object(node, "probe_counts", side_effect=counts):
                self.assertEqual(node.probe("web", 5)["state"], state)

"""Terraform, on one root module of the run's directory."""

import fcntl
import json
import os
import signal
import subprocess
import sys
from pathlib import Path
from typing import Any

from .console import Reminder, say
from .outcome import Failed, require
from .workspace import MODULE, Workspace

# These could redirect the state, or change what a command does.
IGNORED = ("TF_CLI_ARGS", "TF_DATA_DIR", "TF_VAR_", "TF_WORKSPACE")
STOP_SECONDS = 120
POLL_SECONDS = 5


class Stack:
    def __init__(self, workspace: Workspace, path: str, region: str) -> None:
        self.workspace, self.region = workspace, region
        self.directory = workspace.module / path
        # Exists while a command may have created something that the state lacks.
        self.unfinished = self.directory / "unfinished"

    def apply(self, variables: dict[str, Any]) -> None:
        (self.directory / "terraform.tfvars.json").write_text(json.dumps(variables))
        if not (self.directory / ".terraform/modules").exists():
            self.run("init")
        self.unfinished.touch()
        self.run("apply", "-auto-approve")
        self.unfinished.unlink()

    def roll_out(self, *options: str) -> None:
        self.unfinished.touch()
        code, output = self.execute_program([sys.executable, str(MODULE / "rollout"), "--yes", *options])

        # The state is complete after any other error, so the later layouts can still be deployed.
        if code in (0, 1) and "`terraform apply` failed" not in output:
            self.unfinished.unlink()
        require(code == 0, f"the rollout failed:\n{output[-3000:]}")

    def outputs(self) -> dict[str, Any]:
        return {name: output["value"] for name, output in self.state()["outputs"].items()}

    def state(self) -> Any:
        file = self.directory / "terraform.tfstate"
        return json.loads(file.read_text() or "{}") if file.exists() else {}

    def require_empty_plan(self) -> None:
        code, output = self.execute("plan", "-detailed-exitcode")
        require(
            code != 2,
            f"the plan is not empty:\n{output[output.find('Terraform will perform') :][:3000] if 'Terraform will perform' in output else output[-3000:]}",
        )
        require(code == 0, f"terraform plan failed:\n{errors(output)}")

    def has_resources(self) -> bool:
        return bool(self.state().get("resources"))

    def destroy(self) -> None:
        if self.has_resources():
            self.unfinished.touch()
            self.run("destroy", "-auto-approve")
            self.unfinished.unlink()

    def run(self, command: str, *options: str) -> None:
        code, output = self.execute(command, *options)
        require(code == 0, f"terraform {command} failed:\n{errors(output)}")

    def execute(self, command: str, *options: str) -> tuple[int, str]:
        return self.execute_program(["terraform", command, "-input=false", "-no-color", *options])

    def execute_program(self, command: list[str]) -> tuple[int, str]:
        """The program gets its own session and writes to a file, so neither Ctrl-C nor this process's death cuts it off."""
        environment = {name: value for name, value in os.environ.items() if not name.startswith(IGNORED)}
        environment |= {"AWS_REGION": self.region, "TF_IN_AUTOMATION": "1", "CHECKPOINT_DISABLE": "1"}
        log = self.workspace.work / "terraform.log"
        with log.open("ab") as output, lock_path(self.workspace).open("w") as lock:
            start = output.tell()
            process = subprocess.Popen(
                command, cwd=self.directory, env=environment,
                stdin=subprocess.DEVNULL, stdout=output, stderr=output, start_new_session=True,
                # A POSIX lock survives exec and is not inherited, so it lasts exactly as long as the program.
                pass_fds=[lock.fileno()], preexec_fn=lambda: fcntl.lockf(lock, fcntl.LOCK_EX),
            )  # fmt: skip
            try:
                await_exit(process, log)
            finally:
                stop(process)
        return process.returncode, log.read_bytes()[start:].decode(errors="replace")


def await_exit(process: subprocess.Popen[bytes], log: Path) -> None:
    reminder = Reminder(f"Terraform (see {log})")
    while process.poll() is None:
        try:
            process.wait(POLL_SECONDS)
        except subprocess.TimeoutExpired:
            reminder.print_if_due()


def stop(process: subprocess.Popen[bytes]) -> None:
    if process.poll() is None:
        say("Waiting for Terraform to stop.")
        os.killpg(process.pid, signal.SIGINT)  # As a terminal does, so that a rollout's Terraform stops too.
        try:
            process.wait(STOP_SECONDS)
        except subprocess.TimeoutExpired:
            os.killpg(process.pid, signal.SIGKILL)
            process.wait()


def lock_path(workspace: Workspace) -> Path:
    return workspace.work / "terraform.lock"


def wait_until_idle(workspace: Workspace) -> None:
    """A killed run leaves Terraform running, and it may still be creating resources."""
    with lock_path(workspace).open("w") as lock:
        try:
            fcntl.lockf(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except (BlockingIOError, PermissionError):
            say("Waiting for the run's Terraform process to finish.")
            fcntl.lockf(lock, fcntl.LOCK_EX)


def stacks(workspace: Workspace, region: str) -> list[Stack]:
    """All root modules that the run has used, in the order in which to destroy them."""
    used = sorted(
        workspace.module.glob("*/*/terraform.tfvars.json"), reverse=True
    )  # examples/* before acceptance/root.
    return [Stack(workspace, str(file.parent.relative_to(workspace.module)), region) for file in used]


def errors(output: str) -> str:
    return output[output.index("Error: ") :][:3000] if "Error: " in output else output[-3000:]


def require_version() -> None:
    done = subprocess.run(
        ["terraform", "version", "-json"],
        env=os.environ | {"CHECKPOINT_DISABLE": "1"},
        capture_output=True,
        text=True,
        check=False,
    )
    try:
        version = json.loads(done.stdout)["terraform_version"]
    except (ValueError, KeyError) as error:
        raise Failed(f"`terraform version` failed: {done.stderr.strip()}") from error
    require(
        [int(part) for part in version.split(".")[:2]] >= [1, 11],
        f"The module requires Terraform 1.11 or later, but {version} is installed.",
    )

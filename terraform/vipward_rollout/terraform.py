"""Terraform, in the current directory."""

import contextlib
import json
import subprocess
import sys
import tempfile
from pathlib import Path

from .model import Failure, Json

# The apply of an interrupted rollout may still hold the lock.
OPTIONS = ["-no-color", "-input=false", "-lock-timeout=5m"]


class Terraform:
    def __init__(self, program: str, variables: list[str], directory: Path) -> None:
        """`directory` must be private, because a saved plan contains the state."""
        self.program, self.variables, self.saved_plan = program, variables, str(directory / "plan")

    def state(self) -> Json:
        return self.show()

    def plan(self, replace: str | None = None) -> Json:
        """Saves a plan, and returns it."""
        replacement = [f"-replace={replace}"] if replace else []
        self.run("plan", *OPTIONS, *self.variables, *replacement, f"-out={self.saved_plan}")
        return self.show(self.saved_plan)

    def apply(self) -> None:
        """Applies exactly the last plan. That plan lacks the values of ephemeral variables."""
        self.run("apply", *OPTIONS, *self.variables, self.saved_plan)

    def show(self, *arguments: str) -> Json:
        # Warnings about the CLI's configuration can precede the document.
        lines = self.run("show", "-no-color", "-json", *arguments).split("\n")
        documents = [line for line in lines if line.startswith("{")]
        if not documents:
            raise Failure("`terraform show -json` printed no JSON. If `terraform` is a wrapper, disable the wrapper.")
        return dict(json.loads(documents[0]))

    def run(self, *arguments: str) -> str:
        """Returns the output, which is never printed, because a plan can show the contents of files."""
        # With pipes, killing this program would also kill Terraform before it has saved its state.
        with tempfile.TemporaryFile() as output, tempfile.TemporaryFile() as errors:
            process = subprocess.Popen(
                [self.program, *arguments], stdin=subprocess.DEVNULL, stdout=output, stderr=errors
            )
            try:
                process.wait()
            except KeyboardInterrupt:
                print("Waiting for Terraform to exit.", file=sys.stderr)
                with contextlib.suppress(KeyboardInterrupt):
                    process.wait()
                raise

            output.seek(0)
            errors.seek(0)
            if process.returncode:
                raise Failure(f"`terraform {arguments[0]}` failed:\n{errors.read().decode(errors='replace').strip()}")
            return output.read().decode(errors="replace")

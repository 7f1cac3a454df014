"""Terraform, in the current directory."""

import contextlib
import itertools
import json
import re
import subprocess
import sys
import tempfile
from dataclasses import dataclass
from pathlib import Path

from .model import Failure, Json
from .progress import Progress

# The apply of an interrupted rollout may still hold the lock.
OPTIONS = ["-no-color", "-input=false", "-lock-timeout=5m"]


@dataclass(frozen=True)
class SavedPlan:
    path: str
    document: Json


class Terraform:
    def __init__(self, program: str, variables: list[str], directory: Path, progress: Progress) -> None:
        """`directory` must be private, because a saved plan contains the state."""
        self.program, self.variables, self.directory, self.progress = program, variables, directory, progress
        self.plan_numbers = itertools.count(1)

    def state(self) -> Json:
        return self.read("show", "-no-color", "-json")

    def revision(self) -> str:
        """Identifies the selected state, and changes whenever that state is written. It does not wait for the lock."""
        document = self.read("state", "pull")
        return f"{document.get('lineage')} {document.get('serial')}"

    def plan(self, replaced: list[str]) -> SavedPlan:
        path = str(self.directory / f"plan-{next(self.plan_numbers)}")
        self.run("plan", *OPTIONS, *self.variables, *(f"-replace={address}" for address in replaced), f"-out={path}")
        return SavedPlan(path, self.read("show", "-no-color", "-json", path))

    def apply(self, plan: SavedPlan) -> None:
        """A saved plan lacks the values of ephemeral variables."""
        self.run("apply", *OPTIONS, *self.variables, plan.path)

    def read(self, *arguments: str) -> Json:
        # Warnings about the CLI's configuration can precede the document.
        output = self.run(*arguments)
        start = re.search(r"(?m)^\{", output)
        if not start:
            raise Failure(
                f"`terraform {arguments[0]}` printed no JSON. If `terraform` is a wrapper, disable the wrapper."
            )
        return dict(json.JSONDecoder().raw_decode(output, start.start())[0])

    def run(self, *arguments: str) -> str:
        """Returns the output, which is never printed, because a plan can show the contents of files."""
        # With pipes, killing this program would also kill Terraform before it has saved its state.
        with tempfile.TemporaryFile() as output, tempfile.TemporaryFile() as errors:
            process = subprocess.Popen(
                [self.program, *arguments], stdin=subprocess.DEVNULL, stdout=output, stderr=errors
            )
            try:
                self.progress.await_exit(process)
            except KeyboardInterrupt:
                print("Waiting for Terraform to exit.", file=sys.stderr)
                with contextlib.suppress(KeyboardInterrupt):
                    self.progress.await_exit(process)
                raise

            output.seek(0)
            errors.seek(0)
            if process.returncode:
                raise Failure(f"`terraform {arguments[0]}` failed:\n{errors.read().decode(errors='replace').strip()}")
            return output.read().decode(errors="replace")

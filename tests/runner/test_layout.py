"""Checks that the name of a part leads to the folder of its tests, as tests/README.md describes."""

import re
import subprocess
import unittest
from pathlib import Path

TESTS = Path(__file__).resolve().parents[1]
PARTS = re.findall(r"^part_([\w-]+)\(\)", (TESTS / "runner/parts.sh").read_text(encoding="utf-8"), re.MULTILINE)
# The suites that have no folder in tests/.
OTHER_SUITES = {"core", "simulation", "package", "build", "lints", "unit"}


class Layout(unittest.TestCase):
    def setUp(self) -> None:
        listing = subprocess.run(["git", "ls-files"], cwd=TESTS, capture_output=True, text=True, check=True)
        paths = [Path(line) for line in listing.stdout.splitlines()]
        self.folders = {path.parts[0] for path in paths if len(path.parts) > 1}
        self.loose_files = {path.name for path in paths if len(path.parts) == 1}

    def test_each_part_is_named_after_its_folder(self) -> None:
        suites = self.folders | OTHER_SUITES
        self.assertIn("runner", PARTS)
        self.assertEqual([part for part in PARTS if part.partition("-")[0] not in suites], [])

    def test_each_test_is_in_a_folder(self) -> None:
        self.assertEqual(self.loose_files, {"README.md", "guest", "run"})

    def test_the_readme_names_each_folder(self) -> None:
        readme = (TESTS / "README.md").read_text(encoding="utf-8")
        self.assertEqual([folder for folder in self.folders if f"`{folder}/`" not in readme], [])

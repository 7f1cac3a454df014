"""Tests of the user data that need no machine. package/test boots it under systemd."""

import ast
import base64
import gzip
import json
import re
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path

TEMPLATES = Path(__file__).resolve().parents[2] / "terraform/templates"
# The cluster's `setup`, the node's `setup`, and whether the step succeeds.
SETUPS = {
    "a failure of the cluster's setup is not hidden by the node's": ("false", "true", False),
    "a failure of the node's setup fails the step": ("true", "false # comment", False),
    "both setups share a shell, which continues after an error": ("false; name=a", '[ "$name" = a ]', True),
}


def heredoc(text: str, name: str) -> str:
    return text.partition(f"<<'{name}'\n")[2].partition(f"\n{name}\n")[0]


def render(setup: list[str], environment: dict[str, str]) -> str:
    variables = {"bootstrap": "", "setup": setup, "first_boot": True, "login": False, "tools": False}
    expression = (
        f"base64encode(templatefile({json.dumps(str(TEMPLATES / 'user-data.sh.tftpl'))}, {json.dumps(variables)}))"
    )
    with tempfile.TemporaryDirectory() as empty:
        return base64.b64decode(
            subprocess.check_output(["terraform", "console"], input=expression, cwd=empty, env=environment, text=True)
        ).decode()


def statements(source: str) -> str:
    """The program without its settings, comments, docstrings, annotations and the default value of `check`."""
    tree = ast.parse(
        re.sub(r"(?m)^SETTINGS ?=.*$", "", source), feature_version=(3, 9)
    )  # Amazon Linux 2023 has Python 3.9.
    for node in ast.walk(tree):
        if isinstance(node, ast.Module | ast.ClassDef | ast.FunctionDef) and ast.get_docstring(node):
            node.body[0] = ast.Pass()
        if isinstance(node, ast.FunctionDef):
            node.returns = None
        if isinstance(node, ast.arg):
            node.annotation = None
        if isinstance(node, ast.Call) and ast.unparse(node.func) == "subprocess.run":
            node.keywords = [keyword for keyword in node.keywords if ast.unparse(keyword) != "check=False"]
    return ast.dump(tree)


def faults(rendered: Path, environment: dict[str, str]) -> Iterator[tuple[str, str]]:
    for name, (cluster, node, succeeds) in SETUPS.items():
        step = heredoc(render([cluster, node], environment), "END_OF_VIPWARD_SETUP")
        yield (
            name,
            ""
            if (subprocess.run(["bash", "-c", step], check=False).returncode == 0) == succeeds
            else f"the step is:\n{step}",
        )
    data = (rendered / "minimal/user-data-lb-a").read_bytes()
    compact = heredoc((data if data.startswith(b"#!") else gzip.decompress(data)).decode(), "END_OF_VIPWARD_CONFIGURE")
    same = statements(compact) == statements((TEMPLATES / "vipward-configure.py").read_text())
    yield "the user data omits nothing that vipward-configure executes", "" if same else f"the script is:\n{compact}"

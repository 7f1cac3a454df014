#!/usr/bin/env python3
"""What is said of the Terraform module a second time, made from where it is said first.

tests/terraform/document.py   writes it; `tests/run terraform` fails while it differs.

The tables of requirements, resources, inputs and outputs in the README of the module and of each example come from its *.tf. The keys by which the module finds a
typo in `configuration` come from `vipward schema`; VIPWARD names the binary (target/debug/vipward).
"""

import json
import os
import re
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

REPOSITORY = Path(__file__).resolve().parents[2]
MODULE = REPOSITORY / "terraform"
KEYS = MODULE / "templates/keys.json"
VIPWARD = os.environ.get("VIPWARD", str(REPOSITORY / "target/debug/vipward"))
BEGIN, END = "<!-- made by tests/terraform/document.py -->\n", "<!-- until here -->\n"
RENEW = "run tests/terraform/document.py"


# --- the tables -----------------------------------------------------------------------------------


def blocks(directory: Path, kind: str) -> Iterator[tuple[str, list[str], str]]:
    """File, labels and text of each block of that kind; `terraform fmt` sees to it that a block ends with a brace at the line's beginning."""
    for file in sorted(directory.glob("*.tf")):
        for labels, text in re.findall(rf'^{kind}((?: "[\w-]+")*) {{\n(.*?)^}}', file.read_text(), re.M | re.S):
            yield file.name, re.findall(r'"([\w-]+)"', labels), text


def argument(text: str, name: str) -> str | None:
    """An argument's value as it is written, on one line."""
    found = re.search(rf"^  {name} +=\s*(.*?)(?=^  \w+ +=|^  \w+ {{|^  #|^$|\Z)", text, re.M | re.S)
    return re.sub(r"\s+", " ", re.sub(r"\n\s*(?=\w+ +=)", ", ", found[1].strip())).replace("{, ", "{ ") if found else None


def description(text: str) -> str:
    return (argument(text, "description") or "").strip('"').replace('\\"', '"').replace("|", "\\|")


def table(title: str, columns: list[str], rows: list[list[str]]) -> str:
    lines = [f"### {title}", "", f"| {' | '.join(columns)} |", f"| {' | '.join('---' for _ in columns)} |", *(f"| {' | '.join(row)} |" for row in rows)]
    return "\n".join(lines) + "\n"


def requirements(directory: Path) -> list[list[str]]:
    _, _, text = next(blocks(directory, "terraform"))
    terraform = re.findall(r'required_version = "(.+)"', text)
    providers = re.findall(r'source  = "(.+)"\n\s+version = "(.+)"', text)
    return [["Terraform", f"`{version}`"] for version in terraform] + [[f"provider `{source}`", f"`{version}`"] for source, version in providers]


def resources(directory: Path) -> list[list[str]]:
    """By file: a type with what the module calls each of it."""
    found: dict[str, dict[str, list[str]]] = {}
    for file, (kind, name), _ in blocks(directory, "resource"):
        found.setdefault(file, {}).setdefault(kind, []).append(name)
    return [[f"`{file}`", ", ".join(f"`{kind}` ({', '.join(names)})" for kind, names in kinds.items())] for file, kinds in found.items()]


def inputs(directory: Path) -> list[list[str]]:
    rows = []
    for _, (name,), text in blocks(directory, "variable"):
        default = argument(text, "default")
        rows.append([f"`{name}`", description(text), f"`{argument(text, 'type')}`".replace("|", "\\|"), "**required**" if default is None else f"`{default}`"])
    return rows


def outputs(directory: Path) -> list[list[str]]:
    return [[f"`{name}`", description(text)] for _, (name,), text in blocks(directory, "output")]


def tables(directory: Path) -> str:
    """All that a directory has, as Markdown."""
    parts = [
        table("Requirements", ["Name", "Version"], requirements(directory)),
        table("Resources", ["File", "Resources"], resources(directory)) if resources(directory) else "",
        table("Inputs", ["Name", "Description", "Type", "Default"], inputs(directory)),
        table("Outputs", ["Name", "Description"], outputs(directory)),
    ]
    return "\n".join(part for part in parts if part)


def pages() -> list[Path]:
    """The README of the module, and that of each example."""
    return [MODULE / "README.md", *(path / "README.md" for path in sorted((MODULE / "examples").iterdir()) if path.is_dir())]


def written(page: Path) -> str:
    """A page as it should be."""
    before, _, rest = page.read_text().partition(BEGIN)
    return before + BEGIN + tables(page.parent) + END + rest.partition(END)[2]


# --- the keys -------------------------------------------------------------------------------------


def keys() -> dict[str, list[str]]:
    """Of each table of vipward.toml its keys, by its name with dots. One that takes any key is left out."""
    found: dict[str, list[str]] = {}

    def collect(schema: dict[str, Any], path: list[str]) -> None:
        properties = schema.get("items", schema).get("properties", {})
        if path and properties:
            found[".".join(path)] = sorted(properties)
        for name, below in properties.items():
            collect(below, [*path, name])

    collect(json.loads(subprocess.run([VIPWARD, "schema"], capture_output=True, text=True, check=True).stdout), [])
    return found


def missing() -> list[str]:
    """Those of the schema that the module would refuse."""
    known = json.loads(KEYS.read_text())
    return [f"{table}.{key}" for table, names in keys().items() for key in names if key not in known.get(table, [])]


def faults() -> Iterator[tuple[str, str]]:
    """What is compared, and what to do where it differs."""
    for page in pages():
        there = page.exists() and BEGIN in page.read_text()
        yield f"{page.relative_to(REPOSITORY)} has the tables of its module", "" if there and written(page) == page.read_text() else f"it differs: {RENEW}"
    refused = missing()
    yield "the module knows every key of vipward.toml", f"it would refuse {', '.join(refused)}: {RENEW}" if refused else ""


def main() -> None:
    for page in pages():
        page.write_text(written(page))
    KEYS.write_text(json.dumps(keys(), indent=2) + "\n")


if __name__ == "__main__":
    main()

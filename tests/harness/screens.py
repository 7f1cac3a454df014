"""Compares a command's output with the output that a guide shows."""

import re

from .waiting import require


def require_lines(expected: str, screen: str) -> None:
    """The screen must have the guide's lines, except for IDs, addresses, numbers and omissions."""

    def generalize(text: str) -> str:
        text = re.sub(r"\x1b\[[0-9;]*m", "", text)
        return " ".join(re.sub(r"\b(i|vpc|sg|eni|eipalloc|vipward)-[0-9a-f]+\b|\d[\d.:TZ-]*", "#", text).split())

    for line in expected.splitlines():
        require(line == "..." or generalize(line) in generalize(screen), f"the guide has {line!r}, but not:\n{screen}")

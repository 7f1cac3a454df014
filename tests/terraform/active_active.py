"""Compares the example `active-active` with config/active-active.toml, which a unit test compares with `init`."""

import tomllib
from pathlib import Path
from typing import Any

REFERENCE = Path(__file__).resolve().parents[2] / "config/active-active.toml"
# The reference's public IPs, and the ones that examples.tftest.hcl gives the example.
PUBLIC_IPS = {"203.0.113.1": "198.51.100.4", "203.0.113.2": "198.51.100.5"}
GROUP_NAMES = {"web-1": "one", "web-2": "two"}


def settings(text: str) -> dict[str, Any]:
    """A configuration without the names and IDs that differ between clusters."""
    tables = tomllib.loads(text)
    for key in ("cluster", "node", "nodes", "security", "cloud"):
        tables.pop(key, None)

    for group in tables["groups"]:
        for address in group["addresses"]:
            del address["allocation_id"]

    # Without a site name, `init` writes the VIP, which the example cannot know before the module has allocated it.
    for check in tables["checks"]:
        if check.get("comparative"):
            check["http"].pop("host", None)
    return tables


def differences(configuration: str) -> str:
    """One line for each table that differs from the reference."""
    reference = REFERENCE.read_text()
    for old, new in (PUBLIC_IPS | GROUP_NAMES).items():
        reference = reference.replace(old, new)

    actual, expected = settings(configuration), settings(reference)
    different = [key for key in actual | expected if actual.get(key) != expected.get(key)]
    return "\n".join(f"{key}: {actual.get(key)} instead of {expected.get(key)}" for key in different)

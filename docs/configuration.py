#!/usr/bin/env python3
"""Generates the tables of docs/reference/configuration.md from the output of `vipward schema`.

    docs/configuration.py            writes them into the page
    docs/configuration.py --check    reports differences without writing, and exits with 1 if there are any

VIPWARD names the binary (target/debug/vipward). Each table is between two markers; the rest of the page is written
by hand. Descriptions, defaults and bounds come from crates/config/src/raw: change them there, build, and run this.
"""

import json
import os
import re
import subprocess
import sys
import textwrap
from collections.abc import Iterator
from pathlib import Path
from typing import Any

REPOSITORY = Path(__file__).resolve().parents[1]
VIPWARD = os.environ.get("VIPWARD", str(REPOSITORY / "target/debug/vipward"))
PAGE = REPOSITORY / "docs/reference/configuration.md"
RENEW = "docs/configuration.py"
TABLE = re.compile(r"(<!-- ([\w-]+): made from the schema by `[^`]+` -->\n)(.*?)(<!-- end of \2 -->\n)", re.DOTALL)

Schema = dict[str, Any]

# The type name to show for each `x-kind`.
KINDS = {
    "name": "name",
    "path": "path",
    "url": "URL",
    "socket": "`IP:port`",
    "admin-listen": "`IP:port` or `self:port`",
    "ip": "IP address",
    "duration": "duration",
    "grace": "`\"auto\"` or duration",
    "interval": "`\"auto\"` or duration",
    "size": "size",
    "instance-id": "`i-…`",
    "interface-id": "`eni-…`",
    "allocation-id": "`eipalloc-…`, `eip-…`",
    "route-table-id": "`rtb-…`, `vtb-…`",
    "destination": "prefix or `pl-…`",
    "word": "ID",
    "share": "percentage",
    "window": "time window",
    "status-page": "URL or `unix:PATH`",
}


# What the keys of a map are, by the type of its values.
BY = {"integer": "node", "string": "node", "array": "fault"}

# The note that follows a key's description, for each `x-change`.
CHANGES = {
    "reload": "",
    "restart": " **Requires restart.**",
    "reload; the node itself: restart": " **Requires restart** of that node.",
    "reload; the first group: restart": " **Requires restart** for the first group.",
}


class Unknown(Exception):
    """The schema has a construct that this script cannot render."""


def bounds(least: object, most: object) -> str:
    if least is None:
        return "" if most is None else f"up to {most}"
    return f"from {least}" if most is None else f"{least} to {most}"


def value(schema: Schema) -> tuple[str, str]:
    """A key's type and bounds."""
    if "oneOf" in schema:
        return ", ".join(f"`{json.dumps(one['const'])}`" for one in schema["oneOf"]), ""
    if "anyOf" in schema and [one["type"] for one in schema["anyOf"]] == ["array", "string"]:
        return "command", ""
    if "anyOf" in schema and [one["type"] for one in schema["anyOf"]] == ["string", "object"]:
        return "URL or [request](#http-requests)", ""
    if "anyOf" in schema and [one["type"] for one in schema["anyOf"]] == ["object", "string"]:
        return "table or `\"off\"`", ""
    if "anyOf" in schema and [one["type"] for one in schema["anyOf"]] == ["integer", "string"]:
        return "code", ""
    kind = schema.get("type")
    if kind == "boolean":
        return "boolean", ""
    if kind == "integer":
        return "integer", bounds(schema.get("minimum"), schema.get("maximum"))
    if kind == "string":
        if "x-kind" in schema:
            return KINDS[schema["x-kind"]], bounds(schema.get("x-minimum"), schema.get("x-maximum"))
        characters = bounds(schema.get("minLength"), schema.get("maxLength"))
        return "string", f"{characters} characters" if "maxLength" in schema else ""
    if kind == "array":
        return listed(schema), ""
    if kind == "object" and "properties" in schema:
        return "table", ""
    if kind == "object":
        noun, within = value(schema["additionalProperties"])
        return f"{noun} by {BY.get(schema['additionalProperties'].get('type'), 'signal')}", within
    raise Unknown(f"no type name for {json.dumps(schema)}")


def listed(schema: Schema) -> str:
    if "oneOf" in schema["items"]:
        noun = "table"
    elif "x-item-kind" in schema:
        noun = KINDS[schema["x-item-kind"]]
    else:
        noun, _ = value(schema["items"])
    most = schema.get("maxItems")
    many = noun if noun.endswith("`") else f"{noun}s"
    return f"list of {many}" if most is None else f"list of up to {most} {many}"


def meaning(schema: Schema) -> str:
    """The description on one line, followed by those of the allowed values."""
    text = schema.get("description", "")
    if not text:
        raise Unknown(f"no description in {json.dumps(schema)}")
    choices = [f"`{one['const']}`: {one['description']}" for one in schema.get("oneOf", [])]
    return re.sub(r"\s+", " ", " ".join([text, *choices])).replace("|", r"\|")


def paragraph(text: str) -> str:
    return textwrap.fill(text, 120, break_on_hyphens=False) + "\n\n"


class Tables:
    """Every table of the page, by the name in its markers."""

    def __init__(self, schema: Schema) -> None:
        self.made: dict[str, str] = {}
        sections = {name: it for name, it in schema["properties"].items() if "properties" in it.get("items", it)}
        plain = {name: it for name, it in schema["properties"].items() if name not in sections}
        self.made["file"] = self.table({**schema, "properties": plain}, None)
        for name, section in sections.items():
            required = " Required." if name in schema["required"] else ""
            most = f" At most {section['maxItems']}." if "maxItems" in section else ""
            change = section.get("x-change")
            table = self.table(section.get("items", section), change)
            self.made[name] = paragraph(meaning(section) + required + most + CHANGES[change or "reload"]) + table
        addresses = schema["properties"]["groups"]["items"]["properties"]["addresses"]
        for one in addresses["items"]["oneOf"]:
            keys = {name: it for name, it in one["properties"].items() if name != "kind"}
            table = self.table({**one, "properties": keys}, addresses["x-change"])
            self.made[one["properties"]["kind"]["const"]] = paragraph(meaning(one)) + table
        request = schema["properties"]["checks"]["items"]["properties"]["http"]["anyOf"][1]
        self.made["request"] = self.table(request, "reload").replace("string by node", "string by name")
        service = schema["properties"]["lvs"]["properties"]["services"]["items"]
        self.made["lvs-service"] = self.table(service, "reload")
        for name in ("servers", "checks"):
            self.made[f"lvs-{name}"] = self.table(service["properties"][name]["items"], "reload")

    def table(self, schema: Schema, inherited: str | None) -> str:
        head = "| Key | Type | Default | Description |\n| --- | --- | --- | --- |\n"
        return head + "".join(self.rows("", schema, inherited))

    def rows(self, prefix: str, schema: Schema, inherited: str | None) -> Iterator[str]:
        required = schema.get("required", [])
        # The identifying key comes first, then the required keys.
        order = sorted(
            schema["properties"], key=lambda name: (name not in ("name", "kind"), name not in required, name)
        )
        for name in order:
            key = schema["properties"][name]
            default = "required" if name in required else f"`{json.dumps(key['default'])}`" if "default" in key else ""
            takes = ", ".join(filter(None, value(key)))
            change = key.get("x-change", inherited)
            if change not in CHANGES:
                raise Unknown(f"{prefix}{name} needs an x-change that says whether a reload applies it")
            # A note on the enclosing table is not repeated.
            note = "" if change == inherited else CHANGES[change]
            yield f"| `{prefix}{name}` | {takes} | {default} | {meaning(key)}{note} |\n"
            if "properties" in key:
                yield from self.rows(f"{prefix}{name}.", key, change)


def differences(page: str, made: dict[str, str]) -> Iterator[str]:
    found = {name: table for _, name, table, _ in TABLE.findall(page)}
    for name in sorted(found.keys() | made.keys()):
        if name not in found:
            yield f"{name}: the page has no markers for this table; write them by hand"
        elif name not in made:
            yield f"{name}: the schema no longer has this table; remove it from the page"
        elif found[name] != made[name]:
            known = found[name].splitlines()
            missing = next((line for line in made[name].splitlines() if line not in known), "the page has extra lines")
            yield f"{name}: differs from the schema; run {RENEW}: {missing}"


def main() -> int:
    if sys.argv[1:] not in ([], ["--check"]):
        print(__doc__, file=sys.stderr)
        return 2
    printed = subprocess.run([VIPWARD, "schema"], capture_output=True, text=True, check=True).stdout
    try:
        made = Tables(json.loads(printed)).made
    except Unknown as problem:
        print(f"{RENEW}: {problem}")
        return 1
    page = PAGE.read_text(encoding="utf-8")
    if not sys.argv[1:]:
        page = TABLE.sub(lambda it: it[1] + made.get(it[2], it[3]) + it[4], page)
        PAGE.write_text(page, encoding="utf-8")
    faults = list(differences(page, made))
    print("".join(f"{fault}\n" for fault in faults), end="")
    return 1 if faults else 0


if __name__ == "__main__":
    sys.exit(main())

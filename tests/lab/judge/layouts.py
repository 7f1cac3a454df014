"""Which addresses each node's file had in which group, where a scenario changes that while the cluster runs."""

import math
from dataclasses import dataclass
from typing import Any


@dataclass(frozen=True)
class Layout:
    """One version of one node's file."""

    # The daemon may have used it from when it was written until its successor was seen to be applied.
    since: float
    until: float
    # By group name.
    addresses: dict[str, tuple[str, ...]]

    def has(self, group: str, address: str) -> bool:
        return address in self.addresses.get(group, ())


class Layouts:
    """The versions of every node's file, oldest first. Without changes, each node has one."""

    def __init__(self, nodes: list[str], initial: list[dict[str, Any]], changes: list[dict[str, Any]]) -> None:
        self.of: dict[str, list[Layout]] = {}
        for node in nodes:
            own = [change for change in changes if change["node"] == node]
            begins = [-math.inf, *(float(change["written"]) for change in own)]
            ends = [*(float(change["applied"]) for change in own), math.inf]
            versions = [initial, *(change["groups"] for change in own)]
            self.of[node] = [
                Layout(since, until, {group["name"]: tuple(group["addresses"]) for group in groups})
                for since, until, groups in zip(begins, ends, versions)
            ]

    def between(self, node: str, since: float, until: float) -> list[Layout]:
        """The versions that the node may have used in that time."""
        return [layout for layout in self.of[node] if layout.since <= until and since <= layout.until]

    # EXEMPTION: I3, I6, I7. The lab checks stability (I6) only for addresses whose configuration does not change during
    # the scenario. For an added address, the checker's time limits start when it is added. If an address is removed and
    # added again, the lab allows an additional claim for it. Reason: Adding an address requires a claim.
    def always(self, group: str, address: str) -> bool:
        """Whether no change concerned the address."""
        return all(layout.has(group, address) for layouts in self.of.values() for layout in layouts)

    def at_end(self) -> list[Layout]:
        return [layouts[-1] for layouts in self.of.values()]

    def added_at(self, node: str, group: str, address: str, before: float) -> float:
        """When the node's file last gained the address in that group; minus infinity if that was never a change."""
        layouts = self.of[node]
        gains = [
            new.since
            for old, new in zip(layouts, layouts[1:])
            if new.has(group, address) and not old.has(group, address)
        ]
        return max((at for at in gains if at <= before), default=-math.inf)

"""The cluster as Terraform defines it, and as the rollout observes it."""

from dataclasses import dataclass
from typing import Any, Literal

Json = dict[str, Any]
# The source of a new load balancer's files.
Files = Literal["image", "master"]
# Why a rollout puts a node in maintenance: for the witness's replacement, for its own, or because it is faulty.
Pause = Literal["witness", "replacement", "fault"]


class Failure(Exception):
    """Ends the rollout. The message is for the operator."""


class Unreachable(Failure):
    """Run Command returned no result from a node."""


@dataclass(frozen=True)
class Node:
    name: str
    is_witness: bool
    interface_id: str
    # None for an existing instance, which the module does not manage.
    template_id: str | None
    template_version: int | None
    is_self_healing: bool


@dataclass(frozen=True)
class Group:
    name: str
    # The highest priority is first.
    candidates: tuple[str, ...]
    has_probe: bool
    preempts: bool


@dataclass(frozen=True)
class Cluster:
    name: str
    # The module's address, which is empty for the root module.
    module: str
    region: str
    nodes: dict[str, Node]
    groups: list[Group]
    configuration_sha256: str
    # The checksums of the packages that a node may have, one for each architecture.
    packages: list[str]
    # The results of `node.layout` and `node.arbiter`.
    layout: str
    arbiter: str | None
    pulls: bool
    # The parameter in which the module has stored the cluster key. None if the operator provides it.
    key_parameter: str | None

    @property
    def balancers(self) -> list[str]:
        return [name for name, node in self.nodes.items() if not node.is_witness]

    def address(self, resource: str, node: str) -> str:
        return f'{self.module}.{resource}["{node}"]'.removeprefix(".")

    def instance_address(self, node: str) -> str:
        return self.address("aws_instance.node", node)


@dataclass(frozen=True)
class Change:
    """A resource that a Terraform plan changes."""

    address: str
    module: str
    type: str
    actions: tuple[str, ...]
    is_tainted: bool = False

    def __str__(self) -> str:
        return f"{' and '.join(self.actions)} {self.address}"


@dataclass(frozen=True)
class Instance:
    id: str
    state: str
    # Whether the launch template has changed since the launch.
    is_outdated: bool
    # Whether the instance is so new that its agent may not have registered yet.
    is_recent: bool
    launched_at: float


@dataclass(frozen=True)
class GroupStatus:
    master: str | None
    term: int
    served_by: str | None
    probe: str | None
    arbiter_problem: str | None


@dataclass(frozen=True)
class Status:
    """An extract from `vipward status --json`."""

    standing: str
    votes: bool
    has_drifted: bool
    # A failing fatal check or preflight, or a comparative check that only the master passes.
    defect: str | None
    reachable_peers: list[str]
    groups: dict[str, GroupStatus]
    # The number of connections that this master forwards to each standby, and the longest remaining drain time.
    drains: dict[str, int]
    drain_seconds: int
    # For each peer, a check or certificate that fails there but not on this node, as the predicate of a sentence.
    own_failures: dict[str, str]


@dataclass(frozen=True)
class Report:
    """The result of `node.inspect`."""

    configuration_sha256: str | None
    # The beginning of the checksum of the package that `vipward-configure` has installed.
    package: str | None
    layout: str | None
    arbiter: str | None
    is_booting: bool
    # Whether the node has never been eligible to become master.
    is_new: bool
    # None unless a rollout has put the node in maintenance.
    pause: Pause | None
    # None if the daemon is not running.
    status: Status | None

    @staticmethod
    def parse(document: Json) -> "Report":
        if status := document["status"]:
            groups = {name: GroupStatus(**group) for name, group in status["groups"].items()}
            status = Status(**status | {"groups": groups})
        return Report(**document | {"status": status})


@dataclass(frozen=True)
class Observation:
    """A node is missing from `instances` if it has none, and from `reports` if Run Command cannot reach it."""

    instances: dict[str, Instance]
    reports: dict[str, Report]

    @property
    def statuses(self) -> dict[str, Status]:
        return {name: report.status for name, report in self.reports.items() if report.status}

    def views(self, group: Group) -> list[GroupStatus]:
        return [status.groups[group.name] for status in self.statuses.values() if group.name in status.groups]

    def master(self, group: Group) -> str | None:
        """The nodes report at different times, so the latest election counts."""
        views = self.views(group)
        return max(views, key=lambda view: (view.term, view.master is not None)).master if views else None

    def paused(self, reason: Pause) -> list[str]:
        return [name for name, report in self.reports.items() if report.pause == reason]

    def peers_that_reach(self, node: str) -> list[str]:
        return [name for name, status in self.statuses.items() if node in status.reachable_peers]

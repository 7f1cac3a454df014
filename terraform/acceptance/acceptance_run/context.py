"""What a step is, and what it works with."""

import contextlib
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import Any

from .aws import TAG, Aws
from .cluster import Cluster
from .ssh import Ssh
from .terraform import Stack
from .workspace import Identity, Workspace


@dataclass
class Settings:
    switchovers: int
    soak_hours: float
    timeout: float


class Context:
    ssh: Ssh
    cluster: Cluster

    def __init__(
        self, aws: Aws, workspace: Workspace, identity: Identity, variables: dict[str, Any], settings: Settings
    ) -> None:
        self.aws, self.workspace, self.identity, self.variables, self.settings = (
            aws,
            workspace,
            identity,
            variables,
            settings,
        )
        self.root = Stack(workspace, "acceptance/root", identity.region)
        self.outputs: dict[str, Any] = {}
        # The current step's observations. They are reported even if it fails.
        self.observed: dict[str, Any] = {}
        self.layout: str | None = None

    def deploy(self, layout: str | None) -> None:
        """Replaces the cluster. The old one goes first, because two would exceed the default Elastic IP quota."""
        if layout and self.layout:
            self.deploy(None)
        if self.outputs and layout == self.layout and not self.root.unfinished.exists():
            return
        self.layout = layout or self.layout
        self.root.apply(self.variables | {"layout": layout})
        self.layout = layout
        self.read_outputs()

    def read_outputs(self) -> None:
        self.outputs = self.root.outputs()
        if not hasattr(self, "ssh"):
            self.ssh = Ssh(self.workspace, self.outputs["probe"]["public_ip"])
        if self.layout:
            self.cluster = Cluster(self.aws, self.ssh, self.outputs["cluster"], self.settings.timeout)

    def tags(self, kind: str) -> list[dict[str, Any]]:
        """The `TagSpecifications` with which the clean-up finds a step's own resource."""
        return [{"ResourceType": kind, "Tags": [{"Key": TAG, "Value": self.identity.run}]}]

    @contextlib.contextmanager
    def elastic_ip(self) -> Iterator[dict[str, str]]:
        """Allocates an Elastic IP for one step."""
        ec2 = self.aws["ec2"]
        address = ec2.allocate_address(Domain="vpc", TagSpecifications=self.tags("elastic-ip"))
        try:
            yield address
        finally:
            # A move may have changed the association's ID.
            (found,) = ec2.describe_addresses(AllocationIds=[address["AllocationId"]])["Addresses"]
            if found.get("AssociationId"):
                ec2.disassociate_address(AssociationId=found["AssociationId"])
            ec2.release_address(AllocationId=address["AllocationId"])

    def close(self) -> None:
        if hasattr(self, "ssh"):
            self.ssh.close()


@dataclass(frozen=True)
class Step:
    name: str
    # A key of local.layouts in root/cluster.tf, or None if the step needs only the VPC and the probe.
    layout: str | None
    # Returns if the step passed. Raises `Failed` or `NotRun` otherwise.
    run: Callable[[Context], None]
    requirement: str
    # The expected duration on AWS, for the cost estimate.
    minutes: float = 2
    # "deploys" and "always" are selected with any other step of their layout. "optional" must be selected by name.
    selection: str = "default"
    elastic_ips: int = 4

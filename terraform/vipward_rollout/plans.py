"""Makes Terraform's plans for the replacements, and keeps them within what the user has approved."""

from dataclasses import dataclass

from . import decisions, state
from .model import Change, Cluster, Instance
from .progress import Progress
from .terraform import SavedPlan, Terraform


@dataclass(frozen=True)
class Replacement:
    # None for a self-healing node, whose instance Auto Scaling launches.
    plan: SavedPlan | None
    # The revision of Terraform's state for which the checks hold.
    revision: str


class Plans:
    def __init__(self, terraform: Terraform, cluster: Cluster, progress: Progress) -> None:
        self.terraform, self.cluster, self.progress = terraform, cluster, progress
        # The changes, other than to the instances, that the user sees before the rollout starts.
        self.followers: list[Change] = []

    def preview(self, nodes: list[str]) -> None:
        if launched := [node for node in nodes if not self.cluster.nodes[node].is_self_healing]:
            self.progress.begin("Checking which resources follow the instances.")
            changes = state.planned_changes(self.plan(launched).document)
            self.followers = decisions.followers(self.cluster, changes, launched)

    def prepare(self, node: str, inspected: Instance | None) -> Replacement:
        self.progress.announce(node, "checking that Terraform's plan is still empty")
        revision = self.terraform.revision()
        document = self.plan([]).document
        decisions.require_empty_plan(self.cluster, state.planned_changes(document), node)
        decisions.require_same_instance(node, inspected, state.instance_id(document["prior_state"], self.cluster, node))
        if self.cluster.nodes[node].is_self_healing:
            return Replacement(None, revision)

        self.progress.announce(node, f"terraform plan -replace='{self.cluster.instance_address(node)}'")
        plan = self.plan([node])
        decisions.require_approved(self.cluster, state.planned_changes(plan.document), node, self.followers)
        return Replacement(plan, revision)

    def require_current(self, replacement: Replacement) -> None:
        """Terraform refuses a stale plan too, but only after the rollout has terminated the instance."""
        decisions.require_same_revision(replacement.revision, self.terraform.revision())

    def plan(self, replaced: list[str]) -> SavedPlan:
        plan = self.terraform.plan([self.cluster.instance_address(node) for node in replaced])
        found = state.find_cluster(plan.document.get("prior_state", {}), self.cluster.module)
        decisions.require_same_cluster(self.cluster, found)
        return plan

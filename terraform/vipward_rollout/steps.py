"""Carries out the steps of a plan. Each step observes the cluster again, and is safe to repeat."""

import contextlib
from collections.abc import Callable, Iterator

from . import decisions, state
from .decisions import Action, Step
from .model import Cluster, Failure, Files, Group, Instance, Observation
from .nodes import Nodes, announce, attempts
from .terraform import Terraform

# The time that a voter has to return, for example from its voting delay, before a replacement is refused.
SETTLING_SECONDS = 30
REPAIR_ADVICE = "To repair the cluster, revert or fix the change, apply, and run this command again."


class SiteFailure(Failure):
    """The probe has shown that a new master does not serve the site."""


@contextlib.contextmanager
def recovering(failure: Failure) -> Iterator[None]:
    """Raises `failure` after the recovery, together with any error of the recovery itself."""
    try:
        yield
    except Failure as second:
        raise Failure(f"{failure}\nThe recovery failed too, so check `sudo vipward status`. {second}") from second
    raise Failure(f"{failure}\n{REPAIR_ADVICE}") from failure


class Rollout:
    def __init__(self, cluster: Cluster, nodes: Nodes, terraform: Terraform, files: Files | None) -> None:
        self.cluster, self.nodes, self.terraform, self.files = cluster, nodes, terraform, files

    def take(self, step: Step) -> None:
        match step.action:
            case Action.UPDATE:
                self.configure(step.node)
                self.nodes.wait(step.node)
            case Action.CONFIGURE:
                self.configure(step.node)
                self.nodes.run(step.node, "await_checks", seconds=self.nodes.timeout)
            case Action.WAIT:
                self.nodes.wait(step.node)
            case Action.REPLACE:
                self.replace(step.node)
            case Action.JOIN:
                self.join(step.node)

    def configure(self, node: str) -> None:
        self.nodes.run(node, "configure", sha256=self.cluster.configuration_sha256)

    def observe_others(self, node: str) -> Observation:
        return self.nodes.observe(self.cluster.nodes.keys() - {node}, tests_arbiter=bool(self.cluster.arbiter))

    # --- the old instance -------------------------------------------------------------------------

    def replace(self, node: str) -> None:
        former = self.nodes.instances.get(node)
        is_self_healing = self.cluster.nodes[node].is_self_healing
        is_in_state = not is_self_healing and self.plan(node)

        try:
            if former:
                self.retire(node)
            # An instance is also missing from the state if Terraform was killed during its launch.
            if former and not is_in_state:
                announce(node, f"terminating {former.id}")
                self.nodes.aws.terminate(former.id)
            if not is_self_healing:
                announce(node, "terraform apply")
                self.terraform.apply()
        except Failure as failure:
            if self.cluster.nodes[node].is_witness:
                with recovering(failure):
                    self.resume_standby()
            raise Failure(f"{failure}\nUntil the rollout is complete, the cluster may have no standby.") from failure

        self.join(node, former)

    def plan(self, node: str) -> bool:
        """Saves the plan that replaces the node. Returns whether that plan terminates an instance."""
        address = self.cluster.address("aws_instance.node", node)
        announce(node, f"terraform plan -replace='{address}'")
        changes = state.planned_changes(self.terraform.plan(address))
        decisions.require_only_replacement(self.cluster, changes, node)

        for change in changes:
            if change.module != self.cluster.module:
                announce(node, f"the apply will also {' and '.join(change.actions)} {change.address}")
        return any(change.address == address and "delete" in change.actions for change in changes)

    def retire(self, node: str) -> None:
        """Returns once the node has no clients, and the cluster does not depend on it."""
        seen = self.require_none(node, decisions.missing_voters)

        if self.cluster.nodes[node].is_witness:
            if standby := decisions.standby_to_pause(self.cluster, seen, node):
                announce(standby, "vipward maintenance on, until the witness is back")
                self.nodes.run(standby, "pause")
        elif seen.peers_that_reach(node):
            is_master = decisions.mastered_groups(self.cluster, seen, node)
            if is_master or not decisions.problem(self.nodes.observe([node]), node):
                self.promote_successors(node, seen)
            self.begin_maintenance(node, seen)
            self.drain(node)

        self.require_none(node, decisions.termination_obstacles)

    def require_none(self, node: str, obstacles: Callable[[Cluster, Observation, str], list[str]]) -> Observation:
        for _ in attempts(min(SETTLING_SECONDS, self.nodes.timeout)):
            seen = self.observe_others(node)
            if not (reasons := obstacles(self.cluster, seen, node)):
                return seen
        raise Failure(
            "\n  ".join([f"it is not safe to terminate {node}. Fix this, and run the command again:", *reasons])
        )

    def begin_maintenance(self, node: str, seen: Observation) -> None:
        """A peer sends the command, because a faulty image may run vipward without an SSM Agent."""
        if peers := seen.peers_that_reach(node):
            announce(node, "vipward maintenance on")
            self.nodes.run(peers[0], "begin_maintenance", target=node)

    def drain(self, node: str) -> None:
        def draining() -> list[tuple[int, int]]:
            statuses = self.nodes.observe(set(self.cluster.balancers) - {node}).statuses.values()
            return [(status.drains[node], status.drain_seconds) for status in statuses if node in status.drains]

        if drains := draining():
            counts, seconds = zip(*drains)
            announce(node, f"draining {sum(counts)} connections, for up to {max(seconds)} s")
            if all(draining() for _ in attempts(max(seconds) + self.nodes.timeout)):
                raise Failure(f"{node} still serves connections after its drain time; see `sudo vipward status`.")

    # --- the new master ---------------------------------------------------------------------------

    def promote_successors(self, node: str, seen: Observation) -> None:
        """Lets new nodes serve the groups while `node` can still take them back."""
        successors = decisions.successors(self.cluster, seen, node)
        has_switched = False
        try:
            for group, successor in successors.items():
                if seen.master(group) == node:
                    has_switched = True
                    self.switch_over(group, successor, force=self.files == "image")
                if group.has_probe:
                    self.require_probe(group, successor)
            for successor in sorted(set(successors.values())):
                self.nodes.wait(successor)
        except Failure as failure:
            # A master that this run did not choose is only deposed on evidence against it.
            if not has_switched and not isinstance(failure, SiteFailure):
                raise
            with recovering(failure):
                for group in successors:
                    self.switch_over(group, node, force=True)
                for successor in sorted(set(successors.values())):
                    self.begin_maintenance(successor, self.nodes.observe([node]))

    def switch_over(self, group: Group, to: str, *, force: bool) -> None:
        announce(to, f"vipward switchover {group.name} --to {to}" + (" --force" if force else ""))
        self.nodes.run(to, "switch_over", group=group.name, to=to, force=force)

    def require_probe(self, group: Group, master: str) -> None:
        # A load balancer may be unable to probe, for example if it is an LVS director.
        observers = sorted(self.cluster.nodes.keys() - {master}, key=lambda name: (name in group.candidates, name))
        reasons = []
        for observer in observers:
            announce(observer, f"probing the VIP of group {group.name}")
            result = self.nodes.run(observer, "probe", group=group.name, seconds=self.nodes.timeout)

            if result["state"] == "failing":
                raise SiteFailure(f"the probe of group {group.name} fails with {master} as master: {result['reason']}")
            if result["master"] != master:
                hint = " If that was a failback, raise `preempt_delay`." if group.preempts else ""
                raise Failure(f"{master} has lost group {group.name} before the probe could test it.{hint}")
            if result["state"] == "passing":
                return
            reasons.append(f"{observer}: {result['reason']}")
        raise Failure("\n  ".join([f"no node can probe the VIP of group {group.name}:", *reasons]))

    # --- the new instance -------------------------------------------------------------------------

    def join(self, node: str, former: Instance | None = None) -> None:
        is_witness = self.cluster.nodes[node].is_witness
        try:
            self.nodes.await_boot(node, former)
            self.nodes.run(node, "adopt_files", files=self.files, seconds=self.nodes.timeout)
            if is_witness:
                self.resume_standby()
            self.nodes.wait(node)
        except Failure as failure:
            with recovering(failure):
                if is_witness:
                    self.resume_standby()
                elif not decisions.is_site_failing_elsewhere(self.cluster, seen := self.observe_others(node), node):
                    self.begin_maintenance(node, seen)

    def resume_standby(self) -> None:
        for name, report in self.nodes.observe(self.cluster.balancers).reports.items():
            if report.is_paused:
                announce(name, "vipward maintenance off")
                self.nodes.run(name, "resume")

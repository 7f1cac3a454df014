"""Carries out the steps of a plan. Each step is safe to repeat."""

import contextlib
from collections.abc import Callable, Iterator

from . import decisions
from .decisions import Action, Step
from .maintenance import Maintenance
from .model import Cluster, Failure, Files, Group, Instance, Observation, Unreachable
from .nodes import Nodes
from .plans import Plans

# The time that a voter has to return, for example from its voting delay, before a replacement is refused.
SETTLING_SECONDS = 30
REPAIR_ADVICE = "Fix the cause, or revert the change and apply. Then run this command again."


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
    def __init__(
        self, cluster: Cluster, nodes: Nodes, maintenance: Maintenance, plans: Plans, files: Files | None
    ) -> None:
        self.cluster, self.nodes, self.maintenance, self.plans = cluster, nodes, maintenance, plans
        self.files, self.progress = files, nodes.progress

    def carry_out(self, steps: list[Step], planned_from: Observation) -> None:
        ranks = {name: decisions.master_rank(self.cluster, planned_from, name) for name in self.cluster.nodes}
        remaining = list(steps)
        while remaining:
            step = remaining[0]
            # Masters are last, even if a group has moved since the plan was made.
            if step.action in (Action.UPDATE, Action.CONFIGURE) and step.node in self.cluster.balancers:
                rank = decisions.master_rank(self.cluster, self.nodes.observe([step.node]), step.node)
                if rank > ranks[step.node]:
                    ranks[step.node], remaining = rank, decisions.postponed(remaining)
                    continue

            del remaining[0]
            self.progress.begin(f"[{len(steps) - len(remaining)}/{len(steps)}] {step.node}: {step.action.value}")
            self.take(step, planned_from)

    def take(self, step: Step, planned_from: Observation) -> None:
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
                self.replace(step.node, planned_from.instances.get(step.node))
            case Action.JOIN:
                self.join(step.node)
            case Action.RESTORE:
                self.restore(step.node)

    def configure(self, node: str) -> None:
        self.nodes.run(node, "configure", sha256=self.cluster.configuration_sha256)

    def observe_others(self, node: str) -> Observation:
        return self.nodes.observe(self.cluster.nodes.keys() - {node}, tests_arbiter=bool(self.cluster.arbiter))

    # --- the old instance -------------------------------------------------------------------------

    def replace(self, node: str, former: Instance | None) -> None:
        """`former` is the instance that the user saw in the plan."""
        try:
            replacement = self.plans.prepare(node, former)
            self.nodes.find_instances()
            decisions.require_attached(node, former, self.nodes.instances.get(node))
            if former:
                self.retire(node)

            # The drain may have taken minutes.
            self.plans.require_current(replacement)
            if former:
                self.terminate(node, former)

            if replacement.plan:
                self.progress.announce(node, "terraform apply")
                # The provider retries a launch in a zone without capacity for much longer.
                with self.maintenance.limited_to(self.nodes.timeout):
                    self.plans.terraform.apply(replacement.plan)
        except Failure as failure:
            self.maintenance.recall_needed_nodes()
            if self.cluster.nodes[node].is_witness:
                with recovering(failure):
                    self.resume_standby()
            if node in self.maintenance.paused_for("replacement"):
                with recovering(failure):
                    self.restore(node)
            raise

        self.join(node, former)

    def retire(self, node: str) -> None:
        """Returns once the node has no clients."""
        seen = self.require_none(node, decisions.missing_voters)
        # This spares the node a useless drain. A master's successor is tested after the switchover.
        if seen.master(self.cluster.groups[0]) != node:
            self.require_sound_source(node)

        if self.cluster.nodes[node].is_witness:
            if standby := decisions.standby_to_pause(self.cluster, seen, node):
                self.maintenance.begin(standby, "witness")
        elif peers := seen.peers_that_reach(node):
            is_master = decisions.mastered_groups(self.cluster, seen, node)
            own = self.nodes.observe([node])
            if is_master or not decisions.problem(own, node):
                self.promote_successors(node, seen)
                self.maintenance.begin(node, "replacement")
            elif not decisions.in_maintenance(own):
                self.pause_faulty(node, peers[0])
            self.drain(node)

    def terminate(self, node: str, instance: Instance) -> None:
        """Terraform would launch the new instance first, if any dependent resource has `create_before_destroy`."""
        self.require_sound_source(node)
        self.require_none(node, decisions.termination_obstacles)
        self.require_not_recalled(node)

        self.progress.announce(node, f"terminating {instance.id}")
        self.nodes.aws.terminate(instance.id)
        self.maintenance.forget(node)
        self.nodes.aws.await_termination(instance.id)

    def require_not_recalled(self, node: str) -> None:
        if node in self.maintenance.recalled:
            raise Failure(f"the master has failed while {node} was in maintenance.\n{REPAIR_ADVICE}")

    def require_sound_source(self, node: str) -> None:
        """The new instance would copy a fault of the master's files, or stay quarantined because `sync` refuses them."""
        if self.files == "master" and not self.cluster.nodes[node].is_witness:
            self.require_none(node, self.source_obstacles, "the files that the new instance will copy")

    def source_obstacles(self, cluster: Cluster, seen: Observation, node: str) -> list[str]:
        source = seen.master(cluster.groups[0])
        if source is None or source not in seen.statuses:
            return [f"no other node is the master of group {cluster.groups[0].name}"]

        reasons = decisions.source_failures(seen, source)
        # With two load balancers, only the old instance can show that the master alone fails.
        if not reasons and seen.peers_that_reach(node):
            reasons = decisions.source_failures(self.nodes.observe([node]), source)
        if problem := self.nodes.run(source, "unloaded_edits")["problem"]:
            reasons.append(problem)
        return [f"its replacement would copy the files of {source}, but {reason}" for reason in reasons]

    def require_none(
        self,
        node: str,
        obstacles: Callable[[Cluster, Observation, str], list[str]],
        subject: str = "the other voters",
    ) -> Observation:
        self.progress.announce(node, f"checking {subject}")
        for _ in self.progress.attempts(min(SETTLING_SECONDS, self.nodes.timeout)):
            seen = self.observe_others(node)
            if not (reasons := obstacles(self.cluster, seen, node)):
                return seen
        raise Failure(
            "\n  ".join([f"it is not safe to terminate {node}. Fix this, and run the command again:", *reasons])
        )

    def pause_faulty(self, node: str, peer: str) -> None:
        try:
            self.maintenance.begin(node, "fault")
        except Unreachable:
            # A faulty image may run vipward without an SSM Agent.
            self.maintenance.forget(node)
            self.nodes.run(peer, "begin_maintenance", target=node)

    def exclude(self, node: str) -> None:
        """Keeps a faulty new node from becoming master. A dead node gets no request."""
        if peers := self.observe_others(node).peers_that_reach(node):
            self.pause_faulty(node, peers[0])
        self.maintenance.forget(node)

    def drain(self, node: str) -> None:
        def draining() -> list[tuple[int, int]]:
            seen = self.nodes.observe()
            self.require_not_recalled(node)
            if decisions.faulty_successors(self.cluster, seen, node):
                raise Failure(f"the new master has failed while {node} was draining.")
            statuses = seen.statuses.values()
            return [(status.drains[node], status.drain_seconds) for status in statuses if node in status.drains]

        if drains := draining():
            counts, seconds = zip(*drains)
            self.progress.announce(node, f"draining {sum(counts)} connections, for up to {max(seconds)} s")
            if all(draining() for _ in self.progress.attempts(max(seconds) + self.nodes.timeout)):
                raise Failure(f"{node} still serves connections after its drain time; see `sudo vipward status`.")

    # --- the new master ---------------------------------------------------------------------------

    def promote_successors(self, node: str, seen: Observation) -> None:
        """Lets new nodes serve the groups while `node` can still take them back."""
        successors = decisions.successors(self.cluster, seen, node)
        has_switched = False
        try:
            for group, successor in successors.items():
                if seen.master(group) != successor:
                    has_switched = True
                    self.switch_over(group, successor, *decisions.trial_options(self.files))
                if group.has_probe:
                    self.require_probe(group, successor)
            for successor in sorted(set(successors.values())):
                self.nodes.wait(successor)
        except Failure as failure:
            # A master that this run did not choose is only deposed on evidence against it.
            if not has_switched and not isinstance(failure, SiteFailure):
                raise
            with recovering(failure):
                for group, successor in successors.items():
                    former = seen.master(group)
                    self.switch_over(group, former if former and former != successor else node, "--force")
                for successor in sorted(set(successors.values())):
                    self.exclude(successor)

    def restore(self, node: str) -> None:
        """Returns an old node to service, and lets it take over from a faulty new master."""
        if decisions.reason_to_recall(self.cluster, self.nodes.observe([node], is_urgent=True), node):
            self.maintenance.end(node)
            return

        seen = self.nodes.observe()
        faulty = decisions.faulty_successors(self.cluster, seen, node)
        if node in decisions.left_in_maintenance(seen):
            self.maintenance.end(node)

        for group in faulty:
            self.switch_over(group, node, "--force")
        try:
            for group in faulty:
                if group.has_probe:
                    self.require_probe(group, node)
        except SiteFailure as failure:
            # The site fails on both nodes, so the cause is elsewhere.
            with recovering(failure):
                for group, master in faulty.items():
                    self.switch_over(group, master, "--force")

        for master in sorted(set(faulty.values())):
            self.exclude(master)

    def switch_over(self, group: Group, to: str, *options: str) -> None:
        self.progress.announce(to, " ".join(["vipward switchover", group.name, "--to", to, *options]))
        self.nodes.run(to, "switch_over", group=group.name, to=to, options=list(options))

    def require_probe(self, group: Group, master: str) -> None:
        # A load balancer may be unable to probe, for example if it is an LVS director.
        observers = sorted(self.cluster.nodes.keys() - {master}, key=lambda name: (name in group.candidates, name))
        reasons = []
        for observer in observers:
            self.progress.announce(observer, f"probing the VIP of group {group.name}")
            try:
                result = self.nodes.run(observer, "probe", group=group.name, seconds=self.nodes.timeout)
            except Unreachable as failure:
                reasons.append(str(failure))
                continue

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
            self.progress.announce(node, "joining the cluster")
            self.nodes.run(node, "adopt_files", files=self.files, seconds=self.nodes.timeout)
            if is_witness:
                self.resume_standby()
            self.nodes.wait(node)
        except Failure as failure:
            with recovering(failure):
                if is_witness:
                    self.resume_standby()
                else:
                    self.withdraw(node)

    def withdraw(self, node: str) -> None:
        """Takes a faulty new node out of service. A failover or failback may already have made it master."""
        seen = self.observe_others(node)
        if not seen.peers_that_reach(node) or decisions.is_site_failing_elsewhere(self.cluster, seen, node):
            return

        for group in decisions.mastered_groups(self.cluster, seen, node):
            if healthy := [name for name in group.candidates if name != node and not decisions.problem(seen, name)]:
                self.switch_over(group, healthy[0], "--force")
        self.exclude(node)

    def resume_standby(self) -> None:
        for name in self.maintenance.paused_for("witness"):
            self.maintenance.end(name)

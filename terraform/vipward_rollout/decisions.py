"""Decides which steps a rollout takes, in which order, and whether an instance may be terminated."""

from dataclasses import dataclass
from enum import Enum

from .model import Change, Cluster, Failure, Files, Group, Instance, Observation, Pause

README = "in the module's README"
REVIEW_AGAIN = "Run this command again to review a new plan."


class Action(Enum):
    UPDATE = "run vipward-configure, and wait"
    CONFIGURE = "run vipward-configure"
    WAIT = "wait"
    REPLACE = "replace the instance"
    JOIN = "bring the instance into service"
    RESTORE = "return to service, and take over from a faulty master; then plan again"


@dataclass(frozen=True)
class Step:
    action: Action
    node: str


# --- the state of a node --------------------------------------------------------------------------


def mastered_groups(cluster: Cluster, seen: Observation, node: str) -> list[Group]:
    return [group for group in cluster.groups if seen.master(group) == node]


def problem(seen: Observation, node: str) -> str | None:
    """Why the node counts as broken, as the predicate of a sentence."""
    instance, report = seen.instances.get(node), seen.reports.get(node)
    if not instance:
        return "has no instance"
    if instance.state != "running":
        return f"is {instance.state}"
    if not report:
        return "does not respond to Run Command"
    if report.is_booting:
        return "has not finished its first boot"
    if not report.status:
        return "is not running vipward"
    if report.status.standing != "ready" and report.pause != "witness":
        return f"is in the state {report.status.standing}"
    if not report.status.votes:
        return "does not vote yet, or has no quorum"
    return report.status.defect


def differences(cluster: Cluster, seen: Observation, node: str) -> list[str]:
    """What `vipward-configure` is known to change. The cluster key is not in Terraform's state."""
    found = []
    if report := seen.reports.get(node):
        if report.configuration_sha256 != cluster.configuration_sha256:
            found.append("configuration")
        if report.package and cluster.packages and not any(sha.startswith(report.package) for sha in cluster.packages):
            found.append("package")
    return found


def has_layout_changed(cluster: Cluster, seen: Observation) -> bool:
    return any(report.layout not in (None, cluster.layout) for report in seen.reports.values())


def starting_nodes(seen: Observation) -> list[str]:
    return [
        name
        for name, instance in seen.instances.items()
        if instance.is_recent and (name not in seen.reports or seen.reports[name].is_booting)
    ]


def in_maintenance(seen: Observation) -> list[str]:
    return [name for name, status in seen.statuses.items() if status.standing == "maintenance"]


def master_rank(cluster: Cluster, seen: Observation, node: str) -> int:
    """2 for the first group's master, which sets the reference configuration, 1 for other masters, and otherwise 0."""
    groups = mastered_groups(cluster, seen, node)
    return bool(groups) + (cluster.groups[0] in groups)


def unreachable(seen: Observation, node: str) -> Failure:
    return Failure(
        f"{node} {problem(seen, node)}. If the node has failed, see 'Replace a node' {README}."
        " If it has no SSM Agent, see 'Nodes without Run Command'."
    )


# --- nodes in maintenance -------------------------------------------------------------------------


def left_in_maintenance(seen: Observation) -> dict[str, Pause]:
    """The healthy nodes that an interrupted rollout has not returned to service."""
    return {name: report.pause for name, report in seen.reports.items() if report.pause and report.pause != "fault"}


def reason_to_recall(cluster: Cluster, seen: Observation, node: str) -> str | None:
    """Why clients need a node that a rollout has put in maintenance. Uses only that node's own report."""
    report = seen.reports.get(node)
    if not report or not report.status or not report.pause:
        return None

    for group in cluster.groups:
        view = report.status.groups.get(group.name)
        if node not in group.candidates or not view:
            continue

        if view.master not in (node, *report.status.reachable_peers):
            return f"group {group.name} has lost its master"
        # During a load balancer's replacement, `faulty_successors` judges a master that is running.
        if report.pause == "witness" and not view.served_by:
            return f"no node serves group {group.name}"
    return None


def plan_recall(cluster: Cluster, seen: Observation) -> list[Step]:
    """Ending an outage precedes all other steps and refusals."""
    return [Step(Action.RESTORE, name) for name in left_in_maintenance(seen) if reason_to_recall(cluster, seen, name)]


# --- the default pass -----------------------------------------------------------------------------


def plan_update(cluster: Cluster, seen: Observation) -> list[Step]:
    if recall := plan_recall(cluster, seen):
        return recall

    require_same_arbiter(cluster, seen)
    for name in cluster.nodes:
        if name not in seen.reports:
            raise unreachable(seen, name)
        if name in in_maintenance(seen):
            raise Failure(
                f"{name} is in maintenance. If a replacement is unfinished, run this command with --replace."
                f" Otherwise, run `sudo vipward maintenance off {name}` first."
            )
    return update_steps(cluster, seen)


def update_steps(cluster: Cluster, seen: Observation) -> list[Step]:
    """Every node gets a turn, so that a second run also repeats a `wait` that has failed or was interrupted."""

    def position(name: str) -> tuple[int, bool, bool]:
        # The change may be the repair of a broken node, without which `wait` fails everywhere.
        return master_rank(cluster, seen, name), not problem(seen, name), cluster.nodes[name].is_witness

    order = sorted(cluster.nodes, key=position)
    stopped = seen.reports.keys() - seen.statuses.keys()
    if has_layout_changed(cluster, seen) or len(stopped) > 1:
        return [Step(action, name) for action in (Action.CONFIGURE, Action.WAIT) for name in order]
    return [Step(Action.UPDATE, name) for name in order]


def postponed(steps: list[Step]) -> list[Step]:
    """Moves the first step to the end of its pass."""
    end = next((index for index, step in enumerate(steps) if step.action is not steps[0].action), len(steps))
    return [*steps[1:end], steps[0], *steps[end:]]


def require_same_arbiter(cluster: Cluster, seen: Observation) -> None:
    if any(report.status and report.layout and report.arbiter != cluster.arbiter for report in seen.reports.values()):
        raise Failure(f"the arbiter has changed. Follow 'Change groups, addresses or the arbiter' {README}.")


# --- Terraform's plans ----------------------------------------------------------------------------


def follows_instance(cluster: Cluster, change: Change) -> bool:
    """Whether the change updates a status alarm, which names its node's instance."""
    addresses = {cluster.address("aws_cloudwatch_metric_alarm.status", name) for name in cluster.nodes}
    return change.address in addresses and change.actions == ("update",)


def interrupted_node(cluster: Cluster, changes: list[Change]) -> str | None:
    """Requires an empty plan, apart from one interrupted replacement. Returns the node that Terraform has yet to launch."""
    instances = {cluster.instance_address(name): name for name in cluster.nodes}
    remaining = [change for change in changes if not follows_instance(cluster, change)]
    match remaining:
        case []:
            return None
        case [change] if change.address in instances and (change.actions == ("create",) or change.is_tainted):
            return instances[change.address]
    raise unexpected(remaining)


def require_empty_plan(cluster: Cluster, changes: list[Change], node: str) -> None:
    """Before a node's replacement, the plan without `-replace` may at most launch that node."""
    if interrupted_node(cluster, changes) not in (None, node):
        raise unexpected(changes)


def followers(cluster: Cluster, changes: list[Change], nodes: list[str]) -> list[Change]:
    """The changes that accompany the replacement of these nodes. None may affect the cluster, or a different instance."""
    instances = {cluster.instance_address(name) for name in nodes}
    others = [change for change in changes if change.address not in instances]
    refused = [
        change
        for change in others
        if (change.module == cluster.module or change.type == "aws_instance") and not follows_instance(cluster, change)
    ]
    if refused:
        raise unexpected(refused)
    return others


def require_approved(cluster: Cluster, changes: list[Change], node: str, approved: list[Change]) -> None:
    """The user has approved the replacements together. One alone may merely update a resource that all would replace."""
    actions = {change.address: (change.actions, ("update",)) for change in approved}
    others = [
        change
        for change in followers(cluster, changes, [node])
        if change.actions not in actions.get(change.address, ())
    ]
    if others:
        raise Failure(f"replacing {node} would now make changes that were not listed. {REVIEW_AGAIN}{listed(others)}")


def require_same_cluster(inspected: Cluster, found: Cluster) -> None:
    if (found.name, found.region) != (inspected.name, inspected.region):
        raise Failure(
            f"Terraform's state now has cluster {found.name} in {found.region}, but this rollout is for {inspected.name}"
            f" in {inspected.region}. Select that cluster's workspace or backend, and run this command again."
        )
    if found != inspected:
        raise Failure(f"an apply has changed cluster {inspected.name} during the rollout. {REVIEW_AGAIN}")


def require_same_instance(node: str, inspected: Instance | None, found_id: str | None) -> None:
    if found_id and not (inspected and inspected.id == found_id):
        raise Failure(f"{node} now has the instance {found_id}, which this rollout has not inspected. {REVIEW_AGAIN}")


def require_attached(node: str, inspected: Instance | None, attached: Instance | None) -> None:
    """The saved plan would terminate the inspected instance without any check, if EC2 merely failed to list it."""
    require_same_instance(node, inspected, attached.id if attached else None)
    if inspected and not attached:
        raise Failure(f"{node} no longer has the instance {inspected.id}. {REVIEW_AGAIN}")


def require_same_revision(checked: str, found: str) -> None:
    if found != checked:
        raise Failure(f"Terraform's state has changed since its plan was checked. {REVIEW_AGAIN}")


def listed(changes: list[Change]) -> str:
    return "".join(f"\n  {change}" for change in changes)


def unexpected(changes: list[Change]) -> Failure:
    return Failure(
        "Terraform plans other changes. Apply them first, and pass the same -var and -var-file options to this"
        f" command:{listed(changes)}"
    )


# --- replacement ----------------------------------------------------------------------------------


def require_compatible_files(cluster: Cluster, files: Files) -> None:
    if files == "image" and cluster.pulls:
        raise Failure(
            'with `repair = "pull"`, a new node overwrites its image\'s files with those of the master. Use'
            " `--files master`, or remove `repair` from `configuration` and apply."
        )


def plan_replacement(cluster: Cluster, seen: Observation, files: Files, interrupted: str | None) -> list[Step]:
    if recall := plan_recall(cluster, seen):
        return recall

    outdated = [
        name
        for name in cluster.nodes
        if name == interrupted or (name in seen.instances and seen.instances[name].is_outdated)
    ]
    require_same_arbiter(cluster, seen)
    for name in cluster.balancers:
        is_needed = name not in outdated or not all(seen.master(group) for group in cluster.groups)
        if (name in seen.paused("replacement") and is_needed) or faulty_successors(cluster, seen, name):
            return [Step(Action.RESTORE, name)]
    require_replaceable(cluster, seen, outdated)

    current = [name for name, node in cluster.nodes.items() if node.template_id and name not in outdated]
    broken = [name for name in cluster.nodes if problem(seen, name) and not master_rank(cluster, seen, name)]
    is_paused = bool(seen.paused("witness"))

    # Every other apply would launch the interrupted node too. No other node may be terminated while a voter is down.
    urgent = [name for name in outdated if name in broken or name == interrupted]
    urgent += [name for name in outdated if is_paused and cluster.nodes[name].is_witness and name not in urgent]
    urgent.sort(key=lambda name: (name != interrupted, name in seen.statuses))
    unfinished = [name for name in current if name in broken or (is_paused and cluster.nodes[name].is_witness)]
    unfinished.sort(key=lambda name: name in seen.statuses)
    repairs = [Step(Action.REPLACE, name) for name in urgent] + [Step(Action.JOIN, name) for name in unfinished]

    remaining = [name for name in outdated if name not in urgent]
    remaining.sort(key=lambda name: (cluster.nodes[name].is_witness, master_rank(cluster, seen, name)))
    replacements = [Step(Action.REPLACE, name) for name in remaining]

    update = update_steps(cluster, seen)
    # An added node cannot join before the others have it in their configuration.
    if has_layout_changed(cluster, seen) and seen.statuses.keys() == cluster.nodes.keys():
        configure = [step for step in update if step.action is Action.CONFIGURE]
        return (configure + repairs if repairs else update) + replacements

    # Between two load balancers' turns, an earlier run may not have finished testing the new one.
    new_balancers = [name for name in current if name in cluster.balancers]
    is_halfway = bool(new_balancers) and any(name in cluster.balancers for name in remaining)
    if is_halfway:
        standbys = [name for name in new_balancers if name not in unfinished and not master_rank(cluster, seen, name)]
        repairs += [Step(Action.JOIN, name) for name in standbys]
    elif not repairs:
        return update + replacements

    # `sync` copies the master's settings, so those must be up to date. With `image`, updating the master would revoke
    # the new node's admission.
    if files == "master" and any(differences(cluster, seen, name) for name in cluster.nodes):
        return repairs + update + replacements
    return repairs + replacements + update


def require_replaceable(cluster: Cluster, seen: Observation, outdated: list[str]) -> None:
    for group in cluster.groups:
        if len(group.candidates) == 1 and group.candidates[0] in outdated:
            raise Failure(f"group {group.name} has no standby to serve it while {group.candidates[0]} is replaced.")

    for name in sorted(cluster.nodes.keys() - seen.reports.keys()):
        is_expected = name in starting_nodes(seen) or (
            cluster.nodes[name].is_self_healing and name not in seen.instances
        )
        if not seen.reports or master_rank(cluster, seen, name) or not (name in outdated or is_expected):
            raise unreachable(seen, name)

    for name, status in seen.statuses.items():
        report = seen.reports[name]
        if status.standing == "quarantined" and name not in outdated and not report.is_new:
            raise Failure(
                f"{name} is quarantined, but is not a new node. `sudo vipward status` on it shows what to do."
            )
        if status.standing != "maintenance":
            continue

        if not report.pause and not report.is_new:
            raise Failure(
                f"{name} is in maintenance, which this command has no record of enabling. When the work on that node"
                f" is finished, run `sudo vipward maintenance off {name}`, or terminate its instance."
            )
        if name not in outdated and report.pause != "witness":
            raise Failure(
                f"{name} is in maintenance. If its image is faulty, revert or fix the change, and apply."
                f" To use this instance, run `sudo vipward maintenance off {name}`. Then run this command again."
            )


def successors(cluster: Cluster, seen: Observation, node: str) -> dict[Group, str]:
    """The up-to-date node that must be seen to serve each group before `node` is terminated, where there is one."""
    current = [name for name in seen.statuses if name != node and not seen.instances[name].is_outdated]
    found = {}
    for group in cluster.groups:
        master = seen.master(group)
        candidates = [name for name in group.candidates if name in current]
        if node in group.candidates and master in candidates:
            found[group] = master
        elif node in group.candidates and candidates:
            found[group] = candidates[0]
    return found


def trial_options(files: Files | None) -> list[str]:
    """The options of the switchover that lets a new node serve. Only the image's files may differ from the master's."""
    return ["--accept-drift"] if files == "image" else []


def faulty_successors(cluster: Cluster, seen: Observation, node: str) -> dict[Group, str]:
    """The groups and their masters that `node` should take over, because a newer instance fails to serve them."""
    is_retired = node in seen.paused("replacement")
    if problem(seen, node) and not is_retired:
        return {}

    own, faulty = seen.instances[node], set()
    masters = {group: master for group in cluster.groups if node in group.candidates and (master := seen.master(group))}
    for group, master in masters.items():
        other = seen.instances.get(master)
        is_successor = other and other.launched_at > own.launched_at and (other.is_outdated or own.is_outdated)
        # The daemons handle a failing check themselves, unless the standby is in maintenance.
        has_defect = is_retired and master in seen.statuses and seen.statuses[master].defect
        if is_successor and (has_defect or any(view.probe == "failing" for view in seen.views(group))):
            faulty.add(master)
    return {group: master for group, master in masters.items() if master in faulty}


def standby_to_pause(cluster: Cluster, seen: Observation, witness: str) -> str | None:
    """With three voters, `no-standby` pages while the witness is down, unless the standby is in maintenance."""
    if len(cluster.nodes) != 3 or len(cluster.balancers) != 2 or not seen.peers_that_reach(witness):
        return None
    return min(cluster.balancers, key=lambda name: master_rank(cluster, seen, name))


def missing_voters(cluster: Cluster, seen: Observation, node: str) -> list[str]:
    """Why the voters other than `node` are not all available."""
    others = [name for name in cluster.nodes if name != node]
    reasons = []
    for name in others:
        status = seen.statuses.get(name)
        if not status:
            reasons.append(f"{name} {problem(seen, name)}")
            continue

        if not status.votes:
            reasons.append(f"{name} does not vote yet, or has no quorum")
        reasons += [f"{name} cannot reach {peer}" for peer in others if peer not in (name, *status.reachable_peers)]
        arbiter_problems = {group.arbiter_problem for group in status.groups.values() if group.arbiter_problem}
        reasons += [f"{name} cannot use the arbiter: {text}" for text in sorted(arbiter_problems)]
    return reasons


def source_failures(seen: Observation, source: str) -> list[str]:
    """The checks that only `source` fails, by the reports of the other load balancers."""
    failures = {status.own_failures[source] for status in seen.statuses.values() if source in status.own_failures}
    return [f"only {source} {failure}" for failure in sorted(failures)]


def termination_obstacles(cluster: Cluster, seen: Observation, node: str) -> list[str]:
    reasons = missing_voters(cluster, seen, node)
    if seen.peers_that_reach(node) and is_site_failing_elsewhere(cluster, seen, node):
        reasons.append(f"the VIP's probe fails, and {node} may be the last good node")

    for group in cluster.groups:
        master = seen.master(group)
        status = seen.statuses.get(master or "")
        if not seen.views(group):
            continue  # No node has loaded this new group.

        if master == node:
            reasons.append(f"{node} is the master of group {group.name}")
        elif not status or group.name not in status.groups or status.groups[group.name].served_by != master:
            reasons.append(f"no other node serves group {group.name}")
        elif status.defect:
            reasons.append(f"the master {master} {status.defect}")
    return reasons


def is_site_failing_elsewhere(cluster: Cluster, seen: Observation, node: str) -> bool:
    """Whether a different master fails the probe, in which case `node` may be the last good node."""
    groups = [group for group in cluster.groups if node in group.candidates and seen.master(group) != node]
    return any(view.probe == "failing" for group in groups for view in seen.views(group))

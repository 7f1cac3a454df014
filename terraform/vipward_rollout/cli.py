"""The command line: makes a plan, shows it, asks, and carries it out."""

import argparse
import shutil
import signal
import sys
import tempfile
from collections.abc import Callable
from pathlib import Path

from . import cluster_key, decisions, state
from .aws import Aws
from .decisions import Action, Step
from .maintenance import Maintenance
from .model import Change, Cluster, Failure, Files, Observation
from .nodes import Nodes
from .plans import Plans
from .progress import Progress
from .steps import Rollout
from .terraform import Terraform

LONGEST_TIMEOUT = 36000
FILES_NOTICES = {
    "image": "New load balancers keep the files from their image and `setup`. Edits on the old nodes are lost.",
    "master": "New load balancers copy the master's files, which overwrite those from their image and `setup`.",
}


def parse(arguments: list[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="rollout",
        description="Bring a vipward cluster's nodes up to date, one at a time. Run it in the root module, after an apply.",
        epilog="To resume after an interruption, run the same command again.",
        allow_abbrev=False,
    )
    add = parser.add_argument
    add("--dry-run", action="store_true", help="only print the plan")
    add("--yes", action="store_true", help="do not ask for confirmation")
    add("--replace", action="store_true", help="also replace each instance whose launch template has changed")
    add("--files", choices=("image", "master"), help="with --replace: the source of a new load balancer's files")
    add("--module", metavar="ADDRESS", help="the cluster's module, such as module.vipward, if there are several")
    add("--timeout", metavar="SECONDS", type=int, default=600, help="the limit for each waiting period (default: 600)")
    # One list keeps their order, which determines their precedence.
    for option, value in (("-var", "NAME=VALUE"), ("-var-file", "FILE")):
        add(
            option,
            f"-{option}",
            metavar=value,
            dest="variables",
            action="append",
            default=[],
            type=f"{option}={{}}".format,
            help="as in your `terraform apply`; only --replace needs it",
        )

    options = parser.parse_args(arguments)
    if options.replace and not options.files:
        parser.error(
            "--replace requires `--files image`, which deploys the load balancer's files from the image and `setup`,"
            " or `--files master`, which copies them from the master"
        )
    if options.files and not options.replace:
        parser.error("--files requires --replace")
    if not 1 <= options.timeout <= LONGEST_TIMEOUT:
        parser.error(f"--timeout must be between 1 and {LONGEST_TIMEOUT} seconds")
    return options


def roll_out(
    options: argparse.Namespace,
    terraform: Terraform,
    connect: Callable[[Cluster], Aws],
    progress: Progress,
    restored: Cluster | None = None,
) -> None:
    """`restored` is the cluster in which this run has just returned a node to service."""
    plan, changes, interrupted = None, [], None
    if options.replace:
        progress.begin("Checking that Terraform's plan is empty.")
        plan = terraform.plan([])
        cluster = state.find_cluster(plan.document.get("prior_state", {}), options.module)
        changes = state.planned_changes(plan.document)
        interrupted = decisions.interrupted_node(cluster, changes)
        decisions.require_compatible_files(cluster, options.files)
    else:
        progress.begin("Reading Terraform's state.")
        cluster = state.find_cluster(terraform.state(), options.module)
    if restored:
        decisions.require_same_cluster(restored, cluster)

    progress.begin(f"Inspecting cluster {cluster.name} in {cluster.region}.")
    nodes = Nodes(connect(cluster), progress, options.timeout)
    seen = observe(options, cluster, nodes)
    for name in cluster.nodes:
        progress.print(f"  {describe(cluster, seen, name)}")
    if cluster.key_parameter and (warning := cluster_key.warning(nodes.aws, cluster.key_parameter)):
        progress.print(f"warning: {warning}")

    if options.replace:
        steps = decisions.plan_replacement(cluster, seen, options.files, interrupted)
    else:
        steps = decisions.plan_update(cluster, seen)
    plans = Plans(terraform, cluster, progress)
    plans.preview([step.node for step in steps if step.action is Action.REPLACE])

    # A return to service does not wait for an apply. The next plan includes that apply again.
    is_restoring = steps[-1].action is Action.RESTORE
    unfinished = [] if interrupted or is_restoring else [change.address for change in changes]
    print_plan(cluster, unfinished, steps, plans.followers, options.files)
    if options.dry_run:
        return
    if not options.yes:
        confirm()

    maintenance = Maintenance(cluster, nodes, decisions.left_in_maintenance(seen))
    with maintenance.watching():
        if plan and unfinished:
            progress.begin("Finishing the interrupted apply.")
            terraform.apply(plan)
        Rollout(cluster, nodes, maintenance, plans, options.files).carry_out(steps, seen)

    if is_restoring:
        roll_out(options, terraform, connect, progress, cluster)
    else:
        print_result(options, cluster, nodes)


def observe(options: argparse.Namespace, cluster: Cluster, nodes: Nodes) -> Observation:
    """Waits for nodes that the apply has just added. A replacement waits in its own steps."""
    seen = nodes.observe()
    # A new master that has died resembles a node that is still booting.
    if decisions.plan_recall(cluster, seen):
        return seen

    starting = decisions.starting_nodes(seen)
    if options.replace:
        is_added = decisions.has_layout_changed(cluster, seen) or not seen.statuses
        starting = [name for name in starting if is_added and not seen.instances[name].is_outdated]

    for name in starting:
        nodes.await_boot(name)
    return nodes.observe() if starting else seen


def describe(cluster: Cluster, seen: Observation, name: str) -> str:
    groups = ", ".join(group.name for group in decisions.mastered_groups(cluster, seen, name))
    role = "witness" if cluster.nodes[name].is_witness else f"master of {groups}" if groups else "standby"
    instance = seen.instances.get(name)

    outdated = decisions.differences(cluster, seen, name) + (
        ["launch template"] if instance and instance.is_outdated else []
    )
    facts = [decisions.problem(seen, name), f"needs the new {' and '.join(outdated)}" if outdated else None]
    identity = f"{role}, {instance.id}" if instance else role
    return f"{name} ({identity}) {', and '.join(filter(None, facts)) or 'is up to date'}"


def print_plan(
    cluster: Cluster, unfinished: list[str], steps: list[Step], followers: list[Change], files: Files | None
) -> None:
    print("\nPlan:")
    for address in unfinished:
        print(f"  Finish the interrupted apply: update {address}")
    for number, step in enumerate(steps, 1):
        print(f"  {number}. {step.node}: {step.action.value}")
    if followers:
        print(f"These resources follow the instances, so Terraform will also:{decisions.listed(followers)}")
    if files and any(step.action in (Action.REPLACE, Action.JOIN) for step in steps):
        print(FILES_NOTICES[files])
        for group in cluster.groups:
            if not group.has_probe:
                print(f"warning: group {group.name} has no probe, so only the health checks test a new node.")
    print(flush=True)


def confirm() -> None:
    try:
        answer = input("Continue? [yes/no] ")
    except EOFError:
        raise Failure("there was no answer, and nothing was changed. In a pipeline, pass --yes.") from None
    if answer.strip().lower() not in ("y", "yes"):
        raise Failure("cancelled. Nothing was changed.")


def print_result(options: argparse.Namespace, cluster: Cluster, nodes: Nodes) -> None:
    if options.replace:
        nodes.progress.begin("Comparing the load balancers.")
        for name, status in nodes.observe(cluster.balancers).statuses.items():
            if status.has_drifted:
                print(f"warning: {name} differs from the master; run `sudo vipward diff {name}` on the master.")

    print("The rollout is complete.")
    if outdated := sorted(name for name, instance in nodes.instances.items() if instance.is_outdated):
        print(f"Only --replace deploys the changed launch template of {', '.join(outdated)}.")


def find_program(name: str) -> str:
    if path := shutil.which(name):
        return path
    raise Failure(f"`{name}` is not in PATH. The rollout requires Terraform and the AWS CLI.")


def main() -> int:
    options = parse(sys.argv[1:])
    signal.signal(signal.SIGTERM, signal.default_int_handler)

    try:
        aws, progress = find_program("aws"), Progress()
        with tempfile.TemporaryDirectory(prefix="vipward-rollout-") as directory:
            terraform = Terraform(find_program("terraform"), options.variables, Path(directory), progress)
            roll_out(options, terraform, lambda cluster: Aws(aws, cluster, progress), progress)
    except Failure as failure:
        print(f"error: {failure}", file=sys.stderr)
        return 1
    except KeyboardInterrupt:
        print("\nInterrupted. A node may be left in maintenance: run the same command again.", file=sys.stderr)
        return 130
    return 0

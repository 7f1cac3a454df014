"""The command line: checks, the question, the steps, the clean-up and the exit code."""

import argparse
import ipaddress
import math
import os
import secrets
import shlex
import shutil
import sys
import time
from pathlib import Path

from . import account, cleanup, runner, terraform
from .aws import ERRORS, TAG, Aws
from .console import Interrupted, Signals, say
from .context import Context, Settings, Step
from .inventory import Inventory
from .outcome import Failed, require
from .report import Report
from .steps import STEPS, rollout
from .workspace import MODULE, Identity, Workspace

PASSED, FAILED, NOT_STARTED, LEFT_BEHIND, INTERRUPTED = 0, 1, 2, 3, 130
DESTROY_MINUTES = 5


def positive(text: str) -> float:
    if not 0 < (value := float(text)) < math.inf:
        raise argparse.ArgumentTypeError("must be greater than 0")
    return value


def parse() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        description="Tests vipward in a new VPC of your AWS account, deletes everything afterwards, and writes a report.",
        epilog="Exit codes: 0 all selected steps passed; 1 a step failed or was not run; 2 nothing was created; 3 resources may remain; 130 interrupted.",
        allow_abbrev=False,
    )
    parser.add_argument(
        "--package",
        type=Path,
        metavar="FILE",
        help="vipward's amd64 Debian package (default: the package of a released module)",
    )
    parser.add_argument("--region", help="the AWS region (default: from your AWS configuration)")
    parser.add_argument(
        "--ssh-from",
        type=ipaddress.IPv4Network,
        default="0.0.0.0/0",
        metavar="CIDR",
        help="the network from which you connect to the probe instance (default: any)",
    )
    parser.add_argument(
        "--steps",
        type=lambda text: text.split(","),
        metavar="A,B",
        help="run only these steps, and the deployments that they need",
    )
    parser.add_argument("--list", action="store_true", help="list the steps and exit")
    parser.add_argument(
        "--switchovers",
        type=int,
        choices=range(1, 101),
        default=10,
        metavar="N",
        help="the number of timed switchovers (default: 10)",
    )
    parser.add_argument(
        "--soak",
        type=positive,
        metavar="HOURS",
        help="add the soak step with this duration (default with `--steps soak`: 24)",
    )
    parser.add_argument(
        "--timeout",
        type=positive,
        default=300,
        metavar="SECONDS",
        help="how long to wait for the cluster to react or recover (default: 300)",
    )
    parser.add_argument(
        "--directory", type=Path, help="a new directory for the report and the state (default: ./vipward-RUN_ID)"
    )
    parser.add_argument("--yes", action="store_true", help="do not ask for confirmation")
    parser.add_argument(
        "--clean-up", type=Path, metavar="DIRECTORY", help="delete the resources of a run that was killed"
    )
    return parser.parse_args()


def main() -> int:
    options = parse()
    if options.list:
        say("\n".join(f"{step.name:22} {step.requirement}" for step in STEPS))
        return PASSED
    try:
        if options.clean_up:
            return resume(Workspace(options.clean_up))
        context, selected, report = prepare(options)
    except (Failed, OSError, *ERRORS) as problem:
        print(problem, file=sys.stderr)
        return LEFT_BEHIND if options.clean_up else NOT_STARTED
    except KeyboardInterrupt:
        return INTERRUPTED
    signals = Signals(resume_command(context.workspace))
    try:
        try:
            say(
                f"Terraform's output is in {context.workspace.work}/terraform.log. If this process is killed, run:\n  {signals.resume}\n"
            )
            runner.run_steps(context, selected, report, signals)
        finally:
            signals.protect()
    except Interrupted as interruption:
        report.interrupted = True
        say(f"The run was {interruption}.")
    except Exception as error:  # Such as a full disk. The clean-up must follow.
        say(f"The run ended early: {error!r}")
    code = finish(context.aws, context.workspace, context.identity, report)
    context.close()
    return code or (INTERRUPTED if report.interrupted else PASSED if report.result() == "passed" else FAILED)


def prepare(options: argparse.Namespace) -> tuple[Context, list[Step], Report]:
    """Everything up to the confirmation. It changes nothing in AWS."""
    selected = runner.select(options.steps, options.soak is not None)
    settings = Settings(options.switchovers, options.soak or 24, options.timeout)
    run = f"accept-{secrets.token_hex(5)}"
    workspace = Workspace(options.directory or Path(f"vipward-{run}"))
    check_locally(options.package, workspace)
    aws = Aws(options.region or os.environ.get("AWS_REGION"))
    require(aws.region, "No region is configured. Use --region.")
    identity = Identity(run, aws.account(), aws.region, sorted({step.layout for step in selected if step.layout}))
    placement = account.check(aws, max(step.elastic_ips for step in selected))
    cleanup.require_permissions(Inventory(aws, identity))

    minutes = DESTROY_MINUTES + sum(
        settings.soak_hours * 60 if step.name == "soak" else step.minutes for step in selected
    )
    say(f"Account:   {identity.account}\nRegion:    {aws.region} ({', '.join(placement.zones)})")
    say(f"Creates:   a VPC with up to 4 instances at a time, IAM roles and a bucket, tagged {TAG}={run}")
    say(f"Opens:     HTTP to all addresses, and SSH with a new key to {options.ssh_from}")
    say(f"Steps:     {', '.join(step.name for step in selected)}")
    say(
        f"Estimate:  {minutes:.0f} minutes and {math.ceil(minutes / 60) * account.USD_PER_HOUR:.2f} USD at us-east-1 prices, plus data transfer"
    )
    for unchecked in placement.unchecked:
        say(f"Unchecked: {unchecked}")
    if any(step.name == "rollout" for step in selected) and (reason := rollout.missing_prerequisite()):
        say(f"Skips:     rollout, because {reason}")
    require(options.yes or confirmed(), "Nothing was created. Answer yes, or use --yes.")

    workspace.create(identity, options.package)
    variables = {
        "run": run, "account": identity.account, "zones": placement.zones, "image": placement.image, "ssh_from": str(options.ssh_from),
        "public_key": workspace.key.with_suffix(".pub").read_text().strip(), "package": options.package and str(workspace.work / "vipward.deb"),
        "ipv6": "ipv6" in identity.layouts,
    }  # fmt: skip
    report = Report(
        run,
        aws.region,
        not aws["ec2"].meta.endpoint_url.endswith((".amazonaws.com", ".api.aws")),
        runner.initial_results(selected),
    )
    report.write(workspace.directory)
    return Context(aws, workspace, identity, variables, settings), selected, report


def check_locally(package: Path | None, workspace: Workspace) -> None:
    missing = [program for program in ("terraform", "ssh", "ssh-keygen") if not shutil.which(program)]
    require(not missing, f"The acceptance run requires {' and '.join(missing)} on the PATH.")
    terraform.require_version()
    require(not workspace.directory.exists(), f"{workspace.directory} already exists. Choose a new --directory.")
    require(
        package or (MODULE / "packages.json").exists(),
        "This copy of the module is not a release. Use --package with vipward's Debian package.",
    )
    if package:
        with package.open("rb") as file:
            require(
                file.read(21) == b"!<arch>\ndebian-binary" and "arm64" not in package.name,
                f"{package} is not a Debian package for amd64.",
            )


def confirmed() -> bool:
    try:
        return input("Create these resources, and delete them afterwards? [yes/no] ").strip().lower() in ("y", "yes")
    except EOFError:
        return False


def resume_command(workspace: Workspace) -> str:
    return shlex.join([os.path.abspath(sys.argv[0]), "--clean-up", str(workspace.directory)])


def resume(workspace: Workspace) -> int:
    identity = workspace.open()
    aws = Aws(identity.region)
    # In a different account the search would find nothing, and wrongly report success.
    require(
        aws.account() == identity.account, f"The run used account {identity.account}. Use credentials for that account."
    )
    Signals(resume_command(workspace)).protect()
    try:
        report = Report.read(workspace.directory)
    except (OSError, ValueError, KeyError, TypeError):
        report = None
    return finish(aws, workspace, identity, report)


def finish(aws: Aws, workspace: Workspace, identity: Identity, report: Report | None) -> int:
    started = time.monotonic()
    try:
        result = cleanup.clean_up(aws, workspace, identity)
    except Exception as error:
        result = cleanup.Cleanup(left=[f"unknown, because the clean-up failed: {error!r}"])
    if result.left:
        say(
            "\n  ".join(["RESOURCES MAY REMAIN, AND COST MONEY:", *result.left])
            + f"\nFix the cause, and run: {resume_command(workspace)}"
        )
    else:
        say("Nothing of this run is left in the account.")
    if report:
        runner.record_cleanup(report, result, round(time.monotonic() - started))
        report.write(workspace.directory)
        say(f"{report.summary()}. Report: {workspace.directory}/report.md")
    return LEFT_BEHIND if result.left else PASSED

"""EC2, Parameter Store and Run Command, through the AWS CLI."""

import json
import os
import re
import shlex
import subprocess
import tempfile
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from pathlib import Path

from .model import Cluster, Failure, Instance, Json, Unreachable
from .progress import Progress

NODE_SCRIPT = Path(__file__).with_name("node.py")
# Run Command tries to deliver a command for this time, plus the command's own time limit.
DELIVERY_SECONDS = 60
UNFINISHED_STATUSES = ("Pending", "Delayed", "InProgress", "Cancelling")
BOOT_TIME = timedelta(minutes=15)
# The CLI repeats throttled and failed requests with exponential backoff.
RETRIES = {"AWS_RETRY_MODE": "standard", "AWS_MAX_ATTEMPTS": "10"}
# These override the user's profile. `ApiError` finds the error code only in the legacy format.
PRESENTATION = {"AWS_PAGER": "", "AWS_CLI_AUTO_PROMPT": "off", "AWS_CLI_ERROR_FORMAT": "legacy"}


class ApiError(Failure):
    def __init__(self, operation: str, output: str) -> None:
        super().__init__(f"`aws {operation}` failed: {output.strip()}")
        found = re.search(r"An error occurred \((.+?)\)", output)
        self.code = found[1] if found else None


@dataclass(frozen=True)
class Command:
    id: str
    instance_id: str


class Aws:
    def __init__(self, program: str, cluster: Cluster, progress: Progress) -> None:
        self.program, self.cluster, self.progress = program, cluster, progress
        # Whether each instance is outdated, by ID.
        self.outdated: dict[str, bool] = {}

    def call(self, operation: str, **parameters: object) -> Json:
        with tempfile.TemporaryDirectory(prefix="vipward-rollout-") as directory:
            request, output, errors = (Path(directory) / name for name in ("request.json", "output", "errors"))
            request.write_text(json.dumps(parameters))
            options = ["--region", self.cluster.region, "--output", "json", "--cli-input-json", f"file://{request}"]
            with output.open("wb") as stdout, errors.open("wb") as stderr:
                process = subprocess.Popen(
                    [self.program, *operation.split(), *options],
                    env=RETRIES | dict(os.environ) | PRESENTATION,
                    stdin=subprocess.DEVNULL,
                    stdout=stdout,
                    stderr=stderr,
                )

            try:
                self.progress.await_exit(process)
            finally:
                process.kill()  # After an interruption, the CLI may still be running.

            if process.returncode:
                raise ApiError(operation, errors.read_text(errors="replace"))
            return dict(json.loads(output.read_text().strip() or "{}"))

    # --- EC2 --------------------------------------------------------------------------------------

    def instances(self) -> dict[str, Instance]:
        """Finds each node's instance by its network interface, because the state lacks those of Auto Scaling."""
        nodes = {node.interface_id: node for node in self.cluster.nodes.values()}
        interfaces = self.call("ec2 describe-network-interfaces", NetworkInterfaceIds=list(nodes))["NetworkInterfaces"]
        attached = {
            instance_id: nodes[interface["NetworkInterfaceId"]]
            for interface in interfaces
            if (instance_id := interface.get("Attachment", {}).get("InstanceId"))
        }
        if not attached:
            return {}

        # Unlike a list of IDs, a filter accepts an instance that is too new to be visible.
        described = self.call("ec2 describe-instances", Filters=[{"Name": "instance-id", "Values": list(attached)}])
        found = {}
        for entry in (entry for reservation in described["Reservations"] for entry in reservation["Instances"]):
            node, state = attached[entry["InstanceId"]], entry["State"]["Name"]
            if state not in ("shutting-down", "terminated"):
                launched = datetime.fromisoformat(entry["LaunchTime"])
                found[node.name] = Instance(
                    id=entry["InstanceId"],
                    state=state,
                    is_outdated=node.template_id is not None and self.is_outdated(entry, node.template_id),
                    is_recent=state in ("pending", "running") and datetime.now(UTC) - launched < BOOT_TIME,
                    launched_at=launched.timestamp(),
                )
        return found

    def is_outdated(self, instance: Json, template_id: str) -> bool:
        """Compares the contents of the versions, because reverting a change creates a new version too.

        Tags are no reason to replace an instance.
        """
        tags = {tag["Key"]: tag["Value"] for tag in instance.get("Tags", [])}
        if tags.get("aws:ec2launchtemplate:id") != template_id:
            return True

        if instance["InstanceId"] not in self.outdated:
            listed = self.call("ec2 describe-launch-template-versions", LaunchTemplateId=template_id)
            versions = {
                entry["VersionNumber"]: entry["LaunchTemplateData"] | {"TagSpecifications": []}
                for entry in listed["LaunchTemplateVersions"]
            }
            launched = versions.get(int(tags["aws:ec2launchtemplate:version"]))
            self.outdated[instance["InstanceId"]] = launched != versions[max(versions)]
        return self.outdated[instance["InstanceId"]]

    def terminate(self, instance_id: str) -> None:
        self.call("ec2 terminate-instances", InstanceIds=[instance_id])

    def await_termination(self, instance_id: str) -> None:
        self.call("ec2 wait instance-terminated", InstanceIds=[instance_id])

    # --- Parameter Store --------------------------------------------------------------------------

    def parameter_history(self, name: str, *, decrypts: bool) -> list[Json]:
        return list(self.call("ssm get-parameter-history", Name=name, WithDecryption=decrypts)["Parameters"])

    # --- Run Command ------------------------------------------------------------------------------

    def send(self, instance_id: str, request: str, arguments: Json, seconds: int) -> Command:
        """Starts a request of node.py. SendCommand has no idempotency token, so every request is safe to repeat."""
        command = shlex.join(["python3", "-I", "-", request, json.dumps(arguments)])
        script = f"{command} <<'END_OF_SCRIPT'\n{NODE_SCRIPT.read_text()}END_OF_SCRIPT"
        try:
            sent = self.call(
                "ssm send-command",
                InstanceIds=[instance_id],
                DocumentName="AWS-RunShellScript",
                Comment=f"vipward rollout: {request}",
                TimeoutSeconds=DELIVERY_SECONDS,
                Parameters={"commands": [script], "executionTimeout": [str(seconds)]},
            )
        except ApiError as error:
            if error.code == "InvalidInstanceId":
                raise Unreachable(f"the SSM Agent of {instance_id} is not registered, or not running") from error
            raise

        return Command(sent["Command"]["CommandId"], instance_id)

    def result(self, command: Command) -> Json | None:
        """None while the command is unfinished, which includes the time for which its agent is offline."""
        try:
            invocation = self.call("ssm get-command-invocation", CommandId=command.id, InstanceId=command.instance_id)
        except ApiError as error:
            # The API is eventually consistent.
            if error.code in ("InvocationDoesNotExist", "InvalidInstanceId"):
                return None
            raise

        return None if invocation["Status"] in UNFINISHED_STATUSES else read_result(invocation)

    def cancel(self, command: Command) -> None:
        self.call("ssm cancel-command", CommandId=command.id)


def read_result(invocation: Json) -> Json:
    command = f"command {invocation['CommandId']}"
    if invocation["Status"] != "Success":
        error = invocation.get("StandardErrorContent", "").strip().rpartition("\n")[2]
        raise Unreachable(f"{command} has the status {invocation['StatusDetails']}. {error}".strip())

    try:
        response = json.loads(invocation["StandardOutputContent"])
    except ValueError as error:
        raise Failure(f"the output of {command} is truncated or invalid, so its result is unknown") from error
    if "error" in response:
        raise Failure(response["error"])
    return dict(response["result"])

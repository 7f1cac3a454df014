"""EC2 and Run Command, through the AWS CLI."""

import contextlib
import json
import os
import re
import shlex
import subprocess
import tempfile
import time
from datetime import UTC, datetime, timedelta
from pathlib import Path

from .model import Cluster, Failure, Instance, Json, Unreachable

NODE_SCRIPT = Path(__file__).with_name("node.py")
# A command that has not started within this time never runs.
DELIVERY_SECONDS = 60
LONGEST_POLL_SECONDS = 5
BOOT_TIME = timedelta(minutes=15)
# The CLI repeats throttled and failed requests with exponential backoff.
RETRIES = {"AWS_RETRY_MODE": "standard", "AWS_MAX_ATTEMPTS": "10"}


class ApiError(Failure):
    def __init__(self, operation: str, output: str) -> None:
        super().__init__(f"`aws {operation}` failed: {output.strip()}")
        found = re.search(r"An error occurred \((.+?)\)", output)
        self.code = found[1] if found else None


class Aws:
    def __init__(self, program: str, cluster: Cluster) -> None:
        self.program, self.cluster = program, cluster
        # Whether each instance is outdated, by ID.
        self.outdated: dict[str, bool] = {}

    def call(self, operation: str, **parameters: object) -> Json:
        with tempfile.TemporaryDirectory(prefix="vipward-rollout-") as directory:
            request = Path(directory) / "request.json"
            request.write_text(json.dumps(parameters))
            options = ["--region", self.cluster.region, "--output", "json", "--cli-input-json", f"file://{request}"]
            done = subprocess.run(
                [self.program, *operation.split(), *options],
                env=RETRIES | dict(os.environ) | {"AWS_PAGER": "", "AWS_CLI_AUTO_PROMPT": "off"},
                stdin=subprocess.DEVNULL,
                capture_output=True,
                text=True,
            )

        if done.returncode:
            raise ApiError(operation, done.stderr)
        return dict(json.loads(done.stdout.strip() or "{}"))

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
        """Compares the contents of the versions, because reverting a change creates a new version too."""
        tags = {tag["Key"]: tag["Value"] for tag in instance.get("Tags", [])}
        if tags.get("aws:ec2launchtemplate:id") != template_id:
            return True

        if instance["InstanceId"] not in self.outdated:
            listed = self.call("ec2 describe-launch-template-versions", LaunchTemplateId=template_id)
            versions = {
                entry["VersionNumber"]: entry["LaunchTemplateData"] for entry in listed["LaunchTemplateVersions"]
            }
            launched = versions.get(int(tags["aws:ec2launchtemplate:version"]))
            self.outdated[instance["InstanceId"]] = launched != versions[max(versions)]
        return self.outdated[instance["InstanceId"]]

    def terminate(self, instance_id: str) -> None:
        self.call("ec2 terminate-instances", InstanceIds=[instance_id])
        self.call("ec2 wait instance-terminated", InstanceIds=[instance_id])

    # --- Run Command ------------------------------------------------------------------------------

    def run(self, instance_id: str, request: str, arguments: Json, seconds: int) -> Json:
        """Runs a request of node.py. SendCommand has no idempotency token, so every request is safe to repeat."""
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

        return read_result(self.await_invocation(instance_id, sent["Command"]["CommandId"], seconds))

    def await_invocation(self, instance_id: str, command_id: str, seconds: int) -> Json:
        started, pause = time.monotonic(), 0.5
        while True:
            time.sleep(pause)
            pause = min(pause * 1.5, LONGEST_POLL_SECONDS)
            waited = time.monotonic() - started
            try:
                invocation = self.call("ssm get-command-invocation", CommandId=command_id, InstanceId=instance_id)
            except ApiError as error:
                # The API is eventually consistent.
                if error.code not in ("InvocationDoesNotExist", "InvalidInstanceId"):
                    raise
                invocation = {"Status": "Pending"}

            is_running = invocation["Status"] in ("InProgress", "Cancelling")
            if not is_running and invocation["Status"] not in ("Pending", "Delayed"):
                return invocation

            if waited > DELIVERY_SECONDS + (seconds if is_running else 0):
                with contextlib.suppress(ApiError):
                    self.call("ssm cancel-command", CommandId=command_id)
                raise Unreachable(f"the SSM Agent of {instance_id} has not responded to command {command_id}")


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

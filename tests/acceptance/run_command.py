"""Systems Manager's Run Command, which executes shell scripts in the lab's machines.

Its behaviour follows the API reference for SendCommand and GetCommandInvocation, and the user guide's page on
`ssmmessages`:

- From version 3.3.40.0, the agent receives commands through Session Manager's channel, with the same permissions.
- SendCommand fails with InvalidInstanceId until the agent has registered. A command for an agent that has since gone
  offline is accepted, but not delivered. As "Understanding command statuses" describes, it remains InProgress until its
  time limits expire, and so does a command whose machine loses power.
- GetCommandInvocation is eventually consistent, has no output before the command ends, and truncates that output.

The delays and the share of throttled calls are arbitrary.
"""

import itertools
import json
import subprocess
import threading
import time
import uuid
from collections.abc import Callable
from typing import Any

from cloud import Cloud
from machine import ENVIRONMENT, Machine

OPERATIONS = ("SendCommand", "GetCommandInvocation", "CancelCommand")
LONGEST_OUTPUT, LONGEST_ERROR, LARGEST_REQUEST = 24000, 8000, 64000
REGISTRATION_SECONDS = 15
THROTTLED_EVERY, INVISIBLE_EVERY = 13, 7


class Refused(Exception):
    """The argument is the API's error code."""


class RunCommand:
    def __init__(self, cloud: Cloud, is_connected: Callable[[Machine], bool]) -> None:
        self.cloud, self.is_connected = cloud, is_connected
        # Everything that Systems Manager would store, by command ID.
        self.invocations: dict[str, dict[str, Any]] = {}
        self.deadlines: dict[str, float] = {}
        self.invisible: set[str] = set()
        self.registered: set[str] = set()
        self.calls = itertools.count(1)
        # Called with each accepted command's instance and comment, before the caller gets the response.
        self.observer: Callable[[str, str], None] = lambda *_: None

    def call(self, operation: str, request: dict[str, Any]) -> tuple[int, list[tuple[str, str]], bytes]:
        handler = dict(zip(OPERATIONS, (self.send, self.get, self.cancel)))[operation]
        try:
            if next(self.calls) % THROTTLED_EVERY == 0:
                raise Refused("ThrottlingException")
            return 200, [], json.dumps(handler(request)).encode()
        except Refused as refusal:
            return 400, [], json.dumps({"__type": str(refusal)}).encode()

    def send(self, request: dict[str, Any]) -> dict[str, Any]:
        (instance,), parameters = request["InstanceIds"], request["Parameters"]
        script = "\n".join(parameters["commands"])
        if request["DocumentName"] != "AWS-RunShellScript":
            raise Refused("InvalidDocument")
        if len(json.dumps(request)) > LARGEST_REQUEST:
            raise Refused("MaxDocumentSizeExceeded")
        if "{{" in script:  # This begins a reference to a parameter.
            raise Refused("InvalidParameters")

        machine = self.cloud.machines.get(instance)
        is_online = machine and self.is_connected(machine) and time.monotonic() > machine.started + REGISTRATION_SECONDS
        if is_online:
            self.registered.add(instance)
        if not machine or instance not in self.registered:
            raise Refused("InvalidInstanceId")

        command = str(uuid.uuid4())
        invocation = self.invocations[command] = {
            "CommandId": command,
            "InstanceId": instance,
            "Comment": request.get("Comment", ""),
            "ResponseCode": -1,
            "StandardOutputContent": "",
            "StandardErrorContent": "",
        } | status("InProgress")
        if len(self.invocations) % INVISIBLE_EVERY == 1:
            self.invisible.add(command)

        seconds = int(parameters.get("executionTimeout", [3600])[0])
        self.deadlines[command] = time.monotonic() + request.get("TimeoutSeconds", 3600) + seconds
        if is_online:
            threading.Thread(target=execute, args=(machine, script, seconds, invocation), daemon=True).start()
        self.observer(instance, invocation["Comment"])
        return {"Command": {"CommandId": command, "Status": "Pending"}}

    def get(self, request: dict[str, str]) -> dict[str, Any]:
        command = request["CommandId"]
        if command in self.invisible or self.invocations.get(command, {}).get("InstanceId") != request["InstanceId"]:
            self.invisible.discard(command)
            raise Refused("InvocationDoesNotExist")

        invocation = self.invocations[command]
        if invocation["Status"] == "InProgress" and time.monotonic() > self.deadlines[command]:
            invocation |= status("TimedOut")
        return invocation

    def cancel(self, request: dict[str, str]) -> dict[str, Any]:
        self.invocations[request["CommandId"]] |= status("Cancelled")
        return {}


def status(name: str) -> dict[str, str]:
    return {"Status": name, "StatusDetails": name}


def execute(machine: Machine, script: str, seconds: int, invocation: dict[str, Any]) -> None:
    """Runs the script as root with `sh`, without a terminal or HOME."""
    try:
        done = subprocess.run(
            [*machine.container.enter(), "sh", "-c", script],
            env=ENVIRONMENT | {"PATH": "/usr/sbin:/usr/bin:/sbin:/bin"},
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=seconds,
            start_new_session=True,
        )
    except subprocess.TimeoutExpired:
        invocation |= status("TimedOut")
        return

    if not machine.is_on:
        return

    invocation |= status("Failed" if done.returncode else "Success") | {
        "ResponseCode": done.returncode,
        "StandardOutputContent": done.stdout[:LONGEST_OUTPUT],
        "StandardErrorContent": done.stderr[:LONGEST_ERROR],
    }

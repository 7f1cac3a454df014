"""The node's side of a rollout. Run Command executes this file as root, with one request as its argument.

It prints one short JSON document, because Systems Manager stores and truncates the output. That document never has a
file's contents. The script must work with Python 3.9, and with the `vipward-configure` of earlier modules.
"""

from __future__ import annotations

import contextlib
import hashlib
import http.client
import ipaddress
import json
import os
import re
import socket
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

Json = dict[str, Any]

CONFIGURATION = Path("/etc/vipward/vipward.toml")
DROP_INS = Path("/etc/systemd/system/vipward.service.d")
PACKAGES = Path("/var/cache/vipward")
BOOT_STEPS = Path("/var/lib/vipward-boot")
BOOT_ERROR = Path("/etc/motd.d/vipward")
LOCK = Path("/run/vipward-rollout.lock")
# The reason for the rollout's own maintenance, which distinguishes it from an operator's.
PAUSED = Path("/run/vipward-rollout.paused")

LOCK_SECONDS = 90
# Even with JSON's escapes, a message of this length fits in Run Command's 24,000 characters.
LONGEST_MESSAGE = 1900


class Failed(Exception):
    """The request has failed. The message is for the operator."""


# --- summaries, which the caller also computes from Terraform's state ------------------------------


def layout(settings: Json) -> str:
    """A checksum of the nodes, groups and addresses."""

    def identity(address: Json) -> str:
        text = str(address.get("allocation_id") or address.get("ip") or address.get("destination"))
        with contextlib.suppress(ValueError):
            text = str(ipaddress.ip_network(text))
        return " ".join([text, *sorted(address.get("route_tables", []))])

    nodes = sorted((node["name"], node["links"]) for node in settings["nodes"])
    groups = sorted(
        (group["name"], sorted(group["priority"]), sorted(map(identity, group.get("addresses", []))))
        for group in settings["groups"]
    )
    return hashlib.sha256(json.dumps([nodes, groups]).encode()).hexdigest()


def arbiter(settings: Json) -> str | None:
    table = settings.get("arbiter")
    return f"{table['kind']} {table.get('bucket') or table.get('table')}" if table else None


# --- commands -------------------------------------------------------------------------------------


def execute(*command: str) -> subprocess.CompletedProcess[str]:
    try:
        return subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, errors="replace")
    except OSError as error:
        return subprocess.CompletedProcess(command, 127, "", f"cannot run {command[0]}: {error.strerror}")


def require(*command: str) -> None:
    done = execute(*command)
    if done.returncode:
        raise Failed(f"`{' '.join(command)}` failed:\n{done.stderr.strip() or done.stdout.strip()}")


def query(*arguments: str) -> Json:
    """The document that a vipward command prints, which is empty if there is none."""
    try:
        return dict(json.loads(execute("vipward", *arguments, "--json").stdout))
    except ValueError:
        return {}


def daemon_status() -> Json:
    status = query("status")
    return status if "standing" in status else {}


def poll(seconds: float, obstacle: Callable[[], str | None]) -> None:
    deadline = time.monotonic() + seconds
    while reason := obstacle():
        if time.monotonic() >= deadline:
            raise Failed(reason)
        time.sleep(1)


@contextlib.contextmanager
def exclusive() -> Iterator[None]:
    """Waits for the command of an interrupted rollout, which continues on the node."""
    import fcntl  # The caller imports this file too, and Windows lacks the module.

    def acquire() -> str | None:
        try:
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            return "a command of a different rollout is still running. Try again when it has finished."
        return None

    descriptor = os.open(LOCK, os.O_CREAT | os.O_WRONLY, 0o600)
    try:
        poll(LOCK_SECONDS, acquire)
        yield
    finally:
        os.close(descriptor)


def read(path: Path) -> bytes | None:
    return path.read_bytes() if path.exists() else None


def configuration_sha256() -> str | None:
    content = read(CONFIGURATION)
    return hashlib.sha256(content).hexdigest() if content else None


def unfinished_boot_steps() -> list[str]:
    return [name for name in ("3-setup", "4-node") if (BOOT_STEPS / name).exists()]


# --- requests that change nothing -----------------------------------------------------------------


def ping() -> None:
    """Shows that the agent is online while a different request is running."""


def inspect(tests_arbiter: bool, is_urgent: bool) -> Json:
    """An urgent inspection does not wait for a request that is changing the node."""
    with contextlib.nullcontext() if is_urgent else exclusive():
        return report(tests_arbiter)


def report(tests_arbiter: bool) -> Json:
    if tests_arbiter:
        # This renews the result in the status. Its exit code also depends on the peer, which may be down.
        execute("vipward", "check", "--cloud")

    settings, status = query("check", "--show"), daemon_status()
    return {
        "configuration_sha256": configuration_sha256(),
        "package": next((path.stem.removeprefix("vipward-") for path in PACKAGES.glob("vipward-*.deb")), None),
        "layout": layout(settings) if "nodes" in settings else None,
        "arbiter": arbiter(settings),
        "is_booting": bool(unfinished_boot_steps()) or not CONFIGURATION.exists(),
        "is_new": "state" in settings and is_new(Path(settings["state"]["directory"])),
        "pause": PAUSED.read_text() if PAUSED.exists() and status.get("standing") == "maintenance" else None,
        "status": summarize(status) if status else None,
    }


def is_new(state: Path) -> bool:
    """Whether the event log is complete, and shows that this node has never been eligible."""
    journal = read(state / "journal.jsonl")
    if journal is None or (state / "journal.jsonl.1").exists():
        return False
    return not re.search(rb'"to":"(probation|ready)"', journal)


def summarize(status: Json) -> Json:
    groups = {
        group["name"]: {
            "master": group["master"],
            "term": group["term"],
            "served_by": (group["verdict"] or {}).get("served_by"),
            "probe": (group["probe"] or {}).get("state"),
            "arbiter_problem": (group["arbiter"] or {}).get("problem"),
        }
        for group in status["groups"]
    }
    has_quorum = all(group["quorum"] for group in status["groups"])

    return {
        "standing": status["standing"],
        "votes": has_quorum and status["muted_ms"] == 0 and status["standing"] != "joining",
        "has_drifted": (status["reference"] or {}).get("consistent") is False,
        "defect": defect(status),
        "reachable_peers": [peer["name"] for peer in status["peers"] if any(link["up"] for link in peer["links"])],
        "own_failures": {peer["name"]: peer["own_failure"] for peer in status["peers"] if peer.get("own_failure")},
        "groups": groups,
        "drains": {drain["node"]: drain["connections"] for drain in status["drains"] if drain["connections"]},
        "drain_seconds": max((drain["left_s"] for drain in status["drains"]), default=0),
    }


def defect(status: Json) -> str | None:
    if status["failing"]:
        return f"fails a check: {status['failing']}"
    if not status["preflight"]["ok"]:
        return f"fails its preflight: {'; '.join(status['preflight']['problems'][:1])}"

    standbys = [standby for group in status["groups"] for standby in (group["verdict"] or {}).get("able", [])]
    return next(
        (entry["defect"] for entry in standbys if entry["node"] == status["node"] and entry.get("defect")), None
    )


def await_boot(seconds: int) -> None:
    def obstacle() -> str | None:
        if steps := unfinished_boot_steps():
            error = (read(BOOT_ERROR) or b"").decode(errors="replace")
            return f"the boot step {steps[0]} has not succeeded; see /var/log/cloud-init-output.log\n{error}"
        return None if daemon_status() else "vipward is not running; see `journalctl -u vipward`"

    poll(seconds, obstacle)


def await_checks(seconds: int) -> None:
    """Tests only this node, for the times when `vipward wait` cannot succeed yet."""
    started = time.monotonic()

    def obstacle() -> str | None:
        waited_ms = (time.monotonic() - started) * 1000
        if not (status := daemon_status()):
            return "vipward is not running; see `journalctl -u vipward`"

        for check in status["checks"]:
            age = check.get("passed_ms_ago")
            if (check["fatal"] or check.get("comparative")) and (age is None or age >= waited_ms):
                return f"check {check['name']} has not passed: {check['reason'] or 'it has no new result'}"
        return None

    poll(seconds, obstacle)


def wait(seconds: int) -> None:
    """Gives up early if clients cannot use this master, so that the caller can switch back."""
    command = ["vipward", "wait", "--timeout", f"{seconds}s"]
    with subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, encoding="utf-8") as process:
        while True:
            try:
                errors = process.communicate(timeout=10)[1]
                break
            except subprocess.TimeoutExpired:
                if is_failing_master(daemon_status()):
                    process.terminate()

    if process.returncode:
        raise Failed(f"`{' '.join(command)}` failed:\n{errors}")


def unloaded_edits() -> Json:
    """Whether `vipward wait` objects to the load balancer's files. Its other conditions fail during a replacement."""
    result = query("wait", "--timeout", "0s")
    unmet = {entry["condition"]: entry["message"] for entry in result.get("waiting_for", [])}
    if "safe" not in result or "daemon" in unmet:
        return {"problem": "it is unknown whether the load balancer has loaded its files"}
    return {"problem": printable(unmet["loaded"]) if "loaded" in unmet else None}


def is_failing_master(status: Json) -> bool:
    alarms = [alarm["name"] for peer in status.get("peers", []) for alarm in peer["alarms"]]
    return "vip-unreachable" in alarms and any(group["role"] == "master" for group in status["groups"])


def probe(group: str, seconds: int) -> Json:
    """Judges the VIP by requests that this node sends from now on. The first result may be of an earlier request."""
    path = query("check", "--show")["admin"]["socket"]
    started, (passed_before, failed_before) = time.monotonic(), probe_counts(path, group)

    while True:
        time.sleep(0.5)
        passed, failed = probe_counts(path, group)
        status = next(entry for entry in daemon_status()["groups"] if entry["name"] == group)
        result = (status["probe"] or {"state": "unknown", "reason": "it has no probe"}) | {"master": status["master"]}

        if result["state"] == "passing" and passed - passed_before >= 2:
            return result
        if result["state"] == "failing" and failed - failed_before >= 3:
            return result
        if time.monotonic() - started > (min(seconds, 60) if result["state"] == "unknown" else seconds):
            return result | {"state": "unknown", "reason": result["reason"] or "it has no new result"}


def probe_counts(path: str, group: str) -> list[float]:
    """The numbers of passed and failed requests."""
    with contextlib.closing(http.client.HTTPConnection("localhost")) as connection:
        connection.sock = socket.socket(socket.AF_UNIX)
        connection.sock.settimeout(10)
        connection.sock.connect(path)
        connection.request("GET", "/metrics")
        lines = connection.getresponse().read().decode().splitlines()

    counters = [
        line for line in lines if line.startswith("vipward_probe_requests_total") and f'group="{group}"' in line
    ]
    return [
        sum(float(line.split()[-1]) for line in counters if f'outcome="{outcome}"' in line)
        for outcome in ("passed", "failed")
    ]


# --- requests that change the node ----------------------------------------------------------------


@exclusive()
def configure(sha256: str) -> Json:
    previous = {
        path: read(path) for path in (CONFIGURATION, DROP_INS / "kernel-addresses.conf", DROP_INS / "pull.conf")
    }
    done = execute("vipward-configure")

    if done.returncode:
        reload = query("reload", "--dry-run")
        if reload.get("accepted") is False and read(CONFIGURATION) != previous[CONFIGURATION]:
            restore(previous)
            raise Failed(refusal(reload))
        # Any earlier output is that of `setup`, which may print secrets.
        raise Failed(done.stderr.rpartition("vipward-configure: ")[2])

    if configuration_sha256() != sha256:
        raise Failed("the configuration in Parameter Store differs from Terraform's state. Run `terraform apply`.")
    if daemon_status().get("standing") != "maintenance":
        PAUSED.unlink(missing_ok=True)

    # After an upgrade, "nothing had changed" refers only to the files.
    notes = re.findall("(?m)^vipward-configure: (.{,300})", done.stdout)[-5:]
    return {"notes": [printable(note) for note in notes if note != "nothing had changed" or len(notes) == 1]}


def restore(files: dict[Path, bytes | None]) -> None:
    """A refused file would take effect at the daemon's next start. The reload clears the alarm `reload-refused`."""
    for path, content in files.items():
        if content is None:
            path.unlink(missing_ok=True)
        elif content != read(path):
            temporary = path.with_name(f"{path.name}.new")
            with temporary.open("wb") as file:
                copy_access(path, file.fileno())
                file.write(content)
                file.flush()
                os.fsync(file.fileno())
            temporary.replace(path)

    require("systemctl", "daemon-reload")
    require("vipward", "reload")


def copy_access(source: Path, descriptor: int) -> None:
    """vipward.toml is private, and the daemon reads it through its group. Only a drop-in can be missing."""
    if source.exists():
        status = source.stat()
        os.fchown(descriptor, status.st_uid, status.st_gid)
        os.fchmod(descriptor, status.st_mode & 0o777)
    else:
        os.fchmod(descriptor, 0o644)


def refusal(reload: Json) -> str:
    is_structural = any(
        re.search(r"\b(arbiter|groups?|address(es)?|private_ip)\b", problem) for problem in reload["problems"]
    )
    procedure = "Change groups, addresses or the arbiter" if is_structural else "Change a setting"
    advice = f"The previous file is in place. Revert the change, or follow '{procedure}' in the module's README."
    return "\n".join(["a reload cannot apply this change:", *reload["problems"], advice])


def adopt_files(files: str, seconds: int) -> Json:
    """Ends a new node's quarantine."""

    def joining() -> str | None:
        status = daemon_status()
        has_joined = status.get("standing", "joining") != "joining"
        return None if has_joined else f"the node has not joined the cluster: {status.get('standing_reason')}"

    poll(seconds, joining)
    status = daemon_status()
    if status["standing"] != "quarantined":
        return {}

    if files == "image":
        # An admitted node receives clients if the master fails.
        await_checks(seconds)
        require("vipward", "admit", status["node"])
        return {"notes": ["admitted with its image's files"]}

    # An automatic repair may be running, during which `sync` fails.
    pulls = query("check", "--show").get("consistency", {}).get("repair") == "pull"
    poll(min(seconds, 60) if pulls else 0, sync)
    return {"notes": ["copied the master's files"]}


@exclusive()
def sync() -> str | None:
    """Returns the error, without the changed lines and commands that `sync` prints."""
    result = query("sync", "--yes")
    if result.get("ok"):
        return None
    reasons = [result.get("message", "it printed no result"), *result.get("not_copied", [])]
    return "\n".join(["`vipward sync` failed; run it on the node for the details:", *reasons])


@exclusive()
def switch_over(group: str, to: str, options: list[str]) -> None:
    require("vipward", "switchover", "--group", group, "--to", to, *options)


@exclusive()
def begin_maintenance(target: str) -> None:
    require("vipward", "maintenance", "on", "--node", target)


@exclusive()
def pause(reason: str) -> None:
    if daemon_status().get("standing") != "maintenance":
        PAUSED.write_text(reason)
        try:
            require("vipward", "maintenance", "on")
        except Failed:
            PAUSED.unlink()
            raise


@exclusive()
def resume(seconds: int) -> None:
    """Undoes `pause`. The node was in service with its files, even if a new master has different ones."""
    overridden_digests: set[str | None] = set()

    def obstacle() -> str | None:
        status = daemon_status()
        standing, reference = status.get("standing"), status.get("reference") or {}

        # A node that has missed the change is quarantined, and one that has seen it stays on probation.
        is_held_back = standing == "quarantined" or (standing == "probation" and reference.get("consistent") is False)
        if reason == b"replacement" and is_held_back and reference.get("digest") not in overridden_digests:
            require("vipward", "admit", status["node"])
            overridden_digests.add(reference.get("digest"))

        return None if standing == "ready" else f"the node is not ready: {status.get('standing_reason')}"

    if reason := read(PAUSED):
        require("vipward", "maintenance", "off")
        PAUSED.unlink()
        poll(seconds, obstacle)


# --- the protocol ---------------------------------------------------------------------------------

REQUESTS: dict[str, Callable[..., Json | None]] = {
    "adopt_files": adopt_files,
    "await_boot": await_boot,
    "await_checks": await_checks,
    "begin_maintenance": begin_maintenance,
    "configure": configure,
    "inspect": inspect,
    "pause": pause,
    "ping": ping,
    "probe": probe,
    "resume": resume,
    "switch_over": switch_over,
    "unloaded_edits": unloaded_edits,
    "wait": wait,
}


def printable(message: str) -> str:
    """Removes the query strings of URLs, which may be signatures, and the middle of a long message."""
    message = re.sub(r"(://[^\s?]+)\?\S+", r"\1", message.strip())
    half = LONGEST_MESSAGE // 2
    return message if len(message) <= LONGEST_MESSAGE else f"{message[:half]}\n[...]\n{message[-half:]}"


def respond(request: str, arguments: Json) -> Json:
    try:
        return {"result": REQUESTS[request](**arguments) or {}}
    except Failed as failure:
        return {"error": printable(str(failure))}


if __name__ == "__main__":
    os.environ["PATH"] = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
    print(json.dumps(respond(sys.argv[1], json.loads(sys.argv[2]))))

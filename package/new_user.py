#!/usr/bin/env python3
"""Follows docs/install.md as a new user, in three clean containers with systemd, and judges the result as a client.

    package/new_user.py    requires package/build, curl and the prerequisites of package/test

The test runs the commands of the guide's numbered steps and no others, each on the machines that its comment names. Commands on
nodes run on a terminal. The last line is "N passed, N failed, 0 skipped".
"""

import importlib.machinery
import importlib.util
import os
import pty
import re
import select
import shutil
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from typing import Any

MAX_ACTIONS = 12
MAX_COMMANDS_PER_NODE = 3
TIMEOUT = 120
SPACE = "vipward-new-user"
NODES = {"lb-a": "10.0.1.10", "lb-b": "10.0.2.10", "witness": "10.0.3.10"}
BALANCERS = ["lb-a", "lb-b"]
ENVIRONMENT = {"PATH": "/usr/sbin:/usr/bin:/sbin:/bin", "TERM": "dumb", "AWS_EC2_METADATA_DISABLED": "true"}
TOKEN = re.compile(r"-----BEGIN VIPWARD JOIN TOKEN-----.*-----END VIPWARD JOIN TOKEN-----", re.S)


def load_containers() -> Any:
    """Imports package/test, which has the container helpers."""
    loader = importlib.machinery.SourceFileLoader("package_test", str(Path(__file__).with_name("test")))
    spec = importlib.util.spec_from_loader(loader.name, loader)
    assert spec
    module = importlib.util.module_from_spec(spec)
    loader.exec_module(module)
    return module


containers = load_containers()


def connect(prefix: str = SPACE) -> None:
    """Creates a LAN for the machines and the client, in network namespaces."""
    run = containers.run
    lan = ("ip", "-n", prefix)
    run("ip", "netns", "add", prefix)
    run(*lan, "link", "add", "lan", "type", "bridge")
    run(*lan, "address", "add", "10.0.0.1/16", "dev", "lan")
    run(*lan, "link", "set", "lan", "up")
    for name, ip in NODES.items():
        space = f"{prefix}-{name}"
        run("ip", "netns", "add", space)
        run(*lan, "link", "add", name, "type", "veth", "peer", "name", "eth0", "netns", space)
        run(*lan, "link", "set", name, "master", "lan", "up")
        run("ip", "-n", space, "address", "add", f"{ip}/16", "dev", "eth0")
        run("ip", "-n", space, "link", "set", "eth0", "up")
        run("ip", "-n", space, "link", "set", "lo", "up")


def disconnect(prefix: str = SPACE) -> None:
    for space in [prefix, *(f"{prefix}-{name}" for name in NODES)]:
        containers.run("ip", "netns", "delete", space, check=False)


def guide() -> list[tuple[str, str]]:
    """The commands of the numbered steps, each with the place where it runs."""
    text = (containers.REPOSITORY / "docs/install.md").read_text(encoding="utf-8")
    steps = "".join(re.findall(r"^## \d\..*?(?=^## )", text, re.M | re.S))
    lines = "".join(re.findall(r"```sh\n(.*?)```", steps, re.S)).splitlines()
    return [(command.strip(), place) for command, place in (line.split("# on ") for line in lines)]


def boot(machine: Any, package: Path) -> None:
    """Boots a machine as the guide expects it: with sudo, a copy of the package, and nginx on a load balancer."""
    is_balancer = machine.name in BALANCERS
    machine.chroot("apt-get", "install", "-yq", "--no-install-recommends", "sudo", *(["nginx-light"] if is_balancer else []))
    if is_balancer:
        (machine.root / "var/www/html/index.html").write_text(machine.name)
    shutil.copy(package, machine.root / "srv")
    (machine.root / "etc/hosts").write_text(f"127.0.0.1 localhost server {machine.name}\n")
    machine.start(f"--network-namespace-path=/run/netns/{SPACE}-{machine.name}")


def wait_booted(machine: Any) -> None:
    deadline = time.monotonic() + TIMEOUT
    while machine.inside("systemctl", "is-system-running").strip() not in ("running", "degraded"):
        if time.monotonic() > deadline:
            raise RuntimeError(f"{machine.name} did not boot:\n{(machine.path / 'console').read_text()[-1500:]}")
        time.sleep(0.2)
    # A hostname that is not the node's name, so that vipward must recognize the node by its address.
    machine.inside("hostname", "server")


class User:
    """Runs commands, and counts every execution and every paste."""

    def __init__(self, machines: dict[str, Any]) -> None:
        self.machines = machines
        self.executions: list[str] = []
        self.pastes = 0
        self.token = ""
        self.pages: list[str] = []

    def follow(self, command: str, place: str) -> None:
        if place == "a client":
            self.executions.append(place)
            client = ["ip", "netns", "exec", SPACE, "sh", "-c", command]
            done = subprocess.run(client, capture_output=True, text=True, env=ENVIRONMENT, timeout=TIMEOUT, check=False)
            if done.returncode:
                raise RuntimeError(f"`{command}` failed:\n{done.stderr}")
            self.pages.append(done.stdout)
            return
        places = {"each node": list(self.machines), "the master": self.pages[-1:], "lb-b and the witness": ["lb-b", "witness"]}
        for name in places.get(place, [place]):
            self.executions.append(name)
            screen = self.type_in(self.machines[name], command)
            if token := TOKEN.search(screen):
                if self.token:
                    raise RuntimeError(f"{name} displayed the pasted token")
                self.token = token[0].replace("\r", "")

    def type_in(self, machine: Any, command: str) -> str:
        """Runs a command on a terminal, pastes the token if it asks for one, and returns the screen."""
        terminal, device = pty.openpty()
        enter = ["nsenter", "-t", machine.init(), "-m", "-u", "-i", "-n", "-p", "-r", "-w"]
        shell = [*enter, "setsid", "--ctty", "--wait", "sh", "-c", f"cd /srv && {command}"]
        screen, has_pasted, has_confirmed, deadline = b"", False, False, time.monotonic() + TIMEOUT
        process = subprocess.Popen(shell, stdin=device, stdout=device, stderr=device, env=ENVIRONMENT)
        try:
            while time.monotonic() < deadline:
                has_ended = process.poll() is not None
                if select.select([terminal], [], [], 0.1)[0]:
                    screen += os.read(terminal, 4096)
                elif has_ended:
                    break
                if b"[Y/n]" in screen and not has_confirmed:  # apt asks before it installs recommended packages.
                    os.write(terminal, b"\n")
                    has_confirmed = True
                if b"press Enter" in screen and not has_pasted:
                    os.write(terminal, f"{self.token}\n".encode())
                    has_pasted = True
                    self.pastes += 1
        finally:
            process.kill()
            os.close(terminal)
            os.close(device)
        text = screen.decode(errors="replace")
        if process.wait():
            raise RuntimeError(f"`{command}` failed on {machine.name}:\n{text}")
        return text


def judge(user: User) -> None:
    judged, machines = containers.judged, user.machines
    judged("a client is served, and after the failover by the other load balancer", "" if sorted(user.pages) == BALANCERS else str(user.pages))
    actions = len(user.executions) + user.pastes
    judged(f"the guide takes {len(user.executions)} commands and {user.pastes} pastes", "" if actions <= MAX_ACTIONS else f"more than {MAX_ACTIONS}")
    # The first command on each node installs the package.
    busy = [name for name in machines if user.executions.count(name) - 1 > MAX_COMMANDS_PER_NODE]
    judged(f"no node needs more than {MAX_COMMANDS_PER_NODE} commands after the package", ", ".join(busy))
    keys = {machine.inside("stat", "-c", "%U %a", "/etc/vipward/cluster.key").strip() for machine in machines.values()}
    judged("only the service's user can read the key", "" if keys == {"vipward 600"} else str(keys))
    capable = [name for name, machine in machines.items() if machine.inside("systemctl", "show", "-P", "AmbientCapabilities", "vipward").strip()]
    judged("only the load balancers have capabilities", "" if capable == BALANCERS else str(capable))

    # The state of a node on which `init` ran without --start.
    stopped = machines[user.pages[0]]
    stopped.inside("sh", "-c", "systemctl stop vipward && rm -r /var/lib/vipward")
    output = stopped.inside("sudo", "-u", "vipward", "vipward", "check", "--cloud")
    judged("check --cloud passes before the first start", "" if output.rstrip().rpartition("\n")[2].startswith("READY TO START") else output)


def main() -> int:
    package = next((containers.TARGET / "package").glob(f"vipward_*_{containers.DEBIAN}.deb"), None)
    if not package:
        sys.exit("package/new_user.py: no package found: run package/build first")
    containers.root()
    disconnect()
    machines: dict[str, Any] = {}
    with tempfile.TemporaryDirectory(prefix="vipward-new-user-") as directory:
        try:
            connect()
            for name in NODES:
                machines[name] = containers.Machine(directory, name)
                boot(machines[name], package)
            for machine in machines.values():
                wait_booted(machine)
            user = User(machines)
            for command, place in guide():
                user.follow(command, place)
            judge(user)
        except (RuntimeError, subprocess.TimeoutExpired) as error:
            booted = {name: machine for name, machine in machines.items() if machine.process and machine.process.poll() is None}
            states = [f"--- {name}\n{machine.inside('vipward', 'status', '--long')}" for name, machine in booted.items()]
            containers.judged("a new user follows the guide", "\n".join([str(error), *states]))
        finally:
            for machine in machines.values():
                machine.remove()
            disconnect()
    print(f"{containers.counts['ok']} passed, {containers.counts['FAILED']} failed, 0 skipped")
    return 1 if containers.counts["FAILED"] else 0


if __name__ == "__main__":
    sys.exit(main())

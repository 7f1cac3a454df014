"""Machines on one bridge, each with its own network and processes. This process is their client."""

import json
import os
import select
import shutil
import socket
import subprocess
from pathlib import Path

from configs import ADDRESSES, BALANCERS, LOCAL, SCRIPTS, SERVICE, SHARED, Config
from harness.network import delete_namespace, inside, ip, plug
from pid_namespace import MOUNT_PROC, PidNamespace
from topology import run
from waiting import demand, wait_until

PORT = 80
CONNECT_SECONDS = 1


class Machine:
    """A machine that runs `command` as its daemon. Its public methods are the faults and repairs of the cases."""

    def __init__(self, name: str, command: list[str], logs: Path) -> None:
        self.name, self.command = name, command
        self.directory = Path(SHARED, name)
        self.directory.mkdir()
        self.log = logs / f"{name}.log"
        self.listener: socket.socket | None = None

    def power_on(self) -> None:
        plug(None, self.name, self.name, bridge="br0")
        ip(
            self.name,
            f"address add {ADDRESSES[self.name]}/24 dev eth0",
            "link add eth1 up type veth peer name uplink",
            "link set uplink up",
        )
        # The kernel reports a carrier with a delay, which a daemon would take for a fault.
        for link in ("eth0", "eth1"):
            wait_until(
                f"{link} is up", lambda link=link: "state UP" in run("ip", "-n", self.name, "link", "show", link)
            )
        with inside(self.name):
            self.listener = socket.create_server(("", PORT))
        self.processes = PidNamespace()
        self.start_service()
        self.start_daemon()

    def power_off(self) -> None:
        # The link goes first, so that the peers see no socket close.
        self.disconnect()
        # A namespace's first process exits only after the others have been reaped.
        self.processes.init.kill()
        for process in (self.daemon, self.service, self.processes.init):
            process.wait()
        if self.listener:
            self.listener.close()
        self.listener = None
        run("ip", "link", "delete", self.name)
        delete_namespace(self.name)
        for pid_file in self.directory.glob("*.pid"):
            pid_file.unlink()

    def start_daemon(self) -> None:
        self.daemon = self._spawn(self.command)

    def stop_daemon(self) -> None:
        self.daemon.terminate()
        demand(self.daemon.wait(timeout=30) == 0, f"the daemon of {self.name} did not exit with 0")

    def start_service(self) -> None:
        self.service = self._spawn([f"{SHARED}/{SERVICE}", "infinity"])
        # A daemon's first check would otherwise race with the service's start.
        wait_until("the service runs", lambda: self._spawn(["pidof", "-q", SERVICE]).wait() == 0)

    def kill_service(self) -> None:
        self.service.kill()
        self.service.wait()

    def fail_check(self) -> None:
        (self.directory / "broken").touch()

    def pass_check(self) -> None:
        (self.directory / "broken").unlink()

    def unplug_eth1(self) -> None:
        run("ip", "-n", self.name, "link", "set", "uplink", "down")

    def plug_eth1(self) -> None:
        run("ip", "-n", self.name, "link", "set", "uplink", "up")

    def disconnect(self) -> None:
        """Cuts the machine off from the network. Its link stays up."""
        run("ip", "link", "set", self.name, "nomaster")

    def _spawn(self, command: list[str]) -> subprocess.Popen[bytes]:
        mount = ["sh", "-c", f'mount --bind "$0" {LOCAL} && exec "$@"', str(self.directory)]
        environment = {"PATH": f"{SHARED}:{os.environ['PATH']}", "AWS_EC2_METADATA_DISABLED": "true"}
        with self.log.open("ab") as log, self.processes.entered():
            return subprocess.Popen(
                ["ip", "netns", "exec", self.name, *MOUNT_PROC, *mount, *command],
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                env=environment,
            )


class Network:
    """The machines of one case, for keepalived or for vipward. Requires private network and mount namespaces."""

    def __init__(self, config: Config, program: str, logs: Path) -> None:
        run("mount", "-t", "tmpfs", "-o", "mode=755", "case", "/run")
        for directory in (SHARED, LOCAL):
            os.mkdir(directory)
        ip(
            None,
            "link set lo up",
            "link add br0 address 02:00:00:00:00:01 up type bridge",
            "address add 10.0.1.1/24 dev br0",
        )
        for name, body in SCRIPTS.items():
            Path(SHARED, name).write_text(f"#!/bin/sh\n{body}\n")
            Path(SHARED, name).chmod(0o755)
        shutil.copy("/bin/sleep", f"{SHARED}/{SERVICE}")
        for node in BALANCERS:
            Path(SHARED, f"{node}.conf").write_text(config.text(node))
        commands = keepalived_commands() if program == "keepalived" else vipward_commands(logs)
        self.machines = {name: Machine(name, command, logs) for name, command in commands.items()}

    def holder(self, vip: str) -> str | None:
        """The machine that accepts a client's connection to `vip`."""
        listeners = {machine.listener: name for name, machine in self.machines.items() if machine.listener}
        try:
            with socket.create_connection((vip, PORT), timeout=CONNECT_SECONDS) as client:
                while ready := select.select(list(listeners), [], [], CONNECT_SECONDS)[0]:
                    connection, address = ready[0].accept()
                    connection.close()
                    if address == client.getsockname():
                        return listeners[ready[0]]
        except OSError:
            pass
        return None

    def can_all_vote(self) -> bool:
        """Whether the voting delay of every running vipward daemon has ended."""
        running = [machine for machine in self.machines.values() if machine.daemon.poll() is None]
        for machine in running:
            command = [os.environ["VIPWARD"], "status", "--json", "--socket", str(machine.directory / "admin.sock")]
            status = subprocess.run(command, capture_output=True, check=False).stdout
            if not status or json.loads(status)["muted_ms"]:
                return False
        return True

    def calls(self, node: str) -> list[str]:
        """The hook calls on a machine so far."""
        path = self.machines[node].directory / "calls"
        return path.read_text().splitlines() if path.exists() else []


def keepalived_commands() -> dict[str, list[str]]:
    options = [
        "--dont-fork",
        "--log-console",
        "--no-syslog",
        "--vrrp",
        f"--pid={LOCAL}/keepalived.pid",
        f"--vrrp_pid={LOCAL}/vrrp.pid",
    ]
    return {node: ["keepalived", *options, f"--use-file={SHARED}/{node}.conf"] for node in BALANCERS}


def vipward_commands(logs: Path) -> dict[str, list[str]]:
    """Imports the configuration. Only the node's name, the paths and the length of probation are changed."""
    binary = os.environ["VIPWARD"]
    files = [f"{node}={SHARED}/{node}.conf" for node in BALANCERS]
    imported = run(
        binary, "import", *files, "--witness", ADDRESSES["witness"], "--provider", "announced", "--root", "/"
    )
    (logs / "imported.toml").write_text(imported)
    key = Path(SHARED, "cluster.key")
    key.touch(mode=0o600)
    key.write_text(run(binary, "keygen"))
    shared = imported.replace("/etc/vipward/cluster.key", str(key)).replace(
        "[timing]\n", '[timing]\nprobation = "1s"\n'
    )
    for node in ADDRESSES:
        local = f'node = "{node}"\nadmin.socket = "{LOCAL}/admin.sock"\nstate.directory = "{LOCAL}"\n'
        Path(SHARED, f"{node}.toml").write_text(local + shared)
    return {node: [binary, "run", "--config", f"{SHARED}/{node}.toml"] for node in ADDRESSES}

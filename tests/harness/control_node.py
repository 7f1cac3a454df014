"""Ansible's control node, which reaches containers over SSH."""

from collections.abc import Mapping
from pathlib import Path

from .commands import run
from .containers import Container


class ControlNode:
    def __init__(self, directory: Path) -> None:
        self.directory, self.key = directory, directory / "key"
        run("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", self.key)
        # The default polling would take CPU time from the cluster.
        self.write("ansible.cfg", "[defaults]\ninternal_poll_interval = 0.02\n")

    def write(self, name: str, text: str) -> str:
        path = self.directory / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
        return str(path)

    def manage(self, machines: Mapping[str, Container], addresses: Mapping[str, str]) -> None:
        """Makes the machines the inventory group `vipward`."""
        for machine in machines.values():
            machine.write("root/.ssh/authorized_keys", self.key.with_suffix(".pub").read_text())
        hosts = "".join(f"{name} ansible_host={addresses[name]}\n" for name in machines)
        self.write("inventory", f"[vipward]\n{hosts}")

    def playbook_command(self) -> list[str]:
        known_hosts = f"-o UserKnownHostsFile={self.directory}/hosts -o StrictHostKeyChecking=accept-new"
        return [
            "env",
            f"ANSIBLE_SSH_ARGS={known_hosts} -o ControlMaster=auto -o ControlPersist=10",
            f"ANSIBLE_SSH_CONTROL_PATH_DIR={self.directory}",
            "ANSIBLE_PIPELINING=1",
            f"ANSIBLE_CONFIG={self.directory}/ansible.cfg",
            "LC_ALL=C.UTF-8",
            "ansible-playbook",
            f"--inventory={self.directory}/inventory",
            f"--private-key={self.key}",
        ]

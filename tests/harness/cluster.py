"""Forms a cluster from machines on which vipward is installed, with the commands of the install guide."""

import json
import re
from collections.abc import Iterable
from typing import Generic, TypeVar

from .catalogue.configurations import Configuration, initialize
from .containers import Container

CONFIG = "/etc/vipward/vipward.toml"
BALANCERS = ["lb-a", "lb-b"]
MachineType = TypeVar("MachineType", bound=Container)


def with_timing(text: str, **settings: object) -> str:
    """Sets keys of the table `[timing]` in the text of a `vipward.toml`."""
    if "[timing]\n" not in text:
        text += "\n[timing]\n"

    for key, value in settings.items():
        text = re.sub(rf"(?m)^{key} .*\n", "", text)
        text = text.replace("[timing]\n", f"[timing]\n{key} = {json.dumps(value)}\n")
    return text


class InstalledCluster(Generic[MachineType]):
    """The configuration is written on lb-a. Each suite adds its own network, site and faults."""

    def __init__(self, machines: Iterable[MachineType], addresses: dict[str, str], balancer: str) -> None:
        self.machines = {machine.name: machine for machine in machines}
        self.first, self.addresses, self.balancer = self.machines["lb-a"], addresses, balancer

    def run_init(self, vip: str, *options: str) -> Configuration:
        nodes = ",".join(self.addresses[name] for name in BALANCERS)
        return initialize(self.first, [f"--nodes {nodes} --vip {vip} --balancer {self.balancer}", *options])

    def token(self, configuration: Configuration, **timing: object) -> str:
        """Changes the configuration's timing, and returns its join token."""
        path = f"{configuration.directory}/vipward.toml"
        self.first.write(path, with_timing(self.first.read(path), **timing))
        return self.first.shell(f"vipward init --print-token --dir {configuration.directory}")

    def start(self, token: str) -> None:
        """Joins all nodes, and then starts their daemons."""
        for machine in self.machines.values():
            machine.shell("vipward init --join; systemctl enable vipward", token)
        for machine in self.machines.values():
            machine.shell("systemctl start vipward")

"""A cluster in containers with systemd, installed from the package and configured by `vipward init`, and a client on its LAN."""

import json
import shutil
import sys
from pathlib import Path
from typing import Any

# The other tests in this directory import this module before the harness.
sys.path.append(str(Path(__file__).resolve().parents[1]))
from harness.cluster import BALANCERS, InstalledCluster  # noqa: E402
from harness.commands import run  # noqa: E402
from harness.containers import Container  # noqa: E402
from harness.network import add_namespace, delete_namespace, ip, plug  # noqa: E402
from harness.packages import find_package as find_package  # noqa: E402
from harness.waiting import wait  # noqa: E402

NODES = {"lb-a": "10.0.1.10", "lb-b": "10.0.2.10", "witness": "10.0.3.10"}
VIP = "10.0.0.50"
# The only edit of the generated file, which shortens the tests.
PROBATION = "1s"


class Cluster(InstalledCluster[Container]):
    """Two load balancers and, unless `nodes` omits it, a witness. `name` tells clusters that run together apart."""

    def __init__(
        self, name: str, directory: str, balancer: str = "nginx", nodes: tuple[str, ...] = tuple(NODES)
    ) -> None:
        super().__init__((Container(directory, node) for node in nodes), NODES, balancer)
        self.space = f"vipward-{name}"

    def install(self, *extra: str, with_vipward: bool = True) -> None:
        """Boots the machines with the package and the `extra` packages. Each load balancer's page is its name."""
        self.disconnect()
        add_namespace(self.space)
        ip(self.space, "link add lan up type bridge", "address add 10.0.0.1/16 dev lan")
        package = find_package()
        for name, machine in self.machines.items():
            plug(self.space, name, f"{self.space}-{name}", bridge="lan")
            ip(f"{self.space}-{name}", f"address add {NODES[name]}/16 dev eth0")
            shutil.copy(package, machine.root / "srv")
            software = ["nginx-light" if self.balancer == "nginx" else "haproxy"] if name in BALANCERS else []
            software += [f"/srv/{package.name}"] if with_vipward else []
            machine.install("sudo", *software, *extra)
            (machine.root / "etc/hosts").write_text("127.0.0.1 localhost server\n")
            self.boot(name)
        for name in BALANCERS:
            self.shell(name, f"mkdir -p /var/www/html; printf {name} >/var/www/html/index.html")

    def initialize(self, options: str = f"--witness {NODES['witness']}") -> str:
        """Runs `vipward init` on the first node, and returns the join token."""
        return self.token(self.run_init(f"announced={VIP}", options), probation=PROBATION)

    def shell(self, name: str, script: str, *, succeeds: bool = True) -> str:
        return self.machines[name].shell(f"cd /etc/{self.balancer} 2>/dev/null || true\n{script}", succeeds=succeeds)

    def boot(self, name: str) -> None:
        self.machines[name].start(f"{self.space}-{name}")
        self.machines[name].wait_booted()
        self.machines[name].inside("hostname", "server")

    def cut_power(self, name: str) -> None:
        self.machines[name].cut_power()
        # The network namespace outlives the container.
        run("ip", "-n", f"{self.space}-{name}", "address", "flush", "to", VIP)

    def reboot(self, name: str) -> None:
        self.shell(name, "systemctl stop vipward")
        self.cut_power(name)
        self.boot(name)

    def status(self, name: str) -> dict[str, Any]:
        output = self.machines[name].inside("vipward", "status", "--json")
        return dict(json.loads(output)) if output.startswith("{") else {"standing": "joining"}

    def server(self) -> str:
        """The load balancer that serves a client, if any."""
        return run("ip", "netns", "exec", self.space, "curl", "-sf", "-m", "1", f"http://{VIP}/", check=False)

    def settle(self) -> tuple[str, str]:
        """Waits until both load balancers are ready and in sync. Returns the master and the standby."""

        def is_settled(name: str) -> bool:
            status = self.status(name)
            return bool(
                status["standing"] == "ready"
                and status["muted_ms"] == 0
                and status["reference"]
                and status["reference"]["consistent"]
            )

        wait("a healthy cluster", lambda: all(map(is_settled, BALANCERS)) and self.server() in BALANCERS)
        self.shell([*self.machines][-1], "vipward wait --timeout 60s")
        master = self.server()
        return master, next(name for name in BALANCERS if name != master)

    def remove(self) -> None:
        for machine in self.machines.values():
            machine.remove()
        self.disconnect()

    def disconnect(self) -> None:
        for space in [self.space, *(f"{self.space}-{name}" for name in NODES)]:
            delete_namespace(space)

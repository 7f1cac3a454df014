"""A cluster that has followed docs/layouts.md and docs/alerts.md, with Debian's Prometheus and Alertmanager."""

import contextlib
import json
import re
import shutil
import urllib.parse
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from harness.catalogue.image import CACHE, PROGRAM, UNNEEDED_UNITS, prepare_packages
from harness.cloud import ELASTIC_IP, ROUTED_IP, Cloud
from harness.cluster import BALANCERS
from harness.containers import DEBIAN_ROOT
from harness.metadata import Request, serving
from harness.network import fetch, inside
from harness.packages import find_package
from harness.site import Machine
from harness.waiting import require, wait

from .manual import CONFIG, Operator, blocks, boot, commands, create
from .replacement import ADDRESSES, PRIVATE_IPS

PACKAGES = "nginx-light nftables ethtool sudo openssh-server python3-apt prometheus prometheus-alertmanager"
SERVERS = ("prometheus", "prometheus-alertmanager")
EXAMPLES = "usr/share/doc/vipward/examples"
SITE = "/etc/nginx/sites-available/default"
PROMETHEUS_CONFIG = "etc/prometheus/prometheus.yml"
PROMETHEUS_PORT, ALERTMANAGER_PORT, RECEIVER_PORT = 9090, 9093, 5001


def prepare_image() -> str:
    """An image without vipward."""
    return f"{prepare_packages(CACHE.with_name('monitored'), PACKAGES)}:{DEBIAN_ROOT}"


class Monitor:
    """The monitoring host. `pages` are the pager's firing notifications, and `open_pages` the keys of unresolved ones."""

    def __init__(self, image: str, examples: Path) -> None:
        self.pages: list[dict[str, Any]] = []
        self.open_pages: set[str] = set()
        self.machine = Machine(Path("/run/machines"), "monitor", "10.0.4.5", image, in_vpc=True)
        self.machine.chroot("systemctl", "mask", "nginx", *UNNEEDED_UNITS.split())

        settings = blocks("docs/alerts.md", "yaml")[0]
        self.machine.write(PROMETHEUS_CONFIG, settings.replace(':7401"]', f':7401", "{ADDRESSES["witness"]}:7401"]'))
        directory = self.machine.root / "etc/prometheus"
        shutil.copy(examples / "prometheus/vipward.rules.yml", directory)
        shutil.copy(examples / "prometheus/vipward.alertmanager.yml", directory / "alertmanager.yml")

    @contextlib.contextmanager
    def running(self) -> Iterator[None]:
        with contextlib.ExitStack() as stack:
            with inside(self.machine.space):
                stack.enter_context(serving(("127.0.0.1", RECEIVER_PORT), self._receive))
            boot(self.machine)
            wait("Prometheus and Alertmanager", self._is_ready)
            yield

    def _receive(self, request: Request) -> bytes:
        notification = json.loads(request.body)
        print(f"{request.path}: {notification['status']} {notification['groupLabels']}")
        if request.path == "/page" and notification["status"] == "firing":
            self.pages.append(notification)
            self.open_pages.add(notification["groupKey"])
        else:
            self.open_pages.discard(notification["groupKey"])
        return b""

    def _is_ready(self) -> bool:
        try:
            self.alerts()
            return bool(self.query("vector(1)"))
        except (OSError, ValueError):
            return False

    def _get(self, port: int, path: str) -> Any:
        return json.loads(fetch(self.machine.space, "127.0.0.1", port, path))

    def query(self, expression: str) -> list[dict[str, str]]:
        """The labels of each series in the result."""
        response = self._get(PROMETHEUS_PORT, f"/api/v1/query?query={urllib.parse.quote(expression)}")
        return [series["metric"] for series in response["data"]["result"]]

    def alerts(self) -> list[dict[str, str]]:
        """The labels of the alerts that Alertmanager does not inhibit."""
        return [alert["labels"] for alert in self._get(ALERTMANAGER_PORT, "/api/v2/alerts?inhibited=false")]

    def paged(self) -> list[str]:
        return [page["commonLabels"]["alertname"] for page in self.pages]


@dataclass
class MonitoredCluster:
    nodes: dict[str, Machine]
    # An instance that has not been launched yet.
    spare: Machine
    cloud: Cloud
    monitor: Monitor

    def master_last(self) -> dict[str, Machine]:
        master = self.cloud.owner(ELASTIC_IP)
        return dict(sorted(self.nodes.items(), key=lambda node: node[1].name == master))

    def make_master(self, name: str) -> None:
        if self.cloud.owner(ELASTIC_IP) != name:
            self.nodes[name].shell(f"vipward wait && vipward switchover web --to {name} && vipward wait")

    def wait_until_scraped(self, since: float) -> None:
        """Waits until Prometheus has a healthy sample of every node that is newer than the Unix time `since`."""
        expected = {(name, f"{machine.address}:7401") for name, machine in self.nodes.items()}
        healthy = (
            f'timestamp(vipward_info) > {since} unless on (instance) vipward_verdict{{level="ok"}} == 0'
            " unless on () up == 0"
        )
        wait(
            "a scrape of every node",
            lambda: {(labels["node"], labels["instance"]) for labels in self.monitor.query(healthy)} == expected,
            120,
        )

    def replace_lb_b(self) -> None:
        """Follows docs/replace.md."""
        survivor, old, new = self.nodes["lb-a"], self.nodes["lb-b"], self.spare
        self.nodes["lb-b"] = new
        boot(new)
        self.cloud.assign(new, PRIVATE_IPS["new"])
        Operator({"lb-b": new}).follow(guide_command("docs/install.md", "apt install"), "lb-b")

        text = survivor.read(CONFIG).replace(old.address, new.address)
        survivor.write(CONFIG, text.replace(PRIVATE_IPS["lb-b"], PRIVATE_IPS["new"]))
        operator = Operator(self.nodes)
        for command, place in commands("docs/replace.md", "## The new machine has a different address"):
            if place:
                operator.follow(command, place)
        operator.follow("sudo vipward wait", "lb-b")

        monitor = self.monitor.machine
        monitor.write(PROMETHEUS_CONFIG, monitor.read(PROMETHEUS_CONFIG).replace(old.address, new.address))
        monitor.shell("systemctl reload prometheus")


def guide_command(page: str, words: str) -> str:
    return next(command for command, _ in commands(page) if words in command)


@contextlib.contextmanager
def monitored_cluster(image: str, site: str) -> Iterator[MonitoredCluster]:
    """The router must have been built. The master is lb-b."""
    nodes = {name: create(name, address, image, in_vpc=True) for name, address in ADDRESSES.items()}
    for name, machine in nodes.items():
        machine.chroot("systemctl", "mask", *SERVERS, *UNNEEDED_UNITS.split(), *["nginx"] * (name == "witness"))
        shutil.copy(find_package(), machine.root / "srv")
    for name in BALANCERS:
        nodes[name].write(SITE, site)

    cloud = Cloud(list(nodes.values()), [ELASTIC_IP, ROUTED_IP], seed=1)
    spare, first = nodes.pop("new"), nodes["lb-a"]
    boot(*nodes.values())
    Operator(nodes).follow(guide_command("docs/install.md", "apt install"), "each node")

    cluster = MonitoredCluster(nodes, spare, cloud, Monitor(image, first.root / EXAMPLES))
    with cloud.running(first.root / PROGRAM):
        form_cluster(cluster)
        expose_metrics(cluster)
        cluster.make_master("lb-b")
        with cluster.monitor.running():
            cluster.wait_until_scraped(since=0)
            yield cluster


def form_cluster(cluster: MonitoredCluster) -> None:
    operator = Operator(cluster.nodes)
    operator.follow(guide_command("docs/layouts.md", "--vip elastic-ip="), "lb-a")
    script = cluster.nodes["lb-a"].read("etc/vipward/prepare-aws.sh")
    assigned = re.findall(r"^ +plan_private_ip \S+ (\S+)$", script, re.M)
    require(len(assigned) == len(BALANCERS), "init's script does not assign the addresses")
    for name, address in zip(BALANCERS, assigned):
        cluster.cloud.assign(cluster.nodes[name], address)

    operator.follow("sudo vipward init --print-token", "lb-a")
    for name in ("lb-b", "witness"):
        operator.follow(guide_command("docs/install.md", "--join"), name)
    for name in BALANCERS:
        operator.follow("sudo vipward wait && sudo -u vipward vipward check --cloud", name)


def expose_metrics(cluster: MonitoredCluster) -> None:
    settings = next(block for block in blocks("docs/alerts.md", "toml") if "[admin]" in block)
    for machine in cluster.nodes.values():
        machine.write(CONFIG, f"{machine.read(CONFIG)}\n{settings}")
    Operator(cluster.master_last()).follow(guide_command("docs/alerts.md", "restart vipward"), "each node")

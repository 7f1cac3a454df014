"""The machines of a trial, and the means to disturb them."""

import contextlib
import itertools
import json
import re
import threading
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

from harness.catalogue import backend, image
from harness.cloud import Cloud
from harness.cluster import InstalledCluster
from harness.metadata import Request, serving
from harness.network import nft
from harness.site import ROUTER, Machine, build_router

from .layout import ADDRESSES, Layout

WEBHOOK_PORT = 8080
RELEASE = re.compile(r"(?<=release=)\d+")
APPROVAL = re.compile(r"safe to stop the load balancer on (lb-.)")


class Cluster(InstalledCluster[Machine]):
    def __init__(self, layout: Layout, layer: Path, seed: int) -> None:
        build_router()
        self.layout, self.program = layout, layer / image.PROGRAM
        machines = [
            Machine(Path("/run/machines"), name, ADDRESSES[name], image.stack(layer), in_vpc=layout.in_cloud)
            for name in layout.nodes
        ]
        super().__init__(machines, ADDRESSES, layout.balancer)
        self.cloud = Cloud(machines, list(layout.vips.values()) if layout.in_cloud else [], seed)

        self.timeline: list[tuple[float, str]] = []
        self.failover_reports: list[dict[str, Any]] = []
        # When a command has told the operator that a node's load balancer can be stopped, and that node.
        self.approvals: list[tuple[float, str]] = []
        self.in_maintenance: set[str] = set()
        self.releases = itertools.count(2)
        # The paths that are currently broken, as pairs of a node and a node, "api" or "store".
        self.broken: list[tuple[str, str]] = []
        # The manual allows one change of the membership at a time.
        self.membership_change = threading.Lock()

        self._rules: list[dict[str, Any]] = []
        self._tables = itertools.count()
        self._power = {name: threading.Lock() for name in layout.nodes}
        self._editing = threading.Lock()

    @contextlib.contextmanager
    def running(self) -> Iterator[None]:
        """Runs the services around the machines."""
        with (
            self.cloud.running(self.program),
            backend.running(),
            serving((ROUTER, WEBHOOK_PORT), self._receive_webhook),
        ):
            yield

    def _receive_webhook(self, request: Request) -> bytes:
        report = json.loads(request.body)
        self.note(f"webhook from {report['node']}: {report['summary'][:200]}")
        if report["event"] == "failover":
            self.failover_reports.append(report)
        return b""

    def note(self, text: str) -> None:
        self.timeline.append((time.monotonic(), text))

    def on(self, node: str, script: str, text: str = "") -> bool:
        """Runs a command, which may fail because of a different action. Returns whether it succeeded."""
        done = self.machines[node].attempt(script, text)
        if done.returncode:
            self.note(f"{node}: `{script}` exited with {done.returncode}: {' '.join(done.stdout.split())[-400:]}")
        elif approval := APPROVAL.search(" ".join(done.stdout.split())):
            self.approvals.append((time.monotonic(), approval[1]))
        return done.returncode == 0

    def rewrite(self, node: str, path: str, change: Callable[[str], str]) -> None:
        """Replaces a file atomically, as deployment tools do it."""
        with self._editing:
            machine = self.machines[node]
            machine.write("etc/edited", change(machine.read(path)))
            (machine.root / "etc/edited").replace(machine.root / path.lstrip("/"))

    def edit(self, node: str, path: str, old: str, new: str) -> None:
        """Replaces the first occurrence of `old`."""
        self.rewrite(node, path, lambda text: text.replace(old, new, 1))

    def write_release(self, node: str, release: int) -> None:
        """Keeps a newer release, which an overlapping rollout may have written."""
        self.rewrite(
            node, self.layout.site.site_file, lambda text: RELEASE.sub(lambda old: str(max(int(old[0]), release)), text)
        )

    def written_release(self, node: str) -> int:
        return int(RELEASE.findall(self.machines[node].read(self.layout.site.site_file))[0])

    def reload_balancer(self, node: str) -> None:
        self.on(node, f"timeout 5 systemctl reload {self.layout.balancer}")

    def power_off(self, node: str, *, orderly: bool = False) -> None:
        with self._power[node]:
            if self.machines[node].is_running():
                self.machines[node].power_off(orderly=orderly)

    def power_on(self, node: str) -> None:
        with self._power[node]:
            if not self.machines[node].is_running():
                self.machines[node].power_on()
                self.machines[node].wait_booted()

    @contextlib.contextmanager
    def breaking(self, *paths: tuple[str, str]) -> Iterator[None]:
        self.broken += paths
        yield
        for path in paths:
            self.broken.remove(path)

    @contextlib.contextmanager
    def filtering(self, matches: dict[str, str], verdict: str = "drop") -> Iterator[None]:
        """The network applies `verdict` to the packets from each node that match its nftables expression."""
        table = f"netdev fault{next(self._tables)}"
        chains = [
            f'chain {node} {{ type filter hook ingress device "{node}" priority 0; {match} {verdict}; }}\n'
            for node, match in matches.items()
        ]
        nft(f"table {table} {{\n{''.join(chains)}}}\n")
        yield
        nft(f"delete table {table}\n")

    @contextlib.contextmanager
    def faulty_calls(self, rules: list[dict[str, Any]]) -> Iterator[None]:
        """Applies fault rules of the simulated cloud."""
        self._rules += rules
        self.cloud.control("faults", "PATCH", {"rules": self._rules})
        yield
        for rule in rules:
            self._rules.remove(rule)
        self.cloud.control("faults", "PATCH", {"rules": self._rules})

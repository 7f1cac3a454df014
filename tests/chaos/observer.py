"""Watches a cluster from outside, and records its history."""

import contextlib
import http.client
import itertools
import json
import os
import threading
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

from harness.client import TIMEOUT, Client
from harness.lasting_client import LastingClient, keep_alive, stream
from harness.network import fetch
from harness.site import CLIENT, INSPECTOR_IP

from harness.cluster import CONFIG
from .cluster import Cluster
from .history import REQUEST_INTERVAL, STATUS_INTERVAL, History, Period, Report, Snapshot
from .layout import ADDRESSES, BALANCERS
from .neighbours import NeighbourWatch
from .plan import Plan

SNAPSHOT_INTERVAL = 0.2
ADMIN_PORT = 7401
# The history ends this long ago, because the outcome of a later request may still be open.
LAG = TIMEOUT + 2 * SNAPSHOT_INTERVAL


class Observer:
    def __init__(self, plan: Plan, cluster: Cluster) -> None:
        self.plan, self.cluster = plan, cluster
        layout, services = plan.layout, plan.layout.site.services
        self.start = time.monotonic()
        self.periods: list[Period] = []
        self.snapshots: list[Snapshot] = []
        self.reports: dict[str, list[Report]] = {node: [] for node in layout.nodes}

        # The second group has the same site, so its first port is enough.
        targets = [
            (group, service) for group in layout.vips for service in services if group == "web" or service.port == 80
        ]
        self.clients = {
            (group, service.port): Client(CLIENT, layout.vips[group], REQUEST_INTERVAL, service)
            for group, service in targets
        }
        self.inspectors = {
            node: Client(CLIENT, ADDRESSES[node], SNAPSHOT_INTERVAL, services[0], INSPECTOR_IP) for node in BALANCERS
        }
        self.watches = {group: NeighbourWatch(vip) for group, vip in layout.vips.items() if not layout.in_cloud}
        self.lasting: dict[str, LastingClient] = {}

        self._stopped = threading.Event()
        self._threads = [self._repeat(SNAPSHOT_INTERVAL, self._take_snapshot)]
        self._threads += [self._repeat(STATUS_INTERVAL, partial(self._read_status, node)) for node in layout.nodes]

    def begin(self) -> None:
        """Opens the lasting connections. Everything after this call is judged."""
        layout = self.plan.layout
        service = max(layout.site.services, key=lambda service: service.tls)
        self.lasting = {
            kind: LastingClient(CLIENT, layout.vips["web"], service, use)
            for kind, use in [("keep-alive", keep_alive), ("stream", stream)]
        }

        self.cluster.failover_reports.clear()
        self.start = time.monotonic()
        time.sleep(1)

    def stop(self) -> None:
        self._stopped.set()
        for lasting in self.lasting.values():
            lasting.stop()
        for client in [*self.clients.values(), *self.inspectors.values()]:
            client.stop()

    def history(self) -> History:
        if not all(thread.is_alive() for thread in self._threads):
            raise RuntimeError("a thread of the observer has failed")

        cluster, end = self.cluster, time.monotonic() - LAG
        return History(
            plan=self.plan,
            start=self.start,
            end=end,
            periods=list(self.periods),
            snapshots=[it for it in self.snapshots if self.start <= it.at <= end],
            inspections={node: client.samples() for node, client in self.inspectors.items()},
            requests={
                key: [it for it in client.samples(self.start) if it.sent <= end] for key, client in self.clients.items()
            },
            owners={group: self._owners(group) for group in self.plan.layout.vips},
            transfers=list(cluster.cloud.transfers),
            double_answers={
                group: [at for at, macs in watch.answers if len(macs) > 1] for group, watch in self.watches.items()
            },
            sessions={kind: list(client.sessions) for kind, client in self.lasting.items()},
            reports={
                node: [it for it in reports if self.start <= it.at <= end] for node, reports in self.reports.items()
            },
            first_reports={node: it for node, reports in self.reports.items() for it in reports if it.at < self.start},
            failover_reports=list(cluster.failover_reports),
            approvals=list(cluster.approvals),
            notes=list(cluster.timeline),
        )

    def _owners(self, group: str) -> list[tuple[float, str]]:
        if group in self.watches:
            names = {machine.mac: name for name, machine in self.cluster.machines.items()}
            seen = [(at, names[mac]) for at, macs in self.watches[group].answers for mac in macs]
        else:
            seen = [
                (at, owner)
                for at, vip, owner in self.cluster.cloud.moves
                if vip == self.plan.layout.vips[group] and owner
            ]
        return [next(run) for _, run in itertools.groupby(seen, key=lambda entry: entry[1])]

    def _repeat(self, interval: float, observe: Callable[[], None]) -> threading.Thread:
        def run() -> None:
            while not self._stopped.wait(interval):
                observe()

        thread = threading.Thread(target=run, daemon=True)
        thread.start()
        return thread

    def _take_snapshot(self) -> None:
        cluster = self.cluster
        daemons = self._find_daemons()
        frozen = {node for node, pid in daemons.items() if ") T " in read_process(pid, "stat")}
        files = {node: self._hash_files(node) for node in BALANCERS}
        self.snapshots.append(
            Snapshot(time.monotonic(), daemons, frozen, set(cluster.broken), set(cluster.in_maintenance), files)
        )

    def _find_daemons(self) -> dict[str, int]:
        """The trial has its own PID namespace, which contains all its containers."""
        known = self.snapshots[-1].daemons if self.snapshots else {}
        daemons = {node: pid for node, pid in known.items() if is_daemon(pid)}
        if all(node in daemons or not machine.is_running() for node, machine in self.cluster.machines.items()):
            return daemons

        for pid in sorted(int(name) for name in os.listdir("/proc") if name.isdigit()):
            if is_daemon(pid) and (node := read_process(pid, "root/etc/hostname")):
                daemons.setdefault(node, pid)
        return daemons

    def _hash_files(self, node: str) -> int:
        site, root = self.plan.layout.site, self.cluster.machines[node].root
        paths = [root / path.lstrip("/") for path in (CONFIG, site.site_file, site.password_file)]
        return hash(tuple(path.read_text() for path in paths if path.exists()))

    def _read_status(self, node: str) -> None:
        # The daemon may be stopped, starting or frozen.
        with contextlib.suppress(OSError, http.client.HTTPException, ValueError):
            status = json.loads(fetch(self.cluster.machines[node].space, "127.0.0.1", ADMIN_PORT, "/v1/status"))
            if "groups" not in status:
                return

            levels = {group["name"]: group["verdict"]["level"] for group in status["groups"]}
            sentences = {group["name"]: group["verdict"]["sentence"] for group in status["groups"]}
            alarms = {alarm["name"]: alarm["severity"] for alarm in status["alarms"]}
            bridge: dict[str, Any] = next(
                (it for it in status["bridges"] if it["group"] == "web"), {"to": None, "connections": 0}
            )
            self.reports[node].append(
                Report(time.monotonic(), levels, sentences, alarms, bridge["to"], bridge["connections"])
            )


def is_daemon(pid: int) -> bool:
    return "vipward\0run\0" in read_process(pid, "cmdline")


def read_process(pid: int, name: str) -> str:
    """Empty if the process has ended."""
    try:
        return Path(f"/proc/{pid}/{name}").read_bytes().decode(errors="replace")
    except OSError:
        return ""

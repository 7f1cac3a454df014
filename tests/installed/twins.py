"""The same two sites twice: on a cluster with the unedited file of `init`, and on a single machine without vipward.

Each side has its own applications. One event loop runs all clients and applications, so both sides get each request and
each fault at the same instant, and a busy machine delays both alike.
"""

import asyncio
import json
import os
import threading
import time
from collections.abc import Callable, Coroutine, Iterable, Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import Any, TypeVar

from audience import Audience
from cloud_site import CloudSite
from harness.catalogue import sensitive
from harness.catalogue.application import Application, Script
from harness.catalogue.configurations import Configuration
from harness.catalogue.two_sites import SHOP, SITES, WWW, TwoSites
from harness.cluster import BALANCERS, CONFIG
from harness.network import inside, ip, plug
from harness.site import CLIENT, Machine
from harness.waiting import require, wait
from losses import PACE_SECONDS, STREAMING, Comparison, Effect, Record

T = TypeVar("T")

VIP, SINGLE = "10.0.1.50", "10.0.1.20"
PORTS = {WWW: 3000, SHOP: 3001}
# From the start of an event. An eviction would begin after 15 s.
OBSERVATION_SECONDS = 20
# When, after the start of an event, further lasting clients connect. A diversion sends them to the standby.
LATECOMER_SECONDS = 4
ANSWER_SECONDS = 30


class Side:
    """Load balancers, their applications and their clients."""

    def __init__(self, name: str, number: int, address: str, machines: list[Machine], *, is_www_local: bool) -> None:
        self.address, self.machines = address, machines
        # The load balancer that has the clients when the event begins.
        self.serving = machines[0]
        self.record = Record()
        self.script = Script(self.record.executions)

        self.backends = f"10.1.{number}.2"
        plug(None, f"to-{name}", f"{name}-backends")
        ip(None, f"address add 10.1.{number}.1/24 dev to-{name}")
        ip(f"{name}-backends", f"address add {self.backends}/24 dev eth0", f"route add default via 10.1.{number}.1")

        servers = {site: (self.backends, port) for site, port in PORTS.items()}
        self.shared = {site: Application("backend", f"{name}-backends", servers[site], self.script) for site in SITES}
        self.local: dict[Machine, Application] = {}
        if is_www_local:
            del self.shared[WWW]
            servers[WWW] = ("127.0.0.1", PORTS[WWW])
            self.local = {host: Application(host.name, host.space, servers[WWW], self.script) for host in machines}

        self.sites = TwoSites(f"{name}.example", servers)
        self.audiences = [Audience(address, site, self.sites.host(site), self.script, self.record) for site in SITES]

    def application(self, site: str) -> Application:
        """The application that the serving load balancer uses."""
        return self.shared.get(site) or self.local[self.serving]

    def is_served_by(self, address: str) -> bool:
        return all(" 200 " in sensitive.curl(address, f"https://{self.sites.host(site)}/") for site in SITES)


class Twins(CloudSite):
    def __init__(self, balancer: str, layer: Path, *, is_www_local: bool) -> None:
        super().__init__(balancer, [VIP], layer, {"single": SINGLE})
        nodes = [self.machines[name] for name in BALANCERS]
        self.cluster = Side("cluster", 1, VIP, nodes, is_www_local=is_www_local)
        self.single = Side("single", 2, SINGLE, [self.outsiders["single"]], is_www_local=is_www_local)
        self.sides = [self.cluster, self.single]
        self._audiences = self.cluster.audiences + self.single.audiences

        self._may_send = asyncio.Lock()
        self._loop = asyncio.new_event_loop()
        with inside(CLIENT):
            thread = threading.Thread(target=self._loop.run_forever, daemon=True)
            thread.start()
        # On a busy machine, the clients would otherwise pause for seconds. Linux may share the CPUs by session, and
        # each container has its own.
        os.setsid()
        os.setpriority(os.PRIO_PROCESS, thread.native_id or 0, -10)

    def at_once(self, action: Callable[[T], object], subjects: Iterable[T]) -> None:
        """Applies `action` to all subjects in one step of the event loop."""

        async def apply() -> None:
            for subject in subjects:
                action(subject)

        self._await(apply())

    def between_requests(self, action: Callable[[T], object], subjects: Iterable[T]) -> None:
        """Like `at_once`, but while no short request is under way, because chance would decide how that request ends."""

        async def apply() -> None:
            async with asyncio.timeout(ANSWER_SECONDS), self._may_send:
                while any(map(Audience.awaits_short_response, self._audiences)):
                    await asyncio.sleep(0.01)
                for subject in subjects:
                    action(subject)

        self._await(apply())

    def applications(self, site: str) -> list[Application]:
        return [side.application(site) for side in self.sides]

    def omit_streams(self, site: str) -> None:
        for audience in self._audiences:
            if audience.site == site:
                audience.kinds = [kind for kind in audience.kinds if kind not in STREAMING]

    def start_sites(self) -> None:
        for side in self.sides:
            side.sites.install(self.balancer, [*side.machines])
            self.at_once(Application.start, [*side.shared.values(), *side.local.values()])
        self.boot(lambda machine: None)

        for side in self.sides:
            for machine in side.machines:
                wait(f"{machine.name} to serve without vipward", partial(side.is_served_by, machine.address))

    def token(self, configuration: Configuration, **timing: object) -> str:
        """Leaves the file unedited."""
        return self.first.shell("vipward init --print-token")

    def add_vipward(self) -> None:
        configuration = self.initialize()
        checks = self.first.read(CONFIG).count("comparative = true")
        require(checks == 1, f"`init` wrote {checks} comparative checks:\n{configuration.output}")
        self.form_cluster(configuration)

        wait("the bridge", lambda: self._bridge()["to"] and not self._bridge()["problems"])
        wait("the VIP to be served", partial(self.cluster.is_served_by, VIP))
        self.cluster.serving = self.machines[str(self.cloud.owner(VIP))]

    @contextmanager
    def visited(self, effect: Effect) -> Iterator[None]:
        """Runs the clients from before the enclosed event until the cluster has recovered from it."""
        rounds = asyncio.run_coroutine_threadsafe(self._send_rounds(), self._loop)
        self.at_once(Audience.begin_lasting, self._audiences)
        wait("every kind of client to be served", lambda: all(map(Audience.is_established, self._audiences)))

        began = time.monotonic()
        healthy = [audience for audience in self._audiences if audience.site != effect.failing_site]
        join = partial(Audience.begin_lasting, on_new_connection=True)
        threading.Timer(LATECOMER_SECONDS, self.at_once, (join, healthy)).start()
        yield

        time.sleep(max(0, began + OBSERVATION_SECONDS - time.monotonic()))
        wait("the diversion to end", lambda: self.cloud.is_settled() and not self._bridge()["diversion"])
        time.sleep(2)
        rounds.cancel()
        self._await(self._finish())

    def comparison(self, effect: Effect) -> Comparison:
        clients = [(audience.site, kind) for audience in self.cluster.audiences for kind in audience.kinds]
        return Comparison(clients, effect, self.single.record, self.cluster.record)

    def _bridge(self) -> Any:
        master = self.machines[str(self.cloud.owner(VIP))]
        return json.loads(master.inside("vipward", "status", "--json"))["bridges"][0]

    def _await(self, work: Coroutine[None, None, None]) -> None:
        asyncio.run_coroutine_threadsafe(work, self._loop).result()

    async def _send_rounds(self) -> None:
        while True:
            async with self._may_send:
                for audience in self._audiences:
                    audience.send_round()
            await asyncio.sleep(PACE_SECONDS)

    async def _finish(self) -> None:
        for side in self.sides:
            side.script.finished.set()

        pending = [request for audience in self._audiences for request in audience.pending]
        await asyncio.wait(pending, timeout=ANSWER_SECONDS)

        remaining = asyncio.all_tasks() - {asyncio.current_task()}
        for task in remaining:
            task.cancel()
        await asyncio.gather(*remaining, return_exceptions=True)

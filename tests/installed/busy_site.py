#!/usr/bin/env python3
"""The file of `init --seamless --probe` on the catalogue's busy site, under systemd. Requires root.

The sessions' server never fails, so all sessions survive without the comparative check. They must also survive with it.
"""

import argparse
import itertools
import json
import os
import sys
import tempfile
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1]))
from harness.catalogue import backend, busy, image  # noqa: E402
from harness.cloud import REGION, Cloud  # noqa: E402
from harness.cluster import BALANCERS, CONFIG, InstalledCluster  # noqa: E402
from harness.commands import TARGET  # noqa: E402
from harness.network import nft  # noqa: E402
from harness.runner import isolated, judged, summarize  # noqa: E402
from harness.site import Machine, build_router  # noqa: E402
from harness.waiting import require, wait  # noqa: E402
from visitors import Session, visiting  # noqa: E402

ADDRESSES = {"lb-a": "10.0.1.10", "lb-b": "10.0.1.11", "witness": "10.0.1.12"}
LAYOUTS = {"one-vip": ["10.0.1.50"], "active-active": ["10.0.1.50", "10.0.1.51"]}
# The time in which keep-alive clients leave a node that returns errors. An event that lasts so long can cause an eviction.
EVICTION_SECONDS = 25
# HAProxy's default: three failed server checks, each after 2 s.
SERVER_CHECK_SECONDS = 6
CLUSTERS_AT_ONCE = 3


class Site(InstalledCluster[Machine]):
    """One VIP has a witness, and two have an arbiter. The events concern the first VIP."""

    def __init__(self, balancer: str, vips: list[str], layer: Path) -> None:
        build_router()
        names = list(ADDRESSES) if len(vips) == 1 else BALANCERS
        machines = [
            Machine(Path("/run/machines"), name, ADDRESSES[name], image.stack(layer), in_vpc=True) for name in names
        ]
        super().__init__(machines, ADDRESSES, balancer)

        self.vips, self.vip, self.cloud = vips, vips[0], Cloud(machines, vips, seed=0)
        self.servers = [busy.ApplicationServer(port) for port in busy.APPLICATION_PORTS]
        self.sessions: list[Session] = []

    def install(self) -> None:
        for name, machine in self.machines.items():
            if name in BALANCERS:
                busy.INSTALLERS[self.balancer](machine)
            machine.power_on()
        for machine in self.machines.values():
            machine.wait_booted()

        options = [f"--region {REGION} --endpoint-url {self.cloud.url} --seamless --probe"]
        if "witness" in self.machines:
            options.append(f"--witness {ADDRESSES['witness']}")
        else:
            options.append(f"--arbiter s3=votes --active-active --vip secondary-ip={self.vips[1]}")
        configuration = self.run_init(f"secondary-ip={self.vip}", *options)
        checks = self.first.read(CONFIG).count("comparative = true")
        require(checks == len(self.vips), f"`init` wrote {checks} comparative checks:\n{configuration.output}")

        self.start(self.token(configuration, probation="2s"))
        wait(
            "a different master for each VIP",
            lambda: len(set(map(self.cloud.owner, self.vips)) - {None}) == len(self.vips),
            150,
        )
        self.require_clearance()
        self.cloud.transfers.clear()

        kinds = itertools.product(self.vips, [80, busy.DATABASE_PORT], [1, 10])
        self.sessions = list(itertools.starmap(Session, kinds))

    def set_delay(self, seconds: float) -> None:
        for server in self.servers:
            server.delay = seconds

    def require_clearance(self) -> None:
        for name in BALANCERS:
            self.machines[name].shell("vipward wait --timeout 60s")

    def require_no_move(self) -> None:
        require(not self.cloud.transfers, f"a VIP has moved: {self.cloud.transfers}")

    def require_ok(self) -> None:
        for machine in self.machines.values():
            status = json.loads(machine.inside("vipward", "status", "--json"))
            pages = [alarm for alarm in status["alarms"] if alarm["severity"] == "page"]
            require(status["verdict"]["level"] == "ok" and not pages, f"{machine.name} is not OK, or pages")


def spike(site: Site) -> None:
    """At the connection limit, HAProxy queues the requests, and nginx rejects them."""
    site.set_delay(0.6)
    with visiting(site.vip, 80, pause=0.1) as visits:
        time.sleep(EVICTION_SECONDS)
    require(any(visit.seconds > 1.5 or not visit.is_served for visit in visits), "the spike did not reach the limit")

    if site.balancer == "haproxy":
        require(all(visit.is_served for visit in visits), "requests have failed")
        site.require_no_move()
        site.require_ok()


def deploy(site: Site) -> None:
    """All servers restart within nginx's `fail_timeout`, so the busy node has no live upstreams for a while."""
    with visiting(site.vip, 20) as visits:
        for server in site.servers:
            time.sleep(0.3)
            server.stop()
            time.sleep(0.5)
            server.start()
        time.sleep(EVICTION_SECONDS)

    require(site.balancer == "haproxy" or not all(visit.is_served for visit in visits), "nginx missed the deploy")


def shared_outage(site: Site) -> None:
    with visiting(site.vip, 10), visiting(site.vip, 2, "/article") as readings:
        wait("the article to be cached", lambda: len(readings) > 4)
        for seconds in (4, EVICTION_SECONDS):
            for server in site.servers:
                server.stop()
            time.sleep(seconds)

            for server in site.servers:
                server.start()
            site.require_clearance()

    require(all(visit.is_served for visit in readings), "a cached article was not served")
    site.require_no_move()


def slow_page(site: Site) -> None:
    site.set_delay(3)
    time.sleep(EVICTION_SECONDS)

    site.require_ok()
    site.require_clearance()
    site.require_no_move()


def lost_backends(site: Site) -> None:
    """Only the master fails. Its HTTP clients must leave, including WebSockets, but its database sessions must stay."""
    ports = ", ".join(map(str, busy.APPLICATION_PORTS))
    rule = f'iifname "{site.cloud.owner(site.vip)}" tcp dport {{ {ports} }} reject with tcp reset'
    limit = EVICTION_SECONDS + (SERVER_CHECK_SECONDS if site.balancer == "haproxy" else 0)

    with visiting(site.vip, 5) as visits:
        wait("the visitors to connect", lambda: len(visits) > 20)
        nft(f"table ip fault {{ chain input {{ type filter hook input priority 0; {rule}; }}; }}")
        time.sleep(limit)
        visits.clear()
        time.sleep(3)

    require(visits and all(visit.is_served for visit in visits), "keep-alive clients still get errors")
    site.sessions = [session for session in site.sessions if session.port == busy.DATABASE_PORT]


# Each event gets a new cluster, because a check moves a group only once an hour.
EVENTS: dict[str, Callable[[Site], None]] = {
    event.__name__.replace("_", "-"): event for event in (spike, deploy, shared_outage, slow_page, lost_backends)
}
CASES = ["+".join(case) for case in itertools.product(busy.INSTALLERS, LAYOUTS, EVENTS)]


def run_case(name: str, layer: Path) -> None:
    balancer, layout, event = name.split("+")
    site = Site(balancer, LAYOUTS[layout], layer)

    with site.cloud.running(layer / image.PROGRAM), backend.running():
        try:
            site.install()
            EVENTS[event](site)
            cut = [session.name for session in site.sessions if not session.works()]
            require(not cut, f"sessions were cut: {cut}")
        except RuntimeError:
            for machine in site.machines.values():
                print(machine.inside("sh", "-c", "vipward status; vipward events | tail -n 20"))
            raise


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument(
        "word", nargs="?", default="", help=f"run only the cases that contain this word: {', '.join(CASES)}"
    )
    parser.add_argument("--inside", type=Path, help=argparse.SUPPRESS)
    arguments = parser.parse_args()
    if arguments.inside:
        run_case(arguments.word, arguments.inside)
        return 0

    selected = [name for name in CASES if arguments.word in name]
    if not selected:
        parser.error(f"no case contains {arguments.word!r}")

    with tempfile.TemporaryDirectory(prefix="vipward-busy-") as directory, ThreadPoolExecutor(CLUSTERS_AT_ONCE) as pool:
        layer = image.build(Path(directory), Path(os.environ.get("VIPWARD", TARGET / "debug/vipward")))
        results = pool.map(lambda name: isolated("-u", __file__, name, "--inside", layer), selected)
        for name, done in zip(selected, results, strict=True):
            judged(name, f"exit code {done.returncode}\n{done.stdout}" if done.returncode else "")
    return summarize()


if __name__ == "__main__":
    sys.exit(main())

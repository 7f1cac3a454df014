#!/usr/bin/env python3
"""The file of `init` on the catalogue's busy site, under systemd. Requires root.

The sessions' server never fails, so all sessions survive without the comparative check. They must also survive with it.
"""

import itertools
import sys
import time
from collections.abc import Callable
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1]))
from cloud_site import CloudSite, run_cases  # noqa: E402
from harness.catalogue import busy  # noqa: E402
from harness.cluster import CONFIG  # noqa: E402
from harness.network import nft  # noqa: E402
from harness.waiting import require, wait  # noqa: E402
from visitors import Session, visiting  # noqa: E402

LAYOUTS = {"one-vip": ["10.0.1.50"], "active-active": ["10.0.1.50", "10.0.1.51"]}
# The time in which keep-alive clients leave a node that returns errors. An event that lasts so long can cause an eviction.
EVICTION_SECONDS = 25
# HAProxy's default: three failed server checks, each after 2 s.
SERVER_CHECK_SECONDS = 6


class Site(CloudSite):
    """The events concern the first VIP."""

    def __init__(self, balancer: str, vips: list[str], layer: Path) -> None:
        super().__init__(balancer, vips, layer)
        self.servers = [busy.ApplicationServer(port) for port in busy.APPLICATION_PORTS]
        self.sessions: list[Session] = []

    def install(self) -> None:
        self.boot(busy.INSTALLERS[self.balancer])
        configuration = self.initialize()
        checks = self.first.read(CONFIG).count("comparative = true")
        require(checks == len(self.vips), f"`init` wrote {checks} comparative checks:\n{configuration.output}")
        self.form_cluster(configuration)

        kinds = itertools.product(self.vips, [80, busy.DATABASE_PORT], [1, 10])
        self.sessions = list(itertools.starmap(Session, kinds))

    def set_delay(self, seconds: float) -> None:
        for server in self.servers:
            server.delay = seconds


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
    """Only the master fails. Its keep-alive clients must leave, but the sessions of other backends must stay."""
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


# Each event gets a new cluster, because a check moves a group only once an hour.
EVENTS: dict[str, Callable[[Site], None]] = {
    event.__name__.replace("_", "-"): event for event in (spike, deploy, shared_outage, slow_page, lost_backends)
}
CASES = ["+".join(case) for case in itertools.product(busy.INSTALLERS, LAYOUTS, EVENTS)]


def run_case(name: str, layer: Path) -> None:
    balancer, layout, event = name.split("+")
    site = Site(balancer, LAYOUTS[layout], layer)

    with site.running():
        site.install()
        EVENTS[event](site)
        cut = [session.name for session in site.sessions if not session.works()]
        require(not cut, f"sessions were cut: {cut}")


if __name__ == "__main__":
    sys.exit(run_cases(CASES, run_case, __doc__))

#!/usr/bin/env python3
"""No kind of client loses more in a short event with vipward than without it. Requires root.

Each event happens to a cluster and to a single load balancer (twins.py), and losses.py compares their clients' losses.
To add a case, write a function that causes the event on both sides and proves that it has happened, and list it in `EVENTS`.
"""

import json
import sys
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1]))
from cloud_site import run_cases  # noqa: E402
from harness.catalogue import two_sites  # noqa: E402
from harness.catalogue.application import Application  # noqa: E402
from harness.catalogue.two_sites import PEM, SHOP, SITES, WWW  # noqa: E402
from harness.commands import run  # noqa: E402
from harness.network import nft  # noqa: E402
from harness.site import Machine  # noqa: E402
from harness.waiting import require, wait  # noqa: E402
from losses import Effect  # noqa: E402
from renewals import AUTHORITY, CERTBOT_SETTINGS, PEBBLE, PEBBLE_UNIT, RENEW  # noqa: E402
from twins import PORTS, Side, Twins  # noqa: E402

# HAProxy's own check must agree on both sides, whatever its phase: it always notices an outage, and never a stall.
OUTAGE_SECONDS, STALL_SECONDS, LOSS_SECONDS = 8, 6, 3
BLOCK_SECONDS = 10
# How often vipward tests a remote pool.
POOL_TEST_SECONDS = 20
AUTHENTICATORS = {
    "nginx": f"--webroot -w {two_sites.WEBROOT}",
    "haproxy": f"--standalone --http-01-port {two_sites.CERTBOT_PORT}",
}


def restart(stop: Callable[[Application], None], twins: Twins) -> None:
    twins.between_requests(stop, twins.applications(WWW))
    time.sleep(OUTAGE_SECONDS)
    twins.at_once(Application.start, twins.applications(WWW))


def fill_queue(twins: Twins) -> None:
    applications = twins.applications(WWW)
    twins.at_once(Application.stall, applications)
    time.sleep(STALL_SECONDS)
    require(all(map(Application.is_queue_full, applications)), "an accept queue is not full")
    twins.at_once(Application.resume, applications)


# EXEMPTION: No event interrupts the master's heartbeats. Reason: The VIP then moves, as for a dead host, and the new master
# resets the connections that it cannot forward. A single load balancer would have kept them through a short interruption.
def drop_packets(site: str, seconds: int, twins: Twins) -> None:
    """Separates the serving load balancers from a site's backend. The kernel ends the fault on time."""
    addresses = [side.serving.address for side in twins.sides]
    elements = ", ".join(f"{address} timeout {seconds}s" for address in addresses)
    counters = "".join(
        f"ip saddr {address} ip saddr @cut tcp dport {PORTS[site]} counter drop; " for address in addresses
    )
    nft(f"""table ip fault {{
        set cut {{ type ipv4_addr; flags timeout; elements = {{ {elements} }}; }}
        chain forward {{ type filter hook forward priority 0; {counters} ip daddr @cut tcp sport {PORTS[site]} drop; }}
    }}""")
    time.sleep(seconds)
    require("packets 0 " not in run("nft", "list table ip fault"), "one side has lost no packet")


def watch_pool_tests(twins: Twins) -> None:
    """vipward resets a test's connection before it is established. A node then stays in the set until its next test is near."""
    nft(f"""table ip watch {{
        set tested {{ type ipv4_addr; flags dynamic, timeout; timeout {POOL_TEST_SECONDS - 2}s; }}
        chain forward {{
            type filter hook forward priority 0
            tcp dport {PORTS[SHOP]} tcp flags rst ct status & assured == 0 add @tested {{ ip saddr }}
        }}
    }}""")


def block_side_pool(twins: Twins) -> None:
    """The block begins shortly before the master's next test of the pool, which could otherwise miss it."""

    def has_tested() -> bool:
        return twins.cluster.serving.address in run("nft", "list set ip watch tested")

    wait("the master to test the pool", has_tested)
    wait("the master's next test", lambda: not has_tested())
    drop_packets(SHOP, BLOCK_SECONDS, twins)


def on_each_balancer(twins: Twins, action: Callable[[Machine], object]) -> None:
    with ThreadPoolExecutor() as pool:
        list(pool.map(action, twins.cluster.machines + twins.single.machines))


def reload(twins: Twins) -> None:
    def deploy(machine: Machine) -> None:
        def processes() -> set[str]:
            return set(machine.shell(f"pgrep -x {twins.balancer}").split())

        path, before = two_sites.FILES[twins.balancer], processes()
        machine.write(path, machine.read(path).replace("code 301", "code 308").replace("return 301", "return 308"))
        machine.shell(f"systemctl reload {twins.balancer}")
        wait(f"new workers on {machine.name}", lambda: processes() - before)

    on_each_balancer(twins, deploy)


def install_certbot(twins: Twins) -> None:
    """Each side gets its first certificate, and the second node a copy. The witness's machine runs the CA."""
    authority = twins.machines["witness"]
    authority.install("pebble")
    authority.write("etc/pebble.json", json.dumps({"pebble": PEBBLE}).replace(AUTHORITY, authority.address))
    authority.write("etc/systemd/system/pebble.service", PEBBLE_UNIT)
    on_each_balancer(twins, lambda machine: machine.install("certbot"))

    def publish(address_of: Callable[[Side], str]) -> None:
        records = [f"{address_of(side)} {side.sites.host(site)}\n" for side in twins.sides for site in SITES]
        authority.write("etc/hosts", "".join(records))

    publish(lambda side: side.machines[0].address)
    authority.shell("systemctl daemon-reload; systemctl start pebble")
    wait("the CA to start", lambda: ":14000" in authority.shell("ss -ltn"))

    reload_balancer = f"systemctl reload {twins.balancer}"
    deploy = f"cat $RENEWED_LINEAGE/fullchain.pem $RENEWED_LINEAGE/privkey.pem >{PEM}; {reload_balancer}"
    for side in twins.sides:
        first, *others = side.machines
        names = " ".join(f"-d {side.sites.host(site)}" for site in SITES)
        first.write("etc/letsencrypt/cli.ini", CERTBOT_SETTINGS.replace(AUTHORITY, authority.address))
        first.shell(f"certbot certonly {AUTHENTICATORS[twins.balancer]} {names} --deploy-hook '{deploy}'")

        archive = first.shell(f"tar -cz -C / etc/letsencrypt .{PEM} | base64")
        for machine in others:
            machine.shell(f"base64 -d | tar -xz -C /; {reload_balancer}", archive)
    publish(lambda side: side.address)


def renew(twins: Twins) -> None:
    """All timers fire together. Only the master's application has the sessions, so HTTPS clients must stay there."""
    for machine, application in twins.cluster.local.items():
        application.has_sessions = machine is twins.cluster.serving

    def renew_on(machine: Machine) -> None:
        before = machine.read(PEM)
        machine.shell(RENEW)
        require(machine.read(PEM) != before, f"{machine.name} has no new certificate")

    on_each_balancer(twins, renew_on)


@dataclass(frozen=True)
class Event:
    happen: Callable[[Twins], None]
    effect: Effect = Effect()
    # Whether each load balancer runs the first site's application. The second site's backend is always remote.
    is_www_local: bool = False
    # Changes the running sites, or their clients, before vipward is installed.
    prepare: Callable[[Twins], None] = lambda twins: None


def without_streams(twins: Twins) -> None:
    """A server that keeps sending is not lost for a full accept queue, so streams change the reaction of vipward."""
    twins.omit_streams(WWW)


GRACEFUL_RESTART = Event(partial(restart, Application.stop), Effect(failing_site=WWW), is_www_local=True)
# Each case gets a new cluster, because the daemon remembers its diversions and moves.
EVENTS = {
    "renewal": Event(renew, Effect(reloads=True), is_www_local=True, prepare=install_certbot),
    "reload": Event(reload, Effect(reloads=True)),
    "graceful-restart-with-streams": GRACEFUL_RESTART,
    "graceful-restart-without-streams": replace(GRACEFUL_RESTART, prepare=without_streams),
    "abrupt-restart": replace(GRACEFUL_RESTART, happen=partial(restart, Application.kill)),
    "packet-loss": Event(partial(drop_packets, WWW, LOSS_SECONDS)),
    "blocked-side-pool": Event(block_side_pool, prepare=watch_pool_tests),
    "full-local-queue-with-streams": Event(fill_queue, is_www_local=True),
    "full-local-queue-without-streams": Event(fill_queue, is_www_local=True, prepare=without_streams),
    "full-shared-queue": Event(fill_queue, prepare=without_streams),
}
CASES = [f"{balancer}+{event}" for event in EVENTS for balancer in two_sites.FILES]


def run_case(name: str, layer: Path) -> None:
    balancer, event_name = name.split("+")
    event = EVENTS[event_name]
    twins = Twins(balancer, layer, is_www_local=event.is_www_local)

    with twins.running():
        twins.start_sites()
        event.prepare(twins)
        twins.add_vipward()
        with twins.visited(event.effect):
            event.happen(twins)

        comparison = twins.comparison(event.effect)
        print(f"{comparison.table()}\nmoves of the VIP: {len(twins.cloud.transfers)}")
        faults = comparison.faults()
        require(not faults, "\n".join(["the comparison has failed:", *faults]))


if __name__ == "__main__":
    sys.exit(run_cases(CASES, run_case, __doc__))

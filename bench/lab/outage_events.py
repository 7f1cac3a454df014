"""The events of `bench/run --outage`, and the measurement of one run. docs/benchmarks.md describes the method."""

import contextlib
import os
import random
import signal
import socket
import time
from collections import Counter
from dataclasses import dataclass, replace
from pathlib import Path

import clusters
import keepalived
import phase
import proxied_site
from callers import PATTERN
from cloud_profile import REALISTIC, SLOW, Profile
from clusters import HEARTBEAT_MS, Layout
from helper import Helper
from host import Host
from lab import Lab  # type: ignore[attr-defined]
from records import now
from scenarios import seamless
from topology import link_address
from waiting import demand, wait_until
from world import PUBLIC

FAST_HEARTBEAT_MS = 50
STALL_INTERVALS = 2
MIN_REST_SECONDS = 0.5
GOLDEN_RATIO = 1.618034
RESTART_SECONDS = 0.3
API_OUTAGE_SECONDS = 8  # Outlasts the longest `grace`, so that the new master is elected without the API.
WORKERS = 8
WORKER_HANG_SECONDS = 10
ZONE_LOSS_SECONDS = 3  # Outlasts the election.
SHARED_OUTAGES = 50
# The ranges of the length of each such outage, and of the pause after it.
SHARED_OUTAGE_SECONDS, SHARED_PAUSE_SECONDS = (1, 10), (2, 6)
# A backend's outages last seconds, and a proxied request costs more CPU time.
PROXIED_CLIENT_MS = 25
BOTH_VIPS = "Two Elastic IPs"
EVENTS = {
    "restart": "nginx is restarted",
    "exit": "nginx is killed",
    "crash": "nginx and the daemon are killed",
    "api": f"nginx is killed; API down for {API_OUTAGE_SECONDS} s",
    "hang": "nginx hangs",
    "hang-api": f"nginx hangs; API down for {API_OUTAGE_SECONDS} s",
    "worker": f"One of {WORKERS} workers hangs for {WORKER_HANG_SECONDS} s",
    "silence": "The host dies",
    "silence-fast": f"The host dies; {FAST_HEARTBEAT_MS} ms heartbeats",
    "silence-late": "The host dies after a late heartbeat",
    "zone": "The host dies; API down; active-active",
    "planned": "Planned move",
    "backend": "Only the master loses its backend",
    "backend-api": f"Only the master loses its backend; API down for {API_OUTAGE_SECONDS} s",
    "backend-reload": "Only the master loses its backend; both nodes have just reloaded",
    "backend-drop": "Only the master's packets to the backend are dropped",
    "backend-haproxy": "Only the master loses its backend; HAProxy",
    "shared-backend": f"The nodes' only backend fails {SHARED_OUTAGES} times",
}
DAEMONS = ("vipward", "keepalived")
SLOW_CLOUD_EVENTS = ("exit", "planned")
MIN_GAP_SECONDS = 0.95 * SLOW.traffic_gap
SLOW_CLOUD_DOWNLOAD_BYTES = 20 << 20  # At nginx's 2 MiB per second, a download outlasts the move.
# The figures of one run, by the kind of VIP and the figure's name.
Figures = dict[str, dict[str, float]]


@dataclass(frozen=True)
class Series:
    """One event with one daemon on one cloud."""

    event: str
    cloud: str
    daemon: str
    has_witness: bool = False
    has_secondary_ip: bool = False

    @property
    def interval_ms(self) -> int:
        return FAST_HEARTBEAT_MS if self.event == "silence-fast" else HEARTBEAT_MS

    @property
    def seamless(self) -> bool:
        return self.daemon == "vipward" and self.cloud != "instant"

    @property
    def name(self) -> str:
        return f"{self.event}-{self.daemon}"

    @property
    def has_backend(self) -> bool:
        return "backend" in self.event

    @property
    def loses_host(self) -> bool:
        return self.event.startswith("silence")

    @property
    def balancer(self) -> str:
        return "haproxy" if self.event == "backend-haproxy" else "nginx"

    def runs(self, requested: int) -> int:
        """One run of the shared backend's event contains all its repetitions."""
        return 1 if self.event == "shared-backend" else requested

    def profile(self, run: int, runs: int) -> Profile | None:
        """The cloud's delays. On the realistic cloud, the traffic's delay falls to zero in the course of the runs."""
        if self.cloud == "realistic":
            return replace(REALISTIC, traffic_lag=REALISTIC.traffic_lag * (1 - run / (runs - 1) if runs > 1 else 0.5))
        return SLOW if self.cloud == "slow" else None

    def layout(self) -> Layout:
        layout = Layout(groups=clusters.active_standby(has_secondary_ip=self.has_secondary_ip))
        layout.heartbeat_ms = self.interval_ms
        if self.event == "zone":
            layout.groups = clusters.active_active()
        if self.has_witness:
            layout.arbiter = None
        if not self.seamless:
            layout.init_options = ("--no-seamless",)
        if self.has_backend:
            layout.client_ms = PROXIED_CLIENT_MS
        return layout


def measure(series: Series, lab: Lab, run: int, runs: int) -> Figures:
    """Runs with the same number have the same cloud delays and timing, whichever daemon they measure."""
    with proxied_site.backend(lab, series.balancer) if series.has_backend else contextlib.nullcontext():
        return measure_event(series, lab, run, runs)


def measure_event(series: Series, lab: Lab, run: int, runs: int) -> Figures:
    master, standby = start(series, lab)
    if profile := series.profile(run, runs):
        # To serve stale reads, the mock repeats all known reads before a change. Only vipward reads, so without
        # `exact`, the same call would take longer for vipward than for keepalived.
        clusters.delay_cloud(lab, replace(profile, exact=True))

    started = now()
    # Spreads the events over the intervals of the checks.
    time.sleep(MIN_REST_SECONDS + run * GOLDEN_RATIO % 1)
    demand(not lab.cloud.attempts(since=started), "a VIP moved before the event")

    if series.loses_host:
        wait_for_time_of_death(series, master, standby, phase.of_run(run, runs))
    if series.event == "zone":
        return lose_zone(lab, master, standby)
    if series.event == "worker":
        return hang_worker(series, lab, master)
    if series.event == "shared-backend":
        return fail_shared_backend(lab)
    if series.has_backend:
        return lose_backend(series, lab, master, standby)
    return measure_outage(series, lab, master, standby)


def start(series: Series, lab: Lab) -> tuple[Host, Host]:
    """Starts the cluster and the client. Returns the master and the standby of the first group."""
    if series.event == "worker":
        for host in lab.balancers:
            clusters.set_workers(host, WORKERS)

    clusters.prepare(lab)
    if series.daemon == "keepalived":
        keepalived.start(lab, series.interval_ms / 1000, checks_site=series.has_backend)
    else:
        clusters.start_vipward(lab)

    if series.event == "zone":
        for host, address in zip(lab.balancers, PUBLIC, strict=True):
            wait_until("each node has one VIP", lambda on=host, vip=address: lab.cloud.holder(vip) == on.name)
            lab.users.served_by(host, target=address)

    master = lab[lab.cloud.holder()]
    for address in lab.settings.groups[0].addresses:
        lab.users.served_by(master, target=address)
    return master, next(host for host in lab.balancers if host is not master)


def inject(series: Series, lab: Lab, master: Host) -> None:
    match series.event:
        case "restart":
            master.nginx.stop(signal.SIGQUIT)
            report_exit(series, master)
            time.sleep(RESTART_SECONDS)
            master.start_nginx()
        case "exit" | "api":
            master.stop_nginx()
            report_exit(series, master)
        case "crash":
            master.die()
        case "hang" | "hang-api":
            master.nginx.send(signal.SIGSTOP)
        case "backend" | "backend-api" | "backend-haproxy":
            proxied_site.refuse(lab, master)
        case "backend-reload":
            proxied_site.deploy_change(lab)
            proxied_site.refuse(lab, master)
        case "backend-drop":
            proxied_site.refuse(lab, master, verdict="drop")
        case _ if series.loses_host:
            lose_host(master)
        case "planned" if series.daemon == "keepalived":
            master.stop()  # keepalived has no switchover command. It resigns when it stops, and nginx keeps running.
        case "planned":
            demand(master.command("switchover", "web").returncode == 0, "the switchover failed")


def report_exit(series: Series, master: Host) -> None:
    """Replaces keepalived's `track_process`, which needs process events that a namespace does not receive."""
    if series.daemon == "keepalived":
        keepalived.report_exit(master)


def lose_host(host: Host) -> None:
    """The signals end heartbeats and responses immediately. The packet filter takes several milliseconds."""
    host.freeze()
    host.filter.add("dead", into=["drop"], out=["drop"])


def wait_for_time_of_death(series: Series, master: Host, standby: Host, fraction: float) -> None:
    """Returns that fraction of an interval after a heartbeat, and causes the late heartbeat if the event has one."""
    interval = series.interval_ms / 1000
    protocol = socket.IPPROTO_TCP if series.daemon == "vipward" else phase.VRRP
    phase.wait_for_heartbeat(standby.name, link_address(master.name, 0), protocol, interval)
    heartbeat_at = now()

    if series.event == "silence-late":
        time.sleep(interval / 2)
        standby.daemon.send(signal.SIGSTOP)
        time.sleep(STALL_INTERVALS * interval)
        standby.daemon.send(signal.SIGCONT)
        heartbeat_at += (STALL_INTERVALS + 1) * interval

    time.sleep(max(heartbeat_at + fraction * interval - now(), 0))


def start_downloads(series: Series, lab: Lab, master: Host) -> dict[str, seamless.Callers]:
    is_slow = series.cloud == "slow"
    if is_slow:
        (master.files / "run/big").write_bytes(PATTERN * (SLOW_CLOUD_DOWNLOAD_BYTES // len(PATTERN)))

    # EXEMPTION: on the slow cloud, no short requests reuse a fixed source port. If the gap drops the FIN of one such
    # request, the client's own kernel rejects the next with EADDRNOTAVAIL.
    return {
        kind: seamless.Callers(lab, 10, beside=not is_slow, address=vip) for kind, vip in clusters.vips(lab).items()
    }


def measure_outage(series: Series, lab: Lab, master: Host, standby: Host) -> Figures:
    """The longest gap between responses, from the event until the traffic has followed the VIPs."""
    downloads = start_downloads(series, lab, master) if series.event == "planned" else {}
    if downloads:
        lab.users.settled()

    since = now()
    if series.event in ("api", "hang-api", "backend-api"):
        lab.cloud.down()
        inject(series, lab, master)
        time.sleep(API_OUTAGE_SECONDS)
        demand(not lab.cloud.moves(since=since), "the VIP moved while the API was down")
        lab.cloud.up()
    else:
        inject(series, lab, master)

    moves = (series.event, series.daemon) != ("restart", "vipward")
    for address in clusters.vips(lab).values():
        if moves:
            move = wait_until("the VIP moves", lambda vip=address: lab.cloud.moves(vip, since=since))[0]
            time.sleep(max(move["at"] + move.get("lag", 0) - now(), 0))
        lab.users.served_by(standby if moves else master, target=address)

    figures = stop_client(lab, since)
    if series.cloud == "slow":
        require_gap(lab, figures)

    if series.loses_host:
        early = [call for call in lab.cloud.attempts(standby.name, since - 1) if call["arrived"] < since]
        demand(not early, "the standby claimed a VIP before the death")
        for kind, address in clusters.vips(lab).items():
            figures[kind]["claim_ms"] = round((first_claim_at(lab, address, since) - since) * 1000, 1)

    for kind, callers in downloads.items():
        figures[kind]["broken"] = len(callers.end()["broken"])
    return figures


def first_claim_at(lab: Lab, address: str, since: float) -> float:
    """When the API received the first request to move this VIP."""
    key = lab.world.ids.get(address, address)
    return float(next(call["arrived"] for call in lab.cloud.attempts(since=since) if call["address"] == key))


def require_gap(lab: Lab, figures: Figures) -> None:
    """Fails a run in which the cloud did not drop packets. A dead nginx also causes an outage, but no timeouts."""
    for kind, measured in figures.items():
        seconds = min(measured["outage_ms"] / 1000, measured["unanswered"] * lab.users.interval)
        demand(seconds >= MIN_GAP_SECONDS, f"{kind}: the cloud dropped packets for only {seconds:.2f} s")


def stop_client(lab: Lab, since: float) -> Figures:
    lab.users.settled()
    # The client sends no requests while it returns its records, and that pause would count as an outage.
    lab.users.stop()

    figures = {}
    for kind, address in clusters.vips(lab).items():
        errors = Counter(request["error"] for request in lab.users.lost(since - 0.1, address))
        figures[kind] = {
            "outage_ms": round(lab.users.outage_ms(since - 0.25, address), 1),
            "failed": errors.total(),
            "refused": errors["refused"],
            "unanswered": errors["timeout"],
            "reset": errors["reset"] + errors["closed"] + errors["EPIPE"],
        }
    return figures


def lose_backend(series: Series, lab: Lab, master: Host, standby: Host) -> Figures:
    """Adds the time until the last keep-alive client is served again, and the connections that were cut."""
    with proxied_site.keep_alive_clients(lab) as clients:
        since = now()
        figures = measure_outage(series, lab, master, standby)

        for kind, reports in proxied_site.wait_until_served(lab, clients).items():
            served_at = max(report["served_since"] for report in reports)
            figures[kind]["keep_alive_ms"] = round((served_at - since) * 1000, 1)
            figures[kind]["cuts"] = sum(report["cuts"] for report in reports)
    return figures


def fail_shared_backend(lab: Lab) -> Figures:
    """Counts the moves, and the keep-alive connections that are cut. Both daemons get the same outages."""
    chance = random.Random(0)
    with proxied_site.keep_alive_clients(lab) as clients:
        since = now()
        for _ in range(SHARED_OUTAGES):
            proxied_site.refuse(lab, *lab.balancers)
            time.sleep(chance.uniform(*SHARED_OUTAGE_SECONDS))
            proxied_site.refuse(lab)
            time.sleep(chance.uniform(*SHARED_PAUSE_SECONDS))
        reports = proxied_site.wait_until_served(lab, clients)

    figures = stop_client(lab, since)
    for kind, address in clusters.vips(lab).items():
        figures[kind]["moves"] = len(lab.cloud.moves(address, since=since))
        figures[kind]["broken"] = sum(report["cuts"] for report in reports[kind])
    return figures


def hang_worker(series: Series, lab: Lab, master: Host) -> Figures:
    """The share of new connections that fail, and for how long vipward's status on the affected node was still OK."""
    wait_until("all workers are running", lambda: len(clusters.workers_of(master)) == WORKERS)
    has_status = series.daemon == "vipward"
    if has_status:
        wait_until("the status is OK before the event", lambda: is_ok(master))

    since = last_ok = now()
    until = since + WORKER_HANG_SECONDS
    os.kill(clusters.workers_of(master)[-1], signal.SIGSTOP)
    while now() < until:
        time.sleep(0.2)
        if has_status and is_ok(master):
            last_ok = now()

    figures = stop_client(lab, since)
    for kind, address in clusters.vips(lab).items():
        failed = [not request["server"] for request in lab.users.requests(since, address) if request["at"] < until]
        figures[kind]["failed_percent"] = round(100 * sum(failed) / len(failed), 3)
        if has_status:
            figures[kind]["status_ok_seconds"] = round(last_ok - since, 1)
    return figures


def is_ok(host: Host) -> bool:
    return bool(host.status()["verdict"]["level"] == "ok")


def lose_zone(lab: Lab, master: Host, survivor: Host) -> Figures:
    """The slowest request of a client that tries the dead host's Elastic IP first."""
    lab.users.stop()
    client = Helper("client", Path(__file__).with_name("racing_client.py"), log=lab.directory / "racing_client.log")
    try:
        before = client.ask("send", addresses=PUBLIC, seconds=0)
        demand(before[0]["server"] == master.name, "the client does not prefer the host that will die")

        lab.cloud.down()
        lose_host(master)
        requests = client.ask("send", addresses=PUBLIC, seconds=ZONE_LOSS_SECONDS)
    finally:
        client.end()

    demand(lab.cloud.holder() == master.name, "the VIP moved while the API was down")
    slowest = max(request["took"] for request in requests)
    unanswered = sum(request["server"] != survivor.name for request in requests)
    return {BOTH_VIPS: {"outage_ms": round(slowest * 1000, 1), "failed": unanswered, "unanswered": unanswered}}

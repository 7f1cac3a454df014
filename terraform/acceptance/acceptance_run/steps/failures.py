"""Failures of the master and of the witness, as a client sees them."""

import contextlib
import ipaddress
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager

from .. import published
from ..cluster import Cluster
from ..context import Context
from ..outcome import require, wait_for
from ..traffic import INTERVAL_SECONDS, Traffic, measure
from . import power
from .seamless import wait_armed

# Injects a fault on a node when entered, and removes it when left.
Fault = Callable[[Cluster, str], AbstractContextManager[None]]
# How long to watch for something that must not happen.
QUIET_SECONDS = 10


def fail_over(context: Context, fault: Fault, benchmark: published.Event | None = None) -> Traffic:
    """Requires exactly one move, also after the old master has recovered, and then moves the VIP back."""
    cluster = context.cluster
    old, new = cluster.wait_healthy()
    position = cluster.last_event("witness")

    interval = published.INTERVAL_SECONDS if benchmark else INTERVAL_SECONDS
    with measure(context.ssh.probe, cluster.ipv6 or cluster.vip, interval) as traffic:
        with fault(cluster, old):
            cluster.wait_served_by(new)
        # With the bridge, the client's long connection survives a daemon crash, and drains until the measurement ends.
        master, _ = cluster.wait_healthy(may_drain=True)
    context.observed |= traffic.summary()
    if benchmark:
        published.compare(context, benchmark, traffic)

    move = cluster[new].json("vipward explain --last --json")
    context.observed |= {
        f"explain --last: {key}": move[key]
        for key in ("cause", "detect_ms", "elect_ms", "claim_ms", "verify_ms", "outage")
    }
    elected = [event["to"] for event in cluster.events("witness", position) if event["event"] == "master-elected"]
    require(
        elected == [new] and master == new,
        f"expected one move to {new}, but the masters were: {', '.join([old, *elected])}",
    )
    cluster.switch_over(old)
    return traffic


def kill_daemon(context: Context) -> None:
    @contextlib.contextmanager
    def drill(cluster: Cluster, name: str) -> Iterator[None]:
        wait_for(
            "the drill's preconditions", lambda: cluster[name].run("vipward drill crash --dry-run >&2"), cluster.timeout
        )
        report = cluster[name].json("vipward drill crash --after 10s --json", seconds=600)
        context.observed["drill"] = {key: report[key] for key in ("verdict", "measured")}
        require(
            report["verdict"] == "passed", f"the drill's verdict is {report['verdict']}: {' '.join(report['reasons'])}"
        )
        yield

    fail_over(context, drill).require_none_refused()


def bridged_failure(context: Context, benchmark: published.Event, *, cause: str, repair: str) -> None:
    """Runs a command on the master that leaves its host up, so the bridge must serve clients until the VIP has moved."""

    @contextlib.contextmanager
    def fault(cluster: Cluster, name: str) -> Iterator[None]:
        try:
            cluster[name].run(cause)
            yield
        finally:
            cluster[name].run(repair)

    wait_armed(context.cluster)
    fail_over(context, fault, benchmark).require_bridged()


def kill_nginx(context: Context) -> None:
    bridged_failure(
        context, published.EXIT, cause="systemctl kill --signal=KILL nginx", repair="systemctl restart nginx"
    )


def kill_both(context: Context) -> None:
    """Stopping the unit keeps systemd from restarting the daemon, so the kernel must bridge without it."""
    bridged_failure(
        context,
        published.CRASH,
        cause="systemctl kill --signal=KILL vipward nginx && systemctl stop vipward",
        repair="systemctl restart nginx && systemctl start vipward",
    )


def hang_nginx(context: Context) -> None:
    bridged_failure(
        context, published.HANG, cause="systemctl kill --signal=STOP nginx", repair="systemctl kill --signal=CONT nginx"
    )


@contextlib.contextmanager
def stopped(cluster: Cluster, name: str, orderly: bool = False) -> Iterator[None]:
    power.stop(cluster, name, orderly=orderly)
    try:
        yield
    finally:
        power.start(cluster, name)


def power_off(context: Context) -> None:
    power.require_power_off(context.cluster)
    fail_over(context, stopped, published.HOST_FAILURE)


def stop(context: Context) -> None:
    fail_over(context, lambda cluster, name: stopped(cluster, name, orderly=True)).require_none_refused()


def reboot(context: Context) -> None:
    @contextlib.contextmanager
    def rebooted(cluster: Cluster, name: str) -> Iterator[None]:
        power.reboot(cluster, name)
        yield

    fail_over(context, rebooted).require_none_refused()


def partition(context: Context) -> None:
    """Uses the network ACL, because a security group would not interrupt tracked connections."""
    ec2, acl = context.aws["ec2"], context.outputs["network"]["acl_id"]

    @contextlib.contextmanager
    def isolated(cluster: Cluster, name: str) -> Iterator[None]:
        # All subnets share the ACL, so the others reject this one. It still reaches the internet and the EC2 API.
        subnet = str(ipaddress.ip_network(f"{cluster.nodes[name]['private_ip']}/24", strict=False))
        cluster[name].disconnect()
        with contextlib.ExitStack() as undo:
            for egress in (False, True):
                ec2.create_network_acl_entry(
                    NetworkAclId=acl, RuleNumber=10, Egress=egress, Protocol="-1", RuleAction="deny", CidrBlock=subnet
                )
                undo.callback(ec2.delete_network_acl_entry, NetworkAclId=acl, RuleNumber=10, Egress=egress)
            yield
            time.sleep(QUIET_SECONDS)  # The isolated node must not take the VIP back.

    traffic = fail_over(context, isolated)
    answers = [answer for _, answer in traffic.samples if not answer.startswith("!")]
    moved = min(traffic.answered_by(answers[-1]))
    require(
        max(traffic.answered_by(answers[0])) < moved + QUIET_SECONDS / 2,
        "the isolated node served clients again after the failover",
    )


def lose_witness(context: Context) -> None:
    cluster = context.cluster
    power.require_power_off(cluster)
    master, _ = cluster.wait_healthy()
    term = cluster.term(master)
    with measure(context.ssh.probe, cluster.vip) as traffic:
        with stopped(cluster, "witness"):
            time.sleep(QUIET_SECONDS)
        cluster.wait_healthy()
    context.observed |= traffic.summary()
    require(cluster.term(master) == term, "a new master was elected")
    require(not traffic.failures(), f"requests failed: {traffic.failures()}")

"""Times the moves of a secondary address, without and with an Elastic IP on it, and of a route."""

import contextlib
from collections.abc import Iterator

from .. import published
from ..context import Context
from ..outcome import require, wait_for
from ..traffic import fetch, measure
from .switchovers import judge_move

ROUNDS = 3


def run(context: Context) -> None:
    secondary = context.cluster.secondary_ip()
    for vip in context.cluster.private_vips:
        time_moves(context, vip, "AssignPrivateIpAddresses" if vip == secondary else "ReplaceRoute")

    with elastic_ip_on(context, secondary) as public_ip:
        time_moves(context, public_ip, "AssignPrivateIpAddresses")


def time_moves(context: Context, vip: str, operation: str) -> None:
    cluster = context.cluster
    for _ in range(ROUNDS):
        old, new = cluster.wait_healthy()
        wait_served(context, vip, old)
        position = cluster.last_event(new)

        with measure(context.ssh.probe, vip, published.INTERVAL_SECONDS) as traffic:
            cluster.switch_over(new)
            wait_served(context, vip, new)
        judge_move(context, traffic, new, position, operation)


def wait_served(context: Context, vip: str, node: str) -> None:
    def require_served() -> None:
        answer = fetch(context.ssh.probe, vip)
        require(answer == node, f"{answer} answers at {vip}")

    wait_for(f"{node} to serve {vip}", require_served, context.cluster.timeout)


@contextlib.contextmanager
def elastic_ip_on(context: Context, private_ip: str) -> Iterator[str]:
    """Associates a new Elastic IP with the master's secondary address."""
    master, _ = context.cluster.wait_healthy()
    with context.elastic_ip() as address:
        context.aws["ec2"].associate_address(
            AllocationId=address["AllocationId"],
            NetworkInterfaceId=context.cluster.nodes[master]["interface_id"],
            PrivateIpAddress=private_ip,
        )
        yield address["PublicIp"]

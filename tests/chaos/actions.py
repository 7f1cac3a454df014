"""What can happen to a cluster. An action that can be undone is a generator: it yields once, while its effect lasts."""

import enum
import inspect
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import Any

from harness.catalogue import backend
from harness.catalogue.sites import CLIENT_ACCOUNT, Feature

from harness.cluster import CONFIG
from .cluster import Cluster
from .layout import ADDRESSES, BALANCERS, Layout, peer_of

EC2_WRITES = [
    "AssociateAddress",
    "DisassociateAddress",
    "AssignPrivateIpAddresses",
    "UnassignPrivateIpAddresses",
    "ReplaceRoute",
]
EC2_CALLS = [*EC2_WRITES, "DescribeAddresses", "DescribeNetworkInterfaces", "DescribeRouteTables"]
# Handshakes and the pings of a stream are shorter than a request, so streams survive a backend's failure.
BACKEND_REQUESTS = f"tcp dport {backend.PORT} ip length > 80"


class Effect(enum.Flag):
    """What an action does to its node, as an administrator would describe it."""

    NONE = 0
    # The node cannot serve clients.
    SERVICE = enum.auto()
    # The node cannot take part in elections, or not with every other voter.
    VOTING = enum.auto()
    # The daemon loses its memory.
    RESTART = enum.auto()
    # The administrator wants the VIPs to move.
    MOVE = enum.auto()
    # The cloud's API does not work properly.
    API = enum.auto()
    # The nodes' files differ.
    DRIFT = enum.auto()
    # The node's network is missing for some milliseconds.
    BLIP = enum.auto()
    # No node can serve requests, so a move would not help.
    SHARED_OUTAGE = enum.auto()


class Symptom(enum.Enum):
    """How a failure shows, which determines the documented time in which it is detected."""

    NONE = enum.auto()
    # The load balancer's processes end.
    EXIT = enum.auto()
    # The load balancer closes its listeners, but its processes may wait for open connections.
    STOP = enum.auto()
    HANG = enum.auto()
    # The node's heartbeats end.
    SILENCE = enum.auto()
    LOST_ROUTE = enum.auto()
    # The load balancer responds, but only with errors.
    ERRORS = enum.auto()


Body = Callable[[Cluster, str], Iterator[None] | None]


@dataclass(frozen=True)
class Action:
    name: str
    body: Body
    effect: Effect
    symptom: Symptom
    applies: Callable[[Layout], bool]
    on_witness: bool
    can_be_brief: bool


ACTIONS: dict[str, Action] = {}


def action(
    effect: Effect = Effect.NONE,
    symptom: Symptom = Symptom.NONE,
    *,
    applies: Callable[[Layout], bool] = bool,
    on_witness: bool = False,
    lasts: bool = False,
) -> Callable[[Body], Body]:
    def register(body: Body) -> Body:
        can_be_brief = inspect.isgeneratorfunction(body) and not lasts
        ACTIONS[body.__name__] = Action(body.__name__, body, effect, symptom, applies, on_witness, can_be_brief)
        return body

    return register


def in_cloud(layout: Layout) -> bool:
    return layout.in_cloud


def has_arbiter(layout: Layout) -> bool:
    return layout.arbiter


def has_http_check(layout: Layout) -> bool:
    """The imported check, `killall -0`, does not ask whether the process responds."""
    return not layout.imported


def has_passwords(layout: Layout) -> bool:
    return Feature.PASSWORDS in layout.site.features


def has_plain_ruleset(layout: Layout) -> bool:
    return layout.firewall not in ("ufw", "firewalld")


def others(cluster: Cluster, node: str) -> list[str]:
    return [name for name in cluster.layout.nodes if name != node]


# Failures of processes and hosts


@action(Effect.SERVICE, Symptom.EXIT)
def kill_balancer(cluster: Cluster, node: str) -> Iterator[None]:
    cluster.on(node, f"pkill -KILL -x {cluster.layout.balancer}; systemctl stop {cluster.layout.balancer}")
    yield
    cluster.on(node, f"systemctl start {cluster.layout.balancer}")


@action(Effect.SERVICE, Symptom.HANG, applies=has_http_check)
def freeze_balancer(cluster: Cluster, node: str) -> Iterator[None]:
    cluster.on(node, f"pkill -STOP -x {cluster.layout.balancer}")
    yield
    cluster.on(node, f"pkill -CONT -x {cluster.layout.balancer}")


@action(Effect.VOTING | Effect.RESTART, Symptom.SILENCE, on_witness=True)
def kill_daemon(cluster: Cluster, node: str) -> Iterator[None]:
    cluster.on(node, "systemctl kill --kill-whom=main -s KILL vipward; systemctl stop vipward")
    yield
    cluster.on(node, "systemctl start vipward")


@action(Effect.VOTING | Effect.RESTART, Symptom.SILENCE, on_witness=True)
def freeze_daemon(cluster: Cluster, node: str) -> Iterator[None]:
    """systemd's watchdog restarts it after ten seconds."""
    cluster.on(node, "systemctl kill --kill-whom=main -s STOP vipward")
    yield
    cluster.on(node, "systemctl kill --kill-whom=main -s CONT vipward")


@action(Effect.SERVICE | Effect.VOTING | Effect.RESTART, Symptom.SILENCE, on_witness=True)
def cut_power(cluster: Cluster, node: str) -> Iterator[None]:
    cluster.power_off(node)
    yield
    cluster.power_on(node)


# Failures of the network, the API and the store


@action(Effect.SERVICE | Effect.VOTING | Effect.API, Symptom.SILENCE, on_witness=True)
def isolate(cluster: Cluster, node: str) -> Iterator[None]:
    """The node still receives packets, but none of its own arrive."""
    with (
        cluster.breaking(*((node, to) for to in [*others(cluster, node), "api", "store"])),
        cluster.filtering({node: ""}),
    ):
        yield


@action(Effect.VOTING, Symptom.SILENCE, on_witness=True)
def cut_link(cluster: Cluster, node: str) -> Iterator[None]:
    peer = others(cluster, node)[0]
    with (
        cluster.breaking((node, peer)),
        cluster.filtering({node: f"ip daddr {ADDRESSES[peer]}", peer: f"ip daddr {ADDRESSES[node]}"}),
    ):
        yield


@action(Effect.VOTING, Symptom.SILENCE, on_witness=True)
def block_heartbeat_port(cluster: Cluster, node: str) -> Iterator[None]:
    """As with a wrong security group, the node can connect to its peers, but they cannot connect to it."""
    peers = others(cluster, node)
    with (
        cluster.breaking(*((node, peer) for peer in peers)),
        cluster.filtering(dict.fromkeys(peers, f"ip daddr {ADDRESSES[node]} tcp dport 7400-7401")),
    ):
        yield


@action(Effect.VOTING, Symptom.SILENCE, on_witness=True)
def reject_heartbeats(cluster: Cluster, node: str) -> Iterator[None]:
    """A firewall between two nodes responds with ICMP errors, which a program sees as refused connections."""
    peer = others(cluster, node)[0]
    matches = {source: f"ip daddr {ADDRESSES[to]} tcp dport 7400-7401" for source, to in [(node, peer), (peer, node)]}
    with cluster.breaking((node, peer)), cluster.filtering(matches, "reject with icmp port-unreachable"):
        yield


@action(Effect.SERVICE, Symptom.LOST_ROUTE)
def delete_default_route(cluster: Cluster, node: str) -> Iterator[None]:
    cluster.on(node, "ip route flush exact 0.0.0.0/0; ip -6 route flush exact ::/0")
    yield
    cluster.on(node, "networkctl reconfigure eth0")


def fail_calls(
    cluster: Cluster, nodes: tuple[str, ...], service: str, calls: list[str], **fault: Any
) -> Iterator[None]:
    rules = [{"when": {"source": ADDRESSES[node], "action": call}, **fault} for node in nodes for call in calls]
    with cluster.breaking(*((node, service) for node in nodes)), cluster.faulty_calls(rules):
        yield


@action(Effect.API, applies=in_cloud)
def hang_api(cluster: Cluster, node: str) -> Iterator[None]:
    yield from fail_calls(cluster, (node,), "api", EC2_CALLS, black_hole=True)


@action(Effect.API, applies=in_cloud)
def hang_api_everywhere(cluster: Cluster, _: str) -> Iterator[None]:
    yield from fail_calls(cluster, BALANCERS, "api", EC2_CALLS, black_hole=True)


@action(Effect.API, applies=in_cloud)
def deny_writes(cluster: Cluster, node: str) -> Iterator[None]:
    yield from fail_calls(cluster, (node,), "api", EC2_WRITES, deny=["*"])


@action(Effect.API, applies=in_cloud)
def lose_api_responses(cluster: Cluster, node: str) -> Iterator[None]:
    """The calls take effect, so the node can still move a VIP."""
    with cluster.faulty_calls([{"when": {"source": ADDRESSES[node], "mutating": True}, "answer": "closed"}]):
        yield


@action(Effect.VOTING, Symptom.SILENCE, applies=has_arbiter)
def hang_store(cluster: Cluster, node: str) -> Iterator[None]:
    yield from fail_calls(cluster, (node,), "store", ["GetObject", "PutObject"], black_hole=True)


# Failures of the backend


@action(Effect.SERVICE, Symptom.ERRORS)
def lose_backend(cluster: Cluster, node: str) -> Iterator[None]:
    with cluster.filtering({node: BACKEND_REQUESTS}, "reject with tcp reset"):
        yield


@action(Effect.SHARED_OUTAGE)
def fail_shared_backend(cluster: Cluster, _: str) -> Iterator[None]:
    with cluster.filtering(dict.fromkeys(BALANCERS, BACKEND_REQUESTS), "reject with tcp reset"):
        yield


# The manual's procedures


@action(Effect.MOVE)
def switch_over(cluster: Cluster, node: str) -> None:
    cluster.on(node, "vipward switchover web")


@action(Effect.MOVE, lasts=True)
def enter_maintenance(cluster: Cluster, node: str) -> Iterator[None]:
    if cluster.on(node, "vipward maintenance on"):
        cluster.in_maintenance.add(node)
    yield
    cluster.in_maintenance.discard(node)
    cluster.on(node, "vipward maintenance off")


@action(Effect.DRIFT)
def roll_out_release(cluster: Cluster, node: str) -> Iterator[None]:
    """Like every rollout, it changes one node, and the others after the pause."""
    release = next(cluster.releases)
    cluster.write_release(node, release)
    cluster.reload_balancer(node)
    yield
    cluster.write_release(peer_of(node), release)
    cluster.reload_balancer(peer_of(node))


@action(Effect.DRIFT)
def edit_without_reload(cluster: Cluster, node: str) -> Iterator[None]:
    """The release takes effect at the next restart or reload, which the trial's repairs supply."""
    release = next(cluster.releases)
    cluster.write_release(node, release)
    yield
    cluster.write_release(peer_of(node), release)


@action(Effect.DRIFT, applies=has_passwords)
def remove_account(cluster: Cluster, node: str) -> Iterator[None]:
    """The change takes effect without a reload."""
    cluster.edit(node, cluster.layout.site.password_file, CLIENT_ACCOUNT, "")
    yield
    cluster.edit(peer_of(node), cluster.layout.site.password_file, CLIENT_ACCOUNT, "")


@action(Effect.DRIFT, lasts=True)
def reload_rejected_site(cluster: Cluster, node: str) -> Iterator[None]:
    """The load balancer keeps its previous configuration, but could not start again."""
    site = cluster.layout.site
    cluster.rewrite(node, site.site_file, lambda text: text + site.mistake)
    cluster.reload_balancer(node)
    yield
    cluster.edit(node, site.site_file, site.mistake, "")
    cluster.reload_balancer(node)


@action(Effect.DRIFT)
def add_vip(cluster: Cluster, node: str) -> Iterator[None]:
    added = cluster.layout.address("10.0.1.70")
    if any(added in machine.read(CONFIG) for machine in cluster.machines.values()):
        return

    old, new = ("\n]\n", f"\n{added},\n]\n") if cluster.layout.imported else (" }]\n", f" }}, {added}]\n")
    for name in [node, *others(cluster, node)]:
        cluster.edit(name, CONFIG, old, new)
        cluster.on(name, "vipward reload")
        if name == node:
            yield


@action(Effect.DRIFT, lasts=True)
def add_mistyped_vip(cluster: Cluster, _: str) -> Iterator[None]:
    """The address is outside the subnet."""
    original, mistyped = "addresses = [", f"addresses = [{cluster.layout.address('10.9.1.71')}, "
    for old, new in [(original, mistyped), (mistyped, original)]:
        for node in cluster.layout.nodes:
            cluster.edit(node, CONFIG, old, new)
            cluster.on(node, "vipward reload")
        if new == mistyped:
            yield


@action(Effect.VOTING | Effect.RESTART | Effect.DRIFT, Symptom.SILENCE, on_witness=True, lasts=True)
def change_port(cluster: Cluster, node: str) -> Iterator[None]:
    """A membership change. Until the other nodes have the new file, they do not know the restarted node."""
    if not cluster.membership_change.acquire(blocking=False):
        return
    old, new = (f"{ADDRESSES[node]}:{port}" for port in (7400, 7401))
    with cluster.breaking(*((node, voter) for voter in [*others(cluster, node), "store"])):
        cluster.edit(node, CONFIG, old, new)
        cluster.on(node, "systemctl restart vipward")
        yield
    for peer in others(cluster, node):
        cluster.edit(peer, CONFIG, old, new)
        cluster.on(peer, "vipward reload")


@action(on_witness=True)
def reload_invalid_file(cluster: Cluster, node: str) -> Iterator[None]:
    cluster.edit(node, CONFIG, "[timing]", "[timing]\nmises = 5")
    cluster.on(node, "vipward reload")
    yield
    cluster.edit(node, CONFIG, "\nmises = 5", "")
    cluster.on(node, "systemctl reload-or-restart vipward")


# Administrators and their tools


@action(Effect.MOVE | Effect.RESTART, Symptom.SILENCE, on_witness=True)
def restart_daemon(cluster: Cluster, node: str) -> None:
    cluster.on(node, "systemctl restart vipward")


@action(Effect.MOVE | Effect.RESTART, Symptom.SILENCE, on_witness=True)
def reboot(cluster: Cluster, node: str) -> None:
    # A frozen process would delay the shutdown by systemd's timeout.
    cluster.on(node, f"pkill -CONT -x '{cluster.layout.balancer}|vipward'")
    cluster.power_off(node, orderly=True)
    cluster.power_on(node)


@action(Effect.SERVICE, Symptom.STOP)
def restart_balancer(cluster: Cluster, node: str) -> None:
    cluster.on(node, f"timeout 15 systemctl restart {cluster.layout.balancer}")


@action()
def redeploy_same_file(cluster: Cluster, node: str) -> None:
    cluster.edit(node, cluster.layout.site.main_file, "", "")


@action()
def leave_backup_file(cluster: Cluster, node: str) -> None:
    path = cluster.layout.site.main_file
    cluster.on(node, f"cp {path} {path}.$$~")


@action(applies=has_plain_ruleset)
def reload_firewall(cluster: Cluster, node: str) -> None:
    """Flushes the ruleset, and loads it again with a blocklist."""
    ranges = ",".join(f"11.{number >> 7}.{number % 128 * 2}.0/24" for number in range(20_000))
    blocklist = f"set blocked {{ type ipv4_addr; flags interval; elements = {{ {ranges} }}; }}"
    chain = "chain input { type filter hook input priority 0; ip saddr @blocked drop; }"
    rules = 'include "/etc/nftables.conf"' if cluster.layout.firewall else "flush ruleset"
    cluster.on(node, "nft -f -", f"{rules}\ntable inet firewall {{\n{blocklist}\n{chain}\n}}\n")


@action(Effect.BLIP, Symptom.LOST_ROUTE, on_witness=True)
def reconfigure_network(cluster: Cluster, node: str) -> None:
    cluster.on(node, f"ip address del {ADDRESSES[node]}/16 dev eth0; networkctl reconfigure eth0")


@action()
def hide_processes(cluster: Cluster, node: str) -> None:
    cluster.on(node, 'nsenter -m -t "$(systemctl show -P MainPID vipward)" mount -o remount,hidepid=2 /proc')

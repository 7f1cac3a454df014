"""With `seamless`, a standby accepts the new connections that the master would refuse."""

import dataclasses
import functools
import json
import sys
import time
from pathlib import Path

from cloud_profile import REALISTIC
from configuration import ARBITER, CLOUD_DEFAULTS, FATAL_NGINX, Group
from host import Host
from lab import Lab, demand, hold_for, wait_until
from records import now
from scenarios import scenario, seamless
from scenarios.addresses import PREVIOUS, replace_program
from scenarios.secondary import VIP
from scenarios.the_lab_ipv6 import VIP_IPV6
from topology import CLIENT, OVERLAY, OVERLAY_IPV6, link_address, run, set_sysctls
from world import OWN_SECONDARY, PUBLIC

TUNNEL_PACKET = Path(__file__).resolve().parents[1] / "tunnel_packet.py"
KEYS = {"seamless": True, "drain": "20s"}
SETTINGS = {
    **seamless.SETTINGS,
    **CLOUD_DEFAULTS,
    "checks": (FATAL_NGINX,),
    "timing": {"probation": "500ms"},
    "client_ms": 10,
}
# Prints the client's address as Nginx sees it.
ASK_ADDRESS = f"import urllib.request as u; print(u.build_opener(u.ProxyHandler({{}})).open('http://{PUBLIC[0]}/address', timeout=10).read().decode())"
# Sends one SYN from each of these ports, and abandons the connection.
FLOOD_PORTS = range(2000, 5000)
FLOOD = f"""
import socket
for port in {FLOOD_PORTS}:
    with socket.socket(type=socket.SOCK_STREAM | socket.SOCK_NONBLOCK) as connection:
        connection.bind(("", port))
        connection.connect_ex(("{PUBLIC[0]}", 80))
"""


def start(lab: Lab) -> tuple[Host, Host]:
    for node in lab.balancers:
        node.files.edit("location / {", "location = /address { return 200 $remote_addr; }\n    location / {")
    master, standby = seamless.start(lab)
    lab.cloud.realistic()
    return master, standby


def tunnel_packets(lab: Lab) -> int:
    links = [
        json.loads(run("ip", "-n", node.name, "-s", "-j", "link", "show", "dev", "vipward-bridge"))[0]
        for node in lab.balancers
    ]
    return sum(link["stats64"]["tx"]["packets"] for link in links)


def is_bridged(lab: Lab, master: Host, standby: Host, addresses: tuple[str, ...]) -> None:
    """Kills the master's Nginx, and starts it again when the standby has served a client at each address. None may be refused."""
    master.stop_nginx()
    since = now()  # Nginx resets the connections that it has when it dies.
    for address in addresses:
        lab.users.served_by(standby, target=address)
    master.start_nginx()
    for address in addresses:
        lab.users.served_by(master, target=address)
    none_refused(lab, since)


def none_refused(lab: Lab, since: float) -> None:
    refused = [request for request in lab.users.lost(since) if request["error"] == "refused"]
    demand(not refused, f"{len(refused)} connections were refused: {refused[:5]}")


def is_refused(lab: Lab, standby: Host) -> None:
    """Waits until clients are refused, and requires that the standby serves none of them from then on."""
    start = now()
    first = wait_until(
        "a client is refused", lambda: [request for request in lab.users.lost(start) if request["error"] == "refused"]
    )[0]
    hold_for(
        0.5,
        f"{standby} serves no client",
        lambda: all(request["server"] != standby.name for request in lab.users.requests(first["at"])),
    )


def counter(node: Host, name: str) -> int:
    return int(node.shell(f"nstat -asz {name}").split()[-2])


EVERY_KIND = (
    Group("web", addresses=(PUBLIC[0], VIP, f"{OVERLAY}@{CLIENT}"), keys=KEYS),
    Group(
        "other", {"lb-a": 100, "lb-b": 200}, (PUBLIC[1], VIP_IPV6, OVERLAY_IPV6), private_ip=OWN_SECONDARY, keys=KEYS
    ),
)


@scenario(
    "bridge",
    "every kind of VIP in two groups: restarts of Nginx refuse no client, and a crash loop raises an alarm",
    groups=EVERY_KIND,
    dual_stack=True,
    client_ms=50,
)
def restarts(lab: Lab) -> str:
    # Given two groups with different masters, and no health check,
    for node in lab.balancers:
        lab.cloud.assign(node, OWN_SECONDARY[node.name])
    master, standby = seamless.start(lab)
    if master.group("other")["role"] == "master":
        seamless.switch_over(lab, master, standby, group="other")
    wait_until("the bridge is armed", lambda: seamless.is_ready(standby))
    since = now()
    # when either Nginx restarts, then the other node serves its clients,
    is_bridged(lab, standby, master, EVERY_KIND[1].addresses)

    # and repeated restarts are reported.
    def restart() -> bool:
        is_bridged(lab, master, standby, EVERY_KIND[0].addresses)
        return "crash-loop" in master.alarms()

    wait_until("the crash loop raises an alarm", restart, within=90)
    lab.harmless_from_now()
    bridge = master.status()["bridges"][0]
    demand(
        bridge["connections"] > 0 and "connections bridged" in master.command("status").stdout,
        f"the status shows {bridge}",
    )
    demand(
        master.metric_sum("vipward_bridged_connections_total") >= bridge["connections"],
        "the metric does not count the connections",
    )
    wait_until("the event log has the connections", lambda: master.journal("connections-bridged", group="web"))
    demand(not lab.cloud.changes(since=since), "a VIP has moved")
    lab.expect(moves={"web": [0, 0], "other": [0, 1]})
    return f"{bridge['connections']} connections bridged"


TWO_VIPS = SETTINGS | {"groups": (Group(addresses=(PUBLIC[0], VIP), keys=KEYS),)}


@scenario(
    "bridge",
    "Nginx and the daemon die in a pair with an arbiter: the standby serves clients before the VIPs move",
    arbiter=ARBITER,
    **TWO_VIPS,
)
@scenario(
    "bridge",
    "Nginx and the daemon die: the standby serves clients before the VIPs move, and their connections survive the move",
    **TWO_VIPS,
)
def dead_master(lab: Lab) -> str:
    # Given a cloud that takes seconds,
    master, standby = start(lab)
    addresses = lab.settings.groups[0].addresses
    # when the master's Nginx and daemon die,
    since = now()
    master.die()
    died = now()
    callers = [seamless.Callers(lab, 10, address=address) for address in addresses]
    lab.moved(to=standby, since=since, cause="master-crashed")
    # then the standby serves clients while the cloud still delivers to the old master,
    for address in addresses:
        arrival = lab.cloud.moves(address, since=since)[0]["at"] + REALISTIC.traffic_lag
        served = min(
            request["at"] + request["took"]
            for request in lab.users.requests(since, address)
            if request["server"] == standby.name
        )
        demand(
            served < arrival,
            f"{standby} served its first client at {address} {served - arrival:.1f} s after the traffic had moved",
        )
        wait_until("the traffic has moved", lambda at=arrival: now() > at + 1)
    # and their connections outlive the bridge.
    none_refused(lab, died)
    return f"outage {lab.users.outage_ms(since - 0.5):.0f} ms; {'; '.join(each.end_unharmed() for each in callers)}"


@scenario(
    "bridge",
    "only a peer can use the tunnel, a flushed table returns, and neither SYN cookies nor large packets cause harm",
    groups=(Group(addresses=(VIP,), keys=KEYS),),
)
def guarded(lab: Lab) -> None:
    # Given listeners that are bound to the VIP, and a kernel that answers every SYN with a cookie,
    for node in lab.balancers:
        node.files.edit("listen 80", f"listen 127.0.0.1:80;\n    listen {VIP}:80")
        set_sysctls(node.name, net__ipv4__tcp_syncookies=2, net__ipv4__ip_nonlocal_bind=1)
    try:
        master, standby = seamless.start(lab)
        # when packets are sent to the tunnel's port, then only one from a privileged port of the peer to a service arrives.
        standby.filter.add("count", into=('iifname "vipward-bridge" tcp sport 5000 counter drop',))
        macs = [node.shell("cat /sys/class/net/vipward-bridge/address") for node in (standby, master)]
        for sender, source_port, port in (
            (lab.witness, 600, 80),
            (master, 40000, 80),
            (standby, 600, 80),
            (master, 600, 22),
            (master, 600, 80),
        ):
            sender.shell(
                f"{sys.executable} {TUNNEL_PACKET} {link_address(standby.name, 0)} {source_port} {' '.join(macs)} {VIP} {port}"
            )
        arrived = wait_until(
            "the peer's packet arrives",
            lambda: int(standby.shell("nft list table inet lab").split("packets ")[1].split()[0]),
        )
        demand(arrived == 1, f"{arrived} packets passed the guard")
        # When the rules are flushed, then they return,
        for node in lab.balancers:
            node.shell("nft flush ruleset")
            wait_until(
                "the bridge is armed again",
                lambda n=node: VIP in n.shell("nft list set ip vipward_bridge willing || true"),
                within=5,
            )
        # and bridged transfers and those of the master continue together, through a move, without fragments.
        wait_until("the bridge is armed", lambda: seamless.is_ready(master))
        fragments = [counter(node, "IpFragCreates") for node in lab.balancers]
        master.stop_nginx()
        callers = seamless.Callers(lab, 10, life=2, address=VIP)
        master.start_nginx()
        lab.users.served_by(master)
        lab.harmless_from_now()
        seamless.switch_over(lab, master, standby)
        callers.end_unharmed()
        demand([counter(node, "IpFragCreates") for node in lab.balancers] == fragments, "packets were fragmented")
        lab.expect(moves={"web": [1, 1]}, master={"web": standby.name})
    finally:
        for node in lab.balancers:
            set_sysctls(node.name, net__ipv4__tcp_syncookies=1, net__ipv4__ip_nonlocal_bind=0)


@scenario(
    "bridge",
    "a standby without its rules resets none of the master's connections",
    groups=(Group(addresses=(f"{OVERLAY}@{CLIENT}", OVERLAY_IPV6), keys=KEYS),),
    dual_stack=True,
)
def flushed_standby(lab: Lab) -> None:
    # Given route VIPs, whose packets any node may send, and a master that copies packets to the standby after a switchover,
    standby, master = seamless.start(lab)
    seamless.switch_over(lab, standby, master)
    lab.users.served_by(master, target=OVERLAY_IPV6)
    # when the standby's rules are flushed and not restored,
    standby.freeze()
    standby.shell("nft flush ruleset")
    since, copies = now(), tunnel_packets(lab)
    wait_until("the standby has received copies", lambda: tunnel_packets(lab) > copies + 100)
    standby.thaw()
    # then the master's clients do not notice.
    lab.nothing_lost(since)
    lab.expect(moves={"web": [1, 1]})


@scenario(
    "bridge",
    "a draining node's own connections reach the new master",
    groups=(Group(addresses=(VIP, VIP_IPV6), keys={"seamless": True}),),
    dual_stack=True,
)
def draining_node_as_client(lab: Lab) -> None:
    # Given a former master that still has connections, and therefore receives copies of the new master's handshakes,
    former, master = seamless.start(lab)
    callers = seamless.Callers(lab, 2, beside=False, address=VIP)
    seamless.switch_over(lab, former, master)
    for host in (VIP, f"[{VIP_IPV6}]"):
        # when it connects to the VIP, as its probe does, then the copies of its own packets cause no reset.
        request = f"curl -sSg --noproxy '*' -m 5 http://{host}/ 2>&1 || true"
        wait_until("the former master stops answering itself", lambda it=request: former.shell(it) != former.name)
        answers = [former.shell(request) for _ in range(10)]
        demand(set(answers) == {master.name}, f"the answers from {host} are {answers}")

    # The connections are counted once per second. A drain that has ended would never be reported again.
    wait_until("the drain is reported to have outlasted the requests", lambda: master.status()["draining"])
    callers.end_unharmed()
    lab.expect(moves={"web": [1, 1]})


@scenario("bridge", "a SYN flood that fills the master's backlog diverts no valid handshake", **SETTINGS)
def flooded(lab: Lab) -> None:
    # Given senders that never receive an answer, as if their addresses were forged,
    for node in lab.balancers:
        node.files.edit("backlog=4096", "backlog=256")
    master, standby = start(lab)
    master.filter.add("flood", out=(f"tcp sport 80 tcp dport {FLOOD_PORTS[0]}-{FLOOD_PORTS[-1]} drop",))
    since, cookies = now(), counter(master, "TcpExtSyncookiesRecv")

    def flood_and_count() -> int:
        """The kernel empties a full backlog within seconds, so one burst may not last for 100 clients."""
        run("ip", "netns", "exec", "client", sys.executable, "-c", FLOOD)
        time.sleep(1)
        return counter(master, "TcpExtSyncookiesRecv") - cookies

    # when they fill the backlog, then clients connect with SYN cookies, and the master serves all of them.
    wait_until("100 clients have used a SYN cookie", lambda: flood_and_count() >= 100)
    lab.nothing_lost(since)
    demand(
        all(request["server"] != standby.name for request in lab.users.requests(since)), f"{standby} served a client"
    )


@scenario(
    "bridge",
    "a reload turns the bridge on and off, and a standby in maintenance gets no new connection",
    timing={"probation": "500ms"},
)
def reloaded(lab: Lab) -> None:
    # Given a cluster without the bridge, when a reload enables it, then it works.
    master, standby = lab.start()
    plain = lab.settings.groups
    lab.layouts.roll_out(lab, (dataclasses.replace(plain[0], keys=KEYS),))
    wait_until("the bridge is armed", lambda: master.status()["bridges"] and seamless.is_ready(master))
    is_bridged(lab, master, standby, plain[0].addresses)
    # When the standby is in maintenance, then it refuses connections even if the master's rules still send them.
    demand(standby.command("maintenance", "on").returncode == 0, "maintenance was refused")
    wait_until("the master disarms the bridge", lambda: not master.status()["bridges"][0]["to"])
    for name in master.shell("nft list sets ip | grep -o 'next_[0-9a-f]*'").split():
        master.shell(f"nft add element ip vipward_bridge {name} {{ {link_address(master.name, 0)} . 80 timeout 1s }}")
    master.stop_nginx()
    is_refused(lab, standby)
    master.start_nginx()
    lab.users.served_by(master)
    lab.harmless_from_now()
    demand(standby.command("maintenance", "off").returncode == 0, "maintenance did not end")
    lab.healthy()
    # When a reload disables the bridge, then nothing of it remains.
    lab.layouts.roll_out(lab, plain)
    for node in lab.balancers:
        wait_until(
            f"{node} removes the bridge",
            lambda n=node: "vipward" not in n.shell("ip link && ip rule && nft list tables"),
        )
    lab.users.served_by(master)


@scenario(
    "bridge", "the cloud's API fails: clients keep their address, packets do not loop, and a failback works", **SETTINGS
)
def failing_api(lab: Lab) -> str:
    # Given a cloud that moves nothing,
    master, standby = start(lab)
    with lab.cloud.fault("5xx", operations="mutating", dry_run=False):
        # when the master's Nginx dies, then the successor serves clients and sees their address.
        master.stop_nginx()
        lab.users.served_by(standby)
        seen = run("ip", "netns", "exec", "client", "python3", "-c", ASK_ADDRESS).strip()
        demand(seen == CLIENT, f"Nginx saw the client as {seen}")
        # When the successor's Nginx dies too, then a refused connection sends only its SYN and a reset through the tunnel.
        standby.stop_nginx()
        since, before = now(), tunnel_packets(lab)
        wait_until(
            "100 clients are refused",
            lambda: sum(request["error"] == "refused" for request in lab.users.lost(since)) >= 100,
        )
        packets = tunnel_packets(lab) - before
        lab.users.settled()
        requests = len(lab.users.requests(since))
        demand(packets < 10 * requests, f"{requests} requests caused {packets} packets in the tunnel")
        # When the old master's Nginx returns, then it serves the clients and becomes master again.
        master.start_nginx()
        lab.users.served_by(master)
        wait_until(f"{master} is master", lambda: master.group()["role"] == "master")
    standby.start_nginx()
    lab.harmless_from_now()
    demand(lab.healthy()[0] is master, f"{standby} took the group")
    lab.users.served_by(master)
    demand(not [move for move in lab.cloud.moves(since=since) if move["holder"] != master.name], "the VIP has moved")
    lab.expect(
        moves={"web": [0, 1]}, master={"web": master.name}
    )  # The history checker allows no election with [0, 0].
    return f"{packets} packets in the tunnel for {requests} refused requests"


def upgrade(lab: Lab) -> str:
    # Given long connections to a cluster of the previous release,
    previous, current = Path(str(PREVIOUS)).resolve(), lab.world.binary
    for node in lab:
        node.daemon.command[0] = previous
    master, standby = seamless.start(lab)
    callers = seamless.Callers(lab, 50)

    # when the nodes are upgraded in the documented order, then no connection breaks,
    for node in (lab.witness, standby, master):
        replace_program(lab, node, current)
        wait_until("the bridge is armed", lambda: seamless.is_ready(master))

    # also in the first move afterwards.
    seamless.switch_over(lab, master, standby)
    account = callers.end_unharmed()

    # When one node is rolled back, then the two releases drain and bridge connections in both directions.
    replace_program(lab, master, previous)
    for old, new in ((standby, master), (master, standby)):
        wait_until("the bridge is armed", functools.partial(seamless.is_ready, old))
        callers = seamless.Callers(lab, 10)
        seamless.switch_over(lab, old, new)
        callers.end_unharmed()

        wait_until("the bridge is armed", functools.partial(seamless.is_ready, new))
        is_bridged(lab, new, old, lab.settings.groups[0].addresses)

    lab.harmless_from_now()
    lab.expect(moves={"web": [3, 3]}, master={"web": standby.name})
    return account


if PREVIOUS:
    scenario(
        "upgrade",
        "from the previous release with `seamless`: a mixed pair bridges",
        **seamless.SETTINGS,
        timing={"on_stop": "hold", "probation": "1s"},
    )(upgrade)

"""Each case gets a settled cluster, its master and its standby, and uses one connection for each kind of VIP."""

import contextlib
import http.client
import os
import re
import select
import signal
import socket
import struct
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial

from harness.cloud import ELASTIC_IP
from harness.commands import run
from harness.network import fetch, inside
from harness.site import CLIENT, ROUTER, ROUTER6
from harness.waiting import require

from . import stalls
from .cluster import BACKEND, DRAIN_SECONDS, Cluster, Node
from .network import ANNOUNCED_IP, CLOUD_VIPS, DELIVERY, DIRECT_PORT, NUMBERS, SECONDARY_IP

REQUEST = b"GET / HTTP/1.1\r\nHost: service\r\n\r\n"
# More than the socket buffers hold.
TRANSFER_BYTES = 16 << 20
# Longer than the time after which a load balancer without any activity counts as hung.
STALL_SECONDS = 12
# The host's own nft. Version 0.9.8 cannot print the fence's tables.
SYSTEM_NFT = "/usr/sbin/nft"
# Outside the range from which the kernel chooses the other clients' ports.
REUSED_PORT = 20080
BLOCKED_INPUT = 'iifname "vipward-bridge" tcp dport 80 drop'
# A firewall bans the client that uses this port. The rule does not match the tunnel's packets.
BANNED_PORT = 20081
BAN = f'iifname "eth0" tcp sport {BANNED_PORT} drop'
SLOW_MOVE_SECONDS = 8


def connect(server: Node, vips: tuple[str, ...] = CLOUD_VIPS) -> list[socket.socket]:
    with inside(CLIENT):
        clients = [socket.create_connection((vip, 80), timeout=120) for vip in vips]
    require_served(clients, server)
    return clients


def connect_through_bridge(
    cluster: Cluster, master: Node, standby: Node, vips: tuple[str, ...] = CLOUD_VIPS
) -> list[socket.socket]:
    master.set_listening(is_listening=False)
    cluster.wait_until_served_by(standby)
    clients = connect(standby, vips)

    master.set_listening(is_listening=True)
    cluster.wait_until_served_by(master)
    cluster.wait(
        "the standby counts its connections", lambda: standby.status()["bridges"][0]["serving"] == len(clients)
    )
    cluster.wait(
        "the master counts them", lambda: [it["connections"] for it in master.status()["drains"]] == [len(clients)]
    )
    return clients


def response_body(client: socket.socket) -> bytes:
    with http.client.HTTPResponse(client) as response:
        response.begin()
        return response.read()


def require_served(clients: list[socket.socket], server: Node) -> None:
    for client in clients:
        client.sendall(REQUEST)
        require(response_body(client) == server.name.encode(), f"{client} is not served by {server.name}")


def wait_for_client_resets(cluster: Cluster, clients: list[socket.socket]) -> None:
    cluster.wait("the clients are reset", lambda: select.select(clients, [], [], 0)[0] == clients)
    for client in clients:
        with client, contextlib.suppress(ConnectionResetError):
            raise RuntimeError(f"{client} received {client.recv(100)!r} instead of a reset")


def wait_for_resets(cluster: Cluster, clients: list[socket.socket], server: Node) -> None:
    """The clients send nothing, so they only notice a reset that vipward causes."""
    wait_for_client_resets(cluster, clients)
    cluster.wait(f"{server.name} has closed its sockets", lambda: server.sockets() == 0)


@contextlib.contextmanager
def logging_resets(cluster: Cluster, node: Node, reason: str, count: int = len(CLOUD_VIPS)) -> Iterator[None]:
    before = node.resets(reason)
    yield
    cluster.wait(f"{node.name} logs {count} resets as {reason}", lambda: node.resets(reason) == before + count)


def require_output(node: Node, command: str, expected: str) -> None:
    output = node.command(*command.split())
    require(expected in output, f"`{command}` on {node.name} printed: {output}")


def bridged_connections_last_until_the_standby_is_in_maintenance(cluster: Cluster, master: Node, standby: Node) -> None:
    clients = connect_through_bridge(cluster, master, standby)
    time.sleep(1.5 * DRAIN_SECONDS * cluster.slowdown)
    require_served(clients, standby)

    require_output(master, "status", f"{standby.name}: 3 connections left, no time limit")
    require_output(standby, "status", f"{standby.name} serves 3 connections")
    require_output(standby, "wait", f"{standby.name} serves 3 connections")

    with logging_resets(cluster, master, "drain-over"), logging_resets(cluster, standby, "not-forwarded"):
        require_output(standby, "maintenance on", f"{standby.name} still serves 3 connections")
        require_served(clients, standby)
        wait_for_resets(cluster, clients, standby)
    standby.command("maintenance", "off")


def connections_survive_a_switchover_for_the_drain_time(cluster: Cluster, master: Node, standby: Node) -> None:
    clients = connect(master)
    with logging_resets(cluster, standby, "drain-over"):
        master.command("switchover", "web")
        cluster.wait_until_served_by(standby)
        require_served(clients, master)
        wait_for_resets(cluster, clients, master)


def maintenance_waits_until_the_connections_have_drained(cluster: Cluster, master: Node, standby: Node) -> None:
    clients = connect(master)
    with logging_resets(cluster, standby, "drain-over"):
        require_output(master, "maintenance on --wait", "its connections have drained")
        require(master.sockets() == 0, f"{master.name} still has connections")
        wait_for_client_resets(cluster, clients)
    master.command("maintenance", "off")


@contextlib.contextmanager
def filtering(node: Node, hook: str, statement: str, priority: int = 0) -> Iterator[None]:
    chain = f"chain filter {{ type filter hook {hook} priority {priority}; {statement}; }}"
    node.run("nft", f"table inet fault {{ {chain}; }}")
    yield
    node.run("nft", "delete table inet fault")


def admits_banned_client(cluster: Cluster, vip: str) -> bool:
    with inside(CLIENT), socket.socket(socket.AF_INET6 if ":" in vip else socket.AF_INET) as client:
        client.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))  # Frees the port.
        client.bind(("", BANNED_PORT))
        client.settimeout(0.5 * cluster.slowdown)
        return client.connect_ex((vip, 80)) == 0


def the_masters_firewall_decides_who_is_bridged(cluster: Cluster, master: Node, standby: Node) -> None:
    master.set_listening(is_listening=False)
    with filtering(master, "input", BAN, priority=1000):
        cluster.wait_until_served_by(standby)
        admitted = [vip for vip in CLOUD_VIPS if admits_banned_client(cluster, vip)]
        require(not admitted, f"a banned client has reached the standby through {admitted}")

    for vip in CLOUD_VIPS:
        cluster.wait(f"the client reaches {vip} without the ban", partial(admits_banned_client, cluster, vip))
    master.set_listening(is_listening=True)


def a_former_masters_firewall_decides_while_the_vip_is_local(cluster: Cluster, master: Node, standby: Node) -> None:
    def is_local() -> bool:
        return f" {SECONDARY_IP}/" in master.run("ip", "address", "show", "dev", "eth0")

    master.set_listening(is_listening=False)
    cluster.wait_until_served_by(standby)

    observed = set()
    with filtering(master, "input", BAN), DELIVERY, ThreadPoolExecutor() as pool:
        switchover = pool.submit(master.command, "switchover", "web")
        ends_at = time.monotonic() + SLOW_MOVE_SECONDS * cluster.slowdown
        while time.monotonic() < ends_at:
            require(fetch(CLIENT, SECONDARY_IP, 80, "/") == standby.name, "the standby has not served a client")
            was_local, is_admitted = is_local(), admits_banned_client(cluster, SECONDARY_IP)
            require(not (is_admitted and was_local and is_local()), "a banned client has reached the standby")
            observed.add(was_local)
            time.sleep(0.1)
        switchover.result()

        master.set_listening(is_listening=True)
        cluster.wait("the former master listens again", lambda: fetch(CLIENT, ELASTIC_IP, 80, "/") == master.name)

    require(observed == {True, False}, "the VIP has not left the former master during the move")
    cluster.wait("its port has passed a test", lambda: standby.status()["verdict"]["level"] == "ok")


def require_resets_from_kernel(cluster: Cluster, clients: list[socket.socket]) -> None:
    """The daemons are paused, so that the resets cannot result from the much later end of the drain."""
    for node in cluster.nodes:
        node.daemon.send_signal(signal.SIGSTOP)
    try:
        for client in clients:
            client.sendall(REQUEST)
        for client in clients:
            client.settimeout(10)  # The bridge's elements last longer.
            with client, contextlib.suppress(ConnectionResetError):
                raise RuntimeError(f"{client} received {client.recv(100)!r} instead of a reset")
    finally:
        for node in cluster.nodes:
            node.daemon.send_signal(signal.SIGCONT)


def a_drain_that_a_firewall_blocks_is_ended(cluster: Cluster, master: Node, standby: Node) -> None:
    clients = connect(master)

    with filtering(master, "input", BLOCKED_INPUT), logging_resets(cluster, standby, "tunnel-failed"):
        master.command("switchover", "web")
        wait_for_resets(cluster, clients, master)


def no_client_waits_for_a_drain_that_an_input_rule_blocks(cluster: Cluster, master: Node, standby: Node) -> None:
    def remembers_open_path() -> bool:
        return bool(re.search(r"set passing {[^}]*elements", master.run(SYSTEM_NFT, "list", "ruleset")))

    cluster.wait("the earlier cases are forgotten", lambda: not remembers_open_path())
    clients = connect(master)

    with filtering(master, "input", BLOCKED_INPUT):
        master.command("switchover", "web")
        cluster.wait_until_served_by(standby)
        require_resets_from_kernel(cluster, clients)
    cluster.wait("the sockets are closed", lambda: master.sockets() == 0)


def no_client_waits_for_a_drain_that_an_output_rule_blocks(cluster: Cluster, master: Node, standby: Node) -> None:
    def is_reported() -> bool:
        return any(it["name"] == "seamless" and "after a move" in str(it) for it in standby.status()["alarms"])

    clients = connect(master)

    with filtering(standby, "output", "tcp sport 80 ct state untracked drop"):
        cluster.wait("the standby finds the rule", lambda: standby.status()["bridges"][0]["problems"])
        cluster.wait("the standby warns before the move", is_reported)
        master.command("switchover", "web")
        cluster.wait_until_served_by(standby)
        require_resets_from_kernel(cluster, clients)
    cluster.wait("the sockets are closed", lambda: master.sockets() == 0)


def clients_of_the_standbys_own_address_outlast_a_drain(cluster: Cluster, master: Node, standby: Node) -> None:
    clients = connect_through_bridge(cluster, master, standby)
    with inside(CLIENT):
        direct = socket.create_connection((f"10.0.1.{NUMBERS[standby.name]}", 80), 60, ("", DIRECT_PORT))

    with direct:
        require_served([direct], standby)
        with logging_resets(cluster, standby, "not-forwarded"):
            standby.command("maintenance", "on")
        require_served([direct], standby)

    wait_for_resets(cluster, clients, standby)
    standby.command("maintenance", "off")


def a_former_master_closes_its_sockets_on_an_announced_vip(cluster: Cluster, *_: Node) -> None:
    master, standby = cluster.roles("lan")
    with connect(master, (ANNOUNCED_IP,))[0], logging_resets(cluster, master, "vip-moved", 1):
        master.command("switchover", "lan")
        cluster.wait("the socket is closed", lambda: master.sockets() == 0)
    connect(standby, (ANNOUNCED_IP,))


def a_failback_resets_a_client_that_has_reused_a_port(cluster: Cluster, *_: Node) -> None:
    def connect_from_same_port(server: Node) -> socket.socket:
        with inside(CLIENT):
            client = socket.create_connection((ANNOUNCED_IP, 80), 60, ("", REUSED_PORT))
        require_served([client], server)
        return client

    def switch_over(successor: Node) -> None:
        successor.command("switchover", "lan", "--to", successor.name)
        cluster.wait(f"{successor.name} serves", lambda: fetch(CLIENT, ANNOUNCED_IP, 80, "/") == successor.name)

    master, standby = cluster.roles("lan")
    with filtering(master, "input", "ct state invalid drop"):
        # The master closes the connection first, and therefore remembers it.
        with connect_from_same_port(master) as client:
            client.sendall(b"GET / HTTP/1.0\r\n\r\n")
            while client.recv(4096):
                pass

        switch_over(standby)
        with connect_from_same_port(standby) as client:
            switch_over(master)
            client.sendall(REQUEST)
            cluster.wait("the client is reset", lambda: select.select([client], [], [], 0)[0])


def request_from_backend(client: socket.socket, backend: socket.socket) -> socket.socket:
    """Returns the backend's connection, on which the response is due."""
    client.sendall(b"GET /backend HTTP/1.1\r\nHost: service\r\n\r\n")
    backend.settimeout(60)
    return backend.accept()[0]


def clients_leave_a_failing_node_between_requests(cluster: Cluster, master: Node, standby: Node) -> None:
    # After a move, the short drain time would reset the connections too.
    idle, busy, pending, download, *others = connect_through_bridge(cluster, master, standby, 2 * CLOUD_VIPS)
    chunks = 4 * STALL_SECONDS * cluster.slowdown
    time.sleep(0.2)  # The backend's requests must not appear to be the idle clients'.

    with socket.create_server(BACKEND) as backend, logging_resets(cluster, standby, "check-failed", 6):
        # A request that follows a response immediately looks answered, as after a TLS session ticket.
        require_served([pending], standby)
        with request_from_backend(pending, backend) as slow, request_from_backend(download, backend) as source:
            source.sendall(f"HTTP/1.0 200 OK\r\nContent-Length: {chunks}\r\n\r\n".encode())
            (standby.directory / "unhealthy").touch()

            for _ in range(chunks):
                source.sendall(b"x")
                with contextlib.suppress(ConnectionError):
                    require_served([busy], standby)
                time.sleep(0.25)

            require(standby.sockets() == 2, f"{standby.sockets()} connections remain instead of 2")
            slow.sendall(b"HTTP/1.0 200 OK\r\nContent-Length: 4\r\n\r\nslow")
            require(response_body(pending) == b"slow", "the pending request was not answered")
            require(response_body(download) == b"x" * chunks, "the download is incomplete")

        wait_for_resets(cluster, [idle, pending, download, *others], standby)

    busy.close()
    (standby.directory / "unhealthy").unlink()


def clients_are_released_from_a_hung_load_balancer(cluster: Cluster, master: Node, standby: Node) -> None:
    clients = connect_through_bridge(cluster, master, standby)
    unread, pending, _idle = clients
    time.sleep(0.2)  # The backend's request must not appear to be the idle client's.

    with (
        socket.create_server(BACKEND) as backend,
        request_from_backend(pending, backend),
        logging_resets(cluster, standby, "hung", 2),
        logging_resets(cluster, standby, "check-failed", 1),
    ):
        os.killpg(standby.nginx.pid, signal.SIGSTOP)
        unread.sendall(REQUEST)
        wait_for_resets(cluster, clients, standby)
    os.killpg(standby.nginx.pid, signal.SIGCONT)


def a_graceful_stop_keeps_a_stalled_download_and_a_throttled_upload(
    cluster: Cluster, master: Node, standby: Node
) -> None:
    download, upload, paused = connect_through_bridge(cluster, master, standby)
    body = b"x" * TRANSFER_BYTES
    header = f"Content-Length: {len(body)}\r\n\r\n".encode()

    with socket.create_server(BACKEND) as backend, ThreadPoolExecutor() as threads:
        paused_source = request_from_backend(paused, backend)
        time.sleep(0.2)  # Separates the response from the request, and both from the other requests.
        paused_source.sendall(b"HTTP/1.0 200 OK\r\nContent-Length: 2\r\n\r\na")
        source = request_from_backend(download, backend)
        threads.submit(source.sendall, b"HTTP/1.0 200 OK\r\n" + header + body)
        threads.submit(upload.sendall, b"PUT /backend HTTP/1.1\r\nHost: service\r\n" + header + body)
        sink = backend.accept()[0]

        standby.nginx.send_signal(signal.SIGQUIT)
        cluster.wait("the check fails", lambda: not master.status()["bridges"][0]["to"])
        time.sleep(STALL_SECONDS)

        with paused_source, paused:
            paused_source.sendall(b"b")
            require(response_body(paused) == b"ab", "the paused response is incomplete")

        with source, sink, sink.makefile("rb") as received, download, upload:
            require(response_body(download) == body, "the download is incomplete")
            while received.readline().strip():
                pass
            require(received.read(len(body)) == body, "the upload is incomplete")

    cluster.wait("nginx exits", lambda: standby.nginx.poll() is not None)
    standby.start_nginx()


def a_failed_tunnel_ends_its_connections_on_both_nodes(cluster: Cluster, master: Node, standby: Node) -> None:
    clients = connect_through_bridge(cluster, master, standby)
    with logging_resets(cluster, master, "tunnel-failed"), logging_resets(cluster, standby, "not-forwarded"):
        standby.run(
            "nft", "table ip fault { chain input { type filter hook input priority 0; udp dport 7601 drop; }; }"
        )

    for client in clients:
        with contextlib.suppress(ConnectionResetError):
            client.sendall(REQUEST)
    cluster.wait(
        "the clients are reset", lambda: select.select(clients, [], [], 0)[0] == clients and standby.sockets() == 0
    )
    standby.run("nft", "delete table ip fault")


@contextlib.contextmanager
def without_default_route(node: Node, router: str) -> Iterator[None]:
    node.run("ip", "route", "delete", "default", "via", router)
    try:
        yield
    finally:
        node.run("ip", "route", "add", "default", "via", router)


@contextlib.contextmanager
def without_daemon(node: Node) -> Iterator[None]:
    node.daemon.send_signal(signal.SIGSTOP)
    try:
        yield
    finally:
        node.daemon.send_signal(signal.SIGCONT)


def require_prompt_resets(cluster: Cluster, master: Node, clients: list[socket.socket]) -> None:
    """The end of forwarding would reset the clients too, but later."""
    for client in clients:
        client.sendall(REQUEST)
    wait_for_client_resets(cluster, clients)
    require(master.status()["drains"], "the clients waited until forwarding ended")


def clients_leave_a_node_without_a_daemon_and_a_default_route(cluster: Cluster, master: Node, standby: Node) -> None:
    clients = connect_through_bridge(cluster, master, standby)
    with without_daemon(standby), without_default_route(standby, ROUTER), without_default_route(standby, ROUTER6):
        require_prompt_resets(cluster, master, clients)

    cluster.wait("the sockets are closed", lambda: standby.sockets() == 0)


def only_clients_without_a_route_leave_a_node(cluster: Cluster, master: Node, standby: Node) -> None:
    *ipv4_clients, ipv6_client = connect_through_bridge(cluster, master, standby)
    direct_clients = connect(master)

    with without_daemon(standby), without_default_route(standby, ROUTER6):
        require_prompt_resets(cluster, master, [ipv6_client])
        require_served(ipv4_clients, standby)
        require_served(direct_clients, master)

    for client in ipv4_clients + direct_clients:
        client.close()
    cluster.wait("the sockets are closed", lambda: standby.sockets() == 0)


def a_client_survives_repeated_brief_losses_of_its_route(cluster: Cluster, master: Node, standby: Node) -> None:
    clients = connect_through_bridge(cluster, master, standby)
    ipv6_client = clients[-1]

    for _ in range(3):
        with without_default_route(standby, ROUTER6):
            ipv6_client.sendall(REQUEST)
        require(response_body(ipv6_client) == standby.name.encode(), "the standby did not respond")
        time.sleep(1)  # longer than the wait for a route

    for client in clients:
        client.close()


def a_saved_ruleset_loads_at_boot(_: Cluster, *nodes: Node) -> None:
    for node in nodes:
        saved = node.run(SYSTEM_NFT, "list", "ruleset")
        require("vipward_permit" in saved and "vipward_bridge" in saved, f"{node.name} lacks its tables")
        run("unshare", "--net", SYSTEM_NFT, "-f", "-", text=saved)


def turning_the_bridge_off_resets_its_connections(cluster: Cluster, master: Node, standby: Node) -> None:
    clients = connect_through_bridge(cluster, master, standby)
    with logging_resets(cluster, standby, "not-forwarded"):
        standby.file.write_text(re.sub(r"(?m)^(seamless|drain) = .*", "", standby.file.read_text()))
        standby.command("reload")
        wait_for_resets(cluster, clients, standby)


CASES = (
    bridged_connections_last_until_the_standby_is_in_maintenance,
    connections_survive_a_switchover_for_the_drain_time,
    maintenance_waits_until_the_connections_have_drained,
    the_masters_firewall_decides_who_is_bridged,
    a_former_masters_firewall_decides_while_the_vip_is_local,
    a_drain_that_a_firewall_blocks_is_ended,
    no_client_waits_for_a_drain_that_an_input_rule_blocks,
    no_client_waits_for_a_drain_that_an_output_rule_blocks,
    clients_of_the_standbys_own_address_outlast_a_drain,
    a_former_master_closes_its_sockets_on_an_announced_vip,
    a_failback_resets_a_client_that_has_reused_a_port,
    clients_leave_a_failing_node_between_requests,
    clients_are_released_from_a_hung_load_balancer,
    a_graceful_stop_keeps_a_stalled_download_and_a_throttled_upload,
    a_failed_tunnel_ends_its_connections_on_both_nodes,
    clients_leave_a_node_without_a_daemon_and_a_default_route,
    only_clients_without_a_route_leave_a_node,
    a_client_survives_repeated_brief_losses_of_its_route,
    *stalls.CASES,
    a_saved_ruleset_loads_at_boot,
    turning_the_bridge_off_resets_its_connections,
)

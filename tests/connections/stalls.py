"""The cases of the `accept_queue` check. It replaces the HTTP check, so that no result depends on which one is faster."""

import contextlib
import os
import re
import select
import signal
import socket
import time
from collections.abc import Iterator
from pathlib import Path

from harness.network import inside
from harness.site import CLIENT
from harness.waiting import require

from .cluster import Cluster, Node
from .network import CLOUD_VIPS, SECONDARY_IP

REQUEST = b"GET / HTTP/1.1\r\nHost: service\r\n\r\n"
# Longer than the time after which a hung worker's clients are reset.
IDLE_SECONDS = 35
# Twice the time after which a stalled queue fails the check.
BUSY_SECONDS = 9
BUSY_PORT = 81


def configure(cluster: Cluster, texts: dict[Node, str]) -> None:
    for node, text in texts.items():
        node.file.write_text(text)
        node.command("reload")
    cluster.settled()


@contextlib.contextmanager
def checking_queues(cluster: Cluster, fall: int = 3) -> Iterator[None]:
    original = {node: node.file.read_text() for node in cluster.nodes}
    queue = f'{{ name = "queue", accept_queue = [80, {BUSY_PORT}], fall = {fall}, fatal = true }}'
    port = '{ name = "port", tcp = "127.0.0.1:8080", fatal = true }'
    checks = f"checks = [{queue}, {port}]"

    configure(cluster, {node: re.sub(r"(?m)^checks = .*", checks, text) for node, text in original.items()})
    yield
    configure(cluster, original)


def send_request(vip: str) -> socket.socket:
    with inside(CLIENT):
        client = socket.create_connection((vip, 80), timeout=60)
    client.sendall(REQUEST)
    return client


def is_served_by(client: socket.socket, node: Node) -> bool:
    with client:
        return bool(select.select([client], [], [], 2)[0]) and client.recv(4096).endswith(node.name.encode())


def term(node: Node) -> object:
    return node.status()["groups"][0]["term"]


def a_stall_is_bridged_without_a_failover(cluster: Cluster, master: Node, standby: Node) -> None:
    with checking_queues(cluster, fall=100):
        before = term(master)
        os.killpg(master.nginx.pid, signal.SIGSTOP)
        waiting = send_request(CLOUD_VIPS[0])
        cluster.wait_until_served_by(standby)

        # A restart of the standby's nginx must delay a client, as the stall would have, and not refuse it.
        standby.set_listening(is_listening=False)
        cluster.wait("the standby has closed its port", lambda: not standby.run("ss", "-Hltn", "sport", "=", ":80"))
        for vip in CLOUD_VIPS:
            with inside(CLIENT), contextlib.suppress(TimeoutError):
                socket.create_connection((vip, 80), timeout=1).close()
        standby.set_listening(is_listening=True)

        os.killpg(master.nginx.pid, signal.SIGCONT)
        cluster.wait_until_served_by(master)
        require(is_served_by(waiting, master), "the waiting client was not served")
        require(term(master) == before, "the stall caused an election")


def a_queue_that_moves_but_never_shrinks_is_no_stall(cluster: Cluster, master: Node, _: Node) -> None:
    address = ("127.0.0.1", BUSY_PORT)
    with checking_queues(cluster):
        before = term(master)

        with inside(master.name), socket.create_server(address, backlog=4096) as listener:
            for _step in range(BUSY_SECONDS * 50):
                socket.create_connection(address).close()
                listener.accept()[0].close()
                socket.create_connection(address).close()
                time.sleep(0.02)

        require(term(master) == before, "the busy queue caused an election")


def a_stalled_worker_fails_over_but_its_node_remains_a_last_resort(
    cluster: Cluster, master: Node, standby: Node
) -> None:
    def alarms() -> list[str]:
        return [it["name"] for it in master.status()["alarms"]]

    def has_failed_over() -> bool:
        send_request(SECONDARY_IP).close()
        return cluster.roles("web")[0] is standby

    def keeps_client() -> bool:
        clients.append(send_request(SECONDARY_IP))
        return is_served_by(clients[-1].dup(), master)

    clients: list[socket.socket] = []
    pid = master.nginx.pid
    with checking_queues(cluster):
        worker = int(Path(f"/proc/{pid}/task/{pid}/children").read_bytes().split()[-1])
        os.kill(worker, signal.SIGSTOP)
        cluster.wait("the standby takes over", has_failed_over)
        cluster.wait_until_served_by(standby)
        require("not accepted by some workers" in standby.command("status", check=False), "the status hides the cause")

        # While the new master restarts, the working worker gets its clients, and keeps even an idle one.
        cluster.wait("the move is over", lambda: not master.status()["bridges"][0]["to"])
        standby.set_listening(is_listening=False)
        cluster.wait("the other worker serves a bridged client", keeps_client)
        standby.set_listening(is_listening=True)
        require(not select.select(clients[-1:], [], [], IDLE_SECONDS)[0], "the idle connection was reset")
        for client in clients:
            client.close()

        standby.nginx.terminate()
        standby.nginx.wait()
        cluster.wait("the other worker serves", lambda: is_served_by(send_request(SECONDARY_IP), master))
        cluster.wait("the node admits its fault", lambda: "check-blind" in alarms())

        master.nginx.send_signal(signal.SIGHUP)
        cluster.wait("the advised reload helps", lambda: "check-blind" not in alarms())
        os.kill(worker, signal.SIGCONT)
        standby.start_nginx()


CASES = (
    a_stall_is_bridged_without_a_failover,
    a_queue_that_moves_but_never_shrinks_is_no_stall,
    a_stalled_worker_fails_over_but_its_node_remains_a_last_resort,
)

"""A server that completes no handshake gets weight 0 at once, and that cuts no connection. The file is the one that `init` writes."""

import collections
import contextlib
import http.client
import signal
import socket
import threading
import time
from collections.abc import Iterator
from pathlib import Path

import guide
import network
from full_nat import FirstCommand
from recipes import Generated, scenario
from vpc import DIRECTORS, Vpc, fetch
from waiting import Unmet, demand, wait_until

PORT = 80
# Enough to reach every server.
SESSIONS = 24
# Longer than TCP needs to repeat a segment that is lost several times.
PATIENCE_SECONDS = 30
LOSS_SECONDS = 60
# Longer than a failed server stays in the kernel's table with `on_down = "remove"`.
SPIKE_SECONDS = 10


class ThreeServers(Generated):
    """Each server has an HTTP and a TCP check, and the scheduler is `mh`."""

    servers = ("nat1", "nat2", "nat3")
    options = {"real-servers": ",".join(network.ADDRESSES[name] for name in servers)}

    def route(self) -> None:
        super().route()
        network.run(
            "ip", "-n", "router", "rule", "add", "from", network.ADDRESSES["nat3"], "iif", "eth0", "lookup", "2"
        )


class Removing(ThreeServers):
    """Without `on_down = "quiesce"`, as `init` writes a service that is not HTTP, a server that is down loses its connections."""

    def text(self) -> str:
        text = str(super().text())
        demand('on_down = "quiesce"' in text, f"`init` wrote:\n{text}")
        return text.replace('on_down = "quiesce"', "")


class Patient(Removing):
    """No server reaches `fall` during a test, so every change of weight is a suspension."""

    def text(self) -> str:
        return (
            super().text().replace("tcp = true", "tcp = true, fall = 100").replace("timeout =", "fall = 100, timeout =")
        )


def unused(cluster: Vpc, director: str) -> set[str]:
    """The servers that get no new connections. Starts no process, because it is called often."""
    with network.inside(director):
        table = Path("/proc/thread-self/net/ip_vs").read_text(encoding="ascii").lower()

    rows = [line.split() for line in table.splitlines() if line.startswith("  -> ")]
    used = {address for _, address, _, weight, *_ in rows if weight != "0"}
    return {name for name in cluster.servers if f"{network.number(network.ADDRESSES[name])}:{PORT:04x}" not in used}


def wait_unused(cluster: Vpc, *servers: str) -> None:
    for name in DIRECTORS:
        wait_until(f"{name} uses all servers except {servers}", lambda n=name: unused(cluster, n) == set(servers))


@contextlib.contextmanager
def watching(cluster: Vpc) -> Iterator[list[set[str]]]:
    """Collects the master's sets of unused servers, in the order in which they occur."""
    master, stop = cluster.master(), threading.Event()
    history: list[set[str]] = [set()]

    def watch() -> None:
        while not stop.wait(0.05):
            if (now := unused(cluster, master)) != history[-1]:
                history.append(now)

    watcher = threading.Thread(target=watch)
    watcher.start()
    try:
        yield history
    finally:
        stop.set()
        watcher.join()


class Sessions(contextlib.ExitStack):
    """Keep-alive connections, each of which must stay with its server."""

    def __init__(self, cluster: Vpc) -> None:
        super().__init__()
        self.servers: dict[http.client.HTTPConnection, str] = {}
        while len(self.servers) < SESSIONS or set(self.servers.values()) != set(cluster.servers):
            demand(len(self.servers) < 4 * SESSIONS, f"only {set(self.servers.values())} get connections")
            connection = http.client.HTTPConnection(cluster.vip, timeout=PATIENCE_SECONDS)
            with network.inside(cluster.clients[0]):
                connection.connect()
            connection.auto_open = 0
            self.callback(connection.close)
            self.servers[connection] = self.request(connection)

    @staticmethod
    def request(connection: http.client.HTTPConnection) -> str:
        try:
            connection.request("GET", "/")
            return connection.getresponse().read().decode()
        except (OSError, http.client.HTTPException) as error:
            raise Unmet(f"a connection was cut: {error!r}") from error

    def require_alive(self) -> None:
        for connection, server in self.servers.items():
            demand(self.request(connection) == server, f"a connection has left {server}")

    def keep_busy(self, seconds: float) -> None:
        end = time.monotonic() + seconds
        while time.monotonic() < end:
            self.require_alive()
            time.sleep(0.1)


def filter_syns(action: str, server: str, target: str = "DROP") -> None:
    """Stops new connections to the server, but not its established ones."""
    with network.inside(server):
        network.run(
            "iptables-legacy", action, "INPUT", "-p", "tcp", "--syn", "--dport", str(PORT), "-j", *target.split()
        )


def a_silent_server_gets_no_new_clients_and_keeps_its_old_ones(cluster: Vpc) -> None:
    master, (silent, *others) = cluster[cluster.master()], cluster.servers
    with Sessions(cluster) as sessions:
        for target in ("DROP", "REJECT --reject-with tcp-reset"):
            filter_syns("-A", silent, target)
            wait_unused(cluster, silent)
            answers = collections.Counter(fetch(cluster.clients[0], cluster.vip) for _ in range(SESSIONS))
            demand(set(answers) == set(others), f"new clients got {dict(answers)}")
            sessions.require_alive()

            status = master.command("status").stdout
            demand(f"real server {network.ADDRESSES[silent]}:{PORT} is suspended: " in status, status)
            demand(not master.status()["alarms"], f"a suspension raised an alarm:\n{status}")

            filter_syns("-D", silent, target)
            wait_unused(cluster)
            sessions.require_alive()
    cluster.wait_served(cluster.servers)


def only_the_first_silent_server_is_suspended(cluster: Vpc) -> None:
    with Sessions(cluster) as sessions, watching(cluster) as history:
        for name in reversed(cluster.servers):
            filter_syns("-A", name)
            wait_unused(cluster, cluster.servers[-1])
        sessions.keep_busy(3)
        demand(history == [set(), {cluster.servers[-1]}], f"the unused servers were {history}")

    for name in cluster.servers:
        filter_syns("-D", name)
    wait_unused(cluster)


def connections_survive_a_switchover_during_a_suspension(cluster: Vpc) -> None:
    """The new master's hash would select a different server, so it needs the synchronized connections."""
    silent, successor = cluster.servers[0], cluster.standby()
    with Sessions(cluster) as sessions:
        filter_syns("-A", silent)
        wait_unused(cluster, silent)
        sessions.keep_busy(2)
        cluster.operate(cluster.master(), "switchover", "web")
        wait_until(f"{successor} is master", lambda: cluster.master() == successor)
        sessions.require_alive()

    filter_syns("-D", silent)
    wait_unused(cluster)


def packet_loss_cuts_no_connection(cluster: Vpc) -> None:
    """The servers lose 1 % of their packets in each direction. The loss lasts until it has caused a suspension."""
    rule = "-p tcp -m statistic --mode random --probability 0.01 -j DROP"

    def set_loss(action: str) -> None:
        for name in cluster.servers:
            guide.execute(name, f"iptables {action} INPUT {rule}; iptables {action} OUTPUT {rule}")

    with Sessions(cluster) as sessions, watching(cluster) as history:
        set_loss("-A")
        sessions.keep_busy(LOSS_SECONDS)
        deadline = time.monotonic() + 10 * LOSS_SECONDS
        while not any(history) and time.monotonic() < deadline:
            sessions.keep_busy(1)
        set_loss("-D")

        wait_unused(cluster)
        sessions.require_alive()
    demand(max(map(len, history)) == 1, f"the unused servers were {history}")
    print(f"         {sum(map(bool, history))} suspensions")


def fill_accept_queue(stack: contextlib.ExitStack, server: str) -> None:
    with network.inside(server):
        for _ in range(1000):
            connection = stack.enter_context(socket.socket())
            connection.settimeout(0.2)
            if connection.connect_ex(("127.0.0.1", PORT)):
                return
    raise Unmet(f"the accept queue of {server} does not fill")


def a_spike_cuts_no_connection(cluster: Vpc) -> None:
    """Every server stops accepting until all are down, and then works off its queue."""
    master, term = cluster[cluster.master()], cluster["witness"].group()["term"]
    for name in cluster.servers:
        network.set_sysctls(name, core__somaxconn=16)
        cluster.stop_server(name)
        cluster.start_server(name)
        wait_unused(cluster)

    with Sessions(cluster) as sessions, watching(cluster) as history:
        with contextlib.ExitStack() as spike:
            for name in cluster.servers:
                cluster.nginx[name].send_signal(signal.SIGSTOP)
                spike.callback(cluster.nginx[name].send_signal, signal.SIGCONT)
                fill_accept_queue(spike, name)
            time.sleep(SPIKE_SECONDS)
            services = master.status()["lvs"]["services"]
            demand(any(service["too_few"] for service in services), "the spike has not taken all servers down")

        sessions.keep_busy(SPIKE_SECONDS)
        wait_unused(cluster)
        sessions.require_alive()
    demand(len(history[1]) == 1 and max(map(len, history)) < len(cluster.servers), f"the unused servers were {history}")
    cluster.require_no_election(1, term)


def a_rolling_deployment_cuts_no_connection(cluster: Vpc) -> None:
    """Nothing is drained. Each server refuses connections for a moment, while its previous process keeps the established ones."""
    refusal = "REJECT --reject-with tcp-reset"
    with Sessions(cluster) as sessions:
        for name in cluster.servers:
            filter_syns("-A", name, refusal)
            wait_unused(cluster, name)
            sessions.require_alive()

            filter_syns("-D", name, refusal)
            wait_unused(cluster)
            sessions.require_alive()


TESTS = {
    "suspension: a silent server gets no new clients, and keeps its old ones": scenario(
        Patient, a_silent_server_gets_no_new_clients_and_keeps_its_old_ones
    ),
    "suspension: a third is the limit, and connections survive a switchover": scenario(
        Patient, only_the_first_silent_server_is_suspended, connections_survive_a_switchover_during_a_suspension
    ),
    "suspension: a rolling deployment, packet loss and a spike cut no connection with init's file": scenario(
        ThreeServers,
        a_rolling_deployment_cuts_no_connection,
        packet_loss_cuts_no_connection,
        a_spike_cuts_no_connection,
    ),
    "suspension: they also cut none if failed servers are removed": scenario(
        Removing, a_rolling_deployment_cuts_no_connection, packet_loss_cuts_no_connection, a_spike_cuts_no_connection
    ),
}
NFTABLES_TESTS = {
    "suspension: with full NAT, a rolling deployment and a spike cut no connection": scenario(
        FirstCommand, a_rolling_deployment_cuts_no_connection, a_spike_cuts_no_connection
    ),
}

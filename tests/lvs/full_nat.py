"""The first command of docs/lvs.md, behind default-drop firewalls in a VPC that enforces the source/destination check.

The command gains only `--endpoint-url`, and its file only the tests' paths and timing.
"""

import contextlib
import functools
import http.client
import re
import socket
import threading
from concurrent.futures import ThreadPoolExecutor

import firewall
import guide
import internet
import metadata
import network
from cluster import BINARY, ENVIRONMENT
from paused_downloads import PausedDownloads
from recipes import both_directors_reboot, large_responses_arrive, scenario, the_master_dies, the_vip_is_switched_over
from vpc import DIRECTORS, ENDPOINT, REQUESTS, VOTERS, Vpc, fetch, gateway
from waiting import Unmet, demand, hold_for, wait_until

CHORES = "Adding and deploying real servers"
TABLE = "vipward_lvs_web"
NODE_ENVIRONMENT = ENVIRONMENT | {
    "AWS_EC2_METADATA_DISABLED": "false",
    "AWS_EC2_METADATA_SERVICE_ENDPOINT": metadata.ENDPOINT,
}
# What installing the package does.
INSTALLATION = """\
grep -q ^vipward: /etc/passwd || echo vipward:x:740:740::/:/bin/false >>/etc/passwd
grep -q ^vipward: /etc/group || echo vipward:x:740: >>/etc/group
rm -rf /etc/vipward
mkdir /etc/vipward
"""


def execute(name, script, options="", binary=BINARY):
    """Runs commands on a node, and appends the options to each `vipward`."""
    environment = " ".join(f"{key}={value}" for key, value in NODE_ENVIRONMENT.items())
    return guide.execute(name, f'vipward() {{ {environment} "{binary}" "$@" {options}; }}\n{script}')


class FirstCommand(Vpc):
    vip = internet.ELASTIC_IP
    servers = ("nat1", "nat2")
    spares = ("nat3",)
    clients = ("outside",)
    secondary_addresses = {"lb-a": ["10.0.1.111"], "lb-b": ["10.0.1.112"]}
    cloud_options = (internet.ALLOCATION,)
    checks_source = True

    def start_cloud(self):
        super().start_cloud()
        internet.attach()
        metadata.start(self.addresses_of)

        commands = ["flush ruleset", "table bridge vpc { chain check { type filter hook forward priority 0; }; }"]
        for name in (*VOTERS, *self.servers, *self.spares):
            own = ", ".join(self.addresses_of(name))
            commands.append(f'add rule bridge vpc check iifname "{name}.0" ip saddr != {{ {own} }} drop')
            commands.append(f'add rule bridge vpc check oifname "{name}.0" ip daddr != {{ {own} }} drop')
        network.run("nft", "\n".join(commands))

    def __exit__(self, *_):
        super().__exit__()
        network.run("nft", "flush ruleset")

    def text(self):
        install = functools.partial(execute, binary=self.init_binary)
        instructions = install("lb-a", INSTALLATION + guide.block("LVS", "sh"), f"--endpoint-url {ENDPOINT} 2>&1")
        (self.directory / "init.txt").write_text(instructions, encoding="utf-8")
        demand("allowlists" in instructions, f"init does not state the price of full NAT: {instructions}")
        self.allowed = firewall.listed(instructions)

        token = install("lb-a", "vipward init --print-token").strip()
        for name in VOTERS[1:]:
            # `--start` would wait for the daemon, which the test starts later.
            install(name, f"{INSTALLATION}echo '{token}' | vipward init --join")
        guide.boot("lb-b")
        return (guide.etc("lb-a") / "vipward/vipward.toml").read_text(encoding="utf-8") + self.test_settings()

    def prepare(self):
        self.install_firewalls()
        for machine in self.machines.values():
            machine.daemon.environment = NODE_ENVIRONMENT

    def install_firewalls(self):
        firewall.install(self.allowed, self.servers, self.vip)

    def chore(self, name, index):
        return execute(name, guide.block(CHORES, "sh", index), f"--socket {self[name].socket}")

    def roll_out(self, edit):
        for name in ("witness", self.standby(), self.master()):
            file = self[name].config
            file.write_text(edit(file.read_text(encoding="utf-8")), encoding="utf-8")
            self.chore(name, 0)


def translation(name):
    """The director's rules for full NAT, with the handles that change when they are replaced."""
    with network.inside(name), contextlib.suppress(OSError):
        return network.run("nft", "--handle", "list", "table", "ip", TABLE)
    return ""


def both_ports_are_served(cluster):
    answer = fetch("outside", f"{cluster.vip}:443")
    demand(answer in cluster.servers, f"port 443: {answer}")
    wait_until("the witness's probe passes", lambda: cluster["witness"].group()["probe"]["state"] == "passing")


def the_cloud_check_passes(cluster):
    for name in DIRECTORS:
        execute(name, f"vipward check --cloud --config {cluster[name].config} 2>&1")


def the_firewalls_are_reloaded(cluster):
    term = cluster["witness"].group()["term"]
    with PausedDownloads(cluster) as downloads:
        for name in DIRECTORS:
            firewall.reload(name)
        wait_until("the rules return", lambda: all(map(translation, DIRECTORS)))
        downloads.finish()

    cluster.require_served(cluster.servers)
    cluster.require_no_election(1, term)


def the_masters_interface_is_reconfigured(cluster):
    """`netplan apply` deletes the address, and adds it again."""
    master = cluster.master()
    address = f"{network.ADDRESSES[master]}/24 dev eth0"
    commands = f"addr del {address}\naddr add {address}\nroute replace default via {gateway(master)}\n"

    with PausedDownloads(cluster) as downloads:
        network.run("ip", "-n", master, "-batch", "-", text=commands)
        cluster.wait_served(cluster.servers)
        downloads.finish()


def the_rules_of_the_previous_release_are_replaced(cluster):
    """That release had only `masquerade`, and replaces a table that has more rules than services."""
    master, address = cluster.master(), cluster.secondary_addresses[cluster.master()][0]
    stored = (guide.REPOSITORY / "tests/compat/052b93f/full-nat.nft").read_text()
    rule = re.search("meta l4proto tcp .*", stored)[0].replace("10.0.1.120", address)
    rules = [f"add rule ip {TABLE} clients {re.sub('(?<=[ :])80', str(port), rule)}" for port in (80, 443)]
    demand(translation(master).count("comment") > len(rules), "a rollback would keep the rules")

    with PausedDownloads(cluster) as downloads:
        with network.inside(master):
            network.run("nft", "\n".join([f"flush chain ip {TABLE} clients", *rules]))
        wait_until("the rules return", lambda: "snat" in translation(master))
        downloads.finish()


def a_server_is_added(cluster):
    cluster.servers += ("nat3",)
    cluster.start_server("nat3")
    cluster.install_firewalls()

    entry = f'{{ address = "{network.ADDRESSES["nat3"]}" }},'
    cluster.roll_out(lambda text: text.replace("servers = [", f"servers = [{entry}"))
    cluster.wait_served(cluster.servers)


def a_server_is_deployed(cluster):
    with ThreadPoolExecutor() as background, PausedDownloads(cluster) as downloads:
        for name in (cluster.standby(), cluster.master()):
            done = cluster[name].command("lvs", "drain", network.ADDRESSES["nat1"], "--wait", "--timeout", "3s")
            timed_out = re.search(r"timed out.*still has \d+ connection", done.stderr)
            demand(done.returncode == 1 and timed_out, f"{name}: the drain: {done.stdout}{done.stderr}")
        cluster.require_served(cluster.servers[1:])

        command = ("lvs", "drain", network.ADDRESSES["nat1"], "--wait")
        drains = [background.submit(cluster.operate, name, *command) for name in DIRECTORS]
        hold_for(4, "the drains wait for the downloads", lambda: not any(drain.done() for drain in drains))
        downloads.finish()
        for drain in drains:
            drain.result()

    cluster.stop_server("nat1")
    cluster.require_served(cluster.servers[1:])
    cluster.start_server("nat1")
    cluster.operate(cluster.standby(), "lvs", "undrain", network.ADDRESSES["nat1"], "--wait")
    cluster.wait_served(cluster.servers)


def the_daemons_restart(cluster):
    for name in (cluster.standby(), cluster.master()):
        before = translation(name)
        cluster[name].daemon.stop()
        wait_until("clients are served meanwhile", lambda: cluster.require_served(cluster.servers))

        cluster[name].start()
        cluster.operate(name, "wait")
        demand(before and translation(name) == before, f"the restart changed the rules of {name}")
        cluster.wait_served(cluster.servers)


def downloads_survive_a_restart_that_keeps_the_role(cluster):
    """The guest has no systemd, so `on_stop` requests what a restart job does by default."""
    cluster.roll_out(lambda text: text.replace('restart_grace = "1s"', 'restart_grace = "2m"\non_stop = "hold"'))
    master = cluster[cluster.master()]

    with PausedDownloads(cluster) as downloads:
        master.daemon.stop()
        cluster.require_served(cluster.servers)
        master.start()
        cluster.operate(master.name, "wait")
        downloads.finish()
    demand(cluster.master() == master.name, "the restart moved the VIP")


@contextlib.contextmanager
def a_client_is_reset(cluster):
    """A connection from before the move is reset at its next packet, instead of hanging."""
    with contextlib.closing(http.client.HTTPConnection(cluster.vip, timeout=5)) as connection:
        with network.inside("outside"):
            connection.request("GET", "/")
        connection.getresponse().read()
        yield

        connection.sock.sendall(b"GET / HTTP/1.0\r\n\r\n")
        try:
            outcome = connection.sock.recv(100)
        except OSError as error:
            outcome = error
        demand(isinstance(outcome, ConnectionResetError), f"after the move, the client got {outcome!r}")


def a_drill_passes(cluster):
    cluster.roll_out(lambda text: f'{text}[drills]\nprobe = "http://{cluster.vip}/"\nsettle_time = "0s"\n')
    master, standby = cluster[cluster.master()], cluster.standby()
    options = ("--without-systemd", "--json", "--before", "2s", "--after", "5s", "--config", master.config)

    with a_client_is_reset(cluster):
        with network.inside(master.name):
            done = master.command("drill", "switchover", *options, within=180)
        demand(done.returncode == 0, f"the drill: {done.stdout}{done.stderr}")
        demand(cluster.master() == standby, "the drill moved nothing")
        cluster.wait_served(cluster.servers)


def the_master_dies_and_its_clients_are_reset(cluster):
    with a_client_is_reset(cluster):
        the_master_dies(cluster)


def answer_datagrams(listener, name):
    """Responds to the tests' question with the name, and to a DNS query with an empty answer."""
    while True:
        query, client = listener.recvfrom(512)
        listener.sendto(name.encode() if query == b"name?" else query[:2] + b"\x81\x80" + query[4:], client)


def ask_by_udp(address):
    with network.inside("outside"), socket.socket(type=socket.SOCK_DGRAM) as client:
        client.settimeout(3)
        client.connect((address, 53))
        client.send(b"name?")
        try:
            return client.recv(100).decode()
        except OSError as error:
            raise Unmet(repr(error)) from error


def udp_is_served(cluster):
    for name in cluster.servers:
        with network.inside(name):
            listener = socket.socket(type=socket.SOCK_DGRAM)
        listener.bind(("", 53))
        threading.Thread(target=answer_datagrams, args=(listener, name), daemon=True).start()

    cluster.allowed += [re.sub(r"TCP [\d, ]+", "UDP 53 ", line) for line in cluster.allowed if "443" in line]
    cluster.install_firewalls()
    cluster.roll_out(lambda text: text + guide.block("Full NAT", "toml"))
    wait_until(
        "each server answers", lambda: {ask_by_udp(cluster.vip) for _ in range(REQUESTS)} == set(cluster.servers)
    )


def the_probe_reports_an_outage_that_the_checks_miss(cluster):
    master = cluster.master()
    guide.execute(master, "nft flush chain ip firewall forward")

    def is_reported():
        demand(fetch("outside", cluster.vip) == "TimeoutError", "there is no outage")
        levels = {name: cluster[name].status()["verdict"]["level"] for name in VOTERS}
        demand("ok" not in levels.values(), f"the health statuses are {levels}")
        return True

    wait_until("every node reports the outage", is_reported)
    hold_for(10, "the report lasts", is_reported)
    firewall.reload(master)
    cluster.wait_served(cluster.servers)


def a_director_without_nft_yields(cluster):
    director, other = cluster[cluster.standby()], cluster.master()
    director.daemon.stop()
    director.daemon.wrap = ["env", "PATH=/nonexistent"]
    director.start()
    cluster.operate(director.name, "wait")
    the_vip_is_switched_over(cluster)

    firewall.reload(director.name)
    wait_until(f"{other} takes over", lambda: cluster.master() == other)
    cluster.wait_served(cluster.servers, "at-risk")
    status = director.command("status").stdout
    demand("nftables" in status, f"the status does not name the cause: {status}")


def cleanup_keeps_the_rules(cluster):
    master = cluster[cluster.master()]
    master.daemon.kill()
    execute(master.name, f"vipward cleanup --config {master.config}")
    demand("masquerade" in translation(master.name), "cleanup removed the rules")


TESTS = {
    "full NAT: the guide's first command serves clients through a firewall reload and a host's death": scenario(
        FirstCommand,
        both_ports_are_served,
        large_responses_arrive,
        the_firewalls_are_reloaded,
        the_master_dies_and_its_clients_are_reset,
    ),
    "full NAT: clients are served through every chore": scenario(
        FirstCommand,
        the_cloud_check_passes,
        the_masters_interface_is_reconfigured,
        the_rules_of_the_previous_release_are_replaced,
        a_server_is_deployed,
        a_server_is_added,
        a_drill_passes,
        the_daemons_restart,
        both_directors_reboot,
        both_ports_are_served,
        downloads_survive_a_restart_that_keeps_the_role,
    ),
    "full NAT: UDP works, and the status reports each outage": scenario(
        FirstCommand,
        udp_is_served,
        both_ports_are_served,
        the_probe_reports_an_outage_that_the_checks_miss,
        a_director_without_nft_yields,
        cleanup_keeps_the_rules,
    ),
}

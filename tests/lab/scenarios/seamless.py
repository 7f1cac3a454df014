"""Planned moves that break no connection."""
import hashlib
import json
import os
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path

from configuration import CLOUD_DEFAULTS, Group
from lab import Lab, demand, wait_until
from records import now
from scenarios import scenario

CALLERS = Path(__file__).resolve().parents[1] / "callers.py"
SLOW_READER = CALLERS.with_name("slow_reader.py")
# VIPWARD_MOVES=20 tests/lab/run "there and back"
MOVES = int(os.environ.get("VIPWARD_MOVES", "4"))
# VIPWARD_CAPTURE=VIP keeps beside the records what each machine sent and got, for `tcpdump -r`: who reset a connection?
CAPTURE = os.environ.get("VIPWARD_CAPTURE")
SETTINGS = {"groups": (Group(keys={"seamless": True, "drain": "20s"}),), "limits": {"moves_per_hour": 100}}
BIG = "location = /big { limit_rate 2m; alias /etc/nginx/run/big; }"
UNPACED = "location = /unpaced { alias /etc/nginx/run/big; }"
TLS = "listen 443 ssl;\n    ssl_certificate /etc/nginx/ssl/tls.pem;\n    ssl_certificate_key /etc/nginx/ssl/tls.key;\n    client_max_body_size 10m;"


class Callers:
    """Clients that hold on to their connections."""

    def __init__(self, lab, count, life=0, beside=True, address="198.51.100.10"):
        self.lab, self.told = lab, lab.directory / f"callers-{address}.json"
        self.captures = [capture(lab, name) for name in ("client", "lb-a", "lb-b")] if CAPTURE and address == CAPTURE else []
        command = ["ip", "netns", "exec", "client", sys.executable, CALLERS, address, str(count), str(life), self.told]
        command += [] if beside else ["--none-beside"]
        self.told.unlink(missing_ok=True)
        self.process = subprocess.Popen(command, stdin=subprocess.PIPE)
        wait_until("all callers are connected", self.told.exists)

    def end(self):
        """What became of them."""
        self.process.communicate(b"end\n", timeout=60)
        for running in self.captures:
            running.terminate()
            running.wait()
        return json.loads(self.told.read_text(encoding="utf-8"))

    def end_unharmed(self):
        """Each connection has lived until its caller ended it; returns an account."""
        told = self.end()
        moves = [move["at"] for move in self.lab.cloud.moves()]
        broken = "; ".join(f"{one['what']} from port {one['port']}, {after(moves, one['at'])}: {one['why']}" for one in told["broken"][:10])
        demand(not broken, f"{len(told['broken'])} of {told['opened']} connections broke: {broken}")
        return f"{told['opened']} connections lived on, the longest pause {told['pause_ms']:.0f} ms"


def capture(lab, name):
    command = ["ip", "netns", "exec", name, "tcpdump", "-U", "-n", "-i", "any", "-s", "120", "-B", "16384", "-w", lab.directory / f"{name}.pcap"]
    return subprocess.Popen([*command, "tcp port 80 or tcp port 443"], stderr=subprocess.DEVNULL)


def after(moves, at):
    """When it was, as seen from the last move of the address."""
    before = [move for move in moves if move <= at]
    return f"{at - before[-1]:.3f} s after move {len(before)}" if before else "before all moves"


def is_ready(master):
    """The master has armed the bridge of each of its groups, so the tunnel works in both directions."""
    status = master.status()
    led = {group["name"] for group in status["groups"] if group["role"] == "master"}
    demand(all(bridge["to"] for bridge in status["bridges"] if bridge["group"] in led), f"{master} has not armed the bridge: {status['bridges']}")
    return True


def prepare_site(lab: Lab) -> None:
    """Gives each load balancer a TLS listener, and a large file whose bytes are known."""
    pattern = bytes(range(251)) * 4096
    for node in lab.balancers:
        (node.files / "run/big").write_bytes((pattern * 13)[: 12 << 20])
        node.files.edit("location = /healthz", f"{TLS}\n    {BIG}\n    {UNPACED}\n    location = /healthz")
        files = ["-keyout", node.files / "ssl/tls.key", "-out", node.files / "ssl/tls.pem"]
        kind = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes", "-subj", "/CN=service"]
        subprocess.run(["openssl", "req", "-x509", *kind, *files], check=True, capture_output=True)


def start(lab):
    """A cluster that keeps connections, with the site of `prepare_site`."""
    prepare_site(lab)
    master, standby = lab.start()
    wait_until("the bridge is armed", lambda: all(is_ready(node) for node in lab.balancers), within=60)
    return master, standby


def switch_over(lab, master, standby, group="web"):
    moved = master.command("switchover", group)
    demand(moved.returncode == 0, f"the switchover failed: {moved.stderr}")
    if lab.users.running:
        lab.users.served_by(standby)


@scenario("seamless", "planned moves there and back: connections live on", **SETTINGS)
def there_and_back(lab):
    # Given callers that never hang up,
    master, standby = start(lab)
    callers, since = Callers(lab, 200), now()
    called = master
    # when the address moves there and back, while connections of before go on,
    for _ in range(MOVES):
        switch_over(lab, master, standby)
        master, standby = standby, master
        time.sleep(1)
        # then the status of the new master tells where they are, and no other's does,
        demand(not standby.status()["draining"], f"{standby}, which no longer leads, tells of {standby.status()['draining']}")
        if standby is called:
            draining = wait_until("the new master counts the connections", lambda new=master: new.status()["draining"], within=5)
            demand(draining["node"] == called.name and draining["connections"] >= 200, f"the status tells of {draining}")
    # and nobody noticed.
    lab.expect(moves={"web": [MOVES, MOVES]}, master={"web": master.name})
    return f"{MOVES} moves, {callers.end_unharmed()}, new ones {lab.users.outage_ms(since):.0f} ms"


@scenario("seamless", "slow readers with full buffers: downloads arrive intact", groups=(Group(keys={"seamless": True}),))
def slow_readers(lab: Lab) -> None:
    master, standby = start(lab)
    content = (master.files / "run/big").read_bytes()

    def download(length: int, pause: float) -> Callable[[], None]:
        """Starts a download, and returns the function that completes it."""
        command = ["ip", "netns", "exec", "client", sys.executable, str(SLOW_READER), "198.51.100.10", "/unpaced", str(length), str(pause)]
        reader = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
        demand(reader.stdout and reader.stdout.readline() == "started\n", "the download did not start")

        def complete() -> None:
            output = reader.communicate(timeout=60)[0].strip()
            demand(output == hashlib.sha256(content[:length]).hexdigest(), f"the download is incomplete or damaged: {output}")

        return complete

    def one_remains() -> bool:
        draining = standby.status()["draining"]
        sockets = subprocess.run(["ip", "netns", "exec", master.name, "ss", "-Htno", "sport = :80"], capture_output=True, text=True, check=True).stdout
        demand((draining or {}).get("connections") == 1, f"the status shows {draining}, and {master} has these sockets: {sockets.splitlines()}")
        return True

    # The other users close with a reset, which is never retransmitted. If one were lost during the move, a second socket would remain.
    lab.users.stop()

    # Given clients that receive bursts of full-size packets, and one whose whole response waits in a socket that Nginx has closed,
    complete_paused = download(256 << 10, pause=120)
    slow = [download(len(content), pause=0.06) for _ in range(3)]
    # when the address moves,
    switch_over(lab, master, standby)
    lab.expect(moves={"web": [1, 1]}, master={"web": standby.name})
    # then every download completes, and the closed socket alone keeps the drain going.
    for complete in slow:
        complete()
    wait_until("one connection remains", one_remains)
    complete_paused()


@scenario("seamless", "each balancer upgraded in turn, then rebooted: connections live on", **SETTINGS)
def upgrades_and_reboots(lab):
    # Given callers that hang up after some seconds and call again,
    master, standby = start(lab)
    callers = Callers(lab, 100, life=4)
    # when each balancer's daemon is restarted, as an upgrade does, the standby first; and then each machine, whose Nginx stops after the daemon,
    for node, reboots in ((standby, False), (master, False), (master, True), (standby, True)):
        code = node.stop()
        demand(code == 0, f"{node} exited with {code} on SIGTERM")
        if reboots:
            node.stop_nginx()
        node.start()
        wait_until("the cluster is healthy", lab.masters_if_healthy)
        time.sleep(5)
    # then nobody noticed.
    lab.expect(moves={"web": [2, 2]}, master={"web": master.name})
    return callers.end_unharmed()


@scenario("seamless", "the old holder dies while its connections end: they are reset at once", **SETTINGS)
def old_holder_dies(lab):
    # Given a planned move whose old holder still has connections,
    master, standby = start(lab)
    callers = Callers(lab, 50)
    switch_over(lab, master, standby)
    lab.expect(moves={"web": [1, 1]}, master={"web": standby.name})
    wait_until("it passes them on", lambda: standby.status()["draining"])
    # when that dies,
    died = now()
    master.cut()
    master.die()
    # then nothing is passed on any more: its callers are told at once that it is over, and new ones are served.
    wait_until("it has given that up", lambda: standby.status()["draining"] is None, within=10)
    lab.users.served_by(standby)
    told = callers.end()
    demand(len(told["broken"]) >= 50, f"{len(told['broken'])} connections broke, though their machine is dead")
    slowest = max(one["waited"] for one in told["broken"])
    lab.timely(slowest < 5, f"a caller heard nothing for {slowest:.1f} s", died, now())
    return f"the last caller knew after {slowest:.1f} s"


@scenario("seamless", "the new holder dies while connections of before end: they go on where they are", **SETTINGS)
def new_holder_dies(lab):
    # Given a planned move whose old holder still has connections,
    master, standby = start(lab)
    callers = Callers(lab, 50, beside=False)  # Connections that begin after the move are the new holder's, and die with it.
    switch_over(lab, master, standby)
    wait_until("it passes them on", lambda: standby.status()["draining"])
    # when the new one dies,
    died = now()
    standby.die()
    # then the old one takes over as fast as ever,
    account = lab.moved(to=master, since=died, cause="master-crashed")
    lab.expect(moves={"web": [2, 2]})
    # and its callers noticed nothing.
    callers.end_unharmed()
    return account


@scenario("seamless", "traffic follows 3 s after the API, and the routing rules were deleted: all clients are served", **SETTINGS, **CLOUD_DEFAULTS)
def slow_cloud(lab: Lab) -> str:
    # Given a cloud that takes seconds, and a network manager that has deleted the routing rules,
    master, standby = start(lab)
    lab.cloud.realistic()
    for node in lab.balancers:
        subprocess.run(["ip", "-n", node.name, "rule", "del", "priority", "100"], check=True)
    callers, since = Callers(lab, 50), now()
    # when the address moves,
    switch_over(lab, master, standby)
    lab.expect(moves={"web": [1, 1]}, master={"web": standby.name})
    # then new connections do not wait for the cloud, and old ones survive.
    outage = lab.gap_below(2000, "the switchover", since)
    return f"{callers.end_unharmed()}, new ones {outage:.0f} ms"


@scenario("seamless", "a closed tunnel raises an alarm, which clears when it is opened", **SETTINGS)
def closed_tunnel(lab: Lab) -> None:
    # Given a firewall that drops the tunnel's packets,
    for node in lab.balancers:
        node.filter.add("tunnel", into=("udp dport 7601 drop",))
    # when the cluster starts, then both load balancers raise the alarm,
    lab.start()
    wait_until("both raise the alarm", lambda: all("seamless" in node.alarms() for node in lab.balancers))
    # until the port is opened.
    for node in lab.balancers:
        node.filter.remove("tunnel")
    wait_until("both clear the alarm", lambda: not any("seamless" in node.alarms() for node in lab.balancers))
    lab.expect(moves={"web": [0, 0]})

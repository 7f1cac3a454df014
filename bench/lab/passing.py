"""What it costs that a balancer passes on the packets of another one's connections.

One connection is asked again and again, one question at a time: straight, then with its address moved away and its packets passed on, and so
on in turn. The lab is one machine, and nothing else is under way on that connection: what a round trip takes longer is processor time, that of
both balancers and of the network between them. The packets are counted in the tunnel.
"""
import json
import statistics
import subprocess
import sys
import time
from pathlib import Path

from topology import run
from waiting import demand, wait_until

ROUND_TRIPS = 5000


def packets(host):
    """That went through its end of the tunnel."""
    link = json.loads(run("ip", "-n", host.name, "-s", "-j", "link", "show", "dev", "vipward-bridge"))[0]["stats64"]
    return link["rx"]["packets"] + link["tx"]["packets"]


def switch_over(host):
    moved = host.command("switchover", "web")
    demand(moved.returncode == 0, f"the switchover failed: {moved.stderr}")


def measure(lab, address, start, runs):
    """Microseconds of a round trip, straight and passed on, and the packets passed on for each."""
    for host in lab.balancers:
        host.files.edit("keepalive_timeout 60s;", "keepalive_timeout 60s; keepalive_requests 1000000;")
    old = start(lab)
    new = next(host for host in lab.balancers if host is not old)
    lab.users.stop()
    program = Path(__file__).with_name("round_trips.py")
    command = ["ip", "netns", "exec", "client", sys.executable, program, address, str(ROUND_TRIPS)]
    straight, passed, counted = [], [], []
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as caller:

        def ask():
            print(file=caller.stdin, flush=True)
            return float(caller.stdout.readline())

        for turn in range(runs):
            straight.append(ask())
            switch_over(old)
            wait_until("its connection is passed on", lambda: new.status()["draining"])
            ask()
            time.sleep(6)  # Until `propagation_delay` is over, every reply is sent twice.
            before = packets(new)
            passed.append(ask())
            counted.append((packets(new) - before) / ROUND_TRIPS)
            switch_over(new)
            wait_until("nothing is passed on", lambda: not old.status()["draining"] and not new.status()["draining"])
            print(f"   {turn + 1} of {runs}: straight {straight[-1]:.1f} µs, passed on {passed[-1]:.1f} µs", file=sys.stderr)
        caller.stdin.close()
    return {"straight_us": statistics.median(straight), "passed_us": statistics.median(passed), "packets": statistics.median(counted)}


def sentence(found):
    each = (found["passed_us"] - found["straight_us"]) / found["packets"]
    return (
        f"A round trip takes {found['straight_us']:.1f} µs straight, and {found['passed_us']:.1f} µs passed on, "
        f"with {found['packets']:.1f} packets in the tunnel: {each:.1f} µs of a processor for each."
    )

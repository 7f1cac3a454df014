"""With `seamless`, a master whose Nginx dies forwards new connections to its successor until the cloud has moved the VIP."""
import json

from cloud_profile import REALISTIC
from configuration import CLOUD_DEFAULTS, FATAL_NGINX
from host import Host
from lab import Lab, demand, wait_until
from records import now
from scenarios import scenario, seamless
from topology import CLIENT, run
from world import PUBLIC

SETTINGS = {**seamless.SETTINGS, **CLOUD_DEFAULTS, "checks": (FATAL_NGINX,), "timing": {"probation": "500ms"}, "client_ms": 10}
# Prints the client's address as Nginx sees it.
ASK_ADDRESS = f"import urllib.request as u; print(u.build_opener(u.ProxyHandler({{}})).open('http://{PUBLIC[0]}/address', timeout=10).read().decode())"


def start(lab: Lab) -> tuple[Host, Host]:
    for node in lab.balancers:
        node.files.edit("location / {", "location = /address { return 200 $remote_addr; }\n    location / {")
    master, standby = seamless.start(lab)
    lab.cloud.realistic()
    return master, standby


def tunnel_packets(lab: Lab) -> int:
    links = [json.loads(run("ip", "-n", node.name, "-s", "-j", "link", "show", "dev", "vipward-hand"))[0] for node in lab.balancers]
    return sum(link["stats64"]["tx"]["packets"] for link in links)


@scenario("bridge", "Nginx dies: the successor serves clients before the VIP moves, and their connections survive the move", **SETTINGS)
def dead_nginx(lab: Lab) -> str:
    # Given a cloud that takes seconds,
    master, standby = start(lab)
    # when the master's Nginx dies,
    since = now()
    master.stop_nginx()
    lab.users.served_by(standby)
    callers = seamless.Callers(lab, 20)
    lab.moved(to=standby, since=since, cause="check-failed")
    arrival = lab.cloud.moves(since=since)[0]["at"] + REALISTIC.traffic_lag
    # then the successor serves clients while the cloud still delivers to the old master,
    served = min(request["at"] + request["took"] for request in lab.users.requests(since) if request["server"] == standby.name)
    demand(served < arrival, f"the successor served its first client {served - arrival:.1f} s after the traffic had moved")
    # and their connections outlive the bridge.
    wait_until("the bridge ends", lambda: standby.status()["draining"] is None)
    refused = [request for request in lab.users.lost(served) if request["error"] != "timeout"]
    demand(not refused, f"requests failed after the bridge had started: {refused[:5]}")
    delay = served - standby.elections_won(since)[0]["boottime"]
    return f"outage {lab.users.outage_ms(since - 0.5):.0f} ms, {delay * 1000:.0f} ms of it after the election; {callers.end_unharmed()}"


@scenario("bridge", "the cloud's API fails: clients keep their address, packets do not loop, and a failback works", **SETTINGS)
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
        wait_until("100 clients are refused", lambda: sum(request["error"] == "refused" for request in lab.users.lost(since)) >= 100)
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
    lab.expect(moves={"web": [0, 1]}, master={"web": master.name})  # The history checker allows no election with [0, 0].
    return f"{packets} packets in the tunnel for {requests} refused requests"

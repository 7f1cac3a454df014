"""Firewall rules that block heartbeats between running load balancers."""

from functools import partial

from configuration import ARBITER
from lab import LINK_PORT, demand, wait_until
from records import now
from scenarios import scenario
from topology import link_address

DROP = "drop"
VERDICTS = {"DROP": DROP, "ICMP rejection": "reject", "TCP reset": "reject with tcp reset"}
# Refusals count only after the last idle connection has closed, which takes up to 11 s.
IDLE_SECONDS = 11
WATCH_SECONDS = 3


def block_peer(host, peer, verdict):
    """Applies `verdict` to all TCP packets from `peer`, including its replies."""
    host.tell("cut", peer=peer.name)
    host.filter.add(
        "firewall", into=[f"ip saddr {link_address(peer.name, link)} meta l4proto tcp {verdict}" for link in (0, 1)]
    )


def block_port(lab, host, verdict):
    """Applies `verdict` to the packets for the heartbeat port of `host`."""
    for peer in lab:
        if peer is not host:
            peer.tell("one-way", to=host.name)
    host.filter.add("firewall", into=[f"tcp dport {LINK_PORT} {verdict}"])


def remove_rules(lab):
    for host in lab:
        host.heal()
    lab.harmless_from_now()
    lab.healthy()


def assumed_crashes(host, since):
    return [event for event in host.journal("peer-down", since=since) if "refused" in event["reason"]]


def moves_nothing(verdict, on_both, lab):
    master, standby = lab.start()

    since = now()
    if on_both:
        block_port(lab, master, verdict)
        block_port(lab, standby, verdict)
    else:
        block_peer(master, standby, verdict)

    wait_until(f"{standby} loses {master}", lambda: standby.journal("peer-down", since=since, peer=master.name))

    lab.unmoved(since, seconds=WATCH_SECONDS + (0 if verdict == DROP else IDLE_SECONDS), served=True)
    demand(not standby.elections_won(since=since), f"{standby} was elected")
    demand(not any(assumed_crashes(host, since) for host in lab), "a node assumed a crash")

    remove_rules(lab)
    lab.stays_with(master)


def register(name, verdict, arbiter, on_both):
    title = f"{name} on {'both hosts' if on_both else 'one host'}, with {'an arbiter' if arbiter else 'a witness'}"
    scenario("firewall", f"{title}: nothing moves", arbiter=arbiter)(partial(moves_nothing, verdict, on_both))


for rule in VERDICTS.items():
    for tiebreaker in (None, ARBITER):
        register(*rule, tiebreaker, on_both=False)
        register(*rule, tiebreaker, on_both=True)

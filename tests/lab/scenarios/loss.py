"""Packets between the nodes are lost by chance, on every link: nobody is taken for dead."""
import os

from configuration import LINK_PORT
from lab import demand
from records import now
from scenarios import scenario

# The duration of each scenario. docs/benchmarks.md uses an hour.
SECONDS = int(os.environ.get("VIPWARD_STILL", "6"))


def lose(node, percent):
    """So many of the packets that reach this node from another one are lost."""
    rules = [f"tcp {end} {LINK_PORT} numgen random mod 100 < {percent} drop" for end in ("dport", "sport")]
    node.tell("loss", percent=percent)
    node.filter.add("loss", into=rules)


def none_is_taken_for_dead(percent):
    def play(lab):
        # Given a cluster,
        master, _ = lab.start()
        before = {group["name"]: group["term"] for group in master.status()["groups"]}
        since = now()
        # when packets are lost on all its links, then nobody stands for election, and nothing moves.
        for node in lab:
            if percent:
                lose(node, percent)
        lab.unmoved(since, SECONDS)
        after = {group["name"]: group["term"] for group in master.status()["groups"]}
        lost = sum(node.metric_sum("vipward_heartbeats_lost_total") for node in lab)
        sent = sum(node.metric_sum("vipward_heartbeat_rtt_seconds_count") for node in lab) + lost
        demand(before == after, f"the terms were {before}, and are {after}")
        demand(not percent or SECONDS < 5 or lost, "no heartbeat was lost: nothing was tried")
        return f"{SECONDS} s, {lost:.0f} of {sent:.0f} heartbeats unanswered"

    return play


for interval, share in ((50, 0), (50, 1), (50, 5), (20, 1), (20, 5)):
    scenario("loss", f"heartbeats each {interval} ms, {share} % of packets lost: nothing moves", heartbeat_ms=interval, client_ms=100)(
        none_is_taken_for_dead(share)
    )

"""Very many groups: what befalls a node befalls all that it leads."""
from configuration import Group
from lab import demand, wait_until
from records import now

from scenarios import scenario

# One with an address, for the clients and the cloud to see; the others are elections alone.
GROUPS = (Group("web"), *(Group(f"web-{number}", addresses=()) for number in range(2, 33)))


def led_by(node):
    return {group["name"] for group in node.status()["groups"] if group["role"] == "master"}


@scenario("groups", "a cluster of 32 groups: all of them move together", groups=GROUPS)
def together(lab):
    # Given a cluster that serves, in which one node leads every group,
    master, standby = lab.start()
    names = {group.name for group in GROUPS}
    demand(led_by(master) == names, f"{master} leads {len(led_by(master))} groups of {len(names)}: at a start one node wins all")
    # when its host dies,
    dead = now()
    master.die()
    # then the standby leads all of them, each elected once,
    account = lab.moved(to=standby, since=dead, cause="master-crashed")
    wait_until(f"{standby} leads all groups", lambda: led_by(standby) == names)
    wait_until(f"{standby} logs all elections", lambda: len(standby.elections_won(since=dead)) >= len(names))
    won = standby.elections_won(since=dead)
    demand(sorted(event["group"] for event in won) == sorted(names), f"elections: {won}")
    # the last well before a vote that was lost would have been asked for again. On a quiet machine it is some milliseconds after the first
    # (`bench/run --groups 32`); a busy one may take longer.
    first, last = min(event["boottime"] for event in won), max(event["boottime"] for event in won)
    spread_ms = (last - first) * 1000
    lab.timely(spread_ms < lab.detection_ms, f"the last group moved {spread_ms:.0f} ms after the first", first, last)
    lab.expect(moves=dict.fromkeys(names, [1, 1]), master=dict.fromkeys(names, standby.name))
    return f"{account}; the last group {spread_ms:.0f} ms after the first"

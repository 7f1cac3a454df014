"""What EC2 announces for an instance: its groups move while all is well."""
import json
import os
import statistics
from datetime import datetime, timedelta, timezone

from lab import QUIET_SECONDS, demand, hold_for, wait_until
from records import now
from scenarios import scenario

EVENTS = "/latest/meta-data/events/maintenance/scheduled"
CYCLE, SPOT = "/latest/meta-data/instance-life-cycle", "/latest/meta-data/spot/instance-action"
# VIPWARD_MOVES=50 tests/lab/run "one after the other"
MOVES = int(os.environ.get("VIPWARD_MOVES", "2"))


def announce(node, code, within):
    at = datetime.now(timezone.utc) + within
    event = {"Code": code, "NotBefore": at.strftime("%d %b %Y %H:%M:%S GMT"), "State": "active", "EventId": "instance-event-1", "Description": "as the lab says"}
    node.imds.ask("set", path=EVENTS, text=json.dumps([event]))


@scenario("notice", "EC2 announces that the master's instance goes: its group moves in time, and stays away", metadata=True)
def retired(lab):
    # Given a standby that is to be restarted tomorrow, which concerns nobody today,
    announce(lab["lb-b"], "system-reboot", timedelta(days=1))
    master, standby = lab.start()
    wait_until(f"{standby} tells of its restart", lambda: "instance-event" in standby.alarms())
    hold_for(QUIET_SECONDS, "nothing moves", lambda: lab.cloud.holder() == master.name)
    # when the master's hardware fails,
    since = now()
    announce(master, "instance-retirement", timedelta(hours=2))
    # then the other takes over within the minute after which it is asked for again, as in a planned switchover.
    account = lab.moved(to=standby, since=since, cause="preventive", within=70)
    told = next(alarm["message"] for alarm in master.status()["alarms"] if alarm["name"] == "instance-event")
    demand("instance-retirement" in told, f"{master} says: {told}")
    lab.harmless_from_now()
    lab.healthy()
    lab.stays_with(standby)
    return account


def outage(lab, since):
    lab.users.settled()
    return lab.users.outage_ms(since - 0.5), len(lab.users.lost(since - 0.5))


@scenario("spot", "spot instances end one after the other: a preventive move costs what a switchover does", metadata=True, client_ms=2, limits={"moves_per_hour": 1000})
def spot(lab):
    # Given two spot instances,
    for node in lab.balancers:
        node.imds.ask("set", path=CYCLE, text="spot")
    master, standby = lab.start()
    seen = {"preventive": [], "switchover": []}
    for _ in range(MOVES):
        # when EC2 takes the master's away in two minutes,
        since = now()
        at = datetime.now(timezone.utc) + timedelta(minutes=2)
        master.imds.ask("set", path=SPOT, text=json.dumps({"action": "terminate", "time": at.strftime("%Y-%m-%dT%H:%M:%SZ")}))
        lab.moved(to=standby, since=since, cause="preventive", within=30)
        seen["preventive"].append(outage(lab, since))
        master.imds.ask("set", path=SPOT, text="")
        wait_until("it was called off", lambda node=master: not node.alarms())
        # or an operator moves the group,
        since = now()
        demand(standby.command("switchover", "web").returncode == 0, "it was not handed over")
        lab.moved(to=master, since=since, cause="switchover")
        seen["switchover"].append(outage(lab, since))
    # then clients notice as much of the one as of the other.
    median = {cause: statistics.median(ms for ms, _ in moves) for cause, moves in seen.items()}
    lost = {cause: sum(lost for _, lost in moves) for cause, moves in seen.items()}
    demand(lost["preventive"] <= 2 * lost["switchover"] + 2 * MOVES, f"requests lost: {lost}")
    lab.harmless_from_now()
    lab.healthy()
    lab.expect(moves={"web": [2 * MOVES, 2 * MOVES]}, master={"web": master.name})
    return f"{MOVES} of each, median outage and requests lost: {median['preventive']:.0f} ms, {lost['preventive']}; {median['switchover']:.0f} ms, {lost['switchover']}"

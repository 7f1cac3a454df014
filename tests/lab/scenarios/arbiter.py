"""Scenarios 61 to 66: two balancers and no witness. The third vote is a record in S3, asked for through the gateway."""
from configuration import ARBITER
from lab import demand, hold_for, wait_until
from records import now
from scenarios import scenario

STORAGE = ["GetObject", "PutObject"]
LEASE_SECONDS = 5
# A balancer uses its own record each 15 s, and tells of trouble when it fails twice.
NOTICED_WITHIN = 60
# The record is rightly used if a reply is half an interval late, which a busy machine must not cause.
SLOW_HEARTBEATS = {"heartbeat_ms": 1000, "misses": 3}


def vote(node):
    """Who has the arbiter's vote, as this node last read or wrote."""
    return node.group()["arbiter"]["holder"]


@scenario(61, "arbiter: not asked while both balancers hear each other", arbiter=ARBITER, **SLOW_HEARTBEATS)
def not_asked(lab):
    # Given a cluster that serves,
    master, standby = lab.start()
    wait_until("the vote is free", lambda: vote(master) is None and vote(standby) is None)
    # when nothing happens for as long as it takes each balancer to look after its connections,
    quiet = now()
    looked = lambda: {call["node"] for call in lab.cloud.calls("GetObject", since=quiet)} == {master.name, standby.name}  # noqa: E731
    wait_until("both have used their own records", looked)
    # then no request at all was for the group's record.
    demand(not lab.cloud.records(since=quiet), f"the record was touched: {lab.cloud.records(since=quiet)}")
    lab.unmoved(quiet, served=True)
    lab.stays_with(master)
    return f"{now() - quiet:.0f} s without a request"


@scenario(62, "arbiter: the master's host dies: the standby takes the vote", arbiter=ARBITER)
def host_dies(lab):
    # Given a cluster that serves, when the master's host dies,
    master, standby = lab.start()
    dead = now()
    master.die()
    # then the standby has the arbiter's vote by one write, and the address by one call;
    account = lab.moved(to=standby, since=dead, cause="master-crashed")
    demand(vote(standby) == standby.name, f"the vote is {vote(standby)}'s")
    # and when the host is back, the vote is set free.
    master.start()
    lab.harmless_from_now()
    lab.healthy()
    wait_until("the vote is free", lambda: vote(standby) is None)
    lab.unmoved(since=now())
    return account


@scenario(63, "arbiter: the master is cut off from everybody: moved once", arbiter=ARBITER)
def cut_off(lab):
    # Given a cluster that serves, when the master loses all its links, and the storage with them,
    master, standby = lab.start()
    cut = now()
    master.cut()
    # then the standby leads, and the old master follows when it is back.
    account = lab.moved(to=standby, since=cut, cause="master-silent")
    master.heal()
    lab.harmless_from_now()
    wait_until(f"{master} is a backup", lambda: master.group()["role"] == "backup")
    lab.healthy()
    demand(not lab.cloud.attempts(node=master.name, since=cut), f"{master} made calls that change something")
    return account


@scenario(64, "arbiter: balancers cut from each other: exactly one acts", arbiter=ARBITER, **SLOW_HEARTBEATS)
def cut_from_each_other(lab):
    # Given a cluster that serves,
    master, standby = lab.start()
    # when the balancers do not hear each other, and both reach the storage,
    cut = now()
    standby.cut_from(master)
    # then the master takes the vote before its lease ends, and nothing moves, also beyond the vote's own lease;
    wait_until(f"{master} has the vote", lambda: vote(master) == master.name)
    lab.unmoved(cut, seconds=2 * LEASE_SECONDS, served=True)
    changed = [event for node in lab for event in node.journal("role-changed", since=cut) if event["to"] in ("master", "holding")]
    demand(not changed, f"roles changed: {changed}")
    # it acts: what an operator moves away is brought back;
    lab.cloud.associate(standby)
    wait_until("it is repaired", lambda: lab.cloud.holder() == master.name)
    demand(not lab.cloud.attempts(node=standby.name, since=cut), f"{standby} made calls that change something")
    # and when they hear each other again, the vote is set free.
    standby.heal()
    lab.harmless_from_now()
    lab.healthy()
    wait_until("both know that the vote is free", lambda: vote(master) is None and vote(standby) is None)
    quiet = now()
    hold_for(LEASE_SECONDS, "the record is left alone", lambda: not lab.cloud.records(since=quiet))
    lab.stays_with(master)
    lab.expect(moves={"web": [2, 2]})
    return f"{len(lab.cloud.records(since=cut))} requests for the record"


@scenario(65, "arbiter: cut from each other, then the master dies: taken over when its vote has run out", arbiter=ARBITER)
def cut_and_then_dead(lab):
    # Given balancers that do not hear each other, the master with the arbiter's vote,
    master, standby = lab.start()
    standby.cut_from(master)
    wait_until(f"{master} has the vote", lambda: vote(master) == master.name)
    wait_until("its lease has grown", lambda: master.group()["arbiter"]["lease_left_ms"] > 800 * LEASE_SECONDS)
    # when the master's host dies, which the standby cannot see,
    dead = now()
    master.die()
    # then the standby waits for the vote to run out, and takes over.
    account = lab.moved(to=standby, since=dead, cause="master-silent")
    waited = lab.cloud.changes(since=dead)[0]["arrived"] - dead
    demand(waited > LEASE_SECONDS / 2, f"it took over after {waited:.1f} s, and the vote lasts {LEASE_SECONDS} s")
    return f"{account}; after {waited:.1f} s"


@scenario(66, "arbiter: away, then the master dies: no takeover until it is back", arbiter=ARBITER)
def away(lab):
    # Given a cluster that serves,
    master, standby = lab.start()
    # when the storage does not answer any more,
    since = now()
    down = lab.cloud.fault("black-hole", operations=STORAGE)
    # then nothing moves, and both say that one more failure is too much;
    for node in lab:
        wait_until(f"{node} alarms", lambda n=node: "redundancy-lost" in n.alarms(), within=NOTICED_WITHIN)
    lab.unmoved(since, served=True)
    # when the master's host dies as well,
    dead = now()
    master.die()
    # then nobody takes over, and the standby says exactly why;
    wait_until(f"{standby} alarms", lambda: "no-majority" in standby.alarms())
    told = next(alarm["message"] for alarm in standby.status()["alarms"] if alarm["name"] == "no-majority")
    demand("arbiter" in told and master.name in told, f"the alarm does not say what is missing: {told}")
    lab.unmoved(dead, seconds=2 * LEASE_SECONDS)
    demand(not standby.elections_won(since=since), f"{standby} was elected without a majority")
    # and when the storage answers again, it does.
    back = now()
    down.heal()
    account = lab.moved(to=standby, since=back, cause="master-crashed")
    return f"{account}; until then: {told}"

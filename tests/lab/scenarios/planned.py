"""Planned restarts without a move (`on_stop = "hold"`), and a master that is cut off from addresses that can be in two places (`on_isolation = "release"`).

VIPWARD_RESTARTS=50 tests/lab/run restarts    sets the number of restarts
"""
import os
import statistics
import sys

from configuration import Group
from lab import demand, hold_for, wait_until
from records import now
from scenarios import scenario
from scenarios.secondary import VIP, in_kernel
from topology import run

RESTARTS = int(os.environ.get("VIPWARD_RESTARTS", "5"))
GRACE_SECONDS = 2
ASK = "import http.client; c = http.client.HTTPConnection('127.0.0.1', 7401); c.request('GET', '/v1/groups/web/master'); print(c.getresponse().status)"


@scenario("hold", "restarts of the master's daemon under traffic: nothing moves, nothing is lost", timing={"on_stop": "hold"})
def restarts(lab):
    # Given a cluster that serves,
    master, _ = lab.start()
    since, without = now(), []
    # when the master's daemon is restarted again and again,
    for _ in range(RESTARTS):
        code = master.stop()
        demand(code == 0, f"{master} exited with {code} on SIGTERM")
        left = now()
        master.start()
        won = wait_until(f"{master} leads again", lambda left=left: master.elections_won(since=left), within=10)
        without.append((won[0]["boottime"] - left) * 1000)
        lab.healthy()
    lab.harmless_from_now()
    # then the address has not moved, no call was made for it, nobody else has stood, and no user has noticed.
    lab.users.settled()
    demand(not lab.cloud.attempts(since=since), f"calls were made: {lab.cloud.attempts(since=since)}")
    others = [event for node in lab for event in node.journal("role-changed", since=since) if node is not master]
    demand(not others, f"others changed their roles: {others}")
    lab.nothing_lost(since)
    asked = len(lab.users.requests(since))
    lab.expect(lost_requests_allowed=0)
    lab.stays_with(master)
    times = f"median {statistics.median(without):.0f} ms, at most {max(without):.0f} ms from the old daemon's end to the new one's election"
    return f"{RESTARTS} restarts, 0 moves, 0 of {asked} requests lost; {times}"


@scenario("hold", "a master whose daemon does not come back is replaced when restart_grace ends", timing={"on_stop": "hold", "restart_grace": f"{GRACE_SECONDS}s", "probation": "1s"})
def stays_away(lab):
    # Given a cluster that serves,
    master, standby = lab.start()
    since = now()
    # when the master's daemon is stopped and does not come back,
    demand(master.stop() == 0, f"{master} does not exit with 0")
    left = now()
    # then its place is kept at first, and everybody is told for whom,
    for node in (standby, lab.witness):
        held = node.group()["held"]
        demand(held and held["node"] == master.name, f"{node} keeps the place of {held}")
    hold_for(GRACE_SECONDS - (now() - left) - 0.1, "nothing moves", lambda: lab.cloud.holder() == master.name)
    # and when its time is over the other takes the address.
    account = lab.moved(to=standby, since=since, cause="master-silent")
    took = standby.elections_won(since)[0]["boottime"] - left
    demand(GRACE_SECONDS - 0.1 < took, f"it took only {took:.2f} s")
    lab.timely(took < GRACE_SECONDS + 3 * lab.detection_ms / 1000, f"it took {took:.2f} s", left, left + took)
    # Who comes back too late is a backup.
    master.start()
    lab.harmless_from_now()
    demand(lab.healthy()[0] is standby, f"{master} took the group back")
    return f"taken {took:.2f} s after the stop; {account}"


@scenario("release", "a master that is cut off gives up an address that can be in two places", groups=(Group("web", addresses=(VIP,), keys={"on_isolation": "release"}),))
def isolated(lab):
    # Given a master whose kernel has the address,
    master, standby = lab.start()
    answer = lambda node: run("ip", "netns", "exec", node.name, sys.executable, "-c", ASK).strip()  # noqa: E731
    demand((answer(master), answer(standby)) == ("200", "503"), f"{answer(master)} and {answer(standby)}")
    # when it is cut off from everybody,
    since = now()
    master.cut()
    account = lab.moved(to=standby, since=since, cause="master-silent")
    # then its kernel has let go of the address before the other's had it, and its health answer says so.
    dropped = wait_until(f"{master} lets go", lambda: master.journal("kernel-changed", since=since, kernel="absent"))[0]["boottime"]
    taken = wait_until(f"{standby} logs the address", lambda: standby.journal("kernel-changed", since=since, kernel="present"))[0]["boottime"]
    demand(dropped <= taken + 0.02, f"both had the address for {(dropped - taken) * 1000:.0f} ms")
    demand(not in_kernel(master) and in_kernel(standby), "only the new master's kernel has the address")
    demand(master.group()["role"] == "holding" and answer(master) == "503", f"{master.group()['role']}, {answer(master)}")
    master.heal()
    lab.harmless_from_now()
    lab.healthy()
    return f"let go {(taken - dropped) * 1000:.0f} ms before the other had it; {account}"

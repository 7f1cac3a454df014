"""Addresses that the master's kernel announces on a network that all share: no two kernels answer for one at a time."""
import json
import os
import subprocess
import sys
import time

from lab import Lab, demand, hold_for, wait_until
from lan import ANNOUNCED, VIP, Wire, announce, keepalived, shown, silence
from records import now
from scenarios import scenario
from topology import link_address, nft, run

# VIPWARD_MOVES=10 tests/lab/run "answers for an announced"
MOVES = int(os.environ.get("VIPWARD_MOVES", "1"))


def calm():
    """Now, so long after what was before that clients' outages are told apart."""
    time.sleep(1)
    return now()


@scenario("announced", "one node answers for an announced address, whoever dies, freezes or is stopped", groups=ANNOUNCED)
def one_answers(lab):
    # Given a cluster whose address no cloud moves, and a neighbour that asks who has it,
    master, standby = lab.start()
    wire = Wire(lab)
    told, order = [], [master.name]
    for _ in range(MOVES):
        # when the master dies, then the other one answers, and clients are served;
        since = calm()
        master.die()
        told.append(lab.moved(to=standby, since=since, cause="master-crashed", changes=0))
        master.start()
        lab.healthy()
        # when the new one stands still past its lease, then its kernel has stopped answering before the next begins;
        since = calm()
        standby.freeze()
        told.append(lab.moved(to=master, since=since, cause="master-silent", changes=0))
        standby.thaw()
        lab.healthy()
        # and when the daemon is stopped, it hands over.
        since = calm()
        demand(master.stop() == 0, "it stops with exit code 0")
        told.append(lab.moved(to=standby, since=since, cause="resigned", changes=0))
        master.start()
        lab.healthy()
        order += [standby.name, master.name, standby.name]
        master, standby = standby, master
    lab.expect(moves={"web": [3 * MOVES, 3 * MOVES]})
    # Whoever followed, the one before had gone silent.
    runs = wire.end()
    demand([name for name, _, _ in runs] == order, f"on the wire they answered in this order: {runs}")
    demand(not lab.cloud.attempts(), "no call to a cloud is made")
    return f"nobody answered for {silence(runs)}; {'; '.join(told[:3])}"


@scenario("announced", "without a majority nobody answers for an announced address, and one does when it is back", groups=ANNOUNCED)
def without_majority(lab):
    # Given a master that is cut off from everybody,
    master, standby = lab.start()
    lab.users.stop()
    wire = Wire(lab)
    since = now()
    master.cut_from(standby)
    master.cut_from(lab.witness)
    # when the others elect another,
    lab.moved(to=standby, since=since, cause="master-silent", changes=0)
    # then the first one's kernel had closed before, though clients and neighbours still reach it.
    runs = wire.end()
    demand([name for name, _, _ in runs] == [master.name, standby.name], f"on the wire they answered in this order: {runs}")
    master.heal()
    lab.healthy()
    wait_until("the address has left the old master's kernel", lambda: VIP not in shown(master))
    return f"nobody answered for {silence(runs)}"


@scenario("announced", "from keepalived to vipward on a network that all share: no request is lost", groups=ANNOUNCED)
def from_keepalived(lab):
    # Given keepalived on both balancers, and clients of the address,
    holder, other = lab.balancers
    before = {holder: keepalived(holder, other), other: keepalived(other, holder)}
    for node, service in before.items():
        node.nginx.start()
        service.start()
    wait_until("keepalived has given the address to its master", lambda: VIP in shown(holder), within=20)
    lab.users.start(VIP)
    lab.users.served_by(holder)
    since = now()
    # when its reader does as docs/keepalived.md has it,
    before[other].stop()
    for node in (holder, lab.witness, other):
        node.start()
        time.sleep(2)  # A person needs longer than daemons wait for each other.
    master, _ = lab.healthy()
    before[holder].kill()
    time.sleep(1)
    # then the address stays where it was, and nobody noticed.
    lab.users.settled()
    demand(master is holder, f"the address went to {master}")
    lab.stays_with(holder)
    lab.nothing_lost(since)
    return f"{len(lab.users.requests(since))} requests, none lost, the longest pause {lab.users.outage_ms(since):.0f} ms"


def accepts(client: str, port: int) -> bool:
    """Whether a connection from that machine to the VIP is accepted."""
    connect = f"import socket; socket.create_connection(('{VIP}', {port}), 0.5)"
    return subprocess.run(["ip", "netns", "exec", client, sys.executable, "-c", connect], capture_output=True, check=False).returncode == 0


@scenario("announced", "a frozen master neither answers through DNAT nor announces the VIP when it resumes", groups=ANNOUNCED)
def frozen_with_dnat(lab: Lab) -> None:
    # Given a port that DNAT publishes on the master, and a neighbour that ignores announcements,
    master, standby = lab.start()
    rule = f"fib daddr type local tcp dport 8080 dnat to {link_address(master.name, 0)}:80"
    nft(master.name, f"table ip published {{\n chain pre {{\n  type nat hook prerouting priority dstnat;\n  {rule}\n }}\n}}\n")
    try:
        run("ip", "-n", "api", "neigh", "replace", VIP, "lladdr", lab.world.nodes[master.name]["mac"], "dev", "eth0")
        wait_until("the published port answers", lambda: accepts("api", 8080))
        # when the master hangs until its next announcement is due, then its kernel does not answer that neighbour,
        since = now()
        master.freeze()
        lab.moved(to=standby, since=since, cause="master-silent", changes=0)
        hold_for(3, "the frozen master is silent", lambda: not accepts("api", 8080))
        # and the new master receives no announcement from it when it resumes.
        master.thaw()
        lab.healthy()
        wait_until("the VIP has left the old master", lambda: VIP not in shown(master))
        hold_for(1, "there is no conflict", lambda: "address-conflict" not in standby.alarms())
    finally:
        nft(master.name, "delete table ip published\n")
        run("ip", "-n", "api", "neigh", "flush", "to", VIP, "nud", "all")


@scenario("announced", "a foreign host that announces the VIP raises an alarm, and a switchover does not", groups=ANNOUNCED)
def foreign_announcement(lab: Lab) -> None:
    old, master = lab.start()
    since = now()
    demand(old.command("switchover", "web").returncode == 0, "the switchover failed")
    lab.moved(to=master, since=since, changes=0)
    hold_for(4, "there is no conflict", lambda: not any("address-conflict" in node.alarms() for node in lab))
    lab.users.stop()  # The foreign host would receive their requests.

    def raised() -> bool:
        announce("api")
        return "address-conflict" in master.alarms()

    wait_until("the master raises the alarm", raised)
    mac = json.loads(run("ip", "-n", "api", "-j", "link", "show", "eth0"))[0]["address"]
    [alarm] = wait_until("the alarm is logged", lambda: master.journal("alarm-raised", name="address-conflict"))
    demand(mac in alarm["message"] and VIP in alarm["message"], f"the alarm does not name {mac} and {VIP}: {alarm}")
    demand("address-conflict" not in old.alarms(), "the standby raised the alarm too")

"""Addresses and groups that are added, moved and removed while the cluster serves.

VIPWARD_CHANGES=20 tests/lab/run addresses               20 additions and removals instead of 4
tests/run lab-upgrade                                    the upgrade and rollback, which requires VIPWARD_PREVIOUS=PROGRAM
"""

import dataclasses
import itertools
import os
import subprocess
import sys
from pathlib import Path

from configuration import GATE_TIMING, Group
from host import Host
from lab import Lab, demand, hold_for, wait_until
from lan import VIP, Wire
from layouts import Groups
from records import now
from scenarios import scenario
from scenarios.secondary import in_kernel
from topology import run
from world import OWN_SECONDARY, PUBLIC

CHANGES = int(os.environ.get("VIPWARD_CHANGES", "4"))
PREVIOUS = os.environ.get("VIPWARD_PREVIOUS")
EC2 = Group("web", addresses=("198.51.100.10", "10.0.1.50"))
ANNOUNCED = Group("web", addresses=("10.0.1.61",), announced=True)
GET = "import http.client, sys; c = http.client.HTTPConnection(sys.argv[1], timeout=0.5); c.request('GET', '/'); print(c.getresponse().read().decode())"


def plus(group: Group, address: str) -> Group:
    return dataclasses.replace(group, addresses=(*group.addresses, address))


def server_of(address: str) -> str:
    """The node that answers one request of a client, or an empty string."""
    command = ["ip", "netns", "exec", "client", sys.executable, "-S", "-c", GET, address]
    return subprocess.run(command, capture_output=True, text=True, check=False).stdout.strip()


def is_served(lab: Lab, group: str, address: str) -> None:
    """The group's master serves a client at the address, and no other kernel has it."""
    master = lab[lab.balancers[0].group(group)["master"]]
    wait_until(f"{master} serves {address}", lambda: server_of(address) == master.name)
    wait_until(
        f"only {master} has {address}", lambda: [node for node in lab.balancers if in_kernel(node, address)] == [master]
    )


def is_gone(lab: Lab, address: str) -> None:
    """No interface and no nftables rule has the address."""
    for node in lab.balancers:
        wait_until(f"{address} leaves the interface of {node}", lambda n=node: not in_kernel(n, address))
        wait_until(
            f"{address} leaves the rules of {node}",
            lambda n=node: address not in run("ip", "netns", "exec", n.name, "nft", "list", "ruleset"),
        )


def pending(node: Host) -> dict[str | None, list[str]]:
    return {entry["address"]: entry["waits_for"] for entry in node.status()["pending"]}


def nothing_lost(lab: Lab, master: Host, since: float) -> str:
    lab.nothing_lost(since)
    lab.expect(lost_requests_allowed=0)
    lab.stays_with(master)
    return f"0 of {len(lab.users.requests(since))} requests lost"


def additions_and_removals(lab: Lab) -> str:
    # Given a cluster that serves,
    master, _ = lab.start()
    (web,), since = lab.settings.groups, now()
    orders = itertools.cycle(
        [*itertools.permutations(lab), tuple(lab)]
    )  # An odd number, so that additions get every order.

    def add_and_remove(groups: Groups) -> None:
        address = groups[-1].addresses[-1]
        lab.layouts.roll_out(next(orders), groups)
        is_served(lab, groups[-1].name, address)
        lab.layouts.roll_out(next(orders), (web,))
        is_gone(lab, address)

    # when addresses are added and removed, in its group and in a new one, node by node in varying order,
    for number in range(CHANGES):
        address = f"10.0.1.{150 + number % 3}"
        add_and_remove(
            (web, Group("extra", addresses=(address,), announced=web.announced))
            if number % 2
            else (plus(web, address),)
        )
    # and then the first address of the other kind,
    add_and_remove((web, Group("other", addresses=("10.0.1.170",), announced=not web.announced)))
    # then each was served and has left the kernels, and the clients of the other addresses have noticed nothing.
    demand(
        not [won for node in lab for won in node.elections_won(since=since) if won["group"] == "web"],
        "web had an election",
    )
    return f"{CHANGES + 1} additions and removals, {nothing_lost(lab, master, since)}"


def master_dies_halfway(lab: Lab) -> None:
    # Given an address that moves from web to mail, of which only the standby knows so far,
    master, standby = lab.start()
    first, mail = lab.settings.groups
    web = dataclasses.replace(first, addresses=first.addresses[:-1])
    steps = ((web, mail), (web, plus(mail, VIP)))
    wire = Wire(lab) if web.announced else None
    for groups in steps:
        lab.layouts.reload(standby, groups)
    wait_until("the address waits for the master", lambda: pending(standby) == {VIP: [master.name]})
    # when the master dies,
    since = now()
    master.die()
    # then the standby serves the other addresses, and leaves this one alone,
    for group in (web, mail):
        lab.users.served_by(standby, target=group.addresses[0])
    is_left_alone = lambda: VIP in pending(standby) and not in_kernel(standby, VIP) and not lab.cloud.moves(VIP, since)  # noqa: E731
    hold_for(0.5, "the address stays pending", is_left_alone)
    # also when the old master returns with its old file,
    master.start()
    wait_until(f"{master} follows {standby}", lambda: master.group()["master"] == standby.name)
    hold_for(0.5, "the address stays pending", is_left_alone)
    # until the change is completed.
    lab.harmless_from_now()
    for node, groups in itertools.product((master, lab.witness), steps):
        lab.layouts.reload(node, groups)
    lab.layouts.settled()
    is_served(lab, "mail", VIP)
    lab.users.served_by(standby, target=VIP)
    if wire:
        runs = wire.end()
        demand(
            [name for name, _, _ in runs] == [master.name, standby.name],
            f"on the wire they answered in this order: {runs}",
        )
    lab.expect(moves={"web": [1, 1], "mail": [0, 1]}, master={"web": standby.name, "mail": standby.name})


for kind, kept in (("EC2", EC2), ("announced", ANNOUNCED)):
    scenario(
        "addresses",
        f"{kind}: additions and removals lose no request on the other VIPs",
        groups=(kept,),
        limits={"moves_per_hour": 60},
    )(additions_and_removals)
    scenario(
        "addresses", f"{kind}: the master dies halfway through moving an address to another group", timing=GATE_TIMING,
        groups=(plus(kept, VIP), Group("mail", addresses=("10.0.1.62",), announced=kept.announced)),
    )(master_dies_halfway)  # fmt: skip


@scenario(
    "addresses", "Elastic IPs are added with `vipward wait` after each node, and fail over",
    groups=(Group("web", addresses=("10.0.1.50",)),), timing=GATE_TIMING,
)  # fmt: skip
def elastic_ips_are_added(lab: Lab) -> None:
    # Given a cluster that serves, and a second private IP on each load balancer,
    for node in lab.balancers:
        lab.cloud.assign(node, OWN_SECONDARY[node.name])
    master, standby = lab.start()
    web, since = plus(lab.settings.groups[0], PUBLIC[0]), now()
    api = Group("api", addresses=(PUBLIC[1],), private_ip=OWN_SECONDARY)
    # when one Elastic IP is added to the group, the master last, and one in a new group, the master first,
    for groups, order in (((web,), (standby, lab.witness, master)), ((web, api), (master, lab.witness, standby))):
        for node in order:
            demand(
                lab.cloud.holder(groups[-1].addresses[-1]) is None, f"the address was associated before {node} had it"
            )
            lab.layouts.reload(node, groups)
            waited = node.command("wait", "--timeout", "30s")
            demand(waited.returncode == 0, f"`vipward wait` failed on {node}: {waited}")
        lab.layouts.settled()
    # then both are served, the existing VIP has lost no request,
    for group, address in zip(("web", "api"), PUBLIC):
        wait_until(f"{address} is served", lambda g=group, a=address: server_of(a) == master.group(g)["master"])
    lab.nothing_lost(since)
    # and they survive the master's death.
    master.die()
    for address in PUBLIC:
        wait_until(f"{standby} serves {address}", lambda a=address: server_of(a) == standby.name)
    lab.users.served_by(standby)
    lab.expect(moves={"web": [1, 1], "api": [0, 1]}, master={"web": standby.name, "api": standby.name})


@scenario(
    "addresses",
    "an address that left the file while the daemon was down leaves the kernel",
    groups=(plus(EC2, VIP),),
    timing=GATE_TIMING,
)
def removed_by_restart(lab: Lab) -> None:
    # Given a master with two secondary addresses,
    master, standby = lab.start()
    lab.users.stop()
    record = master.state / "kernel-addresses.json"
    wait_until(
        "the master has recorded the address", lambda: record.exists() and VIP in record.read_text(encoding="utf-8")
    )
    # when all daemons are stopped, and started without one of the addresses,
    for node in (standby, lab.witness, master):
        node.stop()
        lab.layouts.write(node, (EC2,))
    demand(in_kernel(master, VIP), "the stop has removed the address, so the restart has nothing to do")
    for node in lab:
        node.start()
    lab.harmless_from_now()
    # then it leaves the kernel, and the other one is served.
    is_gone(lab, VIP)
    lab.healthy()
    is_served(lab, "web", "10.0.1.50")
    lab.expect(moves={"web": [0, 1]})


def replace_program(lab: Lab, node: Host, program: Path, groups: Groups | None = None) -> None:
    """Restarts a daemon as another program, optionally with other groups, and waits until the next node may follow."""
    node.stop()
    node.daemon.command[0] = program
    if groups:
        lab.layouts.write(node, groups)
    node.start()
    wait_until(f"{node} may vote again", lambda: not node.status()["muted_ms"])
    lab.layouts.settled()


def upgrade_and_rollback(lab: Lab) -> str:
    # Given a cluster of the previous release that serves,
    previous, current = Path(str(PREVIOUS)).resolve(), lab.world.binary
    for node in lab:
        node.daemon.command[0] = previous
    master, standby = lab.start()
    since, added = now(), (plus(EC2, VIP),)
    # when all nodes but the standby are upgraded, and get a new address,
    for node in (lab.witness, master):
        replace_program(lab, node, current)
    for node in (lab.witness, master):
        lab.layouts.reload(node, added)
    # then the address waits for the old node,
    wait_until("the address waits for the standby", lambda: pending(master) == {VIP: [standby.name]})
    hold_for(
        1,
        "the address is not claimed",
        lambda: not master.journal("call-started", since=since) and not in_kernel(master, VIP),
    )
    # and is served when that is upgraded too.
    replace_program(lab, standby, current, added)
    is_served(lab, "web", VIP)
    # The rollback keeps it, and the clients of the other addresses have noticed nothing.
    for node in (lab.witness, standby, master):
        replace_program(lab, node, previous)
    lab.harmless_from_now()
    is_served(lab, "web", VIP)
    return f"6 daemons replaced, {nothing_lost(lab, master, since)}"


if PREVIOUS:
    scenario(
        "upgrade", "from the previous release and back: nothing is lost, and a new address waits for the last old node",
        groups=(EC2,), timing={"on_stop": "hold", "probation": "1s"}, cloud={"propagation_delay": None},
    )(upgrade_and_rollback)  # fmt: skip

"""Announced VIPs under load: a busy firewall, and many VIPs."""

import os
from concurrent.futures import ThreadPoolExecutor

from configuration import FATAL_NGINX, Group
from lab import Lab, demand, hold_for, wait_until
from lan import ANNOUNCED, VIP, Wire
from records import now
from scenarios import scenario

FULL_GROUPS = tuple(
    Group(name=f"web{subnet}", addresses=tuple(f"10.50.{subnet}.{host}" for host in range(1, 251)), announced=True)
    for subnet in range(1, 5)
)
BLOCKED = ",".join(f"{11 + (number >> 15)}.{number >> 7 & 255}.{number % 128 * 2}.0/24" for number in range(50_000))
BLOCKLIST = f"table ip blocklist {{ set blocked {{ type ipv4_addr; flags interval; elements = {{ {BLOCKED} }}; }}; }}\ndelete table ip blocklist\n"


@scenario(
    "announced",
    "switchovers while blocklists lock nftables: heartbeats continue, and one node answers",
    groups=ANNOUNCED,
    limits={"moves_per_hour": 1000},
    heartbeat_ms=300,
    misses=10,
    alone=True,
)
def locked_firewall(lab: Lab) -> str:
    master, standby = lab.start()
    lab.users.stop()
    file = lab.directory / "blocklist.nft"
    file.write_text(BLOCKLIST)
    wire, since, moves = Wire(lab), now(), 0
    with ThreadPoolExecutor() as pool:
        loading = pool.submit(master.shell, f"for _ in 1 2 3 4 5 6; do nft -f {file}; done")
        while not loading.done():
            wait_until(
                "the switchover succeeds", lambda to=standby: to.command("switchover", "--to", to.name).returncode == 0
            )
            master, standby, moves = standby, master, moves + 1
        loading.result()
    turns = wire.end()
    demand(len(turns) <= moves + 1, f"two nodes answered alternately: {turns}")
    demand(not lab.witness.journal("peer-down", since=since), "heartbeats were interrupted")
    lab.expect(moves={"web": [moves, moves]})
    return f"{moves} switchovers"


@scenario(
    "announced",
    "1,000 VIPs start without a lost lease or a thread for each",
    groups=ANNOUNCED + FULL_GROUPS,
    checks=(FATAL_NGINX,),
    alone=True,
)
def many_vips(lab: Lab) -> None:
    subnets = {node: f"10.50.0.{number}/16 dev eth0" for number, node in enumerate(lab.balancers, 1)}
    for node, subnet in subnets.items():
        node.shell(f"ip address add {subnet}")
    try:
        # Two healthy load balancers could divide the groups, because each examines one address after another.
        master, standby = lab.balancers
        standby.daemon.start()
        master.start()
        lab.witness.start()
        wait_until("every group has a master", lambda: len(master.elections_won()) >= len(lab.settings.groups))
        standby.start()
        lab.healthy()

        lab.users.start(VIP)
        lab.users.served_by(master, target=VIP)
        wait_until("the interface has every VIP", lambda: master.shell("ip -o address").count("inet 10.50.") > 1000)
        hold_for(
            2, "the daemon has few threads", lambda: len(os.listdir(f"/proc/{master.daemon.process.pid}/task")) <= 32
        )
        demand(
            sum(len(node.elections_won()) for node in lab.balancers) == len(lab.settings.groups),
            "the first master lost a lease",
        )
        lab.expect(moves={group.name: [0, 0] for group in lab.settings.groups})
        lab.users.stop()
    finally:
        for node in subnets:
            node.daemon.kill()
            node.shell("ip address flush dev eth0 to 10.50.0.0/16")

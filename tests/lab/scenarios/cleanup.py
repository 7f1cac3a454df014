"""`vipward cleanup`, and service from a single surviving node."""

import subprocess
from pathlib import Path

from configuration import Group
from host import CLEAN, Host
from lab import QUIET_SECONDS, Lab, demand, hold_for, wait_until
from lan import ANNOUNCED, VIP, announce, shown
from records import now
from scenarios import scenario, seamless

FOREIGN_TABLE = "inet not_vipward"


def cleanup(node: Host, config: Path | None = None, socket: Path | None = None) -> subprocess.CompletedProcess[str]:
    options = ["--all", "--config", config or node.config, "--socket", socket or node.socket]
    command = ["ip", "netns", "exec", node.name, node.binary, "cleanup", *options]
    return subprocess.run(command, capture_output=True, text=True, timeout=60, check=False, env=CLEAN)


def kernel_state(node: Host) -> str:
    return node.shell("ip -br address && ip rule && ip route show table all && nft list tables")


def cleans_up_after_a_crash(lab: Lab, start, valid_config: bool = True) -> None:
    """Kills the master, and requires that `cleanup --all` restores its kernel to the state before the first start."""
    broken = lab.directory / "broken.toml"
    broken.write_text("cluster = ", encoding="ascii")
    original = {}
    try:
        for node in lab.balancers:
            demand(cleanup(node).returncode == 0, f"{node} has leftovers of an earlier scenario")
            node.shell(f"nft add table {FOREIGN_TABLE}")
            original[node] = kernel_state(node)
        master, standby = start(lab)
        serving = kernel_state(master)
        demand(serving != original[master], "the master has not changed its kernel")
        # The command detects the daemon even if it has neither a configuration nor the socket.
        for refused in (cleanup(master), cleanup(master, broken, lab.directory / "missing.sock")):
            demand(refused.returncode == 1, f"cleanup was not refused while the daemon was running: {refused}")
        demand(kernel_state(master) == serving, "a refused cleanup changed the kernel")
        since = now()
        master.die()
        lab.moved(to=standby, since=since, changes=None)
        for _ in range(2):
            done = cleanup(master, None if valid_config else broken)
            demand(done.returncode == 0, f"cleanup failed: {done}")
            left = kernel_state(master)
            demand(left == original[master], f"the kernel had\n{original[master]}\nand now has\n{left}")
    finally:
        for node in original:
            node.shell(f"nft delete table {FOREIGN_TABLE}")


@scenario("cleanup", "cleanup removes an announced VIP and its fence without a valid configuration", groups=ANNOUNCED)
def announced_vip(lab: Lab) -> None:
    cleans_up_after_a_crash(lab, Lab.start, valid_config=False)


@scenario("cleanup", "cleanup removes a secondary address", groups=(Group("web", addresses=("10.0.1.50",)),))
def secondary_address(lab: Lab) -> None:
    cleans_up_after_a_crash(lab, Lab.start)


@scenario("cleanup", "cleanup removes the tunnel, routes and rules of the bridge", **seamless.SETTINGS)
def draining(lab: Lab) -> None:
    cleans_up_after_a_crash(lab, seamless.start)


@scenario(
    "cleanup", "stopping all nodes, the master last, leaves neither an announced VIP nor its fence", groups=ANNOUNCED
)
def stop_all(lab: Lab) -> None:
    master, standby = lab.start()
    for node in (standby, lab.witness, master):
        demand(node.stop() == 0, f"{node} did not stop cleanly")
    for node in lab.balancers:
        demand(VIP not in shown(node), f"{node} still has the VIP")
        demand("vipward" not in node.shell("nft list tables"), f"{node} still has vipward's nftables tables")
    lab.expect(moves={"web": [0, 1]}, converges=False)


@scenario("cleanup", "a single surviving node serves an announced VIP as the runbook describes", groups=ANNOUNCED)
def single_survivor(lab: Lab) -> None:
    # Given that the witness and the master are lost,
    master, survivor = lab.start()
    lab.witness.die()
    master.die()
    wait_until("the survivor reports the lost quorum", lambda: "no-majority" in survivor.alarms())
    # when the operator follows "Only one node survives" in docs/runbook.md,
    demand(survivor.stop() == 0, "the daemon did not stop cleanly")
    demand("vipward" not in survivor.shell("nft list tables"), "a clean stop left nftables tables")
    survivor.shell(f"ip address add {VIP}/32 dev eth0")
    announce(survivor.name)
    # then clients are served. Neither cleanup nor a daemon without quorum removes the operator's address.
    lab.users.served_by(survivor)
    demand(
        cleanup(survivor).returncode == 0 and VIP in shown(survivor),
        "cleanup removed an address that vipward did not add",
    )
    survivor.start()
    wait_until("the restarted daemon reports the lost quorum", lambda: "no-majority" in survivor.alarms())
    hold_for(QUIET_SECONDS, "the survivor keeps the VIP", lambda: VIP in shown(survivor))
    lab.users.served_by(survivor)
    # When the other nodes return, the cluster takes the VIP over.
    lab.witness.start()
    master.start()
    elected, standby = lab.healthy()
    wait_until("only the master has the VIP", lambda: VIP in shown(elected) and VIP not in shown(standby))
    lab.users.served_by(elected)
    lab.users.settled()
    lab.expect(moves={"web": [0, 1]})

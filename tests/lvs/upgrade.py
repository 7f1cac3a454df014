"""Directors that the previous release's `init` has configured are upgraded as in docs/upgrading.md.

No node may page, and `vipward.toml` needs no edit. Clients may lose only what one planned move loses.
"""

import os

from cluster import BINARY
from director import wait_for_sync
from full_nat import FirstCommand, both_ports_are_served
from paused_downloads import PausedDownloads
from recipes import Firewalled, downloads_survive_a_switchover, scenario, the_vip_is_switched_over
from vpc import VOTERS
from waiting import demand, wait_until


def install(machine, binary):
    machine.binary = machine.daemon.command[0] = binary


def of_previous_release(layout):
    def create(directory):
        previous = os.environ.get("VIPWARD_PREVIOUS")
        demand(previous, "VIPWARD_PREVIOUS must name the binary that tests/runner/previous-release prints")

        cluster = layout(directory)
        cluster.init_binary = previous
        for machine in cluster.machines.values():
            install(machine, previous)
        return cluster

    return create


def pages(cluster):
    return [alarm for alarm in cluster.journal("alarm-raised") if alarm["severity"] == "page"]


def upgrade(cluster, name):
    machine, earlier_pages = cluster[name], pages(cluster)
    previous = machine.status()["version"]

    machine.daemon.stop()
    install(machine, BINARY)
    machine.start()
    wait_until(f"{name} responds", machine.status)
    cluster.operate(name, "wait")

    demand(machine.status()["version"] != previous, f"{name} still runs {previous}")
    cluster.wait_served(cluster.servers)
    demand(pages(cluster) == earlier_pages, f"a node has paged: {pages(cluster)}")


def downloads_survive_the_upgrade_of_the_other_nodes(cluster):
    term = cluster["witness"].group()["term"]
    with PausedDownloads(cluster) as downloads:
        for name in ("witness", cluster.standby()):
            upgrade(cluster, name)
        downloads.finish()
    cluster.require_no_election(1, term)


def downloads_survive_the_upgrade_of_the_master(cluster):
    with PausedDownloads(cluster) as downloads:
        cluster.require_served(cluster.servers)
        wait_for_sync(cluster.standby(), downloads)
        upgrade(cluster, cluster.master())
        downloads.finish()


def the_master_is_upgraded_with_one_move(cluster):
    master, standby = cluster.master(), cluster.standby()
    earlier_wins = len(cluster[standby].elections_won()), len(cluster[master].elections_won())
    upgrade(cluster, master)

    wins = len(cluster[standby].elections_won()) - 1, len(cluster[master].elections_won())
    demand(wins == earlier_wins, f"the upgrade did not cause exactly one move, to {standby}")


def no_node_has_a_new_warning(cluster):
    for name in VOTERS:
        # EC2 has no dry run for moving a secondary IP, so every release reports that permission as unproven.
        warnings = [it for it in cluster[name].status()["warnings"] if it["name"] != "permission-unproven"]
        demand(not warnings, f"{name} warns: {warnings}")


TESTS = {
    "upgrade: NAT with sync loses no connection": scenario(
        of_previous_release(Firewalled),
        downloads_survive_the_upgrade_of_the_other_nodes,
        downloads_survive_the_upgrade_of_the_master,
        no_node_has_a_new_warning,
        downloads_survive_a_switchover,
    ),
    "upgrade: full NAT moves once": scenario(
        of_previous_release(FirstCommand),
        downloads_survive_the_upgrade_of_the_other_nodes,
        the_master_is_upgraded_with_one_move,
        both_ports_are_served,
        no_node_has_a_new_warning,
        the_vip_is_switched_over,
    ),
}

"""The consistency check and `sync` in a cluster of two releases. `tests/run lab-upgrade` runs these scenarios."""

import subprocess
import time
from pathlib import Path

from lab import demand
from records import now
from scenarios import consistency, scenario
from scenarios.addresses import PREVIOUS, replace_program
from scenarios.consistency_rollout import quarantined


def start_as(node, program):
    """Keeps the daemon stopped for longer than `restart_grace`, so that the node must pass the check again."""
    time.sleep(consistency.AWAY_SECONDS)
    node.daemon.command[0] = program
    node.start()


def deploy(lab, old_text, new_text):
    master, standby = lab.healthy()
    for node in (standby, master):
        node.files.edit(old_text, new_text)

    standby.reload_nginx()
    consistency.leads_with_its_files(master)
    for node in (standby, master):
        consistency.cleared(node, "config-drift", "config-unapplied")


def upgrade_with_consistency_check(lab):
    # Given a cluster of the previous release, with a change in its history,
    previous, current = Path(PREVIOUS).resolve(), lab.world.binary
    for node in lab:
        node.daemon.command[0] = previous
    lab.start()
    since = now()
    deploy(lab, consistency.OLD, consistency.NEW)

    # when the nodes are upgraded and rolled back in the documented order, then none is quarantined.
    for program in (current, previous):
        master, standby = lab.healthy()
        for node in (lab.witness, standby, master):
            node.stop()
            start_as(node, program)
            lab.healthy()
    demand(not quarantined(lab, since), f"these nodes were quarantined: {quarantined(lab, since)}")

    # When a node misses a change during its upgrade, then it is quarantined until it has loaded that change.
    master, standby = lab.healthy()
    standby.stop()
    master.files.edit(consistency.NEW, consistency.OLD)
    consistency.leads_with_its_files(master)
    start_as(standby, current)
    consistency.becomes(standby, "quarantined")

    standby.files.edit(consistency.NEW, consistency.OLD)
    standby.reload_nginx()
    consistency.becomes(standby, "ready")
    lab.harmless_from_now()
    lab.expect(moves={"web": [2, 2]}, master={"web": master.name})


def sync_in_mixed_pairs(lab):
    previous, current = Path(PREVIOUS).resolve(), lab.world.binary
    master, standby = lab.start()

    for limit, of_master, of_standby in ((61, current, previous), (62, previous, current)):
        # Given load balancers of different releases, when the master gets a new setting,
        replace_program(lab, standby, of_standby)
        replace_program(lab, master, of_master)
        setting = f"moves_per_hour = {limit}"
        master.config.write_text(master.config.read_text().replace(f"moves_per_hour = {limit - 1}", setting))
        demand(master.command("reload").returncode == 0, f"{master} has refused the setting")

        # then the standby copies it.
        command = [of_standby, "sync", "--yes", "--config", standby.config, "--socket", standby.socket]
        done = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
        demand(done.returncode == 0 and setting in standby.config.read_text(), f"the sync has failed: {done}")

    lab.expect(lost_requests_allowed=0)
    lab.stays_with(master)


if PREVIOUS:
    scenario(
        "upgrade",
        "from the previous release: `sync` works in both mixed pairs",
        timing={"on_stop": "hold", "probation": "1s"},
        limits={"moves_per_hour": 60},
    )(sync_in_mixed_pairs)

    title = "from the previous release with a consistency check: only a missed change is quarantined"
    scenario("upgrade", title, **consistency.GATE)(upgrade_with_consistency_check)

#!/usr/bin/env python3
"""A cluster that the previous release's `init` has created is upgraded under traffic, as in docs/upgrading.md.

No request may fail, no node may page, and `vipward.toml` needs no edit. Requires root, and VIPWARD_PREVIOUS.
"""

import contextlib
import json
import os
import shutil
import sys
import time
from pathlib import Path
from typing import Any

sys.path.append(str(Path(__file__).resolve().parents[1]))
from cloud_site import CloudSite, run_cases  # noqa: E402
from harness.catalogue import backend, image, sensitive  # noqa: E402
from harness.cluster import BALANCERS  # noqa: E402
from harness.site import Machine  # noqa: E402
from harness.waiting import require, wait  # noqa: E402
from visitors import visiting  # noqa: E402

LAYOUTS = {"one-vip": ["10.0.1.50"], "two-vips": ["10.0.1.50", "10.0.1.51"]}
CASES = ["nginx+one-vip", "nginx+two-vips", "haproxy+one-vip", "haproxy+two-vips"]
PREVIOUS, CURRENT = "usr/bin/vipward-previous", "usr/bin/vipward-current"
# Longer than any alarm of a healthy cluster would need to page.
OBSERVATION_SECONDS = 45


def install_site(balancer: str, machine: Machine) -> None:
    if balancer == "haproxy":
        sensitive.write_haproxy(machine, [f"{backend.ADDRESS} check"], ["bind :80"])
    else:
        directives = ["listen 80;", "location / { proxy_pass http://application; }"]
        sensitive.write_nginx(machine, [backend.ADDRESS], directives)
    machine.chroot("systemctl", "enable", balancer)


def add_programs(layer: Path) -> None:
    shutil.copy(os.environ["VIPWARD_PREVIOUS"], layer / PREVIOUS)
    os.link(layer / image.PROGRAM, layer / CURRENT)


def start_previous_release(site: CloudSite) -> None:
    for machine in site.machines.values():
        machine.chroot("install", f"/{PREVIOUS}", f"/{image.PROGRAM}")

    site.boot(lambda machine: install_site(site.balancer, machine))
    site.initialize("--seamless --probe")
    site.start(site.first.shell("vipward init --print-token"))

    wait("each VIP to have a master", lambda: all(map(site.cloud.owner, site.vips)), 150)
    site.require_clearance()
    wait("each VIP to be served", lambda: all(map(sensitive.gets_page, site.vips)))


def pages(site: CloudSite) -> list[dict[str, Any]]:
    logs = [machine.shell("vipward events --json") for machine in site.machines.values()]
    events = [json.loads(line) for log in logs for line in log.splitlines()]
    return [event for event in events if event["event"] == "alarm-raised" and event["severity"] == "page"]


def version(machine: Machine) -> str:
    return str(json.loads(machine.inside("vipward", "status", "--json"))["version"])


def upgrade(machine: Machine) -> None:
    previous = version(machine)
    machine.shell(f"install /{CURRENT} /{image.PROGRAM} && systemctl restart vipward")
    machine.shell("vipward wait --timeout 90s")
    require(version(machine) != previous, f"{machine.name} still runs {previous}")


def run_case(name: str, layer: Path) -> None:
    balancer, layout = name.split("+")
    site = CloudSite(balancer, LAYOUTS[layout], layer)

    with site.running(), contextlib.ExitStack() as traffic:
        start_previous_release(site)
        earlier_pages, master = pages(site), site.cloud.owner(site.vip)
        clients = [
            traffic.enter_context(visiting(vip, 2, keep_alive=keep_alive))
            for vip in site.vips
            for keep_alive in (True, False)
        ]

        for machine in sorted(site.machines.values(), key=lambda machine: machine.name == master):
            upgrade(machine)
        time.sleep(OBSERVATION_SECONDS)

        failures = [sum(not visit.is_served for visit in visits) for visits in clients]
        require(all(clients) and not any(failures), f"failed requests of keep-alive and new clients: {failures}")
        require(pages(site) == earlier_pages, f"a node has paged: {pages(site)}")
        site.require_ok()
        for node in BALANCERS:
            warnings = json.loads(site.machines[node].inside("vipward", "status", "--json"))["warnings"]
            # EC2 has no dry run for moving a secondary IP, so every release reports that permission as unproven.
            new = [warning for warning in warnings if warning["name"] != "permission-unproven"]
            require(not new, f"{node} warns: {new}")


if __name__ == "__main__":
    sys.exit(run_cases(CASES, run_case, __doc__, extend_layer=add_programs))

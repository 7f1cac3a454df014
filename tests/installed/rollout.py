#!/usr/bin/env python3
"""Runs config/rollout.yml with real Ansible over SSH, against containers with systemd, while a client sends requests.

    tests/installed/rollout.py    requires package/build, ansible-playbook, ssh and the prerequisites of package/test

The last line is "N passed, N failed, 0 skipped".
"""

import json
import math
import re
import subprocess
import sys
import tempfile
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from cluster import BALANCERS, CONFIG, NODES, Cluster, find_package
from harness.commands import REPOSITORY, run
from harness.containers import prepare_debian
from harness.runner import judged, summarize
from harness.waiting import require, wait

SITE = "/etc/nginx/sites-available/default"
# The fatal check requests /index.html, which needs no backend.
WORKING_SITE = """server { listen 80; root /var/www/html; location = / { proxy_pass http://127.0.0.1:8080; } }
server { listen 127.0.0.1:8080; root /var/www/html; }
"""
WRONG_PORT = WORKING_SITE.replace("8080", "8008", 1)
MISSING_PAGE = WORKING_SITE.replace("8080", "8080/missing", 1)
MAINTENANCE_PAGE = WORKING_SITE.replace("proxy_pass http://127.0.0.1:8080", "return 503")


class Operator:
    """Runs the playbook from the client's machine."""

    def __init__(self, cluster: Cluster, directory: Path) -> None:
        self.cluster, self.directory = cluster, directory
        key = directory / "key"
        run("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", key)
        for name in NODES:
            cluster.shell(
                name, f"mkdir -p /root/.ssh; echo '{key.with_suffix('.pub').read_text()}' >/root/.ssh/authorized_keys"
            )
        hosts = "".join(f"{name} ansible_host={ip} ansible_ssh_private_key_file={key}\n" for name, ip in NODES.items())
        self.inventory = self.write("inventory", f"[vipward]\n{hosts}")

    def write(self, name: str, text: str) -> str:
        (self.directory / name).write_text(text)
        return str(self.directory / name)

    def roll_out(self, variables: dict[str, object], *, succeeds: bool, may_lose: float = 0) -> list[str]:
        """Returns the nodes that the playbook has reached, in order."""
        options = f"-o UserKnownHostsFile={self.directory}/hosts -o StrictHostKeyChecking=accept-new -o ControlMaster=auto -o ControlPersist=10"
        command = [
            "ip",
            "netns",
            "exec",
            self.cluster.space,
            "env",
            f"ANSIBLE_SSH_ARGS={options}",
            "ANSIBLE_PIPELINING=1",
            "LC_ALL=C.UTF-8",
        ]
        command += ["ansible-playbook", "-i", self.inventory, "-e", json.dumps({"wait_timeout": "15s", **variables})]
        command += [str(REPOSITORY / "config/rollout.yml")]
        answers = []
        with ThreadPoolExecutor() as pool:
            playbook = pool.submit(
                subprocess.run, command, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=600
            )
            while not playbook.done():
                answers.append(self.cluster.server())
        done = playbook.result()
        require(
            (done.returncode == 0) == succeeds,
            f"the playbook exited with {done.returncode}:\n{done.stdout}{done.stderr}",
        )
        lost = sum(answer not in BALANCERS for answer in answers)
        print(f"   {lost} of {len(answers)} requests were lost")
        require(lost <= may_lose, f"{lost} requests were lost")
        return re.findall(r"TASK \[Save the files\] \**\nok: \[(.+)\]", done.stdout)


def working_site(operator: Operator) -> None:
    master, standby = operator.cluster.settle()
    order = operator.roll_out({"balancer_files": {SITE: operator.write("site", WORKING_SITE)}}, succeeds=True)
    require(order == [standby, "witness", master], f"the order was {order}")
    for name in BALANCERS:
        require(operator.cluster.shell(name, f"cat {SITE}") == WORKING_SITE, f"{name} lacks the new site")
    require(operator.cluster.settle() == (master, standby), "the VIP moved")


def broken_site(operator: Operator, text: str) -> None:
    master, standby = operator.cluster.settle()
    before = operator.cluster.shell(standby, f"cat {SITE}")
    order = operator.roll_out({"balancer_files": {SITE: operator.write("site", text)}}, succeeds=False)
    require(order == [standby], f"the playbook reached {order}")
    require(operator.cluster.shell(standby, f"cat {SITE}") == before, "the standby's site was not restored")
    require(operator.cluster.settle() == (master, standby), "the VIP moved")


def roll_out_during_outage(operator: Operator, text: str, *, succeeds: bool, **variables: str) -> list[str]:
    files = {SITE: operator.write("site", text)}
    return operator.roll_out({"balancer_files": files, **variables}, succeeds=succeeds, may_lose=math.inf)


def maintenance_page(operator: Operator) -> None:
    roles = operator.cluster.settle()
    roll_out_during_outage(operator, MAINTENANCE_PAGE, succeeds=True, wait_options="--allow-errors")
    wait("the alarm", lambda: operator.cluster.status("witness")["verdict"]["level"] == "down")

    roll_out_during_outage(operator, WORKING_SITE, succeeds=True, wait_options="--allow-errors")
    require(operator.cluster.settle() == roles, "the VIP moved")


def correction(operator: Operator) -> None:
    cluster = operator.cluster
    master, standby = cluster.settle()
    for name in (standby, master):
        cluster.shell(name, f"printf '{WRONG_PORT}' >{SITE}; systemctl reload nginx")

    order = roll_out_during_outage(operator, WORKING_SITE, succeeds=False)
    require(not order, f"an ordinary rollout reached {order}")

    order = roll_out_during_outage(operator, WRONG_PORT.replace("8008", "8800"), succeeds=False, correction="true")
    require(order == [standby], f"a wrong correction reached {order}")
    require(cluster.shell(standby, f"cat {SITE}") == WRONG_PORT, "the standby's site was not restored")

    roll_out_during_outage(operator, WORKING_SITE, succeeds=True, correction="true")
    cluster.settle()


def own_configuration(operator: Operator) -> None:
    master, standby = operator.cluster.settle()
    text = operator.cluster.shell(master, f"cat {CONFIG}").replace('probation = "1s"', 'probation = "2s"')
    order = operator.roll_out({"vipward_config": operator.write("vipward.toml", text + "[mistake]\n")}, succeeds=False)
    require(order == [standby], f"the invalid file reached {order}")
    operator.roll_out({"vipward_config": operator.write("vipward.toml", text)}, succeeds=True)
    for name in NODES:
        require(operator.cluster.shell(name, f"cat {CONFIG}") == text, f"{name} lacks the new file")
    require(operator.cluster.settle() == (master, standby), "the VIP moved")


def newer_package(operator: Operator) -> None:
    cluster, unpacked, package = operator.cluster, operator.directory / "unpacked", operator.directory / "newer.deb"
    run("dpkg-deb", "-R", find_package(), unpacked)
    run("sed", "-i", "s/^Version: .*/&+1/", unpacked / "DEBIAN/control")
    run("dpkg-deb", "-Znone", "-b", unpacked, package)
    master, standby = cluster.settle()
    boots = {name: cluster.status(name)["boot"] for name in NODES}
    # The master switches over. An announced VIP has no bridge, so that resets the one connection that the client may have open.
    operator.roll_out({"vipward_package": str(package)}, succeeds=True, may_lose=1)
    require(all(cluster.status(name)["boot"] != boots[name] for name in NODES), "a daemon was not restarted")
    require(cluster.settle() == (standby, master), "the master did not switch over exactly once")
    events = [
        json.loads(line) for line in cluster.shell(master, "vipward events --all --json --since 10m").splitlines()
    ]
    since = max(event["at"] for event in events if event["event"] == "reloaded")
    pages = [
        event
        for event in events
        if event["event"] == "alarm-raised" and event["severity"] == "page" and event["at"] > since
    ]
    require(not pages, f"the upgrade paged: {pages}")


TESTS: dict[str, Callable[[Operator], None]] = {
    "a working site reaches every load balancer, the master last": working_site,
    "a site that answers 502 stops at the standby": lambda operator: broken_site(
        operator, "server { listen 80; return 502; }\n"
    ),
    "a wrong backend port stops at the standby": lambda operator: broken_site(operator, WRONG_PORT),
    "a page that only the VIP still serves stops at the standby": lambda operator: broken_site(operator, MISSING_PAGE),
    "an intended maintenance page is rolled out and removed": maintenance_page,
    "a broken cluster accepts a correction, but only one that works": correction,
    "a site with a syntax error stops at the standby": lambda operator: broken_site(operator, "mistake;\n"),
    "vipward.toml is rolled out, unless it is invalid": own_configuration,
    "a package is upgraded without a page": newer_package,
}


def main() -> int:
    prepare_debian()
    with tempfile.TemporaryDirectory(prefix="vipward-rollout-") as directory:
        cluster = Cluster("rollout", directory)
        try:
            cluster.install("openssh-server", "python3-apt")
            options = f"--witness {NODES['witness']} --probe --health-url http://127.0.0.1/index.html"
            cluster.start(cluster.initialize(options))
            operator = Operator(cluster, Path(directory))
            for name, test in TESTS.items():
                try:
                    test(operator)
                    judged(name)
                except RuntimeError as error:
                    judged(name, str(error))
        finally:
            cluster.remove()
    return summarize()


if __name__ == "__main__":
    sys.exit(main())

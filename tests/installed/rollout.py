#!/usr/bin/env python3
"""Runs config/rollout.yml with real Ansible over SSH, against containers with systemd, while a client sends requests.

    tests/installed/rollout.py    requires package/build, ansible-playbook, ssh and the prerequisites of package/test

The last line is "N passed, N failed, 0 skipped".
"""

import contextlib
import http.client
import json
import math
import os
import re
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Mapping
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from cluster import NODES, VIP, Cluster
from harness.cluster import BALANCERS, CONFIG
from harness.commands import REPOSITORY, run
from harness.containers import prepare_debian
from harness.control_node import ControlNode
from harness.network import inside
from harness.packages import repackage
from harness.runner import judged, summarize
from harness.waiting import require, wait

PLAYBOOK = str(REPOSITORY / "config/rollout.yml")
SITE = "/etc/nginx/sites-available/default"
# The fatal check requests /index.html, which needs no backend.
WORKING_SITE = """server { listen 80; root /var/www/html; location = / { proxy_pass http://127.0.0.1:8080; } }
server { listen 127.0.0.1:8080; root /var/www/html; }
"""
WRONG_PORT = WORKING_SITE.replace("8080", "8008", 1)
MISSING_PAGE = WORKING_SITE.replace("8080", "8080/missing", 1)
MAINTENANCE_PAGE = WORKING_SITE.replace("proxy_pass http://127.0.0.1:8080", "return 503")


def request(space: str, vip: str) -> str:
    """The page, or the error. The timeout is shorter than TCP's first retransmission, so a dropped SYN is an error."""
    with inside(space), contextlib.closing(http.client.HTTPConnection(vip, timeout=0.95)) as connection:
        try:
            connection.request("GET", "/")
            return connection.getresponse().read().decode()
        except (OSError, http.client.HTTPException) as error:
            return repr(error)


class Operator(ControlNode):
    """Runs Ansible from the client's machine."""

    def __init__(self, cluster: Cluster, directory: Path, vip: str = VIP) -> None:
        super().__init__(directory)
        self.cluster, self.vip = cluster, vip
        self.manage(cluster.machines, NODES)

    def command(self, playbook: str, variables: Mapping[str, object], *arguments: str) -> list[str]:
        prefix = ["ip", "netns", "exec", self.cluster.space, *self.playbook_command()]
        return [*prefix, "-e", json.dumps(variables), *arguments, playbook]

    def roll_out(self, variables: dict[str, object], *, succeeds: bool, may_lose: float = 0) -> list[str]:
        """Returns the nodes that the playbook has reached, in order."""
        output = self.play(PLAYBOOK, {"wait_timeout": "15s", **variables}, succeeds=succeeds, may_lose=may_lose)
        return re.findall(r"TASK \[Save the files\] \**\nok: \[(.+)\]", output)

    def play(
        self,
        playbook: str,
        variables: Mapping[str, object],
        *arguments: str,
        succeeds: bool = True,
        may_lose: float = 0,
    ) -> str:
        """Runs a playbook while a client sends requests, and returns its output."""
        command = self.command(playbook, variables, *arguments)
        answers = []
        with ThreadPoolExecutor() as pool:
            running = pool.submit(
                subprocess.run, command, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=600
            )
            while not running.done():
                answers.append(request(self.cluster.space, self.vip))
                time.sleep(0.03)
        done = running.result()
        require(
            (done.returncode == 0) == succeeds,
            f"the playbook exited with {done.returncode}:\n{done.stdout}{done.stderr}",
        )
        lost = sum(answer not in BALANCERS for answer in answers)
        print(f"   {lost} of {len(answers)} requests were lost")
        require(lost <= may_lose, f"{lost} requests were lost: {set(answers) - set(BALANCERS)}")
        return done.stdout + done.stderr

    def build_newer_package(self) -> str:
        return str(repackage(self.directory / "newer.deb", "+1"))

    def snapshot(self) -> list[str]:
        """The files, processes and reloads of each node."""
        script = """set +e
            find /etc/vipward /etc/nginx /etc/systemd/system -type f -exec sha256sum {} + | sort
            ls -d /var/cache/*.deb /var/cache/*.rpm /var/cache/vipward-inspection.*
            dpkg-query --show vipward
            systemctl show --property MainPID vipward
            pgrep nginx
            vipward events --json --since 1h | grep '"reloaded"'
            true"""
        return [self.cluster.shell(name, script) for name in NODES]


def changed_nodes(output: str) -> set[str]:
    return set(re.findall(r"^(\S+) +: ok=\d+ +changed=[1-9]", output, re.M))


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


def no_change(operator: Operator) -> None:
    before = operator.snapshot()
    site, configuration = (operator.cluster.shell("lb-a", f"cat {path}") for path in (SITE, CONFIG))
    variables = {
        "balancer_files": {SITE: operator.write("site", site)},
        "vipward_config": operator.write("vipward.toml", configuration),
    }
    output = operator.play(PLAYBOOK, variables)
    require(not changed_nodes(output) and operator.snapshot() == before, f"the same files changed a node:\n{output}")

    operator.write("site", WRONG_PORT)
    output = operator.play(PLAYBOOK, variables | {"vipward_package": operator.build_newer_package()}, "--check")
    require(changed_nodes(output) == set(NODES), f"--check did not report the changes:\n{output}")
    require(operator.snapshot() == before, "--check changed a node")


def file_modes(operator: Operator) -> None:
    source_modes = {"new": 0o600, "public": 0o666, "existing": 0o644, "link": 0o600, "vaulted": 0o644}
    files = {}
    for name, mode in source_modes.items():
        files[f"/etc/nginx/{name}.key"] = operator.write(name, "secret")
        (operator.directory / name).chmod(mode)
    password = f"--vault-password-file={operator.write('password', 'test')}"
    run("env", "LC_ALL=C.UTF-8", "ansible-vault", "encrypt", password, operator.directory / "vaulted")
    (operator.directory / "vaulted").chmod(source_modes["vaulted"])

    for name in BALANCERS:
        operator.cluster.shell(name, "install -m 640 /dev/null existing.key; ln -s existing.key link.key")
    operator.play(PLAYBOOK, {"balancer_files": files}, password)

    for name in BALANCERS:
        modes = operator.cluster.shell(name, f"stat -c %a {' '.join(files)}").split()
        require(modes == ["600", "664", "640", "600", "600"], f"{name} has {dict(zip(files, modes))}")


def interrupt(operator: Operator, standby: str, files: dict[str, str]) -> None:
    """Kills a rollout between the standby's copy and its reload."""
    flag = operator.cluster.machines[standby].root / "srv/copied"
    pause = "touch /srv/copied; while [ -e /srv/copied ]; do sleep 0.1; done; false"
    command = operator.command(PLAYBOOK, {"balancer_files": files, "balancer_test": pause})
    null = subprocess.DEVNULL
    with subprocess.Popen(command, stdin=null, stdout=null, stderr=null, start_new_session=True) as playbook:
        try:
            wait("the copy", flag.exists, 120)
        finally:
            os.killpg(playbook.pid, signal.SIGKILL)
    flag.unlink()


def interrupted_reload(operator: Operator, path: str, text: str) -> None:
    _, standby = operator.cluster.settle()
    workers = set(operator.cluster.shell(standby, "pgrep nginx").split())
    files = {path: operator.write("interrupted", text)}
    interrupt(operator, standby, files)

    operator.roll_out({"balancer_files": files}, succeeds=True)
    require(set(operator.cluster.shell(standby, "pgrep nginx").split()) - workers, "nginx was not reloaded")


def interrupted_mistake(operator: Operator, manual_fix: str = "") -> None:
    _, standby = operator.cluster.settle()
    before = operator.cluster.shell(standby, f"cat {SITE}")
    files = {SITE: operator.write("site", "mistake;\n")}
    interrupt(operator, standby, files)
    if manual_fix:
        for name in BALANCERS:
            operator.cluster.shell(name, f"printf '{manual_fix}' >{SITE}; systemctl reload nginx")

    operator.roll_out({"balancer_files": files}, succeeds=False)
    restored = operator.cluster.shell(standby, f"cat {SITE}")
    require(restored == (manual_fix or before), "the last working site was not restored")


def newer_package(operator: Operator) -> None:
    cluster, package = operator.cluster, operator.build_newer_package()
    master, standby = cluster.settle()
    boots = {name: cluster.status(name)["boot"] for name in NODES}
    # The master switches over. An announced VIP has no bridge, so that resets the one connection that the client may have open.
    operator.roll_out({"vipward_package": package}, succeeds=True, may_lose=1)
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
    "no file becomes more readable than its source or its predecessor": file_modes,
    "a second run loads a certificate after an interruption": lambda operator: interrupted_reload(
        operator, "/etc/nginx/shop.crt", "renewed"
    ),
    "a second run loads a compared file after an interruption": lambda operator: interrupted_reload(
        operator, SITE, WORKING_SITE + "server { listen 127.0.0.1:8081; }\n"
    ),
    "a second run restores the site from before an interrupted mistake": interrupted_mistake,
    "an interrupted run's backup does not undo a later manual change": lambda operator: interrupted_mistake(
        operator, WORKING_SITE.replace("8080", "8082")
    ),
    "vipward.toml is rolled out, unless it is invalid": own_configuration,
    "unchanged files and --check reload nothing": no_change,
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

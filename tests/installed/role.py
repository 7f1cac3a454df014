#!/usr/bin/env python3
"""Runs the playbook in docs/ansible.md against containers with systemd, while a client sends requests.

    tests/installed/role.py    has the prerequisites of rollout.py

The VIPs are `seamless` routes in the simulated cloud, so no request may be lost, even in a switchover.
Each test continues from the previous one. The last line is "N passed, N failed, 0 skipped".
"""

import contextlib
import json
import math
import re
import subprocess
import sys
import tempfile
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from cluster import NODES, PROBATION, Cluster, find_package
from harness.cluster import BALANCERS, with_timing
from harness.commands import REPOSITORY, run
from harness.containers import prepare_debian
from harness.network import fetch, inside, ip
from harness.packages import repackage
from harness.runner import judged, summarize
from harness.waiting import require, wait
from rollout import Operator, changed_nodes, request

ROUTER, EC2_PORT = "10.0.0.1", 4566
FIRST_VIP, ADDED_VIP = "192.168.255.1", "192.168.255.2"
INTERFACES = {"eni-0a": NODES["lb-a"], "eni-0b": NODES["lb-b"]}
ENVIRONMENT = {"AWS_EC2_METADATA_DISABLED": "true", "AWS_ACCESS_KEY_ID": "test", "AWS_SECRET_ACCESS_KEY": "test"}
ADDED_GROUP = f"""
# Ansible must not expand {{{{node}}}}.
[[groups]]
name      = "api"
priority  = {{ lb-a = 200, lb-b = 100 }}
addresses = [{{ kind = "route", destination = "{ADDED_VIP}/32", route_tables = ["rtb-0a"] }}]
seamless  = true
"""
FAILING_CHECK = '\n[[checks]]\nname = "closed"\ntcp = "127.0.0.1:9"\nfatal = true\n'
ADDED_NODE = '\n[[nodes]]\nname = "added"\nrole = "witness"\nlinks = ["10.0.4.10:7400"]\n'
# A mock of an older release, which rejects the installed file and accepts the new one.
OLDER_PROGRAM = '#!/bin/sh\n[ "$*" != check ] && exec /usr/bin/vipward "$@"\n'


class RoutedCluster(Cluster):
    """A cluster whose client reaches the VIPs through the simulated cloud's route table."""

    def boot(self, name: str) -> None:
        self.machines[name].set_environment(ENVIRONMENT)
        mac = "06:76:" + bytes(map(int, NODES[name].split("."))).hex(":")
        ip(f"{self.space}-{name}", f"link set eth0 address {mac}", f"route add default via {ROUTER}")
        super().boot(name)

    def server(self, vip: str = FIRST_VIP) -> str:
        return request(self.space, vip)

    @contextlib.contextmanager
    def cloud(self, program: Path) -> Iterator[None]:
        command = [str(program), "simulated-cloud", f"--listen={ROUTER}:{EC2_PORT}"]
        command += [f"--interface={eni}={eni.replace('eni', 'i')},{address}" for eni, address in INTERFACES.items()]
        command += [f"--route-table=rtb-0a={FIRST_VIP}/32=eni-0a,{ADDED_VIP}/32=eni-0a"]
        with contextlib.ExitStack() as stack:
            with inside(self.space):
                ec2 = stack.enter_context(subprocess.Popen(command, stdout=subprocess.PIPE, text=True))
            stack.callback(ec2.terminate)
            require(ec2.stdout and ROUTER in ec2.stdout.readline(), "the simulated cloud did not start")

            for eni in INTERFACES:
                form = f"Action=ModifyNetworkInterfaceAttribute&NetworkInterfaceId={eni}&SourceDestCheck.Value=false"
                fetch(self.space, ROUTER, EC2_PORT, "/", form)

            stopped = threading.Event()
            following = stack.enter_context(ThreadPoolExecutor()).submit(self.follow_routes, stopped)
            stack.callback(stopped.set)
            yield
        following.result()

    def follow_routes(self, stopped: threading.Event) -> None:
        while not stopped.wait(0.5):
            routes = json.loads(fetch(self.space, ROUTER, EC2_PORT, "/_vipward/routes"))["rtb-0a"]
            ip(self.space, *(f"route replace {vip} via {INTERFACES[eni]}" for vip, eni in routes.items()))


class Deployment:
    """The files on the control node."""

    def __init__(self, cluster: RoutedCluster, directory: Path) -> None:
        self.cluster, self.operator = cluster, Operator(cluster, directory, FIRST_VIP)
        self.variables: dict[str, object] = {"vipward_package": str(find_package().resolve())}
        self.configuration, self.key = directory / "files/vipward.toml", directory / "files/cluster.key"

        cluster.shell(
            "lb-a",
            f"/srv/usr/bin/vipward init --dir /srv/files --nodes i-0a,i-0b --witness {NODES['witness']} --seamless"
            f" --vip route={FIRST_VIP},rtb-0a --region eu-west-1 --endpoint-url http://{ROUTER}:{EC2_PORT}",
        )
        run("cp", "-r", cluster.machines["lb-a"].root / "srv/files", REPOSITORY / "config/roles", directory)
        self.configuration.write_text(with_timing(self.configuration.read_text(), probation=PROBATION))

        page = (REPOSITORY / "docs/ansible.md").read_text()
        self.playbook = self.operator.write("deploy.yml", re.findall(r"```yaml\n(.*?)```", page, re.S)[0])

    def play(self, *arguments: str, **expectations: Any) -> str:
        output = self.operator.play(self.playbook, self.variables, "--diff", "-v", *arguments, **expectations)
        require(not any(key in output for key in self.key.read_text().split()), "the output contains the key")
        return output

    def boots(self) -> set[str]:
        return {self.cluster.status(name)["boot"] for name in NODES}

    def events(self, kind: str) -> list[dict[str, Any]]:
        lines = self.cluster.shell("witness", "vipward events --all --json --since 1h").splitlines()
        return [event for event in map(json.loads, lines) if event["event"] == kind]

    def require_no_page(self) -> None:
        pages = [event for event in self.events("alarm-raised") if event["severity"] == "page"]
        require(not pages, f"the cluster paged: {pages}")


def append(path: Path, text: str) -> None:
    path.write_text(path.read_text() + text)


def dry_run(deployment: Deployment, may_lose: float = 0) -> None:
    before = deployment.operator.snapshot()
    output = deployment.play("--check", may_lose=may_lose)
    require(changed_nodes(output) == set(NODES), f"--check did not report the changes:\n{output}")
    require(deployment.operator.snapshot() == before, "--check changed a node")


def unlisted_host(deployment: Deployment) -> None:
    before = deployment.operator.snapshot()
    text = deployment.configuration.read_text().replace(NODES["witness"], "10.0.3.99")
    path = deployment.operator.write("unlisted.toml", text)
    output = deployment.play("-e", f"vipward_config={path}", succeeds=False, may_lose=math.inf)
    require("an address of witness" in output, f"the error does not name the cause:\n{output}")
    require(deployment.operator.snapshot() == before, "a node changed")


def installation(deployment: Deployment) -> None:
    # No node has the VIP yet.
    dry_run(deployment, may_lose=math.inf)
    deployment.play(may_lose=math.inf)

    deployment.cluster.settle()
    for name in NODES:
        deployment.cluster.shell(name, "systemctl is-enabled vipward")
    deployment.require_no_page()


def second_run(deployment: Deployment) -> None:
    before = deployment.operator.snapshot()
    output = deployment.play()
    require(not changed_nodes(output) and deployment.operator.snapshot() == before, f"a node changed:\n{output}")


def added_vip(deployment: Deployment) -> None:
    cluster = deployment.cluster
    (master, standby), boots = cluster.settle(), deployment.boots()
    append(deployment.configuration, ADDED_GROUP)
    append(deployment.key, cluster.shell(master, "vipward keygen"))
    dry_run(deployment)
    deployment.play()

    wait("the added VIP", lambda: cluster.server(ADDED_VIP) in BALANCERS)
    order = [event["node"] for event in deployment.events("reloaded")]
    require(order == [standby, "witness", master], f"the order was {order}")
    require(deployment.boots() == boots and cluster.settle() == (master, standby), "a reload was not enough")
    for name in NODES:
        keys = cluster.shell(name, "cat /etc/vipward/cluster.key*")
        require(keys == deployment.key.read_text(), f"{name} lacks the new key file, or has a copy of the old one")
        access = cluster.shell(name, "stat -c '%U:%G %a' /etc/vipward/vipward.toml*").strip()
        require(access == "root:vipward 640", f"vipward.toml is not private on {name}: {access}")
    deployment.require_no_page()


def rejected(deployment: Deployment, addition: str, *arguments: str) -> str:
    """Deploys a configuration that must fail, and returns the output."""
    original = deployment.configuration.read_text()
    append(deployment.configuration, addition)
    try:
        return deployment.play(*arguments, succeeds=False)
    finally:
        deployment.configuration.write_text(original)


def invalid_file(deployment: Deployment) -> None:
    before = deployment.operator.snapshot()
    output = rejected(deployment, "[mistake]\n", "-e", f"vipward_package={deployment.operator.build_newer_package()}")
    require(re.search(r"vipward\.toml:\d+[^\"]*mistake", output), f"the error lacks the line or the key:\n{output}")
    require(deployment.operator.snapshot() == before, "a node changed")


def refusal(deployment: Deployment, addition: str, reason: str, package: Path | None = None) -> None:
    before = deployment.operator.snapshot()
    variable = f"vipward_package={package or deployment.operator.build_newer_package()}"
    for arguments in (["--check"], []):
        output = rejected(deployment, addition, "-e", variable, *arguments)
        require(re.search(f"fatal: .*{re.escape(reason)}", output), f"the error lacks {reason!r}:\n{output}")
    require(deployment.operator.snapshot() == before, "a node changed")


def unusable_rollback(deployment: Deployment) -> None:
    package = repackage(deployment.operator.directory / "older.deb", "~1", OLDER_PROGRAM)
    refusal(deployment, "", "current vipward.toml", package)


def rollback(deployment: Deployment) -> None:
    boots = deployment.boots()
    deployment.variables["vipward_package"] = str(find_package().resolve())
    dry_run(deployment)
    deployment.play()

    require(not deployment.boots() & boots, "a daemon was not restarted")
    for name in NODES:
        require("+1" not in deployment.cluster.shell(name, "dpkg-query --show vipward"), f"{name} has the new package")
    deployment.require_no_page()


def foreign_key(deployment: Deployment) -> None:
    before = deployment.operator.snapshot()
    key = deployment.operator.write("other.key", deployment.cluster.shell("lb-a", "vipward keygen"))
    output = deployment.play("-e", f"vipward_key_file={key}", succeeds=False)
    require("does not match the key" in output, f"the error does not name the cause:\n{output}")
    require(deployment.operator.snapshot() == before, "a node changed")


def upgrade(deployment: Deployment) -> None:
    cluster = deployment.cluster
    (master, standby), boots = cluster.settle(), deployment.boots()
    deployment.variables["vipward_package"] = deployment.operator.build_newer_package()
    append(deployment.key.with_name("kernel-addresses.conf"), "Environment=DEPLOYED=yes\n")
    deployment.play()

    require(not deployment.boots() & boots, "a daemon was not restarted")
    for name in NODES:
        require(cluster.shell(name, "dpkg-query --show vipward").endswith("+1\n"), f"{name} has the old package")
    for name in BALANCERS:
        cluster.shell(name, "grep -q DEPLOYED=yes /proc/$(systemctl show -P MainPID vipward)/environ")
    require(cluster.settle() == (standby, master), "the master did not switch over exactly once")
    deployment.require_no_page()


def failing_node(deployment: Deployment) -> None:
    cluster, listing = deployment.cluster, "stat -c '%n %U %a' /etc/vipward/*; sha256sum /etc/vipward/*"
    master, standby = cluster.settle()
    before = cluster.shell(standby, listing)
    append(deployment.key, cluster.shell(master, "vipward keygen"))
    output = rejected(deployment, FAILING_CHECK, "-e", "vipward_wait_options=--timeout=10s")

    require(changed_nodes(output) == {standby}, f"the change did not stop at the standby:\n{output}")
    require(cluster.shell(standby, listing) == before, f"the standby's files were not restored:\n{output}")
    require(cluster.settle() == (master, standby), "the VIP moved")


TESTS: dict[str, Callable[[Deployment], None]] = {
    "a host that the file does not list stops the installation": unlisted_host,
    "the role installs three nodes, but not with --check": installation,
    "a second run changes nothing": second_run,
    "a VIP and a key are added by reload, but not with --check": added_vip,
    "an invalid file changes no node, even with a newer package": invalid_file,
    "a different cluster's key changes no node": foreign_key,
    "a setting that requires a restart is refused, also with --check": lambda deployment: refusal(
        deployment, '\n[admin]\nlisten = "127.0.0.1:7402"\n', "[admin] cannot be changed"
    ),
    "a new node is refused, also with --check": lambda deployment: refusal(deployment, ADDED_NODE, "nodes[added]"),
    "a package that rejects the installed file is refused, also with --check": unusable_rollback,
    "a package and a drop-in are upgraded without a page": upgrade,
    "the package is rolled back without a page, but not with --check": rollback,
    "a file that breaks the standby is restored, and reaches no other node": failing_node,
}


def run_tests(cluster_name: str, tests: dict[str, Callable[[Deployment], None]], *packages: str) -> int:
    prepare_debian()
    with tempfile.TemporaryDirectory(prefix="vipward-role-") as directory, contextlib.ExitStack() as stack:
        cluster = RoutedCluster(cluster_name, directory)
        stack.callback(cluster.remove)
        cluster.install("openssh-server", "nftables", *packages, with_vipward=False)

        unpacked = cluster.machines["lb-a"].root / "srv"
        run("dpkg-deb", "--extract", find_package(), unpacked)
        stack.enter_context(cluster.cloud(unpacked / "usr/bin/vipward"))

        deployment = Deployment(cluster, Path(directory))
        for name, test in tests.items():
            try:
                test(deployment)
                judged(name)
            except RuntimeError as error:
                judged(name, str(error))
    return summarize()


if __name__ == "__main__":
    sys.exit(run_tests("role", TESTS, "python3-apt"))

#!/usr/bin/env python3
"""Tests the consistency check under systemd, with Debian's nginx and HAProxy and the file that `vipward init` writes.

    package/consistency.py [WORD]    requires package/build and the prerequisites of package/test; WORD selects tests by name

Each case of habits.py is followed by a restart of the standby's daemon, its reboot, and the master's death. Two more tests cover
`repair = "pull"` and the manual's procedure for a key that requires a restart. The last line is "N passed, N failed, 0 skipped".
"""

import json
import re
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import Any

from habits import HARMLESS, REAL, Case
from new_user import BALANCERS, ENVIRONMENT, NODES, connect, containers, disconnect, wait_booted

TIMEOUT = 60
VIP = "10.0.0.50"
CONFIG = "/etc/vipward/vipward.toml"
# The only edit of the generated file. The containers share two CPUs, and no test here measures time.
TIMING = 's/^heartbeat_interval = .*/heartbeat_interval = "400ms"\\nprobation = "1s"/'
HAPROXY_FRONTEND = """
frontend web
    bind :80
    http-request deny if { src -f /etc/haproxy/blocked.acl }
    http-request return status 200 content-type text/plain file /var/www/html/index.html
"""


class Cluster:
    """Two load balancers and a witness in containers, and a client on their LAN."""

    def __init__(self, balancer: str, directory: str) -> None:
        self.balancer, self.space = balancer, f"vipward-habits-{balancer}"
        self.machines = {name: containers.Machine(directory, name) for name in NODES}

    def install(self, package: Path) -> None:
        disconnect(self.space)
        connect(self.space)
        for name, machine in self.machines.items():
            shutil.copy(package, machine.root / "srv")
            software = ["nginx-light" if self.balancer == "nginx" else "haproxy", "logrotate"] if name in BALANCERS else []
            machine.chroot("apt-get", "install", "-yq", "--no-install-recommends", "sudo", f"/srv/{package.name}", *software)
            (machine.root / "etc/hosts").write_text("127.0.0.1 localhost server\n")
            self.boot(name)
        for name in BALANCERS:
            self.shell(name, f"mkdir -p /var/www/html; printf {name} >/var/www/html/index.html; echo notes >notes")
            self.shell(name, "echo alice:x | install -m 600 /dev/stdin older-secret")
            if self.balancer == "haproxy":
                self.shell(name, f"echo 192.0.2.1 >blocked.acl; echo '{HAPROXY_FRONTEND}' >>haproxy.cfg")
            self.shell(name, f"systemctl restart {self.balancer}; cp -a . /srv/original")
        nodes = ",".join(NODES[name] for name in BALANCERS)
        self.shell("lb-a", f"vipward init --nodes {nodes} --witness {NODES['witness']} --vip announced={VIP} --balancer {self.balancer}")
        self.shell("lb-a", f"sed -i '{TIMING}' {CONFIG}; grep -q older-secret {CONFIG}")
        token = self.shell("lb-a", "vipward init --print-token")
        self.shell("lb-b", "install -m 600 notes unreadable")
        output = self.shell("lb-b", f"echo '{token}' | vipward init --join", succeeds=False)
        require(f'"!/etc/{self.balancer}/unreadable"' in output, f"init --join does not name the exclusion:\n{output}")
        self.shell("lb-b", "mv unreadable /srv")
        for name in ("lb-b", "witness"):
            self.shell(name, f"echo '{token}' | vipward init --join")
        self.shell("lb-b", "mv /srv/unreadable .")
        output = self.shell("lb-b", "vipward check --cloud", succeeds=False)
        require(f'"!/etc/{self.balancer}/unreadable"' in output, f"check --cloud does not name the exclusion:\n{output}")
        self.shell("lb-b", "rm unreadable; vipward check --cloud")
        for name in NODES:
            self.shell(name, "systemctl enable --now vipward")

    def shell(self, name: str, script: str, *, succeeds: bool = True) -> str:
        enter = ["nsenter", "-t", self.machines[name].init(), "-m", "-u", "-i", "-n", "-p", "-r", "-w"]
        command = [*enter, "bash", "-ec", f"cd /etc/{self.balancer} 2>/dev/null || true\n{script}"]
        done = subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, env=ENVIRONMENT, timeout=2 * TIMEOUT, check=False)
        if (done.returncode == 0) != succeeds:
            raise RuntimeError(f"`{script}` on {name} exited with {done.returncode}:\n{done.stdout}")
        return done.stdout

    def boot(self, name: str) -> None:
        self.machines[name].start(f"--network-namespace-path=/run/netns/{self.space}-{name}")
        wait_booted(self.machines[name])

    def cut_power(self, name: str) -> None:
        machine = self.machines[name]
        machine.die()
        machine.process.wait()
        for group in machine.groups:
            containers.run("find", group, "-depth", "-type", "d", "-delete", check=False)
        # The network namespace outlives the container.
        containers.run("ip", "-n", f"{self.space}-{name}", "address", "flush", "to", VIP)

    def reboot(self, name: str) -> None:
        self.shell(name, "systemctl stop vipward")
        self.cut_power(name)
        self.boot(name)

    def status(self, name: str) -> dict[str, Any]:
        output = self.machines[name].inside("vipward", "status", "--json")
        return dict(json.loads(output)) if output.startswith("{") else {"standing": "joining"}

    def server(self) -> str:
        """The load balancer that serves a client, if any."""
        return str(containers.run("ip", "netns", "exec", self.space, "curl", "-sf", "-m", "1", f"http://{VIP}/", check=False))

    def settle(self) -> tuple[str, str]:
        """Waits until both load balancers are ready and in sync. Returns the master and the standby."""

        def is_settled(name: str) -> bool:
            status = self.status(name)
            return bool(status["standing"] == "ready" and status["muted_ms"] == 0 and status["reference"] and status["reference"]["consistent"])

        wait("a healthy cluster", lambda: all(map(is_settled, BALANCERS)) and self.server() in BALANCERS)
        self.shell("witness", "vipward wait --timeout 60s")
        master = self.server()
        return master, next(name for name in BALANCERS if name != master)

    def restore(self) -> None:
        for name in BALANCERS:
            if self.machines[name].process.poll() is not None:
                self.boot(name)
        for name in BALANCERS:
            self.shell(name, f"find . -mindepth 1 -delete; cp -a /srv/original/. .; systemctl reload-or-restart {self.balancer}")
            self.shell(name, "systemctl reset-failed; systemctl start vipward")

    def remove(self) -> None:
        for machine in self.machines.values():
            machine.remove()
        disconnect(self.space)


def wait(what: str, is_done: Callable[[], bool]) -> None:
    deadline = time.monotonic() + TIMEOUT
    while not is_done():
        require(time.monotonic() < deadline, f"{what} did not come about within {TIMEOUT} s")
        time.sleep(0.2)


def require(holds: object, failure: str) -> None:
    if not holds:
        raise RuntimeError(failure)


def require_standing(cluster: Cluster, name: str, *, quarantined: bool, after: str) -> None:
    wait(f"the comparison after {after}", lambda: cluster.status(name)["standing"] != "joining")
    standing = cluster.status(name)["standing"]
    require((standing == "quarantined") == quarantined, f"after {after}, {name} is {standing}")


def run_case(case: Case, cluster: Cluster) -> None:
    master, standby = cluster.settle()
    if case.is_away:
        cluster.shell(standby, "systemctl stop vipward")
    for name, script in ((standby, case.standby), (master, case.master)):
        cluster.shell(name, f"{case.both}\n{script}")

    def is_scanned() -> bool:
        # `diff` scans again. A reload has then reached the master's digest, but perhaps not the reference.
        cluster.machines[master].inside("vipward", "diff", "witness")
        status = cluster.status(master)
        return "reload" not in case.both + case.master or bool(status["reference"]["consistent"])

    wait("the master's new reference", is_scanned)
    if not case.is_away:
        cluster.shell(standby, f"vipward diff {master}; vipward wait --timeout 60s")
    time.sleep(1)  # Two heartbeats carry the master's state to the other nodes.
    cluster.shell(standby, "systemctl restart vipward")
    require_standing(cluster, standby, quarantined=case.quarantined_after_restart, after="the daemon's restart")
    if not case.quarantined_after_restart:
        warning = f"{standby} would be quarantined at its next reboot"
        wait("a correct reboot warning", lambda: (warning in cluster.shell(master, "vipward status")) == case.quarantined_after_reboot)
    cluster.reboot(standby)
    require_standing(cluster, standby, quarantined=case.quarantined_after_reboot, after="the reboot")
    require(cluster.server() == master, "the VIP moved before the master died")
    cluster.cut_power(master)
    if case.quarantined_after_reboot:
        wait("the alarm no-candidate", lambda: any(alarm["name"] == "no-candidate" for alarm in cluster.status(standby)["alarms"]))
        require(cluster.server() != standby, "the quarantined node serves clients")
    else:
        wait("the failover", lambda: cluster.server() == standby)


def restart_procedure(cluster: Cluster) -> None:
    master, standby = cluster.settle()
    manual = (containers.REPOSITORY / "docs/changes.md").read_text(encoding="utf-8")
    commands = re.findall(r"## Settings that require a restart.*?```sh\n(.*?)```", manual, re.S)[0].splitlines()
    began = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(time.time() + 1))
    time.sleep(1)
    for name in NODES:
        cluster.shell(name, f"""cp {CONFIG} /srv; printf '[cloud]\\nregion = "eu-west-1"\\n' >>/srv/vipward.toml""")
    for name in (standby, master):
        for command in commands:
            if name == standby or "only on the first node" not in command:
                cluster.shell(name, f"cd /srv; {command.replace('lb-b', standby)}")
            if name == standby and "restart" in command:
                cluster.shell("witness", f"cd /srv; {command}")
    cluster.settle()
    for name in NODES:
        events = [json.loads(line) for line in cluster.shell(name, f"vipward events --json --since {began}").splitlines()]
        require(any(event["event"] == "started" for event in events), f"{name} did not restart")
        harmful = [event for event in events if event["event"] == "alarm-raised" and event["severity"] == "page" or event.get("to") == "quarantined"]
        require(not harmful, f"{name} paged or was quarantined: {harmful}")


def pull_repair(cluster: Cluster) -> None:
    master, standby = cluster.settle()
    manual = (containers.REPOSITORY / "docs/consistency.md").read_text(encoding="utf-8")
    keys = re.findall(r'## `repair = "pull"`.*?```toml\n(.*?)```', manual, re.S)[0]
    install = re.findall(r'## `repair = "pull"`.*?```sh\n(.*?)```', manual, re.S)[0]

    def configure(name: str, text: str) -> None:
        cluster.shell(name, f"sed -i '/^repair\\|^pull_/d' {CONFIG}; echo '{text}' >/run/keys; sed -i '/^applied/r /run/keys' {CONFIG}; vipward reload")

    for name in NODES:
        configure(name, keys)
    output = cluster.shell(standby, "vipward check --cloud", succeeds=False)
    require("cannot write to /etc/nginx" in output, f"check --cloud does not name the missing drop-in:\n{output}")
    for name in (standby, master):
        cluster.shell(name, f"{install}\nvipward wait --timeout 60s")
    master, standby = cluster.settle()
    cluster.shell(standby, "sudo -u vipward vipward check --cloud")
    configure(standby, re.sub(r"pull_test .*", 'pull_test = "nginx -t"', keys))
    output = cluster.shell(standby, "vipward check --cloud", succeeds=False)
    require("pull_test fails" in output, f"check --cloud does not name the failing test:\n{output}")
    configure(standby, keys)
    cluster.shell(standby, "systemctl stop vipward; echo 'removed_option on;' >conf.d/outdated.conf")
    cluster.reboot(standby)
    wait("the repair", lambda: any(alarm["name"] == "config-pulled" for alarm in cluster.status(standby).get("alarms", [])))
    cluster.settle()
    cluster.cut_power(master)
    wait("the failover", lambda: cluster.server() == standby)


def run_tests(package: Path, word: str, balancer: str) -> None:
    tests: dict[str, Callable[[Cluster], None]] = {case.name: partial(run_case, case) for case in HARMLESS + REAL if case.balancer == balancer}
    tests |= {"a pull repairs a node on which nginx cannot start": pull_repair} if balancer == "nginx" else {"a key that requires a restart is changed": restart_procedure}
    tests = {name: test for name, test in tests.items() if word in name}
    if not tests:
        return
    with tempfile.TemporaryDirectory(prefix="vipward-habits-") as directory:
        cluster = Cluster(balancer, directory)
        try:
            cluster.install(package)
            for name, test in tests.items():
                try:
                    test(cluster)
                    containers.judged(f"{balancer}: {name}")
                except RuntimeError as error:
                    running = [machine for machine in cluster.machines.values() if machine.process.poll() is None]
                    containers.judged(f"{balancer}: {name}", "\n".join([str(error), *(machine.inside("vipward", "status") for machine in running)]))
                cluster.restore()
        except (RuntimeError, subprocess.TimeoutExpired) as error:
            containers.judged(f"{balancer}: setting up the cluster", str(error))
        finally:
            cluster.remove()


def main() -> int:
    package = next((containers.TARGET / "package").glob(f"vipward_*_{containers.DEBIAN}.deb"), None)
    if not package:
        sys.exit("package/consistency.py: no package found: run package/build first")
    containers.root()
    with ThreadPoolExecutor() as pool:
        list(pool.map(partial(run_tests, package, "".join(sys.argv[1:2])), ["nginx", "haproxy"]))
    print(f"{containers.counts['ok']} passed, {containers.counts['FAILED']} failed, 0 skipped")
    return 1 if containers.counts["FAILED"] else 0


if __name__ == "__main__":
    sys.exit(main())

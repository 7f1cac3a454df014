#!/usr/bin/env python3
"""Tests the consistency check under systemd, with Debian's nginx and HAProxy and the file that `vipward init` writes.

    tests/installed/consistency.py [WORD]    requires package/build and the prerequisites of package/test; WORD selects tests by name

Each case of habits.py is followed by a restart of the standby's daemon, its reboot, and the master's death. Two more tests cover
`repair = "pull"` and the manual's procedure for a key that requires a restart. The last line is "N passed, N failed, 0 skipped".
"""

import json
import re
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial

from cluster import NODES, Cluster
from harness.cluster import BALANCERS, CONFIG
from habits import HARMLESS, REAL, Case
from harness.commands import REPOSITORY
from harness.containers import prepare_debian
from harness.runner import is_left_to_ci, judged, summarize
from harness.waiting import require, wait

HAPROXY_FRONTEND = """
frontend web
    bind :80
    http-request deny if { src -f /etc/haproxy/blocked.acl }
    http-request return status 200 content-type text/plain lf-string %[env(NODE)]
"""


def install(cluster: Cluster) -> None:
    """Sets up the cluster, and checks on the way how `init` and `check --cloud` treat unreadable files."""
    cluster.install("logrotate")
    for name in BALANCERS:
        cluster.shell(name, "echo notes >notes; echo alice:x | install -m 600 /dev/stdin older-secret")
        if cluster.balancer == "haproxy":
            cluster.shell(
                name,
                f"echo NODE={name} >>/etc/default/haproxy; echo 192.0.2.1 >blocked.acl; echo '{HAPROXY_FRONTEND}' >>haproxy.cfg",
            )
        cluster.shell(name, f"systemctl restart {cluster.balancer}; cp -a . /srv/original")
    token = cluster.initialize()
    cluster.shell("lb-a", f"grep -q older-secret {CONFIG}")
    cluster.shell("lb-b", "install -m 600 notes unreadable")
    output = cluster.shell("lb-b", f"echo '{token}' | vipward init --join", succeeds=False)
    require(f'"!/etc/{cluster.balancer}/unreadable"' in output, f"init --join does not name the exclusion:\n{output}")
    cluster.shell("lb-b", "mv unreadable /srv")
    for name in ("lb-b", "witness"):
        cluster.shell(name, f"echo '{token}' | vipward init --join")
    cluster.shell("lb-b", "mv /srv/unreadable .")
    output = cluster.shell("lb-b", "vipward check --cloud", succeeds=False)
    require(f'"!/etc/{cluster.balancer}/unreadable"' in output, f"check --cloud does not name the exclusion:\n{output}")
    cluster.shell("lb-b", "rm unreadable; vipward check --cloud")
    for name in NODES:
        cluster.shell(name, "systemctl enable --now vipward")


def restore(cluster: Cluster) -> None:
    for name in BALANCERS:
        if not cluster.machines[name].is_running():
            cluster.boot(name)
    for name in BALANCERS:
        cluster.shell(
            name, f"find . -mindepth 1 -delete; cp -a /srv/original/. .; systemctl reload-or-restart {cluster.balancer}"
        )
        cluster.shell(name, "systemctl reset-failed; systemctl start vipward")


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
        return "reload" not in case.both + case.master or bool(status["reference"]["digest"] == status["digest"])

    wait("the master's new reference", is_scanned)
    if not case.is_away:
        option = "--allow-unloaded" if "add acl" in case.both else ""
        cluster.shell(standby, f"vipward diff {master}; vipward wait --timeout 60s {option}")
    time.sleep(1)  # Two heartbeats carry the master's state to the other nodes.
    cluster.shell(standby, "systemctl restart vipward")
    require_standing(cluster, standby, quarantined=case.quarantined_after_restart, after="the daemon's restart")
    if not case.quarantined_after_restart:
        warning = f"{standby} would be quarantined at its next reboot"
        wait(
            "a correct reboot warning",
            lambda: (warning in cluster.shell(master, "vipward status")) == case.quarantined_after_reboot,
        )
    cluster.reboot(standby)
    require_standing(cluster, standby, quarantined=case.quarantined_after_reboot, after="the reboot")
    if case.drifts:
        require(not cluster.status(standby)["reference"]["consistent"], "the difference was not detected")
    require(cluster.server() == master, "the VIP moved before the master died")
    cluster.cut_power(master)
    if case.quarantined_after_reboot:
        wait(
            "the alarm no-candidate",
            lambda: any(alarm["name"] == "no-candidate" for alarm in cluster.status(standby)["alarms"]),
        )
        require(cluster.server() != standby, "the quarantined node serves clients")
    else:
        wait("the failover", lambda: cluster.server() == standby)


def restart_procedure(cluster: Cluster) -> None:
    master, standby = cluster.settle()
    manual = (REPOSITORY / "docs/changes.md").read_text(encoding="utf-8")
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
        events = [
            json.loads(line) for line in cluster.shell(name, f"vipward events --json --since {began}").splitlines()
        ]
        require(any(event["event"] == "started" for event in events), f"{name} did not restart")
        harmful = [
            event
            for event in events
            if event["event"] == "alarm-raised" and event["severity"] == "page" or event.get("to") == "quarantined"
        ]
        require(not harmful, f"{name} paged or was quarantined: {harmful}")


def pull_repair(cluster: Cluster) -> None:
    master, standby = cluster.settle()
    manual = (REPOSITORY / "docs/consistency.md").read_text(encoding="utf-8")
    keys = re.findall(r"## Automatic repair.*?```toml\n(.*?)```", manual, re.S)[0]
    install = re.findall(r"## Automatic repair.*?```sh\n(.*?)```", manual, re.S)[0]

    def configure(name: str, text: str) -> None:
        cluster.shell(
            name,
            f"sed -i '/^repair\\|^pull_/d' {CONFIG}; echo '{text}' >/run/keys; sed -i '/^applied/r /run/keys' {CONFIG}; vipward reload",
        )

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
    wait(
        "the repair",
        lambda: any(alarm["name"] == "config-pulled" for alarm in cluster.status(standby).get("alarms", [])),
    )
    cluster.settle()
    cluster.cut_power(master)
    wait("the failover", lambda: cluster.server() == standby)


def run_tests(word: str, balancer: str) -> None:
    tests: dict[str, Callable[[Cluster], None]] = {
        case.name: partial(run_case, case) for case in HARMLESS + REAL if case.balancer == balancer
    }
    tests |= (
        {"a pull repairs a node on which nginx cannot start": pull_repair}
        if balancer == "nginx"
        else {"a key that requires a restart is changed": restart_procedure}
    )
    tests = {name: test for name, test in tests.items() if word in name and not is_left_to_ci(name)}
    if not tests:
        return
    with tempfile.TemporaryDirectory(prefix="vipward-habits-") as directory:
        cluster = Cluster(f"habits-{balancer}", directory, balancer)
        try:
            install(cluster)
            for name, test in tests.items():
                try:
                    test(cluster)
                    judged(f"{balancer}: {name}")
                except RuntimeError as error:
                    running = [machine for machine in cluster.machines.values() if machine.is_running()]
                    judged(
                        f"{balancer}: {name}",
                        "\n".join([str(error), *(machine.inside("vipward", "status") for machine in running)]),
                    )
                restore(cluster)
        except (RuntimeError, subprocess.TimeoutExpired) as error:
            judged(f"{balancer}: setting up the cluster", str(error))
        finally:
            cluster.remove()


def main() -> int:
    prepare_debian()
    with ThreadPoolExecutor() as pool:
        list(pool.map(partial(run_tests, "".join(sys.argv[1:2])), ["nginx", "haproxy"]))
    return summarize()


if __name__ == "__main__":
    sys.exit(main())

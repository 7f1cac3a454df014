"""Drills: each fault once, made as an operator makes it, and the cluster as before afterwards."""
import json
import os
import random
import signal
import subprocess
import threading
import time
from pathlib import Path

from configuration import ARBITER, FATAL_NGINX, Group
from host import CLEAN, Service
from lab import Lab, demand, wait_until
from records import now
from scenarios import scenario
from scenarios.disk import hung, start_with_disks
from world import REPOSITORY

ALERTMANAGER = Path(os.environ.get("CARGO_TARGET_DIR", REPOSITORY / "target")) / "alertmanager"

DRILLS = """
[drills]
probe = "http://198.51.100.10/healthz"
ports = [80]
max_outage = "3s"
settle_time = "0s"
"""
SETTINGS = {
    "extra": DRILLS, "checks": (FATAL_NGINX,), "limits": {"moves_per_hour": 1000},
    "judged": False,
}  # fmt: skip


def command(node, *arguments):
    tests = ["--without-systemd", "--before", "1s", "--json", "--config", str(node.config), "--socket", str(node.socket)]
    tests += [] if "--after" in arguments else ["--after", "1s"]
    return ["ip", "netns", "exec", node.name, str(node.binary), "drill", *arguments, *tests]


def drill(node, *arguments):
    """Its report, and the exit code."""
    done = subprocess.run(command(node, *arguments), capture_output=True, text=True, timeout=150, check=False, env=CLEAN)
    demand(done.stdout, f"drill {arguments}: exit code {done.returncode}: {done.stderr}")
    return json.loads(done.stdout), done.returncode


def await_preconditions(node, fault, *arguments):
    """Waits until the cluster would permit the drill."""

    def permitted():
        conditions, code = drill(node, fault, *arguments, "--dry-run")
        demand(code == 0, f"{conditions}")
        return True

    wait_until(f"a {fault} drill is permitted", permitted)


def made(node, fault, *arguments):
    """The report and the exit code of a drill whose preconditions hold."""
    await_preconditions(node, fault, *arguments)
    return drill(node, fault, *arguments)


# A drill tolerates that 1 % of its probes are sent 25 ms late, so it needs at least 100 of them.
ENOUGH_PROBES = ("--after", "5s")


def check_probes_on_time(lab, report, since):
    """Records late probes as a timing failure. Other labs would delay the probes, so the scenario must run alone."""
    message = f"{report['fault']}: the observer sent its probes late"
    lab.timely("observer-busy" not in report["codes"], message, since, now(), min_stall_ms=20)


def last_result(node, report):
    """Waits until the node has logged the end of the report's drill, and returns the latest such event."""
    return wait_until(f"{node} logs the drill's result", lambda: node.journal("drill-finished", drill=report["id"]))[-1]


def restart(node):
    """What systemd does with a daemon that was killed."""
    while node.daemon.running():
        time.sleep(0.05)
    time.sleep(0.3)
    node.daemon.start()


def rules(node):
    return subprocess.run(["ip", "netns", "exec", node.name, "nft", "list", "ruleset"], capture_output=True, text=True, check=True).stdout


# `api` is first, so that it ends before the first periodic preflight, which would notice the fault.
FAULTS = {
    "api": 0, "switchover": 1, "crash": 1, "silence": 1, "balancer": 1, "link": 0, "busy": 0,
}  # fmt: skip


@scenario("drill", "each drill brings about what it should, is measured by the witness, and leaves nothing behind", alone=True, **SETTINGS)
def each(lab):
    lab.start()
    told = []
    for fault, moves in FAULTS.items():
        # Given a healthy cluster,
        master, standby = lab.healthy()
        wait_until("no alarm is left", lambda: not any(node.alarms() for node in lab))
        before = rules(master)
        if fault == "crash":
            threading.Thread(target=restart, args=(master,), daemon=True).start()
        # when the master suffers the fault,
        lasting = [] if fault in ("switchover", "crash") else ["--for", "3s"]
        since = now()
        report, code = made(master, fault, *lasting, *ENOUGH_PROBES)
        check_probes_on_time(lab, report, since)
        # then what was expected happened, and nothing else.
        # So short a fault falls between two proofs that the API could be called.
        expected = ("inconclusive", 1) if fault == "api" or report["codes"] == ["observer-busy"] else ("passed", 0)
        demand((report["verdict"], code) == expected, f"{fault}: {json.dumps(report)}")
        demand(len(report["moves"]) == moves and report["measured"]["by"] == "witness", f"{fault}: {json.dumps(report)}")
        demand(rules(master) == before, f"{fault} left rules: {rules(master)}")
        leader = lab.healthy()[0]
        demand(leader is (standby if moves else master), f"{leader} leads after {fault}")
        measured = report["measured"]
        told.append(f"{fault} {measured['at_least_ms']} to {measured['at_most_ms']} ms ({measured['lost']} of {measured['due']} lost)")
        # Every node knows what came of it, and by which report.
        finished = [last_result(node, report) for node in lab]
        demand(len({line["report"] for line in finished}) == 1 and finished[0]["verdict"] == expected[0], f"the journals say {finished}")
    return "; ".join(told)


def begin(node, *arguments):
    """A drill that is not waited for; its session is a pipe that somebody reads."""
    return subprocess.Popen(command(node, *arguments), stdout=subprocess.PIPE, stderr=(node.directory / "drill.err").open("w"), text=True, env=CLEAN, start_new_session=True)


def struck(node, fault, *arguments):
    """A drill whose fault is in force."""
    await_preconditions(node, fault)
    running = begin(node, fault, *arguments)
    while running.poll() is None:
        if "expires" in rules(node):
            return running
        time.sleep(0.02)
    raise RuntimeError(f"it does not begin: {running.stdout.read()} {(node.directory / 'drill.err').read_text()}")


def is_clean(node):
    demand("vipward_drill" not in rules(node), f"{node} has rules of a drill")


@scenario("drill", "whatever dies in the middle of a drill, its fault is over within a second", **SETTINGS)
def killed(lab):
    dice = random.Random(7)
    lab.start()
    for victim in ("driver", "nft", "daemon", "session"):
        for fault in dice.sample(("silence", "balancer", "link", "api"), 2):
            # Given a fault that is to last for half a minute,
            master, _ = lab.healthy()
            wait_until("no alarm is left", lambda: not any(node.alarms() for node in lab))
            running = struck(master, fault, "--for", "30s" if victim in ("driver", "nft") else "4s")
            time.sleep(dice.uniform(0, 0.5))
            # when one of those that make it dies,
            if victim == "driver":
                os.killpg(running.pid, signal.SIGKILL)
            elif victim == "nft":
                subprocess.run(["pkill", "-KILL", "-s", str(running.pid), "nft"], check=True)
            elif victim == "session":
                running.stdout.close()
            else:
                master.daemon.kill()
                restart(master)
            # then the fault ends, at once or when its time is over, and the cluster is well again.
            wait_until(f"{fault} is over without its {victim}", lambda node=master: is_clean(node) or True, 1 if victim in ("driver", "nft") else 6)
            if victim == "driver":
                running.wait()
                # As systemd does when the unit of the drill has ended.
                tidy = ["ip", "netns", "exec", master.name, str(master.binary), "drill", "revert", "--config", str(master.config), "--socket", str(master.socket)]
                subprocess.run(tidy, check=True, capture_output=True, timeout=60, env=CLEAN)
            else:
                running.send_signal(signal.SIGTERM)
                running.wait(timeout=100)
    lab.healthy()


@scenario("drill", "a drill is refused when something is wrong, and beside another one", alone=True, **SETTINGS)
def refused(lab):
    # Given a cluster in which a drill would begin,
    master, standby = lab.start()
    conditions, code = drill(master, "crash", "--dry-run")
    demand(code == 0 and all(condition["ok"] for condition in conditions), f"it would be refused: {conditions}")
    # when two nodes begin one at the same time,
    since = now()
    both = [begin(node, "link", "--for", "3s", *ENOUGH_PROBES) for node in (master, standby)]
    reports = [json.loads(running.communicate(timeout=100)[0]) for running in both]
    admitted = [report for report in reports if report["verdict"] != "refused"]
    # then one of them at most is made;
    demand(len(admitted) <= 1, f"two at once: {reports}")
    for report in admitted:
        check_probes_on_time(lab, report, since)
        demand(report["verdict"] == "passed" or report["codes"] == ["observer-busy"], f"the drill did not pass: {report}")
    # and with a node in maintenance there is none.
    wait_until("all is well", lambda: not any(node.alarms() for node in lab))
    standby.command("maintenance", "on")
    report, code = drill(master, "crash")
    demand((report["verdict"], code) == ("refused", 1), f"it was made: {report}")
    demand(any("maintenance" in reason for reason in report["reasons"]), f"the reasons are {report['reasons']}")
    demand(master.running(), "the daemon was killed all the same")
    standby.command("maintenance", "off")
    lab.healthy()


@scenario("drill", "a silent master does not reach the arbiter either, and measures the outage itself", arbiter=ARBITER, **SETTINGS)
def arbited(lab):
    # Given two balancers and an arbiter, when the master falls silent for longer than its lease,
    master, standby = start_with_disks(lab)
    reports = master.state / "drills"
    reports.mkdir()
    subprocess.run(["mount", "-t", "tmpfs", "tmpfs", reports], check=True)  # Stays writable while the journal's disk hangs.
    report, _ = made(master, "silence", "--for", "12s")
    # then the standby leads, and the drill process has measured the outage;
    demand(report["codes"] in ([], ["observer-busy"]) and report["measured"]["by"] == master.name and report["measured"]["lost"], f"the report is {report}")
    demand([(move["to"], move["cause"]) for move in report["moves"]] == [(standby.name, "master-silent")], f"the moves are {report['moves']}")
    # and with what another machine saw, the drill has passed, which both nodes know.
    counts = dict.fromkeys(("late", "refused", "reset", "status"), 0)
    seen = lab.directory / "seen.json"
    seen.write_text(json.dumps({**counts, "due": 500, "answered": 480, "lost": 20, "timeout": 20, "at_least_ms": 950, "at_most_ms": 1_050}), encoding="utf-8")
    place = ["--config", str(master.config), "--socket", str(master.socket)]
    importing = ["ip", "netns", "exec", master.name, str(master.binary), "drill", "report", "--with", str(seen), *place]
    # The report does not count as modified, although the journal needs a second to record the measurement.
    with hung(master):
        process = subprocess.Popen(importing, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, env=CLEAN)
        time.sleep(1)
    told = process.communicate(timeout=30)[0]
    demand(process.returncode == 0 and "PASSED" in told and "another machine" in told, f"exit code {process.returncode}: {told}")
    wait_until("both nodes know", lambda: all(last_result(node, report)["verdict"] == "passed" for node in lab))
    lab.healthy()


PRIVATE = {"groups": (Group(addresses=("10.0.1.50",)),), "extra": DRILLS.replace("198.51.100.10", "10.0.1.50") + 'abort_after = "2s"\n'}


@scenario("drill", "a link drill against the observer does not block the probe; a deleted report is detected", **{**SETTINGS, **PRIVATE})
def link_to_observer(lab: Lab) -> None:
    # When the master blocks the witness, which probes a private VIP, for longer than abort_after,
    master, _ = lab.start()
    report, _ = made(master, "link", "--peer", "witness", "--for", "3s")
    # then the fault pauses once, and no request fails.
    demand(report["codes"] in ([], ["observer-busy"]) and report["measured"]["lost"] == 0, f"the report is {report}")
    demand((report["interrupted_at_ms"], report["for_ms"]) == (2000, 3000), f"the report is {report}")
    history = [str(master.binary), "drill", "history", "--config", str(master.config)]
    subprocess.run(history, check=True, capture_output=True, env=CLEAN)
    (master.state / "drills" / f"{report['id']}.json").unlink()
    wait_until("the history exits with 1", lambda: subprocess.run(history, check=False, capture_output=True, env=CLEAN).returncode == 1)


MANAGED = DRILLS + 'alertmanager = ["http://10.0.1.12:9093"]\n'
# Debian's finds its templates only where its package puts them.
START = 'mount --bind "$0/usr/share" /usr/share && exec "$0/usr/bin/prometheus-alertmanager" "$@"'
ROUTES = """
route: { receiver: oncall, group_wait: 0s }
receivers: [{ name: oncall, webhook_configs: [{ url: "http://127.0.0.1:9/" }] }]
"""


def fire(node, name):
    """As Prometheus does."""
    alerts = json.dumps([{"labels": {"alertname": name, "cluster": "lab"}}])
    post = ["curl", "-sSf", "-m", "5", "-H", "content-type: application/json", "-d", alerts, "http://10.0.1.12:9093/api/v2/alerts"]
    subprocess.run(["ip", "netns", "exec", node.name, *post], check=True, capture_output=True)


@scenario("drill", "an alert that fires in a drill is in its report, and none begins while one is active", **{**SETTINGS, "extra": MANAGED})
def alerts(lab):
    # Given an Alertmanager that knows of nothing,
    routes = lab.directory / "alertmanager.yml"
    routes.write_text(ROUTES, encoding="utf-8")
    storage = f"--storage.path={lab.directory / 'alertmanager'}"
    options = [f"--config.file={routes}", storage, "--cluster.listen-address=", "--web.listen-address=:9093"]
    manager = Service(lab.witness, "alertmanager", ["unshare", "--mount", "sh", "-c", START, ALERTMANAGER, *options])
    manager.start()
    ready = ["ip", "netns", "exec", lab.witness.name, "curl", "-sf", "-m", "1", "http://10.0.1.12:9093/-/ready"]
    wait_until("Alertmanager answers", lambda: subprocess.run(ready, capture_output=True, check=False).returncode == 0)
    master, _ = lab.start()
    running = struck(master, "link", "--for", "6s")
    # when an alert fires while nothing should move,
    fire(lab.witness, "VipwardAtRisk")
    report = json.loads(running.communicate(timeout=100)[0])
    # then the drill has failed, and says to whom the alert went;
    demand(report["verdict"] == "failed" and "unexpected-alert" in report["codes"], f"the report is {report}")
    seen = report["alerts"]["seen"][0]
    demand((seen["receivers"], seen["state"]) == (["oncall"], "active") and report["alerts"]["sent"] >= 1, f"the alerts are {report['alerts']}")
    # and as long as it is active there is no other.
    report, code = drill(master, "crash")
    demand((report["verdict"], code) == ("refused", 1) and "VipwardAtRisk" in str(report["reasons"]), f"it was made: {report}")
    manager.kill()
    lab.healthy()

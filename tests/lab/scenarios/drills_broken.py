"""Each kind of drill fails on a cluster with the defect that it is meant to detect, and clients are served afterwards."""

import json
import signal
import subprocess
import threading
from pathlib import Path
from typing import Any

from configuration import CLOUD_DEFAULTS
from host import Host
from lab import Lab, demand, wait_until
from scenarios import scenario
from scenarios.drills import DRILLS, SETTINGS, await_preconditions, begin, made, restart, rules, struck
from topology import API

Report = dict[str, Any]
ABORT_AFTER_S = 2
ABORTING = {**SETTINGS, "extra": DRILLS + f'abort_after = "{ABORT_AFTER_S}s"\n'}
# Needs nine minutes to detect a failure.
SLOW_CHECK = {
    "name": "nginx",
    "http": "http://127.0.0.1:80/healthz",
    "interval": "6s",
    "timeout": "5s",
    "rise": 1,
    "fall": 90,
    "fatal": True,
}
# Makes a node's health depend on the cloud API.
API_CHECK = {
    "name": "api",
    "tcp": f"{API}:4566",
    "interval": "300ms",
    "timeout": "300ms",
    "rise": 1,
    "fall": 4,
    "fatal": True,
}


def quiet(lab: Lab) -> tuple[Host, Host]:
    """Waits until a drill may start. Returns the master and the standby."""
    wait_until("no alarm is left", lambda: not any(node.alarms() for node in lab))
    master, standby = lab.healthy()
    return master, standby


def drop_clients(node: Host) -> None:
    """Its local health check still passes."""
    node.filter.add("clients", into=['iifname != "lo" tcp dport 80 drop'])


def demand_failed(report: Report, *codes: str) -> None:
    demand(
        report["verdict"] == "failed" and set(codes) <= set(report["codes"]), f"expected {codes}: {json.dumps(report)}"
    )


def demand_rolled_back(lab: Lab, report: Report, master: Host) -> None:
    demand(report["rolled_back"] is True and "vipward_drill" not in rules(master), f"no rollback: {json.dumps(report)}")
    demand(lab.cloud.holder() == master.name, f"the VIP is at {lab.cloud.holder()}")
    lab.users.served_by(master)


def stop(drill: subprocess.Popen[str]) -> Report:
    drill.terminate()
    report: Report = json.loads(drill.communicate(timeout=150)[0])
    return report


def await_takeover(standby: Host) -> None:
    wait_until(f"{standby} takes over", lambda: standby.group()["role"] == "master")


@scenario(
    "drill",
    "a switchover drill on a slow cloud rolls back if the standby serves no clients",
    **{**ABORTING, **CLOUD_DEFAULTS},
)
def switchover_to_broken_standby(lab: Lab) -> None:
    master, standby = lab.start()
    lab.cloud.realistic(lag=1)
    drop_clients(standby)
    report, code = made(master, "switchover", "--after", "3s")
    demand(code == 1, f"the exit code is {code}")
    demand_failed(report)
    demand({"aborted", "service-down"} & set(report["codes"]), f"the codes are {report['codes']}")
    demand_rolled_back(lab, report, master)


@scenario("drill", "a crash drill fails if the standby is elected but cannot move the VIP", **SETTINGS)
def crash_with_denied_claims(lab: Lab) -> None:
    master, standby = lab.start()
    # The preflight's dry runs still succeed.
    lab.cloud.fault("denied", node=standby, operations="mutating", dry_run=False)

    def restart_after_alarm() -> None:
        """The standby resigns as soon as the old master is back, which may be before the alarm."""
        wait_until("the standby's claims fail", lambda: "claim-failing" in standby.alarms())
        restart(master)

    threading.Thread(target=restart_after_alarm, daemon=True).start()
    report, _ = made(master, "crash")
    demand_failed(report, "move-unverified")
    raised = [it for it in report["timeline"] if it["event"] == "alarm-raised" and it["node"] == standby.name]
    demand(any("claim-failing" in it["detail"] for it in raised), f"the standby's alarms are {raised}")
    demand(lab.healthy()[0] is master, "the standby is still master")
    lab.users.served_by(master)


@scenario(
    "drill",
    "a silence drill rolls back to a node on probation if the standby serves no clients",
    timing={"restart_grace": "1s", "probation": "10min"},
    **ABORTING,
)
def silence_with_broken_standby(lab: Lab) -> None:
    master, standby = lab.start()
    drop_clients(standby)
    report, _ = made(master, "silence", "--for", "10min")
    demand_failed(report, "aborted")
    demand(report["for_ms"] == ABORT_AFTER_S * 1000, f"the fault lasted {report['for_ms']} ms")
    demand_rolled_back(lab, report, master)


@scenario(
    "drill",
    "a balancer drill is aborted if the health check does not detect the failure",
    **{**ABORTING, "checks": (SLOW_CHECK,)},
)
def balancer_with_slow_check(lab: Lab) -> None:
    master, _ = lab.start()
    report, _ = made(master, "balancer", "--for", "10min")
    demand_failed(report, "aborted", "move-count")
    demand_rolled_back(lab, report, master)


def is_loading_cpus(pid: int) -> bool:
    try:
        return any(path.read_text(encoding="utf-8") == "busy\n" for path in Path(f"/proc/{pid}/task").glob("*/comm"))
    except OSError:  # A thread has just ended.
        return False


@scenario(
    "drill",
    "link, api and busy drills fail if their fault causes a failover",
    alone=True,
    **{**SETTINGS, "checks": (API_CHECK,)},
)
def harmless_faults_that_move(lab: Lab) -> None:
    lab.start()
    # The second link cannot carry the heartbeats alone.
    master, standby = quiet(lab)
    drill = struck(master, "link", "--for", "1min")
    master.cut(1)
    await_takeover(standby)
    master.heal()
    demand_failed(stop(drill), "move-count")
    # A fatal check depends on the cloud API.
    master, standby = quiet(lab)
    drill = struck(master, "api", "--for", "1min")
    await_takeover(standby)
    demand_failed(stop(drill), "move-count")
    # The daemon gets no CPU time under load.
    master, standby = quiet(lab)
    await_preconditions(master, "busy")
    drill = begin(master, "busy", "--for", "1min")
    wait_until("the drill loads the CPUs", lambda: is_loading_cpus(drill.pid))
    master.daemon.send(signal.SIGSTOP)
    await_takeover(standby)
    master.daemon.send(signal.SIGCONT)
    demand_failed(stop(drill), "move-count")

"""The client outage for each event on the master: vipward beside keepalived with the AWS CLI.

    outage.py [--runs N] [--only EVENT...] [--json]        called by `bench/run --outage`

A client opens a new connection every 5 ms. Its outage is the longest gap between answers, less 5 ms, from the event until the traffic has
followed the VIP. On the realistic cloud vipward has `seamless = true`, and the traffic lag falls from the profile's maximum to zero over the runs.

keepalived's `track_process` needs the kernel's process events, which are not available in a namespace. It gets `track_file` instead, and the
file is written as soon as Nginx has exited, so its detection is as immediate as with `track_process`. Its adverts are 50 ms apart.

The exit code is 1 if a run fails or a target is missed.
"""
import argparse
import json
import statistics
import sys
import tempfile
import time
from dataclasses import asdict, dataclass, field
from pathlib import Path
from types import SimpleNamespace

HERE = Path(__file__).resolve().parent
sys.path.insert(0, str(HERE.parents[1] / "tests/lab"))

import keepalived  # noqa: E402
from cloud_profile import REALISTIC  # noqa: E402
from configuration import CLOUD_DEFAULTS, Group, Settings  # type: ignore[attr-defined]  # noqa: E402
from host import Host  # noqa: E402
from lab import Lab  # type: ignore[attr-defined]  # noqa: E402
from records import now  # noqa: E402
from scenarios.seamless import is_ready  # noqa: E402
from waiting import Unmet, demand, wait_until  # noqa: E402
from world import World  # noqa: E402

RECOMMENDED_GRACE_MS = 500
ADVERT_SECONDS = 0.05
REST_SECONDS = 1
EVENTS = {
    "exit": "nginx is killed",
    "crash": "nginx and the daemon are killed",
    "silence": "the host stops responding",
    "planned": "planned move",
}
# For each cloud, at a grace period of 0: the longest median outage in milliseconds, and the least ratio of keepalived's to it.
TARGETS = {"instant": (50, 10), "realistic": (150, 20)}


@dataclass
class Series:
    """The runs of one event with one daemon on one cloud."""

    event: str
    cloud: str
    grace_ms: int | None  # None stands for keepalived.
    runs: list[dict[str, float]] = field(default_factory=list)

    @property
    def seamless(self) -> bool:
        return self.cloud == "realistic" and self.grace_ms is not None

    @property
    def daemon(self) -> str:
        return "keepalived and the AWS CLI" if self.grace_ms is None else f"vipward, grace {self.grace_ms} ms" + ", seamless" * self.seamless

    @property
    def name(self) -> str:
        return f"{self.event}, {self.cloud}, {self.daemon}"

    def median(self, key: str = "outage_ms") -> float:
        return statistics.median(run[key] for run in self.runs)

    def settings(self) -> Settings:
        http = {"name": "nginx", "http": "http://127.0.0.1:80/healthz", "fatal": True}
        process = {"name": "nginx-process", "process": "nginx", "grace": f"{self.grace_ms}ms", "fatal": True}
        groups = (Group(keys={"seamless": True} if self.seamless else {}),)
        return Settings(**CLOUD_DEFAULTS, groups=groups, checks=() if self.grace_ms is None else (http, process))

    def start(self, lab: Lab) -> Host:
        """Starts the cluster, and returns its master."""
        for host in lab.balancers:
            host.nginx.start()
            wait_until("Nginx starts", host.files.loads)
        if self.grace_ms is None:
            return keepalived.start(lab, ADVERT_SECONDS)
        master: Host = lab.start()[0]
        if self.seamless:
            wait_until("both load balancers have tested the tunnel", lambda: all(map(is_ready, lab.balancers)))
        return master

    def inject(self, master: Host) -> None:
        if self.event == "exit":
            master.stop_nginx()
            if self.grace_ms is None:
                keepalived.report_exit(master)
        elif self.event == "crash":
            master.die()
        elif self.event == "silence":
            master.freeze()
        elif self.grace_ms is None:
            master.stop()  # keepalived has no switchover command. It resigns when it stops, and Nginx keeps running.
        else:
            demand(master.command("switchover", "web").returncode == 0, "the switchover failed")

    def measure(self, lab: Lab, lag: float) -> dict[str, float]:
        master = self.start(lab)
        standby = next(host for host in lab.balancers if host is not master)
        if self.cloud == "realistic":
            lab.cloud.realistic(lag)
        time.sleep(REST_SECONDS)
        demand(lab.cloud.holder() == master.name, "the VIP moved before the fault")
        since = now()
        self.inject(master)
        move = wait_until("the VIP moves", lambda: lab.cloud.moves(since=since))[0]
        time.sleep(max(move["at"] + move.get("lag", 0) - now(), 0))
        lab.users.served_by(standby)
        lab.users.settled()
        call = wait_until("the call is recorded", lambda: lab.cloud.changes(since=since))[0]
        return {"outage_ms": lab.users.outage_ms(since - 0.5), "call_ms": (call["arrived"] - since) * 1000, "lost": len(lab.users.lost(since - 0.1))}


def measure_all(series: list[Series], runs: int, directory: Path) -> None:
    """The series take turns, so that they share the machine's busy moments."""
    world = World(directory)
    try:
        for run in range(runs):
            lag = REALISTIC.traffic_lag * (1 - run / (runs - 1) if runs > 1 else 0.5)
            for one in series[:: -1 if run % 2 else 1]:
                records = directory / f"{run + 1}-{one.event}-{one.cloud}-{one.grace_ms}"
                records.mkdir()
                lab = Lab(world, SimpleNamespace(number=0, title=one.daemon, settings=one.settings()), records)
                try:
                    one.runs.append({key: round(value, 1) for key, value in one.measure(lab, lag).items()})
                    result = str(one.runs[-1])
                except Unmet as unmet:
                    result = f"failed: {unmet}"
                finally:
                    lab.end()
                print(f"   {run + 1} of {runs}: {one.name}: {result}", file=sys.stderr)
    finally:
        world.end()


def judge(series: list[Series], runs: int) -> tuple[str, list[str]]:
    """The table of results, and the targets that were missed."""
    lines = [
        "| event | cloud | daemon | client outage, median | worst | event to API call, median | requests lost, median | keepalived's outage is longer by |",
        "| --- | --- | --- | ---: | ---: | ---: | ---: | ---: |",
    ]
    misses = [f"{one.name}: only {len(one.runs)} of {runs} runs completed" for one in series if len(one.runs) < runs]
    rivals = {(one.event, one.cloud): one.median() for one in series if one.grace_ms is None and one.runs}
    for one in filter(lambda one: one.runs, series):
        ratio = rivals.get((one.event, one.cloud), 0) / max(one.median(), 0.1)
        figures = [one.median(), max(run["outage_ms"] for run in one.runs), one.median("call_ms"), one.median("lost")]
        cells = [EVENTS[one.event], one.cloud, one.daemon, *(f"{figure:,.0f}" for figure in figures)]
        cells.append(f"{ratio:.1f} ×" if ratio and one.grace_ms is not None else "")
        lines.append(f"| {' | '.join(cells)} |")
        most, least = TARGETS[one.cloud]
        if one.grace_ms == 0 and (one.median() > most or ratio < least):
            misses.append(f"{one.cloud}: {one.median():.0f} ms and {ratio:.1f} ×; the targets are {most} ms and {least} ×")
    return "\n".join(lines), misses


def main() -> int:
    parser = argparse.ArgumentParser(prog="bench/run --outage")
    parser.add_argument("--runs", type=int, default=10, help="runs of each event with each daemon on each cloud")
    parser.add_argument("--only", nargs="+", choices=EVENTS, default=list(EVENTS), metavar="EVENT", help=", ".join(EVENTS))
    parser.add_argument("--json", action="store_true")
    arguments = parser.parse_args()
    if arguments.runs < 1:
        parser.error("--runs must be at least 1")
    graces = (0, RECOMMENDED_GRACE_MS, None)  # The grace period applies only to the exit of Nginx.
    series = [Series(event, cloud, grace) for event in arguments.only for cloud in TARGETS for grace in graces if grace != 0 or event == "exit"]
    with tempfile.TemporaryDirectory(prefix="vipward-bench-") as directory:
        measure_all(series, arguments.runs, Path(directory))
    table, misses = judge(series, arguments.runs)
    if arguments.json:
        print(json.dumps({"keepalived": keepalived.version(), "series": [asdict(one) for one in series], "missed": misses}))
    else:
        print(f"{arguments.runs} runs of each; milliseconds; {keepalived.version()}", "", table, *(f"MISSED: {miss}" for miss in misses), sep="\n")
    return 1 if misses else 0


if __name__ == "__main__":
    sys.exit(main())

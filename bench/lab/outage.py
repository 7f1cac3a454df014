"""Measures the client outage for each event on the master: vipward beside keepalived with a `curl` hook.

docs/benchmarks.md describes the method. The exit code is 1 if a run fails or a target is missed.
"""

import argparse
import contextlib
import hashlib
import json
import os
import signal
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from dataclasses import asdict
from pathlib import Path
from types import SimpleNamespace
from typing import Any

LAB = Path(__file__).resolve().parents[2] / "tests/lab"
sys.path.insert(0, str(LAB))
sys.path.append(str(LAB.with_name("lvs")))

import keepalived  # noqa: E402
import outage_report  # noqa: E402
from lab import Lab  # type: ignore[attr-defined]  # noqa: E402
from outage_events import DAEMONS, EVENTS, SLOW_CLOUD_EVENTS, Series, measure  # noqa: E402
from records import now, read_lines  # noqa: E402
from waiting import Unmet  # noqa: E402
from world import World  # noqa: E402


class Campaign:
    """The requested runs, and the file to which each finished run adds a line."""

    def __init__(self, arguments: argparse.Namespace, directory: Path) -> None:
        self.runs: int = arguments.runs
        layout = {"has_witness": arguments.witness, "has_secondary_ip": arguments.secondary_ip}
        self.series = [Series(event, arguments.cloud, each, **layout) for event in arguments.only for each in DAEMONS]
        self.path: Path = arguments.results or directory / "results.jsonl"

        # Stored runs count only for the same binary, cloud delays and layout.
        program = hashlib.sha256(Path(os.environ["VIPWARD"]).read_bytes()).hexdigest()[:12]
        self.conditions = {"program": program, "cloud": arguments.cloud, "runs": self.runs, **layout}

    def add(self, series: Series, run: int, outcome: dict[str, Any]) -> None:
        with self.path.open("a", encoding="utf-8") as file:
            file.write(json.dumps({"conditions": self.conditions, "series": series.name, "run": run, **outcome}) + "\n")

    def finished(self, series: Series) -> dict[int, dict[str, Any]]:
        """Includes failed runs, so that continuing a measurement does not hide them."""
        lines = (line for line in read_lines(self.path) if line["conditions"] == self.conditions)
        return {line["run"]: line for line in lines if line["series"] == series.name}

    def pending(self) -> Iterator[tuple[Series, int]]:
        """The series take turns. Long and short cloud delays alternate, so that a partial result is not biased."""
        for run in sorted(range(self.runs), key=lambda run: min(run, self.runs - 1 - run)):
            for series in self.series[:: -1 if run % 2 else 1]:
                if run < series.runs(self.runs) and run not in self.finished(series):
                    yield series, run

    def results(self) -> outage_report.Results:
        return {
            series: {run: line["figures"] for run, line in sorted(self.finished(series).items()) if "figures" in line}
            for series in self.series
        }


def run_once(world: World, series: Series, run: int, runs: int, records: Path) -> dict[str, Any]:
    lab = Lab(world, SimpleNamespace(number=0, title=series.name, settings=series.layout()), records)
    try:
        return {"figures": measure(series, lab, run, runs)}
    except Unmet as unmet:
        return {"failed": str(unmet)}
    finally:
        lab.end()


def work(campaign: Campaign, directory: Path) -> None:
    """Runs one lab. The labs share the work: the first to create a run's directory performs that run."""
    world = World(Path(tempfile.mkdtemp(dir=directory)))
    try:
        for series, run in campaign.pending():
            records = directory / f"{run}-{series.name}"
            try:
                records.mkdir()
            except FileExistsError:
                continue

            started = now()
            outcome = run_once(world, series, run, series.runs(campaign.runs), records)
            campaign.add(series, run, outcome)
            print(f"   {series.name}, run {run} ({now() - started:.0f} s): {outcome}", file=sys.stderr)
    finally:
        world.end()


def run_labs(count: int, directory: str) -> None:
    """Runs each lab in its own namespaces, until the work is done or the user presses Ctrl-C."""
    command = [str(LAB / "run"), "--inside", sys.executable, *sys.argv, "--worker", directory]
    environment = {**os.environ, "TMPDIR": directory}
    labs = [subprocess.Popen(command, env=environment, start_new_session=True) for _ in range(count)]
    with contextlib.suppress(KeyboardInterrupt):
        for lab in labs:
            lab.wait()

    for lab in labs:
        if lab.poll() is None:
            os.killpg(lab.pid, signal.SIGKILL)
            lab.wait()


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="bench/run --outage", description=__doc__)
    parser.add_argument("--runs", type=int, default=5, help="runs of each event with each daemon")
    parser.add_argument("--cloud", choices=("realistic", "instant", "slow"), default="realistic")
    parser.add_argument("--only", nargs="+", choices=EVENTS, metavar="EVENT", help=", ".join(EVENTS))
    parser.add_argument("--witness", action="store_true", help="use a witness instead of the S3 arbiter")
    parser.add_argument("--secondary-ip", action="store_true", help="add a secondary IP to the Elastic IP's group")
    parser.add_argument("--at-once", type=int, default=1, metavar="N", help="clusters that share the CPUs")
    parser.add_argument("--results", type=Path, metavar="FILE", help="store each run here, and skip the stored runs")
    parser.add_argument("--report", action="store_true", help="only report the runs that --results has stored")
    parser.add_argument("--json", action="store_true")
    parser.add_argument("--worker", type=Path, help=argparse.SUPPRESS)

    arguments = parser.parse_args()
    if min(arguments.runs, arguments.at_once) < 1:
        parser.error("--runs and --at-once must be at least 1")
    if arguments.report and not arguments.results:
        parser.error("--report requires --results")

    events = SLOW_CLOUD_EVENTS if arguments.cloud == "slow" else tuple(EVENTS)
    arguments.only = arguments.only or events
    if not set(arguments.only) <= set(events):
        parser.error(f"--cloud {arguments.cloud} supports only these events: {', '.join(events)}")
    return arguments


def main() -> int:
    arguments = parse_arguments()
    if arguments.worker:
        work(Campaign(arguments, arguments.worker), arguments.worker)
        return 0

    with tempfile.TemporaryDirectory(prefix="vipward-bench-", ignore_cleanup_errors=True) as directory:
        campaign = Campaign(arguments, Path(directory))
        if not arguments.report and any(campaign.pending()):
            run_labs(arguments.at_once, directory)
        results = campaign.results()

    misses = list(outage_report.misses(results, arguments.runs))
    if arguments.json:
        series = [{**asdict(series), "runs": list(runs.values())} for series, runs in results.items()]
        print(json.dumps({"keepalived": keepalived.version(), "series": series, "missed": misses}))
    else:
        print(f"Medians, with the worst run in parentheses; {keepalived.version()}\n")
        print(outage_report.tables(results), "", *(f"MISSED: {miss}" for miss in misses), sep="\n")
    return 1 if misses else 0


if __name__ == "__main__":
    sys.exit(main())

"""The tables and targets of `bench/run --outage`."""

import statistics
from collections.abc import Iterator
from dataclasses import dataclass, replace

from cloud_profile import SLOW
from clusters import VIPS
from outage_events import BOTH_VIPS, DAEMONS, EVENTS, WORKER_HANG_SECONDS, Figures, Series

# The targets apply to the medians of vipward with `seamless`.
MAX_OUTAGE_MS = {"restart": 50, "exit": 50, "crash": 50, "api": 50, "hang": 300, "hang-api": 300, "zone": 600}
MIN_RATIO = {"exit": 50, "crash": 50, "hang": 15}
# Only new clients have this target. Keep-alive clients must wait for a reset, which would harm others if it came sooner.
MIN_RATIO |= {event: 2 for event in EVENTS if event.startswith("backend")}
# By how much a dead host's outage may exceed keepalived's.
MAX_EXCESS_MS = {"silence": 0, "silence-fast": 0, "silence-late": 1500}
MAX_FAILED_PERCENT = 0.5
# On the slow cloud, the targets apply to every run.
MAX_SLOW_CLOUD_OUTAGE_MS = SLOW.traffic_gap * 1000 + 100
ERRORS = ("refused", "unanswered", "reset")
# The completed runs of each series, by their number.
Results = dict[Series, dict[int, Figures]]


@dataclass
class Sample:
    """The completed runs of one series, for one kind of VIP."""

    series: Series
    kind: str
    runs: dict[int, Figures]

    def values(self, key: str) -> list[float]:
        return [run[self.kind][key] for run in self.runs.values() if key in run.get(self.kind, {})]

    def median(self, key: str = "outage_ms") -> float:
        return statistics.median(self.values(key))

    def cell(self, key: str = "outage_ms", digits: int = 0) -> str:
        values = self.values(key)
        return f"{self.median(key):,.{digits}f} ({max(values):,.{digits}f})" if values else "–"


@dataclass
class Comparison:
    """vipward and keepalived in the same event."""

    ours: Sample
    theirs: Sample

    @property
    def title(self) -> str:
        return EVENTS[self.ours.series.event]

    def cells(self, *keys: str, digits: int = 0) -> list[str]:
        return [sample.cell(key, digits) for key in keys for sample in (self.ours, self.theirs)]

    @property
    def ratio(self) -> float:
        return self.theirs.median() / max(self.ours.median(), 1)

    @property
    def lead_ms(self) -> float:
        """By how much vipward is faster: the median over pairs of runs with the same cloud delay and timing."""
        ours, theirs, kind = self.ours.runs, self.theirs.runs, self.ours.kind
        shared = ours.keys() & theirs.keys()
        return statistics.median(theirs[run][kind]["outage_ms"] - ours[run][kind]["outage_ms"] for run in shared)

    def slow_cloud_misses(self) -> Iterator[str]:
        if max(self.ours.values("outage_ms")) > MAX_SLOW_CLOUD_OUTAGE_MS:
            yield f"the outage exceeds {MAX_SLOW_CLOUD_OUTAGE_MS:.0f} ms"
        if any(self.ours.values("refused")):
            yield "connections were refused"
        if any(self.ours.values("broken")):
            yield "long connections broke"

    def misses(self) -> Iterator[str]:
        ours, event = self.ours, self.ours.series.event
        if event in MAX_OUTAGE_MS and ours.median() > MAX_OUTAGE_MS[event]:
            yield f"the outage exceeds {MAX_OUTAGE_MS[event]} ms"
        if event in MIN_RATIO and self.ratio < MIN_RATIO[event]:
            yield f"the outage is not {MIN_RATIO[event]} times shorter than keepalived's"
        if event in MAX_EXCESS_MS and -self.lead_ms > MAX_EXCESS_MS[event]:
            yield f"the outage exceeds keepalived's by {-self.lead_ms:,.0f} ms; the limit is {MAX_EXCESS_MS[event]:,} ms"

        if event in MAX_OUTAGE_MS | MIN_RATIO and event != "zone" and ours.median("refused") > 0:
            yield "connections were refused"
        if event == "zone" and any(ours.values("unanswered")):
            yield "requests failed"
        if any(ours.values("broken")):
            yield "long connections broke"

        if any(ours.values("moves")):
            yield "the VIP moved"

        if event == "worker" and ours.median("failed_percent") > MAX_FAILED_PERCENT:
            yield f"more than {MAX_FAILED_PERCENT} % of the connections failed"
        if event == "worker" and max(ours.values("status_ok_seconds")) > WORKER_HANG_SECONDS / 2:
            yield "the status was OK in the second half of the hang"


def samples(results: Results) -> list[Sample]:
    every = (Sample(series, kind, runs) for kind in (*VIPS, BOTH_VIPS) for series, runs in results.items())
    return [sample for sample in every if sample.values("outage_ms")]


def comparisons(results: Results) -> Iterator[Comparison]:
    for sample in samples(results):
        ours = replace(sample.series, daemon="vipward")
        if sample.series != ours and results[ours].keys() & sample.runs.keys():
            yield Comparison(Sample(ours, sample.kind, results[ours]), sample)


def misses(results: Results, runs: int) -> Iterator[str]:
    for series, completed in results.items():
        if len(completed) < series.runs(runs):
            yield f"{series.name}: only {len(completed)} of {series.runs(runs)} runs completed"

    for pair in comparisons(results):
        if pair.ours.series.seamless:
            missed = pair.slow_cloud_misses() if pair.ours.series.cloud == "slow" else pair.misses()
            yield from (f"{pair.title}, {pair.ours.kind}: {miss}" for miss in missed)


def table(subjects: list[str], figures: list[str], rows: list[list[str]]) -> str:
    alignment = ["---"] * len(subjects) + ["---:"] * len(figures)
    return "\n".join(f"| {' | '.join(row)} |" for row in (subjects + figures, alignment, *rows)) if rows else ""


def for_both(*figures: str) -> list[str]:
    return [f"{figure}, {daemon}" for figure in figures for daemon in DAEMONS]


def tables(results: Results) -> str:
    """The Markdown tables of docs/benchmarks.md, and the kinds of errors. bench/chart.py reads the first table."""
    outages, claims, workers, backends, shared = [], [], [], [], []
    for pair in comparisons(results):
        series, subject = pair.ours.series, [pair.title, pair.ours.kind]
        if series.event == "worker":
            workers.append([*subject, *pair.cells("failed_percent", digits=2), pair.ours.cell("status_ok_seconds", 1)])
        elif series.event == "shared-backend":
            shared.append([*subject, *pair.cells("moves", "broken")])
        elif series.has_backend:
            backends.append([*subject, *pair.cells("outage_ms", "keep_alive_ms", "failed", "cuts")])
        else:
            outages.append([*subject, *pair.cells("outage_ms", "failed", "broken")])

        if series.loses_host:
            claims.append([*subject, *pair.cells("claim_ms"), f"{pair.lead_ms:+,.0f}"])

    errors = [[each.series.name, each.kind, str(len(each.runs)), *map(each.cell, ERRORS)] for each in samples(results)]

    subject, gap, losses = ["Event on the master", "VIP"], "Longest gap", ("Failed requests", "Broken connections")
    texts = (
        table(subject, for_both(gap, *losses), outages),
        table(subject, [*for_both("Death to claim"), "vipward's lead in the outage"], claims),
        table(subject, [*for_both("% failed"), "Status last OK after, s"], workers),
        table(subject, for_both(gap, "Keep-alive outage", *losses), backends),
        table(["Event", "VIP"], for_both("Moves", "Broken connections"), shared),
        table(["Series", "VIP"], ["Runs", "Refused", "Unanswered", "Reset"], errors),
    )
    return "\n\n".join(filter(None, texts))

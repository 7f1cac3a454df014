"""The tables and targets of `bench/run --outage`."""

import statistics
from collections.abc import Iterator
from dataclasses import dataclass

from cloud_profile import SLOW
from clusters import VIPS
from outage_events import BOTH_VIPS, EVENTS, WORKER_HANG_SECONDS, Figures, Series, series_of

# The targets apply to the medians of vipward with `seamless`.
MAX_OUTAGE_MS = {"restart": 50, "exit": 50, "crash": 50, "api": 50, "hang": 300, "hang-api": 300, "zone": 600}
MIN_RATIO = {"exit": 50, "crash": 50, "hang": 15}
MIN_RATIO |= {event: 2 for event in EVENTS if event.startswith("backend")}
MIN_KEEP_ALIVE_RATIO = 2
MAX_FAILED_PERCENT = 0.5
# On the slow cloud, the targets apply to every run.
MAX_SLOW_CLOUD_OUTAGE_MS = SLOW.traffic_gap * 1000 + 100
ERRORS = ("refused", "unanswered", "reset", "broken")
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
        return f"{self.median(key):,.{digits}f} ({max(values):,.{digits}f})" if values else ""


@dataclass
class Comparison:
    """vipward and keepalived in the same event."""

    ours: Sample
    theirs: Sample

    @property
    def title(self) -> str:
        rival = self.theirs.series
        return EVENTS[rival.event] + (f"; {rival.interval_ms} ms adverts" if rival.event == "silence" else "")

    @property
    def ratio(self) -> float:
        return self.theirs.median() / max(self.ours.median(), 1)

    @property
    def lead_ms(self) -> float:
        """By how much vipward is faster: the median over pairs of runs with the same cloud delay."""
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
        if event == "silence" and ours.series.interval_ms == self.theirs.series.interval_ms and self.lead_ms < 0:
            yield "vipward is slower than keepalived"

        if event in MAX_OUTAGE_MS | MIN_RATIO and event != "zone" and ours.median("refused") > 0:
            yield "connections were refused"
        if event == "zone" and any(ours.values("unanswered")):
            yield "requests failed"
        if any(ours.values("broken")):
            yield "long connections broke"

        key = "keep_alive_ms"
        if ours.values(key) and ours.median(key) * MIN_KEEP_ALIVE_RATIO > self.theirs.median(key):
            yield f"the outage of keep-alive clients is not {MIN_KEEP_ALIVE_RATIO} times shorter than keepalived's"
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
        ours = series_of(sample.series.event, sample.series.cloud)[0]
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


def table(header: list[str], rows: list[list[str]]) -> str:
    alignment = ["---", "---"] + ["---:"] * (len(header) - 2)
    return "\n".join(f"| {' | '.join(row)} |" for row in (header, alignment, *rows)) if rows else ""


def tables(results: Results) -> str:
    """Markdown tables. The first has the format that bench/chart.py reads."""
    outages, workers, keep_alive, shared = [], [], [], []
    for pair in comparisons(results):
        ours, theirs = pair.ours, pair.theirs
        if ours.series.event == "worker":
            shares = [sample.cell("failed_percent", 2) for sample in (ours, theirs)]
            workers.append([pair.title, ours.kind, *shares, ours.cell("status_ok_seconds", 1)])
        elif ours.series.event == "shared-backend":
            counts = [f"{sample.median(key):.0f}" for key in ("moves", "broken") for sample in (ours, theirs)]
            shared.append([pair.title, ours.kind, *counts])
        else:
            advantage = [f"{pair.ratio:,.1f}", f"{pair.lead_ms:,.0f}"]
            outages.append([pair.title, ours.kind, ours.cell(), theirs.cell(), *advantage])

        if ours.values("keep_alive_ms"):
            cells = [sample.cell("keep_alive_ms") for sample in (ours, theirs)]
            keep_alive.append([pair.title, f"{ours.kind}, keep-alive clients", *cells])

    errors = [[each.series.name, each.kind, str(len(each.runs)), *map(each.cell, ERRORS)] for each in samples(results)]

    subject = ["Event on the master", "VIP"]
    texts = (
        table([*subject, "vipward, ms", "keepalived, ms", "Ratio", "vipward's lead in paired runs, ms"], outages),
        table([*subject, "vipward, % failed", "keepalived, % failed", "Status last OK after, s"], workers),
        table([*subject, "vipward, ms", "keepalived, ms"], keep_alive),
        table(["Event", "VIP", "vipward, moves", "keepalived, moves", "vipward, cuts", "keepalived, cuts"], shared),
        table(["Series", "VIP", "Runs", "Refused", "Unanswered", "Reset", "Long connections broken"], errors),
    )
    return "\n\n".join(filter(None, texts))

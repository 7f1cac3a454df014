"""Requires that heartbeats are on time whenever the test machine itself runs."""

import contextlib
import itertools
import threading
from collections import Counter
from dataclasses import dataclass

from lab import Lab, Unmet
from records import now
from retries import Interval
from stalls import StallMonitor

SAMPLE_SECONDS = 0.2
MAX_EXCUSED_SHARE = 0.5


class Counts:
    """The sums of all nodes' counters: heartbeats, those lost or late by more than an interval, and rejected messages."""

    def __init__(self, lab: Lab) -> None:
        self.refused: Counter[str] = Counter()
        self.beats = self.late = 0.0

        interval = f'le="{lab.settings.heartbeat_ms / 1000:g}"'  # One of the histogram's own bounds.
        for line in (line for node in lab for line in node.get("/metrics").splitlines()):
            series, _, count = line.rpartition(" ")
            if series.startswith("vipward_messages_rejected_total{"):
                self.refused[series.split('"')[1]] += float(count)
            elif series.startswith("vipward_heartbeats_lost_total{"):
                self.late += float(count)
            elif series.startswith("vipward_heartbeat_rtt_seconds_bucket{") and 'le="+Inf"' in series:
                self.beats, self.late = self.beats + float(count), self.late + float(count)
            elif series.startswith("vipward_heartbeat_rtt_seconds_bucket{") and interval in series:
                self.late -= float(count)


@dataclass(frozen=True)
class Sample:
    """The counters, which were read at some time between `start` and `end`."""

    start: float
    end: float
    beats: float
    late: float


# EXEMPTION: a quiet run accepts late heartbeats in a sample that overlaps a measured stall of the test machine, if the stall
# lasts at least half a heartbeat interval. Such samples may contain at most half of all heartbeats. Reason: Some
# hypervisors pause a busy guest for 100 ms every few seconds, so that no attempt is free of stalls.
class Punctual:
    """Requires that no heartbeat of any node is lost, or late by more than an interval, while this context is entered.

    That is a duration, so a shared run does not judge it.
    """

    def __init__(self, lab: Lab) -> None:
        self.lab = lab
        self.interval = lab.settings.heartbeat_ms / 1000
        self.samples: list[Sample] = []
        self.stalls: list[Interval] = []
        self.finished = threading.Event()
        self.sampler = threading.Thread(target=self.sample_until_finished)

    def __enter__(self) -> "Punctual":
        if self.lab.is_shared:
            return self

        self.sample()
        self.monitor = StallMonitor(is_precise=False)
        self.sampler.start()
        return self

    def __exit__(self, exception_type: object, *_: object) -> None:
        if self.lab.is_shared:
            return

        self.finished.set()
        self.sampler.join()

        with contextlib.closing(self.monitor):
            if exception_type is not None:
                return
            self.sample()
            self.stalls = [(start, end) for start, end in self.monitor.take() if end - start >= self.interval / 2]

        self.judge()

    def sample(self) -> None:
        start = now()
        counts = Counts(self.lab)
        self.samples.append(Sample(start, now(), counts.beats, counts.late))

    def sample_until_finished(self) -> None:
        while not self.finished.wait(SAMPLE_SECONDS):
            with contextlib.suppress(Unmet):  # The next sample includes what this one would have counted.
                self.sample()

    def machine_stalled(self, since: float, until: float) -> bool:
        return any(start < until and since < end for start, end in self.stalls)

    def judge(self) -> None:
        excused = 0.0
        for before, after in itertools.pairwise(self.samples):
            beats, late = after.beats - before.beats, after.late - before.late
            # A heartbeat is counted when it ends, which can be shortly after the stall that delayed it.
            period = before.start - self.interval, after.end

            if late and self.machine_stalled(*period):
                excused += beats
            else:
                message = f"{late:.0f} of {beats:.0f} heartbeats were lost, or late by more than an interval"
                self.lab.timely(not late, message, *period)

        first, last = self.samples[0], self.samples[-1]
        beats = last.beats - first.beats
        message = f"stalls of the machine left {excused:.0f} of {beats:.0f} heartbeats unjudged"
        self.lab.timely(excused <= MAX_EXCUSED_SHARE * beats, message, first.start, last.end)

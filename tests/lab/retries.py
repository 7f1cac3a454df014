"""Decides whether a failed scenario may be repeated.

A failure is final unless it is marked as timing, with the intervals that it concerns. A scenario is repeated only if every one of
its failures is marked, and the test machine stalled in each of those intervals.
"""

from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, replace

# The start and the end, in seconds of `records.now`.
Interval = tuple[float, float]
MAX_RETRIES = 2
MIN_STALL_MS = 50


def overlap(first: Interval, second: Interval) -> bool:
    return first[0] < second[1] and second[0] < first[1]


@dataclass(frozen=True)
class Failure:
    """One reason why a scenario failed. Only a timing failure has intervals."""

    message: str
    intervals: tuple[Interval, ...] = ()
    min_stall_ms: float = MIN_STALL_MS  # A shorter stall cannot have caused the failure.

    def is_explained_by(self, stalls: Iterable[Interval]) -> bool:
        long_stalls = [(start, end) for start, end in stalls if (end - start) * 1000 >= self.min_stall_ms]
        return bool(self.intervals) and all(
            any(overlap(stall, interval) for stall in long_stalls) for interval in self.intervals
        )

    def with_evidence(self, stalls: Iterable[Interval]) -> "Failure":
        """Adds the stalls during a timing failure to its message, including those that are too short to explain it."""
        if not self.intervals:
            return self

        durations = [
            f"{(end - start) * 1000:.0f} ms"
            for start, end in sorted(stalls)
            if any(overlap((start, end), interval) for interval in self.intervals)
        ]
        return replace(self, message=f"{self.message} (stalls of the machine: {', '.join(durations) or 'none'})")


def run_with_retries(
    title: str, attempt: Callable[[int], Sequence[Failure]], take_stalls: Callable[[], list[Interval]]
) -> Sequence[Failure]:
    """Calls `attempt` with 0, 1, ..., and returns the last attempt's failures. Prints one line per retry, which `tests/run` counts."""
    for retry in range(MAX_RETRIES):
        take_stalls()
        failures = attempt(retry)
        stalls = take_stalls()
        if not failures or not all(failure.is_explained_by(stalls) for failure in failures):
            return [failure.with_evidence(stalls) for failure in failures]
        print(f"   retried: {title}: the machine stalled: {failures[0].message}")
    return attempt(MAX_RETRIES)

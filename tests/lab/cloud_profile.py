"""How long the cloud takes when nothing fails.

The realistic profile is the simulated cloud's, so that the lab, the demo and the benchmarks share its figures. They are assumptions:
see docs/internals/simulated-cloud.md.
"""

import json
from dataclasses import dataclass, replace
from pathlib import Path

DEFINITION = Path(__file__).resolve().parents[2] / "crates/sim-cloud/realistic.json"


@dataclass(frozen=True)
class Profile:
    """Delays in seconds. The default is an instant cloud."""

    write_latency: float = 0  # Until a mutating call takes effect and is answered.
    traffic_lag: float = 0  # From then until packets follow.
    stale_reads: float = 0  # From then until reads show the change.
    connect_latency: float = 0  # Until a new connection to the API can be used.
    traffic_gap: float = 0  # The last part of `traffic_lag`, in which a moved Elastic or secondary IP gets no packets.
    storage_read: float = 0  # Until S3 answers a read, including the mock's own time.
    storage_write: float = 0  # The same for a write.
    exact: bool = False  # Whether the time that the mock itself needs for a change is deducted from `traffic_lag`.


def read(path: Path) -> Profile:
    """Reads a faults document of the simulated cloud whose durations are in milliseconds."""
    seconds = {
        key: int(text.removesuffix("ms")) / 1000 for key, text in json.loads(path.read_text(encoding="ascii")).items()
    }
    return Profile(write_latency=seconds.pop("late_landing"), **seconds)


REALISTIC = read(DEFINITION)
STORAGE = Profile(storage_read=0.025, storage_write=0.06)  # Only the benchmarks add these delays.
SLOW_MOVE_SECONDS = 6
SLOW = replace(REALISTIC, traffic_lag=SLOW_MOVE_SECONDS - REALISTIC.write_latency, traffic_gap=1)

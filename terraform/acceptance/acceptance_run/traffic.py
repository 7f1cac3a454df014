"""What the probe instance sees as a client."""

import contextlib
from collections import Counter
from collections.abc import Iterator
from itertools import pairwise
from typing import Any

from .outcome import require
from .ssh import Machine

INTERVAL_SECONDS = 0.05
# Longer than the bridge needs for any event, and shorter than a move of the VIP.
MAX_GAP_MS = 1000


class Traffic:
    """The requests of one measurement: when each was sent, and the node that answered or the kind of failure."""

    def __init__(self, ip: str) -> None:
        self.ip = ip
        self.samples: list[tuple[float, str]] = []
        self.breaks: list[float] = []

    def answered_by(self, node: str) -> list[float]:
        return [sent for sent, answer in self.samples if answer == node]

    def failures(self) -> dict[str, int]:
        return dict(Counter(answer[1:] for _, answer in self.samples if answer.startswith("!")))

    def longest_gap_ms(self) -> int:
        """The upper bound of the longest outage: the time between two successful requests."""
        times = [
            self.samples[0][0],
            *(sent for sent, answer in self.samples if not answer.startswith("!")),
            self.samples[-1][0],
        ]
        return round(1000 * max(later - earlier for earlier, later in pairwise(times)))

    def require_none_refused(self) -> None:
        refused = self.failures().get("refused")
        require(not refused, f"{refused} connections to {self.ip} were refused")

    def require_bridged(self) -> None:
        """A broken bridge can also drop connections instead of refusing them, which only the gap shows."""
        self.require_none_refused()
        gap = self.longest_gap_ms()
        require(gap < MAX_GAP_MS, f"new connections to {self.ip} paused for {gap} ms")

    def summary(self) -> dict[str, Any]:
        return {
            "requests": len(self.samples),
            "failed requests": self.failures(),
            "longest gap (ms)": self.longest_gap_ms(),
            "long connections broken": len(self.breaks),
        }


@contextlib.contextmanager
def measure(probe: Machine, ip: str, interval: float = INTERVAL_SECONDS) -> Iterator[Traffic]:
    """Sends requests during the block. The result is available afterwards."""
    traffic = Traffic(ip)
    with probe.python("client.py", "requests", ip, str(interval)) as output:
        yield traffic
    result = output.result()
    traffic.samples, traffic.breaks = [(sent, answer) for sent, answer in result["samples"]], result["breaks"]


def ask(machine: Machine, program: str, *arguments: str) -> Any:
    """The result of a remote program that ends without being told to."""
    with machine.python(program, *arguments) as output:
        pass
    return output.result()


def fetch(probe: Machine, ip: str, path: str = "/node") -> str:
    page = str(ask(probe, "client.py", "get", ip, path))
    require(not page.startswith("!"), f"a request to {ip} failed: {page[1:]}")
    return page

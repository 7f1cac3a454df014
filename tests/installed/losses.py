"""Compares what the same clients have lost in the same event, with and without vipward.

Both sides get the same requests at the same instants, so their counts are comparable. No duration is judged.
"""

import enum
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass, field

# The interval between the requests of each kind of client.
PACE_SECONDS = 0.25
# EXEMPTION: A kind of client that gets error responses without vipward may get 3 s more of them with it. Reason: Each
# HAProxy returns a server to service at its own check, which runs every 2 s, and an outage's edges fall between requests.
EXTRA_ERRORS = round(3 / PACE_SECONDS)


class Kind(enum.Enum):
    NEW = "new connections"
    KEEP_ALIVE = "keep-alive"
    HTTP2 = "HTTP/2 requests"
    HTTP2_STREAM = "HTTP/2 streams"
    HTTP2_SLOW_POST = "slow HTTP/2 POSTs"
    WEBSOCKET = "WebSockets"
    SLOW_UPLOAD = "slow uploads"
    SLOWLY_READ_UPLOAD = "uploads that the backend reads slowly"
    SLOW_DOWNLOAD = "slow downloads"


# The other kinds send one request, which lasts until the event is over.
REPEATING = (Kind.NEW, Kind.KEEP_ALIVE, Kind.HTTP2)
# The kinds to which the backend keeps sending.
STREAMING = (Kind.HTTP2_STREAM, Kind.WEBSOCKET, Kind.SLOW_DOWNLOAD)


class Loss(enum.Enum):
    ERROR = "error responses"
    CUT = "cut or unanswered"
    RECONNECTED = "idle connections closed"
    UNCONFIRMED = "POSTs executed but reported as failed"
    MISCOUNTED = "POSTs confirmed but not executed exactly once"


@dataclass(frozen=True)
class Request:
    site: str
    kind: Kind
    # The name of the application that has served it.
    server: str | None
    loss: Loss | None = None
    # The number of a POST.
    order: int | None = None


@dataclass
class Record:
    """What has happened on one side. The requests are in the order of their ends."""

    requests: list[Request] = field(default_factory=list)
    # How often the backends have executed each POST.
    executions: Counter[int] = field(default_factory=Counter)

    def of(self, site: str, kind: Kind) -> list[Request]:
        return [request for request in self.requests if (request.site, request.kind) == (site, kind)]

    def losses(self, site: str, kind: Kind) -> Counter[Loss]:
        requests = self.of(site, kind)
        losses = Counter(request.loss for request in requests if request.loss)

        for request in requests:
            if request.order is None:
                continue
            executions = self.executions[request.order]
            if request.server and executions != 1:
                losses[Loss.MISCOUNTED] += 1
            elif not request.server and executions:
                losses[Loss.UNCONFIRMED] += 1
        return losses


@dataclass(frozen=True)
class Effect:
    """What an event does without vipward."""

    # The site whose clients get errors. All other clients lose nothing.
    failing_site: str | None = None
    # EXEMPTION: Closed idle connections are not counted in an event that reloads the load balancer. Reason: The reload
    # closes them itself, and their number is a matter of chance. The repeated request must still succeed, and run once.
    reloads: bool = False


@dataclass(frozen=True)
class Comparison:
    # Each site with each kind of client that it has.
    clients: list[tuple[str, Kind]]
    effect: Effect
    without: Record
    with_vipward: Record

    def faults(self) -> list[str]:
        return [*self._harms(), *self._flaws()]

    def table(self) -> str:
        def describe(record: Record, site: str, kind: Kind) -> str:
            servers = Counter(request.server for request in record.of(site, kind) if request.server)
            counts = [f"{count} served by {server}" for server, count in servers.items()]
            return ", ".join(counts + [f"{count} {loss.value}" for loss, count in record.losses(site, kind).items()])

        return "\n".join(
            f"{site}, {kind.value}: {describe(self.with_vipward, site, kind)}"
            f" | without vipward: {describe(self.without, site, kind)}"
            for site, kind in self.clients
        )

    def _losses(self, record: Record, site: str, kind: Kind) -> Counter[Loss]:
        losses = record.losses(site, kind)
        if self.effect.reloads:
            del losses[Loss.RECONNECTED]
        return losses

    def _harms(self) -> Iterator[str]:
        """Each way of losing is compared separately, so that fewer error responses do not excuse a cut connection."""
        for site, kind in self.clients:
            baseline = self._losses(self.without, site, kind)
            for loss, count in self._losses(self.with_vipward, site, kind).items():
                allowance = EXTRA_ERRORS if loss is Loss.ERROR and baseline[loss] else 0
                if count > baseline[loss] + allowance:
                    yield f"{site}, {kind.value}: {count} {loss.value} with vipward, and {baseline[loss]} without"

    def _flaws(self) -> Iterator[str]:
        """The reasons for which equal losses would prove nothing."""
        for site, kind in self.clients:
            name, control, trial = (
                f"{site}, {kind.value}",
                self.without.of(site, kind),
                self.with_vipward.of(site, kind),
            )
            if not control or len(control) != len(trial):
                yield f"{name}: {len(trial)} requests were sent with vipward, and {len(control)} without"
            elif kind in REPEATING and not all(
                requests[end].server for requests in (control, trial) for end in (0, -1)
            ):
                yield f"{name}: the clients were not served both before and after the event"

            losses = self._losses(self.without, site, kind)
            if site != self.effect.failing_site and losses:
                yield f"{name}: the clients have lost requests without vipward, although their site was healthy"
            elif site == self.effect.failing_site and kind in REPEATING and not losses[Loss.ERROR]:
                yield f"{name}: the event has caused no error without vipward"

        if site_name := self.effect.failing_site:
            # The requests have failed, or they were diverted to a different server.
            if len({request.server for request in self.with_vipward.of(site_name, Kind.NEW)}) < 2:
                yield f"{site_name}: the event has not reached the clients of the cluster"

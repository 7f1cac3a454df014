"""Clients that keep their connection open, and reconnect when it is cut."""

import contextlib
import math
import socket
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass, field

from .client import Service, exchange, secure
from .network import inside

INTERVAL = 0.25
CONNECT_TIMEOUT = 0.5
# A socket option of Linux 6.15, for which Python has no name.
TCP_RTO_MAX_MS = 44


@dataclass
class Wait:
    """The time from sending a message until its response, or until the end of the connection."""

    began: float
    ended: float = math.inf


@dataclass
class Session:
    """One established connection."""

    opened: float
    # Empty until the first response.
    server: str = ""
    waits: list[Wait] = field(default_factory=list)
    # When the connection was reset or closed by the other end.
    cut: float | None = None


def keep_alive(connection: socket.socket, service: Service, session: Session) -> None:
    """Sends the next request, as a browser or a connection pool does."""
    session.server = exchange(connection, service, "/").server


def stream(connection: socket.socket, service: Service, session: Session) -> None:
    """Opens the stream or sends a ping on it, as a WebSocket client does."""
    if not session.server:
        session.server = exchange(connection, service, "/stream", "Connection: upgrade", "Upgrade: echo").server
        return

    connection.sendall(b".")
    if not connection.recv(1):
        raise ConnectionError("closed")


def send_every_second(connection: socket.socket) -> None:
    """A reset can only answer a packet. An idle client therefore probes, and a waiting one retransmits, once per second."""
    connection.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    for option, value in [(socket.TCP_KEEPIDLE, 1), (socket.TCP_KEEPINTVL, 1), (socket.TCP_KEEPCNT, 127)]:
        connection.setsockopt(socket.IPPROTO_TCP, option, value)

    with contextlib.suppress(OSError):
        connection.setsockopt(socket.IPPROTO_TCP, TCP_RTO_MAX_MS, 1000)
        # The kernel would otherwise give up after 15 retransmissions, which would look like a reset.
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, 127_000)


class LastingClient:
    """Uses one connection at a time. It has no timeout, so a hung connection stays visible."""

    def __init__(
        self, space: str, address: str, service: Service, use: Callable[[socket.socket, Service, Session], None]
    ) -> None:
        self.address, self.service, self._use = address, service, use
        self.sessions: list[Session] = []
        self._stopped = threading.Event()
        threading.Thread(target=self._run, args=(space,), daemon=True).start()

    def stop(self) -> None:
        """Does not wait for a hung connection."""
        self._stopped.set()

    def _run(self, space: str) -> None:
        with inside(space):
            while not self._stopped.wait(INTERVAL):
                with (
                    contextlib.suppress(OSError),
                    socket.create_connection((self.address, self.service.port), CONNECT_TIMEOUT) as connection,
                ):
                    self._hold(connection)

    def _hold(self, connection: socket.socket) -> None:
        connection.settimeout(None)
        send_every_second(connection)

        now = time.monotonic()
        session = Session(now, waits=[Wait(now)])
        self.sessions.append(session)

        try:
            with secure(connection, self.service) as channel:
                while True:
                    self._use(channel, self.service, session)
                    session.waits[-1].ended = time.monotonic()
                    if self._stopped.wait(INTERVAL):
                        return
                    session.waits.append(Wait(time.monotonic()))
        except OSError:
            session.cut = session.waits[-1].ended = time.monotonic()

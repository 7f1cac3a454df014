"""A client that opens new connections at a fixed rate, and records which of them fail."""

import selectors
import socket
import threading
import time

import network

INTERVAL_SECONDS = 0.01
TIMEOUT_SECONDS = 0.5  # Shorter than TCP's first retransmission of a SYN.


class Client(threading.Thread):
    """Each connection sends one line, and succeeds if a server answers in time."""

    def __init__(self, address: str, port: int) -> None:
        super().__init__(daemon=True)
        self.service = (address, port)
        self.pending: dict[socket.socket, float] = {}
        self.selector = selectors.DefaultSelector()
        self.stopping = threading.Event()

        # The start times of the finished connections.
        self.served: list[float] = []
        self.failed: list[float] = []
        self.start()

    def run(self) -> None:
        due = time.monotonic()
        with network.inside("client"), self.selector:
            while self.pending or not self.stopping.is_set():
                now = time.monotonic()
                if now >= due:
                    due = max(due + INTERVAL_SECONDS, now)
                    if not self.stopping.is_set():
                        self.connect(now)

                ready = {key.data: events for key, events in self.selector.select(due - now)}
                for connection, started in list(self.pending.items()):
                    if connection in ready:
                        self.advance(connection, ready[connection])
                    elif now - started > TIMEOUT_SECONDS:
                        self.finish(connection, served=False)

    def connect(self, now: float) -> None:
        connection = socket.socket(type=socket.SOCK_STREAM | socket.SOCK_NONBLOCK)
        connection.connect_ex(self.service)
        self.pending[connection] = now
        self.selector.register(connection, selectors.EVENT_WRITE, connection)

    def advance(self, connection: socket.socket, events: int) -> None:
        try:
            if events & selectors.EVENT_WRITE:
                connection.send(b"hello\n")
                self.selector.modify(connection, selectors.EVENT_READ, connection)
            else:
                self.finish(connection, served=bool(connection.recv(100)))
        except OSError:
            self.finish(connection, served=False)

    def finish(self, connection: socket.socket, *, served: bool) -> None:
        (self.served if served else self.failed).append(self.pending.pop(connection))
        self.selector.unregister(connection)
        connection.close()

    def is_served(self, since: float, seconds: float) -> bool:
        """Whether connections have succeeded for this long, after `since` and after the last failure."""
        return max(self.served, default=0) - max([since, *self.failed]) >= seconds

    def failures(self, since: float) -> list[float]:
        """The start times of the failed connections, including those in progress at `since`."""
        return [started for started in self.failed if started > since - TIMEOUT_SECONDS]

    def outage_ms(self, since: float) -> float:
        """The time from the first failed connection to the last."""
        failed = self.failures(since)
        return 1000 * (max(failed) - min(failed) + INTERVAL_SECONDS) if failed else 0

    def close(self) -> None:
        self.stopping.set()
        self.join()

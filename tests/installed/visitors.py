"""The clients of the catalogue's busy site."""

import contextlib
import http.client
import random
import socket
import threading
import time
from collections.abc import Iterator
from dataclasses import dataclass

from harness.catalogue.sites import SERVER_NAME
from harness.network import inside
from harness.site import CLIENT
from harness.waiting import require

TIMEOUT_SECONDS = 10
UPGRADE = f"GET /stream HTTP/1.1\r\nHost: {SERVER_NAME}\r\nConnection: upgrade\r\nUpgrade: echo\r\n\r\n".encode()


@dataclass(frozen=True)
class Visit:
    seconds: float
    is_served: bool


@contextlib.contextmanager
def visiting(
    vip: str, count: int, path: str = "/", pause: float = 0.2, *, keep_alive: bool = True
) -> Iterator[list[Visit]]:
    """Each visitor sends one request after another, on a keep-alive connection or on a new one each time."""
    visits: list[Visit] = []
    stopped = threading.Event()

    def visit() -> None:
        with inside(CLIENT), contextlib.closing(http.client.HTTPConnection(vip, timeout=TIMEOUT_SECONDS)) as connection:
            while not stopped.wait(pause * random.uniform(0.5, 1.5)):
                began, is_served = time.monotonic(), request(connection, path)
                visits.append(Visit(time.monotonic() - began, is_served))
                if not keep_alive:
                    connection.close()

    for _ in range(count):
        threading.Thread(target=visit, daemon=True).start()
    try:
        yield visits
    finally:
        stopped.set()


def request(connection: http.client.HTTPConnection, path: str) -> bool:
    try:
        connection.request("GET", path, headers={"Host": SERVER_NAME})
        response = connection.getresponse()
        response.read()
    except (OSError, http.client.HTTPException):
        connection.close()
        return False
    return response.status == 200


class Session:
    """A WebSocket or a database session, which exchanges a message every `period` seconds."""

    def __init__(self, vip: str, port: int, period: float) -> None:
        self.name, self.port = f"{vip}:{port} with a message every {period} s", port
        self._is_cut, self._turn = False, threading.Lock()
        with inside(CLIENT):
            self._socket = socket.create_connection((vip, port), TIMEOUT_SECONDS)

        self._socket.sendall(UPGRADE)
        require(b" 101 " in self._socket.recv(4096), f"the session to {self.name} was not accepted")
        threading.Thread(target=self._converse, args=(period,), daemon=True).start()

    def works(self) -> bool:
        with self._turn:
            try:
                self._socket.sendall(b"?")
                self._is_cut |= self._socket.recv(1) != b"?"
            except OSError:
                self._is_cut = True
            return not self._is_cut

    def _converse(self, period: float) -> None:
        while self.works():
            time.sleep(period)

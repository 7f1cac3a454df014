"""Downloads that stay in progress for as long as a test needs, because their client does not read."""

import contextlib
import http.client
import socket

import network
from vpc import LARGE
from waiting import Unmet, demand

COUNT = 18  # Enough to reach every server.
RECEIVE_BUFFER = 2048
TIMEOUT_SECONDS = 30


class PausedDownloads(contextlib.ExitStack):
    def __init__(self, cluster):
        super().__init__()
        with network.inside(cluster.clients[0]):
            self.open = [self.enter_context(socket.socket()) for _ in range(COUNT)]

        for connection in self.open:
            connection.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, RECEIVE_BUFFER)
            connection.settimeout(TIMEOUT_SECONDS)
            connection.connect((cluster.vip, 80))
            connection.sendall(b"GET /large HTTP/1.1\r\nHost: test\r\n\r\n")
            demand(0 < len(connection.recv(LARGE, socket.MSG_PEEK)) < LARGE, "the download is not in progress")

    def finish(self):
        """Requires every download to complete."""
        for connection in self.open:
            with connection, http.client.HTTPResponse(connection) as response:
                try:
                    response.begin()
                    demand(len(response.read()) == LARGE, "a download is incomplete")
                except (OSError, http.client.HTTPException) as error:
                    raise Unmet(f"a download broke: {error!r}") from error

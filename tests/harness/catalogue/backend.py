"""The application behind the catalogue's load balancers."""

import contextlib
import http.server
import threading
from collections.abc import Iterator

from ..site import ROUTER

PORT = 9000
ADDRESS = f"{ROUTER}:{PORT}"


class Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def handle(self) -> None:
        with contextlib.suppress(OSError):  # The load balancer may die at any time.
            super().handle()

    def do_GET(self) -> None:
        if self.headers["Upgrade"]:
            self.echo()
            return

        self.send_response(200)
        self.send_header("Content-Length", "0")
        self.end_headers()

    def echo(self) -> None:
        """Turns the connection into a stream, as a WebSocket server does, and returns whatever arrives."""
        self.send_response(101)
        self.send_header("Connection", "upgrade")
        self.send_header("Upgrade", "echo")
        self.end_headers()

        self.close_connection = True
        while message := self.connection.recv(4096):
            self.connection.sendall(message)

    def log_message(self, format: str, *args: object) -> None:
        pass


class Server(http.server.ThreadingHTTPServer):
    # A load balancer that resumes after a hang forwards its whole accept queue at once.
    request_queue_size = 1024


@contextlib.contextmanager
def running() -> Iterator[None]:
    """Serves on the router, which must have been built."""
    with Server((ROUTER, PORT), Handler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield
        finally:
            server.shutdown()

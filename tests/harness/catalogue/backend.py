"""The application behind the catalogue's load balancers."""

import asyncio
import contextlib
import threading
from collections.abc import Iterator

from ..site import ROUTER

PORT = 9000
ADDRESS = f"{ROUTER}:{PORT}"
RESPONSE = b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n"
UPGRADE = b"HTTP/1.1 101 Switching Protocols\r\nConnection: upgrade\r\nUpgrade: echo\r\n\r\n"
# A load balancer that resumes after a hang forwards its whole accept queue at once.
BACKLOG = 1024


async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    """Answers requests until one turns the connection into a stream, as for a WebSocket. It then returns whatever arrives."""
    with contextlib.closing(writer), contextlib.suppress(OSError, EOFError, asyncio.CancelledError):
        while b"upgrade: echo" not in (await reader.readuntil(b"\r\n\r\n")).lower():
            writer.write(RESPONSE)

        writer.write(UPGRADE)
        while message := await reader.read(4096):
            writer.write(message)


@contextlib.contextmanager
def running() -> Iterator[None]:
    """Serves on the router, which must have been built."""
    with asyncio.Runner() as runner:
        server = runner.run(asyncio.start_server(serve, ROUTER, PORT, backlog=BACKLOG))
        loop = runner.get_loop()
        thread = threading.Thread(target=loop.run_forever, daemon=True)
        thread.start()

        try:
            yield
        finally:
            loop.call_soon_threadsafe(loop.stop)
            thread.join()
            server.close()

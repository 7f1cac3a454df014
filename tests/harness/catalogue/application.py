"""An application that counts the POSTs that it executes, and that can be restarted and overloaded.

All methods run in the event loop. Slow requests last until `Script.finished` is set.
"""

import asyncio
import contextlib
import re
import socket
import struct
from collections import Counter
from dataclasses import dataclass, field

from ..network import inside
from .backend import BACKLOG, UPGRADE

# Each successful response begins with this text and the application's name.
SIGNATURE = b"served by "
PAGE_BYTES, DOWNLOAD_BYTES = 600, 256 << 10
PIECE_BYTES, PIECE_SECONDS = 1024, 0.25
# Less than the timeouts of Debian's HAProxy (50 s) and nginx (60 s).
MAX_SILENCE_SECONDS = 40
# The position of `tcpi_unacked` and `tcpi_sacked`, which for a listener are the length and the limit of its queue.
QUEUE_IN_TCP_INFO = struct.Struct("24xII")


@dataclass
class Script:
    """The state that the applications of one load balancer or cluster share with their clients."""

    executions: Counter[int]
    finished: asyncio.Event = field(default_factory=asyncio.Event)
    # The POSTs whose headers have arrived.
    arrived: set[int] = field(default_factory=set)

    async def pause(self, seconds: float) -> None:
        with contextlib.suppress(TimeoutError):
            await asyncio.wait_for(self.finished.wait(), seconds)


def content_length(head: bytes) -> int:
    found = re.search(rb"(?i)\r\ncontent-length: *(\d+)", head)
    return int(found[1]) if found else 0


class Application:
    def __init__(self, name: str, space: str, address: tuple[str, int], script: Script) -> None:
        self.name, self.space, self.address, self.script = name, space, address, script
        # A POST fails without its client's session.
        self.has_sessions = True
        self._requests: set[asyncio.Task[None]] = set()

    def start(self) -> None:
        with inside(self.space):
            self._listener = socket.create_server(self.address)
        self._listener.setblocking(False)
        self.resume()

    def stop(self) -> None:
        """Refuses new connections, and finishes the accepted requests."""
        asyncio.get_running_loop().remove_reader(self._listener)
        self._listener.close()

    def kill(self) -> None:
        self.stop()
        for request in self._requests:
            request.cancel()

    def stall(self) -> None:
        """Leaves new connections in a short accept queue."""
        asyncio.get_running_loop().remove_reader(self._listener)
        self._listener.listen(2)

    def resume(self) -> None:
        self._listener.listen(BACKLOG)
        asyncio.get_running_loop().add_reader(self._listener, self._accept)

    def is_queue_full(self) -> bool:
        info = self._listener.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, QUEUE_IN_TCP_INFO.size)
        length, limit = QUEUE_IN_TCP_INFO.unpack(info)
        return bool(length > limit)

    def _accept(self) -> None:
        with contextlib.suppress(BlockingIOError):
            connection, _ = self._listener.accept()
            request = asyncio.create_task(self._serve(connection))
            self._requests.add(request)
            request.add_done_callback(self._requests.discard)

    async def _serve(self, connection: socket.socket) -> None:
        reader, writer = await asyncio.open_connection(sock=connection)
        with contextlib.closing(writer), contextlib.suppress(OSError, EOFError):
            await self._answer(await reader.readuntil(b"\r\n\r\n"), reader, writer)

    async def _answer(self, head: bytes, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        method, target = head.decode().split()[:2]
        path, _, query = target.partition("?")

        if path == "/socket":
            writer.write(UPGRADE + self._page(PAGE_BYTES))
            while message := await reader.read(4096):
                writer.write(message)
        elif path == "/download":
            writer.write(response_head("200 OK", DOWNLOAD_BYTES))
            await trickle(writer, self._page(DOWNLOAD_BYTES), self.script)
        elif method == "POST" and not self.has_sessions:
            await reader.readexactly(content_length(head))
            writer.write(response_head("403 Forbidden", 0))
        else:
            if method == "POST":
                await self._execute(path, int(query), content_length(head), reader)
            writer.write(response_head("200 OK", PAGE_BYTES) + self._page(PAGE_BYTES))

    async def _execute(self, path: str, order: int, length: int, reader: asyncio.StreamReader) -> None:
        self.script.arrived.add(order)
        if path == "/import":
            await self.script.pause(MAX_SILENCE_SECONDS)
        await reader.readexactly(length)

        self.script.executions[order] += 1
        if path == "/slow-order":
            await self.script.pause(MAX_SILENCE_SECONDS)

    def _page(self, size: int) -> bytes:
        return (SIGNATURE + self.name.encode()).ljust(size)


def response_head(status: str, length: int) -> bytes:
    """nginx does not buffer the response."""
    return (
        f"HTTP/1.1 {status}\r\nConnection: close\r\nContent-Length: {length}\r\nX-Accel-Buffering: no\r\n\r\n".encode()
    )


async def trickle(writer: asyncio.StreamWriter, data: bytes, script: Script) -> None:
    """Sends small pieces until the script has finished, and then the rest."""
    while data and not script.finished.is_set():
        writer.write(data[:PIECE_BYTES])
        data = data[PIECE_BYTES:]
        await writer.drain()
        await script.pause(PIECE_SECONDS)

    writer.write(data)
    await writer.drain()

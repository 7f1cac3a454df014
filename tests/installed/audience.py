"""Every kind of client of one site, over HTTPS. All methods run in an event loop in the client's network namespace."""

import asyncio
import contextlib
import itertools
import ssl
from collections import deque
from collections.abc import Awaitable, Callable
from functools import cache, partial

from harness import http2
from harness.catalogue.application import (
    DOWNLOAD_BYTES,
    PAGE_BYTES,
    PIECE_SECONDS,
    SIGNATURE,
    Script,
    content_length,
    trickle,
)
from losses import REPEATING, Kind, Loss, Record, Request

Streams = tuple[asyncio.StreamReader, asyncio.StreamWriter]
# Sends a request, with the number of its POST, and returns the body of the response.
Exchange = Callable[[int | None], Awaitable[bytes]]

KEEP_ALIVE_CONNECTIONS = 3
ORDER_BYTES, UPLOAD_BYTES = 300, 256 << 10
# More than the buffers of an application that is not reading.
IMPORT_BYTES = 4 << 20
ORDERS = itertools.count()


@cache
def tls_context(protocol: str) -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    context.set_alpn_protocols([protocol])
    return context


class Browser:
    """One HTTP/2 connection, which is replaced when it accepts no more requests."""

    def __init__(self, connect: Callable[[str], Awaitable[Streams]], host: str) -> None:
        self._connect, self._host, self._turn = connect, host, asyncio.Lock()
        self._connections: list[http2.Connection] = []

    async def fetch(self, method: str, path: str, on_response: Callable[[], None] = lambda: None) -> bytes:
        while True:
            async with self._turn:
                if not self._connections or not self._connections[-1].accepts_requests:
                    self._connections.append(http2.Connection(*await self._connect("h2"), self._host))

            with contextlib.suppress(http2.Refused):
                body = self._connections[-1].request(method, path)
                beginning = await body.read(1)
                on_response()
                return beginning + await body.read()


class Audience:
    def __init__(self, address: str, site: str, host: str, script: Script, record: Record) -> None:
        self.address, self.site, self.host, self.script, self.record = address, site, host, script, record
        self.kinds = list(Kind)
        self.pending: dict[asyncio.Task[None], Kind] = {}
        self._browser = Browser(self._connect, host)
        self._idle: deque[Streams] = deque()
        self._rounds = itertools.count()
        self._reconnected: set[object] = set()
        # The lasting clients that are running, and the POSTs that must reach the backend before the event.
        self._running: set[Kind] = set()
        self._awaited: set[int | None] = set()

    def send_round(self) -> None:
        """One request of each repeating kind, whether or not the earlier ones were answered. Every second one is a POST."""
        is_post = next(self._rounds) % 2 == 1
        self._launch(Kind.NEW, self._on_new_connection, is_post=is_post)
        self._launch(Kind.KEEP_ALIVE, self._on_idle_connection, is_post=is_post)
        self._launch(Kind.HTTP2, self._on_http2, is_post=is_post)

    def begin_lasting(self, *, on_new_connection: bool = False) -> None:
        """One client of each lasting kind. As in a browser, the streams share the connection of the short requests."""
        browser = Browser(self._connect, self.host) if on_new_connection else self._browser
        self._launch(Kind.HTTP2_STREAM, partial(self._stream, browser), is_post=False)
        self._launch(Kind.HTTP2_SLOW_POST, partial(self._slow_post, browser), is_post=True)
        self._launch(Kind.WEBSOCKET, self._websocket, is_post=False)
        self._launch(Kind.SLOW_UPLOAD, self._upload, is_post=True)
        self._launch(Kind.SLOWLY_READ_UPLOAD, self._import, is_post=True)
        self._launch(Kind.SLOW_DOWNLOAD, self._download, is_post=False)

    def is_established(self) -> bool:
        return (
            self._running == set(self.kinds) - set(REPEATING)
            and self._awaited <= self.script.arrived
            and all(len(self.record.of(self.site, kind)) > KEEP_ALIVE_CONNECTIONS for kind in REPEATING)
        )

    def awaits_short_response(self) -> bool:
        return any(kind in REPEATING for kind in self.pending.values())

    def _launch(self, kind: Kind, exchange: Exchange, *, is_post: bool) -> None:
        if kind not in self.kinds:
            return
        task = asyncio.create_task(self._attempt(kind, exchange, next(ORDERS) if is_post else None))
        self.pending[task] = kind
        task.add_done_callback(self.pending.pop)

    async def _attempt(self, kind: Kind, exchange: Exchange, order: int | None) -> None:
        """Records the request. A request that is cancelled has got no answer."""
        server, loss = None, None
        try:
            body = await exchange(order)
        except (OSError, EOFError, asyncio.CancelledError):
            loss = Loss.CUT
        else:
            is_download = kind in (Kind.HTTP2_STREAM, Kind.SLOW_DOWNLOAD)
            if body.startswith(SIGNATURE) and len(body) == (DOWNLOAD_BYTES if is_download else PAGE_BYTES):
                server = body.removeprefix(SIGNATURE).strip().decode()
                loss = Loss.RECONNECTED if asyncio.current_task() in self._reconnected else None
            else:
                # Chance decides whether the client of a broken upload still receives the error response.
                loss = Loss.ERROR if kind in REPEATING else Loss.CUT
        self.record.requests.append(Request(self.site, kind, server, loss, order))

    async def _connect(self, protocol: str = "http/1.1") -> Streams:
        return await asyncio.open_connection(self.address, 443, ssl=tls_context(protocol), server_hostname=self.host)

    def _head(self, path: str, order: int | None = None, length: int = 0, headers: str = "") -> bytes:
        if order is None:
            return f"GET {path} HTTP/1.1\r\nHost: {self.host}\r\n{headers}\r\n".encode()
        return f"POST {path}?{order} HTTP/1.1\r\nHost: {self.host}\r\nContent-Length: {length}\r\n\r\n".encode()

    async def _ask(self, streams: Streams, order: int | None) -> bytes:
        """Sends a short request, and returns the head of its response."""
        reader, writer = streams
        writer.write(
            self._head("/") if order is None else self._head("/order", order, ORDER_BYTES) + bytes(ORDER_BYTES)
        )
        return await reader.readuntil(b"\r\n\r\n")

    async def _on_new_connection(self, order: int | None) -> bytes:
        reader, writer = streams = await self._connect()
        with contextlib.closing(writer):
            return await reader.readexactly(content_length(await self._ask(streams, order)))

    async def _on_idle_connection(self, order: int | None) -> bytes:
        """Like a browser, opens a connection if too few are idle, and repeats a request if an idle one proves to be closed."""
        head = None
        if len(self._idle) >= KEEP_ALIVE_CONNECTIONS:
            streams = self._idle.popleft()
            try:
                head = await self._ask(streams, order)
            except (OSError, EOFError):
                streams[1].close()
                self._reconnected.add(asyncio.current_task())
        if head is None:
            streams = await self._connect()
            head = await self._ask(streams, order)

        body = await streams[0].readexactly(content_length(head))
        if b"connection: close" in head.lower() or head.startswith(b"HTTP/1.0"):
            streams[1].close()
        else:
            self._idle.append(streams)
        return body

    async def _on_http2(self, order: int | None) -> bytes:
        return await (
            self._browser.fetch("GET", "/") if order is None else self._browser.fetch("POST", f"/order?{order}")
        )

    async def _stream(self, browser: Browser, _: int | None) -> bytes:
        return await browser.fetch("GET", "/download", partial(self._running.add, Kind.HTTP2_STREAM))

    async def _slow_post(self, browser: Browser, order: int | None) -> bytes:
        self._running.add(Kind.HTTP2_SLOW_POST)
        self._awaited.add(order)
        return await browser.fetch("POST", f"/slow-order?{order}")

    async def _websocket(self, _: int | None) -> bytes:
        reader, writer = await self._connect()
        with contextlib.closing(writer):
            writer.write(self._head("/socket", headers="Connection: upgrade\r\nUpgrade: echo\r\n"))
            if b" 101 " not in await reader.readuntil(b"\r\n\r\n"):
                raise ConnectionRefusedError
            message = await reader.readexactly(PAGE_BYTES)
            self._running.add(Kind.WEBSOCKET)

            while not self.script.finished.is_set():
                await self.script.pause(PIECE_SECONDS)
                writer.write(message)
                message = await reader.readexactly(PAGE_BYTES)
            return message

    async def _upload(self, order: int | None) -> bytes:
        """The upload follows the request for its form."""
        reader, writer = streams = await self._connect()
        with contextlib.closing(writer):
            await reader.readexactly(content_length(await self._ask(streams, None)))
            writer.write(self._head("/upload", order, UPLOAD_BYTES))
            self._running.add(Kind.SLOW_UPLOAD)
            await trickle(writer, bytes(UPLOAD_BYTES), self.script)
            return await read_response(reader)

    async def _import(self, order: int | None) -> bytes:
        reader, writer = await self._connect()
        with contextlib.closing(writer):
            writer.write(self._head("/import", order, IMPORT_BYTES) + bytes(IMPORT_BYTES))
            self._running.add(Kind.SLOWLY_READ_UPLOAD)
            self._awaited.add(order)
            return await read_response(reader)

    async def _download(self, _: int | None) -> bytes:
        reader, writer = await self._connect()
        with contextlib.closing(writer):
            writer.write(self._head("/download"))
            head = await reader.readuntil(b"\r\n\r\n")
            self._running.add(Kind.SLOW_DOWNLOAD)
            return await reader.readexactly(content_length(head))


async def read_response(reader: asyncio.StreamReader) -> bytes:
    return await reader.readexactly(content_length(await reader.readuntil(b"\r\n\r\n")))

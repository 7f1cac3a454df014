"""A minimal HTTP/2 client for asyncio. It decodes no response headers, so callers judge a response by its body."""

import asyncio
import contextlib
import itertools
import struct

PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
DATA, HEADERS, RST_STREAM, SETTINGS, PING, GOAWAY, WINDOW_UPDATE = 0, 1, 3, 4, 6, 7, 8
END_STREAM, ACK, END_HEADERS = 1, 1, 4
INITIAL_WINDOW_SIZE = 4
# So large that it never has to be renewed.
WINDOW = 1 << 30


class Refused(ConnectionError):
    """The server has not processed the request, which may be repeated on a new connection."""


class Connection:
    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, host: str) -> None:
        self.accepts_requests = True
        self._reader, self._writer, self._host = reader, writer, host
        self._numbers = itertools.count(1, 2)
        self._bodies: dict[int, asyncio.StreamReader] = {}

        writer.write(PREFACE)
        self._send(SETTINGS, 0, 0, struct.pack(">HI", INITIAL_WINDOW_SIZE, WINDOW))
        self._send(WINDOW_UPDATE, 0, 0, struct.pack(">I", WINDOW))
        self._receiver = asyncio.create_task(self._receive())

    def request(self, method: str, path: str) -> asyncio.StreamReader:
        """Sends a request without a body, and returns the body of its response."""
        if not self.accepts_requests:
            raise Refused
        fields = [":method", method, ":scheme", "https", ":authority", self._host, ":path", path]
        literals = [bytes([len(text)]) + text.encode() for text in fields]
        block = b"".join(b"\0" + name + value for name, value in zip(literals[::2], literals[1::2]))

        number = next(self._numbers)
        self._send(HEADERS, END_HEADERS | END_STREAM, number, block)
        return self._bodies.setdefault(number, asyncio.StreamReader())

    def _send(self, kind: int, flags: int, number: int, payload: bytes = b"") -> None:
        self._writer.write(len(payload).to_bytes(3) + struct.pack(">BBI", kind, flags, number) + payload)

    async def _receive(self) -> None:
        with contextlib.closing(self._writer), contextlib.suppress(OSError, EOFError):
            while True:
                head = await self._reader.readexactly(9)
                kind, flags, number = struct.unpack(">BBI", head[3:])
                self._handle(kind, flags, number, await self._reader.readexactly(int.from_bytes(head[:3])))

        self.accepts_requests = False
        for body in self._bodies.values():
            body.set_exception(ConnectionResetError())

    def _handle(self, kind: int, flags: int, number: int, payload: bytes) -> None:
        if kind in (SETTINGS, PING) and not flags & ACK:
            self._send(kind, ACK, 0, payload if kind == PING else b"")
        elif kind == GOAWAY:
            self.accepts_requests = False
            last = int.from_bytes(payload[:4])
            for refused in [stream for stream in self._bodies if stream > last]:
                self._bodies.pop(refused).set_exception(Refused())
        elif kind == RST_STREAM and number in self._bodies:
            self._bodies.pop(number).set_exception(ConnectionResetError())
        elif kind in (DATA, HEADERS) and number in self._bodies:
            if kind == DATA:
                self._bodies[number].feed_data(payload)
            if flags & END_STREAM:
                self._bodies.pop(number).feed_eof()

"""Clients that hold on to their connections, for `scenarios/seamless.py`, until stdin says `end`.

    callers.py ADDRESS COUNT LIFE FILE [--none-beside]

COUNT of them ask again and again on one connection, some by TLS; after LIFE seconds each ends it and opens another (0: never). Beside those by TLS
others ask without it, each by a connection of its own from the same port: routers that stand for many people do that. Some more read a large file
slowly, of which each byte is known, or send one.
"""
import asyncio
import json
import os
import random
import socket
import ssl
import sys
import time

from records import now

PAUSE_SECONDS = 0.25
PATIENCE_SECONDS = 20
READERS = WRITERS = 8
SENT_MIB = 6
PATTERN = bytes(range(251)) * 270
HEAD = "GET {path} HTTP/1.1\r\nHost: service\r\n\r\n"
ONCE = b"GET /healthz HTTP/1.1\r\nHost: service\r\nConnection: close\r\n\r\n"


class Callers:
    """What becomes of them."""

    def __init__(self, address, beside):
        self.address, self.beside = address, beside
        self.ended = asyncio.Event()
        self.connected = asyncio.Semaphore(0)
        self.waits, self.broken, self.opened = [], [], 0

    async def open(self, encrypted=False):
        if encrypted:
            anybody = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
            anybody.check_hostname, anybody.verify_mode = False, ssl.CERT_NONE
            streams = await asyncio.open_connection(self.address, 443, ssl=anybody)
            streams[1].get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        else:
            streams = await asyncio.open_connection(self.address, 80)
        self.opened += 1
        self.connected.release()
        return streams

    async def hold(self, life, encrypted):
        """Asks until the end. The first connection that breaks ends it."""
        while not self.ended.is_set():
            if not await self.live(life, encrypted):
                return

    async def live(self, life, encrypted):
        reader, writer = await self.open(encrypted)
        name = writer.get_extra_info("sockname")
        until = time.monotonic() + life * random.uniform(0.5, 1) if life else float("inf")
        try:
            while not self.ended.is_set() and time.monotonic() < until:
                asked = time.monotonic()
                writer.write(HEAD.format(path="/healthz").encode())
                await reader.readexactly(await asyncio.wait_for(length_of(reader), PATIENCE_SECONDS))
                self.waits.append(time.monotonic() - asked)
                if encrypted and self.beside:
                    await self.ask_beside(name)
                await asyncio.sleep(PAUSE_SECONDS)
        except (OSError, EOFError) as error:
            self.tell_broken("TLS" if encrypted else "plain", name, error, asked)
            return False
        finally:
            writer.close()
        return True

    async def ask_beside(self, name):
        """Once, from a port that has a connection to another port of the service."""
        beside = socket.socket()
        beside.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        beside.setblocking(False)
        try:
            beside.bind(name)
        except OSError:  # Another client's connection to port 80 has it.
            beside.close()
            return
        await asyncio.get_running_loop().sock_connect(beside, (self.address, 80))
        reader, writer = await asyncio.open_connection(sock=beside)
        writer.write(ONCE)
        await asyncio.wait_for(reader.read(), PATIENCE_SECONDS)
        writer.close()

    def tell_broken(self, what, name, error, asked=None):
        """When is told by the clock of the lab's records."""
        waited = time.monotonic() - asked if asked else 0
        self.broken.append({"at": now(), "what": what, "port": name[1], "why": repr(error), "waited": waited})

    async def read(self):
        """One large file, to its last byte."""
        reader, writer = await self.open()
        name = writer.get_extra_info("sockname")
        try:
            writer.write(HEAD.format(path="/big").encode())
            length = await asyncio.wait_for(length_of(reader), PATIENCE_SECONDS)
            read = 0
            while read < length:
                part = await asyncio.wait_for(reader.read(65536), PATIENCE_SECONDS)
                start = read % 251
                if not part or part != PATTERN[start : start + len(part)]:
                    raise EOFError(f"after {read} of {length} bytes")
                read += len(part)
        except (OSError, EOFError) as error:
            self.tell_broken("download", name, error)
        finally:
            writer.close()

    async def write(self):
        """Sends a large file slowly, and asks something afterwards."""
        reader, writer = await self.open()
        name = writer.get_extra_info("sockname")
        try:
            writer.write(f"POST /healthz HTTP/1.1\r\nHost: service\r\nContent-Length: {SENT_MIB << 20}\r\n\r\n".encode())
            for _ in range(SENT_MIB << 4):
                writer.write(bytes(65536))
                await asyncio.wait_for(writer.drain(), PATIENCE_SECONDS)
                await asyncio.sleep(0.05)
            writer.write(HEAD.format(path="/healthz").encode())
            for _ in range(2):
                await reader.readexactly(await asyncio.wait_for(length_of(reader), PATIENCE_SECONDS))
        except (OSError, EOFError) as error:
            self.tell_broken("upload", name, error)
        finally:
            writer.close()


async def length_of(reader):
    """Reads the head of an answer: how long the rest is."""
    head = await reader.readuntil(b"\r\n\r\n")
    return next(int(line.split(b":")[1]) for line in head.split(b"\r\n") if line.lower().startswith(b"content-length"))


def tell(path, **told):
    part = f"{path}.part"
    with open(part, "w", encoding="utf-8") as file:
        json.dump(told, file)
    os.replace(part, path)


async def main():
    address, count, life, path = sys.argv[1], int(sys.argv[2]), float(sys.argv[3]), sys.argv[4]
    callers = Callers(address, beside="--none-beside" not in sys.argv)
    tasks = [asyncio.create_task(callers.hold(life, number % 10 == 0)) for number in range(count)]
    tasks += [asyncio.create_task(callers.read()) for _ in range(READERS)]
    tasks += [asyncio.create_task(callers.write()) for _ in range(WRITERS)]
    for _ in tasks:
        await callers.connected.acquire()
    callers.waits.clear()
    tell(path, opened=callers.opened)
    await asyncio.to_thread(sys.stdin.readline)
    callers.ended.set()
    await asyncio.gather(*tasks)
    tell(path, opened=callers.opened, broken=callers.broken, pause_ms=max(callers.waits) * 1000)


if __name__ == "__main__":
    asyncio.run(main())

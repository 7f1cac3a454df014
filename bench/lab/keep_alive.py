"""Clients that each keep a connection open for some seconds, send requests on it, and then open another.

    keep_alive.py ADDRESS        runs in the namespace `client`, and takes orders from `helper.Helper`
"""
import asyncio
import random
import sys
from pathlib import Path
from typing import Any

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "tests/lab"))

from helper import serve_orders  # noqa: E402
from records import now  # noqa: E402

CLIENTS = 40
LIFE_SECONDS = (3, 6)
PAUSE_SECONDS = 0.2
TIMEOUT_SECONDS = 5
REQUEST = b"GET /healthz HTTP/1.1\r\nHost: service\r\n\r\n"


class Clients:
    """Tracks the open connections, and how the others ended."""

    def __init__(self, address: str) -> None:
        self.address = address
        self.opened: dict[int, float] = {}
        self.ended: list[dict[str, Any]] = []

    async def run(self, client: int) -> None:
        while True:
            try:
                streams = await asyncio.wait_for(asyncio.open_connection(self.address, 80), TIMEOUT_SECONDS)
            except OSError:  # The lab's own client measures new connections.
                await asyncio.sleep(PAUSE_SECONDS)
                continue
            self.opened[client] = now()
            error = await use(*streams)
            self.ended.append({"opened": self.opened.pop(client), "ended": now(), "error": error})

    async def carry_out(self, _order: str, fields: dict[str, float]) -> dict[str, Any]:
        """Reports when the open connections began, and the connections that ended after `since`."""
        return {"open": list(self.opened.values()), "ended": [connection for connection in self.ended if connection["ended"] >= fields["since"]]}


async def use(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> str | None:
    """Sends requests for the life of one connection. Returns the error that broke it, if any."""
    until = now() + random.uniform(*LIFE_SECONDS)
    try:
        while now() < until:
            await asyncio.sleep(PAUSE_SECONDS)
            writer.write(REQUEST)
            await asyncio.wait_for(reader.readuntil(b"\r\n\r\nok\n"), TIMEOUT_SECONDS)
    except (OSError, EOFError) as error:
        return repr(error)
    finally:
        writer.close()
    return None


async def main() -> None:
    clients = Clients(sys.argv[1])
    tasks = [asyncio.create_task(clients.run(client)) for client in range(CLIENTS)]
    await serve_orders(clients.carry_out)
    for task in tasks:
        task.cancel()


if __name__ == "__main__":
    asyncio.run(main())

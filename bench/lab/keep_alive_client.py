"""Clients that keep their connection after an error response, as a connection pool does, and reconnect when it is cut.

They run in the namespace `client`, and take commands from `helper.Helper`.
"""

import asyncio
import contextlib
import sys
from pathlib import Path
from typing import Any

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "tests/lab"))

from callers import HEAD, length_of  # noqa: E402
from helper import serve_orders  # noqa: E402
from records import now  # noqa: E402

# Each address has one client for each of these pauses between requests.
PAUSE_SECONDS = (0.05, 0.25, 1.0)
TIMEOUT_SECONDS = 5


class Client:
    def __init__(self, address: str, pause: float) -> None:
        self.address, self.pause = address, pause
        self.cuts = 0
        # The first success after the last failure; None while requests fail.
        self.served_since: float | None = None
        self.task = asyncio.create_task(self.run())

    async def run(self) -> None:
        while True:
            with contextlib.suppress(OSError, EOFError):
                await self.use_connection()

            self.cuts += 1
            self.served_since = None
            await asyncio.sleep(min(PAUSE_SECONDS))

    async def use_connection(self) -> None:
        reader, writer = await asyncio.wait_for(asyncio.open_connection(self.address, 80), TIMEOUT_SECONDS)
        with contextlib.closing(writer):
            while True:
                writer.write(HEAD.format(path="/").encode())
                async with asyncio.timeout(TIMEOUT_SECONDS):
                    status = await reader.readline()
                    await reader.readexactly(await length_of(reader))

                self.served_since = (self.served_since or now()) if b" 200 " in status else None
                await asyncio.sleep(self.pause)


async def main() -> None:
    clients = [Client(address, pause) for address in sys.argv[1:] for pause in PAUSE_SECONDS]

    async def report(_command: str, _fields: dict[str, Any]) -> list[dict[str, Any]]:
        return [{"address": each.address, "cuts": each.cuts, "served_since": each.served_since} for each in clients]

    await serve_orders(report)


if __name__ == "__main__":
    asyncio.run(main())

"""The application behind the load balancers. Each response names the load balancer that sent the request.

It runs in the namespace `witness`, and takes commands from `helper.Helper`.
"""

import asyncio
import contextlib
import sys
from pathlib import Path
from typing import Any

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "tests/lab"))

from helper import serve_orders  # noqa: E402
from topology import MEMBERS, link_address  # noqa: E402

NAMES = {link_address(name, 0): name for name in MEMBERS}


async def respond(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    with contextlib.closing(writer), contextlib.suppress(OSError, EOFError):
        await reader.readuntil(b"\r\n\r\n")
        body = NAMES[writer.get_extra_info("peername")[0]] + "\n"
        writer.write(f"HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode())


async def listen(_command: str, fields: dict[str, Any]) -> None:
    await asyncio.start_server(respond, fields["address"], fields["port"])


if __name__ == "__main__":
    asyncio.run(serve_orders(listen))

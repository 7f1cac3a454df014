"""Stands between the daemons and the simulated cloud: the network follows each successful call before its caller hears of it.

    relay.py FILE        runs in the namespace `api`; writes each move to FILE
"""
import asyncio
import os
import socket
import sys
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "lab"))

import http1
import internet
import network
from ec2_query import Query
from records import Lines, now

PORT = 4566
CLOUD = ("127.0.0.1", 4567)


def moved(query):
    """The addresses that a call moves: a route's are reached by the gateway."""
    if query.operation == "AssignPrivateIpAddresses":
        return query.listed("PrivateIpAddress")
    return [network.GATEWAY] if query.operation == "ReplaceRoute" and not query.dry_run else []


def follow(query, moves):
    interface = query.get("NetworkInterfaceId")
    if query.operation == "AssociateAddress" and not query.dry_run:
        primary = socket.inet_ntoa(bytes.fromhex(interface.removeprefix("eni-")))
        internet.associate(query.get("PrivateIpAddress") or primary)
    for address in moved(query):
        for name in os.listdir("/run/netns"):
            network.lead(name, address, interface)
        moves.write(at=now(), address=address, to=interface)


async def serve(reader, writer, moves):
    writer.get_extra_info("socket").setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    from_cloud, to_cloud = await asyncio.open_connection(*CLOUD, limit=http1.LONGEST_HEAD)
    while request := await http1.read_message(reader):
        to_cloud.write(request.raw)
        answer = await http1.read_message(from_cloud)
        if answer is None:
            break
        if answer.status == 200:
            follow(Query(request), moves)
        writer.write(answer.raw)
    writer.close()
    to_cloud.close()


async def main():
    moves = Lines(sys.argv[1])
    server = await asyncio.start_server(lambda *ends: serve(*ends, moves), port=PORT, limit=http1.LONGEST_HEAD)
    await server.serve_forever()


if __name__ == "__main__":
    asyncio.run(main())

"""Observes the master's heartbeats and checks, so that a benchmark can place a death at a chosen point between two."""

import socket
import struct
import time
from collections.abc import Iterator
from typing import NamedTuple

from host import LINK_PORT
from network import inside
from waiting import Unmet

VRRP = 112
FIN, SYN, RESET, PUSH = 0x01, 0x02, 0x04, 0x08
TIMEOUT_SECONDS = 10
MAX_JITTER = 0.1  # As a fraction of the interval.


class Segment(NamedTuple):
    source_port: int
    port: int
    flags: int

    @classmethod
    def of(cls, packet: bytes) -> "Segment":
        return cls(*struct.unpack_from("!HH9xB", packet, offset=20))


def of_run(run: int, runs: int) -> float:
    """A fraction of an interval. The runs, counted from 0, are evenly spaced, and their median is one half."""
    return (run + 0.5) / runs


def packets(receiver: str, source: str, protocol: int) -> Iterator[bytes]:
    """The IPv4 packets from the address `source`, as they arrive in the namespace `receiver`."""
    with inside(receiver):
        listener = socket.socket(socket.AF_INET, socket.SOCK_RAW, protocol)

    with listener:
        listener.connect((source, 0))
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while (remaining := deadline - time.monotonic()) > 0:
            listener.settimeout(remaining)
            try:
                yield listener.recv(100)
            except TimeoutError:
                return


def wait_for_heartbeat(standby: str, master_address: str, protocol: int, interval_seconds: float) -> None:
    """Returns when a heartbeat or advert arrives. Its period distinguishes a heartbeat from other requests."""
    arrivals: list[float] = []
    for packet in packets(standby, master_address, protocol):
        if protocol == socket.IPPROTO_TCP:
            segment = Segment.of(packet)
            if segment.port != LINK_PORT or not segment.flags & PUSH:
                continue

        arrived = time.monotonic()
        if any(abs((arrived - earlier) / interval_seconds - 1) < MAX_JITTER for earlier in arrivals):
            return
        arrivals.append(arrived)
    raise Unmet(f"{standby} receives no heartbeats at an interval of {interval_seconds} s")


def wait_for_tcp_check(server: str, master_address: str, port: int) -> None:
    """Returns when a TCP check ends. Unlike an HTTP check, its connection carries no data."""
    without_data = set()
    for segment in map(Segment.of, packets(server, master_address, socket.IPPROTO_TCP)):
        if segment.port != port:
            continue

        if segment.flags & SYN:
            without_data.add(segment.source_port)
        elif segment.flags & PUSH:
            without_data.discard(segment.source_port)
        elif segment.flags & (FIN | RESET) and segment.source_port in without_data:
            return
    raise Unmet(f"{server} receives no TCP check on port {port}")

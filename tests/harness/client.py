"""A client that opens connections at a fixed rate, without waiting for earlier ones."""

import base64
import http.client
import socket
import ssl
import struct
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, replace

from .network import inside

# Enough for one retransmitted SYN.
TIMEOUT = 1.8
# The errors of a request whose connection was refused, never established, or established and never answered.
REFUSED, UNREACHABLE, HUNG = "refused", "unreachable", "hung"
# The offset of `tcpi_total_retrans` in the kernel's `struct tcp_info`.
RETRANSMISSIONS_OFFSET = 100

UNVERIFIED_TLS = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
UNVERIFIED_TLS.check_hostname = False
UNVERIFIED_TLS.verify_mode = ssl.CERT_NONE


@dataclass(frozen=True)
class Service:
    port: int = 80
    tls: bool = False
    host: str = "localhost"
    # USER:PASSWORD, for basic authentication.
    login: str | None = None


PLAIN_HTTP = Service()


@dataclass(frozen=True, order=True)
class Sample:
    sent: float
    ended: float
    # The load balancer that the response names, in the header `Served-By` or as its body. Empty if the request was lost.
    server: str
    error: str = ""
    release: int = 0
    # Whether the site has rejected the client's login.
    is_locked_out: bool = False
    # Whether the first SYN was lost. Unlike a response time, this does not depend on the machine's load.
    is_delayed: bool = False
    # How long a hung request's connection had been open at `sent`.
    setup_seconds: float = 0.0

    @property
    def opened(self) -> float:
        """When the client began to connect."""
        return self.sent - self.setup_seconds

    @property
    def is_prompt(self) -> bool:
        return bool(self.server) and not self.is_delayed

    @property
    def is_cut(self) -> bool:
        """Whether the connection was established, and then ended without a proper response."""
        return self.error not in ("", REFUSED, UNREACHABLE, HUNG)


def secure(connection: socket.socket, service: Service) -> socket.socket:
    return UNVERIFIED_TLS.wrap_socket(connection, server_hostname=service.host) if service.tls else connection


def exchange(connection: socket.socket, service: Service, path: str, *headers: str) -> Sample:
    """Sends one HTTP request, and reads the response. Raises OSError without one."""
    sent = time.monotonic()
    lines = [f"GET {path} HTTP/1.1", f"Host: {service.host}", *headers]
    if service.login:
        lines.append(f"Authorization: Basic {base64.b64encode(service.login.encode()).decode()}")
    connection.sendall("\r\n".join([*lines, "", ""]).encode())

    try:
        with http.client.HTTPResponse(connection) as response:
            response.begin()
            body = response.read().decode()
    except http.client.HTTPException as error:
        raise ConnectionError("closed") from error

    is_locked_out = response.status == 401 and service.login is not None
    if response.status not in (101, 200) and not is_locked_out:
        raise ConnectionError(f"status {response.status}")

    server, _, release = response.getheader("Served-By", body).strip().partition(" release=")
    return Sample(sent, time.monotonic(), server, release=int(release or 0), is_locked_out=is_locked_out)


def request(address: str, source: str | None = None, service: Service = PLAIN_HTTP) -> Sample:
    """Sends one request on a new connection."""
    sent = time.monotonic()
    try:
        connection = socket.create_connection((address, service.port), TIMEOUT, (source, 0) if source else None)
    except ConnectionResetError as error:
        return Sample(sent, time.monotonic(), "", str(error))
    except OSError as error:
        return Sample(sent, time.monotonic(), "", REFUSED if isinstance(error, ConnectionRefusedError) else UNREACHABLE)

    info = connection.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, RETRANSMISSIONS_OFFSET + 4)
    (retransmissions,) = struct.unpack_from("I", info, RETRANSMISSIONS_OFFSET)

    # A hung request dates from its first unanswered message. On a busy machine, a TLS handshake can take almost 1 s.
    unanswered = sent
    try:
        with connection, secure(connection, service) as channel:
            if retransmissions == 0:
                unanswered = time.monotonic()
            response = exchange(channel, service, "/", "Connection: close")
            return replace(response, sent=sent, is_delayed=retransmissions > 0)
    except TimeoutError:
        return Sample(unanswered, time.monotonic(), "", HUNG, setup_seconds=unanswered - sent)
    except OSError as error:
        return Sample(sent, time.monotonic(), "", str(error))


class Client:
    """Sends requests from the network namespace `space` until it is stopped."""

    def __init__(
        self, space: str, address: str, interval: float, service: Service = PLAIN_HTTP, source: str | None = None
    ) -> None:
        self.address, self.service, self.source = address, service, source
        self._samples: list[Sample] = []
        self._stopped = threading.Event()
        self._thread = threading.Thread(target=self._run, args=(space, interval), daemon=True)
        self._thread.start()

    def _run(self, space: str, interval: float) -> None:
        with inside(space), ThreadPoolExecutor(int(2 * TIMEOUT / interval) + 1) as pool:
            while not self._stopped.wait(interval):
                pool.submit(lambda: self._samples.append(request(self.address, self.source, self.service)))

    def stop(self) -> None:
        self._stopped.set()
        self._thread.join()

    def samples(self, since: float = 0) -> list[Sample]:
        """The finished requests that were sent after `since`, in that order."""
        return sorted(
            (sample for sample in list(self._samples) if sample.sent >= since), key=lambda sample: sample.sent
        )

    def steady_server(self, seconds: float) -> str | None:
        """The load balancer that has answered every request of the last `seconds`, if there is one."""
        now = time.monotonic()
        recent = [sample for sample in list(self._samples) if sample.ended >= now - seconds]
        servers = {sample.server for sample in recent}
        is_continuous = recent and recent[0].ended < now - seconds + 0.5 and recent[-1].ended > now - 0.5
        return servers.pop() or None if is_continuous and len(servers) == 1 else None

    def outage(self, since: float) -> float:
        """The longest time between two responses after `since`."""
        samples = self.samples(since)
        ends = sorted([since, *(sample.ended for sample in samples if sample.server), samples[-1].sent])
        return max(later - earlier for earlier, later in zip(ends, ends[1:]))

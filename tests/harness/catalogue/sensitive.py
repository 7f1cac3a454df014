"""Sites that a monitor's requests can harm: backends that answer no GET, limits for each client, and many certificates."""

import contextlib
import socket
import socketserver
import threading
from collections.abc import Callable
from dataclasses import dataclass

from ..commands import execute
from ..containers import Container
from ..network import inside
from ..site import CLIENT, ROUTER
from . import backend
from .sites import CERTIFICATE, PRIVATE_KEY, SERVER_NAME, section

# nginx takes a server out of service only if its upstream has several.
BACKEND_PORTS = (9011, 9012)
CERTIFICATE_COUNT = 150
CERTIFICATE_DIRECTORY = "/etc/haproxy/certs"
UPGRADE = f"GET / HTTP/1.1\r\nHost: {SERVER_NAME}\r\nConnection: upgrade\r\nUpgrade: echo\r\n\r\n".encode()

# Debian's gRPC library for Python. It answers a GET, but other libraries reset it, which `init` cannot know without harm.
GRPC_SERVER = f"""import concurrent.futures, grpc
server = grpc.server(concurrent.futures.ThreadPoolExecutor())
method = grpc.unary_unary_rpc_method_handler(lambda request, context: request)
stream = grpc.stream_stream_rpc_method_handler(lambda requests, context: iter(requests))
server.add_generic_rpc_handlers([grpc.method_handlers_generic_handler("Echo", {{"Say": method, "Repeat": stream}})])
for port in {BACKEND_PORTS}:
    server.add_insecure_port(f"0.0.0.0:{{port}}")
server.start()
server.wait_for_termination()
"""
GRPC_UNIT = "[Service]\nExecStart=/usr/bin/python3 /srv/echo.py\n[Install]\nWantedBy=multi-user.target\n"

# The limits admit a client that connects once a second, but not vipward's checks and probes. `@` marks the place of an
# exemption.
CONNECTION_LIMIT = [
    "stick-table type ipv6 size 1k expire 1m store conn_rate(10s)",
    "tcp-request connection track-sc0 src @",
    "tcp-request connection reject if { sc_conn_rate(0) gt 14 }",
]
ERROR_LIMIT = [
    "stick-table type ipv6 size 1k expire 10m store http_err_rate(1m)",
    "tcp-request connection track-sc0 src @",
    "tcp-request connection reject if { sc_http_err_rate(0) gt 5 }",
]
REQUEST_LIMIT = [
    "stick-table type ipv6 size 1k expire 1m store http_req_rate(10s)",
    "http-request track-sc0 src @",
    "http-request reject if { sc_http_req_rate(0) gt 14 }",
]


def write_nginx(machine: Container, servers: list[str], directives: list[str], limits: str = "") -> None:
    upstream = section("upstream application {", [f"server {server};" for server in servers], "}")
    site = section("server {", [f"server_name {SERVER_NAME};", *directives], "}")
    machine.write("etc/nginx/sites-available/default", limits + upstream + site)


def write_haproxy(
    machine: Container, servers: list[str], rules: list[str], exemption: str = "", backend_mode: str = "http"
) -> None:
    """Replaces the proxies in Debian's file."""
    defaults = machine.read("etc/haproxy/haproxy.cfg").partition("frontend shop")[0]
    if "maxconn" not in defaults:
        defaults = defaults.replace("global\n", "global\n\tmaxconn 2000\n", 1)

    frontend = [*(rule.replace("@", exemption) for rule in rules), "default_backend application"]
    application = [f"mode {backend_mode}", *(f"server s{number} {server}" for number, server in enumerate(servers))]
    proxies = section("frontend shop", frontend) + section("backend application", application)
    machine.write("etc/haproxy/haproxy.cfg", defaults + proxies)


def issue_certificates(machine: Container, count: int) -> None:
    """Fills HAProxy's directory with certificates, whose file names are their server names."""
    script = f"""mkdir -p {CERTIFICATE_DIRECTORY}; cd {CERTIFICATE_DIRECTORY}; umask 077
        for number in $(seq {count}); do
            name=shop$number.example
            openssl req -x509 -key {PRIVATE_KEY} -days 90 -subj /CN=$name -addext subjectAltName=DNS:$name >$name.pem
            cat {PRIVATE_KEY} >>$name.pem
        done"""
    machine.chroot("sh", "-ec", script)


def install_grpc_server(machine: Container) -> None:
    machine.install("python3-grpcio")
    machine.write("srv/echo.py", GRPC_SERVER)
    machine.write("etc/systemd/system/echo.service", GRPC_UNIT)
    machine.chroot("systemctl", "enable", "echo")


class WebSocketHandler(socketserver.BaseRequestHandler):
    """Closes the connection of any request that is not an upgrade."""

    def handle(self) -> None:
        with contextlib.suppress(OSError):
            if b"upgrade: echo" in self.request.recv(4096).lower():
                self.request.sendall(backend.UPGRADE)


def start_websocket_servers() -> None:
    for port in BACKEND_PORTS:
        server = socketserver.ThreadingTCPServer((ROUTER, port), WebSocketHandler)
        threading.Thread(target=server.serve_forever, daemon=True).start()


def curl(address: str, *arguments: str, text: str = "") -> str:
    """Sends a request from the client, and returns the response's headers and trailers."""
    command = ["curl", "-sk", "-m", "10", "-D", "-", "-o", "/dev/null", "--connect-to", f"::{address}:", *arguments]
    return execute("ip", "netns", "exec", CLIENT, *command, text=text).stdout


def gets_page(address: str) -> bool:
    return " 200 " in curl(address, f"http://{SERVER_NAME}/")


def gets_secure_page(address: str) -> bool:
    return " 200 " in curl(address, "https://shop3.example/")


def completes_call(address: str) -> bool:
    headers = ["--http2", "-H", "Content-Type: application/grpc", "-H", "TE: trailers"]
    empty_message = "\0" * 5
    response = curl(address, *headers, "--data-binary", "@-", f"https://{SERVER_NAME}/Echo/Say", text=empty_message)
    return "grpc-status: 0" in response


def opens_websocket(address: str) -> bool:
    with contextlib.suppress(OSError), inside(CLIENT), socket.create_connection((address, 80), 10) as connection:
        connection.sendall(UPGRADE)
        return b" 101 " in connection.recv(4096)
    return False


@dataclass(frozen=True)
class BackendSite:
    """A site whose backends are not meant for a GET."""

    write: Callable[[Container, list[str]], None]
    is_served: Callable[[str], bool]
    # Whether the backends answer a GET nevertheless.
    answers_get: bool = False


def write_nginx_grpc(machine: Container, servers: list[str]) -> None:
    tls = f"listen 443 ssl http2; ssl_certificate {CERTIFICATE}; ssl_certificate_key {PRIVATE_KEY};"
    write_nginx(machine, servers, [tls, "location / { grpc_pass grpc://application; }"])


def write_haproxy_grpc(machine: Container, servers: list[str]) -> None:
    machine.chroot("sh", "-c", f"umask 077; cat {CERTIFICATE} {PRIVATE_KEY} > /etc/ssl/private/shop.pem")
    bind = "bind :443 ssl crt /etc/ssl/private/shop.pem alpn h2,http/1.1"
    write_haproxy(machine, [f"{server} proto h2" for server in servers], [bind])


def write_nginx_websockets(machine: Container, servers: list[str]) -> None:
    upgrade = "proxy_http_version 1.1; proxy_set_header Upgrade $http_upgrade; proxy_set_header Connection upgrade;"
    write_nginx(machine, servers, ["listen 80;", f"location / {{ proxy_pass http://application; {upgrade} }}"])


def write_haproxy_websockets(machine: Container, servers: list[str]) -> None:
    write_haproxy(machine, [f"{server} check observe layer7 error-limit 3" for server in servers], ["bind :80"])


BACKEND_SITES = {
    "nginx+grpc": BackendSite(write_nginx_grpc, completes_call, answers_get=True),
    "haproxy+grpc": BackendSite(write_haproxy_grpc, completes_call, answers_get=True),
    "nginx+websockets": BackendSite(write_nginx_websockets, opens_websocket),
    "haproxy+websockets": BackendSite(write_haproxy_websockets, opens_websocket),
}

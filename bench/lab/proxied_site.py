"""The site of the events in which a backend fails: its backend, and its keep-alive clients."""

import contextlib
import signal
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import clusters
from helper import Helper
from host import Host, Service
from lab import Lab  # type: ignore[attr-defined]
from topology import link_address
from waiting import wait_until

ADDRESS, PORT = link_address("witness", 0), 8080
# Keep-alive clients may have to wait for a postponed move.
KEEP_ALIVE_TIMEOUT_SECONDS = 90
# Debian's timeouts, and the server checks that the manual recommends.
HAPROXY = f"""defaults
    mode http
    timeout connect 5s
    timeout client 50s
    timeout server 50s
frontend web
    bind :80
    monitor-uri /healthz
    default_backend application
backend application
    server application {ADDRESS}:{PORT} check
"""


@contextlib.contextmanager
def running(lab: Lab, namespace: str, name: str, *arguments: str) -> Iterator[Helper]:
    helper = Helper(namespace, Path(__file__).with_name(f"{name}.py"), *arguments, log=lab.directory / f"{name}.log")
    try:
        yield helper
    finally:
        helper.end()


@contextlib.contextmanager
def backend(lab: Lab, balancer: str) -> Iterator[None]:
    """Must precede the start of nginx, which then never closes a keep-alive connection itself."""
    for host in lab.balancers:
        host.files.edit(f'return 200 "{host.name}\\n";', f"proxy_pass http://{ADDRESS}:{PORT};")
        host.files.edit("keepalive_timeout 60s;", "keepalive_timeout 60s; keepalive_requests 1000000;")
        if balancer == "haproxy":
            use_haproxy(host)

    with running(lab, "witness", "backend") as helper:
        helper.ask("listen", address=ADDRESS, port=PORT)
        try:
            yield
        finally:
            refuse(lab)


def use_haproxy(host: Host) -> None:
    """HAProxy takes nginx's place and directory."""
    host.files.write("conf.d/haproxy.cfg", HAPROXY)
    command = "haproxy -W -f /etc/nginx/conf.d/haproxy.cfg -p /etc/nginx/run/nginx.pid"
    host.nginx = Service(host, "haproxy", command.split())


def deploy_change(lab: Lab) -> None:
    for host in lab.balancers:
        host.files.edit("keepalive_timeout 60s;", "keepalive_timeout 61s;")
        host.nginx.process.send_signal(signal.SIGHUP)


def refuse(lab: Lab, *hosts: Host, verdict: str = "reject with tcp reset") -> None:
    """The backend refuses exactly these load balancers from now on."""
    rules = [f"ip saddr {link_address(host.name, 0)} tcp dport {PORT} {verdict}" for host in hosts]
    lab.world.hosts["witness"].filter.add("backend", into=rules)


@contextlib.contextmanager
def keep_alive_clients(lab: Lab) -> Iterator[Helper]:
    with running(lab, "client", "keep_alive_client", *clusters.vips(lab).values()) as clients:
        wait_until_served(lab, clients)
        yield clients


def wait_until_served(lab: Lab, clients: Helper) -> dict[str, list[dict[str, Any]]]:
    """Returns the reports of the keep-alive clients, by the kind of VIP."""

    def reports_if_served() -> list[dict[str, Any]]:
        reports = clients.ask("report")
        return reports if all(report["served_since"] for report in reports) else []

    reports = wait_until("every keep-alive client is served", reports_if_served, KEEP_ALIVE_TIMEOUT_SECONDS)
    return {
        kind: [report for report in reports if report["address"] == vip] for kind, vip in clusters.vips(lab).items()
    }

#!/usr/bin/env python3
"""Diversions on the file of `init`, under systemd: lost pools with several protocols, and restarts. Requires root."""

import json
import re
import subprocess
import sys
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1]))
from cloud_site import ADDRESSES, run_cases  # noqa: E402
from harness.catalogue import backend, sensitive  # noqa: E402
from harness.catalogue.sites import CERTIFICATE, PRIVATE_KEY, SERVER_NAME  # noqa: E402
from harness.commands import run  # noqa: E402
from harness.network import nft  # noqa: E402
from harness.site import ROUTER, Machine  # noqa: E402
from harness.waiting import require, wait  # noqa: E402
from sensitive_sites import VIP, Site  # noqa: E402
from visitors import Session, visiting  # noqa: E402

TLS = f"ssl_certificate {CERTIFICATE}; ssl_certificate_key {PRIVATE_KEY};"
STREAMS = f"""location /stream {{ proxy_pass http://{backend.ADDRESS};
    proxy_http_version 1.1; proxy_set_header Upgrade $http_upgrade; proxy_set_header Connection upgrade; }}"""
# The application is an nginx on the witness's machine.
APPLICATION = ADDRESSES["witness"]
APPLICATION_SITE = f"server {{ listen 8080; listen 8443 ssl; {TLS} return 200; }}\n"
UPSTREAMS = {
    "plain": (8080, "", "proxy_pass http://application;"),
    "keep-alive": (
        8080,
        "keepalive 8;",
        'proxy_pass http://application; proxy_http_version 1.1; proxy_set_header Connection "";',
    ),
    "tls": (
        8443,
        "keepalive 8;",
        'proxy_pass https://application; proxy_http_version 1.1; proxy_set_header Connection "";',
    ),
}
ROUTE = "location / { proxy_pass http://application; }"
# Far below the 15 s of an eviction and the 30 s of a move, but with room for a busy machine.
RECOVERY_SECONDS = 8
# A side pool's loss is noticed within 20 s, and the VIP moves 30 s later.
MOVE_SECONDS = 80
# One gRPC call that lasts, with messages that are as large as an error page.
GRPC_STREAM = f"""import grpc, sys, time
def messages():
    for _ in range(int(sys.argv[1]) * 10):
        yield bytes(300)
        time.sleep(0.1)
trust = grpc.ssl_channel_credentials(open("{CERTIFICATE}", "rb").read())
channel = grpc.secure_channel("{VIP}:443", trust, [("grpc.ssl_target_name_override", "{SERVER_NAME}")])
for _ in channel.stream_stream("/Echo/Repeat")(messages()):
    print("answered", flush=True)
"""


def write_site(upstream: str, machine: Machine) -> None:
    port, options, route = UPSTREAMS[upstream]
    site = f"""upstream application {{ server {APPLICATION}:{port}; {options} }}
        server {{
            listen 80; listen 443 ssl http2; {TLS} server_name {SERVER_NAME};
            location / {{ {route} }}
            location /Echo/ {{ grpc_pass grpc://{APPLICATION}:{sensitive.BACKEND_PORTS[0]}; }}
            {STREAMS}
        }}\n"""
    machine.write("etc/nginx/sites-available/default", site)


def start(site: Site, write: Callable[[Machine], None]) -> None:
    site.install(write, sensitive.gets_page)
    site.form_cluster(site.initialize())
    wait("the bridge", lambda: site.status(site.master())["bridges"][0]["to"])


def install_application(site: Site) -> None:
    server = site.machines["witness"]
    server.write("etc/nginx/sites-available/default", APPLICATION_SITE)
    server.chroot("systemctl", "enable", "nginx")
    sensitive.install_grpc_server(server)


def diversion(site: Site) -> str | None:
    found = site.status(site.master())["bridges"][0]["diversion"]
    return found and str(found["reason"])


def events(machine: Machine, name: str) -> list[dict[str, object]]:
    logged = map(json.loads, machine.shell("vipward events --json").splitlines())
    return [event for event in logged if event["event"] == name]


def block(site: Site, verdict: str) -> None:
    rule = f'iifname "{site.master().name}" ip daddr {APPLICATION} tcp dport {{ 8080, 8443 }} {verdict}'
    nft(f"table ip fault {{ chain forward {{ type filter hook forward priority 0; {rule}; }}; }}")


def lost_pool(upstream: str, verdict: str, site: Site) -> None:
    """The new clients of the lost pool leave. Established connections stay, and so does the VIP."""
    install_application(site)
    start(site, partial(write_site, upstream))
    master, pages = site.master(), site.pages()
    sessions = [Session(VIP, 80, period) for period in (0.1, 1)]

    call = [*site.machines["witness"].enter(), "python3", "-c", GRPC_STREAM, str(RECOVERY_SECONDS + 6)]
    with subprocess.Popen(call, stdout=subprocess.PIPE) as grpc, visiting(VIP, 5) as visits:
        require(grpc.stdout and grpc.stdout.readline(), "the gRPC call did not begin")
        wait("the visitors to connect", lambda: len(visits) > 20)

        block(site, verdict)
        wait("the diversion", lambda: diversion(site) == "lost-pool", RECOVERY_SECONDS)
        with site.undisturbed(sensitive.gets_page):
            time.sleep(4)
        nft("delete table ip fault")
        grpc.communicate()
        wait("the diversion to end", lambda: not diversion(site))

    require(grpc.returncode == 0, "the gRPC call was cut")
    require(all(session.works() for session in sessions), "a WebSocket was cut")
    require(not events(master, "connections-reset"), "connections were reset")
    wait("its event", lambda: any(event["reason"] == "lost-pool" for event in events(master, "diversion-ended")))
    require(events(master, "diversion-started"), "the start of the diversion was not logged")
    site.require_no_move()
    require(site.pages() == pages, f"somebody was paged: {site.pages()}")


def write_side_pool(machine: Machine) -> None:
    """The comparative check does not use the application."""
    side_route = f"location /side {{ proxy_pass http://{APPLICATION}:8080; }}"
    sensitive.write_nginx(machine, [backend.ADDRESS], ["listen 80;", ROUTE, side_route])


def lasting_loss(write: Callable[[Machine], None], path: str, reason: str, site: Site) -> None:
    """The VIP moves, and the keep-alive clients leave too."""
    install_application(site)
    start(site, write)
    master = site.master()

    with visiting(VIP, 5, path) as visits:
        wait("the visitors to connect", lambda: len(visits) > 20)
        block(site, "reject with tcp reset")
        wait("the diversion", lambda: diversion(site) == "lost-pool")
        with site.undisturbed(sensitive.gets_page):
            wait("the VIP to move", lambda: site.cloud.owner(VIP) not in (master.name, None), MOVE_SECONDS)
            time.sleep(RECOVERY_SECONDS)

        visits.clear()
        wait("further visits", lambda: len(visits) > 20)
        require(all(visit.is_served for visit in visits), "keep-alive clients still get errors")
    reasons = {event["reason"] for event in events(master, "connections-reset")}
    require(reasons == {reason}, f"the reasons of the resets are {reasons}")


def quiet_backend(site: Site) -> None:
    """`ufw limit` would reject a source's sixth connection within 30 s, so the tests must leave room for clients."""
    install_application(site)
    start(site, write_side_pool)

    rule = f'iifname "{site.master().name}" ip daddr {APPLICATION} tcp dport 8080 tcp flags syn counter'
    nft(f"table ip count {{ chain forward {{ type filter hook forward priority 0; {rule}; }}; }}")
    time.sleep(30)
    counted = re.findall(r"packets (\d+)", run("nft", "list table ip count"))
    require(counted in (["1"], ["2"]), f"the backend has received {counted} handshakes")


def named_server(site: Site) -> None:
    """The name gets a new address while nginx keeps the old one, and the master then loses both."""

    def write(address: str, machine: Machine) -> None:
        machine.write("etc/hosts", f"127.0.0.1 localhost\n{address} app.example\n")
        sensitive.write_nginx(machine, ["app.example:8080"], ["listen 80;", ROUTE])

    install_application(site)
    start(site, partial(write, APPLICATION))
    write(ROUTER, site.master())
    time.sleep(RECOVERY_SECONDS)
    require(not diversion(site), "a changed name has caused a diversion")

    block(site, "reject with tcp reset")
    wait("the diversion", lambda: diversion(site) == "lost-pool")
    wait("the VIP to be served", partial(sensitive.gets_page, VIP))


def write_local_application(is_cached: bool, machine: Machine) -> None:
    command = "/usr/bin/python3 -m http.server --bind 127.0.0.1 --directory /var/www/html 8080"
    unit = f"[Service]\nExecStart={command}\n[Install]\nWantedBy=multi-user.target\n"
    machine.write("etc/systemd/system/application.service", unit)
    machine.chroot("systemctl", "enable", "application")
    cache = "proxy_cache_path /var/lib/nginx/cache keys_zone=pages:1m; proxy_cache pages;\n" if is_cached else ""
    sensitive.write_nginx(machine, ["127.0.0.1:8080"], ["listen 80;", ROUTE], cache)


def passive_standby(site: Site) -> None:
    """With a hook, the standby gets no clients before it has been elected."""
    start(site, partial(write_local_application, False))
    for machine in site.machines.values():
        machine.shell(
            """printf '[hooks]\\non_master = [["/bin/true"]]\\n' >>/etc/vipward/vipward.toml; vipward reload"""
        )
    site.require_clearance()
    master = site.master()

    master.shell("systemctl stop application")
    time.sleep(RECOVERY_SECONDS)
    require(not sensitive.gets_page(VIP), "the standby has served a client without its hook")
    site.require_no_move()

    wait("the VIP to move", lambda: site.cloud.owner(VIP) not in (master.name, None))
    wait("the VIP to be served", partial(sensitive.gets_page, VIP))


def local_application(is_cached: bool, site: Site) -> None:
    """Each node runs the application, and restarts it in turn. A cached site has no comparative check."""
    start(site, partial(write_local_application, is_cached))
    pages = site.pages()
    for machine in site.balancers:
        machine.shell("systemctl stop application")
        time.sleep(RECOVERY_SECONDS)
        require(sensitive.gets_page(VIP), f"clients get errors while the application on {machine.name} is stopped")
        machine.shell("systemctl start application; vipward wait --timeout 60s")

    site.require_no_move()
    require(site.pages() == pages, f"somebody was paged: {site.pages()}")


def restart(site: Site) -> None:
    """With a WebSocket open, Debian's unit takes 5 s to stop."""
    install_application(site)
    start(site, partial(write_site, "plain"))
    pages, _session = site.pages(), Session(VIP, 80, 1)

    site.master().shell("systemctl restart nginx")
    time.sleep(RECOVERY_SECONDS)
    site.require_no_move()
    require(site.pages() == pages, f"somebody was paged: {site.pages()}")
    site.require_failover(sensitive.gets_page)


CASES: dict[str, Callable[[Site], None]] = {
    "refused": partial(lost_pool, "plain", "reject with tcp reset"),
    "dropped": partial(lost_pool, "plain", "drop"),
    "upstream-keep-alive": partial(lost_pool, "keep-alive", "drop"),
    "upstream-tls": partial(lost_pool, "tls", "reject with tcp reset"),
    "lasting-loss": partial(lasting_loss, partial(write_site, "plain"), "/", "check-failed"),
    "lasting-side-loss": partial(lasting_loss, write_side_pool, "/side", "lost-pool"),
    "quiet-backend": quiet_backend,
    "named-server": named_server,
    "local-application": partial(local_application, False),
    "cached-application": partial(local_application, True),
    "passive-standby": passive_standby,
    "restart": restart,
}


def run_case(name: str, layer: Path) -> None:
    site = Site("nginx", layer)
    with site.running():
        CASES[name](site)


if __name__ == "__main__":
    sys.exit(run_cases(list(CASES), run_case, __doc__))

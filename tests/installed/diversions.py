#!/usr/bin/env python3
"""Diversions on the file of `init`, under systemd: lost pools with several protocols, and restarts. Requires root."""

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
from harness.network import nft  # noqa: E402
from harness.site import CLIENT, ROUTER, Machine  # noqa: E402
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


def block(site: Site, verdict: str) -> None:
    rule = f'iifname "{site.master().name}" ip daddr {APPLICATION} tcp dport {{ 8080, 8443 }} {verdict}'
    nft(f"table ip fault {{ chain forward {{ type filter hook forward priority 0; {rule}; }}; }}")


def http2_client(seconds: int) -> subprocess.Popen[str]:
    """Sends five requests a second on one connection, and prints their statuses."""
    url = f"https://{SERVER_NAME}/?[1-{seconds * 5}]"
    options = ["-sk", "--http2", "--rate", "5/s", "-m", "5", "-w", "%{http_code}\\n", "--connect-to", f"::{VIP}:"]
    return subprocess.Popen(["ip", "netns", "exec", CLIENT, "curl", *options, url], stdout=subprocess.PIPE, text=True)


def lost_pool(upstream: str, verdict: str, site: Site) -> None:
    """The clients of the lost pool leave. The streams of other backends stay, and so does the VIP."""
    install_application(site)
    start(site, partial(write_site, upstream))
    pages, sessions = site.pages(), [Session(VIP, 80, period) for period in (0.1, 1)]

    seconds = RECOVERY_SECONDS + 14
    call = [*site.machines["witness"].enter(), "python3", "-c", GRPC_STREAM, str(seconds)]
    with (
        subprocess.Popen(call, stdout=subprocess.PIPE) as grpc,
        http2_client(seconds) as http2,
        visiting(VIP, 5) as visits,
    ):
        require(grpc.stdout and grpc.stdout.readline(), "the gRPC call did not begin")
        wait("the visitors to connect", lambda: len(visits) > 20)
        block(site, verdict)
        time.sleep(RECOVERY_SECONDS)

        visits.clear()
        require(diversion(site) == "lost-pool", "the status names no lost pool")
        statuses, _ = http2.communicate()
        grpc.communicate()

    require(visits and all(visit.is_served for visit in visits), "keep-alive clients still get errors")
    last = statuses.split()[-50:]
    require(all(status.endswith("200") for status in last), f"the HTTP/2 client still gets errors: {last}")
    require(grpc.returncode == 0, "the gRPC call was cut")
    require(all(session.works() for session in sessions), "a WebSocket was cut")

    nft("delete table ip fault")
    wait("the diversion to end", lambda: not diversion(site))
    site.require_no_move()
    require(site.pages() == pages, f"somebody was paged: {site.pages()}")


def lasting_loss(site: Site) -> None:
    install_application(site)
    start(site, partial(write_site, "plain"))
    master, session = site.master(), Session(VIP, 80, 1)

    block(site, "reject with tcp reset")
    wait("the diversion", lambda: diversion(site) == "lost-pool")
    with site.undisturbed(sensitive.gets_page):
        wait("the VIP to move", lambda: site.cloud.owner(VIP) not in (master.name, None), 60)
        time.sleep(RECOVERY_SECONDS)
    require(session.works(), "a WebSocket was cut")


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


def local_application(is_cached: bool, site: Site) -> None:
    """Each node runs the application, and restarts it in turn. A cached site has no comparative check."""

    def write(machine: Machine) -> None:
        command = "/usr/bin/python3 -m http.server --bind 127.0.0.1 --directory /var/www/html 8080"
        unit = f"[Service]\nExecStart={command}\n[Install]\nWantedBy=multi-user.target\n"
        machine.write("etc/systemd/system/application.service", unit)
        machine.chroot("systemctl", "enable", "application")
        cache = "proxy_cache_path /var/lib/nginx/cache keys_zone=pages:1m; proxy_cache pages;\n" if is_cached else ""
        sensitive.write_nginx(machine, ["127.0.0.1:8080"], ["listen 80;", ROUTE], cache)

    start(site, write)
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
    "lasting-loss": lasting_loss,
    "named-server": named_server,
    "local-application": partial(local_application, False),
    "cached-application": partial(local_application, True),
    "restart": restart,
}


def run_case(name: str, layer: Path) -> None:
    site = Site("nginx", layer)
    with site.running():
        CASES[name](site)


if __name__ == "__main__":
    sys.exit(run_cases(list(CASES), run_case, __doc__))

#!/usr/bin/env python3
"""The comparison of pools, ports and names during ordinary changes to a healthy site, under systemd. Requires root.

No change may move the VIP or page. The last case shows that the same cluster does react to a real loss.
"""

import sys
import time
from collections.abc import Callable
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1]))
from cloud_site import ADDRESSES, run_cases  # noqa: E402
from harness.catalogue import backend, busy, sensitive  # noqa: E402
from harness.catalogue.sites import CERTIFICATE, PRIVATE_KEY, SERVER_NAME  # noqa: E402
from harness.network import nft  # noqa: E402
from harness.site import ROUTER, Machine  # noqa: E402
from harness.waiting import require, wait  # noqa: E402
from sensitive_sites import VIP, Site  # noqa: E402

# Longer than the nodes need to confirm a difference, even in a port.
PAUSE_SECONDS = 16
BLUE, GREEN, ABSENT = 9001, 9002, 9003
SITE = ["listen 80;", "location / { proxy_pass http://application; }"]
Change = Callable[[Machine], None]


def nginx(servers: list[str], directives: list[str] = SITE, more: str = "") -> Change:
    return lambda machine: sensitive.write_nginx(machine, servers, directives, more)


def with_api(port: int) -> Change:
    return nginx([backend.ADDRESS], [*SITE, f"location /api {{ proxy_pass http://{ROUTER}:{port}; }}"])


def start(site: Site, write: Change) -> None:
    site.install(write, sensitive.gets_page)
    site.form_cluster(site.initialize())


def deploy_slowly(site: Site, write: Change) -> None:
    for machine in site.balancers:
        write(machine)
        machine.shell("systemctl reload nginx; vipward wait --timeout 30s")
        time.sleep(PAUSE_SECONDS)


def harmless(write: Change, event: Callable[[Site], None]) -> Callable[[Site], None]:
    def case(site: Site) -> None:
        start(site, write)
        # Daemons that start at different times may have paged.
        pages = site.pages()
        event(site)

        site.require_clearance()
        site.require_no_move()
        site.require_ok()
        require(site.pages() == pages, f"somebody was paged: {site.pages()}")

    return case


def blue_green(site: Site) -> None:
    blue, _green = busy.ApplicationServer(BLUE), busy.ApplicationServer(GREEN)

    def switch(site: Site) -> None:
        with site.undisturbed(sensitive.gets_page):
            deploy_slowly(site, nginx([f"{ROUTER}:{GREEN}"]))
            blue.stop()
            time.sleep(PAUSE_SECONDS)

    harmless(nginx([f"{ROUTER}:{BLUE}"]), switch)(site)


def add_and_retire(site: Site) -> None:
    """A pool, a port and a name come and go. The server stops before the nodes retire its pool."""
    server = busy.ApplicationServer(BLUE)
    blog = f"server {{ listen 80; listen 81; server_name blog.example; location / {{ proxy_pass http://{ROUTER}:{BLUE}; }} }}"
    with site.undisturbed(sensitive.gets_page):
        deploy_slowly(site, nginx([backend.ADDRESS], more=blog))
        server.stop()
        deploy_slowly(site, nginx([backend.ADDRESS]))


def maintenance_flag(site: Site) -> None:
    """Either node gets the flag first. The page ends before the probe would report it."""
    for machines in (site.balancers, site.balancers[::-1]):
        for command in ("touch /srv/maintenance", "rm /srv/maintenance"):
            for machine in machines:
                machine.shell(command)
                time.sleep(4)
        time.sleep(PAUSE_SECONDS)


def idle(_site: Site) -> None:
    time.sleep(PAUSE_SECONDS)


def backup_server(site: Site) -> None:
    primary = busy.ApplicationServer(BLUE)

    def lose_primary(site: Site) -> None:
        primary.stop()
        idle(site)

    harmless(nginx([f"{ROUTER}:{BLUE}", f"{backend.ADDRESS} backup"]), lose_primary)(site)


def changing_name(site: Site) -> None:
    """nginx keeps the address that it has resolved, whereas a new lookup on the master finds a closed port."""

    def write(machine: Machine) -> None:
        machine.write("etc/hosts", f"127.0.0.1 localhost\n{ROUTER} app.example\n")
        nginx([f"app.example:{backend.PORT}"])(machine)

    def change_address(site: Site) -> None:
        site.balancers[1].shell("printf '127.0.0.1 localhost app.example\\n' >/etc/hosts")
        idle(site)

    harmless(write, change_address)(site)


def behind_cdn(site: Site) -> None:
    """A client without the CDN's header is redirected forever."""
    tls = f"listen 443 ssl; ssl_certificate {CERTIFICATE}; ssl_certificate_key {PRIVATE_KEY};"
    redirect = "if ($http_x_forwarded_proto != https) { return 301 https://$host$request_uri; }"
    deploy_slowly(site, nginx([backend.ADDRESS], [*SITE, tls, redirect]))


def closed_port(site: Site) -> None:
    """Only a peer can notice a firewall."""
    start(site, nginx([backend.ADDRESS], [*SITE, "listen 81;"]))
    standby = site.balancers[0]

    nft(
        f'table ip fault {{ chain forward {{ type filter hook forward priority 0; oifname "{standby.name}" tcp dport 81 drop; }}; }}'
    )
    output = standby.shell("vipward wait --timeout 15s", succeeds=False)
    require("port 81" in output, f"`wait` names no port: {output}")

    nginx([backend.ADDRESS])(standby)
    output = standby.shell("systemctl reload nginx; vipward wait --timeout 30s")
    require("no longer serves the port 81" in output, f"`wait` does not mention the removed port: {output}")


def private_authority(site: Site) -> None:
    """No node trusts the CA at first. The administrator then adds it to the trust stores, the standby first."""
    request = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 90"
    issue = f"""cd /etc/ssl; {request} -subj /CN=Company -keyout company.key -out company.crt
        {request} -CA company.crt -CAkey company.key -subj /CN={SERVER_NAME} -addext subjectAltName=DNS:{SERVER_NAME} \\
            -addext basicConstraints=CA:FALSE -keyout site.key -out site.crt"""
    site.first.chroot("sh", "-ec", issue)

    def write(machine: Machine) -> None:
        for name in ("company.crt", "site.crt", "site.key"):
            machine.write(f"etc/ssl/{name}", site.first.read(f"etc/ssl/{name}"))
        tls = "listen 443 ssl; ssl_certificate /etc/ssl/site.crt; ssl_certificate_key /etc/ssl/site.key;"
        nginx([backend.ADDRESS], [*SITE, tls])(machine)

    def trust(site: Site) -> None:
        site.require_ok()
        for machine in site.balancers:
            machine.shell("cp /etc/ssl/company.crt /usr/local/share/ca-certificates/; update-ca-certificates")
            machine.shell("systemctl reload nginx")
            idle(site)

    harmless(write, trust)(site)


def database(site: Site) -> None:
    """MariaDB counts each connection without a login, and blocks a host after 100."""
    server = site.machines["witness"]
    server.install("mariadb-server")
    server.write("etc/mysql/mariadb.conf.d/99-listen.cnf", "[mysqld]\nbind-address = 0.0.0.0\n")
    server.chroot("systemctl", "enable", "mariadb")

    def write(machine: Machine) -> None:
        machine.install("libnginx-mod-stream")
        stream = f"stream {{ server {{ listen 13306; proxy_pass {ADDRESSES['witness']}:3306; }} }}\n"
        machine.write("etc/nginx/nginx.conf", machine.read("etc/nginx/nginx.conf") + stream)
        nginx([backend.ADDRESS])(machine)

    def count_connections(site: Site) -> None:
        server.shell("systemctl start mariadb")
        idle(site)
        site.require_clearance()
        aborted = server.shell("""mariadb -Ne "SHOW GLOBAL STATUS LIKE 'Aborted_connects'" """).split()[-1]
        require(aborted == "0", f"MariaDB has counted {aborted} connections without a login")

    harmless(write, count_connections)(site)


def lost_pool(site: Site) -> None:
    """The site's GET does not use the pool."""
    _server = busy.ApplicationServer(BLUE)
    start(site, with_api(BLUE))
    master = site.cloud.owner(VIP)

    nft(
        f'table ip fault {{ chain input {{ type filter hook input priority 0; iifname "{master}" tcp dport {BLUE} drop; }}; }}'
    )
    wait("the standby to take over", lambda: site.cloud.owner(VIP) not in (master, None), 80)


CASES: dict[str, Callable[[Site], None]] = {
    "blue-green": blue_green,
    "add-and-retire": harmless(nginx([backend.ADDRESS]), add_and_retire),
    "maintenance-flag": harmless(
        nginx([backend.ADDRESS], [*SITE, "if (-f /srv/maintenance) { return 503; }"]), maintenance_flag
    ),
    "pool-down-everywhere": harmless(with_api(ABSENT), idle),
    "backup-server": backup_server,
    "changing-name": changing_name,
    "behind-cdn": harmless(nginx([backend.ADDRESS]), behind_cdn),
    "closed-port": closed_port,
    "private-authority": private_authority,
    "database": database,
    "lost-pool": lost_pool,
}


def run_case(name: str, layer: Path) -> None:
    site = Site("nginx", layer)
    with site.running():
        CASES[name](site)


if __name__ == "__main__":
    sys.exit(run_cases(list(CASES), run_case, __doc__))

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
    wait("the standby to take over", lambda: site.cloud.owner(VIP) not in (master, None), 40)


CASES: dict[str, Callable[[Site], None]] = {
    "blue-green": blue_green,
    "add-and-retire": harmless(nginx([backend.ADDRESS]), add_and_retire),
    "maintenance-flag": harmless(
        nginx([backend.ADDRESS], [*SITE, "if (-f /srv/maintenance) { return 503; }"]), maintenance_flag
    ),
    "pool-down-everywhere": harmless(with_api(ABSENT), idle),
    "backup-server": backup_server,
    "changing-name": changing_name,
    "database": database,
    "lost-pool": lost_pool,
}


def run_case(name: str, layer: Path) -> None:
    site = Site("nginx", layer)
    with site.running():
        CASES[name](site)


if __name__ == "__main__":
    sys.exit(run_cases(list(CASES), run_case, __doc__))

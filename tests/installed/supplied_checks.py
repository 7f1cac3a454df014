#!/usr/bin/env python3
"""The checks that the daemon supplies to a file without any, as with the Terraform module's default. Requires root."""

import re
import sys
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1]))
from cloud_site import ADDRESSES, run_cases  # noqa: E402
from harness.catalogue import backend, sensitive  # noqa: E402
from harness.network import nft  # noqa: E402
from harness.site import ROUTER, Machine  # noqa: E402
from harness.waiting import require, wait, wait_for_each  # noqa: E402
from sensitive_sites import VIP, Site  # noqa: E402
from site_changes import PAUSE_SECONDS, SITE, Change, nginx  # noqa: E402

GET = "supplied:shop.example:80"
UPGRADE = "proxy_http_version 1.1; proxy_set_header Upgrade $http_upgrade;"


def start(site: Site, write: Change, is_served: Callable[[str], bool] = sensitive.gets_page) -> None:
    site.install(write, is_served)
    configuration = site.initialize("--no-probe")

    path = f"{configuration.directory}/vipward.toml"
    site.first.write(path, re.sub(r"(?ms)^\[\[checks\]\].*", "", site.first.read(path)))
    site.form_cluster(configuration)


def checks(site: Site, machine: Machine) -> dict[str, str]:
    return {check["name"]: check["state"] for check in site.status(machine)["checks"]}


def await_check(site: Site, name: str) -> None:
    wait_for_each(f"{name} to pass", site.balancers, lambda machine: checks(site, machine).get(name) == "passing")


def await_failover(site: Site, master: Machine) -> None:
    wait("the standby to serve", lambda: site.cloud.owner(VIP) not in (master.name, None) and sensitive.gets_page(VIP))


def write_site(site: Site) -> Change:
    if site.balancer == "nginx":
        return nginx([backend.ADDRESS])
    return lambda machine: sensitive.write_haproxy(machine, [f"{backend.ADDRESS} check"], ["bind :80"])


def stopped(site: Site) -> None:
    """The node also stays ineligible if its daemon starts without the load balancer."""
    start(site, write_site(site))
    await_check(site, "supplied:process")
    master = site.master()

    master.shell(f"systemctl stop {site.balancer}")
    await_failover(site, master)

    master.shell("systemctl restart vipward")
    wait("the process check to fail", lambda: checks(site, master).get("supplied:process") == "failing")
    master.shell(f"systemctl start {site.balancer}; vipward wait --timeout 60s")


def frozen(site: Site) -> None:
    start(site, write_site(site))
    await_check(site, "supplied:port")
    master = site.master()

    master.shell(f"systemctl kill --signal STOP {site.balancer}")
    wait("the port check to fail", lambda: checks(site, master).get("supplied:port") == "failing")
    await_failover(site, master)


def lost_backend(site: Site) -> None:
    """No handshake tests a pool with a source address, and `init` sends no GET to a route that passes `Upgrade`."""

    def write(machine: Machine) -> None:
        route = f"location / {{ proxy_pass http://application; proxy_bind 0.0.0.0; {UPGRADE} }}"
        nginx([backend.ADDRESS], ["listen 80;", route])(machine)

    start(site, write)
    await_check(site, f"{GET}:upgrade")
    master = site.master()

    rule = f'iifname "{master.name}" tcp dport {backend.PORT} reject with tcp reset'
    nft(f"table ip fault {{ chain input {{ type filter hook input priority 0; {rule}; }}; }}")
    await_failover(site, master)


def moved_site(site: Site) -> None:
    """The master changes first, so its old requests fail while they still pass on the standby."""
    start(site, nginx([backend.ADDRESS]))
    await_check(site, GET)
    pages = site.pages()

    for machine in site.balancers[::-1]:
        nginx([backend.ADDRESS], ["listen 443;", *SITE[1:]])(machine)
        machine.shell("systemctl reload nginx")
        time.sleep(PAUSE_SECONDS)

    await_check(site, "supplied:shop.example:443")
    site.require_clearance()
    site.require_no_move()
    site.require_ok()
    require(site.pages() == pages, f"somebody was paged: {site.pages()}")


def login_on_master(site: Site) -> None:
    """No files are compared, but a move would still undo the change."""
    start(site, nginx([backend.ADDRESS]))
    await_check(site, GET)

    nginx([backend.ADDRESS], [*SITE, "auth_basic shop; auth_basic_user_file /etc/passwd;"])(site.master())
    site.master().shell("systemctl reload nginx")
    time.sleep(PAUSE_SECONDS)
    site.require_no_move()


def retired_first_site(site: Site) -> None:
    """A site whose backend is gone on every node is not the site's answer."""
    old = f"server {{ listen 80; server_name old.example; location / {{ proxy_pass http://{ROUTER}:1; }} }}"
    start(site, nginx([backend.ADDRESS], more=old))
    await_check(site, GET)
    site.require_ok()


def side_site(site: Site) -> None:
    """The supplied request goes to the default backend, although a rule's server name passes too."""
    rules = ["bind :80", "use_backend blog if { hdr_beg(host) blog. }"]

    def write(machine: Machine) -> None:
        sensitive.write_haproxy(machine, [backend.ADDRESS], rules)
        path = "etc/haproxy/haproxy.cfg"
        machine.write(path, f"{machine.read(path)}backend blog\n    server s0 {backend.ADDRESS}\n")

    start(site, write)
    await_check(site, "supplied:default:80")


def websockets(site: Site) -> None:
    """The standby's trial fails, so the master never sends a GET."""
    sensitive.start_websocket_servers()
    servers = [f"{ROUTER}:{port}" for port in sensitive.BACKEND_PORTS]
    write = partial(sensitive.write_nginx_websockets, servers=servers)

    start(site, write, is_served=sensitive.opens_websocket)
    site.exercise(sensitive.opens_websocket)
    standby, master = site.balancers
    require("tried a request" in standby.shell("journalctl -u vipward"), "the standby has tried no request")
    require("upstream" not in master.read("var/log/nginx/error.log"), "a GET has failed on the master")


def turned_off(site: Site) -> None:
    start(site, nginx([backend.ADDRESS]))
    await_check(site, GET)

    for name in ADDRESSES:
        site.machines[name].shell(
            """printf '\\n[site]\\nignore = ["supplied-checks"]\\n' >>/etc/vipward/vipward.toml; vipward reload"""
        )
    wait_for_each("the checks to end", site.balancers, lambda machine: not checks(site, machine))
    for machine in site.balancers:
        machine.shell("systemctl stop nginx; systemctl restart vipward; vipward wait --timeout 60s")
        require(not checks(site, machine), f"{machine.name} has restored its checks")


CASES: dict[str, Callable[[Site], None]] = {
    "nginx+stopped": stopped,
    "haproxy+stopped": stopped,
    "nginx+frozen": frozen,
    "haproxy+frozen": frozen,
    "nginx+lost-backend": lost_backend,
    "nginx+moved-site": moved_site,
    "nginx+login-on-master": login_on_master,
    "nginx+retired-first-site": retired_first_site,
    "haproxy+side-site": side_site,
    "nginx+websockets": websockets,
    "nginx+turned-off": turned_off,
}


def run_case(name: str, layer: Path) -> None:
    site = Site(name.split("+")[0], layer)
    with site.running():
        CASES[name](site)


if __name__ == "__main__":
    sys.exit(run_cases(list(CASES), run_case, __doc__))

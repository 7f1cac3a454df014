#!/usr/bin/env python3
"""Real certbot on both load balancers of `init`'s cluster, with Pebble as the CA, under systemd. Requires root.

The site gets its first certificate before vipward is installed, and the second node is a copy of the first.
"""

import json
import sys
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1]))
from cloud_site import ADDRESSES, CloudSite, run_cases  # noqa: E402
from harness.catalogue import backend, sensitive  # noqa: E402
from harness.catalogue.sites import SERVER_NAME  # noqa: E402
from harness.cluster import BALANCERS  # noqa: E402
from harness.site import Machine  # noqa: E402
from harness.waiting import require, wait, wait_for_each  # noqa: E402
from sensitive_sites import Site  # noqa: E402

LAYOUTS = {"one-vip": ["10.0.1.50"], "active-active": ["10.0.1.50", "10.0.1.51"]}
NEW_NAME = "blog.example"
AUTHORITY = "10.0.1.13"
WEBROOT = "--webroot -w /var/www/html --installer nginx"
# Only the challenge of "webroot" is redirected to HTTPS.
AUTHENTICATORS = {
    "nginx": "--nginx --redirect",
    "webroot": f"{WEBROOT} --redirect",
    "plain": f"{WEBROOT} --no-redirect",
}
CASES = [f"{way}+{layout}" for way in ("nginx", "webroot") for layout in LAYOUTS] + ["plain+one-vip"]
SITE = "".join(
    f"""server {{
    listen 80;
    server_name {name};
    location / {{ proxy_pass http://{backend.ADDRESS}; }}
    location /.well-known/ {{ root /var/www/html; }}
}}
"""
    for name in (SERVER_NAME, NEW_NAME)
)
CERTBOT_SETTINGS = f"""server = https://{AUTHORITY}:14000/dir
no-verify-ssl = true
agree-tos = true
register-unsafely-without-email = true
non-interactive = true
"""
PEBBLE = {
    "listenAddress": f"{AUTHORITY}:14000",
    "httpPort": 80,
    "tlsPort": 443,
    "certificate": "/etc/ssl/shop.crt",
    "privateKey": "/etc/ssl/private/shop.key",
}
# Without reuse of authorizations, every renewal has to pass a challenge.
PEBBLE_UNIT = """[Service]
Environment=PEBBLE_VA_NOSLEEP=1 PEBBLE_WFE_NONCEREJECT=0 PEBBLE_AUTHZREUSE=0
ExecStart=/usr/bin/pebble -config /etc/pebble.json
[Install]
WantedBy=multi-user.target
"""
RENEW = "certbot renew --force-renewal --no-random-sleep-on-renew"


class CertbotSite(Site):
    def __init__(self, vips: list[str], layer: Path) -> None:
        CloudSite.__init__(self, "nginx", vips, layer, {"authority": AUTHORITY})
        self.balancers = [self.machines[name] for name in BALANCERS]
        self.authority = self.outsiders["authority"]

    def publish(self, address: str) -> None:
        self.authority.shell(f"echo {address} {SERVER_NAME} {NEW_NAME} >/etc/hosts; systemctl restart pebble")
        wait("the CA to start", lambda: ":14000" in self.authority.shell("ss -ltn"))

    def install_live_site(self, authenticator: str) -> None:
        self.authority.install("pebble")
        self.authority.write("etc/pebble.json", json.dumps({"pebble": PEBBLE}))
        self.authority.write("etc/systemd/system/pebble.service", PEBBLE_UNIT)

        def write(machine: Machine) -> None:
            machine.install("certbot", "python3-certbot-nginx")
            machine.write("etc/letsencrypt/cli.ini", CERTBOT_SETTINGS)
            machine.write("etc/nginx/sites-available/default", SITE)

        self.install(write, sensitive.gets_page)
        first, second = self.balancers
        self.publish(ADDRESSES[first.name])
        first.shell(f"certbot run {AUTHENTICATORS[authenticator]} -d {SERVER_NAME}")

        archive = first.shell("tar -cz -C /etc letsencrypt nginx | base64")
        second.shell("base64 -d | tar -xz -C /etc; sleep 0.1; systemctl reload nginx", archive)


def serial(site: CertbotSite, machine: Machine, name: str = SERVER_NAME) -> str:
    """The serial number of the certificate that the machine presents, if it is valid for `name`."""
    handshake = f"openssl s_client -connect {ADDRESSES[machine.name]}:443 -servername {name} </dev/null 2>/dev/null"
    certificate = site.authority.shell(f"{handshake} | openssl x509 -noout -serial -checkhost {name}")
    return certificate if "does match" in certificate else ""


def is_served(address: str) -> bool:
    return " 200 " in sensitive.curl(address, "-L", f"http://{SERVER_NAME}/")


def run_case(name: str, layer: Path) -> None:
    authenticator, layout = name.split("+")
    site = CertbotSite(LAYOUTS[layout], layer)

    with site.running():
        site.install_live_site(authenticator)
        configuration = site.initialize()
        require(
            "certbot now has hooks" in configuration.output, f"`init` does not mention certbot:\n{configuration.output}"
        )
        CloudSite.form_cluster(site, configuration)
        site.authority.shell(f"echo {site.vip} {SERVER_NAME} {NEW_NAME} >/etc/hosts")
        wait_for_each(
            "the bridge", site.balancers, lambda on: not any(it["problems"] for it in site.status(on)["bridges"])
        )
        pages = site.pages()

        with site.undisturbed(is_served):
            # The nodes' timers may fire at the same time.
            before = {machine.name: serial(site, machine) for machine in site.balancers}
            with ThreadPoolExecutor() as pool:
                screens = list(pool.map(lambda machine: machine.shell(f"{RENEW} 2>&1"), site.balancers))
            scope = "all bridged ports, because" if authenticator == "webroot" else "port 80"
            for screen in screens:
                require(f"new connections to {scope}" in screen, f"the hook has not borrowed {scope}:\n{screen}")
            wait_for_each("the renewal", site.balancers, lambda on: serial(site, on) not in (before[on.name], ""))

            site.require_clearance()
            options = "--all-ports" if authenticator == "webroot" else ""
            add = f"certbot run {AUTHENTICATORS[authenticator]} --expand -d {SERVER_NAME} -d {NEW_NAME}"
            standby_first = sorted(site.balancers, key=lambda machine: machine is site.master())
            for machine, waiver in zip(standby_first, ("", "--accept-drift"), strict=True):
                machine.shell(f"vipward divert {options} {waiver} -- {add}")
                wait("the added name", partial(serial, site, machine, NEW_NAME))

            site.require_clearance()

        site.require_no_move()
        require(site.pages() == pages, f"somebody was paged: {site.pages()}")
        wait_for_each("every ticket to clear", site.machines.values(), lambda on: not site.status(on)["alarms"])


if __name__ == "__main__":
    sys.exit(run_cases(CASES, run_case, __doc__))

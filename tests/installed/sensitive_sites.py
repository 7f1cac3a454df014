#!/usr/bin/env python3
"""The file of `init` on the catalogue's sensitive sites, under systemd. Requires root.

Without vipward, each site serves every request of its client. It must also do so with vipward, through a reload and a
restart of the standby's daemon, while no VIP moves and nobody is paged. Afterwards, a failover must still work.
"""

import contextlib
import json
import re
import sys
import threading
import time
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from typing import Any

sys.path.append(str(Path(__file__).resolve().parents[1]))
from cloud_site import ADDRESSES, CloudSite, run_cases  # noqa: E402
from harness.catalogue import backend, sensitive  # noqa: E402
from harness.catalogue.configurations import Configuration  # noqa: E402
from harness.catalogue.sites import PRIVATE_KEY  # noqa: E402
from harness.cluster import BALANCERS  # noqa: E402
from harness.site import ROUTER, Machine  # noqa: E402
from harness.waiting import require, wait  # noqa: E402

VIP = "10.0.1.50"
# Longer than a limit needs to reject a probe, and the probe then needs to page.
OBSERVATION_SECONDS = 30
SECURE_BINDS = ["bind :80", f"bind :443 ssl crt {sensitive.CERTIFICATE_DIRECTORY}/", "monitor-uri /healthz"]


class Site(CloudSite):
    def __init__(self, balancer: str, layer: Path) -> None:
        super().__init__(balancer, [VIP], layer)
        # The standby comes first in every change.
        self.balancers = [self.machines[name] for name in reversed(BALANCERS)]

    def install(self, write: Callable[[Machine], None], is_served: Callable[[str], bool]) -> None:
        def install_site(machine: Machine) -> None:
            write(machine)
            machine.chroot("systemctl", "enable", self.balancer)

        self.boot(install_site)
        for name in BALANCERS:
            wait(f"{name} to serve without vipward", partial(is_served, ADDRESSES[name]))

    def form_cluster(self, configuration: Configuration) -> None:
        super().form_cluster(configuration)
        # Priority decides only among the nodes that are eligible at the first election.
        self.balancers.sort(key=lambda machine: machine is self.master())

    def master(self) -> Machine:
        return self.machines[str(self.cloud.owner(VIP))]

    def deploy(self, write: Callable[[Machine], None]) -> None:
        for machine in self.balancers:
            write(machine)
            machine.shell(f"systemctl reload {self.balancer}; vipward wait --timeout 60s")

    def status(self, machine: Machine) -> Any:
        return json.loads(machine.inside("vipward", "status", "--json"))

    def pages(self) -> list[dict[str, Any]]:
        lines = [
            line for machine in self.machines.values() for line in machine.shell("vipward events --json").splitlines()
        ]
        events = map(json.loads, lines)
        return [event for event in events if event["event"] == "alarm-raised" and event["severity"] == "page"]

    @contextlib.contextmanager
    def undisturbed(self, is_served: Callable[[str], bool], address: str = VIP) -> Iterator[None]:
        """Requires that a client, which sends one request per second, is always served."""
        results: list[bool] = []
        stopped = threading.Event()

        def visit() -> None:
            while not stopped.wait(1) or not results:
                results.append(is_served(address))

        client = threading.Thread(target=visit, daemon=True)
        client.start()
        yield
        stopped.set()
        client.join()
        require(all(results), f"{results.count(False)} of {len(results)} requests have failed")

    def exercise(
        self, is_served: Callable[[str], bool], change: Callable[[Machine], None] = lambda machine: None
    ) -> None:
        """Reloads the load balancers after `change`, and restarts the standby's daemon."""
        wait("the VIP to be served", partial(is_served, VIP))
        # Daemons that start at different times may have paged.
        pages = self.pages()

        with self.undisturbed(is_served):
            self.deploy(change)
            time.sleep(OBSERVATION_SECONDS)
            self.balancers[0].shell("systemctl restart vipward; vipward wait --timeout 60s")
            self.require_clearance()

        log = self.balancers[0].shell("journalctl --unit vipward --output cat")
        require("systemd is restarting the daemon" in log, "the daemon has not told the restart from a stop")
        self.require_no_move()
        self.require_ok()
        require(self.pages() == pages, f"somebody was paged: {self.pages()}")

    def require_failover(self, is_served: Callable[[str], bool]) -> None:
        master = self.cloud.owner(VIP)
        self.machines[str(master)].shell(f"systemctl stop {self.balancer}")
        wait("the standby to serve", lambda: self.cloud.owner(VIP) != master and is_served(VIP))


def backends_without_get(name: str, site: Site) -> None:
    example, host = sensitive.BACKEND_SITES[name], ROUTER
    if name.endswith("grpc"):
        sensitive.install_grpc_server(site.machines["witness"])
        host = ADDRESSES["witness"]
    else:
        sensitive.start_websocket_servers()
    servers = [f"{host}:{port}" for port in sensitive.BACKEND_PORTS]
    site.install(lambda machine: example.write(machine, servers), example.is_served)

    with site.undisturbed(example.is_served, ADDRESSES["lb-a"]):
        configuration = site.initialize()

    site.form_cluster(configuration)
    site.exercise(example.is_served)
    has_get = any(check["comparative"] for check in site.status(site.first)["checks"])
    require(example.answers_get or not has_get, f"the master requests the site:\n{configuration.output}")
    site.require_failover(example.is_served)


def later_haproxy_limit(limit: list[str], site: Site) -> None:
    def write(rules: list[str], exemption: str = "") -> Callable[[Machine], None]:
        return lambda machine: sensitive.write_haproxy(machine, [backend.ADDRESS], ["bind :80", *rules], exemption)

    site.install(write([]), sensitive.gets_page)
    site.form_cluster(site.initialize())
    site.exercise(sensitive.gets_page, write(limit))

    # The printed exemption lets every check and probe pass again.
    advice = json.dumps(site.status(site.first)["site_warnings"])
    exemption = re.search(r"`(unless [^`]*)`", advice)
    if limit is not sensitive.REQUEST_LIMIT:
        require(exemption, f"the status names no exemption: {advice}")
    if exemption:
        site.deploy(write(limit, exemption[1]))
        wait("the warning to end", lambda: not site.status(site.first)["site_warnings"])
        wait(
            "the probe to pass",
            lambda: site.status(site.machines["witness"])["groups"][0]["probe"]["state"] == "passing",
        )
        site.deploy(write(limit))
        wait("the warning to return", lambda: site.status(site.first)["site_warnings"])
    site.require_failover(sensitive.gets_page)


def later_nginx_limit(site: Site) -> None:
    def write(limits: str = "") -> Callable[[Machine], None]:
        directives = ["listen 80;", "location / { proxy_pass http://application; }"]
        return lambda machine: sensitive.write_nginx(machine, [backend.ADDRESS], directives, limits)

    site.install(write(), sensitive.gets_page)
    site.form_cluster(site.initialize())

    limit = "limit_req_zone $binary_remote_addr zone=clients:1m rate=70r/m; limit_req zone=clients burst=2 nodelay;\n"
    site.exercise(sensitive.gets_page, write(limit))
    site.require_failover(sensitive.gets_page)


def outage_behind_limit(site: Site) -> None:
    """Without a backend, each site responds as its limit would."""

    def write(server: str) -> Callable[[Machine], None]:
        if site.balancer == "haproxy":
            rules = ["bind :80", "mode tcp", "option tcplog", *sensitive.CONNECTION_LIMIT]
            return lambda machine: sensitive.write_haproxy(machine, [f"{server} check"], rules, backend_mode="tcp")

        limit = "limit_req_zone $binary_remote_addr zone=clients:1m rate=50r/s; limit_req zone=clients burst=50;\n"
        error_page = "error_page 502 =503 /error; location /error { empty_gif; }"
        directives = ["listen 80;", error_page, "location / { proxy_pass http://application; }"]
        return lambda machine: sensitive.write_nginx(machine, [server], directives, limit)

    site.install(write(backend.ADDRESS), sensitive.gets_page)
    site.form_cluster(site.initialize())
    wait("the probe to pass", lambda: site.status(site.machines["witness"])["groups"][0]["probe"]["state"] == "passing")

    for machine in site.balancers:
        write(f"{ROUTER}:1")(machine)
        machine.shell(f"systemctl reload {site.balancer}")
    wait("the outage to page", lambda: any(page["name"] == "vip-unreachable" for page in site.pages()), 60)


def many_certificates(options: str, is_limited_at_first: bool, site: Site) -> None:
    """The limit admits the checks and probes, but not a handshake for each certificate."""
    limit = [rule.replace("gt 14", "gt 60") for rule in sensitive.CONNECTION_LIMIT]

    def write(rules: list[str]) -> Callable[[Machine], None]:
        return lambda machine: sensitive.write_haproxy(machine, [backend.ADDRESS], [*SECURE_BINDS, *rules])

    for machine in site.balancers:
        sensitive.issue_certificates(machine, sensitive.CERTIFICATE_COUNT)
    site.install(write(limit if is_limited_at_first else []), sensitive.gets_secure_page)
    site.form_cluster(site.initialize(options))
    site.exercise(sensitive.gets_secure_page, write(limit))

    for machine in site.balancers:
        log = machine.shell("journalctl -u vipward")
        require("rejects the check" not in log, f"the survey has tripped the limit on {machine.name}")
        warnings = site.status(machine)["site_warnings"]
        require(
            any("not compared until" in warning for warning in warnings), f"the survey is not mentioned: {warnings}"
        )
    site.require_failover(sensitive.gets_secure_page)


def expired_certificate(site: Site) -> None:
    """A node whose survey is incomplete must not count as having the better certificate."""

    def reissue(machine: Machine, number: int, options: str) -> None:
        name = f"shop{number}.example"
        request = f"openssl req -new -key {PRIVATE_KEY} -subj /CN={name} -addext subjectAltName=DNS:{name}"
        certificate = f"{request} | openssl x509 -req -key {PRIVATE_KEY} {options}"
        machine.chroot(
            "sh", "-ec", f"{certificate} | cat - {PRIVATE_KEY} >{sensitive.CERTIFICATE_DIRECTORY}/{name}.pem"
        )

    def expire(machine: Machine) -> None:
        reissue(machine, 4, "-days 0 -copy_extensions copy")

    def level() -> str:
        return str(site.status(site.machines["witness"])["verdict"]["level"])

    def write(machine: Machine) -> None:
        sensitive.issue_certificates(machine, 4)
        # Without extensions, the certificate has version 1. vipward cannot read it, but must complete the survey.
        reissue(machine, 2, "-days 90")
        sensitive.write_haproxy(machine, [backend.ADDRESS], SECURE_BINDS + sensitive.CONNECTION_LIMIT)

    site.install(write, sensitive.gets_secure_page)
    site.form_cluster(site.initialize())
    standby, master = site.balancers

    expire(master)
    master.shell("systemctl reload haproxy")
    wait("the master's certificate to be reported", lambda: level() == "at-risk", 90)

    def has_result() -> bool:
        return "shop4.example" in json.dumps(site.status(standby)["alarms"])

    # The standby's earlier result must not outlast its reload.
    expire(standby)
    standby.shell("systemctl reload haproxy")
    wait("the comparison to end", lambda: level() == "ok")
    require(not has_result(), "the standby counted as valid until its survey had ended")

    def stays_ok_until_the_result() -> bool:
        require(level() == "ok", "the standby counted as valid during its survey")
        return has_result()

    wait("the standby's survey to end", stays_ok_until_the_result, 90)


CASES: dict[str, Callable[[Site], None]] = {
    **{name: partial(backends_without_get, name) for name in sensitive.BACKEND_SITES},
    "haproxy+connection-limit": partial(later_haproxy_limit, sensitive.CONNECTION_LIMIT),
    "haproxy+error-limit": partial(later_haproxy_limit, sensitive.ERROR_LIMIT),
    "haproxy+request-limit": partial(later_haproxy_limit, sensitive.REQUEST_LIMIT),
    "nginx+request-limit": later_nginx_limit,
    "haproxy+outage": outage_behind_limit,
    "nginx+outage": outage_behind_limit,
    "haproxy+certificates+plain": partial(many_certificates, "", True),
    "haproxy+certificates+health-url": partial(many_certificates, "--health-url http://127.0.0.1/healthz", True),
    "haproxy+certificates+later-limit": partial(many_certificates, "", False),
    "haproxy+expired": expired_certificate,
}


def run_case(name: str, layer: Path) -> None:
    site = Site(name.split("+")[0], layer)
    with site.running():
        CASES[name](site)


if __name__ == "__main__":
    sys.exit(run_cases(list(CASES), run_case, __doc__))

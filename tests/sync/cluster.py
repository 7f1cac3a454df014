"""A cluster that `vipward init` has configured: nginx with a witness, or HAProxy with an arbiter."""

import contextlib
import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from harness.catalogue import image
from harness.client import Client
from harness.cloud import Cloud
from harness.cluster import InstalledCluster
from harness.site import CLIENT, Machine, build_router
from harness.waiting import require, wait

VIP = "10.0.1.60"
ADDRESSES = {"lb-a": "10.0.1.10", "lb-b": "10.0.1.11", "witness": "10.0.1.12"}
SITE_FILES = {"nginx": "/etc/nginx/sites-available/default", "haproxy": "/etc/haproxy/haproxy.cfg"}
NGINX_SITE = """server {
    listen 80;
    location / { return 200 "$hostname v1"; }
    location /private { auth_basic private; auth_basic_user_file /etc/nginx/htpasswd; }
}
"""
MAX_CONNECTIONS = 500
HAPROXY_SITE = f"""
global
    maxconn {MAX_CONNECTIONS}
frontend web
    bind ":${{WEB_PORT}}"
    http-request deny if {{ src -f /etc/haproxy/blocked.acl }}
    http-request return status 200 content-type text/plain lf-string "%[hostname] v1"
"""


class Cluster(InstalledCluster[Machine]):
    def __init__(self, balancer: str, layer: Path, *, verbose: bool) -> None:
        build_router()
        self.site, self.verbose = SITE_FILES[balancer], verbose
        self._program = layer / image.PROGRAM

        names = list(ADDRESSES)[: 3 if balancer == "nginx" else 2]
        machines = [
            Machine(Path("/run/machines"), name, ADDRESSES[name], image.stack(layer), in_vpc=False) for name in names
        ]
        super().__init__(machines, ADDRESSES, balancer)
        self.master, self.standby = machines[:2]

    @contextlib.contextmanager
    def running(self) -> Iterator["Cluster"]:
        cloud = Cloud(list(self.machines.values()), [], 0)
        with cloud.running(self._program):
            for machine in (self.master, self.standby):
                self._install_site(machine)
            for machine in self.machines.values():
                machine.power_on()
                machine.wait_booted()
            self._initialize(cloud.url)

            self.client = Client(CLIENT, VIP, 0.1)
            try:
                yield self
            finally:
                self.client.stop()

    def _install_site(self, machine: Machine) -> None:
        machine.write(SITE_FILES["nginx"], NGINX_SITE)
        machine.write("/etc/nginx/htpasswd", "alice:{PLAIN}a\n")

        machine.write(SITE_FILES["haproxy"], machine.read(SITE_FILES["haproxy"]) + HAPROXY_SITE)
        machine.write("/etc/haproxy/blocked.acl", "203.0.113.1\n")
        machine.write("/etc/default/haproxy", "WEB_PORT=80\n")

        machine.chroot("systemctl", "enable", self.balancer)

    def _initialize(self, cloud_url: str) -> None:
        arbiter = f"--arbiter s3=votes --region eu-west-1 --endpoint-url {cloud_url}"
        tiebreaker = f"--witness {ADDRESSES['witness']}" if self.balancer == "nginx" else arbiter
        configuration = self.run_init(f"announced={VIP}", tiebreaker)

        # A short probation saves time, and a long lease tolerates a busy test machine.
        self.start(self.token(configuration, probation="3s", misses=10))
        self.standby.shell("vipward wait --timeout 60s")
        if self.status()["groups"][0]["role"] == "master":
            self.master, self.standby = self.standby, self.master

    def run(self, command: str, *expected: str, succeeds: bool = True, answers: str = "") -> None:
        """Runs a command on the standby, and requires each expected text in its output."""
        output = self.standby.shell(command, answers, succeeds=succeeds)
        if self.verbose:
            print(f"$ {command}\n{output}")

        for text in expected:
            require(text in output, f"`{command}` did not print {text!r}:\n{output}")

    def status(self) -> Any:
        return json.loads(self.standby.inside("vipward", "status", "--json"))

    def boot_standby(self) -> None:
        self.standby.power_on()
        self.standby.wait_booted()
        wait("the quarantine", lambda: self.status()["standing"] == "quarantined")

    def roll_out(self, version: int) -> None:
        """Changes the site on the master only."""
        self.master.shell(
            f"sed -i -E 's/ v[0-9]+\"/ v{version}\"/' {self.site}; sleep 0.1; systemctl reload {self.balancer}"
        )
        wait("the new version", lambda: self.client.steady_server(2) == f"{self.master.name} v{version}")

    def files(self) -> str:
        """The standby's files with their metadata and hashes, and its directories."""
        find = f"find /etc/{self.balancer} /etc/vipward"
        return self.standby.shell(
            f"({find} -type d -print -o -printf '%p %m %u:%g %T@ %l\\n'; {find} -type f -exec sha256sum {{}} +) | sort"
        )

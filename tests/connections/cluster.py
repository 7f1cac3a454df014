"""Two load balancers and a witness. They run without systemd, which would be too slow on an emulated CPU."""

import contextlib
import http.client
import json
import signal
import subprocess
from collections.abc import Callable
from pathlib import Path
from typing import Any

from harness.cloud import ALLOCATION
from harness.commands import run
from harness.network import fetch, inside
from harness.site import CLIENT, ROUTER
from harness.waiting import eventually, require

from . import network
from .network import ANNOUNCED_IP, CLOUD_VIPS, NUMBERS, SECONDARY_IP, SECONDARY_IPV6

KEY = Path("/run/key")
BACKEND = (ROUTER, 8000)
DRAIN_SECONDS = 10
ENVIRONMENT = [
    "AWS_EC2_METADATA_DISABLED=true",
    "AWS_ACCESS_KEY_ID=test",
    "AWS_SECRET_ACCESS_KEY=test",
    "VIPWARD_REALTIME=off",
]
# Loading all root certificates takes very long on an emulated CPU.
ENVIRONMENT += [f"SSL_CERT_FILE={min(Path('/etc/ssl/certs').glob('*.pem'))}"]


def configuration(name: str, slowdown: int) -> str:
    return f"""
cluster = "connections"
node = "{name}"
security.key_file = "{KEY}"
admin.socket = "/run/{name}/socket"
state.directory = "/run/{name}"
timing = {{ heartbeat_interval = "{500 * slowdown}ms", probation = "1s" }}
cloud = {{ region = "eu-west-1", endpoint_url = "{network.API}", propagation_delay = "{2 * slowdown}s" }}
nodes = [
  {{ name = "lb-a", links = ["10.0.1.10:7400"], instance_id = "i-010", network_interface_id = "eni-010" }},
  {{ name = "lb-b", links = ["10.0.1.11:7400"], instance_id = "i-011", network_interface_id = "eni-011" }},
  {{ name = "witness", links = ["10.0.1.12:7400"], role = "witness" }},
]
checks = [{{ name = "nginx", http = "http://127.0.0.1:8080/health", interval = "{slowdown}s", timeout = "{slowdown}s", rise = 1, fall = 2, fatal = true }}]

[[groups]]
name = "web"
priority = {{ lb-a = 200, lb-b = 100 }}
seamless = true
drain = "{DRAIN_SECONDS * slowdown}s"
addresses = [
  {{ kind = "elastic-ip", allocation_id = "{ALLOCATION}" }},
  {{ kind = "secondary-ip", ip = "{SECONDARY_IP}" }},
  {{ kind = "secondary-ip", ip = "{SECONDARY_IPV6}" }},
]

[[groups]]
name = "lan"
priority = {{ lb-a = 200, lb-b = 100 }}
addresses = [{{ kind = "announced", ip = "{ANNOUNCED_IP}" }}]
"""


class Node:
    def __init__(self, name: str, program: Path, slowdown: int) -> None:
        self.name, self.program, self.directory = name, program, Path("/run", name)
        self.directory.mkdir()
        self.file = self.directory / "vipward.toml"
        self.file.write_text(configuration(name, slowdown))

        if name != "witness":
            self.start_nginx()
        self.daemon = self._spawn("env", *ENVIRONMENT, str(program), "run", "--config", str(self.file))

    def _spawn(self, *command: str) -> subprocess.Popen[bytes]:
        with inside(self.name), open(f"{self.name}.log", "a") as log:
            return subprocess.Popen(command, stdout=log, stderr=log, start_new_session=True)

    def _configure_nginx(self, *, is_listening: bool) -> None:
        (self.directory / "nginx.conf").write_text(f"""
            daemon off; user root; worker_processes 2; pid {self.directory}/nginx.pid; events {{ }}
            http {{
                access_log off; keepalive_timeout 1h; client_max_body_size 0; proxy_request_buffering off; proxy_buffering off;
                server {{
                    listen 127.0.0.1:8080; {"listen 80 reuseport; listen [::]:80;" if is_listening else ""}
                    location / {{ return 200 {self.name}; }}
                    location /health {{ if (-e {self.directory}/unhealthy) {{ return 500; }} return 200; }}
                    location /backend {{ proxy_pass http://{BACKEND[0]}:{BACKEND[1]}; }}
                }}
            }}
        """)

    def start_nginx(self) -> None:
        self._configure_nginx(is_listening=True)
        self.nginx = self._spawn("nginx", "-e", "stderr", "-c", str(self.directory / "nginx.conf"))

    def set_listening(self, *, is_listening: bool) -> None:
        """Opens or closes the service's port. The health check keeps passing, as during a quick restart."""
        self._configure_nginx(is_listening=is_listening)
        self.nginx.send_signal(signal.SIGHUP)

    def run(self, *command: str) -> str:
        with inside(self.name):
            return run(*command)

    def command(self, *arguments: str, check: bool = True) -> str:
        return run(self.program, *arguments, "--socket", self.directory / "socket", check=check)

    def status(self) -> Any:
        return json.loads(fetch(self.name, "127.0.0.1", 7401, "/v1/status"))

    def sockets(self) -> int:
        return len(self.run("ss", "-Htn", "state", "established", "sport", "=", ":80").splitlines())

    def resets(self, reason: str) -> int:
        """The total of the events `connections-reset` with this reason."""
        lines = (self.directory / "journal.jsonl").read_text().split("\n")[:-1]
        return sum(
            it["connections"]
            for it in map(json.loads, lines)
            if it["event"] == "connections-reset" and it["reason"] == reason
        )


class Cluster:
    def __init__(self, program: Path, slowdown: int) -> None:
        self.slowdown = slowdown
        network.build(program, 0.25 * slowdown)
        KEY.touch(0o600)
        KEY.write_text(run(program, "keygen"))

        self.nodes = [Node(name, program, slowdown) for name in NUMBERS]
        self.balancers = self.nodes[:2]

    def wait(self, what: str, condition: Callable[[], object]) -> None:
        def holds() -> object:
            with contextlib.suppress(OSError, http.client.HTTPException, json.JSONDecodeError):
                return condition()
            return False

        require(eventually(holds, 45 * self.slowdown, 0.25 * self.slowdown), f"timed out waiting until {what}")

    def wait_until_served_by(self, node: Node) -> None:
        self.wait(
            f"{node.name} serves every VIP", lambda: all(fetch(CLIENT, vip, 80, "/") == node.name for vip in CLOUD_VIPS)
        )

    def roles(self, group: str) -> tuple[Node, Node]:
        """The master and the standby."""
        first, second = self.balancers
        master = next(it["master"] for it in first.status()["groups"] if it["name"] == group)
        return (first, second) if master == first.name else (second, first)

    def settled(self) -> tuple[Node, Node]:
        """Waits until the bridge is armed and unused, and returns the master and the standby."""

        def is_settled() -> bool:
            master, standby = (node.status() for node in self.roles("web"))
            is_armed = any(it["to"] for it in master["bridges"]) and not any(it["to"] for it in standby["bridges"])
            has_masters = all(it["master"] for it in master["groups"] + standby["groups"])
            return has_masters and is_armed and not master["drains"] and standby["standing"] == "ready"

        self.wait("the cluster has settled", is_settled)
        master, standby = self.roles("web")
        self.wait_until_served_by(master)
        return master, standby

"""The directors of tests/lvs with one NAT service, managed by vipward or by keepalived with equal settings.

The installed setups have the service that `vipward init` writes. The others have a shorter TCP check, and `rr`.
"""

import functools
import http.client
import json
import os
import socket
import subprocess
import tempfile
import tomllib
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import network
import phase
from cloud_profile import REALISTIC, STORAGE
from cluster import BINARY, ENVIRONMENT, ROUTE_TABLE  # type: ignore[attr-defined]
from configuration import toml_value  # type: ignore[attr-defined]
from director import ADDRESS, DIRECTORS, SERVERS, Directors, is_syncing
from host import Service
from records import read_lines
from servers import PORTS
from waiting import demand, wait_until

MASTER, STANDBY = DIRECTORS
PORT = PORTS["NAT"]
API_PORT = 4566
CLAIMS = ("AssignPrivateIpAddresses", "ReplaceRoute")
# With a hashing scheduler, connections would survive a move even if synchronization did not work.
SCHEDULER = "rr"
HEARTBEAT_MS = 200
CHECK_INTERVAL_MS, CHECK_TIMEOUT_MS, CHECK_RETRY_MS, CHECK_FALL = 1000, 500, 500, 3
DEFAULT_TIMEOUT_SECONDS = 1  # Of a check. `vipward check --show` omits it.

# keepalived requires an address of its own. The VIP stays on both directors, so that it outlasts the traffic in a move.
KEEPALIVED = """\
global_defs {{
    script_user root
    lvs_sync_daemon sync0 id 1
}}
track_file maintenance {{
    file {directory}/maintenance
    init_file 0 overwrite
}}
vrrp_instance lvs {{
    version 3
    interface eth0
    virtual_router_id 1
    priority {priority}
    advert_int {advert_seconds}
    unicast_src_ip {own}
    unicast_peer {{
        {peer}
    }}
    virtual_ipaddress {{
        192.0.2.1/32 dev lo
    }}
    track_file {{
        maintenance weight 0
    }}
    notify_master {directory}/notify
}}
"""
VIRTUAL_SERVER = f"""\
    protocol TCP
    lb_kind NAT
    lb_algo {SCHEDULER}
    delay_loop {CHECK_INTERVAL_MS / 1000}
    connect_timeout {CHECK_TIMEOUT_MS / 1000}
    delay_before_retry {CHECK_RETRY_MS / 1000}
    retry {CHECK_FALL - 1}
"""
# The calls run in parallel. The hook starts no `curl`, because a new process is unrealistically slow in the guest.
HOOK = r"""#!/bin/bash
send() {{
    local body="Version=2016-11-15&NetworkInterfaceId={interface}&$1"
    printf 'POST / HTTP/1.1\r\nHost: {api}\r\nContent-Length: %d\r\n\r\n%s' "${{#body}}" "$body"
}}
exec 3<>/dev/tcp/{api}/{port} 4<>/dev/tcp/{api}/{port}
send 'Action=AssignPrivateIpAddresses&PrivateIpAddress.1={vip}&AllowReassignment=true' >&3
send 'Action=ReplaceRoute&RouteTableId={route_table}&DestinationCidrBlock={clients}' >&4
read -r <&3
read -r <&4
"""


@dataclass(frozen=True)
class Installation:
    """The output of `vipward init` for the directors."""

    keys: dict[str, Any]
    # The service, including its defaults.
    service: dict[str, Any]
    sysctls: dict[str, str]

    @property
    def tcp_check(self) -> dict[str, Any]:
        return dict(next(check for check in self.service["checks"] if check["tcp"]))


@functools.cache
def installation() -> Installation:
    with tempfile.TemporaryDirectory() as temporary:
        directory = Path(temporary)
        options = {
            "dir": directory,
            "nodes": ",".join(f"{name}={network.ADDRESSES[name]}" for name in DIRECTORS),
            "arbiter": "s3=arbiter",
            "region": "eu-west-1",
            "endpoint-url": f"http://{network.ADDRESSES['api']}:{API_PORT}",
            "vip": f"secondary-ip={ADDRESS}",
            "balancer": "lvs",
            "real-servers": ",".join(network.ADDRESSES[name] for name in SERVERS),
            "route-tables": ROUTE_TABLE,
            "client-subnets": network.CLIENTS,
            "port": PORT,
            "health-url": "/",
        }
        run_vipward("init", *(f"--{name}={value}" for name, value in options.items()))

        file = directory / "vipward.toml"
        (service,) = json.loads(run_vipward("check", f"--config={file}", "--show", "--json"))["lvs"]["services"]
        lines = (directory / "60-vipward-lvs.conf").read_text(encoding="ascii").splitlines()
        settings = (line.removeprefix("net.").split(" = ") for line in lines if line.startswith("net."))
        sysctls = {name.replace(".", "__"): value for name, value in settings}
        del sysctls["ipv4__ip_forward"]  # `Directors` sets it.
        return Installation(tomllib.loads(file.read_text(encoding="utf-8")), service, sysctls)


def run_vipward(*arguments: str) -> str:
    done = subprocess.run([BINARY, *arguments], capture_output=True, text=True, env=os.environ | ENVIRONMENT)
    demand(done.returncode == 0, f"`vipward {arguments[0]}` failed: {done.stderr}")
    return done.stdout


def seconds(duration: str) -> float:
    return int(duration.removesuffix("ms")) / 1000 if duration.endswith("ms") else int(duration.removesuffix("s"))


class Setup(Directors):  # type: ignore[misc]
    """The part that both programs share. Each program fills the kernel's table itself."""

    heartbeat_protocol: int
    check_interval_seconds = CHECK_INTERVAL_MS / 1000

    def rules(self) -> str:
        return ""

    def adopt_installation(self) -> None:
        installed = installation()
        self.settings, self.priorities = installed.sysctls, installed.keys["groups"][0]["priority"]
        self.check_interval_seconds = seconds(installed.tcp_check["interval"])

    def start(self) -> None:
        super().start()
        for name in DIRECTORS:
            wait_until(f"{name} has all servers", lambda director=name: self.servers_of(director) == set(SERVERS))
            wait_until(f"{name} synchronizes", lambda director=name: is_syncing(director))

    def servers_of(self, director: str) -> set[str]:
        """The servers that get new connections."""
        with network.inside(director):
            table = Path("/proc/thread-self/net/ip_vs").read_text(encoding="ascii").lower()

        rows = [line.split() for line in table.splitlines() if line.startswith("  -> ")]
        used = {address.partition(":")[0] for _, address, _, weight, *_ in rows if weight != "0"}
        return {name for name in SERVERS if network.number(network.ADDRESSES[name]) in used}

    def receives_traffic(self, director: str) -> bool:
        """Whether both the VIP and the return route lead to this director."""
        targets = {move["address"]: move["to"] for move in read_lines(self.moves)}
        return all(targets.get(address) == network.interface_id(director) for address in (ADDRESS, network.GATEWAY))

    def delay_cloud(self, write_ms: int) -> None:
        """Connections and storage have the delays of `bench/run --outage`."""
        storage = {"GetObject": STORAGE.storage_read, "PutObject": STORAGE.storage_write}
        faults = {
            "late_landing": f"{write_ms}ms",
            "connect_latency": f"{REALISTIC.connect_latency * 1000:.0f}ms",
            "rules": [
                {"when": {"action": name}, "latency": f"{delay * 1000:.0f}ms"} for name, delay in storage.items()
            ],
        }
        self.ask_cloud("PUT", "faults", json.dumps(faults))

    def claims(self, since: float) -> list[float]:
        """When the API received requests to move the VIP or the return route, in seconds of `records.now`."""
        calls = json.loads(self.ask_cloud("GET", "record"))["calls"]
        claims = (call for call in calls if call["action"] in CLAIMS and "DryRun" not in call["parameters"])
        return sorted(arrived for call in claims if (arrived := call["arrived"]["boot_ns"] / 1e9) > since)

    def ask_cloud(self, method: str, document: str, body: str | None = None) -> bytes:
        with network.inside("api"), closing(http.client.HTTPConnection("127.0.0.1", 4567, timeout=10)) as cloud:
            cloud.request(method, f"/_vipward/{document}", body)
            response = cloud.getresponse()
            demand(response.status < 300, f"the simulated cloud refused {method} {document}")
            return response.read()


class Vipward(Setup):
    heartbeat_protocol = socket.IPPROTO_TCP

    def __init__(self, directory: Path) -> None:
        super().__init__(directory, sync=True)

    def lvs(self) -> dict[str, Any]:
        check = {
            "tcp": True,
            "interval": f"{CHECK_INTERVAL_MS}ms",
            "timeout": f"{CHECK_TIMEOUT_MS}ms",
            "retry_interval": f"{CHECK_RETRY_MS}ms",
            "fall": CHECK_FALL,
        }
        service = {
            "address": f"{ADDRESS}:{PORT}",
            "forward": "nat",
            "scheduler": SCHEDULER,
            "checks": [check],
            "servers": [{"address": network.ADDRESSES[name]} for name in SERVERS],
        }
        return {"sync": True, "any_scheduler": True, "services": [service]}

    def switch_over(self) -> None:
        """Sends the request of `vipward switchover`, because starting that command would occupy the guest's only CPU."""
        with closing(http.client.HTTPConnection("localhost")) as admin:
            admin.sock = socket.socket(socket.AF_UNIX)
            admin.sock.settimeout(60)
            admin.sock.connect(self[MASTER].socket)

            admin.request("POST", "/v1/switchover", json.dumps({"group": "lvs"}), {"Content-Type": "application/json"})
            response = admin.getresponse()
            demand(response.status == 200, f"the switchover failed: {response.read().decode()}")


class InstalledVipwardWithWitness(Vipward):
    """The service, the sysctls and the priorities are those that `init` writes."""

    def __init__(self, directory: Path) -> None:
        super().__init__(directory)
        self.adopt_installation()
        for machine in self.machines.values():
            keys = self.adapted(tomllib.loads(machine.config.read_text(encoding="utf-8")))
            text = "".join(f"{name} = {toml_value(value)}\n" for name, value in keys.items())
            machine.config.write_text(text, encoding="utf-8")

    def lvs(self) -> dict[str, Any]:
        return dict(installation().keys["lvs"])

    def adapted(self, keys: dict[str, Any]) -> dict[str, Any]:
        keys["groups"][0]["priority"] = self.priorities
        return keys


class InstalledVipward(InstalledVipwardWithWitness):
    """The S3 arbiter that `init` proposes replaces the witness."""

    def __init__(self, directory: Path) -> None:
        super().__init__(directory)
        del self.machines["witness"]

    def adapted(self, keys: dict[str, Any]) -> dict[str, Any]:
        nodes = [node for node in keys["nodes"] if node["name"] in DIRECTORS]
        return super().adapted(keys) | {"nodes": nodes, "arbiter": installation().keys["arbiter"]}


class Keepalived(Setup):
    heartbeat_protocol = phase.VRRP

    def __init__(self, directory: Path) -> None:
        super().__init__(directory)
        self.priorities = self.groups.pop()["priority"]
        del self.machines["witness"]

    def service_settings(self) -> str:
        return VIRTUAL_SERVER

    def server_checks(self) -> str:
        return "TCP_CHECK {\n}\n"

    def prepare(self, name: str) -> None:
        super().prepare(name)
        machine = self[name]
        own, peer = network.ADDRESSES[name], network.ADDRESSES[STANDBY if name == MASTER else MASTER]

        # The kernel synchronizes by multicast, which needs a tunnel in a VPC.
        commands = [
            f"address add {ADDRESS}/32 dev eth0",
            f"link add sync0 up type vxlan id 1 local {own} remote {peer} dstport 4789",
            f"address add 198.51.100.{DIRECTORS.index(name) + 1}/30 dev sync0",
        ]
        network.run("ip", "-n", name, "-batch", "-", text="\n".join(commands) + "\n")

        hook = HOOK.format(
            interface=network.interface_id(name),
            api=network.ADDRESSES["api"],
            port=API_PORT,
            vip=ADDRESS,
            route_table=ROUTE_TABLE,
            clients=network.CLIENTS,
        )
        (machine.directory / "notify").write_text(hook, encoding="ascii")
        (machine.directory / "notify").chmod(0o700)

        text = KEEPALIVED.format(
            directory=machine.directory,
            priority=self.priorities[name],
            advert_seconds=HEARTBEAT_MS / 1000,
            own=own,
            peer=peer,
        )
        text += f"virtual_server {ADDRESS} {PORT} {{\n{self.service_settings()}"
        for server in SERVERS:
            text += f"    real_server {network.ADDRESSES[server]} {PORT} {{\n{self.server_checks()}    }}\n"
        configuration = machine.directory / "keepalived.conf"
        configuration.write_text(text + "}\n", encoding="ascii")

        pid_files = [f"--{option}={machine.directory / option}" for option in ("pid", "vrrp_pid", "checkers_pid")]
        command = ["keepalived", "--dont-fork", "--log-console", "-f", configuration, *pid_files]
        machine.daemon = Service(machine, "keepalived", command)

    def start_cloud(self) -> None:
        """Also starts the master before the standby, so that their hooks do not race."""
        super().start_cloud()
        self[MASTER].start()
        self.settle()

    def settle(self) -> None:
        wait_until("keepalived's hook has moved the VIP", lambda: self.receives_traffic(MASTER))

    def switch_over(self) -> None:
        """The master resigns with an advert of priority 0, and keeps forwarding and synchronizing."""
        (self[MASTER].directory / "maintenance").write_text("1\n", encoding="ascii")


class InstalledKeepalived(Keepalived):
    """The equivalent of the settings that `vipward init` writes."""

    def __init__(self, directory: Path) -> None:
        super().__init__(directory)
        self.adopt_installation()

    def service_settings(self) -> str:
        service = installation().service
        demand(service["scheduler"] == "mh" and "flags" not in service, f"the scheduler has changed: {service}")
        lines = ["protocol TCP", "lb_kind NAT", "lb_algo mh", "mh-port", "mh-fallback"]
        if service["on_down"] == "quiesce":
            lines.append("inhibit_on_failure")
        return "\n".join(lines) + "\n"

    def server_checks(self) -> str:
        return "".join(map(keepalived_check, installation().service["checks"]))


def keepalived_check(check: dict[str, Any]) -> str:
    """vipward starts a run in each interval. keepalived pauses after a failure, so a timeout is deducted from its pause."""
    interval = seconds(check["interval"])
    timeout = seconds(check["timeout"]) if "timeout" in check else min(interval, DEFAULT_TIMEOUT_SECONDS)
    pause = seconds(check["retry_interval"]) if "retry_interval" in check else max(interval - timeout, 0.001)

    timing = (
        f"delay_loop {interval}\nconnect_timeout {timeout}\ndelay_before_retry {pause}\nretry {check['fall'] - 1}\n"
    )
    if check["tcp"]:
        return f"TCP_CHECK {{\n{timing}}}\n"
    return f"HTTP_GET {{\nurl {{\npath {check['http']}\n}}\n{timing}}}\n"

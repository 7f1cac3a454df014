"""The clusters that the benchmarks measure. `vipward init` writes their configuration, as in docs/install.md."""

import shlex
import tomllib
from dataclasses import asdict, dataclass, field, replace
from pathlib import Path
from typing import Any

from cloud_profile import STORAGE, Profile
from configuration import CONSISTENCY, Group, Settings, toml_value  # type: ignore[attr-defined]
from host import Host
from lab import Lab  # type: ignore[attr-defined]
from scenarios import seamless
from topology import API, BUCKET, METADATA, link_address
from waiting import demand, wait_until
from world import OWN_SECONDARY, PUBLIC

VIPS = {"Elastic IP": PUBLIC[0], "Secondary IP": "10.0.1.50"}
# The priorities that `init` writes.
PRIORITIES = ({"lb-a": 200, "lb-b": 190}, {"lb-a": 190, "lb-b": 200})
# The request of the comparative check that `init` writes, and of keepalived's weighted check.
SITE_URL, SITE_TIMEOUT_SECONDS = "http://127.0.0.1:80/", 1
HEARTBEAT_MS = 200


def active_standby(*, has_secondary_ip: bool = False) -> tuple[Group, ...]:
    addresses = tuple(VIPS.values()) if has_secondary_ip else PUBLIC[:1]
    return (Group("web", PRIORITIES[0], addresses, private_ip=OWN_SECONDARY),)


def active_active() -> tuple[Group, ...]:
    """One group for each Elastic IP. The short failback delay only spreads the VIPs sooner after the start."""
    keys = {"preempt": True, "preempt_delay": "1s"}
    return (
        Group("web-1", PRIORITIES[0], PUBLIC[:1], private_ip=OWN_SECONDARY, keys=keys),
        Group("web-2", PRIORITIES[1], PUBLIC[1:], private_ip={"lb-a": "10.0.1.22", "lb-b": "10.0.1.23"}, keys=keys),
    )


@dataclass
class Layout(Settings):  # type: ignore[misc]
    """The answers to the questions of `init`. The defaults are those of the install guide."""

    groups: tuple[Group, ...] = active_standby()
    # Only its presence matters: `init` writes the keys. With None, the cluster has a witness.
    arbiter: dict[str, str] | None = field(default_factory=lambda: {"kind": "s3"})
    metadata: bool = True
    heartbeat_ms: int = HEARTBEAT_MS
    init_options: tuple[str, ...] = ()


def prepare(lab: Lab) -> None:
    """Prepares the machines and the site, for either program. nginx is running afterwards."""
    seamless.prepare_site(lab)
    for host in lab.balancers:
        lab.cloud.assign(host, *(group.private_ip[host.name] for group in lab.settings.groups))
        host.isolate_processes()
        # vipward would take the address of the lab's IMDS mock for the node's own, and test the site there.
        host.shell(f"ip address flush dev lo to {METADATA} && ip route replace local {METADATA} dev lo")
        host.nginx.start()

    for host in lab.balancers:
        wait_until("the load balancer responds", lambda on=host: responds(on))


def responds(host: Host) -> bool:
    """`init` writes checks only for the listeners that respond while it runs."""
    return bool(host.shell(f"curl --silent --max-time 1 {SITE_URL}healthz >/dev/null && echo yes || true"))


def delay_cloud(lab: Lab, profile: Profile) -> None:
    """Applies the profile's delays to EC2. S3 always has its assumed delays."""
    profile = replace(profile, storage_read=STORAGE.storage_read, storage_write=STORAGE.storage_write)
    lab.world.gateway.ask("profile", **asdict(profile))


def start_vipward(lab: Lab) -> tuple[Host, Host]:
    """Starts the daemons and the client after `prepare`. Returns the master and the standby of the first group."""
    delay_cloud(lab, Profile())
    keys = adapted(lab, run_init(lab))
    for host in lab:
        host.configure("".join(f"{name} = {toml_value(value)}\n" for name, value in keys.items()))

    master, standby = lab.start()
    wait_until("the bridge is armed", lambda: all(map(seamless.is_ready, lab.balancers)))
    return master, standby


def run_init(lab: Lab) -> dict[str, Any]:
    """Runs `init` on the first load balancer, where it discovers and tests the site. Returns the file's keys."""
    layout, first, directory = lab.settings, lab.balancers[0], lab.directory / "init"
    options = [
        f"--dir={directory}",
        "--nodes=" + ",".join(f"{host.name}={link_address(host.name, 0)}" for host in lab.balancers),
        f"--arbiter=s3={BUCKET}" if layout.arbiter else f"--witness=witness={link_address('witness', 0)}",
        f"--region={lab.world.region}",
        f"--endpoint-url=http://{API}:4566",
        *(["--active-active"] if len(layout.groups) > 1 else []),
        *layout.init_options,
    ]
    for group in layout.groups:
        elastic_ip, *secondary_ips = group.addresses
        private_ips = ",".join(group.private_ip.values())
        options.append(f"--vip=elastic-ip={lab.world.allocations[elastic_ip]},{private_ips}")
        options += [f"--probe=http://{elastic_ip}/", *(f"--vip=secondary-ip={address}" for address in secondary_ips)]

    first.shell(shlex.join([str(first.binary), "init", *options]))
    keys = tomllib.loads((directory / "vipward.toml").read_text(encoding="utf-8"))
    demand(any(check.get("comparative") for check in keys["checks"]), "`init` has written no comparative check")
    return keys


def adapted(lab: Lab, keys: dict[str, Any]) -> dict[str, Any]:
    """Adds what the lab requires to the keys that `init` has written."""
    layout = lab.settings
    keys["security"] = {"key_file": str(lab.world.key)}
    keys.setdefault("timing", {})["heartbeat_interval"] = f"{layout.heartbeat_ms}ms"
    keys["cloud"] |= layout.cloud
    if layout.arbiter:
        keys["arbiter"]["prefix"] = f"{lab.directory.name}/"  # The runs share one bucket.
    for written, group in zip(keys["groups"], layout.groups, strict=True):
        written |= group.keys

    # Each node's response contains its name, and run/ has the file that clients download.
    keys["consistency"]["ignore"] = CONSISTENCY["ignore"]
    keys["consistency"]["files"].append("!/etc/nginx/run/**")
    return keys


def vips(lab: Lab) -> dict[str, str]:
    """The first group's addresses, by the kind of VIP."""
    return {kind: address for kind, address in VIPS.items() if address in lab.settings.groups[0].addresses}


def set_workers(host: Host, count: int) -> None:
    """Each worker gets its own listener, because the lab's site has `reuseport`."""
    host.files.edit("worker_processes 1;", f"worker_processes {count};", "nginx.conf")


def workers_of(host: Host) -> list[int]:
    pid = host.nginx.process.pid
    return [int(child) for child in Path(f"/proc/{pid}/task/{pid}/children").read_text(encoding="ascii").split()]

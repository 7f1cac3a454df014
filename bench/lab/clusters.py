"""The clusters that the benchmarks measure, with the failover settings that `vipward init` writes."""

from pathlib import Path

from configuration import CLOUD_DEFAULTS, CONSISTENCY, Group, Settings, table  # type: ignore[attr-defined]
from host import Host
from world import OWN_SECONDARY, PUBLIC

VIPS = {"Elastic IP": PUBLIC[0], "Secondary IP": "10.0.1.50"}
PRIORITIES = ({"lb-a": 200, "lb-b": 190}, {"lb-a": 190, "lb-b": 200})
# The request of the comparative check that `init` writes, and of keepalived's weighted check.
SITE_URL, SITE_TIMEOUT_SECONDS = "http://127.0.0.1:80/", 1
HEARTBEAT_MS: int = CLOUD_DEFAULTS["heartbeat_ms"]


def active_standby(seamless: bool) -> tuple[Group, ...]:
    return (Group("web", PRIORITIES[0], tuple(VIPS.values()), keys={"seamless": seamless}),)


def active_active(seamless: bool) -> tuple[Group, ...]:
    """One group for each Elastic IP. The short failback delay only spreads the VIPs sooner after the start."""
    common = {"seamless": seamless, "preempt": True, "preempt_delay": "1s"}
    keys = [{**common, "probe": {"http": f"http://{address}/"}} for address in PUBLIC]
    return (
        Group("web", PRIORITIES[0], PUBLIC[:1], keys=keys[0]),
        Group("web-2", PRIORITIES[1], PUBLIC[1:], private_ip=OWN_SECONDARY, keys=keys[1]),
    )


def vipward_settings(groups: tuple[Group, ...], *, checks_site: bool = False, balancer: str = "nginx") -> Settings:
    seamless = groups[0].keys["seamless"]
    request = {"url": "http://127.0.0.1:80/", "headers": {"Content-Length": "vipward-check"}, "status": [400]}
    checks = [
        {"name": f"{balancer}-port", "http": request, "fatal": True},
        {"name": f"{balancer}-process", "process": balancer, "grace": "auto" if seamless else "500ms", "fatal": True},
    ]
    if seamless and balancer == "nginx":
        checks.append({"name": "nginx-queue", "accept_queue": [80, 443], "fatal": True})
    if checks_site:
        timing = {"interval": "auto", "timeout": f"{SITE_TIMEOUT_SECONDS}s"}
        checks.append({"name": "site", "http": SITE_URL, **timing, "comparative": True})

    # `Settings.consistency` would also start the lab's own file monitor, which only the history checker needs.
    files = ["/etc/nginx/nginx.conf", "/etc/nginx/conf.d/*"]
    consistency = {"files": files, "ignore": CONSISTENCY["ignore"], "applied": CONSISTENCY["applied"]}
    return Settings(**CLOUD_DEFAULTS, groups=groups, checks=tuple(checks), extra=table("[consistency]", consistency))


def probed_settings() -> Settings:
    """The settings that `vipward init` writes."""
    (group,) = active_standby(seamless=True)
    group.keys["probe"] = {"http": f"http://{PUBLIC[0]}/", "interval": "auto"}
    return vipward_settings((group,), checks_site=True)


def set_workers(host: Host, count: int) -> None:
    """Each worker gets its own listener, because the lab's site has `reuseport`."""
    host.files.edit("worker_processes 1;", f"worker_processes {count};", "nginx.conf")


def workers_of(host: Host) -> list[int]:
    pid = host.nginx.process.pid
    return [int(child) for child in Path(f"/proc/{pid}/task/{pid}/children").read_text(encoding="ascii").split()]

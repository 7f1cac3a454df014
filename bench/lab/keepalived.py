"""keepalived with the fastest notify script: one signed `curl` call for each VIP. Starting the AWS CLI would add about a second."""
import os
import shutil
import stat
import subprocess

from clusters import SITE_TIMEOUT_SECONDS, SITE_URL
from configuration import Group  # type: ignore[attr-defined]
from host import CLEAN, Host, Service
from lab import Lab  # type: ignore[attr-defined]
from topology import API, link_address
from waiting import wait_until

EXITED = "nginx-exited"
# Unicast, since there is no multicast; version 3, since version 2 has whole seconds only; nopreempt, as vipward's default. The address on
# `lo` means nothing: keepalived refuses to run without one.
CONFIGURATION = """\
global_defs {{
    router_id {name}
    script_user root
    enable_script_security
}}
track_file nginx {{
    file {exited}
    init_file 0 overwrite
}}
vrrp_script http {{
    script "{curl} -sf -o /dev/null --max-time 0.5 http://127.0.0.1/healthz"
    interval 1
    fall 1
}}
"""
# The timing of vipward's comparative check. The weight exceeds the difference between the priorities, and requires preemption.
SITE_CHECK = """\
vrrp_script site {{
    script "{curl} -sf -o /dev/null --max-time {timeout} {url}"
    interval 1
    fall 3
    rise 2
    weight -20
}}
"""
INSTANCE = """\
vrrp_instance {group} {{
    state BACKUP
    {nopreempt}
    version 3
    interface eth0
    virtual_router_id {number}
    priority {priority}
    advert_int {interval}
    unicast_src_ip {own}
    unicast_peer {{
        {peer}
    }}
    virtual_ipaddress {{
        192.0.2.{number}/32 dev lo
    }}
    track_file {{
        nginx weight 0
    }}
    track_script {{
        http
        {site}
    }}
    notify_master {hook}
}}
"""
CALL = (
    "curl -s -o /dev/null --retry 30 --retry-delay 1 --retry-all-errors --aws-sigv4 aws:amz:{region}:ec2 --user test:test"
    " -d 'Version=2016-11-15&NetworkInterfaceId={interface}&{query}' http://{api}:4566/ &\n"
)


def hook_text(lab: Lab, host: Host, group: Group) -> str:
    """The IDs are known, the calls run in parallel, and a failed call is retried every second."""
    text = "#!/bin/sh\n"
    for address in group.addresses:
        if allocation := lab.world.allocations.get(address):
            query = f"Action=AssociateAddress&AllocationId={allocation}&AllowReassociation=true"
            if group.private_ip:
                query += f"&PrivateIpAddress={group.private_ip[host.name]}"
        else:
            query = f"Action=AssignPrivateIpAddresses&PrivateIpAddress.1={address}&AllowReassignment=true"
        text += CALL.format(region=lab.world.region, interface=lab.world.nodes[host.name]["interface"], query=query, api=API)
    return text + "wait\n"


def install(lab: Lab, interval_seconds: float, *, checks_site: bool = False) -> None:
    """In the place of each balancer's daemon."""
    for host in lab.balancers:
        peer = next(other for other in lab.balancers if other is not host)
        text = CONFIGURATION.format(name=host.name, exited=host.directory / EXITED, curl=shutil.which("curl"))
        if checks_site:
            text += SITE_CHECK.format(curl=shutil.which("curl"), timeout=SITE_TIMEOUT_SECONDS, url=SITE_URL)

        for number, group in enumerate(lab.settings.groups, 251):
            hook = host.directory / f"notify-{group.name}"
            hook.write_text(hook_text(lab, host, group), encoding="ascii")
            hook.chmod(hook.stat().st_mode | stat.S_IXUSR)

            # A secondary IP stays on both interfaces, so that keepalived never removes it before the traffic has left.
            for address in set(group.addresses) - lab.world.allocations.keys():
                host.shell(f"ip address add {address}/32 dev eth0")
            if group.private_ip:
                host.shell(f"ip address add {group.private_ip[host.name]}/32 dev eth0")

            text += INSTANCE.format(
                group=group.name, number=number, priority=group.priority[host.name], interval=interval_seconds, hook=hook,
                nopreempt="" if checks_site or group.keys.get("preempt") else "nopreempt", site="site" if checks_site else "",
                own=link_address(host.name, 0), peer=link_address(peer.name, 0),
            )  # fmt: skip

        host.daemon = service(host, text)


def service(host: Host, text: str) -> Service:
    configuration = host.directory / "keepalived.conf"
    configuration.write_text(text, encoding="ascii")
    files = ["-p", host.directory / "keepalived.pid", "-r", host.directory / "vrrp.pid"]
    daemon = Service(host, "keepalived", ["keepalived", "-n", "-l", "-P", "-f", configuration, *files])
    daemon.environment = {"PATH": CLEAN["PATH"] + os.pathsep + "/usr/sbin"}
    return daemon


def start_beside(host: Host, peer: Host, priority: int, interval_seconds: float) -> Service:
    """Starts keepalived beside the host's daemon, with a hook that moves nothing."""
    text = CONFIGURATION.format(name=host.name, exited=host.directory / EXITED, curl=shutil.which("curl"))
    text += INSTANCE.format(
        group="idle", number=251, priority=priority, interval=interval_seconds, hook=shutil.which("true"),
        nopreempt="", site="", own=link_address(host.name, 0), peer=link_address(peer.name, 0),
    )  # fmt: skip

    daemon = service(host, text)
    daemon.start()
    wait_until("keepalived's check passes", lambda: "VRRP_Script(http) succeeded" in log_of(host))
    return daemon


def start(lab: Lab, interval_seconds: float, *, checks_site: bool = False) -> None:
    """After `clusters.prepare`, starts both daemons, one after the other so that their hooks do not race, and then the client."""
    install(lab, interval_seconds, checks_site=checks_site)
    addresses = [address for group in lab.settings.groups for address in group.addresses]
    for host in lab.balancers:
        host.start()
        wait_until("keepalived's check passes", lambda on=host: "VRRP_Script(http) succeeded" in log_of(on))
        if checks_site:
            wait_until("the site's check passes", lambda on=host: "VRRP_Script(site) succeeded" in log_of(on))
        wait_until("keepalived's hook has moved the VIPs", lambda: all(lab.cloud.holder(address) for address in addresses))
    lab.users.start(*addresses)


def log_of(host: Host) -> str:
    return str((host.directory / "keepalived.out").read_text(encoding="utf-8"))


def report_exit(host: Host) -> None:
    """Puts the host's instance into the fault state through `track_file`, which keepalived watches with inotify."""
    (host.directory / EXITED).write_text("1\n", encoding="ascii")


def version() -> str:
    done = subprocess.run(["keepalived", "--version"], capture_output=True, text=True, check=False)
    return done.stderr.splitlines()[0] if done.stderr else "keepalived"

"""keepalived with the fastest notify script: one signed `curl` call for each VIP. Starting the AWS CLI would add about a second."""
import os
import stat
import subprocess

from host import CLEAN, Host, Service
from lab import Lab  # type: ignore[attr-defined]
from records import now
from topology import API, link_address
from waiting import wait_until

EXITED = "nginx-exited"
PRIORITY = {"lb-a": 200, "lb-b": 100}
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
vrrp_instance web {{
    state BACKUP
    nopreempt
    version 3
    interface eth0
    virtual_router_id 51
    priority {priority}
    advert_int {interval}
    unicast_src_ip {own}
    unicast_peer {{
        {peer}
    }}
    virtual_ipaddress {{
        192.0.2.254/32 dev lo
    }}
    track_file {{
        nginx weight 0
    }}
    notify_master {hook}
}}
"""
CALL = "curl -s -o /dev/null --aws-sigv4 aws:amz:{region}:ec2 --user test:test -d 'Version=2016-11-15&NetworkInterfaceId={interface}&{query}' http://{api}:4566/ &\n"


def hook_text(lab: Lab, host: Host) -> str:
    """The IDs are known, the calls run in parallel, and nothing is retried."""
    text = "#!/bin/sh\n"
    for address in lab.settings.groups[0].addresses:
        if allocation := lab.world.allocations.get(address):
            query = f"Action=AssociateAddress&AllocationId={allocation}&AllowReassociation=true"
        else:
            query = f"Action=AssignPrivateIpAddresses&PrivateIpAddress.1={address}&AllowReassignment=true"
        text += CALL.format(region=lab.world.region, interface=lab.world.nodes[host.name]["interface"], query=query, api=API)
    return text + "wait\n"


def install(lab: Lab, interval_seconds: float) -> None:
    """In the place of each balancer's daemon."""
    for host in lab.balancers:
        peer = next(other for other in lab.balancers if other is not host)
        hook = host.directory / "notify"
        hook.write_text(hook_text(lab, host), encoding="ascii")
        # A secondary IP stays on both interfaces, so that keepalived never removes it before the traffic has left.
        for address in set(lab.settings.groups[0].addresses) - lab.world.allocations.keys():
            host.shell(f"ip address add {address}/32 dev eth0")
        hook.chmod(hook.stat().st_mode | stat.S_IXUSR)
        configuration = host.directory / "keepalived.conf"
        configuration.write_text(
            CONFIGURATION.format(
                name=host.name, priority=PRIORITY[host.name], interval=interval_seconds, hook=hook, exited=host.directory / EXITED,
                own=link_address(host.name, 0), peer=link_address(peer.name, 0),
            ),
            encoding="ascii",
        )  # fmt: skip
        files = ["-p", host.directory / "keepalived.pid", "-r", host.directory / "vrrp.pid"]
        host.daemon = Service(host, "keepalived", ["keepalived", "-n", "-l", "-P", "-f", configuration, *files])
        host.daemon.environment = {"PATH": CLEAN["PATH"] + os.pathsep + "/usr/sbin"}


def start(lab: Lab, interval_seconds: float) -> Host:
    """Starts both load balancers and the client. Returns the master, once several adverts have passed without another move."""
    install(lab, interval_seconds)
    for host in lab.balancers:
        host.start()
    addresses = lab.settings.groups[0].addresses
    wait_until("keepalived's hook has moved the VIPs", lambda: all(lab.cloud.holder(address) for address in addresses))
    lab.users.start(*addresses)
    wait_until("the standby receives the adverts", lambda: (lab.cloud.changes()[-1]["answered"] or now()) + interval_seconds * 4 + 0.5 < now())
    master = lab[lab.cloud.holder(addresses[0])]
    lab.users.served_by(master)
    return master


def report_exit(host: Host) -> None:
    """Puts the host's instance into the fault state through `track_file`, which keepalived watches with inotify."""
    (host.directory / EXITED).write_text("1\n", encoding="ascii")


def version() -> str:
    done = subprocess.run(["keepalived", "--version"], capture_output=True, text=True, check=False)
    return done.stderr.splitlines()[0] if done.stderr else "keepalived"

"""The rival: keepalived with a notify script that calls the AWS CLI, as its users run it on clouds without multicast."""
import os
import shutil
import stat
import subprocess

from host import CLEAN, Host, Service
from lab import Lab  # type: ignore[attr-defined]
from records import now
from topology import API, link_address
from waiting import Unmet, wait_until

ADDRESS = "198.51.100.10"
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
# What the hooks in circulation do, at their best: the ids are known, one call, no retry loop to wait in.
HOOK = """\
#!/bin/sh
exec {aws} ec2 associate-address --allocation-id {allocation} --network-interface-id {interface} --allow-reassociation --endpoint-url http://{api}:4566
"""


def aws_cli() -> str:
    """The AWS CLI itself, not a version manager's wrapper around it, which would only slow it down."""
    found = shutil.which("aws")
    if found and "shims" in found:
        found = subprocess.run(["pyenv", "which", "aws"], capture_output=True, text=True, check=True).stdout.strip()
    if not found:
        raise Unmet("the AWS CLI is missing: pip install awscli")
    return found


def install(lab: Lab, interval_seconds: float) -> None:
    """In the place of each balancer's daemon."""
    for host in lab.balancers:
        peer = next(other for other in lab.balancers if other is not host)
        hook = host.directory / "notify"
        ids, allocation = lab.world.nodes[host.name], lab.world.allocations[ADDRESS]
        hook.write_text(HOOK.format(aws=aws_cli(), allocation=allocation, interface=ids["interface"], api=API), encoding="ascii")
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
        host.daemon.environment = {
            "AWS_ACCESS_KEY_ID": "test", "AWS_SECRET_ACCESS_KEY": "test", "AWS_EC2_METADATA_DISABLED": "true",
            "AWS_DEFAULT_REGION": lab.world.region, "HOME": str(host.directory), "PATH": CLEAN["PATH"] + os.pathsep + "/usr/sbin",
        }  # fmt: skip


def start(lab: Lab, interval_seconds: float) -> Host:
    """Starts both load balancers and the client. Returns the master, once several adverts have passed without another move."""
    install(lab, interval_seconds)
    for host in lab.balancers:
        host.start()
    wait_until("keepalived's hook has moved the address", lambda: lab.cloud.holder(ADDRESS) is not None)
    lab.users.start(ADDRESS)
    wait_until("the standby receives the adverts", lambda: (lab.cloud.changes()[-1]["answered"] or now()) + interval_seconds * 4 + 0.5 < now())
    master = lab[lab.cloud.holder(ADDRESS)]
    lab.users.served_by(master)
    return master


def report_exit(host: Host) -> None:
    """Puts the host's instance into the fault state through `track_file`, which keepalived watches with inotify."""
    (host.directory / EXITED).write_text("1\n", encoding="ascii")


def version() -> str:
    done = subprocess.run(["keepalived", "--version"], capture_output=True, text=True, check=False)
    return done.stderr.splitlines()[0] if done.stderr else "keepalived"

"""Starts the machines of the `two-tier` example in tests/harness/guest, and requests its Elastic IP.

package/test runs it.

    two_tier.py PROGRAM RENDERED MACHINES

The machines have already run their user data under systemd, on a kernel without IPVS. Booting systemd four times takes minutes in the guest,
so this script runs the `ExecStart` command of each enabled unit instead. The exit code is 0 if the client was served.

The guest's kernel has no nftables for IPv4. package/test therefore tests the example's rules, and here `tc` translates the same addresses.
"""

import re
import subprocess
import sys
import time
from pathlib import Path

from vpc import ENVIRONMENT, SPACE, Layout, Node, Vpc

ELASTIC_IP = "eipalloc-003"
LAYOUT = Layout(
    {
        "lvs-a": Node(1, "eni-0aaa", (21, 20), route_table="rtb-0aaa"),
        "lvs-b": Node(2, "eni-0bbb", (21, 20), route_table="rtb-0aaa"),
        "web-a": Node(4, "eni-0ddd", (21, 20), route_table="rtb-0ccc"),
        "web-b": Node(5, "eni-0eee", (21, 20), route_table="rtb-0ccc"),
    },
    {ELASTIC_IP: "198.51.100.3"},
    {"rtb-0aaa": "192.168.255.1/32=eni-0ddd", "rtb-0ccc": "0.0.0.0/0=eni-0aaa"},
)
# In the order in which systemd starts them.
UNITS = ("lvs", "nginx", "vipward")
MOUNTS = 'mount --rbind /dev "$0/dev" && mount --bind /proc "$0/proc" && mount --bind /sys "$0/sys" && mount --bind /lib/modules "$0/usr/lib/modules"'
# Replaces `nft -D self=ADDRESS -f /etc/lvs.nft`, and the health check that lists the table.
NFT = """#!/bin/sh -e
[ "$*" != "list table ip lvs" ] || exec test -e /run/translating
self=${2#self=}
tc qdisc add dev eth0 clsact
tc filter add dev eth0 ingress protocol ip u32 match ip dst "$self" match ip dport 80 0xffff action nat ingress "$self" 192.168.255.2
tc filter add dev eth0 egress protocol ip u32 match ip src 192.168.255.2 action nat egress 192.168.255.2 "$self"
touch /run/translating
"""
TIMEOUT = 300


def start(name: str, root: Path) -> subprocess.Popen[bytes]:
    commands = []
    for unit in UNITS:
        link = root / f"etc/systemd/system/multi-user.target.wants/{unit}.service"
        if link.is_symlink():
            commands += re.findall(r"^ExecStart=(.+)$", (root / link.readlink().relative_to("/")).read_text(), re.M)
    # Instance metadata can time out on the guest's only CPU, so the daemon gets its name and credentials directly.
    commands[-1] += f" --node {name}"
    environment = ENVIRONMENT | {
        "PATH": "/usr/sbin:/usr/bin",
        "AWS_ACCESS_KEY_ID": "test",
        "AWS_SECRET_ACCESS_KEY": "test",
    }
    for directory in ("run/vipward", "var/lib/vipward", "usr/lib/modules"):
        (root / directory).mkdir(parents=True, exist_ok=True)
    (root / "usr/sbin/nft").write_text(NFT)
    command = [
        "ip",
        "netns",
        "exec",
        f"{SPACE}-{name}",
        "sh",
        "-c",
        f'{MOUNTS} && exec chroot "$0" sh -c "$1"',
        str(root),
        " && ".join(commands),
    ]
    with open(root / "services.log", "wb") as log:
        return subprocess.Popen(command, env=environment, stdout=log, stderr=log)


def fault(vpc: Vpc) -> str:
    """Why the client does not get the page of the web server that has the web tier's VIP."""
    interface = vpc.state("routes")["rtb-0aaa"]["192.168.255.1/32"]
    return vpc.wrong_answer(
        ELASTIC_IP, next(name for name, node in LAYOUT.nodes.items() if node.interface == interface), within=0
    )


def main(program: Path, rendered: Path, machines: Path) -> int:
    subprocess.run(["modprobe", "-a", "veth", "sch_ingress", "cls_u32", "act_nat"], check=True)
    vpc = Vpc(LAYOUT, rendered, None, "")
    with vpc.running(program):
        vpc.configure_addresses()
        # The guest's shutdown ends these processes.
        processes = [start(name, machines / name / "root") for name in LAYOUT.nodes]
        deadline = time.monotonic() + TIMEOUT
        while (
            (found := fault(vpc))
            and time.monotonic() < deadline
            and all(process.poll() is None for process in processes)
        ):
            time.sleep(1)
    if found:
        print(
            found,
            *(f"--- {name}\n{(machines / name / 'root/services.log').read_text()[-3000:]}" for name in LAYOUT.nodes),
            sep="\n",
        )
    return 1 if found else 0


if __name__ == "__main__":
    sys.exit(main(*map(Path, sys.argv[1:])))

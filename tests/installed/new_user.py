#!/usr/bin/env python3
"""Follows docs/install.md and docs/layouts.md, in clean containers with systemd, and judges the result as a client.

    tests/installed/new_user.py [CASE...]    by default all cases; requires package/build, curl and the prerequisites of package/test

Each case takes the command of step 2 from a variation of the guide. The case `lan` runs the guide's other commands for the nodes, and
the other cases run on the realistic cloud. Commands on nodes run on a terminal. tests/acceptance/live_site.py follows the main path.
"""

import os
import pty
import re
import select
import shutil
import subprocess
import sys
import time
from pathlib import Path

from cluster import NODES, find_package
from harness.client import HUNG, REFUSED, UNREACHABLE, Client
from harness.cloud import ELASTIC_IP, Cloud
from harness.cluster import BALANCERS
from harness.commands import REPOSITORY, run
from harness.containers import DEBIAN_ROOT, ENVIRONMENT, prepare_debian
from harness.runner import counts, isolated, judged, summarize
from harness.site import CLIENT, Machine, build_router
from harness.waiting import require, wait

CASES = ["lan", "elastic-ip+witness", "elastic-ip+arbiter", "secondary-ip+witness", "secondary-ip+arbiter"]
GUIDE = "".join((REPOSITORY / f"docs/{page}.md").read_text(encoding="utf-8") for page in ("install", "layouts"))
MAX_ACTIONS = 12
MAX_COMMANDS_PER_NODE = 3
FROZEN_SECONDS = 5
REQUEST_INTERVAL = 0.01
TIMEOUT = 120
SCREEN_LINES = 24
TOKEN = re.compile(r"-----BEGIN VIPWARD JOIN TOKEN-----.*-----END VIPWARD JOIN TOKEN-----", re.S)
REFRESH_DROP_IN = "/etc/systemd/system/refresh-policy-routes@.service.d/vipward.conf"


def guide_command(words: str) -> str:
    """The guide's first command that contains these words, without its comment."""
    lines = "".join(re.findall(r"```sh\n(.*?)```", GUIDE, re.S)).replace("\\\n", "").splitlines()
    return next(line for line in lines if words in line).partition("# on ")[0].strip()


INSTALL = guide_command("apt install"), "each node"
JOIN = guide_command("--join"), "lb-b and the witness"


def create(init: str, *, in_vpc: bool) -> dict[str, Machine]:
    """The machines that the command `init` names, with sudo, a copy of the package, and nginx on a load balancer."""
    build_router()
    addresses = ",".join(re.findall(r"--(?:nodes|witness) (\S+)", init)).split(",")
    machines = {
        name: Machine(Path("/run/machines"), name, address, DEBIAN_ROOT, in_vpc=in_vpc)
        for name, address in zip(NODES, addresses)
    }
    for name, machine in machines.items():
        machine.install("sudo", *(["nginx-light"] if name in BALANCERS else []))
        machine.write("var/www/html/index.html", name)
        shutil.copy(find_package(), machine.root / "srv")
    return machines


class User:
    """Boots the machines, runs commands, and counts every execution and every paste."""

    def __init__(self, machines: dict[str, Machine]) -> None:
        self.machines = machines
        self.executions: list[str] = []
        self.pastes = 0
        self.token = ""
        self.pages: list[str] = []
        self.screens = ""
        for machine in machines.values():
            machine.power_on()
        for machine in machines.values():
            machine.wait_booted()
            # vipward must recognize the node by its address.
            machine.inside("hostname", "server")

    def follow(self, command: str, place: str) -> None:
        if place == "a client":
            self.executions.append(place)
            self.pages.append(
                run(
                    "ip",
                    "netns",
                    "exec",
                    CLIENT,
                    "sh",
                    "-c",
                    f"timeout {TIMEOUT} {command} 2>/dev/null",
                    env=ENVIRONMENT,
                )
            )
            return
        places = {
            "each node": list(self.machines),
            "the master": self.pages[-1:],
            "lb-b and the witness": list(self.machines)[1:],
        }
        for name in places.get(place, [place]):
            self.executions.append(name)
            screen = self.type_in(self.machines[name], command)
            self.screens += screen
            if token := TOKEN.search(screen):
                require(not self.token, f"{name} displayed the pasted token")
                self.token = token[0].replace("\r", "")
                findings = screen[token.end() :].partition("Found nginx")[2]
                require(
                    "--join" in findings and len(findings.splitlines()) < SCREEN_LINES,
                    f"init ended with: {screen[token.end() :]}",
                )

    def type_in(self, machine: Machine, command: str) -> str:
        """Runs a command on a terminal, pastes the token if it asks for one, and returns the screen."""
        terminal, device = pty.openpty()
        shell = [*machine.enter(), "setsid", "--ctty", "--wait", "sh", "-c", f"cd /srv && {command}"]
        screen, has_pasted, has_confirmed, deadline = b"", False, False, time.monotonic() + TIMEOUT
        process = subprocess.Popen(shell, stdin=device, stdout=device, stderr=device, env=machine.environment)
        try:
            while time.monotonic() < deadline:
                has_ended = process.poll() is not None
                if select.select([terminal], [], [], 0.1)[0]:
                    screen += os.read(terminal, 4096)
                elif has_ended:
                    break
                if b"[Y/n]" in screen and not has_confirmed:  # apt asks before it installs recommended packages.
                    os.write(terminal, b"\n")
                    has_confirmed = True
                if b"press Enter" in screen and not has_pasted:
                    os.write(terminal, f"{self.token}\n".encode())
                    has_pasted = True
                    self.pastes += 1
        finally:
            process.kill()
            os.close(terminal)
            os.close(device)
        text = screen.decode(errors="replace")
        if process.wait():
            raise RuntimeError(f"`{command}` failed on {machine.name}:\n{text}")
        return text


def on_a_lan() -> None:
    init = guide_command("--vip announced=")
    machines = create(init, in_vpc=False)
    user = User(machines)
    request = "curl --retry 5 --retry-all-errors http://" + re.findall(r"announced=(\S+)", init)[0], "a client"
    failover = [request, (guide_command("stop nginx"), "the master"), request]
    for command, place in [INSTALL, (init, "lb-a"), JOIN, (guide_command("vipward wait"), "lb-b"), *failover]:
        user.follow(command, place)
    judged(
        "a client is served, and after the failover by the other load balancer",
        "" if sorted(user.pages) == BALANCERS else str(user.pages),
    )
    actions = len(user.executions) + user.pastes
    judged(
        f"the guide takes {len(user.executions)} commands and {user.pastes} pastes",
        "" if actions <= MAX_ACTIONS else f"more than {MAX_ACTIONS}",
    )
    # The first command on each node installs the package.
    busy = [name for name in machines if user.executions.count(name) - 1 > MAX_COMMANDS_PER_NODE]
    judged(f"no node needs more than {MAX_COMMANDS_PER_NODE} commands after the package", ", ".join(busy))
    keys = {machine.inside("stat", "-c", "%U %a", "/etc/vipward/cluster.key").strip() for machine in machines.values()}
    judged("only the service's user can read the key", "" if keys == {"vipward 600"} else str(keys))
    capable = [
        name
        for name, machine in machines.items()
        if machine.inside("systemctl", "show", "-P", "AmbientCapabilities", "vipward").strip()
    ]
    judged("only the load balancers have capabilities", "" if capable == BALANCERS else str(capable))

    # The state of a node on which `init` ran without --start.
    stopped = machines[user.pages[0]]
    stopped.inside("sh", "-c", "systemctl stop vipward && rm -r /var/lib/vipward && systemctl start nginx")
    output = stopped.inside("sudo", "-u", "vipward", "vipward", "check", "--cloud")
    judged(
        "check --cloud passes before the first start",
        "" if output.rstrip().rpartition("\n")[2].startswith("READY TO START") else output,
    )

    crash_master(machines[user.pages[1]])


def crash_master(master: Machine) -> None:
    """An address that stayed on the interface would cause split brain as soon as a firewall reload flushed its drop rule."""

    def expiring_addresses() -> str:
        return run("ip", "-n", master.space, "-oneline", "-4", "address", "show", "dynamic", "scope", "host")

    require(expiring_addresses(), "the master does not have the VIP")
    master.shell("systemctl kill --kill-whom=main -s KILL vipward && systemctl stop vipward")
    judged("the VIP leaves the interface when the daemon crashes", expiring_addresses())


def on_ec2(case: str) -> None:
    kind, tiebreaker = case.split("+")
    init = guide_command(f"--vip {kind}=")
    if tiebreaker == "arbiter":
        init = re.sub(r"--witness \S+", "--arbiter s3=votes", init)
    machines = create(init, in_vpc=True)
    vip = ELASTIC_IP if kind == "elastic-ip" else re.findall(r"secondary-ip=(\S+)", init)[0]
    # As in a default VPC with Amazon Linux, each machine has a public IP and the network refresh.
    cloud = Cloud(list(machines.values()), [vip], seed=1, has_endpoint=False)
    cloud.public_ips = {it.address: f"198.51.100.{number}" for number, it in enumerate(machines.values(), 1)}
    for machine in machines.values():
        machine.write("usr/lib/systemd/system/refresh-policy-routes@.timer", "[Timer]\nOnActiveSec=60\n")
    user = User(machines)
    user.follow(*INSTALL)
    with cloud.running(machines["lb-a"].root / "usr/bin/vipward"):
        user.screens = ""
        user.follow(init, "lb-a")
        script = machines["lb-a"].read("etc/vipward/prepare-aws.sh")
        for name, address in re.findall(r"^ +plan_private_ip (\S+) (\S+)$", script, re.M):
            cloud.assign(machines[name], address)
        user.follow(*JOIN)
        judged(f"{case}: init prints no warning", "\n".join(re.findall("warning: .*|Recommended.*", user.screens)))
        try:
            fail_nginx(case, machines, cloud, vip)
        except RuntimeError as error:
            judged(
                f"{case}: the cluster serves",
                "\n".join([str(error), *(it.inside("vipward", "status") for it in machines.values())]),
            )
        judged(f"{case}: what would harm the node is reported", missing_warning(kind, machines["lb-b"]))


def fail_nginx(case: str, machines: dict[str, Machine], cloud: Cloud, vip: str) -> None:
    def settle() -> str:
        for name in BALANCERS:
            machines[name].shell("vipward wait --timeout 90s")
        master = str(cloud.owner(vip))
        wait(
            "the bridge",
            lambda: "accepts the connections" in machines[master].inside("vipward", "status") and cloud.is_settled(),
        )
        return master

    def fail(master: str, signal: str) -> tuple[Client, float, float]:
        """Returns the client, and the times before and after the signal."""
        client = Client(CLIENT, vip, REQUEST_INTERVAL)
        try:
            wait("service", lambda: client.steady_server(1) == master)
            before = time.monotonic()
            machines[master].shell(f"pkill -{signal} -x nginx")
            after = time.monotonic()
            wait("the failover", lambda: cloud.owner(vip) != master and cloud.is_settled() and client.steady_server(1))
        finally:
            client.stop()
        return client, before, after

    master = settle()
    client, before, _ = fail(master, "KILL")
    # The connections that nginx had when it died cannot be saved.
    samples = client.samples(before)
    bridged = next(it.sent for it in samples if it.server not in ("", master))
    lost = [it for it in samples if not it.server and (it.sent > bridged or it.error in (REFUSED, UNREACHABLE, HUNG))]
    pause = f"responses paused for {client.outage(before) * 1000:.0f} ms, with a request every {REQUEST_INTERVAL * 1000:.0f} ms"
    judged(f"{case}: when nginx is killed, no new connection is lost ({pause})", "\n".join(map(str, lost[:5])))

    machines[master].shell("systemctl restart nginx")
    client, _, after = fail(settle(), "STOP")
    outage = max((it.sent - after for it in client.samples(after) if not it.server), default=0.0)
    judged(
        f"{case}: when nginx is frozen, the standby serves ({outage:.1f} s)",
        "" if outage <= FROZEN_SECONDS else f"not within {FROZEN_SECONDS} s",
    )


def missing_warning(kind: str, machine: Machine) -> str:
    """Removes the protection that the guide's command provides. Returns the output that should then have a warning, if it has none."""
    if kind == "secondary-ip":
        output, expected = (
            machine.attempt(f"rm {REFRESH_DROP_IN}; vipward check --cloud").stdout,
            "refresh-policy-routes drops",
        )
    else:
        unbind = "sed -i 's/, private_ip = {[^}]*}//' /etc/vipward/vipward.toml"
        output, expected = (
            machine.shell(f"{unbind}; vipward init --print-token | vipward init --join"),
            "would displace this node's public IP",
        )
    return "" if expected in output else output


def main() -> int:
    if sys.argv[1:2] == ["--inside"]:
        on_a_lan() if sys.argv[2] == "lan" else on_ec2(sys.argv[2])
        return 0
    if not set(sys.argv[1:]) <= set(CASES):
        sys.exit(f"the cases are: {' '.join(CASES)}")
    prepare_debian()
    for case in sys.argv[1:] or CASES:
        done = isolated(__file__, "--inside", case)
        print(done.stdout, end="", flush=True)
        counts.update(re.findall(r"^   (ok|FAILED): ", done.stdout, re.M))
        if done.returncode:
            judged(f"{case}: a new user follows the guide", "see the error above")
    return summarize()


if __name__ == "__main__":
    sys.exit(main())

"""The steps of tests/installed/upkeep.py: what administrators and the distribution's timers do to a cluster in a year."""

import contextlib
import json
import re
import subprocess
import textwrap
import time
from collections.abc import Iterator
from typing import Any

from harness.cloud import ELASTIC_IP
from harness.commands import REPOSITORY
from harness.containers import ENVIRONMENT, Container
from harness.site import CLIENT, INSPECTOR_IP, Machine
from harness.waiting import require, wait
from procedures.manual import boot
from updates import PATCHED_FILE, offer

SITE = "www.example.com"
CA_ADDRESS = f"{INSPECTOR_IP}:14000"
CERTBOT_SETTINGS = f"""server = https://{CA_ADDRESS}/dir
agree-tos = true
register-unsafely-without-email = true
non-interactive = true
"""
UPGRADE_STEP = "patching.md", "1. Upgrade both machines"
REBOOT_STEP = "patching.md", "2. Reboot one machine at a time"
UNATTENDED_UPGRADE = "DEBIAN_FRONTEND=noninteractive apt-get upgrade"
SERVED_SERIAL = f"openssl s_client -connect 127.0.0.1:443 -servername {SITE} 2>/dev/null | openssl x509 -noout -serial"
STORED_SERIAL = f"openssl x509 -in /etc/letsencrypt/live/{SITE}/cert.pem -noout -serial"


class Nodes:
    """Two load balancers and a witness."""

    def __init__(self, machines: list[Machine], *, is_master_first: bool) -> None:
        self.machines, self.is_master_first = machines, is_master_first
        *self.balancers, self.witness = machines
        # When the installation was complete.
        self.installed = ""
        # For each change so far, a command that succeeds on a load balancer that still has it.
        self.proofs: dict[str, str] = {}

    def in_order(self) -> list[Machine]:
        return sorted(self.balancers, key=is_master, reverse=self.is_master_first)

    def settle(self) -> None:
        """Waits until both load balancers are ready and in sync."""
        for machine in self.balancers:
            machine.shell("vipward wait --timeout 60s")

        def is_settled() -> bool:
            first, second = map(status, self.balancers)
            levels = {first["verdict"]["level"], second["verdict"]["level"]}
            return levels == {"ok"} and first["digest"] == second["digest"] == first["reference"]["digest"]

        wait("a healthy cluster", is_settled)


def status(machine: Machine) -> Any:
    return json.loads(machine.shell("vipward status --json"))


def events(machine: Machine, since: str) -> list[Any]:
    return [json.loads(line) for line in machine.shell(f"vipward events --json --since {since}").splitlines()]


def is_master(machine: Machine) -> bool:
    return bool(status(machine)["groups"][0]["role"] == "master")


def blocks(page: str, heading: str, language: str) -> list[str]:
    """The code blocks of one section of the manual."""
    text = (REPOSITORY / "docs" / page).read_text(encoding="utf-8")
    section = text.split(f"## {heading}\n")[1].split("\n##")[0]
    return [textwrap.dedent(block) for block in re.findall(rf"```{language}\n(.*?) *```", section, re.S)]


def follow(machine: Machine, recipe: str) -> str:
    """Runs each command of a recipe, and returns the output.

    A container reboots by an orderly shutdown, and starts with a new network stack.
    """
    screen = ""
    for line in recipe.splitlines():
        for command in map(str.strip, line.partition(" #")[0].split("&&")):
            print(f"{time.monotonic():.1f} {machine.name}$ {command}")
            if command == "sudo reboot":
                machine.power_off(orderly=True)
                boot(machine)
            else:
                output = machine.shell(command)
                print(output, end="")
                screen += output
    return screen


@contextlib.contextmanager
def certificate_authority(nodes: Nodes, image: str) -> Iterator[None]:
    """Runs Pebble, the ACME test server of Let's Encrypt, beside the client, and directs certbot to it."""
    server = Container("/run/machines", "ca", image)
    server.write("etc/hosts", f"{ELASTIC_IP} {SITE}\n")
    key = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout ca.key"
    server.chroot(*f"openssl req -x509 {key} -subj /CN=ca -addext subjectAltName=IP:{INSPECTOR_IP} -out ca.pem".split())
    settings = {"listenAddress": CA_ADDRESS, "httpPort": 80, "certificate": "ca.pem", "privateKey": "ca.key"}
    server.write("pebble.json", json.dumps({"pebble": settings}))

    for machine in nodes.balancers:
        bundle = "etc/ssl/certs/ca-certificates.crt"
        machine.write(bundle, machine.read(bundle) + server.read("ca.pem"))
        machine.write("etc/letsencrypt/cli.ini", CERTBOT_SETTINGS)

    # Without reuse of authorizations, every renewal has to pass a challenge.
    environment = ENVIRONMENT | {"PEBBLE_VA_NOSLEEP": "1", "PEBBLE_WFE_NONCEREJECT": "0", "PEBBLE_AUTHZREUSE": "0"}
    command = ["ip", "netns", "exec", CLIENT, "chroot", str(server.root), "pebble", "-config", "pebble.json"]
    with subprocess.Popen(command, env=environment, stdout=subprocess.DEVNULL) as pebble:
        try:
            yield
        finally:
            pebble.kill()


def roll_out(nodes: Nodes, name: str, site: str) -> None:
    for machine in nodes.in_order():
        machine.shell(
            f"cd /etc/nginx; cat >sites-available/{name}; ln -s ../sites-available/{name} sites-enabled", site
        )
        follow(machine, "sudo nginx -t && sudo systemctl reload nginx && sudo vipward wait")
    nodes.proofs[name] = f"test -s /etc/nginx/sites-enabled/{name}"


def add_site(nodes: Nodes) -> None:
    challenges, site = blocks("certificates.md", "Without the bridge", "nginx")
    roll_out(nodes, "challenges", challenges.replace("10.0.2.10", nodes.balancers[1].address))
    for machine in nodes.in_order():
        follow(machine, blocks("certificates.md", "Without the bridge", "sh")[0])

    roll_out(nodes, "shop", site)
    nodes.proofs["certificate"] = f'served=$({SERVED_SERIAL}); test "$served" = "$({STORED_SERIAL})"'


def patching_recipe() -> tuple[str, str]:
    """The commands that upgrade a load balancer, and those that reboot it."""
    (upgrade,) = blocks(*UPGRADE_STEP, "sh")
    (reboot,) = blocks(*REBOOT_STEP, "sh")
    return upgrade, reboot


def release_nginx(nodes: Nodes, update: str) -> None:
    for machine in nodes.balancers:
        offer(machine, update)
    nodes.proofs["nginx"] = f"grep {update} /{PATCHED_FILE}"


def patch_by_recipe(nodes: Nodes) -> None:
    release_nginx(nodes, "fix1")
    for commands in patching_recipe():
        for machine in nodes.in_order():
            follow(machine, commands)


def patch_in_maintenance(nodes: Nodes) -> None:
    """The first node returns from maintenance mode and a reboot with newer files than the master's."""
    release_nginx(nodes, "fix2")
    upgrade, reboot = patching_recipe()
    first, second = nodes.in_order()

    follow(first, reboot.replace("sudo reboot", "sudo apt upgrade && sudo reboot"))
    follow(second, upgrade)


def patch_unattended(nodes: Nodes) -> None:
    """Each node upgrades and reboots in its own time, without maintenance mode."""
    release_nginx(nodes, "fix3")
    for machine in nodes.in_order():
        follow(machine, f"{UNATTENDED_UPGRADE} && sudo reboot && sudo vipward wait")


def renew_certificates(nodes: Nodes) -> None:
    for machine in nodes.in_order():
        before = machine.shell(STORED_SERIAL)
        follow(machine, "certbot renew --force-renewal --no-random-sleep-on-renew")
        require(machine.shell(STORED_SERIAL) != before, f"{machine.name} has no new certificate")


def rotate_logs(nodes: Nodes) -> None:
    for machine in nodes.in_order():
        follow(machine, "logrotate --force /etc/logrotate.conf && test -s /var/log/nginx/access.log.1")


def update_library(nodes: Nodes) -> None:
    """An unattended update of glibc, without maintenance mode. apt runs needrestart."""
    for machine in nodes.in_order():
        nginx, daemon = machine.shell("cat /run/nginx.pid"), status(machine)["boot"]
        offer(machine, "library")
        follow(machine, UNATTENDED_UPGRADE)

        require(machine.shell("cat /run/nginx.pid") != nginx, f"needrestart has not restarted nginx on {machine.name}")
        require(status(machine)["boot"] == daemon, f"needrestart has restarted vipward on {machine.name}")
        nodes.settle()
    nodes.proofs["library"] = "dpkg-query --show libc6 | grep -F +library"


def reboot_witness(nodes: Nodes) -> None:
    standby = min(nodes.balancers, key=is_master)
    follow(standby, "sudo vipward maintenance on")
    follow(nodes.witness, "sudo reboot")
    follow(standby, "sudo vipward maintenance off && sudo vipward wait")


YEAR = [
    add_site,
    renew_certificates,
    rotate_logs,
    update_library,
    patch_by_recipe,
    reboot_witness,
    patch_in_maintenance,
    patch_unattended,
]

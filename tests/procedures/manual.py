"""Reads commands from the manual, runs them as an operator would, and watches the clients meanwhile."""

import contextlib
import re
import shlex
import time
from collections.abc import Iterator
from pathlib import Path

from harness.client import REFUSED, UNREACHABLE, Client, Sample
from harness.commands import REPOSITORY
from harness.site import CLIENT, Machine
from harness.waiting import require, wait

CONFIG = "/etc/vipward/vipward.toml"
REQUEST_INTERVAL = 0.05


def blocks(page: str, language: str, since: str = "") -> list[str]:
    """The page's code blocks, without those in front of the text `since`."""
    text = (REPOSITORY / page).read_text(encoding="utf-8")
    return re.findall(rf"```{language}\n(.*?) *```", text[text.index(since) :], re.S)


def commands(page: str, since: str = "") -> list[tuple[str, str]]:
    """Each command of a page's shell blocks, with the place that its comment names, if any."""
    script = "".join(blocks(page, "sh", since)).replace("\\\n", "")
    lines = [line.partition("# on ") for line in script.splitlines()]
    return [(command.strip(), place) for command, _, place in lines]


def create(name: str, address: str, image: str, *, in_vpc: bool) -> Machine:
    """A load balancer has Debian's default nginx site, which responds with the machine's name."""
    machine = Machine(Path("/run/machines"), name, address, image, in_vpc=in_vpc)
    if name != "witness":
        machine.write("var/www/html/index.html", name)
        machine.chroot("systemctl", "enable", "nginx")
    return machine


def boot(*machines: Machine) -> None:
    for machine in machines:
        machine.power_on()
    for machine in machines:
        machine.wait_booted()


def on_terminal(command: str) -> str:
    return f"script --quiet --return --command {shlex.quote(command)} /dev/null"


class Operator:
    """Pastes the last token, confirms each sync, and counts the commands. `nodes` are the machines by node name."""

    def __init__(self, nodes: dict[str, Machine]) -> None:
        self.nodes = nodes
        self.token = ""
        self.count = 0

    def follow(self, command: str, place: str) -> list[str]:
        """Returns the output on each machine."""
        if place == "the witness" and "witness" not in self.nodes:
            return []
        names = list(self.nodes) if place == "each node" else [place.removeprefix("the ")]
        return [self._run(self.nodes[name], command) for name in names]

    def _run(self, machine: Machine, command: str) -> str:
        self.count += 1 + command.count("&&")
        print(f"{machine.name}$ {command}")

        script, typed = (on_terminal(command), "y\n") if "vipward sync" in command else (command, self.token)
        output = machine.shell(f"cd /srv; {script}", typed)
        if "--print-token" in command:
            self.token = output
        else:
            print(output)
        return output


def lost_requests(samples: list[Sample]) -> list[Sample]:
    """Omits a single established connection at the instant of a planned move, which only `seamless` would preserve."""
    moves = [
        it
        for before, it, after in zip(samples, samples[1:], samples[2:])
        if before.server and after.server not in ("", before.server)
    ]
    return [it for it in samples if not it.server and (it not in moves or it.error in (REFUSED, UNREACHABLE))]


@contextlib.contextmanager
def without_loss(vip: str, server: str, *, is_seamless: bool = True) -> Iterator[Client]:
    """Waits until `server` serves, and then requires a response to every request during the block."""
    client = Client(CLIENT, vip, REQUEST_INTERVAL)
    try:
        wait(f"service by {server}", lambda: client.steady_server(2) == server)
        started = time.monotonic()
        yield client
    finally:
        client.stop()

    samples = client.samples(started)
    lost = [it for it in samples if not it.server] if is_seamless else lost_requests(samples)
    require(not lost, f"{len(lost)} requests were lost between {started:.1f} and {time.monotonic():.1f}: {lost[:5]}")

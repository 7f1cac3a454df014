#!/usr/bin/env python3
"""A month on the install guide's layout, under systemd, with an open WebSocket and one webhook.

The manual's chores must send no page and no ticket, and at most one line for each planned move. Each incident must then
page at least once, and at most once from each node. The commands and the expected output of patching and of certbot's
test come from docs/patching.md and docs/install.md. Requires package/build and the prerequisites of package/test.
"""

import argparse
import json
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Callable
from pathlib import Path
from typing import Any

sys.path.append(str(Path(__file__).resolve().parents[1]))
import chores  # noqa: E402
from harness.catalogue import backend, sensitive  # noqa: E402
from harness.catalogue.image import PROGRAM  # noqa: E402
from harness.cloud import ALLOCATION, ELASTIC_IP, REGION, Cloud  # noqa: E402
from harness.commands import REPOSITORY  # noqa: E402
from harness.metadata import Request, serving  # noqa: E402
from harness.network import nft  # noqa: E402
from harness.runner import isolated, judged, summarize  # noqa: E402
from harness.screens import require_lines  # noqa: E402
from harness.site import ROUTER, Machine, build_router  # noqa: E402
from harness.waiting import require, wait  # noqa: E402
from procedures.manual import CONFIG, boot, create, on_terminal  # noqa: E402
from updates import PATCHED_FILE, build_image, offer  # noqa: E402
from visitors import Session  # noqa: E402

sys.path.append(str(REPOSITORY / "tests/lab"))
from browser import Browser  # noqa: E402

ADDRESSES = {"lb-a": "10.0.1.10", "lb-b": "10.0.2.10"}
PRIVATE_IPS = ["10.0.1.20", "10.0.2.20"]
CHAT_PORT = 8065
# A long lease tolerates a busy test machine.
SETTINGS = """
[timing]
misses = 10

[[webhooks]]
name = "chat"
format = "json"
url_file = "/etc/vipward/chat.url"
"""
# The WebSocket never ends, so `maintenance on --wait` takes this long.
DRAIN = "10s"
# Longer than a ticket waits after a planned absence.
AFTERMATH_SECONDS = 20
# Longer than the latest page of an incident takes.
INCIDENT_SECONDS = 50
PICTURE_SIZE = 1280, 620
CERTBOT_STEP = "install.md", "6. Test certbot"
NEW_RELEASE = "patching.md", "A new release of the operating system"
SITE_FILE = "/etc/nginx/sites-available/default"
SITE = f"""server {{
    listen 80;
    server_name {chores.SITE};
    add_header Release first;
    location / {{ proxy_pass http://{backend.ADDRESS}; }}
    location /stream {{
        proxy_pass http://{backend.ADDRESS};
        proxy_http_version 1.1;
        proxy_set_header Upgrade $http_upgrade;
        proxy_set_header Connection upgrade;
    }}
}}
"""


class Pair(chores.Nodes):
    """Two load balancers and an arbiter."""

    def __init__(self, image: str, picture: str) -> None:
        self.picture = picture
        self.balancers = [create(name, address, image, in_vpc=True) for name, address in ADDRESSES.items()]
        self.machines, self.is_master_first = self.balancers, False
        self.cloud = Cloud(self.machines, [ELASTIC_IP], seed=1)
        self.chat: list[Any] = []
        self.session: Session | None = None

    def receive(self, request: Request) -> bytes:
        self.chat.append(json.loads(request.body))
        return b"ok"

    def install(self) -> None:
        """The site has its certificate before vipward is installed, and the second node is a copy of the first."""
        first, second = self.balancers
        for machine, address in zip(self.balancers, PRIVATE_IPS, strict=True):
            machine.write(SITE_FILE, SITE)
            self.cloud.assign(machine, address)
        boot(*self.machines)

        target = f"NetworkInterfaceId={first.interface}&PrivateIpAddress={PRIVATE_IPS[0]}"
        first.shell(f"ip address add {PRIVATE_IPS[0]}/32 dev eth0")
        self.cloud.call(f"Action=AssociateAddress&AllocationId={ALLOCATION}&{target}")
        wait("the live site", is_served)
        first.shell(f"certbot run --nginx --no-redirect -d {chores.SITE}")
        archive = first.shell("tar -cz -C /etc letsencrypt nginx | base64")
        second.shell("base64 -d | tar -xz -C /etc; sleep 0.1; systemctl reload nginx", archive)

        first.shell(
            f"vipward init --nodes {first.instance},{second.instance} --arbiter s3=votes --region {REGION} "
            f"--endpoint-url {self.cloud.url} --vip elastic-ip={ALLOCATION},{','.join(PRIVATE_IPS)} "
            f"--probe http://{ELASTIC_IP}/"
        )
        first.write(CONFIG, first.read(CONFIG) + SETTINGS)
        first.shell(f"sed -i '/^seamless/a drain = \"{DRAIN}\"' {CONFIG}; grep -q ^drain {CONFIG}")

        token = first.shell("vipward init --print-token")
        for machine in self.machines:
            url = f"http://{ROUTER}:{CHAT_PORT}/"
            machine.shell("install -D -o vipward -m 600 /dev/stdin /etc/vipward/chat.url", url)
            machine.shell("vipward init --join", token)
        for machine in self.machines:
            machine.shell("systemctl enable --now vipward")

        # The installation guide ends with lb-b as the master.
        second.shell("vipward wait && vipward switchover --to lb-b")
        self.recover()

    def require_master(self, name: str) -> None:
        owner = self.cloud.owner(ELASTIC_IP)
        require(owner == name, f"the guide has {name} as the master, but {owner} has the VIP")

    def open_websocket(self) -> None:
        if not (self.session and self.session.works()):
            self.session = Session(ELASTIC_IP, 80, 1)

    def recover(self) -> None:
        wait("a healthy cluster", lambda: all(it.attempt("vipward wait").returncode == 0 for it in self.machines), 200)
        wait("the site", is_served)
        time.sleep(AFTERMATH_SECONDS)

    def moves(self) -> int:
        return len(self.cloud.transfers)

    def transcript(self) -> str:
        return "".join(f"\n  {line['node']}: {line['summary']}" for line in self.chat)


def is_served() -> bool:
    return " 200 " in sensitive.curl(ELASTIC_IP, f"http://{chores.SITE}/")


def confirm(machine: Machine, command: str) -> None:
    print(f"{machine.name}$ {command}")
    machine.shell(on_terminal(command), "y\n")
    machine.shell("vipward wait --timeout 60s")


def require_output(step: tuple[str, str], screen: str) -> None:
    (shown,) = chores.blocks(*step, "text")
    require_lines(shown, screen)


def simulate_renewal(pair: Pair) -> None:
    (line,) = chores.blocks(*CERTBOT_STEP, "sh")
    command, _, place = line.partition("# on ")
    standby, _ = pair.in_order()
    require(place.strip() == standby.name, f"the guide tests certbot on {place.strip()}, which is not the standby")

    # Without a terminal, certbot first sleeps for up to eight minutes.
    screen = standby.shell(on_terminal(command))
    print(screen)
    require_output(CERTBOT_STEP, screen)


def deploy_and_undo(pair: Pair) -> None:
    standby, master = pair.in_order()
    standby.shell(f"sed -i 's/Release first/Release second/' {SITE_FILE}")
    chores.follow(standby, "sudo nginx -t && sudo systemctl reload nginx && sudo vipward wait")
    confirm(master, f"vipward sync --from {standby.name}")
    require("Release second" in master.read(SITE_FILE), "the master lacks the change")

    confirm(master, "vipward sync --undo")
    confirm(standby, f"vipward sync --from {master.name}")
    require("Release first" in standby.read(SITE_FILE), "the standby still has the change")


def upgrade_nginx(pair: Pair) -> None:
    moves = pair.moves()
    upgrade(pair, "fix1", "nginx")
    require(pair.moves() == moves, "the VIP has not stayed on the master")


def upgrade_vipward(pair: Pair) -> None:
    upgrade(pair, "vipward", "vipward")


def upgrade(pair: Pair, update: str, package: str) -> None:
    for machine in pair.in_order():
        offer(machine, update)
        pair.open_websocket()
        require_output(chores.UPGRADE_STEP, chores.follow(machine, chores.patching_recipe()[0]))
        version = machine.shell(f"dpkg-query --show {package}")
        require(f"+{update}" in version, f"{machine.name} still has {version}")


def reboot(pair: Pair) -> None:
    pair.require_master("lb-b")
    for machine in pair.in_order():
        init = machine.init()
        pair.open_websocket()
        screen = chores.follow(machine, chores.patching_recipe()[1])
        require(machine.init() != init, f"{machine.name} has not rebooted")

    # The guide shows the master's screen.
    require_output(chores.REBOOT_STEP, screen)
    pair.require_master("lb-a")


def upgrade_system(pair: Pair) -> None:
    """An update that changes one of nginx's files stands for the new release."""
    pair.require_master("lb-b")
    standby, master = pair.in_order()
    (recipe,) = chores.blocks(*NEW_RELEASE, "sh")
    enter, leave, *takeover = recipe.splitlines()

    for machine, last_steps in ((standby, takeover), (master, ["sudo vipward wait"])):
        offer(machine, "fix2")
        chores.follow(machine, "\n".join([enter, "sudo apt upgrade && sudo reboot", leave, *last_steps]))
        require("fix2" in machine.read(PATCHED_FILE), f"{machine.name} has the old release's file")
        pair.require_master("lb-a")


def lose_backend(*machines: Machine) -> None:
    sources = ", ".join(machine.address for machine in machines)
    rule = f"ip saddr {{ {sources} }} tcp dport {backend.PORT} reject with tcp reset"
    nft(f"table ip fault {{ chain input {{ type filter hook input priority 0; {rule}; }}; }}")
    time.sleep(INCIDENT_SECONDS)
    nft("delete table ip fault")


def save_status_page(machine: Machine, picture: Path) -> None:
    with Browser(machine.space) as browser:
        browser.resize(*PICTURE_SIZE)
        browser.open("http://localhost:7401/")
        wait("the status page", lambda: "AT RISK" in browser.text("body"))
        browser.picture(picture)


def dead_host(pair: Pair) -> None:
    standby, master = pair.in_order()
    master.power_off()
    time.sleep(INCIDENT_SECONDS)
    if pair.picture:
        save_status_page(standby, Path(pair.picture))
    boot(master)


def standby_without_backend(pair: Pair) -> None:
    lose_backend(pair.in_order()[0])


def shared_outage(pair: Pair) -> None:
    lose_backend(*pair.balancers)


CHORES = [
    simulate_renewal,
    deploy_and_undo,
    chores.renew_certificates,
    upgrade_nginx,
    reboot,
    upgrade_vipward,
    upgrade_system,
]
INCIDENTS = [dead_host, standby_without_backend, shared_outage]


def select(word: str) -> list[Callable[[Pair], None]]:
    return [event for event in CHORES + INCIDENTS if word in event.__name__]


def live_through_month(pair: Pair, word: str) -> None:
    for event in select(word):
        pair.open_websocket()
        pair.chat.clear()
        earlier_moves = pair.moves()
        event(pair)
        pair.recover()
        print(f"== {event.__name__}: {len(pair.chat)} lines{pair.transcript()}")

        if event in CHORES:
            planned = [line for line in pair.chat if line["summary"].startswith("SWITCHOVER")]
            require(planned == pair.chat, "a chore has sent more than its planned moves")
            require(len(planned) <= pair.moves() - earlier_moves, "a move was reported twice")
        else:
            pages = [line for line in pair.chat if line.get("severity") == "page"]
            starts, ends = (
                Counter(line["node"] for line in pages if line["event"] == kind)
                for kind in ("alarm-raised", "alarm-cleared")
            )
            require(set(starts.values()) == {1}, f"the pages by node are {starts}")
            require(starts == ends, f"the ends of pages by node are {ends}")


def run(image: str, word: str, picture: str) -> None:
    build_router()
    pair = Pair(image, picture)
    with (
        pair.cloud.running(pair.balancers[0].root / PROGRAM),
        backend.running(),
        serving((ROUTER, CHAT_PORT), pair.receive),
        chores.certificate_authority(pair, image),
    ):
        try:
            pair.install()
            live_through_month(pair, word)
        except RuntimeError:
            for machine in pair.machines:
                print(machine.attempt("vipward events | tail -n 40; vipward status").stdout)
            raise


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    names = ", ".join(event.__name__ for event in select(""))
    parser.add_argument("word", nargs="?", default="", help=f"run only the events that contain this word: {names}")
    parser.add_argument("--picture", default="", help="save the status page of dead_host here; requires Chromium")
    parser.add_argument("--inside", help=argparse.SUPPRESS)
    arguments = parser.parse_args()
    if arguments.inside:
        run(arguments.inside, arguments.word, arguments.picture)
        return 0
    if not select(arguments.word):
        parser.error(f"no event contains {arguments.word!r}")

    with tempfile.TemporaryDirectory(prefix="vipward-month-") as directory:
        done = isolated("-u", __file__, *sys.argv[1:], "--inside", build_image(Path(directory)), seconds=1800)
    print(done.stdout)
    judged("a month's chat", f"exit code {done.returncode}" if done.returncode else "")
    return summarize()


if __name__ == "__main__":
    sys.exit(main())

"""A reader follows docs/install.md, deploy.md, alerts.md and replace.md in turn, and compares the output that they show."""

import json
import re
import time

from account import ADDRESSES, API, VIP
from harness.metadata import serving
from harness.screens import require_lines
from image import REPOSITORY
from live_site import TOKEN, live_site
from waiting import demand, wait_until

DEPLOY, ALERTS = ((REPOSITORY / f"docs/{name}.md").read_text(encoding="utf-8") for name in ("deploy", "alerts"))
REPLACE = (REPOSITORY / "docs/replace.md").read_text(encoding="utf-8")
CHAT_PORT = 8065
BACKEND_PORT, WRONG_PORT = 8080, 8090


def nginx_conf(version, port=BACKEND_PORT):
    return f"""pid /run/nginx.pid;
events {{}}
http {{
    server {{
        listen 80;
        location / {{
            proxy_set_header X-Version "{version}";
            proxy_pass http://127.0.0.1:{port};
        }}
    }}
    server {{
        listen 127.0.0.1:{BACKEND_PORT};
        return 200 "$hostname$http_x_version";
    }}
}}
"""


def blocks(page, language, words):
    return [block for block in re.findall(rf"```{language}\n(.*?)```", page, re.S) if words in block]


def follow(site, page, words, name, answers=None, code=0):
    """Runs the first shell block with these words on a node, and stops at the first failure. Returns the screen."""
    lines = [line.partition("# on ")[0].strip() for line in blocks(page, "sh", words)[0].splitlines()]
    return site.type_in(name, " && ".join(lines), answers, code)


def placed_commands(page, words):
    """The commands of the first shell block with these words, each with the place that its comment names."""
    lines = (line.partition("# on ") for line in blocks(page, "sh", words)[0].splitlines())
    return [(command.strip(), place) for command, _, place in lines]


def require_output(page, words, screen):
    require_lines(blocks(page, "text", words)[0], screen)


def change_standby(site, text, code=0):
    site.machines["lb-a"].write("srv/new/nginx.conf", text)
    return follow(site, DEPLOY, "# on the standby", "lb-a", code=code)


def deploy(site, version):
    require_output(DEPLOY, "safe to continue", change_standby(site, nginx_conf(version)))
    require_output(DEPLOY, "safe to continue", follow(site, DEPLOY, "# on the master", "lb-b", {"[y/N]": "y"}))
    wait_until("the new site", lambda: site.client.steady_server(1) == f"lb-b{version}")


def install(site):
    """Ends like the guide, with lb-b as the master."""
    site.initialize()
    site.swap("y\ny\n")
    site.join()
    site.require_healthy()
    site.type_in("lb-b", "sudo vipward switchover --to lb-b && sudo vipward wait")


def deploy_changes(site):
    started = time.monotonic()
    require_output(DEPLOY, "OK: ", follow(site, DEPLOY, "vipward status", "lb-a"))

    require_output(DEPLOY, "502", change_standby(site, nginx_conf("-bad", WRONG_PORT), code=1))
    require_output(DEPLOY, "[y/N]", follow(site, DEPLOY, "vipward sync    # on the standby", "lb-a", {"[y/N]": "y"}))

    deploy(site, "-v2")
    deploy(site, "-regretted")
    for name in ("lb-b", "lb-a"):
        follow(site, DEPLOY, f"# on {name}", name, {"[y/N]": "y"})
    wait_until("the earlier site", lambda: site.client.steady_server(1) == "lb-b-v2")

    seen = {sample.server for sample in site.client.samples(started)}
    demand(seen == {"lb-b", "lb-b-v2", "lb-b-regretted"}, f"clients have seen {seen}")


def add_webhook(site, chat):
    for name in ADDRESSES:
        machine = site.machines[name]
        settings = machine.container.read("etc/vipward/vipward.toml") + blocks(ALERTS, "toml", "webhooks")[0]
        machine.write("etc/vipward/vipward.toml", settings)
        machine.write("srv/chat.url", f"http://{API}:{CHAT_PORT}/")

    for name in ADDRESSES:
        require_output(ALERTS, "chat", follow(site, ALERTS, "test-webhook", name))
    demand(len(chat) >= len(ADDRESSES), f"the chat has {chat}")
    site.require_healthy()


def lose_master(site, chat):
    chat.clear()
    site.machines["lb-b"].stop(orderly=False)
    wait_until("lb-a serves", lambda: site.client.steady_server(3) == "lb-a-v2")
    wait_until("the page", lambda: any("no-standby" in message for message in chat))

    (site.lab.logs / "chat.log").write_text("\n".join(chat))
    require_output(ALERTS, "no-standby", "\n".join(chat))
    require_output(ALERTS, "AT RISK", follow(site, ALERTS, "vipward status", "lb-a"))


def sync_and_wait(site):
    screen = "".join(
        site.type_in(place, command, {"[y/N]": "y"}) for command, place in placed_commands(REPLACE, "vipward wait")
    )
    require_output(REPLACE, "[y/N]", screen)
    return screen


def restart_machine(site):
    """The machine has missed a deployment meanwhile."""
    site.machines["lb-a"].write("etc/nginx/nginx.conf", nginx_conf("-v3"))
    site.type_in("lb-a", "sudo systemctl reload nginx")
    site.machines["lb-b"].start()
    site.machines["lb-b"].container.wait_booted()
    wait_until("the quarantine", lambda: "quarantined" in site.status("lb-a"))

    sync_and_wait(site)
    site.require_healthy()


def run_in_cloudshell(site, command):
    """Uploads the script that the page has written on lb-a, and runs it."""
    _, name, *options = command.split()
    script = site.workstation / name
    script.write_text(site.machines["lb-a"].container.read(f"srv/{name}"))

    output, _ = site.account.run_script(script, *options, answers="y\n")
    demand("swap" not in output, "the script offers a second swap")
    require_output(REPLACE, "Plan:", output)


def replace_machine(site):
    site.replace("lb-b")
    token = ""
    for command, place in placed_commands(REPLACE, "prepare-aws.sh"):
        if place == "CloudShell":
            run_in_cloudshell(site, command)
        elif printed := TOKEN.search(site.type_in(place, command, {"press Enter": token})):
            token = printed[0]

    require_output(REPLACE, "newer configuration", sync_and_wait(site))


def a_reader_deploys_changes_and_handles_a_dead_host(lab):
    chat = []

    def receive(request):
        chat.append(json.loads(request.body)["text"])
        return b"ok"

    with live_site(lab, {"etc/nginx/nginx.conf": nginx_conf("")}) as site, serving((API, CHAT_PORT), receive):
        install(site)
        deploy_changes(site)
        add_webhook(site, chat)
        lose_master(site, chat)

        recovered = time.monotonic()
        restart_machine(site)
        replace_machine(site)
        site.machines["lb-b"].write("srv/chat.url", f"http://{API}:{CHAT_PORT}/")
        follow(site, ALERTS, "test-webhook", "lb-b")
        site.require_healthy()

        lost = [sample for sample in site.client.samples(recovered) if not sample.server]
        demand(not lost, f"the repairs have cost {len(lost)} requests, first {lost[:3]}")
        site.type_in("lb-b", "sudo vipward switchover --to lb-b")
        wait_until("the new machine serves", lambda: site.client.steady_server(3) == "lb-b-v3")
        demand(site.account.public_ips().get("10.0.2.20") == VIP, "the VIP is not on the new machine")


ALL = [a_reader_deploys_changes_and_handles_a_dead_host]

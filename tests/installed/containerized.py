"""The cases of discovery.py in which the load balancer runs under Podman."""

import json
import re
import time
from pathlib import Path
from typing import Any

from harness.catalogue import image, podman
from harness.catalogue.podman import ContainerSite, Layout
from harness.client import Sample, request
from harness.cloud import Cloud
from harness.network import inside
from harness.site import CLIENT, Machine, build_router
from harness.waiting import require, wait

SITES = {f"{program}+{layout}": ContainerSite(program, layout) for program in ("nginx", "haproxy") for layout in Layout}
ADDRESSES = {"lb-a": "10.0.1.10", "lb-b": "10.0.1.11", "witness": "10.0.1.12"}
VIP = "10.0.1.50"
CONFIG = "/etc/vipward/vipward.toml"
INIT = f"vipward init --nodes 10.0.1.10,10.0.1.11 --witness 10.0.1.12 --vip secondary-ip={VIP} --region eu-west-1 --seamless --probe"
# The daemon first examines the site after 5 s.
EXAMINATION_SECONDS = 7


def status(machine: Machine) -> Any:
    output = machine.inside("vipward", "status", "--json")
    require(output.startswith("{"), f"{machine.name} has no status: {output}")
    return json.loads(output)


def response() -> Sample:
    with inside(CLIENT):
        return request(VIP)


def require_text(output: str, *texts: str) -> None:
    require(all(text in output for text in texts), f"expected {texts} in:\n{output}")


def initialize(site: ContainerSite, machines: list[Machine]) -> None:
    first = machines[0]
    output = first.shell(INIT)
    require_text(output, f"in a container) with {site.site_file}", "check web-site")
    require(("not bridged" in output) == (site.layout == Layout.PUBLISHED), output)

    # The only edits are the keys that init has printed, and a probation that shortens the test.
    keys = "".join(re.findall(r"pull_\w+ = .*\n", output))
    require(bool(keys) == (site.layout == Layout.FILE), output)
    start_cluster(machines, keys)


def start_cluster(machines: list[Machine], keys: str = "") -> None:
    first = machines[0]
    text = first.read(CONFIG) + keys
    if "[timing]" not in text:
        text += "[timing]\n"
    first.write(CONFIG, text.replace("[timing]\n", '[timing]\nprobation = "1s"\n'))

    token = first.shell("vipward init --print-token")
    for machine in machines:
        machine.shell("vipward init --join --start", token)


def require_healthy(machines: list[Machine]) -> None:
    time.sleep(EXAMINATION_SECONDS)
    for machine in machines:
        machine.shell("vipward wait --timeout 60s")
    for document in map(status, machines):
        require(not document["alarms"] + document["site_warnings"], "a healthy cluster has an alarm or a warning")


def release(site: ContainerSite, master: Machine) -> None:
    """Replaces the file by a rename, and requires that it counts as loaded only once clients get it."""

    def is_loaded() -> bool:
        return "has not loaded the change" not in master.attempt("vipward wait --timeout 2s").stdout

    master.shell(f"sed -i s/release=1/release=2/ {site.site_file}")
    require(not is_loaded(), "the file counts as loaded before the reload")
    site.reload(master)

    if site.layout == Layout.FILE:
        wait("the warning", lambda: "restart the container" in str(status(master)["site_warnings"]))
        require(response().release == 1 and not is_loaded(), "the replaced file counts as loaded")
        site.create(master)

    wait("the release", lambda: response().release == 2)
    wait("the new reference", lambda: (now := status(master))["reference"]["digest"] == now["digest"])
    require(is_loaded(), "the file does not count as loaded")


def miss_change(site: ContainerSite, master: Machine, standby: Machine) -> None:
    standby.shell("systemctl stop vipward")
    site.create(standby)
    standby.shell("systemctl start vipward; vipward wait --timeout 60s")

    standby.shell("systemctl stop vipward")
    release(site, master)
    site.create(standby)
    standby.shell("systemctl start vipward")
    wait("the quarantine", lambda: status(standby)["standing"] == "quarantined")

    # The reload alone would fail too, but the container's test must reject the file first.
    good = master.read(site.site_file)
    master.write(site.site_file, f"{good}mistyped;\n")
    require_text(standby.shell("vipward sync --yes", succeeds=False), "failed the load balancer's test", "mistyped")
    master.write(site.site_file, good)
    standby.shell("vipward sync --yes; vipward wait --timeout 60s")


def kill_container(site: ContainerSite, cloud: Cloud, master: Machine, standby: Machine) -> None:
    def process_check() -> str:
        return str(next(check["state"] for check in status(master)["checks"] if check["name"].endswith("-process")))

    if site.layout != Layout.PUBLISHED:
        wait("the bridge", lambda: "accepts the connections" in master.shell("vipward status"))
    master.shell(f"podman kill {site.name}")
    if site.layout != Layout.PUBLISHED:
        require(response().server == standby.name, "the first request after the failure was not bridged")

    wait("the failover", lambda: cloud.owner(VIP) == standby.name and cloud.is_settled())
    wait("the synced release", lambda: (sample := response()).server == standby.name and sample.release == 2)
    wait("the process check, despite the unrelated container", lambda: process_check() == "failing", 15)

    site.create(master)
    master.shell("vipward wait --timeout 60s")


def boot(layer: Path) -> tuple[list[Machine], Cloud]:
    build_router()
    machines = [
        Machine(Path("/run/machines"), name, address, podman.stack(layer), in_vpc=True)
        for name, address in ADDRESSES.items()
    ]
    cloud = Cloud(machines, [VIP], seed=1)

    for machine in machines:
        machine.power_on()
    for machine in machines:
        machine.wait_booted()
    for machine in machines[:2]:
        podman.import_image(machine)
    return machines, cloud


def exercise(site: ContainerSite, layer: Path) -> None:
    machines, cloud = boot(layer)
    for machine in machines[:2]:
        site.install(machine)
        ContainerSite(site.program, Layout.DIRECTORY, "unrelated", 8081).install(machine)

    with cloud.running(layer / image.PROGRAM):
        try:
            initialize(site, machines)
            require_healthy(machines)
            master, standby = sorted(machines[:2], key=lambda machine: machine.name != cloud.owner(VIP))
            miss_change(site, master, standby)
            kill_container(site, cloud, master, standby)
        except RuntimeError:
            print(*(machine.inside("vipward", "status") for machine in machines[:2]))
            raise


def mount_sites(machine: Machine, *volumes: str) -> None:
    options = " ".join(f"-v {volume}:ro" for volume in ("/srv/nginx.conf:/etc/nginx/nginx.conf", *volumes))
    machine.shell(f"podman run -d --replace --name edge --network host {options} {podman.IMAGE} nginx -g 'daemon off;'")
    wait("nginx", lambda: machine.inside("ss", "-Hltn", "sport", "80"))


def compare_mounts(cloud: Cloud, master: Machine, standby: Machine) -> None:
    def require_drift(unmounted: Machine) -> None:
        difference = f"missing container mount of /srv/sites is only on {unmounted.name}"
        wait("the difference", lambda: difference in master.shell(f"vipward diff {standby.name}"), 15)
        wait("the drift", lambda: status(standby)["reference"]["consistent"] is False)
        standby.shell("vipward wait --timeout 60s")
        require_text(master.shell("vipward switchover", succeeds=False), "--accept-drift")
        require_text(master.shell(f"vipward diff {standby.name}"), "same mounts")

    mount_sites(standby, "/srv/other:/sites")
    require_drift(standby)

    # The master hides the compared file instead, which has the same effect.
    mount_sites(master, "/srv/sites:/sites", "/srv/other/shop.conf:/sites/shop.conf")
    # The standby's sites are outside `consistency.files`, so nothing proves that the nodes are in sync.
    wait("the drift to end", lambda: status(standby)["reference"]["consistent"] is None)

    standby.shell("podman kill edge; systemctl restart vipward")
    wait("the same digest without a container", lambda: status(standby)["digest"] == status(master)["digest"])

    mount_sites(standby, "/srv/sites:/sites")
    require_drift(master)
    master.shell("podman kill edge")
    wait("the failover", lambda: cloud.owner(VIP) == standby.name and cloud.is_settled())


def advise_restart(standby: Machine) -> None:
    mount_sites(standby, "/srv/sites:/sites")
    standby.shell("vipward wait --timeout 60s; sed -i '1i # edited' /srv/nginx.conf")

    output = standby.shell("vipward sync --yes", succeeds=False)
    require("start the load balancer" not in output, output)
    require_text(output, '\n    pull_reload = "podman restart edge"')
    require_text(standby.shell("vipward wait --timeout 2s", succeeds=False), "restart its container")


def change_mounts(layer: Path) -> None:
    machines, cloud = boot(layer)
    for machine in machines[:2]:
        machine.write("srv/nginx.conf", "user www-data; events { } http { include /sites/*.conf; }\n")
        for name in ("sites", "other"):
            machine.write(f"srv/{name}/shop.conf", f"server {{ listen 80; return 200 {name}; }}")
        mount_sites(machine, "/srv/sites:/sites")

    with cloud.running(layer / image.PROGRAM):
        machines[0].shell(INIT)
        start_cluster(machines)
        require_healthy(machines)

        master, standby = sorted(machines[:2], key=lambda machine: machine.name != cloud.owner(VIP))
        compare_mounts(cloud, master, standby)
        advise_restart(standby=master)


def ask_instead_of_guessing(layer: Path) -> None:
    build_router()
    machine = Machine(Path("/run/machines"), "lb-a", ADDRESSES["lb-a"], podman.stack(layer), in_vpc=False)
    machine.set_environment({"AWS_EC2_METADATA_DISABLED": "true"})
    machine.power_on()
    machine.wait_booted()
    podman.import_image(machine)
    init = f"vipward init --nodes 10.0.1.10,10.0.1.11 --witness 10.0.1.12 --vip announced={VIP}"

    ContainerSite("nginx", Layout.PUBLISHED, port=8090).install(machine)
    require_text(machine.shell(init, succeeds=False), "--port")
    require_text(machine.shell(f"{init} --dir /srv/published --port 8090"), "http://127.0.0.1:8090/", "/srv/edge/**/*")

    def run_image(volume: str) -> None:
        machine.shell(
            f"podman run -d --replace --name edge --network host -v {volume} {podman.IMAGE} nginx -g 'daemon off;'"
        )
        wait("nginx", lambda: machine.inside("ss", "-Hltn", "sport", "80"))

    machine.write("srv/sites/shop.conf", "server { listen 80; }")
    run_image("/srv/sites:/etc/nginx/conf.d")
    require_text(machine.shell(f"{init} --dir /srv/partial"), "compared: /srv/sites/*.conf")

    run_image("/srv/sites:/templates")
    require_text(machine.shell(init, succeeds=False), "image", "--config-dir")
    require_text(machine.shell(f"{init} --config-dir /srv/edge", succeeds=False), "does not mount /srv/edge")
    output = machine.shell(f"{init} --dir /srv/generated --config-dir /srv/sites")
    require_text(output, "container mount: /srv/sites", "only a restart of the container loads a template")

    # Nothing shows that these files are templates, so vipward cannot tell whether they have been loaded.
    run_image("/srv/sites:/sources")
    output = machine.shell(f"{init} --config-dir /srv/sites")
    require_text(output, "reads none of the compared files", "restart its container")
    machine.shell("rm -r /etc/vipward/* /etc/systemd/system/vipward.service.d")

    warning = "reads /etc/nginx/nginx.conf from its container's image"
    require_text(machine.shell(f"{init} --config-dir none --start"), warning)
    wait("the warning in the status", lambda: warning in " ".join(status(machine)["site_warnings"]), 20)

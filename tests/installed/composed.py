"""The cases of discovery.py in which nginx runs under Docker and Compose. The operator does only what vipward prints."""

import json
import re
from dataclasses import dataclass
from pathlib import Path

from containerized import ADDRESSES, CONFIG, VIP, require_text, response, start_cluster, status
from harness.catalogue import docker, image
from harness.commands import REPOSITORY
from harness.site import Machine, build_router
from harness.waiting import require, wait

INIT = f"vipward init --nodes 10.0.1.10,10.0.1.11 --witness 10.0.1.12 --vip announced={VIP} --probe"
CONTAINER = "edge_proxy_1"
RELOAD = f"docker exec {CONTAINER} nginx -s reload"
FIRST_NAMES = "DNS:shop.example,DNS:www.shop.example"
# The second release adds this name, so the daemons learn it only after they have started.
ADDED_NAME = "new.shop.example"
SITE = """server {
    listen 80;
    listen 443 ssl;
    server_name shop.example www.shop.example lb-a.example lb-b.example localhost;
    ssl_certificate /tls/shop.crt;
    ssl_certificate_key /tls/shop.key;
    add_header Served-By "$hostname release=1";
    location / { proxy_pass http://$BACKEND; }
}
"""


@dataclass(frozen=True)
class Project:
    directory: str
    volume: str
    site_file: str
    limits_log: bool = False

    @property
    def has_templates(self) -> bool:
        return self.site_file.endswith(".template")

    def start(self, machine: Machine) -> None:
        proxy = {
            "hostname": machine.name,
            "ports": ["80:80", "443:443"],
            "volumes": [self.volume, "/srv/tls:/tls:ro"],
            "environment": {"BACKEND": "app"},
            "depends_on": ["app"],
            "logging": {"options": {"max-size": "10m"} if self.limits_log else {}},
        }
        common = {"image": docker.IMAGE, "restart": "always"}
        services = {"proxy": common | proxy, "app": common | {"volumes": ["/srv/app:/etc/nginx/conf.d:ro"]}}
        machine.write(
            f"{self.directory}/docker-compose.yml", json.dumps({"services": services, "volumes": {"sites": {}}})
        )
        machine.write("srv/app/app.conf", "server { listen 80; return 200; }")

        issue_certificate(machine, f"{FIRST_NAMES},DNS:{ADDED_NAME}")
        machine.shell(f"cd {self.directory}; install -d -m 750 /home/deploy; docker-compose up --no-start")
        machine.shell(
            f"install -D -m 644 /dev/stdin {self.site_file}",
            SITE if self.has_templates else SITE.replace("$BACKEND", "app"),
        )
        machine.shell(f"cd {self.directory}; docker-compose up -d")
        wait("the workers", lambda: machine.inside("pgrep", "-fc", "nginx: worker").strip() == "2")


PROJECTS = {
    "docker+conf.d": Project(
        "/home/deploy/edge", "./conf.d:/etc/nginx/conf.d:ro", "/home/deploy/edge/conf.d/shop.conf"
    ),
    "docker+templates": Project(
        "/opt/edge", "./templates:/etc/nginx/templates:ro", "/opt/edge/templates/shop.conf.template"
    ),
    "docker+volume": Project(
        "/opt/edge", "sites:/etc/nginx/conf.d", "/var/lib/docker/volumes/edge_sites/_data/shop.conf", limits_log=True
    ),
}


def issue_certificate(machine: Machine, names: str) -> None:
    """The certificates also differ in names that no client of the VIP requests, which must not matter."""
    local_names = f"DNS:{machine.name}.example" + (",DNS:localhost" if machine.name == "lb-a" else "")
    machine.shell(
        "mkdir -p /srv/tls; cd /srv/tls; openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 90"
        f" -subj /CN=shop -addext subjectAltName={names},{local_names} -keyout shop.key -out shop.crt"
    )


def boot(layer: Path) -> list[Machine]:
    build_router()
    docker.allow_nesting()

    machines = []
    for name, address in ADDRESSES.items():
        stack = image.stack(layer) if name == "witness" else docker.stack(layer)
        machine = Machine(Path("/run/machines"), name, address, stack, in_vpc=False)
        machine.set_environment({"AWS_EC2_METADATA_DISABLED": "true"})
        machine.write(
            "usr/share/doc/vipward/examples/read-files.conf", (REPOSITORY / "config/read-files.conf").read_text()
        )
        if name != "witness":
            docker.install(machine)
        machine.power_on()
        machines.append(machine)

    for machine in machines:
        machine.wait_booted()
    return machines


def initialize(project: Project, machines: list[Machine]) -> None:
    first = machines[0]
    output = first.shell(INIT + (f" --config-dir {Path(project.site_file).parent}" if project.has_templates else ""))
    print(output)
    require_text(output, "Compose file, environment", "certificates: monitored on port 443")
    require(("max-size" in output) != project.limits_log, "the warning about the log is wrong")
    require("digest_only" not in first.read(CONFIG), "a readable file is only hashed")

    keys = "".join(re.findall(r"pull_\w+ = .*\n", output))
    require(bool(keys) == project.has_templates, "only templates require keys")
    start_cluster(machines, keys)

    for machine in machines[:2]:
        for command in re.findall(r"run this on each load balancer: `([^`]*)`", output):
            machine.shell(command)
    for machine in machines:
        machine.shell("vipward wait --timeout 100s")
    first.shell("sudo -u vipward vipward check --cloud")


def release(project: Project, master: Machine) -> None:
    master.shell(f"sed -i 's/release=1/release=2/; s/server_name/& {ADDED_NAME}/' {project.site_file}")
    advice = "restart its container" if project.has_templates else "reload it"
    wait("the advice", lambda: f"; {advice}" in master.attempt("vipward wait --timeout 2s").stdout)

    workers = set(master.shell("pgrep -f '^nginx: worker'").split())
    master.shell(RELOAD)
    if project.has_templates:
        wait("the reload", lambda: not workers <= set(master.shell("pgrep -f '^nginx: worker'").split()))
        require_text(master.shell("vipward wait --timeout 2s", succeeds=False), f"; {advice}")
        master.shell(f"docker restart {CONTAINER}")

    wait("the release", lambda: response().release == 2)
    wait("the new reference", lambda: (now := status(master))["reference"]["digest"] == now["digest"])


def miss_change(project: Project, master: Machine, standby: Machine) -> None:
    standby.power_off()
    release(project, master)
    standby.power_on()
    standby.wait_booted()
    wait("the quarantine", lambda: f"{standby.name} is quarantined" in master.inside("vipward", "status"))
    require_text(master.inside("vipward", "status"), "vipward sync")
    wait("the workers", lambda: standby.inside("pgrep", "-fc", "nginx: worker").strip() == "2")

    master.shell(f"echo 'mistyped;' >>{project.site_file}")
    require_text(standby.shell("vipward sync --yes", succeeds=False), "failed the load balancer's test", "mistyped")
    master.shell(f"sed -i /mistyped/d {project.site_file}")
    standby.shell("vipward sync --yes; vipward wait --timeout 100s")


def lose_server_name(master: Machine, standby: Machine) -> None:
    issue_certificate(standby, FIRST_NAMES)
    standby.shell(RELOAD)

    cause = f"{standby.name} has a wrong certificate (for {ADDED_NAME} on port 443)"
    wait("the wrong certificate", lambda: cause in master.inside("vipward", "status"))
    require_text(master.shell("vipward switchover", succeeds=False), cause)
    require_text(master.shell(f"vipward switchover --to {standby.name} --accept-drift", succeeds=False), cause)


def exercise(project: Project, layer: Path) -> None:
    machines = boot(layer)
    for machine in machines[:2]:
        docker.import_image(machine)
        project.start(machine)

    try:
        initialize(project, machines)
        master, standby = sorted(machines[:2], key=lambda machine: status(machine)["groups"][0]["role"] != "master")
        miss_change(project, master, standby)

        warnings = status(master)["site_warnings"]
        require(all("from its container's image" in warning for warning in warnings), f"unexpected: {warnings}")
        lose_server_name(master, standby)

        master.power_off()
        wait("the new site", lambda: (sample := response()).server == standby.name and sample.release == 2)
    except RuntimeError:
        print(*(machine.inside("vipward", "status") for machine in machines[:2]))
        raise

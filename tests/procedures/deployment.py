"""The procedures of docs/deploy.md and docs/changes.md deploy a good nginx change, and stop several bad ones in time."""

import re
import tempfile
from dataclasses import dataclass, replace
from pathlib import Path

from harness.catalogue.image import PROGRAM
from harness.cloud import ALLOCATION, ELASTIC_IP, REGION, Cloud
from harness.commands import run
from harness.site import Machine, build_router
from harness.waiting import require, wait

from .manual import blocks, boot, create, without_loss
from .replacement import ADDRESSES, PRIVATE_IPS

BACKEND = "10.0.4.5"
BACKEND_SITE = 'server { listen 80; location / { return 200 "$http_x_site"; } }\n'
NAME, OTHER_NAME = "shop.example", "blog.example"
# Lets a bad change fail sooner.
SHORT_WAIT = "vipward wait --timeout 15s"


@dataclass(frozen=True)
class Release:
    version: str
    backend_port: int = 80
    certificate: str = NAME
    extra: str = ""
    https: str = "listen 443 ssl;"

    def text(self) -> str:
        certificate = f"/etc/ssl/private/{self.certificate}.pem"
        return f"""pid /run/nginx.pid;
events {{}}
http {{
    server {{
        listen 80;
        {self.https}
        server_name {NAME};
        ssl_certificate {certificate};
        ssl_certificate_key {certificate};
        location / {{
            proxy_set_header X-Site "$hostname {self.version}";
            proxy_pass http://{BACKEND}:{self.backend_port};
        }}
        {self.extra}
    }}
}}
"""


WRONG_CERTIFICATE = Release("bad", certificate=OTHER_NAME)
# Each with the words by which the failing command must name the fault.
BAD_RELEASES = {
    Release("bad", backend_port=8090): "502",
    Release("bad", extra="retrun 200;"): "unknown directive",
    Release("bad", extra="location = / { return 404; }"): "404",
    Release("bad", https=""): "nginx-certificate",
    WRONG_CERTIFICATE: f"certificate.*{NAME}",
}


def deploy(image: str) -> None:
    build_router()
    nodes = {name: create(name, ADDRESSES[name], image, in_vpc=True) for name in ("lb-a", "lb-b", "witness")}
    master, standby = nodes["lb-a"], nodes["lb-b"]
    backend = create("backend", BACKEND, image, in_vpc=True)
    backend.write("etc/nginx/sites-available/default", BACKEND_SITE)

    cloud, current = Cloud(list(nodes.values()), [ELASTIC_IP], seed=1), Release("v1")
    with cloud.running(master.root / PROGRAM):
        install(nodes, backend, cloud, current)
        normal, trial = procedure("docs/deploy.md"), procedure("docs/changes.md")
        require("switchover" not in normal and "--force" not in trial, "a procedure needs an override")

        with without_loss(ELASTIC_IP, "lb-a v1") as client:
            for release, fault in BAD_RELEASES.items():
                stop_bad_release(standby, (normal, trial), release, fault)
                follow(standby, normal, current)

            # An operator may also omit `wait`.
            follow(standby, trial.replace("sudo vipward wait\n", ""), WRONG_CERTIFICATE, succeeds=False)

            follow(standby, normal, replace(current, version="v2"))
            master.shell(copy_from(standby))
            wait("the new site", lambda: client.steady_server(1) == "lb-a v2")

            follow(standby, trial, replace(current, version="v3"))
            wait("the trial", lambda: client.steady_server(1) == "lb-b v3")
            master.shell("vipward sync --yes")

        seen = {sample.server for sample in client.samples() if sample.server}
        require(seen == {"lb-a v1", "lb-a v2", "lb-b v3"}, f"clients have seen {seen}")
        wait("the end of all alarms", lambda: '"severity"' not in standby.inside("vipward", "status", "--json"))

    print(f"2 good changes deployed and {2 * len(BAD_RELEASES)} bad ones stopped; {len(client.samples())} requests")


def procedure(page: str) -> str:
    """The page's first block that installs the new file, without its comments."""
    return re.sub(r" +# on .*", "", next(block for block in blocks(page, "sh") if "new/nginx.conf" in block))


def copy_from(standby: Machine) -> str:
    """The guide's commands for the master, which do not ask."""
    block = next(block for block in blocks("docs/deploy.md", "sh") if "# on the master" in block)
    return re.sub(r" +# on .*", "", block).replace("--from lb-a", f"--from {standby.name} --yes")


def install(nodes: dict[str, Machine], backend: Machine, cloud: Cloud, release: Release) -> None:
    first, second = nodes["lb-a"], nodes["lb-b"]
    certificates = {name: self_signed(name) for name in (NAME, OTHER_NAME)}
    for machine in (first, second):
        machine.write("etc/nginx/nginx.conf", release.text())
        for name, certificate in certificates.items():
            machine.write(f"etc/ssl/private/{name}.pem", certificate)

    boot(backend, *nodes.values())
    for machine in (first, second):
        cloud.assign(machine, PRIVATE_IPS[machine.name])

    members = f"--nodes {first.instance},{second.instance} --witness {nodes['witness'].instance} --region {REGION}"
    vip = f"--vip elastic-ip={ALLOCATION},{PRIVATE_IPS['lb-a']},{PRIVATE_IPS['lb-b']}"
    first.shell(f"vipward init {members} {vip} --seamless --probe http://{ELASTIC_IP}/ --start")
    token = first.shell("vipward init --print-token")
    for machine in (second, nodes["witness"]):
        machine.shell("vipward init --join --start", token)
    second.shell("vipward wait --timeout 90s")


def self_signed(name: str) -> str:
    """The certificate and its key."""
    with tempfile.TemporaryDirectory() as directory:
        key, certificate = Path(directory, "key"), Path(directory, "certificate")
        options = f"-x509 -newkey rsa:2048 -nodes -days 365 -subj /CN={name} -addext subjectAltName=DNS:{name}"
        run("openssl", "req", *options.split(), "-keyout", key, "-out", certificate)
        return certificate.read_text() + key.read_text()


def follow(machine: Machine, commands: str, release: Release, *, succeeds: bool = True) -> str:
    """Stops at the first line that fails."""
    machine.write("srv/new/nginx.conf", release.text())
    script = " && ".join(commands.splitlines())
    if not succeeds:
        script = re.sub(r"vipward wait( --timeout \S+)?", SHORT_WAIT, script)
    print(f"{machine.name}$ {script}")

    output = machine.shell(f"cd /srv; {script}", succeeds=succeeds)
    print(output)
    return output


def stop_bad_release(standby: Machine, procedures: tuple[str, str], release: Release, fault: str) -> None:
    for commands in procedures:
        output = follow(standby, commands, release, succeeds=False)
        require(re.search(fault, output), f"the output does not match {fault!r}:\n{output}")

    # An operator may overlook the failure of `wait`. After a syntax error, nginx still runs the working files.
    if "retrun" not in release.extra:
        refusal = standby.shell(procedures[1].splitlines()[-1], succeeds=False)
        print(refusal)
        require(
            re.search("web-site|certificate|weighted check", refusal),
            f"the refusal does not name the defect:\n{refusal}",
        )

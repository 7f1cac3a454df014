"""nginx and HAProxy under Podman, in an image that is made from Debian's programs. Responses are like those of `sites`."""

import enum
from dataclasses import dataclass
from pathlib import Path

from ..containers import DEBIAN_ROOT, Container
from . import image

PACKAGES = "podman runc netavark iptables"
CACHE = DEBIAN_ROOT.with_name("podman")
IMAGE = "localhost/balancer"

# A machine is itself a container, without keyrings, resource controllers or a file system for overlays.
SETTINGS = """[containers]
keyring = false
cgroups = "disabled"
pids_limit = 0
default_sysctls = []
default_ulimits = ["nofile=1024:1024", "nproc=1024:1024"]
[engine]
cgroup_manager = "cgroupfs"
events_logger = "file"
runtime = "/usr/local/bin/runc"
runtime_supports_nocgroup = ["runc"]
[network]
network_backend = "netavark"
"""
STORAGE = '[storage]\ndriver = "vfs"\nrunroot = "/run/containers/storage"\ngraphroot = "/var/lib/containers/storage"\n'
# Podman disables control groups with an option of crun. This is runc's equivalent.
RUNTIME = """#!/bin/sh
for word; do
    shift
    case $word in --cgroup-manager | disabled) ;; *) set -- "$@" "$word" ;; esac
done
exec /usr/sbin/runc --rootless=true "$@"
"""
IMPORT_IMAGE = f"""
programs="/usr/sbin/nginx /usr/sbin/haproxy"
rm /etc/nginx/modules-enabled/*
tar -chf /srv/image.tar $programs $(ldd $programs | grep -o '/lib[^ ]*' | sort -u) /etc/passwd /etc/group /etc/nginx /var/l*/nginx
podman import -q /srv/image.tar {IMAGE}
rm -r /srv/image.tar $programs /etc/nginx /etc/haproxy
"""
CONFIGURATIONS = {
    "nginx": """user www-data;
events {{ }}
http {{ access_log off; server {{ listen {port}; add_header Served-By "$hostname release=1"; return 200; }} }}
""",
    "haproxy": """global
    maxconn 200
frontend shop
    mode http
    timeout client 30s
    bind :{port}
    http-request return status 200 hdr Served-By "%[hostname] release=1"
""",
}


class Layout(enum.StrEnum):
    DIRECTORY = enum.auto()
    FILE = enum.auto()
    # A mounted directory, and the host's port 80 published to a different port.
    PUBLISHED = enum.auto()


def prepare() -> None:
    image.prepare_packages(CACHE, PACKAGES)


def stack(layer: Path) -> str:
    """Like `image.stack`, with Podman."""
    return f"{layer}:{image.CACHE / 'upper'}:{CACHE / 'upper'}:{DEBIAN_ROOT}"


def import_image(machine: Container) -> None:
    """Moves the load balancers of a running machine into the image."""
    machine.write("etc/containers/containers.conf", SETTINGS)
    machine.write("etc/containers/storage.conf", STORAGE)
    machine.shell("cat >/usr/local/bin/runc; chmod +x /usr/local/bin/runc", RUNTIME)
    # Publishing a port changes settings of the machine's own network namespace.
    machine.shell("mount --bind /proc/sys/net /proc/sys/net; mount -o remount,bind,rw /proc/sys/net")
    machine.shell(IMPORT_IMAGE)


@dataclass(frozen=True)
class ContainerSite:
    program: str
    layout: Layout
    name: str = "edge"
    port: int = 80

    @property
    def directory(self) -> str:
        return f"/srv/{self.name}"

    @property
    def site_file(self) -> str:
        return f"{self.directory}/{'nginx.conf' if self.program == 'nginx' else 'haproxy.cfg'}"

    @property
    def inner_port(self) -> int:
        return 8000 if self.layout == Layout.PUBLISHED else self.port

    def install(self, machine: Container) -> None:
        machine.write(self.site_file, CONFIGURATIONS[self.program].format(port=self.inner_port))
        self.create(machine)

    def create(self, machine: Container) -> None:
        """Starts a new container, in place of any earlier one."""
        source = self.site_file if self.layout == Layout.FILE else self.directory
        volume = f"{source}:{source.replace(self.directory, f'/etc/{self.program}')}:ro"
        network = f"-p {self.port}:{self.inner_port}" if self.layout == Layout.PUBLISHED else "--network host"
        arguments = "-g 'daemon off;'" if self.program == "nginx" else "-W -db -f /etc/haproxy/haproxy.cfg"

        machine.shell(
            f"podman run -d --replace --name {self.name} --uts host {network} -v {volume} {IMAGE} {self.program} {arguments}"
        )

    def reload(self, machine: Container) -> None:
        machine.shell(f"podman kill -s {'HUP' if self.program == 'nginx' else 'USR2'} {self.name}")

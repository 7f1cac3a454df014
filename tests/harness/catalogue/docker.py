"""nginx under Docker and Compose, in an image that is made from Debian's programs and has the official image's layout."""

import os
from pathlib import Path

from ..commands import run
from ..containers import DEBIAN_ROOT, PARENT_GROUPS, Container
from . import image

PACKAGES = "docker.io docker-compose gettext-base"
CACHE = DEBIAN_ROOT.with_name("docker")
IMAGE = "localhost/nginx"

MAIN_FILE = "user www-data;\nevents { }\nhttp { access_log /dev/stdout; include /etc/nginx/conf.d/*.conf; }\n"
ENTRY_POINT = """#!/bin/sh
for template in /etc/nginx/templates/*.template; do
    name=${template##*/}
    [ ! -f "$template" ] || envsubst '$BACKEND' <"$template" >"/etc/nginx/conf.d/${name%.template}"
done
exec "$@"
"""
IMPORT_IMAGE = f"""
programs="/usr/sbin/nginx /bin/sh /usr/bin/envsubst"
chmod +x /entry-point
tar -ch $programs $(ldd $programs | grep -o '/lib[^ ]*' | sort -u) /entry-point /etc/passwd /etc/group /etc/nginx/nginx.conf \\
    --no-recursion /etc/nginx/conf.d /var/l*/nginx /run |
    docker import -c 'ENTRYPOINT ["/entry-point"]' -c 'CMD ["nginx", "-g", "daemon off;"]' - {IMAGE}
rm -r /usr/sbin/nginx /etc/nginx
"""


def prepare() -> None:
    image.prepare_packages(CACHE, PACKAGES)


def stack(layer: Path) -> str:
    """Like `image.stack`, with Docker."""
    return f"{layer}:{image.CACHE / 'upper'}:{CACHE / 'upper'}:{DEBIAN_ROOT}"


def allow_nesting() -> None:
    """Lets the machines of an isolated test forward packets, and gives them only cgroup v2, which Docker can use there."""
    unified = run("findmnt", "--noheadings", "--first-only", "--types", "cgroup2", "--output", "TARGET").strip()
    (group,) = (Path(path) for path in os.environ[PARENT_GROUPS].split() if Path(path).is_relative_to(unified))

    run("mount", "--bind", unified, "/sys/fs/cgroup")
    os.environ[PARENT_GROUPS] = f"/sys/fs/cgroup/{group.relative_to(unified)}"
    os.environ["SYSTEMD_NSPAWN_API_VFS_WRITABLE"] = "network"


def install(machine: Container) -> None:
    """Prepares a machine that has not booted yet. Docker's overlays cannot be stored on the machine's own overlay."""
    storage = machine.path / "docker"
    storage.mkdir()
    machine.nspawn_options += [f"--bind={storage}:/var/lib/docker", "--system-call-filter=@keyring bpf"]
    machine.chroot("groupadd", "--force", "--system", "docker")


def import_image(machine: Container) -> None:
    """Moves the nginx of a running machine into the image."""
    machine.write("etc/nginx/nginx.conf", MAIN_FILE)
    machine.write("entry-point", ENTRY_POINT)
    machine.shell(IMPORT_IMAGE)

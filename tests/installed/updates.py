"""The machine image of upkeep.py and month.py, with local apt repositories of newer packages.

A mirror offers no stable pair of versions, so each update is Debian's own package, repacked with a higher version.
"""

import hashlib
import shutil
from pathlib import Path

from cluster import find_package
from harness.catalogue import image
from harness.commands import run
from harness.containers import DEBIAN_ROOT, Container

PACKAGES = "nginx-light nftables sudo logrotate needrestart certbot python3-certbot-nginx pebble"
NGINX = ["nginx", "nginx-common", "nginx-light"]
# The packages of each update. Its name is appended to their versions.
UPDATES = {"fix1": NGINX, "fix2": NGINX, "fix3": NGINX, "library": ["libc6"], "vipward": ["vipward"]}
# Debian has delivered a security fix in this file. Each update of nginx writes its name there.
PATCHED_FILE = "etc/nginx/proxy_params"


def build_image(directory: Path) -> str:
    base = f"{image.prepare_packages(DEBIAN_ROOT.with_name('upkeep'), PACKAGES)}:{DEBIAN_ROOT}"
    layer = Container(directory, "image", base)
    try:
        shutil.copy(find_package(), layer.root / "srv/vipward.deb")
        layer.chroot("dpkg", "--install", "/srv/vipward.deb")
        layer.chroot("systemctl", "disable", "nginx")
        layer.chroot("systemctl", "mask", *image.UNNEEDED_UNITS.split())

        # As on Ubuntu Server, needrestart restarts services without asking.
        layer.write("etc/needrestart/conf.d/automatic.conf", "$nrconf{restart} = 'a';\n")
        layer.write("etc/apt/apt.conf.d/unattended", 'APT::Get::Assume-Yes "true";\nDpkg::Use-Pty "false";\n')

        for update, packages in UPDATES.items():
            repository = layer.root / "srv" / update
            repository.mkdir()
            entries = [repack(layer, package, directory / f"{package}-{update}", repository) for package in packages]
            (repository / "Packages").write_text("\n".join(entries))
    finally:
        layer.remove()
    return f"{layer.path / 'upper'}:{base}"


def repack(layer: Container, package: str, unpacked: Path, repository: Path) -> str:
    """Adds a newer version of an installed package to the repository, and returns its entry for the index."""
    version = layer.chroot("dpkg-query", "--show", "--showformat=${Version}", package)
    downloads = (DEBIAN_ROOT / "var/cache/apt/archives").glob(f"{package}_{version}_*.deb")
    (original,) = [find_package()] if package == "vipward" else downloads
    run("dpkg-deb", "--raw-extract", original, unpacked)

    control = unpacked / "DEBIAN/control"
    control.write_text(control.read_text().replace(version, f"{version}+{repository.name}"))
    if (patched := unpacked / PATCHED_FILE).exists():
        patched.write_text(patched.read_text() + f"proxy_set_header Update {repository.name};\n")

    file = repository / f"{package}.deb"
    run("dpkg-deb", "-Znone", "--build", unpacked, file)
    digest = hashlib.sha256(file.read_bytes()).hexdigest()
    return f"{control.read_text()}Filename: ./{file.name}\nSize: {file.stat().st_size}\nSHA256: {digest}\n"


def offer(machine: Container, update: str) -> None:
    """Makes the machine's next `apt upgrade` install one of `UPDATES`."""
    machine.write("etc/apt/sources.list", f"deb [trusted=yes] file:/srv/{update} ./\n")
    machine.shell("apt-get update")

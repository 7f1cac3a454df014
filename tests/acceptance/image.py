"""The lab's machine image: a Debian of the harness, plus a cached layer with what an EC2 instance has or downloads."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

from harness.containers import DEBIAN_12, DEBIAN_13, prepare_debian

REPOSITORY = Path(__file__).resolve().parents[2]
CACHE = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "vipward"
# By major version. PyPI has only the first, so the second is conda-forge's build.
AWS_CLI_VERSIONS = {1: "1.45.11", 2: "2.36.47"}
AWS_CLIS = {major: CACHE / f"awscli-{version}" for major, version in AWS_CLI_VERSIONS.items()}
PACKAGES = "openssh-server sudo nginx-light nftables ethtool postfix"
INSTALL = f"""
printf '#!/bin/sh\\nexit 101\\n' > /usr/sbin/policy-rc.d && chmod 755 /usr/sbin/policy-rc.d
apt-get update -q
apt-get install -yq --no-install-recommends {PACKAGES}
# Without /proc, Postfix's installation detects no IP protocol, and would listen on no port.
postconf -e inet_protocols=all
useradd --create-home --shell /bin/bash --password '*' admin
printf 'admin ALL=(ALL) NOPASSWD:ALL\\nDefaults env_file=/etc/environment, !fqdn\\n' > /etc/sudoers.d/admin
systemctl enable systemd-networkd
systemctl disable nginx postfix
systemctl mask systemd-networkd-wait-online apt-daily.timer apt-daily-upgrade.timer
# The lab has no package mirror and no Session Manager. With this unit, the first boot does not download the agent.
printf '[Service]\\nExecStart=/bin/true\\n' > /etc/systemd/system/amazon-ssm-agent.service
rm -rf /usr/sbin/policy-rc.d /var/lib/apt/lists/* /etc/apt/sources.list /etc/apt/sources.list.d/*
"""


def run(*command: object, text: str | None = None) -> str:
    done = subprocess.run([str(word) for word in command], input=text, capture_output=True, text=True, check=False)
    if done.returncode:
        raise RuntimeError(f"{' '.join(map(str, command))} failed:\n{done.stdout[-2000:]}{done.stderr[-2000:]}")
    return done.stdout


def install_aws_clis() -> None:
    first, second = AWS_CLIS[1], AWS_CLIS[2]
    if not (first / "complete").exists():
        run(sys.executable, "-m", "venv", "--clear", first)
        run(first / "bin/pip", "install", "-q", f"awscli=={AWS_CLI_VERSIONS[1]}")
        (first / "complete").touch()

    if not (second / "complete").exists():
        if not shutil.which("micromamba"):
            raise RuntimeError("version 2 of the AWS CLI could not be installed: put micromamba in PATH")
        shutil.rmtree(second, ignore_errors=True)
        packages = [f"awscli={AWS_CLI_VERSIONS[2]}", "python=3.12"]
        run("micromamba", "create", "-qy", "-p", second, "-c", "conda-forge", *packages)
        (second / "complete").touch()


def layer_of(suite: str) -> Path:
    return CACHE / f"acceptance-{suite}"


def stack(suite: str) -> str:
    return f"{layer_of(suite)}/files:{CACHE / suite}"


def prepare() -> None:
    for suite in (DEBIAN_12, DEBIAN_13):
        prepare_layer(prepare_debian(suite), layer_of(suite))


def prepare_layer(base: Path, layer: Path) -> None:
    """Builds the layer unless it is up to date."""
    stamp, wanted = layer / "complete", INSTALL + (base / "var/lib/dpkg/status").read_text()
    if stamp.exists() and stamp.read_text() == wanted:
        return

    shutil.rmtree(layer, ignore_errors=True)
    for part in ("files", "work", "root"):
        (layer / part).mkdir(parents=True)
    mount = f'mount -t overlay overlay -o "lowerdir={base},upperdir={layer}/files,workdir={layer}/work" "{layer}/root"'
    chroot = f'chroot "{layer}/root" env PATH=/usr/sbin:/usr/bin:/sbin:/bin DEBIAN_FRONTEND=noninteractive LC_ALL=C sh -ec "$1"'
    run("unshare", "--mount", "sh", "-c", f"{mount} && {chroot}", "sh", INSTALL)
    stamp.write_text(wanted)

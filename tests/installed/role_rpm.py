#!/usr/bin/env python3
"""Installs, upgrades and rolls back the unsigned rpm with the Ansible role and rollout.yml, through Debian's build of dnf.

    tests/installed/role_rpm.py    has the prerequisites of rollout.py, and requires rpmbuild

Each test continues from the previous one. The last line is "N passed, N failed, 0 skipped".
"""

import math
import shutil
import sys
from collections.abc import Callable
from pathlib import Path

from cluster import NODES
from harness.commands import REPOSITORY, TARGET, run
from harness.waiting import require
from role import Deployment, run_tests, second_run
from rollout import PLAYBOOK

# Debian's rpm database is empty, so one package stands for the operating system.
SYSTEM_SPEC = """Name: system
Version: 1
Release: 1
Summary: The dependencies
License: Apache-2.0
Provides: system-release(releasever) = 1, {}
%description
%files
"""


def find_rpm() -> Path:
    return next((TARGET / "package").glob(f"vipward-*.{run('uname', '-m').strip()}.rpm")).resolve()


def build_rpm(deployment: Deployment, name: str, spec: Path | str, *definitions: str) -> Path:
    directory = deployment.operator.directory / name
    stage = (TARGET / "package/build" / run("dpkg", "--print-architecture").strip() / "vipward").resolve()
    options = [f"--define={definition}" for definition in (f"_topdir {directory}", *definitions)]
    run("env", f"STAGE={stage}", "SOURCE_DATE_EPOCH=1", "rpmbuild", "-bb", *options, spec)
    return next(directory.rglob("*.rpm"))


def require_installed(deployment: Deployment, package: Path) -> None:
    for name in NODES:
        installed = deployment.cluster.shell(name, "HOME=/root rpm --query vipward").strip()
        require(installed == package.stem, f"{name} has {installed}")
    deployment.cluster.settle()


def installation(deployment: Deployment) -> None:
    needs = {need for need in run("rpm", "-qp", "--requires", find_rpm()).splitlines() if "rpmlib" not in need}
    spec = deployment.operator.write("system.spec", SYSTEM_SPEC.format(", ".join(needs)))
    system = build_rpm(deployment, "system", spec)
    for machine in deployment.cluster.machines.values():
        shutil.copy(system, machine.root / "srv")
        machine.write("etc/dnf/dnf.conf", "[main]\ngpgcheck=1\n")
        machine.shell(f"HOME=/root rpm --force-debian --install /srv/{system.name}")

    deployment.variables["vipward_package"] = str(find_rpm())
    deployment.play(may_lose=math.inf)
    require_installed(deployment, find_rpm())


def upgrade(deployment: Deployment) -> None:
    spec = REPOSITORY / "package/rpm/vipward.spec"
    newer = build_rpm(deployment, "newer", spec, "number 99", "revision 1", "payload w1.zstdio")
    deployment.operator.play(PLAYBOOK, {"vipward_package": str(newer)})
    deployment.operator.play(PLAYBOOK, {"vipward_package": str(find_rpm())}, succeeds=False)
    require_installed(deployment, newer)


def rollback(deployment: Deployment) -> None:
    deployment.play()
    require_installed(deployment, find_rpm())


TESTS: dict[str, Callable[[Deployment], None]] = {
    "the role installs the unsigned rpm": installation,
    "a second run changes nothing": second_run,
    "rollout.yml upgrades the rpm, and refuses an older one": upgrade,
    "the role rolls the rpm back": rollback,
}

if __name__ == "__main__":
    sys.exit(run_tests("rpm", TESTS, "dnf", "rpm", "cpio"))

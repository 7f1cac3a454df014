#!/usr/bin/env python3
"""Tests the parts of load balancer discovery that depend on systemd, Podman or Docker. Requires root.

Usage: tests/installed/discovery.py PROGRAM [CASE...]
"""

import sys
import tempfile
from collections.abc import Callable
from functools import partial
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1]))
import composed  # noqa: E402
import containerized  # noqa: E402
from harness.catalogue import docker, image, podman  # noqa: E402
from harness.catalogue.sites import Feature, Nginx  # noqa: E402
from harness.runner import is_left_to_ci, isolated, judged, summarize  # noqa: E402
from harness.site import Machine, build_router  # noqa: E402
from harness.waiting import require, wait  # noqa: E402

SITE = Nginx(Feature.TLS | Feature.OUTSIDE_INCLUDE)


def boot(machine: Machine) -> None:
    """Boots with a site that only root can read, in a unit whose name does not reveal the software."""
    SITE.install(machine)
    machine.chroot(
        "sh",
        "-ec",
        "systemctl disable nginx; cd /usr/lib/systemd/system; mv nginx.service edge.service; systemctl enable edge",
    )
    machine.chroot("chmod", "600", SITE.site_file)
    machine.set_environment({"AWS_EC2_METADATA_DISABLED": "true"})

    machine.power_on()
    machine.wait_booted()
    machine.shell("systemctl is-active edge || ! journalctl -u edge")


def exercise(machine: Machine) -> None:
    def status() -> str:
        return machine.shell("vipward status --long || true")

    output = machine.shell(
        "vipward init --nodes 10.0.1.10,10.0.1.11 --witness 10.0.1.12 --vip announced=10.0.1.60 --probe --start"
    )
    require(
        "edge.service" in machine.shell("systemctl show -P After vipward"), f"the shutdown is not ordered:\n{output}"
    )

    require("read-files.conf" in output, f"init has not granted access to the private file:\n{output}")

    # The daemon finds this include only if it can read the private file, and see nginx from inside its sandbox.
    # The status names the file because it is too large to be hashed.
    machine.shell("truncate -s 17M /srv/users; echo 'auth_basic_user_file /srv/users;' >/srv/later.conf")
    machine.shell(f"echo 'include /srv/later.conf;' >>{SITE.site_file}; systemctl reload edge")
    wait("the warning about the new file", lambda: "/srv/users" in status())
    require("config-unreadable" not in status(), "the daemon cannot read the private file")
    require(machine.shell(f"stat -c %a {SITE.site_file}").strip() == "600", "the private file's mode has changed")


def fit_private_site(layer: Path) -> None:
    build_router()
    machine = Machine(Path("/run/machines"), "lb-a", "10.0.1.10", image.stack(layer), in_vpc=False)
    try:
        boot(machine)
        exercise(machine)
    finally:
        machine.remove()


CASES: dict[str, Callable[[Path], None]] = {
    "private-site": fit_private_site,
    "container-questions": containerized.ask_instead_of_guessing,
    "container-mounts": containerized.change_mounts,
    **{name: partial(containerized.exercise, site) for name, site in containerized.SITES.items()},
    **{name: partial(composed.exercise, project) for name, project in composed.PROJECTS.items()},
}


def main() -> int:
    if sys.argv[1] == "--inside":
        CASES[sys.argv[2]](Path(sys.argv[3]))
        return 0
    if not set(sys.argv[2:]) <= set(CASES):
        sys.exit(f"the cases are: {' '.join(CASES)}")

    cases = sys.argv[2:] or [case for case in CASES if not is_left_to_ci(case)]
    podman.prepare()
    if any(case in composed.PROJECTS for case in cases):
        docker.prepare()

    with tempfile.TemporaryDirectory(prefix="vipward-discovery-") as directory:
        layer = image.build(Path(directory), Path(sys.argv[1]))
        for case in cases:
            result = isolated(__file__, "--inside", case, layer)
            judged(
                f"discovery: {case}", f"exit status {result.returncode}\n{result.stdout}" if result.returncode else ""
            )
    return summarize()


if __name__ == "__main__":
    sys.exit(main())

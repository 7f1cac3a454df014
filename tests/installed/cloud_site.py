"""A site of the catalogue in a VPC, with the file of `init`, and the runner of its cases."""

import argparse
import json
import os
import sys
import tempfile
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

from harness.catalogue import backend, image
from harness.catalogue.configurations import Configuration
from harness.cloud import REGION, Cloud
from harness.cluster import BALANCERS, InstalledCluster
from harness.commands import TARGET
from harness.runner import is_left_to_ci, isolated, judged, summarize
from harness.site import Machine, build_router
from harness.waiting import require, wait

ADDRESSES = {"lb-a": "10.0.1.10", "lb-b": "10.0.1.11", "witness": "10.0.1.12"}
CLUSTERS_AT_ONCE = 3


class CloudSite(InstalledCluster[Machine]):
    """One VIP has a witness, and two have an arbiter."""

    def __init__(self, balancer: str, vips: list[str], layer: Path, outsiders: dict[str, str] | None = None) -> None:
        """`outsiders` has the names and addresses of further machines, which run no vipward."""
        build_router()
        names = list(ADDRESSES) if len(vips) == 1 else BALANCERS

        def create(name: str, address: str) -> Machine:
            return Machine(Path("/run/machines"), name, address, image.stack(layer), in_vpc=True)

        machines = [create(name, ADDRESSES[name]) for name in names]
        self.outsiders = {name: create(name, address) for name, address in (outsiders or {}).items()}
        super().__init__(machines, ADDRESSES, balancer)

        self.vips, self.vip, self.cloud = vips, vips[0], Cloud(machines, vips, seed=0)
        self.program = layer / image.PROGRAM

    @contextmanager
    def running(self) -> Iterator[None]:
        """Runs the cloud and the catalogue's application. After a failure, prints what each node reports."""
        with self.cloud.running(self.program), backend.running():
            try:
                yield
            except RuntimeError:
                for machine in self.machines.values():
                    print(machine.inside("sh", "-c", "vipward status; vipward events | tail -n 20"))
                raise

    def boot(self, install_site: Callable[[Machine], None]) -> None:
        machines = self.machines | self.outsiders
        for name, machine in machines.items():
            if name in BALANCERS:
                install_site(machine)
            machine.power_on()
        for machine in machines.values():
            machine.wait_booted()

    def initialize(self, *further_options: str) -> Configuration:
        options = [f"--region {REGION} --endpoint-url {self.cloud.url}", *further_options]
        if "witness" in self.machines:
            options.append(f"--witness {ADDRESSES['witness']}")
        else:
            options.append(f"--arbiter s3=votes --active-active --vip secondary-ip={self.vips[1]}")
        return self.run_init(f"secondary-ip={self.vip}", *options)

    def form_cluster(self, configuration: Configuration) -> None:
        self.start(self.token(configuration, probation="2s"))
        wait(
            "a different master for each VIP",
            lambda: len(set(map(self.cloud.owner, self.vips)) - {None}) == len(self.vips),
            150,
        )
        self.require_clearance()
        self.cloud.transfers.clear()

    def require_clearance(self) -> None:
        for name in BALANCERS:
            self.machines[name].shell("vipward wait --timeout 60s")

    def require_no_move(self) -> None:
        require(not self.cloud.transfers, f"a VIP has moved: {self.cloud.transfers}")

    def require_ok(self) -> None:
        for machine in self.machines.values():
            status = json.loads(machine.inside("vipward", "status", "--json"))
            pages = [alarm for alarm in status["alarms"] if alarm["severity"] == "page"]
            require(status["verdict"]["level"] == "ok" and not pages, f"{machine.name} is not OK, or pages")


def run_cases(
    cases: list[str],
    run_case: Callable[[str, Path], None],
    description: str | None,
    seconds: int = 600,
    extend_layer: Callable[[Path], object] = lambda layer: None,
) -> int:
    """Runs the calling script again, in isolation, for each case that its command line selects, for at most `seconds`."""
    parser = argparse.ArgumentParser(description=description)
    parser.add_argument(
        "words", nargs="*", default=[""], help=f"run only the cases that contain one of these: {', '.join(cases)}"
    )
    parser.add_argument("--inside", type=Path, help=argparse.SUPPRESS)
    arguments = parser.parse_args()
    if arguments.inside:
        run_case(arguments.words[0], arguments.inside)
        return 0

    selected = [name for name in cases if any(word in name for word in arguments.words) and not is_left_to_ci(name)]
    for word in arguments.words:
        if not any(word in name for name in selected):
            parser.error(f"no case contains {word!r}")

    with tempfile.TemporaryDirectory(prefix="vipward-site-") as directory, ThreadPoolExecutor(CLUSTERS_AT_ONCE) as pool:
        layer = image.build(Path(directory), Path(os.environ.get("VIPWARD", TARGET / "debug/vipward")))
        extend_layer(layer)
        results = pool.map(lambda name: isolated("-u", sys.argv[0], name, "--inside", layer, seconds=seconds), selected)
        for name, done in zip(selected, results, strict=True):
            judged(name, f"exit code {done.returncode}\n{done.stdout}" if done.returncode else "")
    return summarize()

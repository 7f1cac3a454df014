#!/usr/bin/env python3
"""Every kind of drill, with its default durations, on both layouts that `init` writes. Requires root.

The layout `pair` is that of docs/install.md: one Elastic IP, `seamless` and an arbiter. `active-active` has two VIPs and
a witness. Each drill must pass, and must have measured exactly the groups of the node that it disturbed.
"""

import json
import shutil
import sys
from pathlib import Path
from typing import Any

sys.path.append(str(Path(__file__).resolve().parents[1]))
from cloud_site import ADDRESSES, run_cases  # noqa: E402
from harness.catalogue import backend, image, sensitive  # noqa: E402
from harness.cloud import ALLOCATION, ELASTIC_IP, REGION, Cloud  # noqa: E402
from harness.cluster import BALANCERS, InstalledCluster  # noqa: E402
from harness.commands import REPOSITORY  # noqa: E402
from harness.site import Machine, build_router  # noqa: E402
from harness.waiting import eventually, require, wait  # noqa: E402

KINDS = ["switchover", "crash", "balancer", "silence", "link", "api", "busy"]
PRIVATE_IPS = {"lb-a": "10.0.1.20", "lb-b": "10.0.1.21"}
SECONDARY_IPS = ["10.0.1.50", "10.0.1.51"]
SETTINGS = """
[drills]
ports = [80]
settle_time = "0s"

[limits]
moves_per_hour = 100
"""
# A busy test machine can delay the observer's requests, and the manual then advises to repeat the drill.
ATTEMPTS = 3
TIME_LIMIT_SECONDS = 2400


class Site(InstalledCluster[Machine]):
    def __init__(self, layout: str, layer: Path) -> None:
        build_router()
        self.is_pair = layout == "pair"
        names = BALANCERS if self.is_pair else list(ADDRESSES)
        machines = [Machine(Path("/run/machines"), it, ADDRESSES[it], image.stack(layer), in_vpc=True) for it in names]
        super().__init__(machines, ADDRESSES, "nginx")

        self.vips = [ELASTIC_IP] if self.is_pair else SECONDARY_IPS
        self.cloud = Cloud(machines, self.vips, seed=0)

    def install(self) -> None:
        for name, machine in self.machines.items():
            shutil.copy(REPOSITORY / "config/vipward-drill@.service", machine.root / "usr/lib/systemd/system")
            if name in BALANCERS:
                directives = ["listen 80;", "location / { proxy_pass http://application; }"]
                sensitive.write_nginx(machine, [backend.ADDRESS], directives)
                machine.chroot("systemctl", "enable", "nginx")
            machine.power_on()
        for machine in self.machines.values():
            machine.wait_booted()

        common = f"--region {REGION} --endpoint-url {self.cloud.url} --seamless"
        if self.is_pair:
            for name, address in PRIVATE_IPS.items():
                self.cloud.assign(self.machines[name], address)
            vip = f"elastic-ip={ALLOCATION},{','.join(PRIVATE_IPS.values())}"
            configuration = self.run_init(vip, common, f"--arbiter s3=votes --probe http://{ELASTIC_IP}/")
        else:
            second = f"--active-active --vip secondary-ip={self.vips[1]} --witness {ADDRESSES['witness']}"
            configuration = self.run_init(f"secondary-ip={self.vips[0]}", common, second)

        path = f"{configuration.directory}/vipward.toml"
        self.first.write(path, self.first.read(path) + SETTINGS)
        # A long lease tolerates a busy test machine.
        self.start(self.token(configuration, misses=10))

    def groups_of(self, machine: Machine) -> list[str]:
        status = json.loads(machine.inside("vipward", "status", "--json"))
        return sorted(group["name"] for group in status["groups"] if group["role"] == "master")

    def target(self, kind: str) -> Machine:
        """Waits until a drill may start on the master of the last VIP, and each VIP has a different master."""

        def is_permitted() -> bool:
            owners = [self.cloud.owner(vip) for vip in self.vips]
            if None in owners or len(set(owners)) < len(owners) or not self.cloud.is_settled():
                return False
            dry_run = f"vipward drill {kind} --dry-run >/run/dry-run 2>&1; echo $?"
            return self.machines[str(owners[-1])].inside("sh", "-c", dry_run).strip() == "0"

        if not eventually(is_permitted, 300):
            outputs = [
                machine.inside("sh", "-c", "vipward status; cat /run/dry-run") for machine in self.machines.values()
            ]
            raise RuntimeError(f"no {kind} drill is permitted:\n" + "\n".join(outputs))
        return self.machines[str(self.cloud.owner(self.vips[-1]))]

    def drill(self, kind: str) -> Any:
        machine = self.target(kind)
        led = self.groups_of(machine)

        machine.shell(
            f"rm -f /run/ended; systemd-run -q sh -c 'vipward drill {kind} --json >/run/report; touch /run/ended'"
        )
        wait(f"the end of the {kind} drill", lambda: machine.inside("sh", "-c", "ls /run/ended 2>/dev/null"), 900)
        report = json.loads(machine.shell("cat /run/report"))

        print(f"{kind} on {machine.name}: {report['verdict']} {report['reasons']} {report['group_outages']}")
        measured = [outage["group"] for outage in report["group_outages"] if outage["measured"]]
        require(len(led) == 1 and measured == led, f"the drill measured {measured}, not {led}: {report}")
        return report


def run_case(layout: str, layer: Path) -> None:
    site = Site(layout, layer)
    with site.cloud.running(layer / image.PROGRAM), backend.running():
        site.install()
        for kind in KINDS:
            reports = (site.drill(kind) for _ in range(ATTEMPTS))
            report = next((it for it in reports if it["codes"] != ["observer-busy"]), None)
            require(report and report["verdict"] == "passed", f"the {kind} drill did not pass: {report}")


if __name__ == "__main__":
    sys.exit(run_cases(["pair", "active-active"], run_case, __doc__, TIME_LIMIT_SECONDS))

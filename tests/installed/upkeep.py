#!/usr/bin/env python3
"""Takes an installed cluster with `seamless` through a year's upkeep, under systemd and traffic, with the manual's recipes.

Requires package/build and the prerequisites of package/test. The last line is "N passed, N failed, 0 skipped".
"""

import argparse
import sys
import tempfile
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1]))
import chores  # noqa: E402
from harness.catalogue.image import PROGRAM  # noqa: E402
from harness.client import Client  # noqa: E402
from harness.cloud import ALLOCATION, ELASTIC_IP, REGION, Cloud  # noqa: E402
from harness.runner import isolated, judged, summarize  # noqa: E402
from harness.site import CLIENT, build_router  # noqa: E402
from harness.waiting import require, wait  # noqa: E402
from procedures.manual import CONFIG, REQUEST_INTERVAL, boot, create  # noqa: E402
from updates import build_image  # noqa: E402

VARIANTS = ["standby-first", "master-first", "standby-first+pull", "master-first+pull"]
# lb-a has its address in docs/certificates.md.
ADDRESSES = {"lb-a": "10.0.1.10", "lb-b": "10.0.1.11", "witness": "10.0.1.12"}
PRIVATE_IPS = ["10.0.1.20", "10.0.1.21"]
# A short probation saves time, and a long lease tolerates a busy test machine.
TIMING = '\n[timing]\nprobation = "3s"\nmisses = 10\n'
CONCURRENT_VARIANTS = 2
# The serving nginx reloads or restarts more often than this, and can cut an accepted connection each time.
MAX_CUT = 6


def install(nodes: chores.Nodes, cloud: Cloud, *, pulls: bool) -> None:
    boot(*nodes.machines)
    for machine, address in zip(nodes.balancers, PRIVATE_IPS):
        cloud.assign(machine, address)

    first, second = nodes.balancers
    first.shell(
        f"vipward init --nodes {first.instance},{second.instance} --witness {nodes.witness.instance} --region {REGION} "
        f"--vip elastic-ip={ALLOCATION},{','.join(PRIVATE_IPS)} --seamless --probe http://{ELASTIC_IP}/"
    )
    first.write(CONFIG, first.read(CONFIG) + TIMING + '\n[site]\nignore = ["pool:certbot"]\n')
    if pulls:
        keys = chores.blocks("consistency.md", "Automatic repair", "toml")[0]
        first.shell(f"sed -i '/^applied/r /dev/stdin' {CONFIG}; grep -q ^repair {CONFIG}", keys)

    token = first.shell("vipward init --print-token")
    for machine in nodes.machines:
        machine.shell("vipward init --join --start", token)
    nodes.settle()


def require_no_quarantine_or_page(nodes: chores.Nodes) -> None:
    for machine in nodes.machines:
        harmful = [
            event
            for event in chores.events(machine, nodes.installed)
            if event.get("to") == "quarantined" or (event["event"] == "alarm-raised" and event["severity"] == "page")
        ]
        require(not harmful, f"{machine.name} has paged or was quarantined: {harmful}")


def judge(chore: Callable[[chores.Nodes], None], nodes: chores.Nodes, client: Client) -> None:
    """Performs a chore, and requires that neither it nor an earlier one has done any harm."""
    started = time.monotonic()
    chore(nodes)
    require_no_quarantine_or_page(nodes)

    nodes.settle()
    wait("steady service", lambda: client.steady_server(1))

    for machine in nodes.balancers:
        for proof in nodes.proofs.values():
            require(machine.attempt(proof).returncode == 0, f"{machine.name} has lost a change: `{proof}` fails")
    print(f"== {chore.__name__}: from {started:.0f} s to {time.monotonic():.0f} s")


def run_variant(variant: str, image: str) -> None:
    build_router()
    machines = [create(name, address, image, in_vpc=True) for name, address in ADDRESSES.items()]
    nodes = chores.Nodes(machines, is_master_first=variant.startswith("master"))
    cloud = Cloud(machines, [ELASTIC_IP], seed=1)

    with cloud.running(nodes.witness.root / PROGRAM), chores.certificate_authority(nodes, image):
        install(nodes, cloud, pulls=variant.endswith("pull"))
        client = Client(CLIENT, ELASTIC_IP, REQUEST_INTERVAL)
        try:
            wait("steady service", lambda: client.steady_server(2))
            started, nodes.installed = time.monotonic(), time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
            for chore in chores.YEAR:
                judge(chore, nodes, client)
            require_no_quarantine_or_page(nodes)
        except RuntimeError:
            for machine in machines:
                print(machine.attempt("vipward events | tail -n 40; vipward status").stdout)
            raise
        finally:
            client.stop()

    samples = client.samples(started)
    failed = [sample for sample in samples if not sample.server]
    lost = [sample for sample in failed if not sample.is_cut]
    require(not lost, f"{len(lost)} connections were refused or not answered: {lost[:5]}")
    require(len(failed) <= MAX_CUT, f"{len(failed)} established connections were cut: {failed[:10]}")
    print(*failed, sep="\n")
    print(f"{len(samples)} connections in {time.monotonic() - started:.0f} s: none refused, {len(failed)} cut")


def report(image: str, variant: str, *, verbose: bool) -> None:
    done = isolated("-u", __file__, variant, "--inside", image, seconds=900)
    judged(f"a year's upkeep, {variant}", f"exit code {done.returncode}\n{done.stdout}" if done.returncode else "")
    if not done.returncode:
        print(done.stdout if verbose else f"      {done.stdout.splitlines()[-1]}", flush=True)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("variant", nargs="?", choices=VARIANTS, help="run only this variant")
    parser.add_argument("--verbose", action="store_true", help="also print the commands of a variant that passes")
    parser.add_argument("--inside", help=argparse.SUPPRESS)
    arguments = parser.parse_args()
    if arguments.inside:
        run_variant(arguments.variant, arguments.inside)
        return 0

    selected = [arguments.variant] if arguments.variant else VARIANTS
    with tempfile.TemporaryDirectory(prefix="vipward-upkeep-") as directory:
        image = build_image(Path(directory))
        with ThreadPoolExecutor(CONCURRENT_VARIANTS) as pool:
            list(pool.map(partial(report, image, verbose=arguments.verbose), selected))
    return summarize()


if __name__ == "__main__":
    sys.exit(main())

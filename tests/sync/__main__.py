"""Tests `vipward sync` with real load balancers, under systemd and traffic. Requires root."""

import argparse
import os
import sys
import tempfile
from pathlib import Path

sys.path[0] = str(Path(__file__).resolve().parents[1])
from harness.catalogue import image  # noqa: E402
from harness.commands import TARGET  # noqa: E402
from harness.runner import isolated, judged, summarize  # noqa: E402
from sync.cases import CASES  # noqa: E402
from sync.cluster import Cluster  # noqa: E402


def run_cases(balancer: str, layer: Path, first: int | None, *, verbose: bool) -> int:
    """Each case continues from the state that the previous one has left, so the first failure ends the run."""
    with Cluster(balancer, layer, verbose=verbose).running() as cluster:
        for case in CASES[balancer][:first]:
            name = f"{balancer}: {case.__name__.replace('_', ' ')}"
            try:
                case(cluster)
            except RuntimeError as error:
                judged(name, f"{error}\n{cluster.standby.inside('vipward', 'status')}")
                break
            judged(name)

    return summarize()


def main() -> int:
    parser = argparse.ArgumentParser(prog="python3 tests/sync", description=__doc__)
    parser.add_argument("balancer", nargs="?", choices=list(CASES), help="run only the cases for this load balancer")
    parser.add_argument("--first", type=int, metavar="N", help="run only the first N cases")
    parser.add_argument("--verbose", action="store_true", help="print the output of the tested commands")
    parser.add_argument("--inside", type=Path, help=argparse.SUPPRESS)
    arguments = parser.parse_args()
    if arguments.inside:
        return run_cases(arguments.balancer, arguments.inside, arguments.first, verbose=arguments.verbose)

    options = ["--verbose"] * arguments.verbose + [f"--first={arguments.first}"] * bool(arguments.first)
    has_failed = False
    with tempfile.TemporaryDirectory(prefix="vipward-sync-") as directory:
        layer = image.build(Path(directory), Path(os.environ.get("VIPWARD", TARGET / "debug/vipward")))
        for balancer in [arguments.balancer] if arguments.balancer else CASES:
            done = isolated(__file__, balancer, "--inside", layer, *options)
            print(done.stdout, end="", flush=True)
            has_failed |= done.returncode != 0

    return int(has_failed)


if __name__ == "__main__":
    sys.exit(main())

"""Runs the cases on one cluster. `run` provides the namespaces, and the current directory receives the logs."""

import argparse
import platform
import sys
import traceback
from pathlib import Path

from harness.commands import run
from harness.runner import is_left_to_ci, judged, summarize
from harness.waiting import require

from .cases import CASES
from .cluster import Cluster

# All intervals are this much longer on an emulated CPU.
GUEST_SLOWDOWN = 2


def main() -> int:
    parser = argparse.ArgumentParser()
    parser.add_argument("--emulated", action="store_true", help="allow for a slow CPU")
    parser.add_argument("--oldest", action="store_true", help="require Linux 6.1 and nft 0.9.8")
    parser.add_argument("program", type=Path)
    parser.add_argument("words", nargs="*")
    options = parser.parse_args()

    cases = [case for case in CASES if any(word in case.__name__ for word in options.words or [""])]
    cases = [case for case in cases if not is_left_to_ci(case.__name__)]
    for word in options.words:
        require(any(word in case.__name__ for case in cases), f"no case matches {word!r}")

    versions = f"Linux {platform.release()}, {run('nft', '--version').strip()}"
    print(versions, flush=True)
    require(
        not options.oldest or ("Linux 6.1." in versions and "v0.9.8" in versions),
        "the guest has different versions; run this on Debian 12",
    )

    cluster = Cluster(options.program, GUEST_SLOWDOWN if options.emulated else 1)
    for case in cases:
        name = case.__name__.replace("_", " ")
        try:
            case(cluster, *cluster.settled())
        except (RuntimeError, OSError):
            judged(
                name,
                traceback.format_exc() + "".join(node.command("status", check=False) for node in cluster.balancers),
            )
            break  # The remaining cases would start from an unknown state.
        judged(name)

    return summarize()


sys.exit(main())

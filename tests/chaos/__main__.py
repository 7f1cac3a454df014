"""Runs real clusters through random overlapping faults and procedures, and judges them from outside. Requires root."""

import argparse
import json
import os
import sys
import tempfile
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import asdict, replace
from functools import partial
from pathlib import Path

sys.path[0] = str(Path(__file__).resolve().parents[1])
from chaos import differential, trial  # noqa: E402
from chaos.campaign import FINDINGS, Campaign  # noqa: E402
from chaos.plan import draw  # noqa: E402
from chaos.properties import NAMES  # noqa: E402
from chaos.sabotage import SABOTAGES  # noqa: E402
from harness.catalogue import image  # noqa: E402
from harness.commands import TARGET  # noqa: E402
from harness.runner import summarize  # noqa: E402

# Booting takes most of a trial's CPU time, so the first trials start this far apart.
STAGGER_SECONDS = 4


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="tests/chaos/run", description=__doc__)
    parser.add_argument("seeds", nargs="*", type=int, metavar="SEED", help="run these seeds")
    parser.add_argument(
        "--count", type=int, default=10, help="without SEED, the number of consecutive seeds (default: 10)"
    )
    parser.add_argument("--first", type=int, default=0, help="the first of those seeds (default: 0)")
    parser.add_argument(
        "--at-once",
        type=int,
        default=2 * (os.cpu_count() or 1),
        help="the number of clusters at a time (default: 2 per CPU); durations are judged only in a single one",
    )
    parser.add_argument("--steps", help="run only these steps, such as 0,2")
    parser.add_argument(
        "--reduce", action="store_true", help="after a failure, find the fewest steps that violate the same property"
    )
    parser.add_argument(
        "--require",
        action="append",
        default=[],
        choices=NAMES,
        metavar="PROPERTY",
        help="fail unless a passing seed exercises this property",
    )
    parser.add_argument(
        "--sabotage",
        nargs="*",
        choices=list(SABOTAGES),
        help="test the judge with these sabotaged clusters, or with all, one at a time",
    )
    parser.add_argument(
        "--differential",
        action="store_true",
        help="compare clusters with and without seamless; a SEED is then the number of a case",
    )
    parser.add_argument("--prepare", action="store_true", help="only create the machines' image")
    parser.add_argument(
        "--program",
        type=Path,
        default=os.environ.get("VIPWARD", TARGET / "debug/vipward"),
        help="the binary (default: $VIPWARD, or the dev build)",
    )
    parser.add_argument("--logs", type=Path, default=TARGET / "test-logs/chaos", help="where the logs are kept")
    parser.add_argument("--inside", type=Path, help=argparse.SUPPRESS)
    parser.add_argument("--shared", action="store_true", help=argparse.SUPPRESS)
    parser.add_argument("--without-seamless", action="store_true", help=argparse.SUPPRESS)
    return parser.parse_args()


def run_trial(arguments: argparse.Namespace) -> None:
    """Runs inside the namespaces that the campaign has created."""
    (seed,) = arguments.seeds
    plan = (
        differential.plan_of(seed, seamless=not arguments.without_seamless)
        if arguments.differential
        else draw(seed, arguments.steps)
    )

    sabotage = SABOTAGES[arguments.sabotage[0]] if arguments.sabotage else None
    findings = trial.run(replace(plan, is_shared=arguments.shared), arguments.inside, arguments.logs, sabotage)
    (arguments.logs / FINDINGS).write_text(json.dumps([asdict(finding) for finding in findings]))


def select_jobs(arguments: argparse.Namespace, campaign: Campaign) -> list[Callable[[], None]]:
    if arguments.sabotage is not None:
        return [partial(campaign.run_sabotage, name, arguments.first) for name in arguments.sabotage or SABOTAGES]

    if arguments.differential:
        numbers = arguments.seeds or range(arguments.first, arguments.first + len(differential.CASES))
        return [partial(campaign.run_differential, number) for number in numbers]

    seeds = arguments.seeds or range(arguments.first, arguments.first + arguments.count)
    return [partial(campaign.run_seed, seed, arguments.steps, reduce=arguments.reduce) for seed in seeds]


def run_jobs(jobs: list[Callable[[], None]], at_once: int) -> None:
    pool, futures = ThreadPoolExecutor(at_once), []
    try:
        for index, job in enumerate(jobs):
            time.sleep(STAGGER_SECONDS if 0 < index < at_once else 0)
            futures.append(pool.submit(job))
        for future in futures:
            future.result()
    finally:
        pool.shutdown(cancel_futures=True)


def main() -> int:
    arguments = parse_arguments()
    if arguments.prepare:
        image.prepare_packages()
        return 0
    if arguments.inside:
        run_trial(arguments)
        return 0

    at_once = 1 if arguments.sabotage is not None or len(arguments.seeds) == 1 else arguments.at_once
    with tempfile.TemporaryDirectory(prefix="vipward-chaos-") as directory:
        layer = image.build(Path(directory), arguments.program)
        campaign = Campaign(layer, arguments.logs.resolve(), is_shared=at_once > 1)
        run_jobs(select_jobs(arguments, campaign), at_once)

    for name in arguments.require:
        campaign.require_judged(name)
    campaign.print_shares()
    return summarize()


if __name__ == "__main__":
    sys.exit(main())

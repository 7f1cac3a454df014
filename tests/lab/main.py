"""Runs the scenarios, inside the namespaces that `tests/lab/run` has made.

    main.py [NUMBER|WORD...] [--repeat N] [--alone only|skip] [--mutation WORD=NAME]... [--directory DIRECTORY] [--worker N]
"""
import argparse
import re
import shutil
import subprocess
import sys
import time
import traceback
import zlib
from pathlib import Path

from helper import HelperDied
from host import CLEAN
from judge import judge
from lab import Lab
from retries import Failure, run_with_retries
from scenarios import all_scenarios
from stalls import StallMonitor
from waiting import Unmet
from world import REPOSITORY, World

LAB_FAILED = (OSError, KeyError, IndexError, ValueError, TypeError, AttributeError, subprocess.SubprocessError, HelperDied, RuntimeError)
NO_CLUSTER = "no cluster"


def chosen(scenarios, words):
    """Those whose number is one of the words or whose title contains one."""
    fits = lambda s: not words or any(word == str(s.number) or (not word.isdigit() and word in s.title) for word in words)  # noqa: E731
    return [scenario for scenario in scenarios if fits(scenario)]


def fresh(directory):
    """Kept after the run, so that a failure can be looked into."""
    shutil.rmtree(directory, ignore_errors=True)
    directory.mkdir(parents=True)
    return directory


def attempt(action):
    """What it made, or why it failed."""
    try:
        return action(), None
    except Unmet as unmet:
        return None, str(unmet)
    except LAB_FAILED as error:
        traceback.print_exc(file=sys.stdout)
        return None, repr(error)


def run(world, scenario, directory, is_shared):
    """One scenario from its clean cluster to the judge's verdict: its account, and every reason why it failed."""
    lab, failure = attempt(lambda: Lab(world, scenario, directory, is_shared))
    if failure:
        return "", [Failure(f"{NO_CLUSTER}: {failure}")]
    account, failure = attempt(lambda: scenario.action(lab))
    if not failure and scenario.settings.judged:
        _, failure = attempt(lab.settle)
    told, unfinished = attempt(lab.end)
    failures = [Failure(reason) for reason in (failure, unfinished) if reason]
    failures += [Failure(f"the gateway: {trouble}") for trouble in (told or {}).get("troubles", [])]
    if scenario.settings.judged and not unfinished:
        findings, broken = attempt(lambda: judge(directory))
        failures += [Failure(f"the judge: {finding}", finding.timeouts) for finding in findings or []]
        failures += [Failure(f"the judge: {broken}")] if broken else []
    failures += lab.timing_failures
    own = (told or {}).get("own_ms", {}).get("median")
    shown = account if isinstance(account, str) else ""
    return " ".join(filter(None, (shown, own and f"[gateway {own} ms]"))), failures


def folder(scenario):
    words = re.sub(r"[^a-z0-9]+", "-", scenario.title.lower()).strip("-")[:50].strip("-")
    number = f"{scenario.number:02}" if isinstance(scenario.number, int) else scenario.number
    return f"{number}-{words}"


def parse_arguments():
    parser = argparse.ArgumentParser(prog="tests/lab/run")
    parser.add_argument("words", nargs="*")
    parser.add_argument("--repeat", type=int, default=1)
    parser.add_argument("--alone", choices=("only", "skip"), help="selects or omits the scenarios that must run alone")
    parser.add_argument("--mutation", action="append", metavar="WORD=NAME", help="requires that a scenario fails with this mutation")
    parser.add_argument("--directory", type=Path, default=REPOSITORY / "target/test-logs/lab")
    parser.add_argument("--worker", type=int, help="shares the directory, and thereby the work, with other labs; no duration is judged")
    return parser.parse_args()


def jobs_of(arguments):
    """Each job is the name of its records, a function that reports its verdict, and that function's last argument."""
    if arguments.mutation:
        return [(pair.replace("=", "-"), report_mutation, pair) for pair in arguments.mutation]
    scenarios = all_scenarios()
    wanted = [s for s in chosen(scenarios, arguments.words) if arguments.alone != ("skip" if s.alone else "only")]
    unmatched = [word for word in arguments.words if not chosen(scenarios, [word])]
    if unmatched or not wanted:
        sys.exit(f"no scenario matches {unmatched or arguments.words}; there are:\n" + "\n".join(f"  {scenario.number} {scenario.title}" for scenario in scenarios))
    if arguments.worker:
        # A fixed shuffle keeps similar loads apart. The short, numbered scenarios are last, so that all labs finish together.
        wanted.sort(key=lambda s: (isinstance(s.number, int), zlib.crc32(s.title.encode())))
    return [(folder(s) + (f"-{turn + 1}" if turn else ""), report, s) for turn in range(arguments.repeat) for s in wanted]


def claim(directory):
    """Creates a job's directory. Returns False if a different lab already has the job."""
    try:
        directory.mkdir()
    except FileExistsError:
        return False
    return True


def main():
    arguments = parse_arguments()
    jobs = jobs_of(arguments)
    root = arguments.directory if arguments.worker else fresh(arguments.directory)
    began = time.monotonic()
    world, failure = attempt(lambda: World(fresh(root / f"world-{arguments.worker or 1}")))
    if failure:
        print(f"   FAILED: the lab comes up: {failure}\n0 passed, 1 failed, 0 skipped")
        return 1
    print(f"   the lab is up ({time.monotonic() - began:.1f} s)")
    stalls = None if arguments.worker else StallMonitor(is_precise=True)
    verdicts = [action(world, stalls, subject, root / name) for name, action, subject in jobs if claim(root / name)]
    if stalls:
        stalls.close()
    world.end()
    passed, failed = verdicts.count(True), verdicts.count(False)
    if failed:
        print(f"   records, logs, journals and configurations: {root}")
    print(f"{passed} passed, {failed} failed, 0 skipped")
    return 1 if failed else 0


def report(world, stalls, scenario, directory):
    """Runs it and prints its verdict. A shared run has no monitor for `stalls`, and is never retried."""
    began, accounts = time.monotonic(), []

    def once(retry):
        account, failures = run(world, scenario, fresh(directory.with_name(f"{directory.name}-r{retry}")) if retry else directory, not stalls)
        accounts.append(account)
        return failures

    title = f"{scenario.number} {scenario.title}"
    failures = run_with_retries(title, once, stalls.take) if stalls else once(0)
    title += f" ({time.monotonic() - began:.1f} s)"
    if not failures:
        print(f"   ok: {title}{': ' + accounts[-1] if accounts[-1] else ''}")
    for failure in failures:
        print(f"   FAILED: {title}: {failure.message}")
    return not failures


def report_mutation(world, stalls, pair, directory):
    """Runs the scenarios of WORD=NAME with that mutation until one detects it. Timing failures do not count."""
    word, CLEAN["VIPWARD_MUTATION"] = pair.split("=")
    for scenario in chosen(all_scenarios(), [word]):
        _, failures = run(world, scenario, fresh(directory.with_name(f"{directory.name}-{folder(scenario)}")), not stalls)
        if found := [f.message for f in failures if not f.intervals and not f.message.startswith(NO_CLUSTER)]:
            print(f"   caught: {pair}: {found[0].splitlines()[0][:160]}")
            return True
    print(f"   FAILED: {pair} was not caught")
    return False


if __name__ == "__main__":
    sys.exit(main())

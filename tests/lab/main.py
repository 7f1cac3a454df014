"""Runs the scenarios, inside the namespaces that `tests/lab/run` has made.

    main.py [NUMBER|WORD...] [--repeat N] [--share I/N]
"""
import argparse
import os
import re
import shutil
import subprocess
import sys
import time
import traceback

from helper import HelperDied
from lab import Lab
from processor import prefer
from scenarios import all_scenarios
from stalls import StallMonitor
from waiting import Unmet
from world import REPOSITORY, World

try:
    from judge import judge
except ImportError:
    judge = None

LAB_FAILED = (OSError, KeyError, IndexError, ValueError, TypeError, AttributeError, subprocess.SubprocessError, HelperDied, RuntimeError)
# A stall of the test machine makes leases expire and clients wait. A scenario that fails during a stall of at least
# this length, or of one heartbeat interval, is repeated. Safety violations always count.
STALL_MS = 50
MAX_REPEATS = 2
LIVENESS_FINDINGS = ("the judge: I3", "the judge: I6")


def chosen(scenarios, words):
    """Those whose number is one of the words or whose title contains one."""
    fits = lambda s: not words or any(word == str(s.number) or (not word.isdigit() and word in s.title) for word in words)  # noqa: E731
    return [scenario for scenario in scenarios if fits(scenario)]


def share(text):
    """Which of how many, from "1/2"."""
    which, shares = map(int, text.split("/"))
    if not 1 <= which <= shares:
        raise ValueError(text)
    return which, shares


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


def run(world, scenario, directory):
    """One scenario from its clean cluster to the judge's verdict: its account, and every reason why it failed."""
    lab, failure = attempt(lambda: Lab(world, scenario, directory))
    if failure:
        return "", [f"no cluster: {failure}"]
    account, failure = attempt(lambda: scenario.action(lab))
    if not failure and scenario.settings.judged:
        _, failure = attempt(lab.settle)
    told, unfinished = attempt(lab.end)
    failures = [reason for reason in (failure, unfinished) if reason]
    failures += [f"the gateway: {trouble}" for trouble in (told or {}).get("troubles", [])]
    if judge and scenario.settings.judged and not unfinished:
        findings, broken = attempt(lambda: judge(directory))
        failures += [f"the judge: {finding}" for finding in findings or []] + ([f"the judge: {broken}"] if broken else [])
    own = (told or {}).get("own_ms", {}).get("median")
    shown = account if isinstance(account, str) else ""
    return " ".join(filter(None, (shown, own and f"[gateway {own} ms]"))), failures


def folder(scenario):
    words = re.sub(r"[^a-z0-9]+", "-", scenario.title.lower()).strip("-")[:50].strip("-")
    number = f"{scenario.number:02}" if isinstance(scenario.number, int) else scenario.number
    return f"{number}-{words}"


def main():
    parser = argparse.ArgumentParser(prog="tests/lab/run")
    parser.add_argument("words", nargs="*")
    parser.add_argument("--repeat", type=int, default=1)
    parser.add_argument("--share", type=share, default=(1, 1), metavar="I/N", help="only the I-th of N shares")
    parser.add_argument("--directory", default=REPOSITORY / "target/test-logs/lab")
    arguments = parser.parse_args()
    scenarios = all_scenarios()
    which, shares = arguments.share
    wanted = chosen(scenarios, arguments.words)[which - 1 :: shares]
    if not wanted:
        sys.exit("no scenario is called so; there are:\n" + "\n".join(f"  {scenario.number} {scenario.title}" for scenario in scenarios))
    prefer(os.getpid())
    root = fresh(REPOSITORY.__class__(arguments.directory))
    began = time.monotonic()
    world, failure = attempt(lambda: World(root))
    if failure:
        print(f"   FAILED: the lab comes up: {failure}\n0 passed, 1 failed, {len(wanted)} skipped")
        return 1
    print(f"   the lab is up ({time.monotonic() - began:.1f} s){'' if judge else '; there is no judge'}")
    verdicts, stalls = [], StallMonitor()
    for turn in range(arguments.repeat):
        for scenario in wanted:
            verdicts.append(report(world, stalls, scenario, root / (folder(scenario) + (f"-{turn + 1}" if turn else ""))))
    stalls.close()
    world.end()
    passed, failed = verdicts.count(True), verdicts.count(False)
    if failed:
        print(f"   records, logs, journals and configurations: {root}")
    print(f"{passed} passed, {failed} failed, 0 skipped")
    return 1 if failed else 0


def violates_safety(failures):
    return any(failure.startswith("the judge") and not failure.startswith(LIVENESS_FINDINGS) for failure in failures)


def report(world, stalls, scenario, directory):
    """Runs it and prints its verdict."""
    for repeat in range(MAX_REPEATS + 1):
        records = directory.with_name(f"{directory.name}-r{repeat}") if repeat else directory
        records.mkdir()
        began = time.monotonic()
        stalls.take_longest_ms()
        account, failures = run(world, scenario, records)
        title = f"{scenario.number} {scenario.title} ({time.monotonic() - began:.1f} s)"
        stall_ms = stalls.take_longest_ms()
        stalled = stall_ms >= min(STALL_MS, scenario.settings.heartbeat_ms)
        if not failures or not stalled or violates_safety(failures) or repeat == MAX_REPEATS:
            break
        print(f"   repeated: {title}: the machine stalled for {stall_ms} ms: {failures[0]}")
    if not failures:
        print(f"   ok: {title}{': ' + account if account else ''}")
    for failure in failures:
        print(f"   FAILED: {title}: {failure}")
    return not failures


if __name__ == "__main__":
    sys.exit(main())

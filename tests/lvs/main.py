"""Runs the tests, inside the guest that `tests/lvs/run` has started.

    main.py [--except] [WORD...]
    main.py nftables [--except] [WORD...]
    main.py table|load|check-load
"""
import sys
import time
import traceback
from pathlib import Path

import cascade
import check_load
import checker
import cleanup
import deployment
import differential
import failover
import full_nat
import load
import managed
import network
import real_servers
import recipes
import returning
import suspension
import synchronization
import table
import upgrade
import waiting
from cluster import TIMING, fresh
from waiting import Unmet

MODULES = ("ip_vs", "ip_vs_rr", "ip_vs_mh", "ip_vs_wlc", "ip_vs_wrr", "veth", "bridge", "ipip", "vxlan")
TESTS = {**failover.TESTS, **returning.TESTS, **checker.TESTS, **cascade.TESTS, **cleanup.TESTS, **differential.TESTS, **managed.TESTS, **recipes.TESTS}
TESTS |= deployment.TESTS | real_servers.TESTS | suspension.TESTS | synchronization.TESTS
LAST_EVENTS = 8
COMMANDS = {"table": table.show, "load": load.show, "check-load": check_load.show}


def attempt(title, test, directory):
    """Runs it and prints its verdict."""
    began, failure, account = time.monotonic(), None, ""
    try:
        account = test(directory)
    except Unmet as unmet:
        failure = str(unmet)
    except Exception as error:  # noqa: BLE001  The other tests are to run all the same.
        traceback.print_exc(file=sys.stdout)
        failure = repr(error)
    seconds = f"({time.monotonic() - began:.1f} s)"
    print(f"   FAILED: {title} {seconds}: {failure}" if failure else f"   ok: {title} {seconds}: {account}")
    if failure:
        print_last_events(directory)
    return not failure


def print_last_events(directory):
    """Prints how each daemon's log ends, because CI keeps only the output of a run."""
    for log in sorted(directory.glob("*/log")):
        for line in log.read_text(encoding="utf-8", errors="replace").splitlines()[-LAST_EVENTS:]:
            print(f"      {log.parent.name}: {line.replace('INFO vipward::journal: ', '')[:240]}")


def directory(name):
    return fresh(Path.cwd() / name)


def main():
    words = sys.argv[1:]
    network.run("modprobe", "-a", *MODULES)
    if words and words[0] in COMMANDS:
        return COMMANDS[words[0]](directory)
    TIMING["misses"] = 5  # All machines share one CPU, which a booting machine can occupy for half a second.
    tests = TESTS
    if words[:1] == ["nftables"]:
        tests, words = full_nat.TESTS | recipes.NFTABLES_TESTS | suspension.NFTABLES_TESTS | upgrade.TESTS, words[1:]
        TIMING["heartbeat_interval"] = "1s"  # The emulated CPU is ten times slower.
        waiting.POLL_SECONDS = 0.5
    omits = words[:1] == ["--except"]
    words = words[omits:]
    wanted = {title: test for title, test in tests.items() if not words or any(word in title for word in words) != omits}
    if unmatched := [word for word in words if not any(word in title for title in tests)]:
        sys.exit(f"no test matches {unmatched}; there are:\n" + "\n".join(f"  {title}" for title in tests))
    verdicts = [attempt(title, test, directory(f"{number + 1}")) for number, (title, test) in enumerate(wanted.items())]
    failed = verdicts.count(False)
    if failed:
        print(f"   logs, journals and configurations: {Path.cwd()}")
    print(f"{verdicts.count(True)} passed, {failed} failed, 0 skipped")
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())

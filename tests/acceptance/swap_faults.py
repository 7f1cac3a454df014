"""The swap and its undoing, with a fault at each of their calls in turn."""

import os
import re
import signal
import threading

from account import VIP, existing_account
from aws_script import NODES, SECONDARY, is_serving, require_swapped, serving_site, write_script
from gateway import error
from waiting import demand, wait_until

# The changes, in order: the action, whether it concerns the VIP, and the private address.
SWAP = [
    ("AssociateAddress", False, "10.0.1.20"),
    ("DisassociateAddress", False, None),
    ("AssociateAddress", True, "10.0.1.20"),
    ("AssociateAddress", False, "10.0.1.10"),
]
UNDO = [("DisassociateAddress", False, None), ("AssociateAddress", True, "10.0.1.10")]
# A script must complete its work despite these.
TRANSIENT = ["ignored once", "delayed", "throttled once"]
CHANGE_FAULTS = [*TRANSIENT, "ignored until the end", "throttled", "Ctrl-C"]
READ_FAULTS = ["stale", "throttled", "Ctrl-C"]
DELAY_SECONDS = 3


class Fault:
    """Affects one change, or the reads of Elastic IPs that follow it."""

    def __init__(self, account, kind, change, affects_reads):
        self.account, self.kind, self.change, self.affects_reads = account, kind, change, affects_reads
        self.count, self.has_seen_change, self.last_read = 0, False, None
        self.withheld, self.timers = [], []

    def __call__(self, query, perform):
        action = query.get("Action", "")
        is_vip = query.get("AllocationId") == self.account.allocation
        is_the_change = (action, is_vip, query.get("PrivateIpAddress")) == self.change
        self.has_seen_change |= is_the_change

        is_read = action == "DescribeAddresses"
        is_affected = is_read and self.has_seen_change if self.affects_reads else is_the_change
        if not is_affected:
            response = perform()
            self.last_read = response if is_read else self.last_read
            return response

        self.count += 1
        if self.count > 1 and self.kind.endswith(("once", "Ctrl-C")):
            return perform()
        if self.kind == "Ctrl-C":
            os.killpg(self.account.script.pid, signal.SIGINT)
            return perform()
        if self.kind.startswith("throttled"):
            return error(503, "RequestLimitExceeded", "Request limit exceeded.")
        if self.kind == "stale":
            return self.last_read
        if self.kind == "delayed":
            self.timers.append(threading.Timer(DELAY_SECONDS, perform))
            self.timers[-1].start()
        elif self.kind == "ignored until the end":
            self.withheld = [perform]
        return 200, [], f"<{action}Response><return>true</return></{action}Response>".encode()


def is_intact(account):
    """By EC2's state: the VIP leads to lb-a, and lb-a has a way out."""
    public = account.public_ips()
    return "10.0.1.10" in public and VIP in (public["10.0.1.10"], public.get("10.0.1.20"))


def require_service(account, output, case):
    if not is_intact(account):
        commands = re.findall(r"restore it with:\n((?:  aws .*\n)+)", output)
        demand(account.script.returncode and commands, f"{case}: the site is down without a remedy:\n{output}")
        account.run_commands(commands[-1])
        demand(is_intact(account), f"{case}: the commands have left {account.public_ips()}:\n{output}")
    wait_until(f"{case}: the site serves", is_serving)


def run_case(account, script, fault, is_undo):
    case = f"{fault.kind}, {'reads after' if fault.affects_reads else 'at'} {fault.change}"
    account.lab.gateway.intercept = fault
    try:
        output = account.run_script(script, "--yes", *["--undo"] * is_undo, code=None, is_fast=True)[0]
    finally:
        account.lab.gateway.intercept = None
    for timer in fault.timers:
        timer.join()
    demand(fault.count, f"{case}: the script has not made that call:\n{output}")

    has_succeeded = account.script.returncode == 0
    demand(has_succeeded == ("needs no daemon" in output or "AWS is prepared" in output), f"{case}:\n{output}")
    # The script does not repeat the rehearsal's association after EC2 has accepted it.
    must_succeed = fault.kind in TRANSIENT and (fault.kind, fault.change) != ("ignored once", SWAP[0])
    demand(has_succeeded == must_succeed or fault.kind == "stale", f"{case}: a wrong exit code:\n{output}")
    if has_succeeded and is_undo:
        demand(account.public_ips()["10.0.1.10"] == VIP, f"{case}: {account.public_ips()}")
    elif has_succeeded:
        require_swapped(account)
    if not is_intact(account) and fault.kind != "stale":
        demand("CUT OFF" in output, f"{case}: the script does not name what is cut off:\n{output}")

    require_service(account, output, case)
    for perform in fault.withheld:
        perform()
        require_service(account, output, f"{case}, and then carried out")


def run_cases(lab, changes, is_undo=False):
    with existing_account(lab) as account, serving_site(account):
        script = write_script(account, f"{NODES} --arbiter s3=votes --vip {account.allocation},{SECONDARY}")
        _, made = account.run_script(script, "--yes", is_fast=True)
        demand(made[-len(SWAP) :] == [change[0] for change in SWAP], f"the swap has different calls: {made}")
        own = account.allocation_of(require_swapped(account))

        faults = [(kind, False) for kind in CHANGE_FAULTS] + [(kind, True) for kind in READ_FAULTS]
        for change in changes:
            for kind, affects_reads in faults:
                account.disassociate(own)
                account.associate(account.allocation, "lb-a", "10.0.1.20" if is_undo else "")
                if is_undo:
                    account.associate(own, "lb-a")
                account.wait_for_network()
                run_case(account, script, Fault(account, kind, change, affects_reads), is_undo)


def the_rehearsal_survives_a_fault_at_each_call(lab):
    run_cases(lab, SWAP[:2])


def the_swap_survives_a_fault_at_each_call(lab):
    run_cases(lab, SWAP[2:])


def the_undoing_survives_a_fault_at_each_call(lab):
    run_cases(lab, UNDO, is_undo=True)


ALL = [
    the_swap_survives_a_fault_at_each_call,
    the_undoing_survives_a_fault_at_each_call,
    the_rehearsal_survives_a_fault_at_each_call,
]

"""Tests which users of a node from the Terraform module get its role. package/test runs them.

Every request is sent from a container in the network of vpc.py, where the metadata address is the mock.
"""

from collections.abc import Callable, Iterator

import cloud_init
from harness.commands import run
from harness.containers import Container
from harness.waiting import eventually
from vpc import SPACE, Vpc

TABLE = "vipward_imds"
# Prints whether the node's own code gets the role's credentials.
REQUEST = """
import runpy
script = runpy.run_path("/usr/local/sbin/vipward-configure")
try:
    print("granted" if script["credentials"]()["SecretAccessKey"] else "empty")
except script["NotYet"] as error:
    print("refused" if "Connection refused" in str(error) else error)
"""
DEFAULTS = {"root": "granted", "vipward": "granted", "www-data": "refused", "nobody": "refused"}


def wrong_access(machine: Container, expected: dict[str, str] = DEFAULTS) -> str:
    found = {user: machine.inside("runuser", "-u", user, "--", "python3", "-c", REQUEST).strip() for user in expected}
    return "" if found == expected else f"on {machine.name}: {found}\n"


def faults(vpc: Vpc, machine: Container, configure: Callable[[], str]) -> Iterator[tuple[str, str]]:
    """Changes the users and the firewall of `machine`, and reboots it."""
    machine.shell("useradd --system ec2-instance-connect")
    expected = DEFAULTS | {"ec2-instance-connect": "granted"}
    eventually(lambda: not wrong_access(machine, expected), 30)
    yield "a listed user who is created later reaches IMDS", wrong_access(machine, expected)

    original = vpc.imds_script
    vpc.imds_script = original.replace("getent passwd", "getent passwd www-data")
    configure()
    yield "a rollout admits a further user to IMDS", wrong_access(machine, DEFAULTS | {"www-data": "granted"})
    vpc.imds_script = original
    configure()
    yield "a rollout withdraws that access", wrong_access(machine)

    for action in ("start", "reload", "stop"):
        machine.shell(f"systemctl {action} nftables")
        yield f"IMDS stays restricted after `systemctl {action} nftables`", wrong_access(machine)

    machine.shut_down(30)
    space = f"{SPACE}-{machine.name}"
    # The namespace outlives the container, unlike the kernel of an instance.
    run("ip", "netns", "exec", space, "nft", "flush", "ruleset")
    machine.start(space)
    machine.wait_booted()
    yield "IMDS is restricted after a reboot", wrong_access(machine, expected)
    watcher = machine.inside("systemctl", "is-active", "vipward-imds.path").strip()
    yield "new users are still noticed after the reboot", "" if watcher == "active" else watcher

    state = machine.inside("sh", "-c", "cloud-init status --long; vipward wait --timeout 60s")
    works = all(text in state for text in ("status: done", "DataSourceEc2", "it is safe to continue"))
    yield "cloud-init and vipward work after the reboot", "" if works else state + machine.read(cloud_init.LOG)[-2000:]

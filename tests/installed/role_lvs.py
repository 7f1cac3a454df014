#!/usr/bin/env python3
"""Tests the Ansible role's LVS tasks, and compares their files with those of `vipward init`.

    tests/installed/role_lvs.py    requires root and ansible-playbook; VIPWARD names the binary (target/debug/vipward)

Ansible is slow in tests/harness/guest, so only one test uses its real ip_vs. The others run in namespaces, with a mock
module.
Each test continues from the previous one. The last line is "N passed, N failed, 0 skipped".
"""

import json
import os
import shutil
import sys
import tempfile
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1]))
from harness.commands import REPOSITORY, TARGET, execute, run  # noqa: E402
from harness.runner import isolated, judged, summarize  # noqa: E402
from harness.waiting import require  # noqa: E402

FILES = (Path("/etc/modules-load.d/vipward-lvs.conf"), Path("/etc/sysctl.d/60-vipward-lvs.conf"))
DIRECTOR, WEB_SERVER, WITNESS = "10.0.1.10", "10.0.1.12", "10.0.1.14"
CLUSTER = f"""
cluster = "test"
security.key_file = "/etc/vipward/cluster.key"
nodes = [
  {{ name = "lvs-a", links = ["{DIRECTOR}:7400"] }},
  {{ name = "lvs-b", links = ["10.0.1.11:7400"] }},
  {{ name = "web-a", links = ["{WEB_SERVER}:7400"] }},
  {{ name = "web-b", links = ["10.0.1.13:7400"] }},
  {{ name = "witness", links = ["{WITNESS}:7400"], role = "witness" }},
]
groups = [
  {{ name = "web", priority = {{ web-a = 200, web-b = 100 }} }},
  {{ name = "lvs", priority = {{ lvs-a = 200, lvs-b = 100 }} }},
]
"""
# There is no systemd, so this runs only the tasks that configure a stopped node.
PLAYBOOK = """
- hosts: all
  gather_facts: false
  tasks:
    - import_role: {name: vipward, tasks_from: configuration}
"""
MOCK_MODPROBE = """#!/bin/sh -e
[ "$*" = ip_vs ]
mkdir /proc/sys/net/ipv4/vs
cd /proc/sys/net/ipv4/vs
echo 0 | tee conntrack sloppy_tcp expire_nodest_conn expire_quiescent_template sync_threshold sync_refresh_period
"""


def service(forward: str, address: str = "10.0.1.50:80", server: str = "10.0.2.11") -> str:
    return f'[[lvs.services]]\naddress = "{address}"\nforward = "{forward}"\nservers = [{{ address = "{server}" }}]\n'


LVS = '[lvs]\ngroup = "lvs"\n'
FULL_NAT = LVS + service("full-nat")


def play(address: str, tables: str, *arguments: str, succeeds: bool = True, is_running: bool = False) -> str:
    """Runs the role on the node with that address, and returns the output."""
    run("ip", "-batch", "-", text=f"address flush dev eth0\naddress add {address}/24 dev eth0\n")
    Path("vipward.toml").write_text(CLUSTER + tables)
    variables = {
        "vipward_was_installed": True,
        "vipward_was_running": is_running,
        "ansible_python_interpreter": sys.executable,
        "ansible_pipelining": True,
    }
    done = execute(
        "ansible-playbook", "-i", "host,", "-c", "local", "-e", json.dumps(variables), *arguments, "play.yml"
    )
    require((done.returncode == 0) == succeeds, f"the playbook exited with {done.returncode}:\n{done.stdout}")
    return done.stdout


def require_untouched() -> None:
    found = [path for path in (*FILES, Path("/proc/sys/net/ipv4/vs")) if path.exists()]
    require(not found and run("sysctl", "-n", "net.ipv4.ip_forward") == "0\n", f"the node changed: {found}")


def require_settings_of_init() -> None:
    """Compares the files and the kernel with the files that `init` writes for the installed configuration."""
    with tempfile.TemporaryDirectory() as directory:
        run("sh", "-c", f"vipward init --print-token | vipward init --join --dir {directory}")
        for path in FILES:
            expected = Path(directory, path.name).read_text()
            actual = path.read_text() if path.exists() else None
            require(actual == expected, f"{path} is {actual!r} instead of {expected!r}")

    for line in FILES[1].read_text().splitlines():
        actual = run("sysctl", line.split()[0])
        require(actual.split() == line.split(), f"the kernel has {actual} instead of {line}")


def other_nodes() -> None:
    for address, tables in ((DIRECTOR, ""), (WITNESS, service("nat")), (WEB_SERVER, FULL_NAT)):
        play(address, tables)
        require_untouched()


def unknown_node() -> None:
    output = play("10.0.1.99", FULL_NAT, succeeds=False)
    require("Use its node name in the inventory" in output, f"the error lacks the remedy:\n{output}")


def dry_run() -> None:
    output = play(DIRECTOR, FULL_NAT, "--check")
    require("changed=4 " in output, f"--check did not report the module, the settings and both files:\n{output}")
    require_untouched()


def director() -> None:
    play(DIRECTOR, FULL_NAT)
    require_settings_of_init()


def drift() -> None:
    run("sysctl", "net.ipv4.ip_forward=0")
    director()


def failed_reload() -> None:
    # No daemon is running, so the reload fails.
    output = play(DIRECTOR, LVS + service("direct"), succeeds=False, is_running=True)
    require("Restore the previous files" in output, f"the run failed before the reload:\n{output}")
    require_settings_of_init()


def other_modes() -> None:
    for tables in (
        LVS,
        LVS + service("direct") + service("nat", "[fd00::50]:80", "fd00::11"),
        LVS + service("direct") + 'sorry_server = { address = "10.0.2.99", forward = "nat" }\n',
        FULL_NAT + service("nat", "10.0.1.50:443"),
    ):
        play(DIRECTOR, tables)
        require_settings_of_init()


def second_run() -> None:
    # The kernel separates a setting's values with tabs.
    Path("/proc/sys/net/ipv4/vs/sync_threshold").write_text("2\t0\n")
    output = play(DIRECTOR, FULL_NAT + service("nat", "10.0.1.50:443"))
    require("changed=0 " in output, f"the node changed:\n{output}")


def tracking_table() -> None:
    """The other tests have the read-only limits of a container."""
    saved, sysctls = Path("/etc/sysctl.d/00-vipward-conntrack.conf"), Path("/proc/sys/net/netfilter")
    require(not saved.exists(), "the role sized a table that it cannot change")

    run("mount", "-t", "tmpfs", "sysctls", sysctls)
    (sysctls / "nf_conntrack_buckets").write_text("512\n")
    (sysctls / "nf_conntrack_max").write_text("5000000\n")
    play(DIRECTOR, FULL_NAT)

    memory = os.sysconf("SC_PAGE_SIZE") * os.sysconf("SC_PHYS_PAGES")
    buckets = min(memory // 4096 // 8192 * 8192, 4 << 20)
    expected = f"net.netfilter.nf_conntrack_buckets = {buckets}\nnet.netfilter.nf_conntrack_max = 5000000\n"
    require(saved.read_text() == expected, f"the file has {saved.read_text()}")
    require(int((sysctls / "nf_conntrack_buckets").read_text()) == buckets, "the kernel's table has not grown")
    require("changed=0 " in play(DIRECTOR, FULL_NAT), "a second run changed the node")


TESTS = {
    "a cluster without LVS, a witness and a different group's node get no LVS settings": other_nodes,
    "an unknown node is rejected": unknown_node,
    "--check reports a director's changes, and makes none": dry_run,
    "a director with full NAT gets the settings of `init`": director,
    "a changed kernel setting is restored": drift,
    "a failed reload keeps the settings for the next boot": failed_reload,
    "the other forwarding modes get the settings of `init`": other_modes,
    "a second run changes nothing": second_run,
    "the connection tracking table grows with the memory, and never shrinks": tracking_table,
}


def prepare_node(program: str) -> None:
    """Requires a private network and private mounts, including /run."""
    os.chdir(tempfile.mkdtemp(dir="/run"))
    os.environ.update(HOME=os.getcwd(), PATH=f"{os.getcwd()}:{os.environ['PATH']}")
    os.environ.update(LC_ALL="C.UTF-8", AWS_EC2_METADATA_DISABLED="true")
    run("cp", "-a", "/etc", "etc")
    run("mount", "--bind", "etc", "/etc")
    run("mkdir", "-p", "/etc/vipward", *(path.parent for path in FILES))
    run("sh", "-c", "id vipward || useradd --system --no-log-init vipward")
    run("ip", "link", "add", "eth0", "up", "type", "bridge")

    Path("vipward").symlink_to(program)
    # Ansible's default polling would take much of the guest's only CPU.
    Path("ansible.cfg").write_text("[defaults]\ninternal_poll_interval = 0.02\n")
    Path("play.yml").write_text(PLAYBOOK)
    Path("cluster.key").write_text(run("vipward", "keygen"))
    shutil.copytree(REPOSITORY / "config/roles", "roles")


def mock_kernel() -> None:
    run("mount", "-t", "tmpfs", "sysctls", "/proc/sys/net/ipv4")
    Path("/proc/sys/net/ipv4/ip_forward").write_text("0\n")
    Path("modprobe").write_text(MOCK_MODPROBE)
    Path("modprobe").chmod(0o755)


def run_tests(program: str) -> int:
    guest = execute(REPOSITORY / "tests/harness/guest", "run", sys.executable, "-B", __file__, "--in-guest", program)
    fault = f"exit status {guest.returncode}:\n{guest.stdout}" if guest.returncode else ""
    judged("a real kernel loads ip_vs and accepts the settings", fault)

    prepare_node(program)
    mock_kernel()
    for name, test in TESTS.items():
        try:
            test()
            judged(name)
        except RuntimeError as error:
            judged(name, str(error))
    return summarize()


def main() -> int:
    match sys.argv[1:]:
        case ["--in-guest", program]:
            prepare_node(program)
            director()
            return 0
        case ["--isolated", program]:
            return run_tests(program)
        case []:
            binary = Path(os.environ.get("VIPWARD", TARGET / "debug/vipward")).resolve()
            run(REPOSITORY / "tests/harness/guest", "--prepare")
            done = isolated(__file__, "--isolated", binary, seconds=1200)
            print(done.stdout, end="")
            return done.returncode
        case _:
            sys.exit(__doc__)


if __name__ == "__main__":
    sys.exit(main())

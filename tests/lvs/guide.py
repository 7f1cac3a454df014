"""The code blocks of docs/lvs.md, which the tests execute as they are written."""

import re
import shutil
from pathlib import Path

import network

REPOSITORY = Path(__file__).resolve().parents[2]
DISKS = Path("/run/disks")
# The guest lacks systemd and some keys of this machine's sysctl files, and User-Mode Linux has no nftables.
PREAMBLE = f"""\
PATH="{REPOSITORY}/tests/lvs/mocks:$PATH"
sudo() {{ "$@"; }}
sysctl() {{ command sysctl -e "$@"; }}
iptables() {{ iptables-legacy "$@"; }}
"""


def block(heading, language, index=0):
    """A code block of the section with this heading."""
    text = (REPOSITORY / "docs/lvs.md").read_text(encoding="utf-8")
    section = re.search(rf"^#+ {re.escape(heading)}\n(.*?)(?=^#+ |\Z)", text, re.M | re.S)[1]
    return re.findall(rf"^```{language}\n(.*?)^```", section, re.M | re.S)[index]


def etc(name):
    """The files that `execute` has written to a machine's /etc."""
    return DISKS / name / "etc"


def erase_disks():
    shutil.rmtree(DISKS, ignore_errors=True)


def execute(name, script):
    """Runs shell commands on a machine, which has its own /etc. Stops at the first that fails, and returns the output."""
    work = DISKS / name / "work"
    for directory in (etc(name), work):
        directory.mkdir(parents=True, exist_ok=True)

    mount = f"mount -t overlay -o lowerdir=/etc,upperdir={etc(name)},workdir={work} etc /etc"
    with network.inside(name):
        return network.run("unshare", "--mount", "sh", "-ec", f"{mount}\n{PREAMBLE}\n{script}")


def boot(name):
    """Applies the machine's files, as systemd does at boot."""
    execute(name, "sysctl --system\nsystemctl default")

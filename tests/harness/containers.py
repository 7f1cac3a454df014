"""Machines that boot systemd on an overlay of a clean Debian."""

import contextlib
import os
import shutil
import signal
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path

from .commands import execute, run
from .waiting import eventually, require

IMAGES = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "vipward"
DEBIAN_12, DEBIAN_13 = "bookworm", "trixie"
# The variable that selects the default image.
SUITE_VARIABLE = "VIPWARD_DEBIAN"
SUITE = os.environ.get(SUITE_VARIABLE, DEBIAN_12)
DEBIAN_ROOT = IMAGES / SUITE
INSTALLED = "systemd,systemd-sysv,dbus,python3,iproute2,procps,ca-certificates"
# The packages in each image's apt cache, which a machine can install without a network.
CACHED = {
    DEBIAN_12: "nginx-light haproxy logrotate rpm sudo nftables netbase ethtool ipvsadm kmod ufw firewalld git acl"
    " needrestart certbot pebble podman runc netavark iptables libnginx-mod-stream python3-grpcio"
    " mariadb-server python3-certbot-nginx",
    DEBIAN_13: "nginx-light nftables netbase ethtool ipvsadm kmod",
}
ENVIRONMENT = {
    "PATH": "/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin",
    "TERM": "dumb",
    "AWS_EC2_METADATA_DISABLED": "true",
}
# The variable that names the control groups below which an isolated test creates its own.
PARENT_GROUPS = "LAB_CGROUPS"
TIMEOUT = 120


def prepare_debian(suite: str = SUITE) -> Path:
    """Returns the clean image, which it creates unless it is cached."""
    root, cached = IMAGES / suite, CACHED[suite].split()
    complete = root / "complete"
    if not complete.exists():
        shutil.rmtree(root, ignore_errors=True)
        mirror = run("apt-get", "indextargets", "--format", "$(REPO_URI)", "Created-By: Packages").split()[0]
        run("debootstrap", "--variant=minbase", f"--include={INSTALLED}", suite, root, mirror)

    if not complete.exists() or not set(cached) <= set(complete.read_text().split()):
        run("chroot", root, "apt-get", "update", "-q")
        run("chroot", root, "apt-get", "install", "-yq", "--no-install-recommends", "--download-only", *cached)
        complete.write_text(CACHED[suite])
    return root


@contextlib.contextmanager
def control_groups() -> Iterator[list[Path]]:
    """A new control group in each hierarchy that systemd uses. Containers that shared one could kill each other's services."""
    mounts = [line.split() for line in Path("/proc/mounts").read_text().splitlines()]
    parents = os.environ.get(PARENT_GROUPS, "").split() or [
        mount[1] for mount in mounts if mount[2] == "cgroup2" or "name=systemd" in mount[3]
    ]
    groups = [Path(tempfile.mkdtemp(prefix="vipward-", dir=parent)) for parent in parents]
    try:
        yield groups
    finally:
        for path in [path for group in groups for path, _, _ in os.walk(group, topdown=False)]:
            with contextlib.suppress(OSError):
                os.rmdir(path)


class Container:
    """A writable root over `image`, which is a directory or several that are separated by colons."""

    def __init__(self, directory: Path | str, name: str, image: Path | str = DEBIAN_ROOT) -> None:
        self.name, self.path = name, Path(directory) / name
        self.root = self.path / "root"
        self.environment = dict(ENVIRONMENT)
        self.process: subprocess.Popen[bytes] | None = None
        self.nspawn_options: list[str] = []
        self.nspawn_variables: dict[str, str] = {}
        self._groups = contextlib.ExitStack()
        for part in ("upper", "work", "root"):
            (self.path / part).mkdir(parents=True)
        run(
            "mount",
            "-t",
            "overlay",
            "overlay",
            "-o",
            f"lowerdir={image},upperdir={self.path}/upper,workdir={self.path}/work",
            self.root,
        )

    def write(self, path: str, text: str) -> None:
        file = self.root / path.lstrip("/")
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(text)

    def read(self, path: str) -> str:
        return (self.root / path.lstrip("/")).read_text()

    def set_environment(self, variables: dict[str, str]) -> None:
        """Sets variables for commands, for sudo and, from the next boot, for all services."""
        self.environment |= variables
        assignments = [f"{name}={value}" for name, value in variables.items()]
        self.write("etc/environment", "\n".join([*assignments, ""]))
        self.write("etc/sudoers.d/environment", f'Defaults env_keep += "{" ".join(variables)}"\n')
        self.write(
            "etc/systemd/system.conf.d/environment.conf", f"[Manager]\nDefaultEnvironment={' '.join(assignments)}\n"
        )

    def chroot(self, *command: object, check: bool = True) -> str:
        return run(
            "chroot",
            self.root,
            *command,
            check=check,
            env=ENVIRONMENT | {"DEBIAN_FRONTEND": "noninteractive", "LC_ALL": "C"},
        )

    def install(self, *packages: str) -> None:
        self.chroot("apt-get", "install", "-yq", "--no-install-recommends", *packages)

    def start(self, space: str | None) -> None:
        """Boots in the network namespace `space`, or without a network."""
        groups = self._groups.enter_context(control_groups())
        command = ["sh", "-c", "".join(f"echo 0 > {group}/cgroup.procs && " for group in groups) + 'exec "$@"', "sh"]
        # Without nsenter, /sys would show the caller's interfaces.
        command += ["nsenter", f"--net=/run/netns/{space}"] if space else []
        command += [
            "systemd-nspawn",
            "--quiet",
            "--register=no",
            "--keep-unit",
            f"--machine={self.name}",
            f"--hostname={self.name}",
        ]
        command += [f"--network-namespace-path=/run/netns/{space}" if space else "--private-network"]
        command += [
            "--resolv-conf=off",
            "--capability=CAP_NET_ADMIN,CAP_IPC_LOCK",
            "--console=pipe",
            *self.nspawn_options,
            "-D",
            str(self.root),
            "-b",
        ]
        with (self.path / "console").open("ab") as console:
            self.process = subprocess.Popen(
                command,
                env=os.environ | self.nspawn_variables,
                stdin=subprocess.DEVNULL,
                stdout=console,
                stderr=console,
                start_new_session=True,
            )

    def wait_booted(self) -> None:
        has_booted = eventually(
            lambda: self.inside("systemctl", "is-system-running", "--wait").strip() in ("running", "degraded"), TIMEOUT
        )
        require(has_booted, f"{self.name} did not boot:\n{(self.path / 'console').read_text()[-1500:]}")

    def is_running(self) -> bool:
        return self.process is not None and self.process.poll() is None

    def init(self) -> str | None:
        """The ID of the container's systemd, as the caller sees it. nspawn's earlier children still have the caller's root."""
        with contextlib.suppress(OSError):
            if process := self.process:
                children = Path(f"/proc/{process.pid}/task/{process.pid}/children").read_text().split()
                return next((pid for pid in children if Path(f"/proc/{pid}/comm").read_text() == "systemd\n"), None)
        return None

    def enter(self) -> list[str]:
        """The prefix of a command that runs in the container. The command fails if the container is not running."""
        init = self.init()
        return ["nsenter", "-t", init, "-m", "-u", "-i", "-n", "-p", "-r", "-w"] if init else ["sh", "-c", "exit 255"]

    def inside(self, *command: object) -> str:
        """The output of a command, whether or not it succeeds."""
        return execute(*self.enter(), *command, env=self.environment).stdout

    def attempt(self, script: str, text: str = "") -> subprocess.CompletedProcess[str]:
        return execute(*self.enter(), "bash", "-ec", script, text=text, env=self.environment, timeout=TIMEOUT)

    def shell(self, script: str, text: str = "", *, succeeds: bool = True) -> str:
        done = self.attempt(script, text)
        require(
            (done.returncode == 0) == succeeds,
            f"`{script}` on {self.name} exited with {done.returncode}:\n{done.stdout}",
        )
        return done.stdout

    def shut_down(self, seconds: float = TIMEOUT) -> None:
        """Shuts down in an orderly way, and cuts the power after `seconds`."""
        if self.process and self.is_running():
            self.process.terminate()
            with contextlib.suppress(subprocess.TimeoutExpired):
                self.process.wait(seconds)
        self.cut_power()

    def cut_power(self) -> None:
        while self.process and self.is_running():
            with contextlib.suppress(OSError, subprocess.TimeoutExpired):
                for child in Path(f"/proc/{self.process.pid}/task/{self.process.pid}/children").read_text().split():
                    os.kill(int(child), signal.SIGKILL)
                self.process.wait(1)
        self._groups.close()

    def remove(self) -> None:
        self.cut_power()
        run("umount", "-l", self.root, check=False)

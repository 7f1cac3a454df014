"""A load balancer of the lab that boots a real systemd, with the shipped unit and Debian's Nginx."""
import os
import runpy
import shutil
import signal
import subprocess
from pathlib import Path
from typing import Any

from balancer import SITE
from host import Host
from topology import run
from waiting import Unmet, wait_until

REPOSITORY = Path(__file__).resolve().parents[2]
PACKAGE_TEST = runpy.run_path(str(REPOSITORY / "package/test"))
DEBIAN: Path = PACKAGE_TEST["ROOT"]
UNITS = "etc/systemd/system"
KEY = "/etc/vipward/cluster.key"
CGROUPS = Path("/sys/fs/cgroup")


def mount_overlay(directory: Path, *lower: Path) -> Path:
    """Mounts a writable root over `lower`, and returns it. Its changes are in `directory/upper`."""
    for part in ("upper", "work", "root"):
        (directory / part).mkdir(parents=True)
    options = f"lowerdir={':'.join(map(str, lower))},upperdir={directory}/upper,workdir={directory}/work"
    run("mount", "-t", "overlay", "overlay", "-o", options, str(directory / "root"))
    return directory / "root"


def build_image(directory: Path, program: Path) -> Path:
    """Installs Nginx and vipward over the package tests' Debian, and returns the layer that holds them."""
    PACKAGE_TEST["root"]()
    root = mount_overlay(directory, DEBIAN)
    try:
        shutil.copy(program, root / "usr/local/bin/vipward")
        shutil.copy(REPOSITORY / "config/vipward.service", root / UNITS)
        script = """
            export PATH=/usr/sbin:/usr/bin:/sbin:/bin DEBIAN_FRONTEND=noninteractive
            apt-get install -yq --no-install-recommends nginx-light nftables
            useradd --system --home-dir /var/lib/vipward --shell /usr/sbin/nologin vipward
            mkdir /etc/vipward
            systemctl enable vipward nginx
            systemctl mask apt-daily.timer apt-daily-upgrade.timer
        """
        run("chroot", str(root), "/bin/sh", "-ec", script)
    finally:
        run("umount", str(root))
    return directory / "upper"


def own_cgroups() -> list[Path]:
    """This process's cgroups in the hierarchies in which systemd tracks services."""
    paths = {controllers: path.lstrip("/") for _, controllers, path in (line.split(":", 2) for line in Path("/proc/self/cgroup").read_text().splitlines())}
    mounts = [("", CGROUPS), ("", CGROUPS / "unified"), ("name=systemd", CGROUPS / "systemd")]
    return [mount / paths[controllers] for controllers, mount in mounts if (mount / "cgroup.procs").exists()]


class Container(Host):  # type: ignore[misc]
    """Replaces a `Host` in its network namespace."""

    def __init__(self, name: str, binary: Path, image: Path, key: Path, seamless: bool) -> None:
        super().__init__(name, binary)
        self.image, self.key, self.seamless = image, key, seamless
        self.machine = f"vipward-bench-{os.urandom(4).hex()}"
        # Containers that shared a cgroup would wait for each other's services to stop.
        self.cgroups = [parent / self.machine for parent in own_cgroups()]
        self.nspawn: subprocess.Popen[bytes] | None = None

    def prepare(self, directory: Path, _sockets: Path, configuration: str, environment: dict[str, str], *_records: Any) -> None:
        self.directory = directory / self.name
        self.root = mount_overlay(self.directory, self.image, DEBIAN)
        self.state = self.root / "var/lib/vipward"
        (self.root / "etc/vipward/vipward.toml").write_text(f'node = "{self.name}"\n{configuration.replace(str(self.key), KEY)}')
        shutil.copy(self.key, self.root / KEY.lstrip("/"))
        run("chroot", str(self.root), "chown", "vipward:", KEY)
        (self.root / "etc/nginx/sites-available/default").write_text(SITE.format(name=self.name))
        drop_ins = self.root / UNITS / "vipward.service.d"
        drop_ins.mkdir()
        (drop_ins / "credentials.conf").write_text("[Service]\n" + "".join(f"Environment={name}={value}\n" for name, value in environment.items()))
        if self.seamless:
            shutil.copy(REPOSITORY / "config/kernel-addresses.conf", drop_ins)

    def start(self) -> None:
        """Boots it, unless it is running."""
        if self.running():
            return
        for cgroup in self.cgroups:
            cgroup.mkdir(exist_ok=True)
        enter = "".join(f"echo $$ >'{cgroup}/cgroup.procs'; " for cgroup in self.cgroups)
        # With --network-namespace-path instead of nsenter, the container's /sys would show the interfaces of the outer namespace.
        command = ["nsenter", f"--net=/run/netns/{self.name}"]
        command += ["systemd-nspawn", "--quiet", "--register=no", "--keep-unit", f"--machine={self.machine}", "--resolv-conf=off", "--console=pipe"]
        command += ["--capability=CAP_NET_ADMIN,CAP_IPC_LOCK", "-D", str(self.root), "-b"]
        with (self.directory / "log").open("ab") as console:
            self.nspawn = subprocess.Popen(
                ["sh", "-ec", f'{enter}exec "$@"', "sh", *command], stdin=subprocess.DEVNULL, stdout=console, stderr=console, start_new_session=True
            )

    def running(self) -> bool:
        return self.nspawn is not None and self.nspawn.poll() is None

    def init(self) -> int:
        """The ID of its systemd process."""
        if self.nspawn is None or not self.running():
            raise Unmet(f"{self.name} is not running; see {self.directory / 'log'}")
        children = Path(f"/proc/{self.nspawn.pid}/task/{self.nspawn.pid}/children").read_text().split()
        if not children:
            raise Unmet(f"{self.name} has not booted yet")
        return int(children[0])

    @property
    def socket(self) -> Path:
        return Path(f"/proc/{self.init()}/root/run/vipward/admin.sock")

    def inside(self, *command: str) -> str:
        """Runs a command in it, and returns the output."""
        return str(run("nsenter", "-t", str(self.init()), "-m", "-u", "-i", "-n", "-p", "-r", "-w", *command))

    def power_off(self) -> None:
        """Shuts it down through systemd, and then removes the network state that a real kernel would lose."""
        os.kill(self.init(), signal.SIGRTMIN + 4)  # systemd starts poweroff.target.
        wait_until(f"{self.name} powers off", lambda: not self.running(), 120)
        run("ip", "netns", "exec", self.name, "nft", "flush", "ruleset")
        for link in run("ip", "-n", self.name, "-br", "link", "show", "type", "vxlan").splitlines():
            run("ip", "-n", self.name, "link", "del", link.split()[0])

    def end(self) -> None:
        if self.nspawn is not None and self.running():
            os.kill(self.init(), signal.SIGKILL)
            self.nspawn.wait()
        run("umount", "-l", str(self.root))
        for cgroup in self.cgroups:
            for directory, _, _ in os.walk(cgroup, topdown=False):
                os.rmdir(directory)

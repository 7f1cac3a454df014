#!/usr/bin/env python3
"""The duration of the operator's commands on a small site, and on one with 2,000 sites, 500 certificates and full event logs.

Each site is nginx on two load balancers with a witness, under systemd, with the file of `vipward init` and a simulated cloud. Requires root.
Exits with 1 if a command that only reads takes more than a second. `VIPWARD` names the program.
"""

import argparse
import json
import os
import shutil
import statistics
import sys
import tempfile
import time
from datetime import UTC, datetime, timedelta
from pathlib import Path

sys.path[1:1] = [str(Path(__file__).resolve().parents[1] / name) for name in ("tests/installed", "tests")]
from cloud_site import ADDRESSES, CloudSite  # noqa: E402
from harness.catalogue import backend, image  # noqa: E402
from harness.cloud import REGION  # noqa: E402
from harness.commands import TARGET, run  # noqa: E402
from harness.runner import isolated  # noqa: E402
from harness.site import Machine  # noqa: E402
from harness.waiting import require, wait  # noqa: E402

VIP = "10.0.1.50"
# The number of certificates, and of the sites that share each.
SIZES = {"small": (1, 1), "large": (500, 4)}
SITE_FILE = "/etc/nginx/conf.d/site-0.conf"
# Nearly the default `journal_size`, so that the daemon rotates nothing away.
EVENT_LOG_BYTES = 62 << 20
EVENT_LOG_PERIOD = timedelta(days=60)
READ_LIMIT_SECONDS = 1
READ_RUNS = 3
SITE_LIMIT_SECONDS = 900

QUICK_COMMANDS = (
    "status",
    "status --long",
    "status --check",
    "check",
    "diff lb-a",
    "explain",
    "tune",
    "events",
    "events --since 1h",
    "events --since 7d",
    "events --all --since 1h",
)
QUICK_PATHS = ("/", "/metrics", "/v1/status")
# The daemon caches the list of failovers, so each of these is run once, and on a different node.
LAST_FAILOVER, MOVES_PATH = "explain --last", "/v1/moves"


def label(command: str) -> str:
    return f"`GET {command}`" if command.startswith("/") else f"`{command}`"


def script(command: str) -> str:
    if not command.startswith("/"):
        return f"vipward {command}"
    request = f"printf 'GET {command} HTTP/1.0\\r\\nHost: localhost\\r\\n\\r\\n' >&3"
    return f"exec 3<>/dev/tcp/127.0.0.1/7401; {request}; read -r _ status _ <&3; cat <&3; test $status = 200"


def write_sites(directory: Path, certificates: int, sites_per_certificate: int) -> None:
    """Writes nginx's files below `directory`, which stands for /etc."""
    sites, keys = directory / "nginx/conf.d", directory / "ssl/sites"
    for each in (sites, keys):
        each.mkdir(parents=True)
    (sites / "common.conf").write_text(
        f"server_names_hash_max_size 16384; server_names_hash_bucket_size 128;\nupstream app {{ server {backend.ADDRESS}; }}\n"
    )

    for number in range(certificates):
        numbers = range(number * sites_per_certificate, (number + 1) * sites_per_certificate)
        names = ",".join(f"DNS:s{site}.example.com" for site in numbers)
        key = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-keyout", keys / f"{number}.key"]
        subject = ["-subj", f"/CN=s{numbers[0]}.example.com", "-addext", f"subjectAltName={names}"]
        run("openssl", "req", "-x509", "-days", "90", *key, *subject, "-out", keys / f"{number}.crt")

        for site in numbers:
            (sites / f"site-{site}.conf").write_text(
                f"server {{ listen 80; listen 443 ssl; server_name s{site}.example.com;\n"
                f"  ssl_certificate /etc/ssl/sites/{number}.crt; ssl_certificate_key /etc/ssl/sites/{number}.key;\n"
                "  location / { proxy_pass http://app; } }\n"
            )


def fill_event_log(machine: Machine) -> None:
    """Repeats the node's records over the past weeks, in the rotated file."""
    current = machine.root / "var/lib/vipward/journal.jsonl"
    records, status = [json.loads(line) for line in current.read_text().splitlines()], current.stat()
    count = EVENT_LOG_BYTES * len(records) // status.st_size
    start = datetime.fromisoformat(records[0]["at"]).astimezone(UTC) - EVENT_LOG_PERIOD

    rotated = current.with_name(f"{current.name}.1")
    with rotated.open("w") as file:
        for number in range(count):
            at = (start + EVENT_LOG_PERIOD * number / count).isoformat(timespec="milliseconds").replace("+00:00", "Z")
            record = records[number % len(records)] | {"seq": number, "at": at}
            file.write(json.dumps(record, separators=(",", ":")) + "\n")
    os.chown(rotated, status.st_uid, status.st_gid)


class Site(CloudSite):
    """lb-a is master, and lb-b is the standby, until the final switchover."""

    def __init__(self, size: str, layer: Path) -> None:
        super().__init__("nginx", [VIP], layer)
        self.size = size
        self.seconds: dict[str, float] = {}

    def time(self, name: str, row: str, command: str, text: str = "", runs: int = 1) -> None:
        """Measures inside the machine, so that entering it does not count."""
        timed = f"TIMEFORMAT=%R; time {{ {command}; }} >/root/output 2>&1"
        samples = []
        for _ in range(runs):
            done = self.machines[name].attempt(timed, text)
            require(not done.returncode, f"`{command}` failed on {name}:\n{self.machines[name].read('root/output')}")
            samples.append(float(done.stdout))
        self.seconds[row] = statistics.median(samples)

    def time_command(self, command: str, name: str = "lb-b", runs: int = 1) -> None:
        self.time(name, label(command), script(command), runs=runs)

    def install(self) -> None:
        files = Path("/run/site")
        write_sites(files, *SIZES[self.size])

        def install_site(machine: Machine) -> None:
            shutil.copytree(files, machine.root / "etc", dirs_exist_ok=True)
            machine.chroot("systemctl", "enable", "nginx")

        self.boot(install_site)
        self.time("lb-a", "nginx's own `nginx -t`, for comparison", "nginx -t")

        nodes = f"--nodes {ADDRESSES['lb-a']},{ADDRESSES['lb-b']} --witness {ADDRESSES['witness']}"
        cloud = f"--vip secondary-ip={VIP} --region {REGION} --endpoint-url {self.cloud.url}"
        self.time("lb-a", "`init --start`", f"vipward init {nodes} {cloud} --seamless --probe --start")
        token = self.first.shell("vipward init --print-token")
        for name in ("witness", "lb-b"):
            self.time(name, "`init --join --start`", "vipward init --join --start", token)

        wait("a master", lambda: self.cloud.owner(VIP), 150)
        self.require_clearance()
        require(self.cloud.owner(VIP) == "lb-a", "lb-a is not master")
        if self.size == "large":
            for machine in self.machines.values():
                fill_event_log(machine)

    def time_reads(self) -> None:
        for command in (*QUICK_COMMANDS, *QUICK_PATHS):
            self.time_command(command, runs=READ_RUNS)
        self.time_command(LAST_FAILOVER)
        self.time_command(MOVES_PATH, "lb-a")

        for command in ("events --all", "events --json"):
            self.time("lb-b", f"{label(command)}, whole logs", script(command))
        self.time_command("check --cloud")
        self.time("lb-b", "`wait`, nothing changed", "vipward wait")

    def time_changes(self) -> None:
        self.time_command("reload")
        for name, role in (("lb-b", "standby"), ("lb-a", "master")):
            self.change_site(name)
            self.time(name, f"`wait` after reloading nginx on the {role}", "vipward wait")

        self.change_site("lb-b")
        self.require_clearance()
        self.time_command("sync --dry-run")
        self.time_command("sync --yes")
        self.require_clearance()

        self.time("lb-b", "Restarting the standby, until `wait` returns", "systemctl restart vipward; vipward wait")
        self.time_command("switchover", "lb-a")

    def change_site(self, name: str) -> None:
        self.machines[name].shell(f"echo '# changed' >>{SITE_FILE}; systemctl reload nginx")


def measure(size: str, layer: Path) -> dict[str, float]:
    site = Site(size, layer)
    with site.running():
        site.install()
        site.time_reads()
        site.time_changes()
    return site.seconds


def measure_in_isolation(size: str, layer: Path) -> dict[str, float]:
    began = time.monotonic()
    done = isolated("-u", __file__, "--only", size, "--inside", layer, seconds=SITE_LIMIT_SECONDS)
    require(not done.returncode, f"the {size} site failed with exit code {done.returncode}:\n{done.stdout}")

    print(f"the {size} site took {time.monotonic() - began:.0f} s", file=sys.stderr)
    return dict(json.loads(done.stdout.splitlines()[-1]))


def report(results: dict[str, dict[str, float]]) -> int:
    print("| Command | " + " | ".join(f"{size.capitalize()} site (s)" for size in results) + " |")
    print("| --- |" + " ---: |" * len(results))
    for row in next(iter(results.values())):
        print(f"| {row} | " + " | ".join(f"{seconds[row]:.2f}" for seconds in results.values()) + " |")

    limited = map(label, (*QUICK_COMMANDS, *QUICK_PATHS, LAST_FAILOVER, MOVES_PATH))
    slow = [row for row in limited if any(seconds[row] > READ_LIMIT_SECONDS for seconds in results.values())]
    if slow:
        print(f"slower than {READ_LIMIT_SECONDS} s: {', '.join(slow)}", file=sys.stderr)
    return 1 if slow else 0


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--only", choices=SIZES, help="measure only this site")
    parser.add_argument("--inside", type=Path, help=argparse.SUPPRESS)
    arguments = parser.parse_args()
    if arguments.inside:
        print(json.dumps(measure(arguments.only, arguments.inside)))
        return 0

    sizes = [arguments.only] if arguments.only else SIZES
    with tempfile.TemporaryDirectory(prefix="vipward-commands-") as directory:
        layer = image.build(Path(directory), Path(os.environ.get("VIPWARD", TARGET / "release/vipward")))
        return report({size: measure_in_isolation(size, layer) for size in sizes})


if __name__ == "__main__":
    sys.exit(main())

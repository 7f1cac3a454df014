"""Moves a group and reloads both load balancers' daemons many times under traffic, and looks for leaks.

The exit code is 1 if a daemon's median use of a resource is higher in the last quarter than its peak in the second.
"""

import argparse
import statistics
import sys
import tempfile
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "tests/lab"))

import clusters
from host import Host
from idle import lab_with
from lab import Lab  # type: ignore[attr-defined]
from waiting import demand, wait_until
from world import World

# By node and resource, one value per move.
Samples = dict[tuple[str, str], list[float]]
MIN_MOVES = 4


def resources(host: Host) -> dict[str, float]:
    process = Path(f"/proc/{host.daemon.process.pid}")
    status = (process / "status").read_text(encoding="ascii")
    return {
        # The kernel can evict the executable's pages, which would hide a leak from the resident size.
        "Private MiB": round(int(status.partition("RssAnon:")[2].split()[0]) / 1024, 1),
        "Resident MiB": round(host.rss_mib(), 1),
        "Threads": len(list((process / "task").iterdir())),
        "Descriptors": len(list((process / "fd").iterdir())),
    }


def soak(lab: Lab, moves: int) -> Samples:
    clusters.prepare(lab)
    master, standby = clusters.start_vipward(lab)
    samples: Samples = {}

    for _ in range(moves):
        wait_until("the group moves", lambda on=master: on.command("switchover", "--force").returncode == 0)
        master, standby = standby, master
        demand(lab.cloud.holder() == master.name, f"the VIP is not on {master}")

        for host in lab.balancers:
            reloaded = host.command("reload")
            demand(reloaded.returncode == 0, f"the reload failed: {reloaded.stderr}")
            for resource, value in resources(host).items():
                samples.setdefault((host.name, resource), []).append(value)

    lab.users.served_by(master)
    return samples


def report(samples: Samples) -> bool:
    """Returns whether nothing has grown."""
    print("| Node | Resource | Median (peak) of each quarter | Grows |\n| --- | --- | --- | --- |")
    is_steady = True

    for (node, resource), values in samples.items():
        quarters = [values[len(values) * index // 4 : len(values) * (index + 1) // 4] for index in range(4)]
        grows = statistics.median(quarters[3]) > max(quarters[1])
        is_steady &= not grows

        figures = ", ".join(f"{statistics.median(quarter):g} ({max(quarter):g})" for quarter in quarters)
        print(f"| {node} | {resource} | {figures} | {'YES' if grows else 'no'} |")
    return is_steady


def main() -> int:
    parser = argparse.ArgumentParser(prog="bench/run --soak", description=__doc__)
    parser.add_argument("--moves", type=int, default=3000, help="the number of moves, and of reloads of each daemon")
    moves = parser.parse_args().moves
    if moves < MIN_MOVES:
        parser.error(f"--moves must be at least {MIN_MOVES}")

    settings = clusters.Layout(cloud={"propagation_delay": "0s"}, client_ms=100)
    with tempfile.TemporaryDirectory(prefix="vipward-bench-") as directory:
        world = World(Path(directory))
        try:
            with lab_with(world, settings, Path(directory, "soak")) as lab:
                return 0 if report(soak(lab, moves)) else 1
        finally:
            world.end()


if __name__ == "__main__":
    sys.exit(main())

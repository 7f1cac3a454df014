"""`vipward cleanup` on a director."""

from pathlib import Path

import network
from cluster import BINARY
from director import ADDRESS, Directors
from waiting import demand


def removes_the_synchronization(directory: Path) -> str:
    with Directors(directory, sync=True) as cluster:
        director = cluster["lb-a"]
        director.daemon.kill()
        with network.inside(director.name):
            services = network.run("ipvsadm", "-S", "-n")
            network.run(BINARY, "cleanup", "--all", "--config", str(director.config))
            left = network.run("ip", "address") + network.run("ipvsadm", "-L", "--daemon")
            demand(
                not any(word in left for word in ("vipward-sync", "sync daemon", f"{ADDRESS}/")),
                f"cleanup left:\n{left}",
            )
            demand(network.run("ipvsadm", "-S", "-n") == services, "cleanup changed the operator's services")
        return "the services are unchanged"


TESTS = {"cleanup removes the address, the tunnel and the sync daemons": removes_the_synchronization}

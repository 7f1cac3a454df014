"""Whether the standby receives the master's connections, and whether `status` and `wait` report that correctly."""

from contextlib import closing

import guide
import network
from connections import Connections
from director import ADDRESS, DIRECTORS, Directors, wait_for_sync
from failover import crash
from managed import COUNT, all_alive
from servers import PORTS
from waiting import demand, hold_for, wait_until

STRICT = {"ipv4__conf__all__rp_filter": 1, "ipv4__conf__default__rp_filter": 1, "ipv4__conf__eth0__rp_filter": 1}


class StrictDirectors(Directors):
    def prepare(self, name):
        network.set_sysctls(name, **STRICT)
        super().prepare(name)


def is_synced(machine):
    return machine.status()["lvs"]["synced"]


def with_a_strict_filter(directory):
    with StrictDirectors(directory, sync=True) as cluster:
        # `sysctl --system` also resets the filter of an existing interface.
        for name in DIRECTORS:
            network.set_sysctls(name, **{"ipv4__conf__vipward-sync__rp_filter": 1})

        with closing(Connections(ADDRESS, PORTS["NAT"], COUNT, push=True)) as downloads:
            wait_for_sync("lb-b", downloads)
            account = crash(cluster)
            all_alive([downloads], "after the failover")
        return account


def with_a_blocked_tunnel(directory):
    with Directors(directory, sync=True) as cluster:
        master = cluster["lb-a"]
        guide.execute("lb-b", "iptables -A INPUT -p udp --dport 4789 -j DROP")

        with closing(Connections(ADDRESS, PORTS["NAT"], 5, push=True)):
            wait_until("the master counts the connections", lambda: master.status()["lvs"]["connections"] == 5)
            wait_until("`synced` is false", lambda: is_synced(master) is False)
            hold_for(3, "`synced` stays false", lambda: is_synced(master) is False)

            guide.execute("lb-b", "iptables -F INPUT")
            wait_until("`synced` is true", lambda: is_synced(master))
        return "and true once the port is open"


def after_a_reboot(directory):
    with Directors(directory, sync=True) as cluster, closing(Connections(ADDRESS, PORTS["NAT"], COUNT)) as sessions:
        standby = cluster["lb-b"]
        wait_for_sync(standby.name, sessions)
        standby.daemon.stop()
        cluster.replace(standby)
        cluster.prepare(standby.name)
        standby.start()
        cluster.settle()

        for name in DIRECTORS:
            done = cluster[name].command("wait", "--timeout", "5s")
            output = done.stdout + done.stderr
            demand(done.returncode == 1 and f"of the {COUNT} LVS connections" in output, f"{name}: wait: {output}")

        def succeeds_with_traffic():
            sessions.talk(1)
            return standby.command("wait", "--timeout", "5s").returncode == 0

        wait_until("`wait` succeeds", succeeds_with_traffic)
        known = standby.status()["lvs"]["followed"]["known"]
        demand(known >= COUNT * 0.8, f"`wait` succeeded with {known} of {COUNT} connections")
        return f"it knew {known} of {COUNT}"


TESTS = {
    "synchronization: works with a strict rp_filter": with_a_strict_filter,
    "synchronization: the master's `synced` is false while the standby receives nothing": with_a_blocked_tunnel,
    "synchronization: `wait` waits until a rebooted standby knows the connections": after_a_reboot,
}

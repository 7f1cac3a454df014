"""A director that comes back knows no connection. It is preferred, and would take the address from the one that knows them all."""
from contextlib import closing

from director import ADDRESS, Directors, wait_for_sync
from failover import Users, all_alive, crash
from records import now
from waiting import demand, hold_for, wait_until

# LVS tells the other director again of a connection that it was told of itself after so many packets (sync_threshold).
PACKETS = 50 + 10


def comes_back(cluster):
    """lb-a starts again after a crash; returns when that was."""
    crash(cluster)
    at = now()
    cluster.replace(cluster["lb-a"])
    cluster.prepare("lb-a")
    cluster["lb-a"].start()
    return at


def without_sync(directory):
    """Hashing leads each packet to the server that knows the connection."""
    with Directors(directory, preempt=True, preempt_delay="1s") as cluster, closing(Users(listening=0)) as users:
        back = comes_back(cluster)
        preempted = cluster.moved(ADDRESS, cluster["lb-a"], since=back)
        asking, _ = users.outcomes()
        all_alive(asking, "nothing was said since before the crash")
        return f"it served again {preempted - back:.1f} s after its boot"


def with_sync(directory):
    """It waits until it was told of them."""
    with Directors(directory, sync=True, preempt=True, preempt_delay="1s") as cluster, closing(Users(asking=50)) as users:
        wait_for_sync("lb-b", users.listening["NAT"])
        back = comes_back(cluster)
        wait_until("lb-a is ready", lambda: cluster["lb-a"].status()["standing"] == "ready")
        hold_for(3, "lb-b leads while lb-a does not know its connections", lambda: cluster["lb-b"].group("lvs")["role"] == "master")
        followed = cluster["lb-a"].status()["lvs"]["followed"]
        demand(followed["known"] < followed["of"], f"lb-a knows {followed}")
        # lb-a preempts as soon as it knows four fifths of the connections, which can be before the last client has sent.
        # The remaining fifth must not include those that only the sync can save.
        wait_for_sync("lb-a", users.listening["NAT"])
        talked = now()
        for connections in users.asking.values():
            connections.talk(PACKETS)
        preempted = cluster.moved(ADDRESS, cluster["lb-a"], since=back)
        demand(preempted > talked, "lb-a took the address before the connections were known there")
        asking, listening = users.outcomes()
        all_alive(asking, "the client speaks next")
        all_alive(listening, "only the server speaks")
        wait_until("no director complains", lambda: not any("lvs" in cluster[name].alarms() for name in ("lb-a", "lb-b")))
        return f"it knew {followed['known']} of {followed['of']}, and served {preempted - talked:.1f} s after the clients began to send"


TESTS = {
    "a preferred director returns with an empty table: without sync no idle connection breaks": without_sync,
    "a preferred director returns with an empty table: with sync it waits until it knows the connections": with_sync,
}

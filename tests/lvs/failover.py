"""A director dies, or comes back: what becomes of the connections through it."""
from contextlib import closing

from connections import Connections, Stream, outcomes, shown
from director import ADDRESS, Directors, wait_for_sync
from records import now
from servers import PORTS
from waiting import demand

# Far above what is measured, and far below what a client bears: detection 0.6 s, one call, and what TCP's timer adds.
INTERRUPTION_MS = 5000


class Users:
    """By the way in which a service forwards: connections on which the client speaks next, those on which only the server does, a busy one."""

    def __init__(self, asking=200, listening=50):
        self.asking = {way: Connections(ADDRESS, port, asking) for way, port in PORTS.items()}
        self.listening = {way: Connections(ADDRESS, port, listening, push=True) for way, port in PORTS.items()}
        self.streams = {way: Stream(ADDRESS, port) for way, port in PORTS.items()}

    def outcomes(self):
        """Two tables, by way."""
        found = outcomes([*self.asking.values(), *self.listening.values()])
        return dict(zip(PORTS, found)), dict(zip(PORTS, found[len(PORTS) :]))

    def interruptions(self):
        """Of the busy connections, in milliseconds; they are to go on."""
        for way, stream in self.streams.items():
            demand(not stream.broken, f"{way}: the busy connection broke: {stream.broken}")
            demand(stream.silence_ms() < INTERRUPTION_MS, f"{way}: the busy connection was silent for {stream.silence_ms():.0f} ms")
        return "busy connections waited " + ", ".join(f"{way} {stream.silence_ms():.0f}" for way, stream in self.streams.items()) + " ms"

    def close(self):
        for some in (self.streams, self.asking, self.listening):
            for connections in some.values():
                connections.close()


def all_alive(found, what):
    for way, outcome in found.items():
        demand(set(outcome) == {"alive"}, f"{way}: connections on which {what}: {shown(outcome)}")


def crash(cluster):
    """lb-a dies, lb-b takes over; how that went."""
    died = cluster["lb-a"].fail()
    moved = cluster.moved(ADDRESS, cluster["lb-b"], since=died)
    return f"address moved {1000 * (moved - died):.0f} ms after the crash"


def a_director_dies(directory):
    """Detection, one call, and what TCP's timer adds is all that clients see."""
    with Directors(directory, sync=True) as cluster, closing(Users()) as users:
        wait_for_sync("lb-b", users.listening["NAT"])
        account = crash(cluster)
        asking, listening = users.outcomes()
        all_alive(asking, "the client speaks next")
        all_alive(listening, "only the server speaks")
        return f"{account}; {users.interruptions()}"


def a_switchover(directory):
    """There and back."""
    with Directors(directory, sync=True) as cluster, closing(Users()) as users:
        for master, successor in (("lb-a", "lb-b"), ("lb-b", "lb-a")):
            wait_for_sync(successor, users.listening["NAT"])
            at = now()
            said = cluster[master].command("switchover", "lvs")
            demand(said.returncode == 0, f"{master}: switchover: {said.stderr}")
            cluster.moved(ADDRESS, cluster[successor], since=at)
            asking, listening = users.outcomes()
            all_alive(asking, "the client speaks next")
            all_alive(listening, "only the server speaks")
        return users.interruptions()


def without_sync(directory):
    """The same, to show what the sync is for."""
    with Directors(directory) as cluster, closing(Users()) as users:
        account = crash(cluster)
        asking, listening = users.outcomes()
        all_alive(asking, "the client speaks next")
        demand("alive" not in listening["NAT"], f"nothing has told lb-b of them, and yet there are {shown(listening['NAT'])}")
        return f"{account}; {users.interruptions()}; where only the server speaks: " + "; ".join(f"{way} {shown(found)}" for way, found in listening.items())


def without_anything(directory):
    """The same with LVS as it comes."""
    with Directors(directory, scheduler="rr", settings={}) as cluster, closing(Users()) as users:
        account = crash(cluster)
        for found in users.outcomes():
            for way, outcome in found.items():
                demand("alive" not in outcome, f"{way}: lb-b cannot know these connections, and yet there are {shown(outcome)}")
        return f"{account}; all connections are lost"


TESTS = {
    "a director dies: with sync no connection breaks": a_director_dies,
    "a planned switchover, there and back: with sync no connection breaks": a_switchover,
    "a director dies: without sync those through NAT are lost on which only the server speaks": without_sync,
    "a director dies: without sync and hashing all are lost": without_anything,
}

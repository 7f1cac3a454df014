"""The recipes of config/sessions/README.md: whether people stay logged in when a balancer dies. The files of config/sessions run as they are shipped."""

import secrets
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from application import signed_cookie
from judging import demand, judge, wait_until
from world import CLIENTS, LB_A, LB_B, World, agreed_master

REPOSITORY = Path(__file__).resolve().parents[2]
NAMES = {"nginx": "Nginx", "haproxy": "HAProxy"}
RECIPES = []


def recipe(title, **programs):
    """One test for each program, with arguments of its own."""

    def add(function):
        RECIPES.extend((title.format(NAMES[program]), function, (program, *arguments)) for program, arguments in programs.items())
        return function

    return add


def log_in(people, path):
    """All of them through lb-a, where they are logged in then. In the order of their servers."""
    servers = {person: person.log_in(LB_A, path) for person in people}
    demand(len(set(servers.values())) == 2, "all logins were at the same server: nothing can be learned from them")
    return sorted(people, key=servers.get)


def still(people, path):
    """How many are logged in at lb-b."""
    return sum(person.is_logged_in(LB_B, path) for person in people)


def all_still(people, path):
    logged_in = still(people, path)
    demand(logged_in == len(people), f"only {logged_in} of {len(people)} are still logged in")
    return f"{logged_in} of {len(people)} still logged in"


def some_are_out(people, path):
    logged_in = still(people, path)
    demand(logged_in < len(people), "all are still logged in: the recipe's test proves nothing")
    return f"{logged_in} of {len(people)} still logged in"


def survive_both(world, program, store, path="/"):
    """First the balancer dies, then a server as well."""
    with world.serving(program, store):
        people = log_in(world.people(), "/")
        world.kill_a()
        all_still(people, path)
        world["app-1"].kill()
        return all_still(people, path)


@recipe("signed cookies, {}: lb-a killed, then app-1", nginx=("/",), haproxy=("/signed/",))
def signed(world, program, path):
    return survive_both(world, program, "signed", path)


@recipe("signed cookies, {}: forged, expired and unsigned ones get no further", haproxy=())
def forged(world, program):
    """A server would answer `nobody`."""
    with world.serving(program, "signed"):
        (person,) = world.people(CLIENTS[:1])
        person.log_in(LB_A, "/")
        demand(person.ask(LB_A, "/signed/")[0] == 200, "the true cookie is refused")
        cookies = false_cookies(person.cookies["session"], world.keys)
        for what, cookie in cookies.items():
            for path, refuser in {"/": "a server", "/signed/": "HAProxy"}.items():
                person.cookies["session"] = cookie
                status, _, server = person.ask(LB_A, path)
                demand(status == 401 and (server is None) == (refuser == "HAProxy"), f"{refuser} takes one that is {what} ({status})")
        return f"{len(cookies)} of {len(cookies)} refused, by HAProxy and by the servers"


def false_cookies(true, keys):
    """Each wrong in one way."""
    header, payload, signature = true.split(".")
    name = keys.split()[0]
    return {
        "changed": ".".join((header, signed_cookie.encode({"sub": "root", "exp": int(time.time()) + 60}), signature)),
        "unsigned": ".".join((signed_cookie.encode({"alg": "none", "kid": name}), payload, "")),
        "expired": token(keys, -1),
        "signed by another key": token(f"{name} {secrets.token_hex(32)}", 60),
        "signed by an unknown key": token(f"unknown {secrets.token_hex(32)}", 60),
        "no token": "x",
    }


def token(keys, lifetime):
    with tempfile.NamedTemporaryFile("w") as file:
        file.write(keys)
        file.flush()
        signed_cookie.KEYS = Path(file.name)
        return signed_cookie.sign("user-0", lifetime)


@recipe("signed cookies, {}: the key is changed in three steps", haproxy=())
def changed_key(world, program):
    former, new = world.keys, f"{secrets.token_hex(4)} {secrets.token_hex(32)}\n"
    with world.serving(program, "signed"):
        before, after = world.people(CLIENTS[:2])
        before.log_in(LB_A, "/")
        for lines in (former + new, new + former):
            world.share_keys(lines)
            world.reload_haproxy()
            demand(before.is_logged_in(LB_B, "/signed/"), "the former key's cookie is refused before its time")
        after.log_in(LB_A, "/")
        world.share_keys(new)
        world.reload_haproxy()
        demand(after.is_logged_in(LB_B, "/signed/"), "the new key's cookie is refused")
        demand(before.ask(LB_B, "/signed/")[0] == 401, "the former key's cookie is taken when the key is gone")
        return "nobody logged out before the former key is dropped"


@recipe("sessions in a server's memory, {}: lb-a killed, and people are logged out", nginx=(), haproxy=())
def in_memory(world, program):
    with world.serving(program, "memory"):
        people = log_in(world.people(), "/")
        world.kill_a()
        return some_are_out(people, "/")


@recipe("sessions in Redis, {}: lb-a killed, then app-1", nginx=(), haproxy=())
def in_redis(world, program):
    return survive_both(world, program, "redis")


@recipe("sessions in Redis, {}: the master crashes on a slow disk and is started again at once", haproxy=())
def redis_restarts(world, program):
    master = wait_for_master()
    with world.serving(program, "redis"):
        people = log_in(world.people(), "/")

        # With `appendfsync everysec`, the first login after a pause starts a sync. The second is then acknowledged but not written.
        world.slow_down_disk(master)
        time.sleep(2.5)
        for person in people[:2]:
            person.log_in(LB_A, "/")

        world[master].kill(world.stores[master])
        world.stores[master] = world.start_store(master)
        return after_outage(people)


@recipe("sessions in Redis, {}: the master's machine dies", nginx=())
def redis_dies(world, program):
    master = wait_for_master()
    with world.serving(program, "redis"):
        people = log_in(world.people(), "/")
        world[master].kill()
        told = after_outage(people)
        people[0].log_in(LB_A, "/")
    world.stores[master] = world.start_store(master)
    world.start_sentinel(master)
    return told


def wait_for_master():
    """Returns the master's name when a failover is possible. Even a quick restart may have swapped the roles."""
    return wait_until("all Sentinels agree on a master with a replica", agreed_master)


def after_outage(people):
    """Of the store. Until it is over, the servers answer 503."""
    began = time.monotonic()
    wait_until("the store answers", lambda: people[0].ask(LB_B, "/")[0] != 503)
    took = time.monotonic() - began
    return f"{all_still(people, '/')} after {took:.1f} s"


@recipe("TLS tickets, {}: lb-a killed, and the session is resumed at lb-b", nginx=(), haproxy=())
def tickets(world, program):
    keys = [secrets.token_bytes(80) for _ in range(4)]
    world.share_tickets(keys[:3])
    same = resumed(world, program)
    world.share_tickets(keys[1:], ["lb-b"])
    renewed = resumed(world, program)
    world.share_tickets([secrets.token_bytes(80) for _ in range(3)], ["lb-b"])
    other = resumed(world, program)
    demand((same, renewed, other) == (True, True, False), f"resumed with the same keys: {same}; with the next at lb-b: {renewed}; with others: {other}")
    return "also when lb-b has the next key already; not with other keys"


def resumed(world, program):
    """Whether lb-b takes up a TLS session that lb-a began."""
    with world.serving(program, "memory"):
        (person,) = world.people(CLIENTS[:1])
        person.ask(LB_A, "/")
        demand(not person.resumed, "a first connection has nothing to resume")
        world.kill_a()
        person.ask(LB_B, "/")
        return person.resumed


@recipe("sessions in a server's memory, a cookie leads there, {}: lb-a killed", nginx=(), haproxy=())
def same_server(world, program):
    with world.serving(program, "memory"):
        people = log_in(world.people(), "/memory/")
        world.kill_a()
        return all_still(people, "/memory/")


@recipe("sessions in a server's memory, {} has a table with peers: lb-a killed", haproxy=())
def table(world, program):
    with world.serving(program, "memory"):
        people = log_in(world.people(CLIENTS), "/devices/")
        wait_until("lb-b has lb-a's table", lambda: world.table_size("lb-b") == len(people))
        world.kill_a()
        return all_still(people, "/devices/")


@recipe("the same, but lb-b has not heard of the table: people are logged out", haproxy=())
def table_of_one(world, program):
    with world.serving(program, "memory"):
        world["lb-b"].kill()
        people = log_in(world.people(CLIENTS), "/devices/")
        world.kill_a()
        world.start_balancer("lb-b", program)
        return some_are_out(people, "/devices/")


@recipe("sessions in Redis, {}: it came back as replica, and the other dies", nginx=())
def redis_returns(world, program):
    master = wait_for_master()
    with world.serving(program, "redis"):
        people = log_in(world.people(), "/")
        world[master].kill()
        return after_outage(people)


def start_guest():
    """What needs a kernel with conntrack has one of its own, and runs meanwhile."""
    command = [REPOSITORY / "tests/harness/guest", "run", "-t", "400", sys.executable, "-BS", "tests/recipes/directors.py"]
    return subprocess.Popen(command, cwd=REPOSITORY, stdout=subprocess.PIPE, text=True)


def told_by(guest):
    told = guest.communicate()[0].splitlines()
    print(*told, sep="\n")
    if guest.returncode:
        told.append(judge("DNAT, in the guest", demand, False, f"it ended with {guest.returncode}"))
    return told


def main():
    guest = start_guest()
    with tempfile.TemporaryDirectory() as directory:
        world = World(Path(directory))
        told = [judge(title, function, world, *arguments) for title, function, arguments in RECIPES]
    told += told_by(guest)
    passed, failed = (sum(line.startswith(f"   {outcome}: ") for line in told) for outcome in ("ok", "FAILED"))
    print(f"{passed} passed, {failed} failed, 0 skipped")
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())

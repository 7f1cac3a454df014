"""A machine that is worse off than the other gives its group away before it fails."""
import json

from host import Service
from lab import demand, wait_until
from records import now
from scenarios import scenario

PORT = 8080
BACKENDS = f'[prevention]\nmode = "act"\nbackends = ["10.0.1.12:{PORT}", "10.0.9.12:{PORT}"]\n'


def signal(node, name):
    found = [signal for signal in json.loads(node.get("/v1/signals"))["signals"] if signal["name"] == name]
    demand(found, f"{node} has not looked yet")
    return found[0]


@scenario("prevention", "the master alone loses its way to the backends: its group moves to the node that reaches them", extra=BACKENDS)
def backends(lab):
    # Given backends that both balancers reach,
    backend = Service(lab.witness, "backend", ["python3", "-m", "http.server", PORT])
    backend.start()
    master, standby = lab.start()
    wait_until("both reach them", lambda: all(signal(node, "backends")["value"] == 0 for node in (master, standby)))
    # when the master's way to them is cut, and nothing else,
    since = now()
    master.filter.add("backends", out=[f"tcp dport {PORT} drop"])
    # then the other takes over, as in a planned switchover.
    account = lab.moved(to=standby, since=since, cause="preventive", within=120)
    decided = wait_until("it tells why", lambda: master.journal("prevention-decided", since=since, outcome="moved"))[0]
    demand("of the backends are not responding" in decided["reason"], f"the journal says {decided['reason']}")
    demand(signal(master, "backends")["peers"][standby.name] == 0, "the master does not see what the other reaches")
    shown = master.command("signals")
    demand("raised" in shown.stdout, shown.stdout + shown.stderr)
    backend.kill()
    lab.harmless_from_now()
    lab.healthy()
    lab.stays_with(standby)
    return f"{account}\n{shown.stdout}"

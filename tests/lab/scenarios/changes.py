"""What is changed while the cluster serves: its version, a voter's machine, the certificates of its links."""
import shutil
import signal

from configuration import ARBITER
from lab import LINK_PORT, demand, wait_until
from records import now
from scenarios import scenario
from scenarios.consistency_repair import Sniffed
from scenarios.planned import restarts
from scenarios.voters import undisturbed
from topology import link_address, run

HOLD = {"on_stop": "hold"}
# Each node's own directory stands for HOST.
TLS = {"tls": {"cert": "HOST/node.pem", "key": "HOST/node.key", "ca": "HOST/ca.pem"}}
KEY = ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes"]

scenario("hold", "with an arbiter for a third vote: nothing moves, nothing is lost", timing=HOLD, arbiter=ARBITER)(restarts)


def update(node, version):
    """Its daemon is replaced by one that speaks to the others as that version."""
    node.stop()
    node.daemon.command = [*node.daemon.command[:6], "--protocol", version]
    node.start()


def crashes(lab, master, standby):
    """The master's host dies, refused connections tell, and the standby serves."""
    dead = now()
    master.die()
    account = lab.moved(to=standby, since=dead, cause="master-crashed")
    return account


@scenario("upgrade", "a version after the other, node by node: nothing moves, nothing is lost", timing=HOLD)
def node_by_node(lab):
    # Given a cluster that serves,
    master, standby = lab.start()
    since = now()
    # when each daemon in its turn is replaced by one of the next version, the master's last,
    for node in (lab.witness, standby, master):
        update(node, "1.3")
        # then old and new are a cluster, whichever are which.
        demand(lab.healthy()[0] is master, f"{master} does not lead any more")
    undisturbed(lab, since)
    # One that is two versions ahead is not understood: it is told which to take first, and nothing moves.
    update(lab.witness, "1.5")
    for node in lab.balancers:
        wait_until(f"{node} alarms", lambda n=node: "redundancy-lost" in n.alarms())
    said = "uses protocol version 1.5, but this node uses 1.3: upgrade one minor version at a time"
    wait_until("the log says why", lambda: any(said in (node.directory / "log").read_text(encoding="utf-8") for node in lab.balancers))
    update(lab.witness, "1.4")
    lab.harmless_from_now()
    demand(lab.healthy()[0] is master, f"{master} does not lead any more")
    undisturbed(lab, since)
    lab.users.settled()
    lab.expect(lost_requests_allowed=0)
    lab.stays_with(master)
    return f"4 daemons replaced, 0 of {len(lab.users.requests(since))} requests lost"


@scenario("upgrade", "the master dies half-way: a newer standby is elected by an older witness")
def half_way(lab):
    master, standby = lab.start()
    update(lab.witness, "1.1")
    lab.healthy()
    wait_until("the witness may vote again", lambda: not lab.witness.status()["muted_ms"])
    account = crashes(lab, master, standby)
    # And the older one comes back as its standby.
    master.start()
    lab.harmless_from_now()
    demand(lab.healthy()[0] is standby, f"{master} took the group back")
    return account


@scenario("hold", "a configuration that takes restarts: the master's last, and nothing is lost", timing={**HOLD, "probation": "1s"})
def other_groups(lab):
    # Given a cluster that serves,
    master, standby = lab.start()
    since = now()
    # when every node gets a file with one more group, and each daemon is restarted, the master's last,
    for node in (lab.witness, standby, master):
        text = node.config.read_text(encoding="utf-8")
        node.config.write_text(text.replace("[[groups]]", '[[groups]]\nname = "mail"\npriority = { lb-a = 2, lb-b = 1 }\n\n[[groups]]', 1), encoding="utf-8")
        node.stop()
        node.start()
        if node is not master:
            wait_until(f"{node} hears the others", lambda n=node: all(link["up"] for peer in n.status()["peers"] for link in peer["links"]))
    # then the master leads on with the new file, and all are equal again.
    lab.harmless_from_now()
    wait_until("the new group has a master", lambda: master.group("mail")["master"])
    demand(lab.healthy()[0] is master, f"{master} does not lead any more")
    undisturbed(lab, since)
    lab.users.settled()
    lab.expect(lost_requests_allowed=0)
    lab.stays_with(master)
    return f"0 of {len(lab.users.requests(since))} requests lost"


def replaced(lab, which):
    # Given a cluster that serves,
    master, standby = lab.start()
    since, machine = now(), standby if which == "standby" else lab.witness
    # when a machine is gone, and one of its name starts at other addresses, with an empty disk,
    machine.stop()
    old = [link_address(machine.name, link) for link in (0, 1)]
    new = [f"{address[:-2]}4{address[-1]}" for address in old]  # .12 becomes .42; the refresh scenarios use .32
    for link, address in enumerate(new):
        run("ip", "-n", machine.name, "addr", "replace", f"{address}/32", "dev", f"eth{link}")
    for node in lab:
        text = node.config.read_text(encoding="utf-8")
        for before, after in zip(old, new):
            text = text.replace(f"{before}:{LINK_PORT}", f"{after}:{LINK_PORT}")
        node.config.write_text(text, encoding="utf-8")
    for path in machine.state.iterdir():
        if not path.name.startswith("journal"):  # The judge reads on.
            shutil.rmtree(path) if path.is_dir() else path.unlink()
    machine.start()
    # and the others are told, one after the other,
    others = [node for node in lab if node is not machine]
    for node in others:
        node.daemon.send_to_master(signal.SIGHUP)
        wait_until(f"{node} has the new list", lambda n=node: n.journal("voters-changed", since=since))
    # which is over when no list of before counts any more,
    for node in others:
        wait_until(f"{node} has one list", lambda n=node: "former" not in n.journal("voters-changed", since=since)[-1])
    # then the master has led on, and no user has noticed.
    demand(lab.healthy()[0] is master, f"{master} does not lead any more")
    undisturbed(lab, since)
    # With the new machine's vote the standby takes over.
    return crashes(lab, master, standby)


scenario("voters", "the witness is replaced by another machine, which votes for a successor")(lambda lab: replaced(lab, "witness"))
scenario("voters", "the standby is replaced by another machine, which takes over")(lambda lab: replaced(lab, "standby"))
scenario("voters", "the same with an arbiter, whose vote bridges the change", arbiter=ARBITER)(lambda lab: replaced(lab, "standby"))


def certify(node, authority, days):
    """A new certificate for a node, as docs/security.md makes it."""
    own = [*KEY, "-days", str(days), "-subj", f"/CN={node.name}", "-addext", f"subjectAltName=DNS:{node.name}", "-addext", "basicConstraints=critical,CA:FALSE"]
    run(*own, "-CA", f"{authority}/ca.pem", "-CAkey", f"{authority}/ca.key", "-keyout", str(node.directory / "node.key"), "-out", str(node.directory / "node.pem"))
    (node.directory / "node.key").chmod(0o600)
    shutil.copy(f"{authority}/ca.pem", node.directory / "ca.pem")


@scenario("tls", "links over mutual TLS: certificates renewed under way, and then the master dies", security=TLS)
def encrypted(lab):
    # Given links over mutual TLS,
    run(*KEY, "-days", "3650", "-subj", "/CN=lab", "-keyout", str(lab.directory / "ca.key"), "-out", str(lab.directory / "ca.pem"))
    for node in lab:
        certify(node, lab.directory, 100)
    master, standby = lab.start()
    since = now()
    with Sniffed(lab, master) as sniffed:
        wait_until("heartbeats pass", lambda: len(sniffed.path.read_bytes()) > 10_000)
    demand(not sniffed.has("HTTP/1.1 200 OK"), "the links are not encrypted")
    # when every node gets a new certificate, without a signal,
    for node in lab:
        certify(node, lab.directory, 200)
    for node in lab:
        left = lambda n=node: n.metric("vipward_certificate_expiry_seconds") > 150 * 86_400  # noqa: E731
        wait_until(f"{node} has its new certificate", left)
    # then nothing is lost;
    demand(lab.healthy()[0] is master, f"{master} does not lead any more")
    undisturbed(lab, since)
    # and when the master's host dies, refused connections tell as soon as they do without TLS.
    return crashes(lab, master, standby)

"""An instance refresh: machines of the same names at other addresses, with empty disks, take the places of lb-b and of the witness, while lb-a stays."""
import json
import signal

from configuration import ARBITER
from lab import LINK_PORT, QUIET_SECONDS, demand, hold_for, wait_until
from records import now
from topology import link_address

from scenarios import scenario

TIMING = {"probation": "1s"}
NEW = ("lb-b-2", "witness-2")


# --- what operators do --------------------------------------------------------------------------------------------------------------------------


def launch(lab, machine, *listed):
    """A new machine's first boot, with these successors in its file (itself alone unless told)."""
    machine.configure(lab.configuration(*(listed or (machine,))))
    machine.start()


def told(lab, nodes, *listed):
    """Nodes get the file with these successors and are reloaded, one after the other; returns when the change is over."""
    voters = [{machine.node: machine for machine in listed}.get(name, lab.machines[name]) for name in lab.settings.members]
    lab.lists.append([machine.name for machine in voters])
    lab.hosts |= {machine.node: machine for machine in listed}
    since = now()
    for node in nodes:
        node.configure(lab.configuration(*listed))
        node.daemon.send_to_master(signal.SIGHUP)
    for node in nodes:
        refused = lambda n=node: n.journal("reload-refused", since=since)  # noqa: E731
        wait_until(f"{node} counts by the new list alone", lambda n=node, r=refused: r() or counts_by(n, voters))
        demand(not refused(), f"{node} refuses the list: {refused()}")


def restart(node):
    """Its daemon alone, as `systemctl restart` does it."""
    node.stop()
    node.start()


def restart_with(node, configuration):
    """Its daemon alone, with another file."""
    node.stop()
    node.configure(configuration)
    node.start()


def restart_alone(node):
    """That of a master when nobody can take over: it leads again."""
    since = now()
    restart(node)
    wait_until(f"{node} leads again", lambda: node.elections_won(since))


def well(lab):
    """What operators wait for before they touch the next node: all are ready, and vote again. Returns the master."""
    master = lab.healthy()[0]
    wait_until("every node votes", lambda: not any(node.status()["muted_ms"] for node in lab))
    return master


# --- what must be so ----------------------------------------------------------------------------------------------------------------------------


def led_by_first(lab):
    """The cluster serves, lb-a leads, and from now on the account is kept."""
    lab.cloud.associate("lb-a")
    master, standby = lab.start()
    demand(master is lab["lb-a"], f"{master} leads, and the address was at lb-a")
    return master, standby, lab.witness, *(lab.machines[name] for name in lab.settings.successors)


def counts_by(node, machines):
    """Whether its disk has these voters, and no list of before."""
    state = json.loads((node.state / "state.json").read_text(encoding="utf-8"))
    wanted = {machine.node: ",".join(f"{link_address(machine.name, link)}:{LINK_PORT}" for link in (0, 1)) for machine in machines}
    voters = {name: at for name, at in (state.get("voters") or {}).items() if name != "#arbiter"}
    former = state.get("former_voters") or state.get("further_voters")
    demand(voters == wanted and not former, f"{node} counts by {voters} and {former}, not by {wanted} alone")
    return True


def one_list(lab):
    """Every node that is left counts by the machines that are left, and by no list of before: so say its disk and its journal."""
    for node in lab:
        counts_by(node, lab)
        changed = node.journal("voters-changed")
        demand(not changed or "former" not in changed[-1], f"the journal of {node} ends with {changed[-1:]}")
    return True


def served(lab, since):
    """No request was lost but those just before the address moved, when its machine was gone already, or under way."""
    lab.users.settled()
    moves, patience = [move["at"] for move in lab.cloud.moves(since=since)], lab.detection_ms / 1000
    lost = [line for line in lab.users.lost(since) if not any(line["at"] - 0.05 <= at <= line["at"] + line["took"] + patience for at in moves)]
    lab.none_of(lost)
    return f"{len(moves)} moves, {len(lab.users.lost(since))} of {len(lab.users.requests(since))} requests lost, outage {lab.users.outage_ms(since):.0f} ms"


def idle(lab, *machines, since=0):
    """These have never led, nor tried to change anything in the cloud."""
    for machine in machines:
        won, begun = machine.elections_won(since), machine.journal("call-started", since=since)
        demand(not won, f"{machine} led: {won}")
        demand(not begun and not lab.cloud.attempts(machine.name, since), f"{machine} made calls: {begun or lab.cloud.attempts(machine.name, since)}")


def refreshed(lab, since, moves):
    """One master, one list, and users who noticed nothing but so many handovers."""
    lab.harmless_from_now()
    master = lab.healthy()[0]
    wait_until("all count by one list", lambda: one_list(lab))
    lab.expect(moves={"web": [moves, moves]}, master={"web": master.name})
    return f"{master} leads; {served(lab, since)}"


# --- one voter at a time ------------------------------------------------------------------------------------------------------------------------


@scenario("refresh", "each new machine launched before the old one is terminated", timing=TIMING, successors=NEW)
def launched_first(lab):
    # Given a cluster that serves,
    first, standby, witness, new_standby, new_witness = led_by_first(lab)
    since = now()
    # when lb-b is replaced,
    launch(lab, new_standby)
    told(lab, [first, witness], new_standby)
    standby.terminate()
    # lb-a's daemon is restarted, which hands over to the new machine,
    well(lab)
    restart(first)
    demand(well(lab) is new_standby, f"{new_standby} does not lead")
    # and the witness is replaced as well,
    launch(lab, new_witness, new_standby, new_witness)
    told(lab, [new_standby, first], new_standby, new_witness)
    witness.terminate()
    # then the new machines and lb-a are the cluster, and the old ones have done nothing.
    idle(lab, standby, witness)
    return refreshed(lab, since, moves=1)


@scenario("refresh", "each old machine terminated before the new one is launched", timing=TIMING, successors=NEW)
def terminated_first(lab):
    # Given a cluster that serves,
    first, standby, witness, new_standby, new_witness = led_by_first(lab)
    since = now()
    # when lb-b is gone, lb-a's daemon is restarted before there is another standby,
    standby.terminate()
    restart_alone(first)
    launch(lab, new_standby)
    told(lab, [first, witness], new_standby)
    # and the same becomes of the witness,
    witness.terminate()
    launch(lab, new_witness, new_standby, new_witness)
    told(lab, [first, new_standby], new_standby, new_witness)
    # then lb-a has led on, and nobody has noticed.
    idle(lab, standby, witness)
    return refreshed(lab, since, moves=0)


@scenario("refresh", "both machines launched at once, and both old ones terminated at once", timing=TIMING, successors=NEW)
def both_at_once(lab):
    # Given a cluster that serves,
    first, standby, witness, new_standby, new_witness = led_by_first(lab)
    since = now()
    # when both new machines boot with the final list, and the others are told one voter at a time, lb-a's daemon restarted in between,
    launch(lab, new_standby, new_standby, new_witness)
    launch(lab, new_witness, new_standby, new_witness)
    told(lab, [first, witness], new_standby)
    restart_alone(first)
    told(lab, [first], new_standby, new_witness)
    standby.terminate()
    witness.terminate()
    # then lb-a has led on, and nobody has noticed.
    idle(lab, standby, witness)
    return refreshed(lab, since, moves=0)


@scenario("refresh", "the witness first, and lb-b while it leads", timing=TIMING, successors=NEW)
def witness_first(lab):
    # Given a cluster that serves,
    first, standby, witness, new_standby, new_witness = led_by_first(lab)
    since = now()
    # when the witness is replaced,
    launch(lab, new_witness)
    told(lab, [first, standby], new_witness)
    witness.terminate()
    # lb-a's daemon is restarted, which hands over to the old lb-b,
    well(lab)
    restart(first)
    demand(well(lab) is standby, f"{standby} does not lead")
    # and that is terminated, which hands back, and replaced,
    standby.terminate()
    gone = now()
    launch(lab, new_standby, new_standby, new_witness)
    told(lab, [first, new_witness], new_standby, new_witness)
    # then lb-a leads again, with the new machines.
    idle(lab, witness)
    idle(lab, standby, since=gone)
    return refreshed(lab, since, moves=2)


# --- all at once --------------------------------------------------------------------------------------------------------------------------------


def waits(machine):
    """Its standing's reason while it starts nothing."""
    status = machine.status()
    demand(status["standing"] == "joining" and status["standing_reason"], f"{machine} is {status['standing']}: {status['standing_reason']}")
    return status["standing_reason"]


@scenario("refresh", "all at once: the new machines found nothing beside the old cluster, until an operator's word", timing=TIMING, successors=NEW)
def found_nothing(lab):
    # Given a cluster that serves,
    first, standby, witness, *new = led_by_first(lab)
    since = now()
    # when both new machines boot with the final list, of which lb-a knows nothing,
    for machine in new:
        launch(lab, machine, *new)
    # then they start nothing, also while lb-a's daemon is away for a moment, nor when they have forgotten what it told them;
    lab.unmoved(since, served=True)
    first.stop()
    lab.users.served_by(standby)
    lab.unmoved(now(), served=True)
    for machine in new:
        restart(machine)
    lab.unmoved(now(), seconds=2 * QUIET_SECONDS, served=True)
    first.start()
    demand(well(lab) is standby, f"{standby} does not lead")
    idle(lab, *new)
    # they say for whom they wait, and lb-a alarms.
    for machine in new:
        wait_until(f"{machine} says why it waits", lambda m=machine: first.name in waits(m), within=10)
    twins = lambda: " ".join(alarm["message"] for alarm in first.status()["alarms"] if alarm["name"] == "duplicate-node")  # noqa: E731
    wait_until(f"{first} alarms, and names them", lambda: all(link_address(machine.name, 0) in twins() for machine in new), within=10)
    # Nor may an operator found anything beside a cluster that lives.
    refused = new[0].command("bootstrap")
    demand(refused.returncode == 1 and first.name in refused.stderr, f"bootstrap: exit {refused.returncode}: {refused.stdout}{refused.stderr}")
    # Nor with that file on lb-a, as long as an old machine speaks to it: he is told which one to stop first.
    restart_with(first, lab.configuration(*new))
    lab.unmoved(now(), served=True)
    refused = first.command("bootstrap", "--yes")
    demand(refused.returncode == 1 and "stop its daemon" in refused.stderr, f"bootstrap: exit {refused.returncode}: {refused.stdout}{refused.stderr}")
    restart_with(first, lab.configuration())
    demand(well(lab) is standby, f"{standby} does not lead")
    # When the old machines are gone, and lb-a has the file and is restarted,
    standby.terminate()
    witness.terminate()
    lab.hosts |= {machine.node: machine for machine in new}
    lab.lists.append([first.name, *(machine.name for machine in new)])
    restart_with(first, lab.configuration(*new))
    hold_for(QUIET_SECONDS, "nobody leads", lambda: all(waits(machine) for machine in new))
    idle(lab, *new)
    # then an operator's word on lb-a makes one cluster of them, and the address has served all the time.
    done = first.command("bootstrap")
    demand(done.returncode == 0, f"bootstrap: exit {done.returncode}: {done.stdout}{done.stderr}")
    return refreshed(lab, since, moves=2)


# --- a pair with an arbiter ---------------------------------------------------------------------------------------------------------------------


@scenario("refresh", "with an arbiter: the new standby launched before the old one is terminated", timing=TIMING, successors=NEW[:1], arbiter=ARBITER)
def pair_launched_first(lab):
    # Given a pair that serves,
    first, standby, _, new_standby = led_by_first(lab)
    since = now()
    # when the standby is replaced, and lb-a's daemon restarted while the old one lives,
    launch(lab, new_standby)
    told(lab, [first], new_standby)
    well(lab)
    restart(first)
    # then the new one leads, and the old one has done nothing.
    demand(well(lab) is new_standby, f"{new_standby} does not lead")
    standby.terminate()
    idle(lab, standby)
    return refreshed(lab, since, moves=1)


@scenario("refresh", "with an arbiter: the old standby terminated before the new one is launched", timing=TIMING, successors=NEW[:1], arbiter=ARBITER)
def pair_terminated_first(lab):
    # Given a pair that serves,
    first, standby, _, new_standby = led_by_first(lab)
    since = now()
    # when the standby is gone, lb-a's daemon is restarted, with the arbiter alone beside it, and there is a new one,
    standby.terminate()
    restart_alone(first)
    launch(lab, new_standby)
    told(lab, [first], new_standby)
    # then lb-a has led on, and nobody has noticed.
    idle(lab, standby)
    return refreshed(lab, since, moves=0)

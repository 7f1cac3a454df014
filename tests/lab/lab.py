"""One scenario's cluster, and the verbs that scenarios are written in: given, when, then."""
import json
from typing import Any

from balancer import Truth
from cloud import Cloud
from host import BALANCERS, LINK_PORT
from judge.tolerances import JOURNAL_TAIL, SIGNAL
from judge.verdict import timeouts_of
from late_answers import missed_deadline
from layouts import Layouts
from records import Lines, both_clocks, now, read_lines
from retries import MIN_STALL_MS, Failure
from topology import link_address
from users import Users
from waiting import Unmet, demand, hold_for, wait_until

# Well beyond the master-down interval of most scenarios: a move that is to come has come by then.
QUIET_SECONDS = 2
__all__ = ["BALANCERS", "LINK_PORT", "Lab", "QUIET_SECONDS", "Unmet", "demand", "hold_for", "wait_until"]


class Lab:
    """What a scenario gets: `lab["lb-a"]`, `lab.cloud`, `lab.users`."""

    def __init__(self, world, scenario, directory, is_shared=False):
        self.is_shared = is_shared  # Whether other tests use the cores, so that no duration is judged.
        world = scenario.settings.view(world)
        self.world, self.scenario, self.settings, self.directory = world, scenario, scenario.settings, directory
        self.faults = Lines(directory / "faults.jsonl")
        self.processes = Lines(directory / "processes.jsonl")
        self.hosts = {name: world.hosts[name] for name in scenario.settings.members}  # Who has each name now.
        self.machines = {**self.hosts, **{name: world.successor(name) for name in scenario.settings.successors}}
        self.lists = [[*self.hosts]]  # Of voters, by machine, as they were in force one after the other.
        for filter_ in (host.filter for host in self.machines.values()):
            filter_.clear()
        world.clean()
        configuration = self.configuration()
        for host in self.machines.values():
            environment = self.settings.daemon_environment(host.name)
            host.prepare(directory, world.sockets, configuration, environment, self.faults, self.processes, self.settings.admin_listen)
            if any("process" in check for check in self.settings.checks):
                host.isolate_processes()
        if self.settings.dual_stack:
            world.ipv6.enable(self.balancers)
        self.truth = Truth(self.balancers, directory / "configurations.jsonl") if self.settings.consistency else None
        self.layouts = Layouts(self)
        self.cloud = Cloud(world, directory, self.faults)
        self.users = Users(world.client, directory, self.settings.client_ms, is_shared)
        self.started, self.clock, self.faults_ended = now(), both_clocks(), None
        world.gateway.ask("begin", directory=str(directory), names={ids["interface"]: name for name, ids in world.nodes.items()})
        self.expected = {"moves": {group.name: [0, 0] for group in self.settings.groups}, "master": {}, "converges": True, "lost_requests_allowed": None}
        self.timing_failures = []

    def configuration(self, *successors):
        """What is the same in every node's file, with these machines in the places of those that had their names."""
        return self.settings.toml(self.world, f"{self.directory.name}/", {machine.node: machine.name for machine in successors})

    def __getitem__(self, name):
        return self.hosts[name]

    def __iter__(self):
        return iter(self.hosts.values())

    @property
    def balancers(self):
        return [self.hosts[name] for name in BALANCERS]

    @property
    def witness(self):
        """None where the third vote is in storage."""
        return self.hosts.get("witness")

    @property
    def detection_ms(self):
        """How long a silent master is waited for at least: misses * H."""
        return self.settings.heartbeat_ms * self.settings.misses

    # --- given ---------------------------------------------------------------------------------

    def start(self):
        """All hosts start; waits until the cluster is healthy and clients are served. Returns the master and the standby of the first group."""
        for host in self:
            host.start()
        master, standby = self.healthy()
        targets = [address for group in self.settings.groups for address in group.addresses]
        self.users.start(*targets)
        self.users.served_by(master, target=targets[0])
        return master, standby

    def healthy(self):
        """Waits until all nodes are well and agree; returns the master and the standby of the first group."""
        masters = wait_until("the cluster is healthy", self.masters_if_healthy)
        master = masters[self.settings.groups[0].name]
        return self[master], next(self[name] for name in BALANCERS if name != master)

    def masters_if_healthy(self):
        named = {}
        for node in self:
            demand(node.running(), f"{node.name} does not run; see {node.directory / 'log'}")
            status = node.status()
            demand(status["standing"] == "ready" or node is self.witness, f"{node.name} is {status['standing']}")
            demand(status["preflight"]["ok"], f"{node.name}: preflight: {status['preflight']['problems']}")
            for peer in status["peers"]:
                demand(all(link["up"] for link in peer["links"]), f"{node.name} does not hear {peer['name']} on every link")
            for group in status["groups"]:
                named.setdefault(group["name"], set()).add(group["master"])
        for name, masters in named.items():
            demand(len(masters) == 1 and None not in masters, f"the nodes name as master of {name}: {masters}")
        found = {name: masters.pop() for name, masters in named.items()}
        for group in self.settings.groups:
            self.demand_owned(group.name, found[group.name])
        return found

    def demand_owned(self, name, master):
        shown = self[master].group(name)
        demand(shown["role"] == "master", f"{master} is {shown['role']} of {name}")
        demand(all(address["ownership"] == "owned" for address in shown["addresses"]), f"{master}: {shown['addresses']}")
        for address in next(() if group.announced else group.addresses for group in self.settings.groups if group.name == name):
            holder = self.cloud.holder(address)
            demand(holder == self[master].name, f"the cloud shows {address} at {holder}, the master is {master}")

    # --- when ----------------------------------------------------------------------------------

    def harmless_from_now(self):
        """Tells the judge that the last fault has ended."""
        self.faults_ended = now()

    # --- then ----------------------------------------------------------------------------------

    def expect(self, **expected):
        """For the judge: moves={"web": [1, 1]}, master={"web": "lb-b"}, converges=True, lost_requests_allowed=10."""
        for key, value in expected.items():
            demand(key in self.expected, f"nothing is expected by the name of {key}")
            self.expected[key] = {**value} if isinstance(value, dict) else value

    def moved(self, to, since, cause=None, group="web", changes=1, within=45):
        """The group came to `to` after `since`, by so many calls; users are served there, and its journal says why. Returns an account."""
        settings = next(g for g in self.settings.groups if g.name == group)
        for address in settings.addresses:
            if not settings.announced:
                wait_until(f"{address} comes to {to}", lambda a=address: self.cloud.holder(a) == to.name, within)
            if self.users.running:
                self.users.served_by(to, target=address, within=within)
        wait_until(f"{to} owns its addresses", lambda: all(a["ownership"] == "owned" for a in to.group(group)["addresses"]), within)
        made = self.cloud.changes(since=since)
        demand(changes is None or len(made) == changes * len(settings.addresses), f"calls that changed something: {made}, not {changes} for each address")
        won = wait_until(f"{to} logs its election", lambda: [event for event in to.elections_won(since=since) if event["group"] == group], within)
        demand(cause in (None, won[-1]["cause"]), f"the journal says {won[-1]['cause']!r}, not {cause!r}")
        self.expect(moves={**self.expected["moves"], group: [1, 1]}, master={**self.expected["master"], group: to.name})
        told = wait_until(f"{to} gives its account", lambda: self.account_of(to, group, won[-1]["term"]), within)
        stages = ", ".join(f"{stage} {told[f'{stage}_ms']:.0f}" for stage in ("detect", "elect", "claim", "verify") if told[f"{stage}_ms"] is not None)
        if self.users.running:
            self.users.settled()
        seen = f"outage {self.users.outage_ms(since - 1, settings.addresses[0]):.0f} ms ({len(self.users.lost(since - 1))} lost)" if self.users.running else "no users"
        return f"{seen}, {won[-1]['cause']}: {stages} ms"

    def account_of(self, node, group, term):
        """The status's last failover, once it is that of `term`: a takeover is told when it is verified, and until then the one before."""
        told = node.status()["last_failover"]
        demand(told and told["term"] == term and told["group"] == group, f"it tells of {told}")
        return told

    def unmoved(self, since, seconds=QUIET_SECONDS, served=False):
        """For so long nothing changes in the cloud, and nothing has since `since`; with `served`, no request was lost either."""
        holders = self.world.gateway.ask("holders")
        hold_for(seconds, "nothing moves", lambda: self.world.gateway.ask("holders") == holders)
        changes = self.cloud.changes(since=since)
        demand(not changes, f"something was changed: {changes}")
        if served:
            self.nothing_lost(since)

    def timely(self, condition: object, message: str, start: float, end: float, min_stall_ms: float = MIN_STALL_MS) -> None:
        """Checks a bound on the duration of something between `start` and `end`. Never use this for a safety property.

        Only a quiet run judges it. A violation does not end the scenario, so that its remaining checks still run. See retries.py.
        """
        if not condition and not self.is_shared:
            self.timing_failures.append(Failure(message, ((start, end),), min_stall_ms))

    def nothing_lost(self, since: float, target: str | None = None) -> None:
        """Requests were sent, and none was lost. Timeouts are timing failures; any other loss ends the scenario."""
        self.users.settled()
        demand(self.users.requests(since, target), "no request was sent")
        self.none_of(self.users.lost(since, target))

    def none_of(self, lost: list[dict[str, Any]]) -> None:
        """Fails if there are lost requests."""
        if lost:
            failure = Failure(f"{len(lost)} requests were lost: {lost[:5]}", timeouts_of(lost))
            demand(failure.intervals, failure.message)
            self.timing_failures.append(failure)

    def gap_below(self, limit_ms: float, name: str, since: float, target: str | None = None) -> float:
        """Checks the longest gap between answers as a timing bound, and returns it in milliseconds."""
        gap, outage = self.users.longest_gap(since, target), self.users.outage_ms(since, target)
        demand(gap, f"{name}: no client was served")
        self.timely(outage < limit_ms, f"{name}: clients were not served for {outage:.0f} ms; the limit is {limit_ms:.0f} ms", *gap)
        return outage

    def stays_with(self, node, group="web"):
        """The judge is told who leads at the end."""
        self.expect(master={**self.expected["master"], group: node.name})

    def outage_below(self, milliseconds, since):
        """Users were not without service for longer. What the calls that changed something took, or waited for LocalStack, is no doing of the product's."""
        cloud = sum(call["landed"] - call["due"] for call in self.cloud.changes(since=since)) * 1000
        self.gap_below(milliseconds + cloud, f"with {cloud:.0f} ms for the cloud", since)

    def every_claim_is_explained(self):
        """The journals and the cloud's record agree on every change, each under an election with a cause; no term was won twice."""
        balancers = [machine for machine in self.machines.values() if machine.node in BALANCERS]
        made = {c["request_id"]: c for c in self.cloud.changes() if c["node"] in self.machines}
        for node in balancers:
            claims = {claim.get("request_id"): claim for claim in node.journal("call-finished", outcome="ok")}
            elections = node.elections_won()
            mine = {number for number, call in made.items() if call["node"] == node.name}
            # An answer that came after the time-out reached nobody; the journal has that call as one without a known outcome.
            in_time = lambda call: call["answered"] and call["answered"] - call["arrived"] < self.settings.call_timeout_ms / 1000  # noqa: E731
            answered = {number for number in mine if in_time(made[number]) and not self.killed_while_polling(made[number])}
            lost = sum(gap["lost"] for gap in node.journal("journal-gap"))  # After a full disk; the judge looks whether there was one.
            untold = {number for number in answered - claims.keys() if not missed_deadline(made[number], node.journal(), self.settings.call_timeout_ms / 1000)}
            demand(len(untold) <= lost, f"{node.name} changed something that its journal does not tell: {untold}")
            for number in mine & claims.keys():
                claim = claims[number]
                won = [event for event in elections if event["term"] == claim["term"] and event["seq"] < claim["seq"]]
                demand(won and won[-1].get("cause"), f"{node.name}: no election with a cause before {claim}")
        terms = [(event["group"], event["term"]) for node in balancers for event in node.elections_won()]
        demand(len(terms) == len(set(terms)), f"a term was won twice: {sorted(terms)}")
        return True

    def killed_while_polling(self, call: dict[str, Any]) -> bool:
        """Whether the caller of an asynchronous step was killed before a read had shown it the step's end."""
        if call.get("step") is None:
            return False
        reads = self.cloud.calls(node=call["node"], since=call["landed"])
        shown = next((read["arrived"] for read in reads if read["address"] == call["address"] and read["changing"] is False), now())
        kills = (row for row in read_lines(self.directory / "faults.jsonl") if (row["fault"], row["node"]) == ("kill", call["node"]))
        # A kill is recorded before its signal takes effect, so the node's last request can arrive after the record.
        return any(call["arrived"] - SIGNAL <= kill["at"] <= shown + JOURNAL_TAIL for kill in kills)

    def nobody_panicked(self):
        for node in self.machines.values():
            demand(not node.panicked(), f"{node.name} panicked; see {node.directory / 'log'}")

    # --- the end -------------------------------------------------------------------------------

    def settle(self):
        """What every scenario demands when its own demands are met."""
        wait_until("the event logs explain every claim", self.every_claim_is_explained)
        self.nobody_panicked()

    def end(self):
        """Ends all processes, and completes the record. Returns what the gateway says of itself."""
        self.users.stop()
        ended = now()  # Nothing after this is part of the record.
        for node in self.machines.values():
            for service in node.services():
                service.kill()
        self.cloud.filter.clear()
        if self.truth:
            self.truth.end()
        told = self.world.gateway.ask("end")
        for node in self.machines.values():
            node.end()
        self.write_scenario(ended)
        self.faults.close()
        return told

    def write_scenario(self, ended):
        nodes = {
            name: {
                "instance": self.world.nodes.get(name, {}).get("instance"), "interface": self.world.nodes.get(name, {}).get("interface"),
                "ip": link_address(name, 0), "role": "balancer" if machine.node in BALANCERS else "witness", "node": machine.node,
            }
            for name, machine in self.machines.items()
        }  # fmt: skip
        document = {
            "number": self.scenario.number, "title": self.scenario.title, "cluster": "lab", **self.settings.recorded(self.world), "nodes": nodes, "lists": self.lists,
            "started": self.started, "faults_ended": self.faults_ended, "ended": ended, "clock": self.clock, "clock_at_end": both_clocks(), "expect": self.expected,
            **self.layouts.recorded(),
        }  # fmt: skip
        (self.directory / "scenario.json").write_text(json.dumps(document, indent=1) + "\n", encoding="utf-8")

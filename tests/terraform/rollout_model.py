"""A model of Terraform, EC2 and the nodes, which replaces the adapters of terraform/rollout.

It raises AssertionError if the program terminates a node that the cluster needs. As in AWS, a command for an agent
that has gone offline is accepted, and remains in progress.
"""

import base64
import contextlib
import functools
import gzip
import hashlib
import io
import itertools
import json
import sys
import time
import tomllib
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path
from unittest import mock

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "terraform"))
from vipward_rollout import cli, node  # noqa: E402
from vipward_rollout.aws import ApiError, Command  # noqa: E402
from vipward_rollout.model import Failure, Instance, Json, Unreachable  # noqa: E402
from vipward_rollout.progress import Progress  # noqa: E402
from vipward_rollout.terraform import SavedPlan  # noqa: E402

MODULE = "module.vipward"
# The faulty images, by the stage that can detect them.
UNBOOTABLE, FAILS_CHECK, FAILS_PROBE = "unbootable", "fails the check", "fails the probe"
ARBITER = '[arbiter]\nkind = "s3"\nbucket = "votes"\n'
LAYOUTS = {
    "witness": {},
    "arbiter": {"names": ("lb-a", "lb-b"), "settings": ARBITER},
    "self-healing": {"self_healing": ("lb-a", "lb-b", "witness")},
    "active-active": {"masters": {"one": "lb-a", "two": "lb-b"}},
    "three load balancers": {"names": ("lb-a", "lb-b", "lb-c")},
}

parse_options = functools.cache(lambda *arguments: cli.parse(list(arguments)))


@functools.cache
def describe(configuration):
    settings, sha256 = tomllib.loads(configuration), hashlib.sha256(configuration.encode()).hexdigest()
    return {"configuration_sha256": sha256, "layout": node.layout(settings), "arbiter": node.arbiter(settings)}


class Killed(BaseException):
    pass


@contextlib.contextmanager
def simulated_time(on_sleep: Callable[[], None] = lambda: None) -> Iterator[None]:
    now = 0.0

    def sleep(seconds: float) -> None:
        nonlocal now
        now += seconds
        on_sleep()

    with mock.patch("time.sleep", sleep), mock.patch("time.monotonic", lambda: now):
        yield


class Screen(io.StringIO):
    def __init__(self) -> None:
        super().__init__()
        self.written_at = self.longest_silence = 0.0

    def write(self, text: str) -> int:
        self.longest_silence = max(self.longest_silence, time.monotonic() - self.written_at)
        self.written_at = time.monotonic()
        return super().write(text)


@dataclass
class Machine:
    id: str
    image: str
    files: str
    configuration: str
    standing: str = "ready"
    is_running: bool = True
    has_agent: bool = True
    is_registered: bool = True
    pause: str | None = None
    is_new: bool = False
    connections: int = 0
    # A weighted check that only this node fails, and an edit that its load balancer has not loaded.
    fails_alone: bool = False
    has_draft: bool = False


class World:
    def __init__(self, names=("lb-a", "lb-b", "witness"), masters=None, self_healing=(), settings=""):
        self.name, self.template_version = "web", 1
        self.names, self.self_healing, self.settings = names, self_healing, settings
        self.masters = dict(masters or {"web": "lb-a"})
        self.image, self.numbers = "old", itertools.count()
        self.machines = {name: self.new_machine() for name in names}
        self.arbiter_problem, self.probe_state = None, None
        self.other_changes, self.has_stale_alarm, self.untracked = [], False, set()
        self.switchover_options = []
        # The caller's resources that change with an instance, and whether one of them has `create_before_destroy`.
        self.followers, self.creates_first = [], False
        # The KMS key and the value of each version of the cluster key's parameter. None denies access.
        self.key_versions, self.has_decrypted = [("own", "first")], False
        # The serial number of Terraform's state, and what each saved plan does.
        self.serial, self.saved_plans = 0, {}
        # The result of each command, and the time at which it is available.
        self.commands = {}
        # The seconds that a request or an operation takes, by name.
        self.durations = {}

        self.history, self.served = [], {"old"}
        self.kill_after = None
        # What happens once, after an action on a node.
        self.events = {}
        # What happens whenever time has passed.
        self.on_sleep = lambda: None

    def roll_out(self, *arguments):
        """Returns the error, or an empty string."""

        def connect(cluster):
            self.cluster = cluster
            return self

        self.screen = Screen()
        with simulated_time(self.on_sleep), contextlib.redirect_stdout(self.screen):
            self.progress = Progress()
            try:
                cli.roll_out(parse_options("--timeout", "10", *arguments), self, connect, self.progress)
            except Failure as failure:
                return str(failure)
            finally:
                print()  # This ends the last silence.
        return ""

    def replace(self, files="image", *arguments):
        return self.roll_out("--yes", "--replace", "--files", files, *arguments)

    def take_time(self, operation: str) -> None:
        """Waits as the adapters do for a program."""
        for _ in self.progress.attempts(self.durations.get(operation, 0)):
            pass

    def record(self, action, name):
        self.history.append((action, name))
        self.events.pop((action, name), lambda: None)()
        if len(self.history) == self.kill_after:
            raise Killed

    def targets(self, action):
        return [name for recorded, name in self.history if recorded == action]

    def summary(self):
        machines = {name: vars(machine) | {"id": None, "connections": 0} for name, machine in self.machines.items()}
        return machines, self.masters, self.has_stale_alarm, sorted(self.targets("launch"))

    # --- Terraform --------------------------------------------------------------------------------

    def configuration(self):
        text = f'cluster = "{self.name}"\n'
        for name in self.names:
            role = "witness" if name == "witness" else "balancer"
            text += f'[[nodes]]\nname = "{name}"\nrole = "{role}"\nlinks = []\nnetwork_interface_id = "eni-{name}"\n'
        priority = ", ".join(f"{name} = 1" for name in self.names if name != "witness")
        for group in self.masters:
            text += f'[[groups]]\nname = "{group}"\npriority = {{ {priority} }}\npreempt = false\nprobe.http = "/"\n'
        return text + self.settings

    def state(self):
        def resource(kind, name, index, **values):
            return {"mode": "managed", "type": kind, "name": name, "index": index, "values": values}

        wanted = json.dumps({"configuration": self.configuration(), "package": None})
        parameter = resource("aws_ssm_parameter", "configuration", None, arn="arn:aws:ssm:eu-west-1:0:parameter")
        parameter["values"]["name"] = "/vipward/web/configuration"
        parameter["values"]["value"] = base64.b64encode(gzip.compress(wanted.encode()))
        template = {"id": "lt", "latest_version": self.template_version}
        resources = [parameter, *(resource("aws_launch_template", "node", name, **template) for name in self.names)]
        resources += [resource("aws_instance", "node", name, id=self.machines[name].id) for name in self.tracked()]
        resources.append(resource("aws_ssm_parameter", "key", 0))
        resources[-1]["values"]["name"] = "/vipward/web/key"
        resources += [resource("aws_autoscaling_group", "node", name) for name in self.self_healing]
        return {"values": {"root_module": {"child_modules": [{"address": MODULE, "resources": resources}]}}}

    def tracked(self) -> set[str]:
        return self.machines.keys() - self.untracked - set(self.self_healing)

    def revision(self) -> str:
        return f"{self.name} {self.serial}"

    def plan(self, replaced: list[str]) -> SavedPlan:
        self.take_time("plan")
        planned = {}
        for name in set(self.names) - set(self.self_healing):
            if name not in self.tracked():
                planned[name] = ["create"]
            elif f'{MODULE}.aws_instance.node["{name}"]' in replaced:
                planned[name] = ["create", "delete"] if self.creates_first else ["delete", "create"]

        changes = [(f'{MODULE}.aws_instance.node["{name}"]', actions) for name, actions in planned.items()]
        if planned or self.has_stale_alarm:
            changes.append((f'{MODULE}.aws_cloudwatch_metric_alarm.status["lb-a"]', ["update"]))
        changes += self.other_changes + (self.followers if planned else [])
        entries = [
            {"address": address, "type": address.removeprefix(f"{MODULE}.").split(".")[0], "mode": "managed"}
            | {"module_address": MODULE if address.startswith(MODULE) else "", "change": {"actions": actions}}
            for address, actions in changes
        ]

        path = f"plan-{len(self.saved_plans)}"
        self.saved_plans[path] = self.revision(), planned, list(self.other_changes)
        return SavedPlan(path, {"prior_state": self.state(), "resource_changes": entries})

    def apply(self, plan: SavedPlan) -> None:
        revision, planned, other_changes = self.saved_plans[plan.path]
        if revision != self.revision():
            raise Failure("Saved plan is stale")
        assert not other_changes, "the user has not approved these changes"

        self.serial += 1
        for name, actions in planned.items():
            self.has_stale_alarm = True
            if actions[0] == "delete" and name in self.machines:
                self.terminate(self.machines[name].id)
            self.take_time("apply")
            self.launch(name)
        self.has_stale_alarm = False
        self.record("apply", None)

    # --- EC2 --------------------------------------------------------------------------------------

    def new_machine(self):
        boots = self.image != UNBOOTABLE
        identity = f"i-{next(self.numbers)}"
        liveness = {"is_running": boots, "has_agent": boots, "is_registered": boots}
        return Machine(identity, self.image, self.image, self.configuration(), **liveness)

    def launch(self, name):
        assert name not in self.machines, "the interface is in use"
        self.untracked.discard(name)
        machine = self.machines[name] = self.new_machine()
        if name != "witness" and machine.files != self.reference():
            machine.standing, machine.is_new = "quarantined", True
        self.record("launch", name)

    def instances(self):
        found = {
            name: Instance(
                machine.id, "running", machine.image != self.image, name in self.targets("launch"), int(machine.id[2:])
            )
            for name, machine in self.machines.items()
        }
        for name in self.self_healing - self.machines.keys():
            self.launch(name)
        return found

    def name_of(self, instance_id):
        return next(name for name, machine in self.machines.items() if machine.id == instance_id)

    def terminate(self, instance_id):
        name = self.name_of(instance_id)
        machine = self.machines.pop(name)
        assert name not in self.masters.values() and not machine.connections, f"{name} has clients"
        assert len(self.running()) == len(self.names) - 1 and not self.arbiter_problem, "the quorum is lost"
        assert all(self.machines[master].files in ("old", "new") for master in self.masters.values())

        if machine.is_running and (name != "witness" or len(self.names) == 3):
            excused = self.machines.values() if name == "witness" else [machine]
            assert any(entry.standing == "maintenance" for entry in excused), "no-standby pages"
        self.record("terminate", name)

    def await_termination(self, _instance_id: str) -> None:
        self.take_time("termination")

    # --- Parameter Store --------------------------------------------------------------------------

    def parameter_history(self, _name: str, *, decrypts: bool) -> list[Json]:
        if self.key_versions is None:
            raise ApiError("ssm get-parameter-history", "An error occurred (AccessDeniedException)")
        self.has_decrypted |= decrypts
        return [
            {"Version": number, "KeyId": key, "Value": value if decrypts else f"ciphertext {number}"}
            for number, (key, value) in enumerate(self.key_versions, 1)
        ]

    # --- Run Command ------------------------------------------------------------------------------

    def send(self, instance_id: str, request: str, arguments: Json, _seconds: int) -> Command:
        name, command = self.name_of(instance_id), Command(str(len(self.commands)), instance_id)
        assert request in node.REQUESTS
        if not self.machines[name].is_registered:
            raise Unreachable("the agent is not registered")

        self.commands[command] = None, 0.0
        if self.machines[name].has_agent:
            result = getattr(self, request)(name, **arguments)
            self.commands[command] = result or {}, time.monotonic() + self.durations.get(request, 0)
            if request not in ("inspect", "ping", "unloaded_edits"):
                self.record(request, name)
        return command

    def result(self, command: Command) -> Json | None:
        result, available_at = self.commands[command]
        is_online = self.machines[self.name_of(command.instance_id)].has_agent
        return result if is_online and time.monotonic() >= available_at else None

    def cancel(self, command: Command) -> None:
        del self.commands[command]

    # --- the nodes --------------------------------------------------------------------------------

    def running(self):
        return [name for name, machine in self.machines.items() if machine.is_running]

    def reference(self):
        return self.machines[next(iter(self.masters.values()))].files

    def crash(self, name: str, *, has_agent: bool = False) -> None:
        self.machines[name].is_running, self.machines[name].has_agent = False, has_agent
        self.fail_over()

    def fail_over(self) -> None:
        """A group without a ready standby keeps its dead master in `masters`."""
        ready = [name for name in self.running() if name != "witness" and self.machines[name].standing == "ready"]
        for group, master in self.masters.items():
            if ready and master not in self.running():
                self.masters[group] = ready[0]

    def ping(self, _name: str) -> None:
        pass

    def inspect(self, name, tests_arbiter, is_urgent):
        machine = self.machines[name]
        groups = {}
        for group, master in self.masters.items():
            is_alive = master in self.running()
            groups[group] = {
                "master": master if is_alive else None,
                "term": 1,
                "served_by": master if is_alive and self.machines[master].files != FAILS_CHECK else None,
                "probe": self.probe(name, group, 0)["state"],
                "arbiter_problem": self.arbiter_problem if tests_arbiter else None,
            }
        for other in self.machines.values():
            other.connections -= other.connections > 0 and other.standing == "maintenance"

        status = {
            "standing": machine.standing,
            "votes": True,
            "has_drifted": machine.files != self.reference(),
            "defect": "fails a check" if machine.files == FAILS_CHECK else None,
            "reachable_peers": [peer for peer in self.running() if peer != name],
            "own_failures": {
                peer: "is failing check site"
                for peer, other in self.machines.items()
                if other.fails_alone and name not in (peer, "witness")
            },
            "groups": groups,
            "drains": {peer: other.connections for peer, other in self.machines.items() if other.connections},
            "drain_seconds": 300,
        }
        return describe(machine.configuration) | {
            "package": None,
            "is_booting": False,
            "is_new": machine.is_new,
            "pause": machine.pause,
            "status": status if machine.is_running else None,
        }

    def configure(self, name, sha256):
        self.machines[name].configuration = self.configuration()
        self.machines[name].is_running = "crash" not in self.settings

    def await_boot(self, name, seconds):
        if name not in self.running():
            raise Failure("vipward is not running")

    def await_checks(self, name, seconds):
        self.await_boot(name, seconds)
        if self.machines[name].files == FAILS_CHECK:
            raise Failure("a check fails")

    def wait(self, name, seconds):
        self.await_checks(name, seconds)
        ready = {peer for peer in self.running() if self.machines[peer].standing == "ready"}
        is_complete = len(self.running()) == len(self.names) and not self.has_stale_alarm
        is_down = any(self.machines[master].files == FAILS_PROBE for master in self.masters.values())
        if is_down or not is_complete or name not in ready or len(ready - {"witness"}) < 2:
            raise Failure("wait has timed out")

    def unloaded_edits(self, name: str) -> Json:
        return {"problem": "the load balancer has not loaded a change" if self.machines[name].has_draft else None}

    def adopt_files(self, name, files, seconds):
        machine = self.machines[name]
        if machine.standing == "quarantined":
            machine.files = machine.files if files == "image" else self.reference()
            self.await_checks(name, seconds)
            machine.standing, machine.is_new = "ready", False

    def probe(self, _name, group, seconds):
        master = self.masters[group]
        state = "passing" if master in self.running() and self.machines[master].files != FAILS_PROBE else "failing"
        return {"state": self.probe_state or state, "reason": "a reason", "master": master}

    def switch_over(self, _name, group, to, options):
        old, new = self.machines[self.masters[group]], self.machines[to]
        self.switchover_options.append(options)
        if new.standing != "ready" or (new.files != old.files and not options):
            raise Failure("the switchover was refused")
        old.connections, new.connections = 8, 0
        self.masters[group] = to
        self.served.add(new.files)

    def begin_maintenance(self, name, target):
        for group in [group for group, master in self.masters.items() if master == target]:
            self.switch_over(name, group, min(set(self.running()) - {target}), options=[])
        self.machines[target].standing = "maintenance"

    def pause(self, name, reason):
        if self.machines[name].standing != "maintenance":
            self.begin_maintenance(name, name)
            self.machines[name].pause = reason

    def resume(self, name, seconds):
        self.machines[name].standing, self.machines[name].pause = "ready", None
        self.fail_over()


def with_image(image, layout="witness"):
    world = World(**LAYOUTS[layout])
    world.image = image
    return world

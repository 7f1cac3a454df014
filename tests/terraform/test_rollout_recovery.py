"""terraform/rollout does not wait for a dead node, and reports every long wait. Times are those of the model's clock."""

import contextlib
import functools
import itertools
import time
import unittest
from unittest import mock

from rollout_model import FAILS_CHECK, Killed, World, with_image
from vipward_rollout.model import Json

DEFAULT_TIMEOUT = ("--timeout", "600")
OPERATIONS = ("plan", "apply", "termination", "await_boot", "adopt_files", "wait", "probe")
# The rest of the two minutes is for the daemons, which must admit and elect the node.
LONGEST_RECALL = 30
# How long it may take to give up on a dead node.
LONGEST_SILENCE = 60


def interrupted(count: int) -> World:
    """A rollout was killed when it had put lb-a in maintenance: first for its own replacement, then for the witness's."""
    complete, world = with_image("new"), with_image("new")
    complete.replace()
    pauses = [number for number, action in enumerate(complete.history, 1) if action == ("pause", "lb-a")]

    world.kill_after = pauses[count - 1]
    with contextlib.suppress(Killed):
        world.replace()
    world.history, world.kill_after = [], None
    return world


def stop_at(world: World, action: str, node: str) -> list[float]:
    """Ends the rollout at an action. Returns a list that receives its time."""
    times = []

    def stop() -> None:
        times.append(time.monotonic())
        raise Killed

    world.events[action, node] = stop
    return times


class Crash:
    """Crashes the master at one of the moments of a confirmed rollout at which its standby is in maintenance."""

    def __init__(self, world: World, moment: int, has_agent: bool) -> None:
        self.world, self.remaining, self.has_agent = world, moment, has_agent
        self.crashed_at: float | None = None
        self.resumed_at: list[float] = []
        self.is_exempt = False
        world.on_sleep, world.terminate = self.on_sleep, self.terminate

    def on_sleep(self) -> None:
        paused = [name for name, machine in self.world.machines.items() if machine.pause]
        if not paused or self.crashed_at or "Plan:" not in self.world.screen.getvalue():
            return

        self.remaining -= 1
        if not self.remaining:
            self.crashed_at, self.resumed_at = time.monotonic(), stop_at(self.world, "resume", paused[0])
            self.world.crash(next(iter(self.world.masters.values())), has_agent=self.has_agent)

    def terminate(self, instance_id: str) -> None:
        # EXEMPTION: recall. The last inspection before a termination cannot show a crash during that inspection.
        if self.crashed_at and time.monotonic() - self.crashed_at < 1:
            self.is_exempt = True
            raise Killed
        World.terminate(self.world, instance_id)


class Recovery(unittest.TestCase):
    def test_a_node_in_maintenance_returns_whenever_its_master_dies(self) -> None:
        starts = {
            layout: functools.partial(with_image, "new", layout)
            for layout in ("witness", "arbiter", "self-healing", "active-active")
        }
        starts |= {f"interruption {count}": functools.partial(interrupted, count) for count in (1, 2)}

        for (name, start), has_agent in itertools.product(starts.items(), (False, True)):
            # The two kinds of crash take turns, to save time.
            for moment in itertools.count(1 + has_agent, 2):
                world = start()
                world.durations = dict.fromkeys(OPERATIONS, LONGEST_RECALL + 10)
                crash = Crash(world, moment, has_agent)
                with contextlib.suppress(Killed):
                    world.replace("image", *DEFAULT_TIMEOUT)
                if not crash.crashed_at:
                    break

                if not crash.is_exempt:
                    case = f"{name}, moment {moment}:\n{world.screen.getvalue()}"
                    self.assertTrue(crash.resumed_at, case)
                    self.assertLess(crash.resumed_at[0] - crash.crashed_at, LONGEST_RECALL, case)
            self.assertGreater(moment, 10, name)

    def test_the_old_master_serves_again_and_the_rollout_fails(self) -> None:
        world = with_image("new")
        world.events["pause", "lb-a"] = lambda: world.crash("lb-b")
        self.assertIn("the master has failed while lb-a was in maintenance", world.replace())
        self.assertEqual((world.masters, world.targets("terminate")), ({"web": "lb-a"}, ["lb-b"]))

    def test_a_recalled_node_is_not_terminated_if_the_master_returns(self) -> None:
        world = with_image("new")
        world.events["pause", "lb-b"] = lambda: world.crash("lb-a", has_agent=True)

        def fail_back() -> None:
            world.machines["lb-a"].is_running, world.masters["web"] = True, "lb-a"

        world.events["resume", "lb-b"] = fail_back
        self.assertIn("while lb-b was in maintenance", world.replace("image", *DEFAULT_TIMEOUT))
        self.assertEqual(world.targets("terminate"), [])

    def test_a_standby_with_a_problem_returns_if_the_master_dies(self) -> None:
        world = with_image("new")
        world.machines["lb-b"].standing = "probation"
        world.events["pause", "lb-b"] = lambda: world.crash("lb-a", has_agent=True)
        self.assertTrue(world.replace("image", "--timeout", "1"))
        self.assertEqual(world.masters, {"web": "lb-b"})

    def test_any_later_run_returns_the_node_first(self) -> None:
        for count, options in itertools.product((1, 2), ([], ["--replace", "--files", "image"])):
            with self.subTest(count=count, options=options):
                world = interrupted(count)
                world.history.append(("launch", "lb-b"))  # The dead master is as recent as a node that is booting.
                world.crash("lb-b")
                world.has_stale_alarm, world.durations = True, {"apply": 600}

                resumed_at = stop_at(world, "resume", "lb-a")
                self.assertRaises(Killed, world.roll_out, "--yes", *DEFAULT_TIMEOUT, *options)
                self.assertEqual(world.history, [("launch", "lb-b"), ("resume", "lb-a")])
                self.assertLess(resumed_at[0], LONGEST_SILENCE)

    def test_the_step_that_returns_the_node_sends_nothing_to_its_dead_master(self) -> None:
        world = interrupted(1)
        world.crash("lb-b")
        world.roll_out("--yes")

        step = world.screen.getvalue().partition("[1/1]")[2].partition("Reading Terraform's state")[0]
        self.assertIn("lb-a: vipward maintenance off", step)
        self.assertNotIn("lb-b", step)

    def test_an_unreachable_master_is_lost_even_if_the_node_still_names_it(self) -> None:
        def inspect(name: str, **arguments: bool) -> Json:
            report = World.inspect(world, name, **arguments)
            report["status"]["groups"]["web"]["master"] = world.masters["web"]
            return report

        world = interrupted(1)
        world.crash("lb-b")
        world.inspect = inspect
        world.roll_out("--yes")
        self.assertEqual(world.masters, {"web": "lb-a"})

    def test_the_standby_returns_if_the_master_fails_a_check_while_the_witness_is_replaced(self) -> None:
        world = with_image("new")
        world.events["launch", "witness"] = lambda: setattr(world.machines["lb-b"], "files", FAILS_CHECK)
        world.durations = {"await_boot": 100}
        world.replace()
        self.assertIn("lb-a: returning to service, because no node serves group web", world.screen.getvalue())

    def test_the_standby_returns_if_the_launch_of_the_witness_stalls(self) -> None:
        world = with_image("new")
        world.durations = {"apply": 3600}
        self.assertEqual(world.replace("image", *DEFAULT_TIMEOUT), "")
        self.assertLess(world.history.index(("resume", "lb-a")), world.history.index(("launch", "witness")))

    def test_a_new_master_that_dies_during_its_test_gets_no_further_request(self) -> None:
        world = with_image("new")
        world.events["probe", "witness"] = lambda: world.events.update({("wait", "lb-b"): lambda: world.crash("lb-b")})
        with mock.patch.object(world, "send", wraps=world.send) as send:
            self.assertIn("lb-b: the SSM Agent", world.replace("image", *DEFAULT_TIMEOUT))

        requests = [call.args[1] for call in send.call_args_list if call.args[0] == world.machines["lb-b"].id]
        self.assertEqual((requests[-2:], world.masters), (["wait", "ping"], {"web": "lb-a"}))

    def test_a_node_that_dies_during_a_long_request_ends_the_rollout(self) -> None:
        for request, limit in (("wait", LONGEST_SILENCE), ("configure", 120)):
            world = World()
            world.events[request, "lb-b"] = functools.partial(world.crash, "lb-b")
            self.assertIn("has not responded", world.roll_out("--yes", *DEFAULT_TIMEOUT))
            self.assertLess(world.screen.written_at, limit)


class Reminders(unittest.TestCase):
    def test_every_long_wait_is_completed_and_prints_a_line_each_minute(self) -> None:
        world = with_image("new")
        world.durations = dict.fromkeys((*OPERATIONS, "configure", "switch_over", "pause", "resume"), 300)
        world.events["pause", "lb-a"] = lambda: setattr(world.machines["lb-a"], "connections", 150)

        self.assertEqual(world.replace("image", *DEFAULT_TIMEOUT), "")
        self.assertLessEqual(world.screen.longest_silence, 60)
        self.assertRegex(world.screen.getvalue(), r"still waiting after \d+ s: lb-a: draining")

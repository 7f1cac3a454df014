"""terraform/rollout changes only what the user has approved, whatever happens to Terraform's state meanwhile."""

import itertools
import unittest
from collections.abc import Callable
from unittest import mock

from rollout_model import Killed, World, with_image

TABLE = ("aws_dynamodb_table.orders", ["delete"])
ATTACHMENT = ("aws_lb_target_group_attachment.web", ["delete", "create"])


def add_a_table(world: World) -> None:
    world.other_changes.append(TABLE)


def select_production(world: World) -> None:
    world.name = "production"


def change_the_template(world: World) -> None:
    world.template_version += 1


def replace_the_standby(world: World) -> None:
    world.machines["lb-b"] = world.new_machine()


# What a colleague may apply, and the resulting error.
INTERFERENCES = {
    add_a_table: "delete aws_dynamodb_table.orders",
    select_production: "now has cluster production",
    change_the_template: "an apply has changed cluster web",
    replace_the_standby: "lb-b now has the instance i-3",
}


def interfere(world: World, event: tuple[str, str], change: Callable[[World], None]) -> None:
    def apply() -> None:
        change(world)
        world.serial += 1

    world.events[event] = apply


class Approval(unittest.TestCase):
    def test_an_apply_before_a_replacement_stops_it_before_the_drain(self) -> None:
        for layout, (change, error) in itertools.product(("witness", "self-healing"), INTERFERENCES.items()):
            with self.subTest(layout=layout, change=change.__name__):
                world = with_image("new", layout)
                interfere(world, ("wait", "lb-a"), change)
                self.assertIn(error, world.replace())
                self.assertEqual(world.history[-1], ("wait", "lb-a"))

    def test_an_apply_during_the_drain_returns_the_node_to_service(self) -> None:
        for layout, change in itertools.product(("witness", "self-healing"), (add_a_table, select_production)):
            with self.subTest(layout=layout, change=change.__name__):
                world = with_image("new", layout)
                interfere(world, ("pause", "lb-b"), change)
                self.assertIn("state has changed", world.replace())
                self.assertEqual((world.targets("terminate"), world.machines["lb-b"].standing), ([], "ready"))

    def test_a_listed_resource_may_not_have_changes_of_its_own(self) -> None:
        world = with_image("new")
        world.followers = [ATTACHMENT]
        interfere(world, ("wait", "lb-a"), lambda world: world.other_changes.append(ATTACHMENT))
        self.assertIn(ATTACHMENT[0], world.replace())
        self.assertEqual(world.targets("pause"), [])

    def test_terraform_must_have_recorded_the_inspected_instance(self) -> None:
        """A different account can have a cluster with the same name and settings."""
        world = with_image("new")
        with mock.patch("vipward_rollout.state.instance_id", return_value="i-other"):
            self.assertIn("i-other", world.replace())
        self.assertEqual(world.targets("pause"), [])

    def test_terraform_does_not_terminate_an_instance_that_ec2_omits(self) -> None:
        world = with_image("new")
        world.events["wait", "lb-a"] = lambda: setattr(world, "instances", dict)
        self.assertIn("lb-b no longer has the instance i-1", world.replace())
        self.assertEqual(world.history[-1], ("wait", "lb-a"))

    def test_the_first_screen_lists_the_resources_that_follow_an_instance(self) -> None:
        for options in (["--dry-run"], []):
            world = with_image("new")
            world.followers = [ATTACHMENT]
            with mock.patch("builtins.input", return_value="no"):
                world.roll_out("--replace", "--files", "image", *options)
            self.assertIn(f"delete and create {ATTACHMENT[0]}", world.screen.getvalue())
            self.assertEqual(world.history, [])

    def test_only_the_listed_resources_follow_an_instance(self) -> None:
        update = (ATTACHMENT[0], ["update"])
        for listed, later, is_approved in (
            ([ATTACHMENT], [ATTACHMENT], True),
            ([ATTACHMENT], [update], True),
            ([update], [ATTACHMENT], False),
            ([], [update], False),
        ):
            with self.subTest(listed=listed, later=later):
                world = with_image("new")
                world.followers = listed
                interfere(world, ("wait", "lb-a"), lambda world, later=later: setattr(world, "followers", later))
                self.assertEqual("not listed" not in world.replace(), is_approved)
                self.assertEqual(bool(world.targets("pause")), is_approved)

    def test_a_different_instance_may_not_follow(self) -> None:
        world = with_image("new")
        world.followers = [("aws_instance.backend", ["delete", "create"])]
        self.assertIn("aws_instance.backend", world.replace())
        self.assertEqual(world.history, [])

    def test_finishing_an_interrupted_apply_replaces_nothing(self) -> None:
        world = with_image("new")
        world.has_stale_alarm = True
        self.assertEqual(world.replace(), "")
        self.assertEqual(world.history[:2], [("apply", None), ("configure", "lb-b")])

    def test_the_plan_after_a_return_to_service_concerns_the_same_cluster(self) -> None:
        world = with_image("new")
        world.events["pause", "lb-b"] = mock.Mock(side_effect=Killed)
        self.assertRaises(Killed, world.replace)

        world.image = "old"
        interfere(world, ("resume", "lb-b"), select_production)
        self.assertIn("now has cluster production", world.replace())
        self.assertEqual(world.history[-1], ("resume", "lb-b"))

    def test_create_before_destroy_does_not_change_the_order(self) -> None:
        world = with_image("new")
        world.creates_first = True
        self.assertEqual(world.replace(), "")
        self.assertCountEqual(world.targets("launch"), world.names)

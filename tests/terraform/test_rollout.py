"""The decisions of terraform/rollout, on a model of the cluster. tests/acceptance/rollouts.py has the full runs."""

import itertools
import unittest
from unittest import mock

from rollout_model import ARBITER, FAILS_CHECK, FAILS_PROBE, LAYOUTS, MODULE, UNBOOTABLE, Killed, World, with_image
from vipward_rollout import state
from vipward_rollout.model import Failure

SETTING = "[limits]\nrepairs = 5\n"


class DefaultPass(unittest.TestCase):
    def test_each_node_waits_before_the_next_and_the_master_is_last(self):
        world = with_image("new")
        self.assertEqual(world.roll_out("--yes"), "")
        expected = [(action, name) for name in ("lb-b", "witness", "lb-a") for action in ("configure", "wait")]
        self.assertEqual(world.history, expected)

    def test_the_master_of_the_first_group_follows_other_masters(self):
        world = World(**LAYOUTS["active-active"])
        world.roll_out("--yes")
        self.assertEqual(world.targets("configure"), ["witness", "lb-b", "lb-a"])

    def test_a_failover_at_the_prompt_changes_the_order(self):
        world = World()
        with mock.patch("builtins.input", lambda _: world.masters.update(web="lb-b") or "yes"):
            self.assertEqual(world.roll_out(), "")
        self.assertEqual(world.targets("configure"), ["witness", "lb-a", "lb-b"])

    def test_a_new_group_postpones_wait(self):
        world = World()
        world.masters["api"] = "lb-a"
        self.assertEqual(world.roll_out("--yes"), "")
        self.assertEqual([action for action, _ in world.history], ["configure", "await_checks"] * 3 + ["wait"] * 3)

    def test_stopped_daemons_are_started_before_wait(self):
        for names in (["witness"], ["lb-a", "lb-b", "witness"]):
            world = World()
            for name in names:
                world.machines[name].is_running = False
            self.assertEqual(world.roll_out("--yes"), "")

    def test_a_bad_setting_stays_on_one_node_until_it_is_reverted(self):
        for new_groups in ({}, {"api": "lb-a"}):
            world = World()
            world.masters |= new_groups
            world.settings = "# crash"
            for _ in range(2):
                self.assertIn("lb-b: vipward is not running", world.roll_out("--yes"))
            self.assertEqual(set(world.targets("configure")), {"lb-b"})

            world.settings = ""
            self.assertEqual(world.roll_out("--yes"), "")


class Refusals(unittest.TestCase):
    def assert_refused(self, world, error, text):
        self.assertIn(text, error)
        self.assertEqual(world.history, [])

    def test_nothing_changes_without_consent(self):
        world = with_image("new")
        world.has_stale_alarm = True
        self.assertEqual(world.roll_out("--replace", "--files", "image", "--dry-run", "--yes"), "")
        for answer, text in ((["no"], "cancelled"), ([""], "cancelled"), (EOFError, "--yes")):
            with mock.patch("builtins.input", side_effect=answer):
                self.assert_refused(world, world.roll_out("--replace", "--files", "image"), text)

    def test_a_changed_arbiter_names_its_procedure(self):
        world = World(**LAYOUTS["arbiter"])
        world.settings = ARBITER.replace("votes", "ballots")
        self.assert_refused(world, world.roll_out("--yes"), "Change groups, addresses or the arbiter")

    def test_the_maintenance_of_an_operator_is_not_ended(self):
        world = with_image("new")
        world.machines["lb-b"].standing = "maintenance"
        for error in (world.roll_out("--yes"), world.replace()):
            self.assert_refused(world, error, "maintenance off lb-b")

    def test_only_a_new_node_is_released_from_quarantine(self):
        world = World()
        world.machines["lb-b"].standing = "quarantined"
        self.assert_refused(world, world.replace(), "not a new node")

    def test_a_master_without_an_agent_is_not_replaced(self):
        world = with_image("new")
        world.machines["lb-a"].has_agent = False
        for error in (world.roll_out("--yes"), world.replace()):
            self.assert_refused(world, error, "lb-a does not respond")

    def test_pull_excludes_the_files_of_the_image(self):
        world = World(settings='[consistency]\nrepair = "pull"')
        self.assert_refused(world, world.replace(), "--files master")

    def test_the_plan_must_be_empty(self):
        for change in (("aws_eip.own", ["update"]), (f'{MODULE}.aws_instance.node["lb-a"]', ["delete", "create"])):
            world = with_image("new")
            world.other_changes = [change]
            self.assert_refused(world, world.replace(), change[0])

    def test_no_node_is_terminated_while_a_different_voter_is_down(self):
        world = with_image("new")
        world.machines["lb-b"].is_running = world.machines["witness"].is_running = False
        self.assert_refused(world, world.replace(), "witness is not running")

    def test_no_node_is_terminated_while_the_arbiter_is_down(self):
        world = with_image("new", "arbiter")
        world.machines["lb-b"].standing, world.arbiter_problem = "quarantined", "access denied"
        self.assert_refused(world, world.replace(), "cannot use the arbiter")

    def test_a_running_node_is_not_terminated_while_the_site_fails(self):
        world = with_image("new")
        world.machines["lb-b"].standing, world.probe_state = "quarantined", "failing"
        self.assertIn("last good node", world.replace())
        self.assertEqual(world.targets("terminate"), [])

    def test_one_cluster_must_be_selected(self):
        document = World().state()
        modules = document["values"]["root_module"]["child_modules"]
        modules.append(modules[0] | {"address": "module.second"})

        self.assertEqual(state.find_cluster(document, "module.second").module, "module.second")
        self.assertRaisesRegex(Failure, "module.vipward, module.second", state.find_cluster, document, None)
        self.assertRaisesRegex(Failure, "root module", state.find_cluster, {}, None)


class Source(unittest.TestCase):
    FAULTS = (("fails_alone", "only lb-a is failing check site"), ("has_draft", "has not loaded a change"))

    def test_no_node_is_terminated_if_its_replacement_would_copy_faulty_files(self) -> None:
        for layout, (fault, text) in itertools.product(LAYOUTS, self.FAULTS):
            with self.subTest(layout=layout, fault=fault):
                world = with_image("new", layout)
                setattr(world.machines["lb-a"], fault, True)
                self.assertRegex(world.replace("master"), f"would copy the files of lb-a, but .*{text}")
                self.assertEqual(world.targets("pause") + world.targets("terminate"), [])

    def test_a_fault_that_appears_during_the_drain_returns_the_node_to_service(self) -> None:
        for (fault, _), (node, source) in itertools.product(self.FAULTS, (("lb-b", "lb-a"), ("lb-a", "lb-b"))):
            with self.subTest(fault=fault, node=node):
                world = with_image("new")
                world.events["pause", node] = lambda world=world, source=source, fault=fault: setattr(
                    world.machines[source], fault, True
                )
                self.assertIn(f"would copy the files of {source}", world.replace("master"))
                self.assertNotIn(node, world.targets("terminate"))
                self.assertEqual(world.machines[node].standing, "ready")

    def test_the_files_of_the_image_may_be_the_remedy(self) -> None:
        world = with_image("new")
        world.machines["lb-a"].fails_alone = True
        self.assertEqual(world.replace("image"), "")

    def test_a_dead_standby_is_replaced_unless_the_master_has_a_draft(self) -> None:
        for has_draft in (False, True):
            world = with_image("new")
            world.crash("lb-b")
            world.machines["lb-a"].has_draft = has_draft
            self.assertEqual(bool(world.replace("master")), has_draft)
            self.assertEqual("lb-b" in world.targets("terminate"), not has_draft)


class ClusterKey(unittest.TestCase):
    def output(self, versions: list[tuple[str, str]] | None) -> str:
        self.world = World()
        self.world.key_versions = versions
        self.assertEqual(self.world.roll_out("--yes"), "")
        return self.world.screen.getvalue()

    def test_the_key_is_unprotected_until_the_last_step_of_a_rotation(self) -> None:
        versions = [("alias/aws/ssm", "s3cret"), ("own", "s3cret\nnew"), ("own", "new\ns3cret"), ("own", "new\n")]
        for count in range(1, 5):
            output = self.output(versions[:count])
            self.assertEqual("the cluster key is not protected" in output, count < 4)
            self.assertNotIn("s3cret", output)

    def test_a_key_that_was_ever_stored_without_protection_stays_unprotected(self) -> None:
        for versions in (
            [("alias/aws/ssm", "old"), ("own", "old\n")],
            [("own", "old"), ("alias/aws/ssm", "old\nnew"), ("own", "new\nold"), ("own", "new")],
        ):
            self.assertIn("the cluster key is not protected", self.output(versions))

    def test_the_key_of_a_new_cluster_is_not_fetched(self) -> None:
        self.assertNotIn("cluster key", self.output([("own", "key")]))
        self.assertFalse(self.world.has_decrypted)

    def test_without_the_permission_the_protection_is_unknown(self) -> None:
        self.assertRegex(self.output(None), "unknown whether KMS protects .* AccessDeniedException")


class Replacement(unittest.TestCase):
    def test_the_default_pass_precedes_the_standby_the_master_and_the_witness(self):
        world = with_image("new")
        self.assertEqual(world.replace(), "")
        self.assertEqual([action for action, _ in world.history[:6]], ["configure", "wait"] * 3)
        self.assertEqual(world.targets("terminate"), ["lb-b", "lb-a", "witness"])

    def test_every_layout_gets_the_chosen_files_and_a_second_run_changes_nothing(self):
        for layout, (files, expected) in itertools.product(LAYOUTS, (("image", "new"), ("master", "old"))):
            with self.subTest(layout=layout, files=files):
                world = with_image("new", layout)
                self.assertEqual((world.replace(files), world.replace(files)), ("", ""))
                self.assertCountEqual(world.targets("launch"), world.names)
                self.assertEqual({world.machines[name].files for name in ("lb-a", "lb-b")}, {expected})
                self.assertEqual({machine.standing for machine in world.machines.values()}, {"ready"})

    def test_a_broken_node_is_first(self):
        world = with_image("new")
        world.machines["witness"].is_running = world.machines["witness"].has_agent = False
        self.assertEqual(world.replace(), "")
        self.assertEqual(world.history[0], ("terminate", "witness"))

    def test_an_instance_that_terraform_has_not_recorded_is_replaced(self):
        world = World()
        world.untracked = {"lb-b"}
        self.assertEqual(world.replace(), "")
        self.assertEqual(world.targets("terminate"), ["lb-b"])

    def test_a_change_that_appears_during_the_rollout_is_not_applied(self):
        world = with_image("new")
        world.await_boot = lambda *_, **__: world.other_changes.append(
            (f"{MODULE}.aws_launch_template.node", ["update"])
        )
        self.assertIn("aws_launch_template", world.replace())
        self.assertEqual(world.targets("apply"), [])

    def test_a_voter_that_fails_during_the_drain_stops_the_replacement(self):
        world = with_image("new")
        world.events["pause", "lb-b"] = lambda: setattr(world.machines["witness"], "is_running", False)
        self.assertIn("not safe to terminate lb-b", world.replace())
        self.assertEqual(world.machines["lb-b"].standing, "ready")

    def test_the_old_master_returns_if_the_new_one_fails_during_the_drain(self):
        for fault in (FAILS_CHECK, FAILS_PROBE):
            world = with_image("new")
            world.events["pause", "lb-a"] = lambda world=world, fault=fault: setattr(
                world.machines["lb-b"], "files", fault
            )
            self.assertIn("while lb-a was draining", world.replace())
            self.assertEqual((world.masters["web"], world.machines["lb-b"].standing), ("lb-a", "maintenance"))

    def test_a_bad_node_that_becomes_master_early_is_deposed(self):
        world = with_image(FAILS_PROBE)
        world.events["adopt_files", "lb-b"] = lambda: world.masters.update(web="lb-b")
        self.assertIn("revert", world.replace())
        self.assertEqual((world.masters["web"], world.machines["lb-b"].standing), ("lb-a", "maintenance"))

    def test_a_site_that_fails_everywhere_keeps_its_master_and_standby(self):
        world = World(masters={"web": "lb-b"})
        world.image, world.probe_state = "new", "failing"
        self.assertIn("the probe of group web fails", world.replace())
        self.assertEqual((world.masters["web"], world.targets("pause")), ("lb-b", []))

    def test_a_revert_or_fix_repairs_the_cluster_after_a_kill_at_any_action(self):
        for layout, (image, repaired) in itertools.product(
            LAYOUTS, ((FAILS_PROBE, "old"), (FAILS_PROBE, "new"), ("new", "old"))
        ):
            complete = with_image(image, layout)
            complete.replace()

            for count, action in enumerate(complete.history, 1):
                with self.subTest(layout=layout, image=image, repaired=repaired, count=count, action=action):
                    world = with_image(image, layout)
                    world.kill_after = count
                    self.assertRaises(Killed, world.replace)
                    world.image = repaired
                    self.assertEqual(world.replace(), "")
                    self.assertEqual(
                        {(entry.image, entry.standing) for entry in world.machines.values()}, {(repaired, "ready")}
                    )

    def test_a_bad_image_spares_the_master_and_a_revert_repairs_the_cluster(self):
        for layout, image in itertools.product(LAYOUTS, (UNBOOTABLE, FAILS_CHECK, FAILS_PROBE)):
            with self.subTest(layout=layout, image=image):
                world = with_image(image, layout)
                self.assertIn("revert", world.replace())
                self.assertIn("revert", world.replace())
                self.assertEqual(set(world.masters.values()), {"lb-a"})
                self.assertEqual(image in world.served, image == FAILS_PROBE)
                self.assertTrue(image == UNBOOTABLE or world.machines["lb-b"].standing == "maintenance")

                world.image = "old"
                self.assertEqual(world.replace(), "")
                self.assertEqual({machine.image for machine in world.machines.values()}, {"old"})
                self.assertEqual(set(world.targets("terminate")), {"lb-b"})

    def test_only_the_files_of_the_image_may_differ_in_a_switchover(self):
        world = with_image("new")
        world.machines["lb-b"] = world.new_machine()
        self.assertIn("switchover was refused", world.replace("master"))
        self.assertEqual(world.served, {"old"})

    def test_new_files_are_tried_without_force(self):
        world = with_image("new")
        self.assertEqual(world.replace(), "")
        self.assertEqual([options for options in world.switchover_options if options], [["--accept-drift"]])

    def test_a_new_node_from_an_earlier_run_passes_wait_before_it_gets_clients(self):
        world = with_image("new")
        world.machines["lb-b"] = world.new_machine()
        self.assertEqual(world.replace(), "")
        self.assertLess(world.history.index(("wait", "lb-b")), world.history.index(("switch_over", "lb-b")))

    def test_an_unknown_probe_is_no_evidence(self):
        world = with_image("new")
        world.probe_state = "unknown"
        self.assertIn("no node can probe", world.replace())
        self.assertEqual(world.masters, {"web": "lb-a"})

    def test_the_standby_returns_if_the_new_witness_does_not_boot(self):
        world = with_image(UNBOOTABLE)
        world.machines["lb-a"].image = world.machines["lb-b"].image = UNBOOTABLE
        self.assertIn("witness does not respond", world.replace())
        self.assertEqual((world.targets("pause"), world.machines["lb-b"].standing), (["lb-b"], "ready"))

    def test_a_kill_after_any_action_ends_in_the_same_cluster(self):
        cases = (("new", "image"), ("new", "master"), (FAILS_CHECK, "image"), (FAILS_PROBE, "image"))
        for layout, (image, files) in itertools.product(LAYOUTS, cases):
            complete = with_image(image, layout)
            complete.settings += SETTING
            fails = bool(complete.replace(files))

            for count, action in enumerate(complete.history, 1):
                with self.subTest(layout=layout, image=image, files=files, count=count, action=action):
                    world = with_image(image, layout)
                    world.settings, world.kill_after = complete.settings, count
                    self.assertRaises(Killed, world.replace, files)
                    self.assertEqual(bool(world.replace(files)), fails)
                    self.assertEqual(world.summary(), complete.summary())

"""Shows on made-up histories that each property can fail, and that the plans have the promised mix."""

import unittest
from collections.abc import Callable
from dataclasses import replace

from harness.catalogue.sites import Nginx
from harness.client import HUNG, REFUSED, Sample
from harness.cloud import Transfer
from harness.lasting_client import Session, Wait

from .actions import ACTIONS, Effect
from .differential import disadvantages, experience_in, status_errors
from .history import History, Period, Report, Snapshot
from .layout import BALANCERS, Layout
from .plan import Plan, Step, draw
from .properties import evaluate
from .properties.connections import must_drain
from .properties.outages import depends_on_consistency, without_handovers

END = 40
TIMES = [tenth / 10 for tenth in range(10 * END)]
LAN = Layout("announced", Nginx())
CLOUD = Layout("secondary-ip", Nginx())
LOST = Sample(0, 0, "", REFUSED)


def answer(server: str, release: int = 1) -> Sample:
    return Sample(0, 0, server, release=release)


def requests(outcomes: dict[float, Sample]) -> list[Sample]:
    """Each outcome applies from its time until the next one."""
    return [replace(outcomes[max(since for since in outcomes if since <= at)], sent=at, ended=at) for at in TIMES]


def healthy(layout: Layout, *steps: tuple[str, str, float, float]) -> History:
    """A history in which the steps, each with its node, beginning and end, have had no effect."""
    periods = [
        Period(Step(number, ACTIONS[name], node), began, began, ended)
        for number, (name, node, began, ended) in enumerate(steps)
    ]
    return History(
        plan=Plan(0, layout, [period.step for period in periods]),
        start=0,
        end=END,
        periods=periods,
        snapshots=[
            Snapshot(at, dict.fromkeys(layout.nodes, 1), set(), set(), set(), dict.fromkeys(BALANCERS, 0))
            for at in TIMES
        ],
        inspections={node: requests({0: answer(node)}) for node in BALANCERS},
        requests={("web", 80): requests({0: answer("lb-a")})},
        owners={"web": [(0, "lb-a")]},
        sessions={"stream": []},
    )


def failover(layout: Layout, outage: float, *steps: tuple[str, str, float, float]) -> History:
    """lb-a's load balancer is killed at 20 s."""
    history = healthy(layout, *steps, ("kill_balancer", "lb-a", 20, END))
    history.inspections["lb-a"] = requests({0: answer("lb-a"), 20: LOST})
    history.requests["web", 80] = requests({0: answer("lb-a"), 20: LOST, 20 + outage: answer("lb-b")})
    history.owners["web"].append((20 + outage, "lb-b"))
    return history


def during(history: History, began: float, ended: float, change: Callable[[Snapshot], object]) -> None:
    for snapshot in history.snapshots:
        if began <= snapshot.at < ended:
            change(snapshot)


def after_missed_release(outage: float) -> History:
    history = failover(LAN, outage, ("kill_daemon", "lb-b", 1, 10), ("roll_out_release", "lb-a", 4, END))
    history.inspections["lb-a"] = requests({0: answer("lb-a"), 4: answer("lb-a", 2), 20: LOST})
    during(history, 1, 10, lambda it: it.daemons.pop("lb-b"))
    during(history, 4, END, lambda it: it.files.update({"lb-a": 1}))
    return history


def shared(history: History) -> History:
    return replace(history, plan=replace(history.plan, is_shared=True))


def reports(level: str, alarms: dict[str, str]) -> dict[str, list[Report]]:
    return {"lb-b": [Report(at, {"web": level}, {"web": level}, alarms) for at in range(END)]}


class PropertyTests(unittest.TestCase):
    def assert_violates(self, history: History, *names: str) -> None:
        self.assertEqual({finding.name for finding in evaluate(history) if finding.violation}, set(names))

    def test_a_master_without_its_backend_must_be_replaced(self) -> None:
        for outage, violated in [(5, []), (7, ["outage"])]:
            history = failover(LAN, outage)
            cause = healthy(LAN, ("lose_backend", "lb-a", 20, END))
            self.assert_violates(replace(history, plan=cause.plan, periods=cause.periods), *violated)

    def test_an_outage_of_the_shared_backend_must_move_and_cut_nothing(self) -> None:
        history = healthy(LAN, ("fail_shared_backend", "lb-a", 10, 18))
        history.inspections.update(
            {node: requests({0: answer(node), 10: LOST, 18: answer(node)}) for node in BALANCERS}
        )
        history.requests["web", 80] = history.inspections["lb-a"]
        self.assert_violates(history)

        history.owners["web"].append((15, "lb-b"))
        history.sessions["stream"].append(Session(0, cut=15))
        self.assert_violates(history, "moves", "streams")

    def test_a_shared_run_accepts_a_slow_failover_but_no_other_loss(self) -> None:
        self.assert_violates(failover(LAN, 10), "outage")
        self.assert_violates(shared(failover(LAN, 10)))

        history = failover(LAN, 10)
        history.requests["web", 80] = requests(
            {0: answer("lb-a"), 20: LOST, 30: answer("lb-b"), 35: LOST, 35.1: answer("lb-b")}
        )
        self.assert_violates(shared(history), "outage")

    def test_a_shared_run_requires_that_the_failover_happens(self) -> None:
        history = healthy(LAN, ("kill_balancer", "lb-a", 1, END))
        history.inspections["lb-a"] = history.requests["web", 80] = requests({0: answer("lb-a"), 1: LOST})
        self.assert_violates(shared(history), "outage")

    def test_a_shared_run_requires_that_a_hang_is_bridged_before_the_move(self) -> None:
        layout = replace(CLOUD, seamless=True)
        cause = healthy(layout, ("freeze_balancer", "lb-a", 20, END))
        for moved, violated in [(23, []), (21, ["stall"])]:
            history = replace(failover(layout, 1), plan=cause.plan, periods=cause.periods)
            history.owners["web"][-1] = (moved, "lb-b")
            self.assert_violates(shared(history), *violated)

    def test_a_hang_may_cost_only_the_readmes_figure(self) -> None:
        layout = replace(CLOUD, seamless=True)
        for outage, violated in [(0.35, []), (0.45, ["stall"])]:
            cause = healthy(layout, ("freeze_balancer", "lb-a", 20, END))
            self.assert_violates(replace(failover(layout, outage), plan=cause.plan, periods=cause.periods), *violated)

    def test_a_hang_counts_only_connections_that_were_opened_during_it(self) -> None:
        layout = replace(CLOUD, seamless=True)
        cause = healthy(layout, ("freeze_balancer", "lb-a", 20, END))
        for setup_seconds, violated in [(0.5, []), (0.01, ["stall"])]:
            history = replace(failover(layout, 0.35), plan=cause.plan, periods=cause.periods)
            history.requests["web", 80].append(Sample(20.15, 22, "", HUNG, setup_seconds=setup_seconds))
            history.requests["web", 80].sort()
            self.assert_violates(history, *violated)

    def test_detection_must_not_be_three_times_slower(self) -> None:
        self.assert_violates(failover(LAN, 0.6))
        self.assert_violates(failover(LAN, 1.6), "outage")
        self.assert_violates(failover(replace(LAN, imported=True), 2.3), "outage")

    def test_measured_delay_of_cloud_extends_budget(self) -> None:
        history = failover(CLOUD, 5)
        self.assert_violates(history, "outage")

        history.transfers.append(Transfer(CLOUD.vips["web"], "lb-b", requested=20.7, delivered=25))
        self.assert_violates(history)

    def test_bridged_failure_must_not_refuse_connection(self) -> None:
        self.assert_violates(failover(replace(CLOUD, seamless=True), 0))
        self.assert_violates(failover(replace(CLOUD, seamless=True), 0.2), "bridge")

    def test_node_that_missed_release_must_not_serve(self) -> None:
        self.assert_violates(after_missed_release(END))
        self.assert_violates(after_missed_release(0.5), "quarantine")

    def test_patched_node_must_take_over_after_a_reboot_but_not_after_a_failure(self) -> None:
        for absence, patched_at, violated in [("reboot", 1, ["takeover"]), ("reboot", 8, []), ("cut_power", 1, [])]:
            history = failover(LAN, END, ("roll_out_release", "lb-b", patched_at, END), (absence, "lb-b", 6, 10))
            during(history, patched_at, END, lambda snapshot: snapshot.files.update({"lb-b": 1}))
            during(history, 6, 10, lambda snapshot: snapshot.daemons.pop("lb-b"))
            self.assert_violates(history, *violated)

    def test_rejoined_node_with_same_files_must_take_over(self) -> None:
        history = failover(LAN, END, ("edit_without_reload", "lb-a", 1, 2), ("kill_daemon", "lb-b", 6, 10))
        during(history, 1, END, lambda it: it.files.update(dict.fromkeys(BALANCERS, 1)))
        during(history, 6, 10, lambda it: it.daemons.pop("lb-b"))
        self.assert_violates(history, "takeover")

    def test_switchover_must_not_restore_older_release(self) -> None:
        history = healthy(LAN, ("roll_out_release", "lb-a", 1, END), ("switch_over", "lb-a", 10, 11))
        history.requests["web", 80] = requests({0: answer("lb-a", 2), 10.5: answer("lb-b", 1)})
        self.assert_violates(history, "rollback")

    def test_connection_may_be_reset_but_must_not_hang(self) -> None:
        history = failover(LAN, 0.5)
        history.sessions["stream"] = [Session(0, "lb-a", [Wait(20, 22)], cut=22)]
        self.assert_violates(history)

        history.sessions["stream"] = [Session(0, "lb-a", [Wait(20)])]
        self.assert_violates(history, "hang")

    def test_failure_of_standby_must_not_affect_clients(self) -> None:
        history = healthy(LAN, ("kill_balancer", "lb-b", 20, END))
        history.requests["web", 80] = requests({0: answer("lb-a"), 20: LOST, 20.1: answer("lb-a")})
        history.sessions["stream"] = [Session(0, "lb-a", cut=20)]
        self.assert_violates(history, "harm", "streams")

    def test_move_may_lose_one_request_beside_the_reset_connections(self) -> None:
        reset, hung = Sample(10.01, 10.3, "", "closed"), Sample(10.02, 11.8, "", HUNG)
        before, after = Sample(10, 10, "lb-a"), Sample(10.1, 10.1, "lb-b")
        self.assertEqual(without_handovers([before, reset, hung, after]), [before, after])

        lost = [hung, replace(hung, sent=10.03)]
        self.assertEqual(without_handovers([before, reset, *lost, after]), [before, *lost, after])

    def test_a_hung_request_is_open_at_a_handover_only_if_it_connected_earlier(self) -> None:
        before, after = Sample(1.0, 1.1, "lb-a"), Sample(1.2, 1.3, "lb-b")
        earlier, later = (Sample(1.3, 3.0, "", HUNG, setup_seconds=seconds) for seconds in (0.2, 0.05))

        self.assertEqual(without_handovers([before, after, earlier]), [before, after])
        self.assertEqual(without_handovers([before, after, later]), [before, after, later])

    def test_one_failure_justifies_one_move(self) -> None:
        history = failover(CLOUD, 0.5)
        history.owners["web"].append((30, "lb-a"))
        self.assert_violates(history, "moves")

    def test_two_nodes_must_not_answer_for_vip(self) -> None:
        self.assert_violates(replace(healthy(LAN), double_answers={"web": [3]}), "split-brain")

    def test_status_must_agree_with_client(self) -> None:
        self.assert_violates(replace(healthy(LAN), reports=reports("ok", {})))
        self.assert_violates(replace(healthy(LAN), reports=reports("down", {})), "status")
        self.assert_violates(replace(after_missed_release(END), reports=reports("ok", {})), "status")

    def test_lagging_status_is_watched_only_while_its_daemon_runs(self) -> None:
        def is_open(history: History) -> bool:
            return any(it.is_open for it in evaluate(history) if it.name == "status")

        history = failover(LAN, 0.5)
        history.reports["lb-b"] = [Report(20.2, {"web": "ok"}, {"web": "ok"}, {})]
        self.assertTrue(is_open(history))

        during(history, 21, END, lambda it: it.daemons.pop("lb-b"))
        self.assertFalse(is_open(history))

    def test_healthy_cluster_must_not_page(self) -> None:
        self.assert_violates(replace(healthy(LAN), reports=reports("ok", {"no-standby": "page"})), "paging")

    def test_node_that_is_safe_to_stop_must_not_serve(self) -> None:
        self.assert_violates(replace(healthy(LAN, ("switch_over", "lb-a", 5, 6)), approvals=[(6, "lb-a")]), "advice")


class DifferentialTests(unittest.TestCase):
    def compare(self, seamless: History, plain: History) -> list[str]:
        return disadvantages(experience_in(seamless), experience_in(plain))

    def test_seamless_must_not_refuse_more(self) -> None:
        self.assertEqual(self.compare(failover(CLOUD, 0.5), failover(CLOUD, 0.5)), [])
        self.assertEqual(
            self.compare(failover(CLOUD, 0.7), failover(CLOUD, 0.5)), ["more connections fail with seamless: port 80"]
        )

    def test_seamless_must_not_cut_stream_twice(self) -> None:
        cuts = [Session(0, "lb-a", cut=20), Session(20, "lb-b", cut=30)]
        once, twice = (replace(healthy(CLOUD), sessions={"stream": cuts[:count]}) for count in (1, 2))
        self.assertEqual(self.compare(twice, once), ["more connections fail with seamless: stream"])

    def test_hang_without_seamless_is_no_excuse(self) -> None:
        history = replace(healthy(CLOUD), sessions={"stream": [Session(0, "lb-a", [Wait(20)])]})
        self.assertEqual(self.compare(history, history), ["left hanging with seamless: stream"])

    def test_shared_run_counts_a_connection_that_hangs_until_the_trial_ends(self) -> None:
        history = shared(healthy(CLOUD))
        cut = replace(history, sessions={"stream": [Session(0, "lb-a", cut=22)]})
        hanging = replace(history, sessions={"stream": [Session(0, "lb-a", [Wait(20)])]})
        in_flight = replace(history, sessions={"stream": [Session(0, "lb-a", [Wait(END - 0.5)])]})

        self.assertEqual(self.compare(cut, hanging), [])
        self.assertEqual(self.compare(hanging, cut), ["left hanging with seamless: stream"])
        self.assertEqual(self.compare(cut, in_flight), ["more connections fail with seamless: stream"])

    def test_status_must_count_bridged_connections(self) -> None:
        history = failover(CLOUD, 0)
        history.owners["web"][-1] = (23, "lb-b")
        armed = Report(0, {}, {}, {}, "lb-b")
        history.first_reports["lb-a"] = armed

        for count, errors in [(29, 1), (30, 0), (200, 0), (201, 1)]:
            history.reports["lb-a"] = [replace(armed, bridged=count)]
            self.assertEqual(len(status_errors(history)), errors)


class PlanTests(unittest.TestCase):
    def test_fifth_of_seeds_has_node_away_during_change(self) -> None:
        def misses_change(plan: Plan) -> bool:
            changes = [step for step in plan.steps if step.action.effect == Effect.DRIFT]
            return any(away.phase < change.phase <= (away.last_phase or 0) for away in plan.steps for change in changes)

        self.assertGreaterEqual(sum(misses_change(draw(seed)) for seed in range(1000)), 200)

    def test_enough_seeds_judge_an_outage_a_drain_or_the_advice(self) -> None:
        template = healthy(LAN)
        histories = [replace(template, plan=draw(seed)) for seed in range(2000)]

        def fails_over(history: History) -> bool:
            first = history.plan.steps[0]
            has_failed = first.node == "lb-a" and Effect.SERVICE in first.action.effect
            return has_failed and not depends_on_consistency(history, "web")

        def approves_stop(history: History) -> bool:
            steps = [(step.action.name, step.node) for step in history.plan.steps]
            return steps == [("enter_maintenance", "lb-a")] and not history.plan.layout.seamless

        self.assertGreaterEqual(sum(map(fails_over, histories)), len(histories) / 3)
        self.assertGreaterEqual(sum(map(approves_stop, histories)), len(histories) / 40)
        self.assertGreaterEqual(sum(map(must_drain, histories)), len(histories) / 20)

"""The differential suite's comparison, on records with and without harm."""

import itertools
import unittest
from dataclasses import replace

from losses import EXTRA_ERRORS, REPEATING, Comparison, Effect, Kind, Loss, Record, Request

FAILING, HEALTHY = SITES = ("www", "shop")
CLIENTS = list(itertools.product(SITES, Kind))
ROUNDS, ERRORS = 100, 30


def flawless() -> Record:
    """Every request is a POST that has been served."""
    record, orders = Record(), itertools.count()
    for site, kind in CLIENTS:
        for order in itertools.islice(orders, ROUNDS if kind in REPEATING else 1):
            record.requests.append(Request(site, kind, "lb-a", order=order))
            record.executions[order] = 1
    return record


def alter(
    record: Record, site: str, kind: Kind, count: int, loss: Loss | None, server: str | None = None, executions: int = 0
) -> None:
    """Changes the outcome of further requests. A repeating client's first request stays served."""
    served = [request for request in record.of(site, kind) if not request.loss]
    for request in (served[1:] if kind in REPEATING else served)[:count]:
        record.requests[record.requests.index(request)] = replace(request, server=server, loss=loss)
        assert request.order is not None
        record.executions[request.order] = executions


def outage() -> Record:
    record = flawless()
    for kind in REPEATING:
        alter(record, FAILING, kind, ERRORS, Loss.ERROR)
    return record


class Losses(unittest.TestCase):
    def setUp(self) -> None:
        self.without, self.with_vipward, self.effect = outage(), outage(), Effect(FAILING)

    def faults(self) -> list[str]:
        return Comparison(CLIENTS, self.effect, self.without, self.with_vipward).faults()

    def assert_fault(self, text: str) -> None:
        self.assertIn(text, "\n".join(self.faults()))

    def test_equal_losses_pass(self) -> None:
        self.assertEqual(self.faults(), [])

    def test_diverted_clients_pass(self) -> None:
        self.with_vipward = flawless()
        alter(self.with_vipward, FAILING, Kind.NEW, ERRORS, None, "lb-b", executions=1)
        self.assertEqual(self.faults(), [])

    def test_any_loss_of_the_healthy_site_fails(self) -> None:
        for kind, loss in itertools.product(Kind, (Loss.ERROR, Loss.CUT, Loss.RECONNECTED)):
            with self.subTest(kind=kind, loss=loss):
                self.with_vipward = outage()
                alter(self.with_vipward, HEALTHY, kind, 1, loss)
                self.assertEqual(self.faults(), [f"shop, {kind.value}: 1 {loss.value} with vipward, and 0 without"])

    def test_the_allowance_for_errors_is_limited(self) -> None:
        alter(self.with_vipward, FAILING, Kind.KEEP_ALIVE, EXTRA_ERRORS, Loss.ERROR)
        self.assertEqual(self.faults(), [])
        alter(self.with_vipward, FAILING, Kind.KEEP_ALIVE, 1, Loss.ERROR)
        self.assert_fault("www, keep-alive: 43 error responses with vipward, and 30 without")

    def test_fewer_errors_do_not_excuse_a_cut(self) -> None:
        self.with_vipward = flawless()
        alter(self.with_vipward, FAILING, Kind.NEW, 1, Loss.CUT)
        self.assertEqual(self.faults(), ["www, new connections: 1 cut or unanswered with vipward, and 0 without"])

    def test_a_lasting_client_may_be_cut_only_if_its_twin_is(self) -> None:
        alter(self.with_vipward, FAILING, Kind.WEBSOCKET, 1, Loss.CUT)
        self.assert_fault("www, WebSockets: 1 cut")
        alter(self.without, FAILING, Kind.WEBSOCKET, 1, Loss.CUT)
        self.assertEqual(self.faults(), [])

    def test_cuts_have_no_allowance(self) -> None:
        alter(self.without, FAILING, Kind.HTTP2, 1, Loss.CUT)
        alter(self.with_vipward, FAILING, Kind.HTTP2, 2, Loss.CUT)
        self.assert_fault("2 cut or unanswered with vipward, and 1 without")

    def test_an_error_for_an_executed_post_fails(self) -> None:
        alter(self.with_vipward, FAILING, Kind.HTTP2, 1, Loss.ERROR, executions=1)
        self.assert_fault("1 POSTs executed but reported as failed")

    def test_a_confirmed_post_must_have_run_once(self) -> None:
        for executions in (0, 2):
            self.with_vipward = outage()
            alter(self.with_vipward, HEALTHY, Kind.NEW, 1, None, "lb-a", executions)
            self.assert_fault("1 POSTs confirmed but not executed exactly once")

    def test_a_reload_excuses_only_the_closed_idle_connections(self) -> None:
        self.without, self.with_vipward, self.effect = flawless(), flawless(), Effect(reloads=True)
        alter(self.with_vipward, HEALTHY, Kind.KEEP_ALIVE, 3, Loss.RECONNECTED, "lb-a", executions=1)
        self.assertEqual(self.faults(), [])
        alter(self.with_vipward, HEALTHY, Kind.KEEP_ALIVE, 1, Loss.RECONNECTED, "lb-a", executions=2)
        self.assert_fault("not executed exactly once")

    def test_clients_that_have_not_run_fail(self) -> None:
        self.with_vipward.requests.pop()
        self.assert_fault("0 requests were sent with vipward, and 1 without")
        self.without.requests.pop()
        self.assert_fault("0 requests were sent with vipward, and 0 without")

    def test_an_event_that_has_not_happened_fails(self) -> None:
        self.with_vipward = flawless()
        self.assertEqual(self.faults(), ["www: the event has not reached the clients of the cluster"])
        self.without = flawless()
        self.assert_fault("the event has caused no error without vipward")

    def test_a_site_that_never_recovers_fails(self) -> None:
        for record in (self.without, self.with_vipward):
            alter(record, FAILING, Kind.NEW, ROUNDS, Loss.ERROR)
        self.assert_fault("not served both before and after the event")

    def test_a_client_that_is_broken_on_both_sides_fails(self) -> None:
        for record in (self.without, self.with_vipward):
            alter(record, HEALTHY, Kind.SLOW_UPLOAD, 1, Loss.CUT)
        self.assert_fault("although their site was healthy")

"""Checks when the client says that a request began to hang, because the budgets depend on that time."""

import socket
import time
import unittest
from collections.abc import Callable
from unittest.mock import patch

from harness import client


class HungRequests(unittest.TestCase):
    def request_to_silent_server(self, handshake: Callable[[socket.socket, client.Service], object]) -> client.Sample:
        with (
            socket.create_server(("127.0.0.1", 0)) as server,
            patch.object(client, "TIMEOUT", 0.1),
            patch.object(client, "secure", handshake),
        ):
            return client.request("127.0.0.1", service=client.Service(server.getsockname()[1]))

    def test_a_request_hangs_only_after_its_handshake_has_succeeded(self) -> None:
        finished = []

        def succeed(connection: socket.socket, _: client.Service) -> socket.socket:
            finished.append(time.monotonic())
            return connection

        sample = self.request_to_silent_server(succeed)

        self.assertEqual(sample.error, client.HUNG)
        self.assertGreaterEqual(sample.sent, finished[0])

    def test_an_unanswered_handshake_hangs_from_the_start(self) -> None:
        began = []

        def wait_for_answer(connection: socket.socket, _: client.Service) -> None:
            began.append(time.monotonic())
            connection.recv(1)

        sample = self.request_to_silent_server(wait_for_answer)

        self.assertEqual(sample.error, client.HUNG)
        self.assertLess(sample.sent, began[0])

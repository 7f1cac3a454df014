"""The users: an open loop of requests, one new connection each, whatever became of those before.

    client.py        runs in the namespace `client`, asked by `helper.Helper`

One thread, one epoll: at 200 requests a second it takes a few per cent of a core.
"""
import errno
import itertools
import json
import os
import select
import socket
import sys
from collections import deque

from processor import never_wait
from records import Lines, now
from users import TIMEOUT_SECONDS

REQUEST = b"GET / HTTP/1.1\r\nHost: service\r\nUser-Agent: lab\r\n\r\n"
RESET_ON_CLOSE = b"\x01\x00\x00\x00\x00\x00\x00\x00"  # SO_LINGER of 0: no TIME_WAIT is left anywhere.
SYN_SENT = 2  # A value of the first byte of the kernel's `struct tcp_info`.


class Client:
    """What is on its way, and what came of the rest."""

    def __init__(self):
        self.poll = select.epoll()
        self.open = {}
        self.order = deque()  # Of descriptors and start times: the time-out is the same for all, so the first is due first.
        self.established = deque()  # The same, for the requests that may wait longer for their answers.
        self.answer_timeout = TIMEOUT_SECONDS
        self.targets = []
        self.interval = 0
        self.next = None
        self.lines = None
        self.recent = deque(maxlen=100_000)
        self.turn = 0

    def start(self, directory, targets, interval, answer_timeout):
        self.stop()
        self.answer_timeout = answer_timeout
        self.lines = Lines(os.path.join(directory, "client.jsonl"))
        self.targets, self.interval, self.next = targets, interval, now()
        self.recent.clear()

    def stop(self):
        self.next = None
        for number in list(self.open):
            self.finish(number, None, None)
        if self.lines:
            self.lines.close()
            self.lines = None

    def send_due(self):
        while self.next is not None and self.next <= now():
            # After a pause of this process, the requests that it has missed are not sent in a burst.
            self.next = max(self.next + self.interval, now())
            for target in self.targets:
                self.send(target)

    def send(self, target):
        connection = socket.socket(socket.AF_INET6 if ":" in target else socket.AF_INET, socket.SOCK_STREAM | socket.SOCK_NONBLOCK)
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, RESET_ON_CLOSE)
        address, _, source = target.partition("@")
        if source:
            connection.bind((source, 0))
        at = now()
        code = connection.connect_ex((address, 80))
        if code not in (0, errno.EINPROGRESS):
            connection.close()
            self.tell(at, target, None, name_of(code))
            return
        number = connection.fileno()
        self.open[number] = [connection, at, target, b""]
        self.order.append((number, at))
        self.poll.register(number, select.EPOLLOUT)

    def on_event(self, number, events):
        if number not in self.open:
            return
        connection, _, _, got = self.open[number]
        try:
            if events & select.EPOLLOUT:
                if code := connection.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR):
                    self.finish(number, None, name_of(code))
                    return
                connection.send(REQUEST)
                self.poll.modify(number, select.EPOLLIN)
                return
            part = connection.recv(65536)
        except BlockingIOError:
            return
        except OSError as error:
            self.finish(number, None, name_of(error.errno))
            return
        got += part
        self.open[number][3] = got
        _, separator, body = got.partition(b"\r\n\r\n")
        if separator and body.endswith(b"\n"):
            served = got.startswith(b"HTTP/1.1 200")
            self.finish(number, body.decode().strip() if served else None, None if served else "status")
        elif not part:
            self.finish(number, None, "closed")

    def finish(self, number, server, error):
        connection, at, target, _ = self.open.pop(number)
        self.poll.unregister(number)
        connection.close()
        if server or error:
            self.tell(at, target, server, error)

    def tell(self, at, target, server, error):
        line = {"at": at, "took": now() - at, "server": server, "error": error, "target": target}
        self.recent.append(line)
        if self.lines:
            self.lines.write(**line)

    def overdue(self, queue, timeout):
        """Removes the requests that are older than `timeout` from the queue, and yields those that are still open."""
        late = now() - timeout
        while queue and (queue[0][1] <= late or queue[0][0] not in self.open):
            number, at = queue.popleft()
            if number in self.open and self.open[number][1] == at:
                yield number, at

    def expire(self):
        """The kernels answer a SYN however busy the processes are, so only an established connection may wait longer."""
        for number, at in self.overdue(self.order, TIMEOUT_SECONDS):
            if is_connecting(self.open[number][0]):
                self.finish(number, None, "timeout")
            else:
                self.established.append((number, at))

        for number, _ in self.overdue(self.established, self.answer_timeout):
            self.finish(number, None, "timeout")

    def wait(self):
        """How long nothing is due."""
        due = [self.next] if self.next is not None else []
        if self.order:
            due.append(self.order[0][1] + TIMEOUT_SECONDS)
        if self.established:
            due.append(self.established[0][1] + self.answer_timeout)
        return max(min(due) - now(), 0) if due else -1

    def sent_since(self, since):
        """The finished requests, the last first. Scenarios poll this, so it does not read older ones."""
        finished = itertools.takewhile(lambda line: line["at"] + line["took"] >= since, reversed(self.recent))
        return [line for line in finished if line["at"] >= since]

    def carry_out(self, order, fields):
        if order == "start":
            self.start(**fields)
        elif order == "stop":
            self.stop()
        elif order == "requests":
            return self.sent_since(fields["since"])[::-1]
        elif order == "oldest_open":
            return min((at for _, at, _, _ in self.open.values()), default=None)
        elif order == "served":
            return any(line["server"] == fields["server"] and fields["target"] in (None, line["target"]) for line in self.sent_since(fields["since"]))
        else:
            raise ValueError(order)
        return None


def is_connecting(connection):
    return connection.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, 1)[0] == SYN_SENT


def name_of(code):
    names = {errno.ECONNREFUSED: "refused", errno.ECONNRESET: "reset", errno.ETIMEDOUT: "timeout", errno.EHOSTUNREACH: "unreachable"}
    return names.get(code, errno.errorcode.get(code, str(code)))


def main():
    never_wait()
    client = Client()
    orders = sys.stdin.fileno()
    client.poll.register(orders, select.EPOLLIN)
    unread = b""
    while True:
        for number, events in client.poll.poll(client.wait()):
            if number != orders:
                client.on_event(number, events)
                continue
            part = os.read(orders, 65536)
            if not part:
                return
            *lines, unread = (unread + part).split(b"\n")
            for line in lines:
                fields = json.loads(line)
                print(json.dumps({"answer": client.carry_out(fields.pop("do"), fields)}), flush=True)
        client.expire()
        client.send_due()


if __name__ == "__main__":
    main()

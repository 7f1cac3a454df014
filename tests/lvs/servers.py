"""The real servers: they answer each line with their name, and speak by themselves to whoever said "push".

    servers.py NAME...        one process for all of them
"""
import array
import fcntl
import selectors
import socket
import sys
import termios
import time

from network import inside

# What reaches them by address translation, by direct routing, and by a tunnel.
PORTS = {"NAT": 81, "DR": 82, "TUN": 83}
TICK_SECONDS = 0.2


class Servers:
    def __init__(self, names):
        self.selector = selectors.DefaultSelector()
        self.pushed = set()
        for name in names:
            for port in PORTS.values():
                with inside(name):
                    listener = socket.create_server(("0.0.0.0", port), backlog=1024)
                listener.setblocking(False)
                self.selector.register(listener, selectors.EVENT_READ, (self.accept, name))

    def accept(self, listener, name):
        connection, _ = listener.accept()
        connection.setblocking(False)
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.selector.register(connection, selectors.EVENT_READ, (self.answer, name))

    def answer(self, connection, name):
        lines = connection.recv(65536).splitlines()
        if not lines:
            raise ConnectionError
        if lines[0].startswith(b"GET "):
            connection.send(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n")
            if lines[0].endswith(b"HTTP/1.0"):  # keepalived's check reads until the connection ends.
                connection.shutdown(socket.SHUT_WR)
        elif b"push" in lines:
            self.pushed.add(connection)
        else:
            connection.send(b"".join(name.encode() + b"\n" for _ in lines))

    def push(self):
        """A line to whoever has acknowledged those before: without acknowledgements a connection is not alive, whatever still arrives."""
        unsent = array.array("i", [0])
        for connection in list(self.pushed):
            fcntl.ioctl(connection, termios.TIOCOUTQ, unsent)
            if not unsent[0]:
                self.attempt(lambda end, _: end.send(b"tick\n"), connection, None)

    def attempt(self, action, connection, name):
        try:
            action(connection, name)
        except BlockingIOError:
            pass
        except OSError:
            self.selector.unregister(connection)
            self.pushed.discard(connection)
            connection.close()

    def serve(self):
        due = time.monotonic()
        while True:
            for key, _ in self.selector.select(max(due - time.monotonic(), 0)):
                action, name = key.data
                self.attempt(action, key.fileobj, name)
            if time.monotonic() >= due:
                due = time.monotonic() + TICK_SECONDS
                self.push()


if __name__ == "__main__":
    Servers(sys.argv[1:]).serve()

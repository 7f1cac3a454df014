"""As much of Redis's protocol as the application needs, and Sentinel's answer to who the master is."""

import socket

TIMEOUT_SECONDS = 5  # Allows for a slow disk. A killed Redis refuses connections at once.
PASSWORD = "change-this-password"  # As the shipped files have it.


class Redis:
    def __init__(self, host, port):
        self.connection = socket.create_connection((host, port), TIMEOUT_SECONDS)
        self.replies = self.connection.makefile("rb")
        self("AUTH", PASSWORD)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.replies.close()
        self.connection.close()

    def __call__(self, *words):
        encoded = [str(word).encode() for word in words]
        self.connection.sendall(b"*%d\r\n" % len(encoded) + b"".join(b"$%d\r\n%s\r\n" % (len(word), word) for word in encoded))
        return self.reply()

    def reply(self):
        line = self.replies.readline()
        if not line.endswith(b"\r\n"):
            raise ConnectionError("Redis closed the connection")
        kind, rest = line[:1], line[1:-2].decode()
        if kind == b"-":
            raise ConnectionError(rest)
        if kind == b"$":
            return None if rest == "-1" else self.replies.read(int(rest) + 2)[:-2].decode()
        if kind == b"*":
            return None if rest == "-1" else [self.reply() for _ in range(int(rest))]
        return int(rest) if kind == b":" else rest


def master(sentinels):
    """The host and port that the first Sentinel names that answers."""
    for sentinel in sentinels:
        try:
            with Redis(sentinel, 26379) as ask:
                return ask("SENTINEL", "GET-MASTER-ADDR-BY-NAME", "sessions")
        except OSError:
            continue
    raise ConnectionError("no Sentinel answers")

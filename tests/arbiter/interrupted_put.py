"""Checks that a client which disconnects during PutObject leaves the old or the new object in LocalStack.

python3 tests/arbiter/interrupted_put.py PORT
"""

import socket
import sys
import time
import urllib.request

PORT = int(sys.argv[1])


def request(method, path, body=None):
    call = urllib.request.Request(f"http://127.0.0.1:{PORT}{path}", body, method=method)
    with urllib.request.urlopen(call, timeout=30) as response:
        return response.read()


request("PUT", "/interrupted")
request("PUT", "/interrupted/record", b"old")
for attempt in range(100):
    with socket.create_connection(("127.0.0.1", PORT)) as connection:
        connection.sendall(b"PUT /interrupted/record HTTP/1.1\r\nHost: 127.0.0.1\r\nContent-Length: 3\r\n\r\nnew")
        time.sleep(attempt / 10_000)
    time.sleep(0.01)
    assert request("GET", "/interrupted/record") in (b"old", b"new")
print("1 passed, 0 failed, 0 skipped")

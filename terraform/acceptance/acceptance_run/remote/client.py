"""Runs on the probe instance as a client of a VIP. Prints a line when it has started, and its result as JSON.

requests IP SECONDS  opens a connection at this interval and holds a long one, until standard input closes
download IP          downloads /big at about 1 MiB per second
get IP PATH          requests one page
banner IP PORT       reads one line
"""

import hashlib
import http.client
import json
import select
import socket
import sys
import threading
import time

TIMEOUT = 1.0
CHUNK = 65536


def get(connection: http.client.HTTPConnection, path: str = "/node") -> str:
    connection.request("GET", path)
    response = connection.getresponse()
    body = response.read().decode(errors="replace").strip()
    return body if response.status == 200 else f"!status {response.status}"


def once(ip: str, path: str = "/node") -> str:
    """The page, or the kind of failure after an exclamation mark."""
    connection = http.client.HTTPConnection(ip, 80, timeout=TIMEOUT)
    try:
        return get(connection, path)
    except ConnectionRefusedError:
        return "!refused"
    except TimeoutError:
        return "!timeout"
    except (OSError, http.client.HTTPException):
        return "!broken"
    finally:
        connection.close()


def hold(ip: str, breaks: list[float]) -> None:
    """Keeps one connection busy, and records when it breaks."""
    while True:
        connection, established = http.client.HTTPConnection(ip, 80, timeout=5), False
        try:
            while True:
                get(connection)
                established = True
                time.sleep(0.25)
        except (OSError, http.client.HTTPException):
            connection.close()
            if established:
                breaks.append(time.time())
            time.sleep(0.25)


def requests(ip: str, interval: str) -> object:
    samples: list[tuple[float, str]] = []
    breaks: list[float] = []

    def sample() -> None:
        sent = time.time()
        samples.append((sent, once(ip)))

    threading.Thread(target=hold, args=(ip, breaks), daemon=True).start()
    sample()
    print("started")
    threads: list[threading.Thread] = []
    while not select.select([sys.stdin], [], [], float(interval))[0]:
        threads = [thread for thread in threads if thread.is_alive()] + [threading.Thread(target=sample)]
        threads[-1].start()
    for thread in threads:
        thread.join()
    sample()
    return {"samples": sorted(samples), "breaks": breaks}


def download(ip: str) -> object:
    connection = http.client.HTTPConnection(ip, 80, timeout=30)
    connection.sock = socket.socket()
    # A large buffer would hide a pause of the network.
    connection.sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, CHUNK)
    connection.sock.settimeout(30)
    connection.sock.connect((ip, 80))
    connection.request("GET", "/big")
    response = connection.getresponse()
    print("started")
    digest, last, gap, error = hashlib.sha256(), time.time(), 0.0, None
    try:
        while chunk := response.read(CHUNK):
            digest.update(chunk)
            gap, last = max(gap, time.time() - last), time.time()
            time.sleep(1 / 16)
    except (OSError, http.client.HTTPException) as problem:
        error = repr(problem)
    return {"sha256": digest.hexdigest(), "gap": gap, "ended": last, "error": error}


def banner(ip: str, port: str) -> object:
    with socket.create_connection((ip, int(port)), timeout=10) as connection:
        return connection.recv(200).decode(errors="replace").strip()


if __name__ == "__main__":
    print(json.dumps(globals()[{"get": "once"}.get(sys.argv[1], sys.argv[1])](*sys.argv[2:])))

"""A mock of the instance metadata service, which identifies each node by its source address."""

import contextlib
import http.server
import socketserver
import threading

import network

PORT = 1338
ENDPOINT = f"http://{network.ADDRESSES['api']}:{PORT}"


class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        address = self.client_address[0]
        name = next(name for name in network.ADDRESSES if network.ADDRESSES[name] == address)
        mac = network.mac(network.number(address)).hex(":")
        values = {
            "token": "token",
            "instance-id": f"i-{network.number(address)}",
            "interface-id": network.interface_id(name),
            "mac": mac,
            "macs": f"{mac}/",
            "local-ipv4s": "\n".join(self.server.addresses_of(name)),
        }
        body = values.get(self.path.rstrip("/").rpartition("/")[2], "")

        with contextlib.suppress(ConnectionError):
            self.send_response(200 if body else 404)
            self.send_header("Content-Length", str(len(body)))
            self.send_header("X-aws-ec2-metadata-token-ttl-seconds", "21600")
            self.end_headers()
            self.wfile.write(body.encode())

    do_PUT = do_GET

    def log_message(self, *_):
        pass


def start(addresses_of):
    """Serves until the test run ends."""
    with network.inside("api"):
        server = socketserver.ThreadingTCPServer(("", PORT), Handler)
    server.addresses_of, server.daemon_threads = addresses_of, True
    threading.Thread(target=server.serve_forever, args=(None,), daemon=True).start()

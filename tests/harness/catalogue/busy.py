"""A busy site for nginx and HAProxy: several backends with a connection limit, cached articles, WebSockets, and database
sessions on a second port. The home page is not cached.

Both kinds of session lead to the echo stream of `backend.running`, which is independent of the application's servers.
"""

import contextlib
import socket
import threading
import time

from ..containers import Container
from ..site import ROUTER
from . import backend
from .sites import SERVER_NAME

APPLICATION_PORTS = (9001, 9002, 9003)
DATABASE_PORT = 5432
# For each application server.
CONNECTION_LIMIT = 8
RESPONSE = b"HTTP/1.1 200 OK\r\nCache-Control: max-age=3600\r\nContent-Length: 2\r\nConnection: close\r\n\r\nok"


def install_nginx(machine: Container) -> None:
    machine.install("libnginx-mod-stream")
    stream = f"stream {{ server {{ listen {DATABASE_PORT}; proxy_pass {backend.ADDRESS}; }} }}\n"
    machine.write("etc/nginx/nginx.conf", machine.read("etc/nginx/nginx.conf") + stream)

    servers = " ".join(f"server {ROUTER}:{port} max_conns={CONNECTION_LIMIT};" for port in APPLICATION_PORTS)
    site = f"""proxy_cache_path /var/lib/nginx/cache keys_zone=pages:1m;
        upstream application {{ zone application 64k; {servers} }}
        server {{
            listen 80;
            server_name {SERVER_NAME};
            location / {{ proxy_pass http://application; }}
            location /article {{ proxy_pass http://application; proxy_cache pages; }}
            location /stream {{
                proxy_pass http://{backend.ADDRESS};
                proxy_http_version 1.1; proxy_set_header Upgrade $http_upgrade; proxy_set_header Connection upgrade;
            }}
        }}\n"""
    machine.write("etc/nginx/sites-available/default", site)
    machine.chroot("systemctl", "enable", "nginx")


def install_haproxy(machine: Container) -> None:
    defaults = machine.read("etc/haproxy/haproxy.cfg").replace("global\n", "global\n\tmaxconn 2000\n", 1)
    servers = "\n".join(f"server {port} {ROUTER}:{port} check maxconn {CONNECTION_LIMIT}" for port in APPLICATION_PORTS)
    site = f"""
        cache pages
            total-max-size 4
            max-age 3600
        frontend shop
            bind :80
            use_backend streams if {{ path /stream }}
            default_backend application
        backend streams
            server echo {backend.ADDRESS}
        backend application
            http-request cache-use pages if {{ path_beg /article }}
            http-response cache-store pages
            {servers}
        listen database
            mode tcp
            bind :{DATABASE_PORT}
            server echo {backend.ADDRESS}\n"""
    machine.write("etc/haproxy/haproxy.cfg", defaults + site)
    machine.chroot("systemctl", "enable", "haproxy")


INSTALLERS = {"nginx": install_nginx, "haproxy": install_haproxy}


class ApplicationServer:
    """Serves on the router. Each response takes `delay` seconds."""

    def __init__(self, port: int) -> None:
        self.port, self.delay = port, 0.0
        self.start()

    def start(self) -> None:
        self._listener = socket.create_server((ROUTER, self.port))
        threading.Thread(target=self._accept, args=(self._listener,), daemon=True).start()

    def stop(self) -> None:
        """Refuses new connections, and finishes the accepted requests."""
        self._listener.shutdown(socket.SHUT_RDWR)

    def _accept(self, listener: socket.socket) -> None:
        with listener, contextlib.suppress(OSError):
            while True:
                threading.Thread(target=self._respond, args=(listener.accept()[0],), daemon=True).start()

    def _respond(self, connection: socket.socket) -> None:
        with connection, contextlib.suppress(OSError):
            if connection.recv(4096):
                time.sleep(self.delay)
                connection.sendall(RESPONSE)

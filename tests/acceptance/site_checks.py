"""The functions with which prepare-aws.sh tests a site, against web servers on loopback. These need no AWS."""

import contextlib
import http.server
import itertools
import subprocess
import threading
import time
from pathlib import Path

from waiting import demand

TEMPLATE = Path(__file__).resolve().parents[2] / "src/cli/prerequisites/prepare-aws.sh"
VIP, OTHER = "127.0.0.1", "127.0.0.2"
# The comparisons are not repeated, and do not wait for the network.
SETTINGS = {"site_seconds=30": "site_seconds=0", "settle_seconds=10": "settle_seconds=0"}


@contextlib.contextmanager
def site(respond, address=VIP, port=0):
    """`respond` maps a path to a status, and to a page or a redirect's URL. Yields the port."""

    class Handler(http.server.BaseHTTPRequestHandler):
        def do_GET(self):
            status, text = respond(self.path)
            self.send_response(status)
            if 300 <= status < 400:
                self.send_header("location", text)
            self.end_headers()
            self.wfile.write(text.encode())

        def log_message(self, *_):
            pass

    with http.server.ThreadingHTTPServer((address, port), Handler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield server.server_port
        finally:
            server.shutdown()


def shell(ports, commands, *arguments):
    functions = TEMPLATE.read_text(encoding="utf-8").partition("# --- Main")[0]
    for old, new in SETTINGS.items():
        functions = functions.replace(old, new)
    setup = f"site_ports=({' '.join(f'{port}/http' for port in ports)}) node_names=(lb-a lb-b)"
    text = f"{functions}\n{setup}\nis_this_machine() {{ false; }}\n{commands}\n"
    done = subprocess.run(["bash", "-s", *arguments], input=text, capture_output=True, text=True, timeout=120)
    demand(done.returncode == 0 and not done.stderr, f"`{commands}` has failed:\n{done.stdout}{done.stderr}")
    return done.stdout.strip()


def observe(*ports):
    return shell(ports, f"observe_site {VIP}")


def difference_after(observations):
    return shell([], f'test_after {VIP} "$1" || true', observations)


def plan(*ports):
    """The swap's command, which ends with `tested` or `untested`, and the notes."""
    return shell(ports, f'plan_move Move {VIP} lb-a swap; echo "${{commands[*]}}${{notes[*]}}"')


def a_rate_limit_does_not_hide_a_403(_lab):
    def limited(path):
        times.append(time.monotonic())
        if times[-1] - times[-2] < 1:
            return 503, "too fast"
        return (302, "/en/") if path == "/" else page

    times, page = [0.0], (200, "<title>Shop</title>")
    with site(limited) as port:
        observations = observe(port)
        demand("title 'Shop'" in observations and not difference_after(observations), observations)
        page = 403, "forbidden"
        demand("but status 403" in difference_after(observations), observations)

    for statuses in ([200, 503], [503, 200]):
        responses = itertools.chain(statuses, itertools.repeat(403))
        with site(lambda _, responses=responses: (next(responses), "shop")) as port:
            demand("status 200 before the move, but status 403" in difference_after(observe(port)), str(statuses))

    errors = itertools.cycle([500, 503])
    with site(lambda _: (next(errors), "error")) as port:
        demand(f"only connect to port {port}" in (notes := plan(port)), notes)


def a_redirect_does_not_hide_a_403(_lab):
    page = 200, "shop"
    with site(lambda _: page) as back, site(lambda _: (301, f"http://{VIP}:{back}/")) as front:
        observations = observe(front)
        page = 403, "forbidden"
        demand("but status 403" in difference_after(observations), observations)

        notes = plan(front, back)
        demand(notes.startswith("swap untested") and "admits only a CDN" in notes, notes)


def a_redirect_that_cannot_be_followed_is_only_compared(_lab):
    def record(path):
        strays.append(path)
        return 200, "other"

    strays = []
    with site(record) as port, site(record, OTHER, port), site(lambda _: (200, "shop")) as healthy:
        for target in (f"http://{OTHER}:{port}/", f"http://{VIP}:1/", "/"):
            with site(lambda _, target=target: (302, target)) as front:
                observations = observe(front)
                demand("status 302" in observations and not difference_after(observations), observations)
                demand(shell([], 'is_testable "$1" || echo no', observations) == "no", observations)

        with site(lambda _: (302, f"http://{OTHER}:{port}/")) as front:
            notes = plan(front, healthy)
            demand(notes.startswith("swap tested") and f"only the server name {VIP}" in notes, notes)
    demand(not strays, f"the script has followed a redirect to a different host: {strays}")


def the_title_counts_only_before_the_swap(_lab):
    def difference_on_other_node():
        return shell([], f'test_before {OTHER} {VIP} "$(without_checksum "$1")" lb-a {OTHER} || true', observations)

    titles = {VIP: "Shop on lb-b", OTHER: "Shop on lb-a"}
    with (
        site(lambda _: (200, f"<title>{titles[VIP]}</title>")) as port,
        site(lambda _: (200, f"<title>{titles[OTHER]}</title>"), OTHER, port),
    ):
        observations = observe(port)
        demand(not difference_on_other_node(), "the node's name counts")
        titles[OTHER] = "Welcome to nginx!"
        demand("a different site" in difference_on_other_node(), "a different site has passed")
        titles[VIP] = "Sale"
        demand(not difference_after(observations), "a new headline reverses the swap")


ALL = [
    a_rate_limit_does_not_hide_a_403,
    a_redirect_does_not_hide_a_403,
    a_redirect_that_cannot_be_followed_is_only_compared,
    the_title_counts_only_before_the_swap,
]

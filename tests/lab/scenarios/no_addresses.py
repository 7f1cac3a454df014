"""Scenario 52: a group without addresses, followed by the health checks of an HAProxy in front."""
import signal
import subprocess
import tempfile

from configuration import Group
from lab import demand, wait_until
from records import now
from scenarios import scenario
from topology import link_address

FRONT = "192.0.2.1"
HAPROXY = f"""
defaults
  mode tcp
  timeout connect 200ms
  timeout client 5s
  timeout server 5s
frontend front
  bind {FRONT}:80
  default_backend followers
backend followers
  option httpchk GET /v1/groups/web/master
  default-server check port 7401 inter 50ms fall 1 rise 1 on-marked-down shutdown-sessions
  server lb-a {link_address("lb-a", 0)}:80
  server lb-b {link_address("lb-b", 0)}:80
"""


@scenario(52, "HAProxy follows the master of a group without addresses", groups=(Group("web", addresses=()),), admin_listen="0.0.0.0:7401")
def followed_by_haproxy(lab):
    # Given a real HAProxy that sends clients to whoever says that it is master,
    for host in lab:
        host.start()
    master, standby = lab.healthy()
    with tempfile.NamedTemporaryFile("w", suffix=".cfg") as configuration:
        configuration.write(HAPROXY)
        configuration.flush()
        haproxy = subprocess.Popen(["ip", "netns", "exec", "fabric", "haproxy", "-db", "-f", configuration.name],
                                   stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)  # fmt: skip
        try:
            return follow(lab, master, standby)
        finally:
            haproxy.send_signal(signal.SIGKILL)
            haproxy.wait()


def follow(lab, master, standby):
    lab.users.start(FRONT)
    lab.users.served_by(master)
    # when the master is killed,
    since = now()
    master.die()
    # then clients reach the other one, as soon as HAProxy has asked;
    lab.users.served_by(standby)
    lab.users.settled()
    crash = lab.users.outage_ms(since - 1)
    # and when the mastership is handed back, they follow again.
    master.start()
    lab.healthy()
    since = now()
    asked = standby.command("switchover", "web", "--to", master.name)
    demand(asked.returncode == 0, asked.stderr)
    demand("safe to stop" not in asked.stdout, f"HAProxy may still use the old master, but the command says: {asked.stdout}")
    wait_until("clients are served by the new master alone", lambda: {line["server"] for line in lab.users.requests(now() - 0.3)} == {master.name})
    lab.users.settled()
    planned = lab.users.outage_ms(since)
    demand(not lab.cloud.attempts(), "no call to the cloud is made")
    lab.expect(master={"web": master.name}, lost_requests_allowed=None)
    return f"clients not served: crash {crash:.0f} ms, switchover {planned:.0f} ms"

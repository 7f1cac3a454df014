"""A master that cannot serve is replaced, with the health check and consistency settings of the install guide."""

import subprocess

from lab import demand, wait_until
from records import now
from scenarios import scenario
from scenarios.consistency import alarm, leads_with_its_files

# The lab keeps Nginx's pid file and log in /etc/nginx/run, and each node answers with its own name.
INSTALL_GUIDE = {
    "checks": (
        {
            "name": "nginx",
            "http": "http://127.0.0.1:80/healthz",
            "interval": "1s",
            "timeout": "500ms",
            "rise": 2,
            "fall": 3,
            "fatal": True,
        },
    ),
    "consistency": {
        "files": ["/etc/nginx/**/*", "!/etc/nginx/run/**"],
        "ignore": ['return 200 "{{node}}'],
        "applied": {"pid_file": "/etc/nginx/run/nginx.pid"},
    },
}
TLS = "listen 443 ssl; ssl_certificate ssl/site.pem; ssl_certificate_key ssl/site.pem;"


def certificate():
    """A new self-signed certificate with its key."""
    command = (
        "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=www.example.test -keyout -"
    )
    return subprocess.run(command.split(), capture_output=True, text=True, check=True).stdout


@scenario("takeover", "a certificate is renewed on the master only, then its Nginx dies", **INSTALL_GUIDE)
def renewed_certificate(lab):
    # Given a master that has loaded a renewed certificate,
    first = certificate()
    for node in lab.balancers:
        node.files.write("ssl/site.pem", first, mode=0o600)
        node.files.edit("keepalive_timeout", f"{TLS} keepalive_timeout")
    master, standby = lab.start()
    wait_until("there is a reference", lambda: standby.status()["reference"])
    master.files.write("ssl/site.pem", certificate(), mode=0o600)
    leads_with_its_files(master)
    alarm(master, "config-drift", standby.name)
    # when its Nginx is killed, then the standby serves the clients.
    killed = now()
    master.stop_nginx()
    return lab.moved(to=standby, since=killed, cause="check-failed")


@scenario("takeover", "a configuration that Nginx never loaded does not become the reference", **INSTALL_GUIDE)
def invalid_configuration(lab):
    master, standby = lab.start()
    working = wait_until("there is a reference", lambda: standby.status()["reference"])["digest"]
    # When a deployment writes an invalid file and Nginx does not come back,
    broken = now()
    master.files.edit("keepalive_timeout", "no_such_directive")
    master.stop_nginx()
    # then the standby serves, and the reference has never changed.
    account = lab.moved(to=standby, since=broken, cause="check-failed")
    changes = master.journal("reference-set", since=broken)
    demand(not changes and standby.status()["reference"]["digest"] == working, f"the reference changed: {changes}")
    return account

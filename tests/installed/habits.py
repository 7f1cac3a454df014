"""The cases of tests/installed/consistency.py: what administrators and their tools do to a load balancer's files."""

from dataclasses import dataclass


@dataclass(frozen=True)
class Case:
    """Shell commands, which run in the load balancer's configuration directory, and their expected effect on the standby."""

    name: str
    balancer: str
    both: str = ""
    master: str = ""
    standby: str = ""
    # Whether the standby's daemon is stopped while the commands run.
    is_away: bool = False
    quarantined_after_restart: bool = False
    quarantined_after_reboot: bool = False
    # Whether the standby still differs after its reboot, although it is not quarantined.
    drifts: bool = False


def missed(name: str, balancer: str, *, is_away: bool, both: str = "", master: str = "", standby: str = "") -> Case:
    """A difference that makes the standby outdated. If it arises in service, it is drift until the next reboot."""
    return Case(
        name, balancer, both, master, standby, is_away, quarantined_after_restart=is_away, quarantined_after_reboot=True
    )


RELOAD_NGINX = "systemctl reload nginx"
RELOAD_HAPROXY = "systemctl reload haproxy"
EDIT_NGINX = "sed -i 's/worker_connections 768/worker_connections 900/' nginx.conf"
CERTBOT = """
install -d -m 700 /etc/letsencrypt/live/site /etc/letsencrypt/archive/site
chmod 700 /etc/letsencrypt/live /etc/letsencrypt/archive
for name in privkey fullchain; do
    head -c 32 /dev/urandom | base64 >/etc/letsencrypt/archive/site/${name}1.pem
    ln -sf ../../archive/site/${name}1.pem /etc/letsencrypt/live/site/$name.pem
    ln -sf /etc/letsencrypt/live/site/$name.pem $name.pem
done
"""
RUNTIME_ACL = """
echo 192.0.2.2 >>blocked.acl
python3 -c 'import socket; s = socket.socket(socket.AF_UNIX); s.connect("/run/haproxy/admin.sock")
s.sendall(b"add acl /etc/haproxy/blocked.acl 192.0.2.2\\n"); assert not s.recv(99).strip()'
"""

HARMLESS = [
    Case(
        "a root-only .htpasswd is added",
        "nginx",
        both=f"echo alice:x | install -m 640 -g www-data /dev/stdin .htpasswd; {RELOAD_NGINX}",
    ),
    Case(
        "Ansible leaves a backup",
        "nginx",
        both=f"cp -p nginx.conf nginx.conf.$RANDOM.$(date +%F@%T)~; {EDIT_NGINX}; {RELOAD_NGINX}",
    ),
    Case(
        "a file is rewritten with the same content", "nginx", standby="cp nginx.conf /run/copy; cp /run/copy nginx.conf"
    ),
    Case("a file is rewritten while the daemon is stopped", "nginx", standby="sed -i '' nginx.conf", is_away=True),
    Case("certbot's links lead to root-only files", "nginx", both=CERTBOT),
    Case("logrotate runs", "nginx", both="logrotate --force /etc/logrotate.d/nginx"),
    Case(
        "an editor is open",
        "nginx",
        standby="date | install -m 600 /dev/stdin .nginx.conf.swp; cp .nginx.conf.swp sites-enabled/.default.swp",
    ),
    Case("nginx is reinstalled", "nginx", standby="dpkg -i /var/cache/apt/archives/nginx*.deb"),
    Case("an ACL is changed at run time", "haproxy", both=RUNTIME_ACL),
    Case("an ACL is changed at run time while the daemon is stopped", "haproxy", both=RUNTIME_ACL, is_away=True),
    Case("chown -R changes nothing", "haproxy", standby="chown -R root:root ."),
    Case("a file gets a time in the future", "haproxy", standby="touch -d tomorrow haproxy.cfg"),
    Case(
        "a package upgrade leaves its version of a file",
        "haproxy",
        standby="cp errors/503.http errors/503.http.dpkg-old; touch haproxy.cfg.dpkg-dist",
    ),
    Case(
        "HAProxy and vipward are reinstalled",
        "haproxy",
        standby="dpkg -i /var/cache/apt/archives/haproxy_*.deb /srv/vipward_*.deb",
    ),
    Case("a root-only directory is added", "haproxy", both="install -d -m 700 private; echo secret >private/token"),
]

REAL = [
    missed("a directive is changed", "nginx", master=f"{EDIT_NGINX}; {RELOAD_NGINX}", is_away=True),
    missed(
        "a site is added",
        "nginx",
        master=f"echo 'server {{ listen 81; }}' >sites-enabled/new; {RELOAD_NGINX}",
        is_away=False,
    ),
    # The standby has missed nothing, and returns with the files that it had in service.
    Case(
        "a backup is left where nginx loads it",
        "nginx",
        standby=f"echo 'server {{ listen 81; }}' >sites-enabled/default~; {RELOAD_NGINX}",
        drifts=True,
    ),
    missed(
        "the standby is edited while its daemon is stopped",
        "nginx",
        standby=f"{EDIT_NGINX}; {RELOAD_NGINX}",
        is_away=True,
    ),
    missed(
        "a root-only file has a different size",
        "nginx",
        both="echo a:x | install -m 600 /dev/stdin .htpasswd",
        master="echo b:x >>.htpasswd",
        is_away=False,
    ),
    missed("an ACL entry is added", "haproxy", master=f"echo 192.0.2.3 >>blocked.acl; {RELOAD_HAPROXY}", is_away=True),
    missed("a file is removed", "haproxy", master=f"rm notes; {RELOAD_HAPROXY}", is_away=False),
    missed("a mode is changed", "haproxy", master="chmod 664 haproxy.cfg", is_away=True),
    # The reboot loads the new file.
    Case(
        "a change is copied but not loaded",
        "nginx",
        both=EDIT_NGINX,
        master=RELOAD_NGINX,
        is_away=True,
        quarantined_after_restart=True,
    ),
]

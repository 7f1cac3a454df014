"""Two independent HTTPS sites on one nginx or HAProxy, with Debian's defaults. Port 80 redirects all but ACME's challenge."""

from dataclasses import dataclass

from ..containers import Container
from .sites import PRIVATE_KEY

# `init` chooses the first site for the comparative check.
WWW, SHOP = SITES = ("www", "shop")
# The certificate and its key.
PEM = "/etc/ssl/private/sites.pem"
CHALLENGES = "/.well-known/acme-challenge/"
WEBROOT, CERTBOT_PORT = "/var/www/html", 8402
FILES = {"nginx": "/etc/nginx/sites-available/default", "haproxy": "/etc/haproxy/haproxy.cfg"}


@dataclass(frozen=True)
class TwoSites:
    domain: str
    # The address and port of each site's server.
    servers: dict[str, tuple[str, int]]

    def host(self, site: str) -> str:
        return f"{site}.{self.domain}"

    def install(self, balancer: str, machines: list[Container]) -> None:
        names = ",".join(f"DNS:{self.host(site)}" for site in SITES)
        subject = ["-subj", f"/CN={self.host(WWW)}", "-addext", f"subjectAltName={names}"]
        certificate = machines[0].chroot("openssl", "req", "-x509", "-key", PRIVATE_KEY, "-days", "90", *subject)

        for machine in machines:
            machine.write(PEM, certificate + machine.read(PRIVATE_KEY))
            text = self._nginx() if balancer == "nginx" else self._haproxy(machine.read(FILES[balancer]))
            machine.write(FILES[balancer], text)
            machine.chroot("systemctl", "enable", balancer)

    def _server(self, site: str) -> str:
        address, port = self.servers[site]
        return f"{address}:{port}"

    def _nginx(self) -> str:
        return "".join(
            f"""upstream {site} {{ server {self._server(site)}; }}
            server {{
                listen 80;
                server_name {self.host(site)};
                location {CHALLENGES} {{ root {WEBROOT}; }}
                location / {{ return 301 https://$host$request_uri; }}
            }}
            server {{
                listen 443 ssl http2;
                server_name {self.host(site)};
                ssl_certificate {PEM};
                ssl_certificate_key {PEM};
                client_max_body_size 10m;
                location / {{ proxy_pass http://{site}; }}
                location /socket {{
                    proxy_pass http://{site};
                    proxy_http_version 1.1; proxy_set_header Upgrade $http_upgrade; proxy_set_header Connection upgrade;
                }}
            }}\n"""
            for site in SITES
        )

    def _haproxy(self, defaults: str) -> str:
        """HAProxy itself checks only the first site's server."""
        proxies = f"""
            frontend sites
                bind :80
                bind :443 ssl crt {PEM} alpn h2,http/1.1
                acl challenge path_beg {CHALLENGES}
                http-request redirect scheme https code 301 if !{{ ssl_fc }} !challenge
                use_backend certbot if challenge
                use_backend {SHOP} if {{ hdr(host) -i {self.host(SHOP)} }}
                default_backend {WWW}
            backend {WWW}
                server application {self._server(WWW)} check
            backend {SHOP}
                server application {self._server(SHOP)}
            backend certbot
                server certbot 127.0.0.1:{CERTBOT_PORT}\n"""
        return defaults.replace("global\n", "global\n\tmaxconn 2000\n", 1) + proxies

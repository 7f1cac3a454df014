"""A subnet whose router delivers the VIPs as the simulated cloud assigns them, and checks the source of replies."""

import json
import subprocess
import threading
import time
import urllib.request
from pathlib import Path
from typing import Any

from harness.cloud import ALLOCATION, API_PORT, ELASTIC_IP
from harness.network import inside, ip, nft, plug, sysctl
from harness.site import CLIENT_IP, LAN, ROUTER, ROUTER6, build_router
from harness.waiting import require

API = f"http://{ROUTER}:{API_PORT}"
SECONDARY_IP, SECONDARY_IPV6, ANNOUNCED_IP = "10.0.1.50", "2001:db8:1::50", "10.0.1.60"
CLOUD_VIPS = (ELASTIC_IP, SECONDARY_IP, SECONDARY_IPV6)
# The client reaches each node's own public address from this port. The router does not translate it.
DIRECT_PORT = 20000
# The last part of each node's addresses.
NUMBERS = {"lb-a": 10, "lb-b": 11, "witness": 12}
# While a case holds this lock, the router keeps delivering the VIPs to their former owner.
DELIVERY = threading.Lock()


def mac(number: int) -> str:
    return f"06:76:0a:00:01:{number:02x}"


def build(program: Path, poll_seconds: float) -> None:
    build_router()
    for name, number in NUMBERS.items():
        plug(None, name, name, mac=mac(number), bridge=LAN)
        ip(name, f"address add 10.0.1.{number}/16 dev eth0", f"address add 2001:db8:1::{number}/64 dev eth0 nodad")
        ip(name, f"route add default via {ROUTER}", f"route add default via {ROUTER6}")
        with inside(name):
            sysctl({"ipv4/conf/all/rp_filter": 1})

    command = [
        str(program),
        "simulated-cloud",
        "--listen",
        f"{ROUTER}:{API_PORT}",
        f"--allocation={ALLOCATION}={ELASTIC_IP}",
    ]
    command += [f"--interface=eni-0{it}=i-0{it},10.0.1.{it},2001:db8:1::{it}" for it in NUMBERS.values()]
    api = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL)
    require(api.stdout and api.stdout.readline(), "the simulated cloud did not start")
    threading.Thread(target=follow, args=(api, poll_seconds), daemon=True).start()


def query(path: str) -> Any:
    with urllib.request.urlopen(f"{API}/_vipward/{path}") as response:
        return json.load(response)


def follow(api: subprocess.Popen[bytes], poll_seconds: float) -> None:
    delivered: dict[str, str] = {}
    while api.poll() is None:
        owners = {
            vip: it["id"]
            for it in query("resources")["interfaces"]
            for vip in CLOUD_VIPS
            if f'"{vip}"' in json.dumps(it)
        }
        if association := query("holders")[ALLOCATION]["association"]:
            owners[ELASTIC_IP] = association["interface"]

        if owners != delivered and len(owners) == len(CLOUD_VIPS):
            with DELIVERY:
                deliver(*(int(owners[vip].removeprefix("eni-")) for vip in CLOUD_VIPS))
            delivered = owners
        time.sleep(poll_seconds)


def deliver(elastic: int, secondary: int, secondary6: int) -> None:
    """Takes the number of each VIP's owner."""
    ip(
        None,
        f"route replace {SECONDARY_IP} via 10.0.1.{secondary}",
        f"route replace {SECONDARY_IPV6} via 2001:db8:1::{secondary6}",
    )
    nft(f"""table inet cloud
        flush table inet cloud
        table inet cloud {{
            chain deliver {{
                type filter hook prerouting priority raw
                tcp dport {DIRECT_PORT} accept
                ip daddr {ELASTIC_IP} ip daddr set 10.0.1.{elastic}
                ip daddr {CLIENT_IP} ip saddr 10.0.1.{elastic} ip saddr set {ELASTIC_IP}
                ip daddr {CLIENT_IP} ip saddr {{ 10.0.1.10, 10.0.1.11 }} drop
                ip saddr {SECONDARY_IP} ether saddr != {mac(secondary)} drop
                ip6 saddr {SECONDARY_IPV6} ether saddr != {mac(secondary6)} drop
            }}
        }}
    """)

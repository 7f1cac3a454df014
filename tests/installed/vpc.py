"""A VPC in network namespaces, in which package/test boots the Terraform examples.

One namespace is the VPC router. It also serves mocks of instance metadata, Parameter Store and S3, and runs `vipward simulated-cloud` as EC2.
A client outside the VPC connects to the private address that EC2 currently maps an Elastic IP to, as the internet gateway would.
"""

import base64
import contextlib
import gzip
import hashlib
import json
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

sys.path.append(str(Path(__file__).resolve().parents[1]))
import cloud_init  # noqa: E402
from harness.metadata import Instance, Request, serving  # noqa: E402
from harness.network import add_namespace, delete_namespace, fetch, inside, ip, plug, sysctl  # noqa: E402

SPACE = "vipward-cloud"
CLIENT = f"{SPACE}-client"
CLOUD = "10.0.0.1"
EC2_PORT = 4566
ENVIRONMENT = {
    "AWS_EC2_METADATA_SERVICE_ENDPOINT": f"http://{cloud_init.METADATA_ADDRESS}",
    "AWS_ENDPOINT_URL_SSM": f"http://{CLOUD}",
    "AWS_ENDPOINT_URL_S3": f"http://{CLOUD}",
    "AWS_ENDPOINT_URL_EC2": f"http://{CLOUD}:{EC2_PORT}",
}


@dataclass(frozen=True)
class Node:
    """An instance, as terraform/tests/examples plans it. It is alone in the subnet 10.0.SUBNET.0/24."""

    subnet: int
    interface: str
    # The last numbers of its secondary addresses: those that exist at the first boot, and those that EC2 assigns afterwards.
    secondary: tuple[int, ...] = ()
    later: tuple[int, ...] = ()
    route_table: str | None = None

    def ip(self, host: int | str = 10) -> str:
        return f"10.0.{self.subnet}.{host}"

    @property
    def instance(self) -> str:
        return self.interface.replace("eni", "i")

    @property
    def mac(self) -> str:
        """The MAC address that the simulated cloud reports."""
        return f"06:76:0a:00:{self.subnet:02x}:0a"


@dataclass(frozen=True)
class Layout:
    """The resources that Terraform creates for an example."""

    nodes: dict[str, Node]
    # The public address of each allocation ID.
    elastic_ips: dict[str, str]
    # The initial route of each route table, as DESTINATION=INTERFACE.
    routes: dict[str, str] = field(default_factory=dict)


class Vpc:
    """The network and the AWS services. `parameter` is the content of the module's configuration parameter, and may be changed at any time."""

    def __init__(self, layout: Layout, rendered: Path, package: Path | None, key: str) -> None:
        self.layout, self.rendered, self.package, self.key = layout, rendered, package, key
        self.parameter: dict[str, Any] = json.loads(
            gzip.decompress(base64.b64decode((rendered / "parameter").read_text()))
        )
        self.imds_script = (rendered / "imds").read_text()
        if package:
            # The example was planned with a placeholder.
            self.parameter["package"]["sha256"] = hashlib.sha256(package.read_bytes()).hexdigest()

    @contextlib.contextmanager
    def running(self, program: Path) -> Iterator[None]:
        with contextlib.ExitStack() as stack:
            self.disconnect()
            stack.callback(self.disconnect)
            self.connect()
            command = [str(program), "simulated-cloud", "--listen", f"{CLOUD}:{EC2_PORT}"]
            command += [
                f"--allocation={allocation}={address}" for allocation, address in self.layout.elastic_ips.items()
            ]
            command += [f"--route-table={table}={route}" for table, route in self.layout.routes.items()]
            for node in self.layout.nodes.values():
                command.append(
                    f"--interface={node.interface}={node.instance},{','.join(map(node.ip, (10, *node.secondary, *node.later)))}"
                )
            with inside(SPACE):
                for address in (CLOUD, cloud_init.METADATA_ADDRESS):
                    stack.enter_context(serving((address, 80), self.respond))
                ec2 = stack.enter_context(subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT))
            stack.callback(ec2.terminate)
            # It prints its address once it listens.
            if not ec2.stdout or CLOUD.encode() not in ec2.stdout.readline():
                raise RuntimeError("the simulated cloud did not start")
            for node in self.layout.nodes.values():
                if node.route_table:
                    form = f"Action=ModifyNetworkInterfaceAttribute&NetworkInterfaceId={node.interface}&SourceDestCheck.Value=false"
                    fetch(SPACE, CLOUD, EC2_PORT, "/", form)
            yield

    def spaces(self) -> list[str]:
        return [SPACE, CLIENT, *(f"{SPACE}-{name}" for name in self.layout.nodes)]

    def connect(self) -> None:
        add_namespace(SPACE)
        with inside(SPACE):
            sysctl({"ipv4/ip_forward": 1, "ipv4/conf/all/rp_filter": 0, "ipv4/conf/default/rp_filter": 0})
        ip(SPACE, *(f"address add {address}/32 dev lo" for address in (CLOUD, cloud_init.METADATA_ADDRESS)))
        ip(SPACE, "rule add to 10.0.0.0/16 lookup main priority 1")
        plug(SPACE, "internet", CLIENT)
        ip(SPACE, "address add 203.0.113.1/24 dev internet")
        ip(CLIENT, "address add 203.0.113.2/24 dev eth0", "route add 10.0.0.0/16 via 203.0.113.1")
        for name, node in self.layout.nodes.items():
            space = f"{SPACE}-{name}"
            plug(SPACE, name, space, mac=node.mac)
            ip(SPACE, f"address add {node.ip(1)}/24 dev {name}", f"rule add iif {name} lookup {node.subnet} priority 2")

    def configure_addresses(self) -> None:
        """For machines that do not boot. On EC2, the secondary addresses come first, and the default route uses the primary one."""
        for name, node in self.layout.nodes.items():
            addresses = [f"address add {node.ip(host)}/24 dev eth0" for host in (*node.secondary, 10)]
            ip(f"{SPACE}-{name}", *addresses, f"route add default via {node.ip(1)} src {node.ip()} metric 100")

    @contextlib.contextmanager
    def serving_dhcp(self, root: Path) -> Iterator[None]:
        """Runs the dnsmasq of the image at `root`, without DNS."""
        command = [
            "chroot",
            str(root),
            "dnsmasq",
            "--no-daemon",
            "--conf-file=",
            "--port=0",
            "--leasefile-ro",
            "--no-ping",
        ]
        for node in self.layout.nodes.values():
            command += [
                f"--dhcp-range={node.ip(0)},static,255.255.255.0,1h",
                f"--dhcp-host={node.mac},id:*,{node.ip()}",
            ]

        with inside(SPACE):
            server = subprocess.Popen([*command, "--dhcp-authoritative"], stderr=subprocess.DEVNULL)
        with server:
            try:
                yield
            finally:
                server.terminate()

    def disconnect(self) -> None:
        for space in self.spaces():
            delete_namespace(space)

    def state(self, path: str) -> Any:
        return json.loads(fetch(SPACE, CLOUD, EC2_PORT, f"/_vipward/{path}"))

    def follow_routes(self) -> None:
        """Makes the router forward according to EC2's current routes."""
        tables, targets = self.state("routes"), {node.interface: node.ip() for node in self.layout.nodes.values()}
        for node in self.layout.nodes.values():
            for destination, interface in tables.get(node.route_table, {}).items():
                ip(SPACE, f"route replace {destination} via {targets[interface]} table {node.subnet}")

    @contextlib.contextmanager
    def translating(self) -> Iterator[None]:
        """Lets the nodes reach the Elastic IPs, as their probes do through the internet gateway."""
        stopped = threading.Event()

        def follow() -> None:
            installed = ""
            while not stopped.wait(0.2):
                holders = self.state("holders")
                associations = {
                    address: holders[allocation]["association"]
                    for allocation, address in self.layout.elastic_ips.items()
                }
                rules = "".join(
                    f"ip daddr {address} dnat to {found['private_ip']}\n"
                    for address, found in associations.items()
                    if found
                )
                if rules != installed:
                    table = f"table ip gateway\nflush table ip gateway\ntable ip gateway {{\nchain elastic {{\ntype nat hook prerouting priority dstnat\n{rules}}}\n}}\n"
                    subprocess.run(["ip", "netns", "exec", SPACE, "nft", "-f", "-"], input=table, text=True, check=True)
                    installed = rules

        with ThreadPoolExecutor(1) as pool:
            following = pool.submit(follow)
            try:
                yield
            finally:
                stopped.set()
            following.result()

    def wrong_answer(self, allocation: str, expected: str, within: float = 30) -> str:
        """Requests an Elastic IP from outside until the body is `expected`. Returns the last result if it never is, else an empty string."""
        deadline = time.monotonic() + within
        while True:
            self.follow_routes()
            association = self.state("holders")[allocation]["association"]
            try:
                body = (
                    fetch(CLIENT, association["private_ip"], 80, "/").strip()
                    if association
                    else "nothing: the address is not associated"
                )
            except OSError as error:
                body = repr(error)
            if body == expected:
                return ""
            if time.monotonic() > deadline:
                return f"expected {expected!r}, but the client got {body!r}"
            time.sleep(0.5)

    def associate(self, allocation: str, name: str) -> None:
        """Maps an Elastic IP to a node's primary address."""
        fetch(
            SPACE,
            CLOUD,
            EC2_PORT,
            "/",
            f"Action=AssociateAddress&AllocationId={allocation}&NetworkInterfaceId={self.layout.nodes[name].interface}",
        )

    def moves(self, allocation: str) -> list[str]:
        """The interfaces with which an Elastic IP has been associated, oldest first."""
        calls = [call["parameters"] for call in self.state("record")["calls"] if call["action"] == "AssociateAddress"]
        return [
            call["NetworkInterfaceId"]
            for call in calls
            if call.get("DryRun") != "true" and call.get("AllocationId") == allocation
        ]

    def respond(self, request: Request) -> bytes | None:
        """Parameter Store, a bucket and instance metadata, distinguished by method and path."""
        if request.method == "POST":
            names = json.loads(request.body)["Names"]
            packed = base64.b64encode(gzip.compress(json.dumps(self.parameter).encode())).decode()
            values = {"configuration": packed, "key": self.key, "imds": self.imds_script}
            found = [{"Name": name, "Value": values[name.rpartition("/")[2]]} for name in names]
            return json.dumps({"Parameters": found}).encode()
        if self.package and request.path.endswith(".deb"):
            return self.package.read_bytes()

        name, node = next(item for item in self.layout.nodes.items() if request.source.startswith(item[1].ip("")))
        if not request.path.startswith("/latest/"):
            addresses = [node.ip(host) for host in (10, *node.secondary)]
            user_data = self.rendered / f"user-data-{name}"
            return cloud_init.metadata(request.path, name, node.instance, node.mac, addresses, user_data)
        return Instance(node.instance, node.interface, node.mac).metadata(request)

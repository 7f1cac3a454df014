"""A cluster behind a router that behaves like a VPC: each /24 is a subnet, and the longest prefix wins.

    10.0.1.0/24  directors, witness, API        10.0.9.100    a client inside the VPC
    10.0.2.0/24  real servers behind NAT        172.16.9.100  a client outside it, behind a link with an MTU of 1,400
    10.0.4.0/24  a further real server

The servers behind NAT have their own route table, with the VPC's local route and the routes of the configuration.
"""

import collections
import http.client
import sys
import tomllib
import urllib.request

import guide
import network
from cluster import BINARY, HERE, TIMING, Cluster, Machine, listens
from configuration import table
from records import Lines, now
from waiting import demand, hold_for, wait_until

DIRECTORS = ("lb-a", "lb-b")
VOTERS = (*DIRECTORS, "witness")
CLIENTS = ("client", "outside")
ENDPOINT = f"http://{network.ADDRESSES['api']}:4566"
LARGE = 20_000
REQUESTS = 16
NGINX = """\
daemon off; master_process off; pid {own}.pid;
events {{}}
http {{
  access_log off;
  server {{
    listen 80 sndbuf=128k;  # Holds all of /large.
    listen 443;
    keepalive_timeout 900s;
    location /healthz {{ if (-f {own}.unhealthy) {{ return 503; }} return 200; }}
    location / {{ if (-f {own}.broken) {{ return 502 broken; }} return 200 {name}; }}
    location /large {{ alias {directory}/large; }}
  }}
}}
"""


def instance_id(name):
    return f"i-{network.number(network.ADDRESSES[name])}"


def gateway(name):
    return network.ADDRESSES[name].rpartition(".")[0] + ".254"


def join_subnet(name):
    commands = f"addr flush dev eth0\naddr add {network.ADDRESSES[name]}/24 dev eth0\n"
    if name == "router":
        network.set_sysctls(name, ipv4__conf__all__rp_filter=0, ipv4__conf__eth0__rp_filter=0)
    else:
        commands += f"route add default via {gateway(name)}\n"
        network.set_sysctls(name, ipv4__conf__all__send_redirects=1)  # The default, which only the flat network lacks.
    network.run("ip", "-n", name, "-batch", "-", text=commands)


def fetch(client, address, path="/"):
    """The response's body, or the kind of failure."""
    connection = http.client.HTTPConnection(address, timeout=3)
    try:
        with network.inside(client):
            connection.connect()
        connection.request("GET", path)
        return connection.getresponse().read().decode()
    except (OSError, http.client.HTTPException) as error:
        return type(error).__name__
    finally:
        connection.close()


class Vpc(Cluster):
    """A subclass provides `vip`, `servers`, `routes`, `text()` and `prepare()`."""

    vip = "10.0.1.50"
    routes = ()
    clients = CLIENTS
    # Machines besides the nodes, the clients and the initial servers.
    spares = ()
    secondary_addresses = {}
    cloud_options = ()
    checks_source = False
    init_binary = BINARY

    def __init__(self, directory):
        others = ("router", "outside", *self.spares, *(name for name in self.servers if name not in DIRECTORS))
        super().__init__(directory, (), [], others=others)
        self.machines = {name: Machine(name, directory, "") for name in VOTERS}
        self.nginx = {}
        guide.erase_disks()

    def start(self):
        self.route()
        self.start_cloud()
        (self.directory / "large").write_text("x" * LARGE, encoding="ascii")
        for name in self.servers:
            self.start_server(name)
        # Instance metadata would name the interface.
        text = self.text().replace('kind = "secondary-ip",', 'kind = "secondary-ip", interface = "eth0",')
        addresses = tomllib.loads(text)["groups"][0]["addresses"]
        for destination in (address["destination"] for address in addresses if address["kind"] == "route"):
            network.run("ip", "-n", "router", "route", "add", destination, "via", network.GATEWAY, "table", "2")
        self.prepare()
        for machine in self.machines.values():
            machine.configure(text)
            machine.start()
        self.settle()
        self.wait_served(self.servers)

    def route(self):
        """Every machine reaches the other subnets only through the router."""
        for name in ("client", "api", *self.machines, *self.others):
            join_subnet(name)
        # LVS returns the router's own ICMP errors to it, addressed to a real server.
        network.set_sysctls(
            "router", ipv4__ip_forward=1, ipv4__conf__eth0__send_redirects=0, ipv4__conf__all__accept_local=1
        )
        lines = [f"addr add {gateway(name)}/24 dev eth0" for name in ("nat1", "nat3", *CLIENTS)]
        lines += ["rule add from 10.0.2.0/24 iif eth0 lookup 2", "route add throw 10.0.0.0/16 table 2"]
        lines += [f"route add {network.ADDRESSES['outside']} dev eth0 mtu lock 1400"]
        network.run("ip", "-n", "router", "-batch", "-", text="\n".join(lines) + "\n")

    def addresses_of(self, name):
        return [network.ADDRESSES[name], *self.secondary_addresses.get(name, ())]

    def reboot(self, name):
        """The machine loses everything except its files."""
        machine = self.machines.get(name)
        if machine:
            machine.daemon.stop()
        if name in self.nginx:
            self.stop_server(name)
        network.halt(name)

        network.boot(name)
        join_subnet(name)
        guide.boot(name)
        if name in self.nginx:
            self.start_server(name)
        if machine:
            machine.start()
            wait_until(f"{name} responds", machine.status)

    def operate(self, name, *arguments):
        """Runs a vipward command that must succeed, and returns its output."""
        done = self[name].command(*arguments, within=180)
        demand(done.returncode == 0, f"{name}: {' '.join(arguments)}: {done.stdout}{done.stderr}")
        return done.stdout

    def stop_server(self, name):
        """Closes its ports. Its kernel still delivers the responses in progress."""
        self.nginx[name].terminate()
        self.nginx[name].wait()

    def start_cloud(self):
        first = network.interface_id(DIRECTORS[0])
        Lines(self.moves).write(at=now(), address=network.GATEWAY, to=first)
        network.lead("router", network.GATEWAY, first)
        options = [
            f"--interface={network.interface_id(name)}={instance_id(name)},{','.join(self.addresses_of(name))}"
            for name in DIRECTORS
        ]
        options += self.cloud_options
        if self.routes:
            options.append(
                "--route-table=rtb-0abc=" + ",".join(f"{destination}={first}" for destination in self.routes)
            )
        self.run("api", BINARY, "simulated-cloud", "--listen", "127.0.0.1:4567", *options)
        self.run("api", sys.executable, HERE / "relay.py", self.moves)
        wait_until("the cloud answers", lambda: listens("api", 4566) and listens("api", 4567))
        if self.checks_source:
            return

        for name in DIRECTORS:
            call = f"Action=ModifyNetworkInterfaceAttribute&NetworkInterfaceId={network.interface_id(name)}&SourceDestCheck.Value=false"
            with network.inside("api"):
                urllib.request.build_opener(urllib.request.ProxyHandler({})).open(
                    ENDPOINT, call.encode(), timeout=10
                ).close()

    def start_server(self, name):
        own = self.directory / f"nginx-{name}"
        own.with_suffix(".conf").write_text(
            NGINX.format(own=own, name=name, directory=self.directory), encoding="ascii"
        )
        self.nginx[name] = self.run(name, "nginx", "-e", "stderr", "-g", "user root;", "-c", own.with_suffix(".conf"))
        wait_until(f"{name} listens", lambda: listens(name, 80))

    def around(self, group, rest):
        """The configuration that consists of these keys of a group and these further tables."""
        nodes = [{"name": name, "links": [f"{network.ADDRESSES[name]}:7400"]} for name in VOTERS]
        nodes[-1]["role"] = "witness"
        for node, name in zip(nodes, DIRECTORS):
            node |= {"instance_id": instance_id(name), "network_interface_id": network.interface_id(name)}
        cloud = [] if "announced" in group else [table("[cloud]", {"provider": "simulated", "endpoint_url": ENDPOINT})]
        web = table("[[groups]]", {"name": "web", "priority": {"lb-a": 200, "lb-b": 100}})
        return "\n".join(
            [
                'cluster = "lvs"',
                *(table("[[nodes]]", node) for node in nodes),
                *cloud,
                web,
                group,
                rest,
                self.test_settings(),
            ]
        )

    def test_settings(self):
        """The timing that a guest can keep, and the key's location."""
        return "\n".join(
            [table("[timing]", TIMING), table("[security]", {"key_file": str(self.directory / "cluster.key")}), ""]
        )

    def master(self):
        return self["witness"].group()["master"]

    def standby(self):
        return next(name for name in DIRECTORS if name != self.master())

    def require_level(self, level):
        verdict = self["witness"].status()["verdict"]
        demand(verdict["level"] == level, f"the health status is {verdict}")
        return True

    def require_served(self, servers):
        """Every request of both clients is answered, by exactly these servers."""
        answers = collections.Counter()
        for client in self.clients * (REQUESTS // len(self.clients)):
            answer = fetch(client, self.vip)
            demand(answer in servers, f"{client} got {answer} instead of an answer from {servers}")
            answers[answer] += 1
        demand(set(answers) == set(servers), f"only {dict(answers)} answered")
        return True

    def wait_served(self, servers, level="ok"):
        """Waits until clients are served, and the health status agrees."""
        wait_until(f"{servers} serve the clients", lambda: self.require_served(servers))
        wait_until(f"the health status is {level}", lambda: self.require_level(level))

    def require_no_election(self, seconds, term):
        hold_for(seconds, f"term {term} lasts", lambda: self["witness"].group()["term"] == term)

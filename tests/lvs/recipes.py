"""The recipes of docs/lvs.md and the output of `vipward init`, judged by clients inside and outside a VPC."""

import os
import re
import subprocess
import time
from pathlib import Path

import firewall
import guide
import internet
import network
import vpc
from cluster import ENVIRONMENT
from director import wait_for_sync
from paused_downloads import PausedDownloads
from vpc import DIRECTORS, LARGE, Vpc, fetch
from waiting import demand, wait_until

# Longer than a round of checks and the time in which a director acts on it.
QUIET_SECONDS = 7
# How often the daemon reads the kernel's settings.
POLL_SECONDS = 1


class Nat(Vpc):
    servers = ("nat1", "nat2")
    routes = ("0.0.0.0/0", "10.0.9.0/24")

    def text(self):
        return self.around(guide.block("NAT", "toml"), guide.block("Setup", "toml"))

    def prepare(self):
        for name in DIRECTORS:
            guide.execute(name, guide.block("Setup", "sh"))


class Generated(Nat):
    options = {}

    def text(self):
        output = self.directory / "init"
        options = {
            "dir": output, "nodes": ",".join(map(vpc.instance_id, DIRECTORS)), "witness": network.ADDRESSES["witness"],
            "vip": f"secondary-ip={self.vip}", "region": "eu-west-1", "endpoint-url": vpc.ENDPOINT, "balancer": "lvs",
            "real-servers": "10.0.2.11,10.0.2.12", "route-tables": "rtb-0abc", "client-subnets": "10.0.9.0/24",
            "health-url": "http://localhost/healthz",
        } | self.options  # fmt: skip
        with network.inside("client"):
            command = [self.init_binary, "init", *(f"--{name}={value}" for name, value in options.items())]
            done = subprocess.run(command, capture_output=True, text=True, check=False, env=os.environ | ENVIRONMENT)
        demand(done.returncode == 0 and "--client-subnets" not in done.stderr, f"init: {done.stderr}")
        self.instructions = done.stdout
        (self.sysctls,) = output.glob("60-*.conf")
        return (output / "vipward.toml").read_text(encoding="utf-8") + self.test_settings()

    def prepare(self):
        for name in DIRECTORS:
            guide.execute(name, f"sysctl -p {self.sysctls}")


class Firewalled(Generated):
    def prepare(self):
        super().prepare()
        firewall.install(firewall.listed(self.instructions), self.servers, self.vip)


class SharedAddress(Nat):
    """NAT with `sync`, and an Elastic IP on the directors' primary addresses."""

    vip = internet.ELASTIC_IP
    clients = ("outside",)
    cloud_options = (internet.ALLOCATION,)

    def text(self):
        text = super().text().replace("10.0.1.50:80", "198.18.0.1:80")
        return text.replace('"secondary-ip", ip = "10.0.1.50"', '"elastic-ip", allocation_id = "eipalloc-0abc"')

    def prepare(self):
        super().prepare()
        internet.attach()
        apply_on_directors("NAT with an Elastic IP")

        # A server's packet that a director has forwarded uses the directors' route table.
        senders = ", ".join(network.mac(network.number(network.ADDRESSES[name])).hex(":") for name in DIRECTORS)
        with network.inside("router"):
            network.run("nft", f"add rule ip internet in ether saddr {{ {senders} }} meta mark set meta mark | 2")
            network.run("ip", "rule", "add", "fwmark", "2/2", "lookup", "main")


def apply_on_directors(heading):
    for name in DIRECTORS:
        guide.execute(name, guide.block(heading, "sh").replace("10.0.1.11", network.ADDRESSES[name]))


class Direct(Vpc):
    servers = ("rs1", "rs2")
    heading = "Direct routing and tunnelling"

    def text(self):
        group = f'addresses = [{{ kind = "secondary-ip", ip = "{self.vip}" }}]\nprobe.http = "http://{self.vip}/"'
        return self.around(group, "[lvs]\nsync = true\n" + guide.block(self.heading, "toml"))

    def prepare(self):
        for name in DIRECTORS:
            guide.execute(name, guide.block("Setup", "sh"))
        for name in self.servers:
            guide.execute(name, self.server_recipe())

    def server_recipe(self):
        return guide.block(self.heading, "sh")


class Tunnel(Direct):
    def text(self):
        return super().text().replace('"direct"', '"tunnel"')

    def server_recipe(self):
        return re.sub(r"ExecStart=ip address.*\n", guide.block(self.heading, "ini"), super().server_recipe())


class TwoMachines(Direct):
    servers = DIRECTORS
    vip = "10.0.1.60"

    def text(self):
        heading = "Directors that are also real servers"
        # Round robin would send packets back and forth if the standby balanced them again.
        service = guide.block(heading, "toml", 1) + 'scheduler = "rr"\n'
        return self.around(guide.block(heading, "toml"), f"[lvs]\nsync = true\nany_scheduler = true\n{service}")

    def prepare(self):
        for name in DIRECTORS:
            guide.execute(
                name, guide.block("Setup", "sh") + guide.block(self.heading, "sh").replace("10.0.1.50", self.vip)
            )


def large_responses_arrive(cluster):
    for _ in cluster.servers * 2:
        received = fetch("outside", cluster.vip, "/large")
        demand(len(received) == LARGE, f"behind the smaller MTU: {received[:40]}")


def a_server_reboots(cluster):
    cluster.reboot(cluster.servers[0])
    cluster.wait_served(cluster.servers)


def both_directors_reboot(cluster):
    """Follows docs/patching.md, and ends with a switchover, so that each director serves after its reboot."""
    for name in (cluster.standby(), cluster.master()):
        cluster.operate(name, "maintenance", "on")
        cluster.reboot(name)
        cluster.operate(name, "maintenance", "off")
        cluster.operate(name, "wait")
        cluster.wait_served(cluster.servers)
    the_vip_is_switched_over(cluster)


def the_vip_is_switched_over(cluster):
    successor = cluster.standby()
    cluster.operate(cluster.master(), "switchover", "web")
    wait_until(f"{successor} is master", lambda: cluster.master() == successor)
    cluster.wait_served(cluster.servers)


def downloads_survive_a_switchover(cluster):
    with PausedDownloads(cluster) as downloads:
        cluster.require_served(cluster.servers)
        wait_for_sync(cluster.standby(), downloads)
        the_vip_is_switched_over(cluster)
        downloads.finish()


def the_servers_regain_the_internet(cluster):
    cluster.start_server("outside")
    demand(fetch("nat1", network.ADDRESSES["outside"]) == "TimeoutError", "the recipe is unnecessary")

    apply_on_directors("The real servers' own traffic")
    the_servers_reach_the_internet(cluster)


def the_servers_reach_the_internet(cluster):
    for name in cluster.servers:
        answer = fetch(name, network.ADDRESSES["outside"])
        demand(answer == "outside", f"{name} got {answer} from the internet")


def untranslated_replies_are_dropped(cluster):
    demand(fetch("client", network.ADDRESSES["nat1"]) == "nat1", "the recipe is unnecessary")

    apply_on_directors("NAT")
    no_untranslated_reply_arrives(cluster)


def no_untranslated_reply_arrives(cluster):
    """The reply to a direct request passes through the master, which has no record of its connection."""
    demand(fetch("client", network.ADDRESSES["nat1"]) == "TimeoutError", "an untranslated reply arrived")
    cluster.require_served(cluster.servers)


def a_server_is_drained(cluster):
    drained, *others = cluster.servers
    for verb in ("drain", "undrain"):
        done = cluster[cluster.master()].command("lvs", verb, network.ADDRESSES[drained])
        demand(done.returncode == 0, f"lvs {verb}: {done.stdout}{done.stderr}")
        if verb == "drain":
            cluster.require_served(others)
            cluster.require_level("ok")
    cluster.wait_served(cluster.servers)


def block_servers(cluster, name, action):
    """Only this director's packets to the other machines' servers are lost."""
    for server in (it for it in cluster.servers if it != name):
        match = f"-d {network.ADDRESSES[server]} -p tcp --dport 80"
        guide.execute(name, f"iptables -t mangle {action} POSTROUTING {match} -j DROP")
        mac = network.mac(network.number(network.ADDRESSES[name])).hex(":")
        guide.execute(
            server, f"iptables -t raw {action} PREROUTING -m mac --mac-source {mac} -p tcp --dport 80 -j DROP"
        )


def the_master_loses_its_servers(cluster):
    master, standby = cluster.master(), cluster.standby()
    block_servers(cluster, master, "-A")
    wait_until(f"{standby} takes over", lambda: cluster.master() == standby)
    cluster.wait_served(cluster.servers, "at-risk")
    block_servers(cluster, master, "-D")
    cluster.wait_served(cluster.servers)


def the_master_stops_forwarding(cluster):
    master, standby = cluster.master(), cluster.standby()
    network.set_sysctls(master, ipv4__ip_forward=0)
    wait_until(f"{standby} takes over", lambda: cluster.master() == standby)
    cluster.wait_served(cluster.servers, "at-risk")
    network.set_sysctls(master, ipv4__ip_forward=1)
    cluster.wait_served(cluster.servers)


def all_servers_die(cluster):
    term = cluster["witness"].group()["term"]
    for server in cluster.nginx.values():
        server.kill()
        server.wait()
    wait_until("the health status is down", lambda: cluster.require_level("down"))
    cluster.require_no_election(QUIET_SECONDS, term)
    for name in cluster.servers:
        cluster.start_server(name)
    cluster.wait_served(cluster.servers)
    cluster.require_no_election(1, term)


def the_master_dies(cluster):
    master = cluster.master()
    cluster[master].fail()
    cluster.wait_served([name for name in cluster.servers if name != master], "at-risk")


def only_the_witness_probes(cluster):
    state = lambda name: cluster[name].group()["probe"]["state"]  # noqa: E731
    wait_until("the witness's probe passes", lambda: state("witness") == "passing")
    demand(state(cluster.standby()) == "unknown", "the standby probes its own LVS table")


def a_drain_with_persistence_requires_its_setting(cluster):
    for machine in cluster.machines.values():
        text = machine.config.read_text(encoding="utf-8")
        machine.config.write_text(
            text.replace("[[lvs.services]]", '[[lvs.services]]\npersistence = "5m"'), encoding="utf-8"
        )
        demand(machine.command("reload").returncode == 0, f"{machine} refused the reload")
    master = cluster[cluster.master()]
    wait_until("the service is persistent", lambda: "-p 300" in kernel_table(master.name))
    drained = fetch("client", cluster.vip)
    drain = lambda: master.command("lvs", "drain", network.ADDRESSES[drained])  # noqa: E731
    network.set_sysctls(master.name, ipv4__vs__expire_quiescent_template=0)
    time.sleep(POLL_SECONDS * 3)
    demand(
        "expire_quiescent_template = 1" in drain().stderr and fetch("client", cluster.vip) == drained,
        "the drain was not refused",
    )
    network.set_sysctls(master.name, ipv4__vs__expire_quiescent_template=1)
    wait_until("the drain is accepted", lambda: drain().returncode == 0)
    cluster.servers = tuple(name for name in cluster.servers if name != drained)
    cluster.require_served(cluster.servers)


def kernel_table(name):
    with network.inside(name):
        return network.run("ipvsadm", "-S", "-n")


def the_master_loses_the_other_server(cluster):
    """The master is a real server too, so it keeps the VIP."""
    master, term = cluster.master(), cluster["witness"].group()["term"]
    block_servers(cluster, master, "-A")
    cluster.wait_served([master])
    block_servers(cluster, master, "-D")
    cluster.wait_served(cluster.servers)
    cluster.require_no_election(1, term)


def the_masters_daemon_crashes(cluster):
    """Its machine remains a real server, but no longer answers ARP requests."""
    master, standby = cluster[cluster.master()], cluster.standby()
    master.daemon.kill()
    wait_until(f"{standby} takes over", lambda: cluster.master() == standby)
    cluster.wait_served(cluster.servers, "at-risk")
    with network.inside("router"):
        replies = network.run("busybox", "arping", "-b", "-c", "3", "-I", "eth0", cluster.vip)
    expected = network.mac(network.number(network.ADDRESSES[standby])).hex(":")
    demand(set(re.findall(r"\[(.+?)\]", replies)) == {expected}, f"only {expected} may answer: {replies}")
    master.start()
    cluster.wait_served(cluster.servers)


def scenario(layout, *steps):
    def run(directory):
        with layout(directory) as cluster:
            for step in steps:
                print(f"      {step.__name__.replace('_', ' ')}")
                step(cluster)
        return f"{len(steps)} steps"

    return run


class Translated(Nat):
    """One director without a daemon, whose rules translate its own address, as for an Elastic IP."""

    vip = network.ADDRESSES["lb-a"]

    def start(self):
        self.route()
        network.lead("router", network.GATEWAY, network.interface_id("lb-a"))
        network.run("ip", "-n", "router", "route", "add", "default", "via", network.GATEWAY, "table", "2")
        (self.directory / "large").write_text("x" * LARGE, encoding="ascii")
        for name in self.servers:
            self.start_server(name)
        self.prepare()


def the_examples_rules_are_loaded(cluster):
    text = (guide.REPOSITORY / "terraform/examples/two-tier/main.tf").read_text(encoding="utf-8")
    rules = re.search(r"cat > /etc/lvs.nft <<'END'\n(.*?)^    END", text, re.M | re.S)[1]
    rules = rules.replace("${local.service}", "198.18.0.1").replace("${local.web}", "10.0.2.0/24")
    with network.inside("lb-a"):
        Path("/run/lvs.nft").write_text(rules, encoding="ascii")
        network.run("nft", "-D", f"self={cluster.vip}", "-f", "/run/lvs.nft")
        network.run("ip", "address", "replace", "198.18.0.1/32", "dev", "lo", "scope", "host")
        servers = "".join(f"-a -t 198.18.0.1:80 -r {network.ADDRESSES[name]} -m\n" for name in cluster.servers)
        network.run("ipvsadm", "-R", text=f"-A -t 198.18.0.1:80 -s rr\n{servers}")


TESTS = {
    "recipes: the guide's NAT serves clients inside and outside the VPC through each failure": scenario(
        Nat, large_responses_arrive, a_server_is_drained, the_master_loses_its_servers, all_servers_die, the_master_dies,
    ),
    "recipes: the file that init writes serves them, and survives disabled IP forwarding": scenario(Generated, the_master_stops_forwarding),
    "recipes: the guide's direct routing serves them through each failure": scenario(
        Direct, large_responses_arrive, only_the_witness_probes, a_server_reboots, a_server_is_drained, the_master_loses_its_servers,
        a_drain_with_persistence_requires_its_setting, the_master_dies,
    ),
    "recipes: the guide's tunnelling serves them, also after a server's reboot": scenario(Tunnel, large_responses_arrive, a_server_reboots),
}  # fmt: skip
# These require nftables, which User-Mode Linux lacks.
NFTABLES_TESTS = {
    "nftables: two directors that are also the real servers": scenario(
        TwoMachines, large_responses_arrive, a_server_is_drained, the_master_loses_the_other_server, the_masters_daemon_crashes, the_master_dies,
    ),
    "nftables: the guide's NAT recipes for an Elastic IP survive reboots": scenario(
        SharedAddress, large_responses_arrive, the_servers_regain_the_internet, untranslated_replies_are_dropped, both_directors_reboot,
        large_responses_arrive, the_servers_reach_the_internet, no_untranslated_reply_arrives, downloads_survive_a_switchover,
    ),
    "nftables: init's firewall list suffices for NAT with sync": scenario(Firewalled, large_responses_arrive, downloads_survive_a_switchover),
    "nftables: the two-tier example's rules deliver large responses": scenario(Translated, the_examples_rules_are_loaded, large_responses_arrive),
}  # fmt: skip

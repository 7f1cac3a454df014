"""docs/replace.md: the master's instance dies after an nginx rollout, and an instance with new IDs and addresses replaces it."""

import re

from harness.catalogue.image import PROGRAM
from harness.cloud import ALLOCATION, ELASTIC_IP, REGION, Cloud
from harness.site import Machine, build_router
from harness.waiting import require, wait

from .manual import CONFIG, Operator, blocks, boot, commands, create, on_terminal, without_loss

MAX_COMMANDS = 5
ADDRESSES = {"lb-a": "10.0.1.10", "lb-b": "10.0.2.10", "new": "10.0.2.77", "witness": "10.0.3.10"}
PRIVATE_IPS = {"lb-a": "10.0.1.20", "lb-b": "10.0.2.20", "new": "10.0.2.78"}
ROLLOUT = """echo 'server { listen 80; location / { return 200 "$hostname v2"; } }' >/etc/nginx/sites-available/shop
ln -s ../sites-available/shop /etc/nginx/sites-enabled/
rm /etc/nginx/sites-enabled/default
"""


def replace(image: str, *, has_witness: bool) -> None:
    build_router()
    nodes = {
        name: create(name, address, image, in_vpc=True)
        for name, address in ADDRESSES.items()
        if has_witness or name != "witness"
    }
    cloud = Cloud(list(nodes.values()), [ELASTIC_IP], seed=1)
    survivor, old, new = nodes["lb-a"], nodes["lb-b"], nodes.pop("new")

    with cloud.running(survivor.root / PROGRAM):
        install(nodes, cloud)
        old.power_off()

        operator = Operator(nodes | {"lb-b": new})
        with without_loss(ELASTIC_IP, "lb-a v2") as client:
            wait("a link to the recipe", lambda: "docs/replace.md" in survivor.inside("vipward", "status"))
            boot(new)
            cloud.assign(new, PRIVATE_IPS["new"])

            survivor.write(
                CONFIG,
                survivor.read(CONFIG)
                .replace(old.address, new.address)
                .replace(PRIVATE_IPS["lb-b"], PRIVATE_IPS["new"]),
            )
            require_stale_ids_named(survivor, old, new)
            for command, place in commands("docs/replace.md", "## The new machine has a different address"):
                if place:
                    operator.follow(command, place)
            require(operator.count <= MAX_COMMANDS, f"the recipe has {operator.count} commands")

            wait("the end of no-standby", lambda: '"no-standby"' not in survivor.inside("vipward", "status", "--json"))
            new.shell("vipward wait --timeout 90s")

        survivor.power_off()
        with without_loss(ELASTIC_IP, "new v2"):
            pass
        require_service_after_cleanup(new)
        require_cleanup_warning(new)

    print(f"1 edit and {operator.count} commands; {len(client.samples())} requests, none lost after the failover")


def install(nodes: dict[str, Machine], cloud: Cloud) -> None:
    """Creates the cluster from instance IDs, changes the site, and makes lb-b the master."""
    first, second = nodes["lb-a"], nodes["lb-b"]
    boot(*nodes.values())
    for machine in (first, second):
        cloud.assign(machine, PRIVATE_IPS[machine.name])

    tiebreaker = f"--witness {nodes['witness'].instance}" if "witness" in nodes else "--arbiter s3=votes"
    vip = f"--vip elastic-ip={ALLOCATION},{PRIVATE_IPS['lb-a']},{PRIVATE_IPS['lb-b']} --seamless --probe http://{ELASTIC_IP}/"
    first.shell(f"vipward init --nodes {first.instance},{second.instance} {tiebreaker} --region {REGION} {vip} --start")
    token = first.shell("vipward init --print-token")
    for machine in list(nodes.values())[1:]:
        machine.shell("vipward init --join --start", token)
    second.shell("vipward wait --timeout 90s")

    for machine in (second, first):
        machine.shell(f"{ROLLOUT}sleep 0.1; systemctl reload nginx; vipward wait --timeout 90s")
    wait("the switchover", lambda: first.attempt("vipward switchover web --to lb-b").returncode == 0)
    first.shell("vipward wait --timeout 90s")


def require_stale_ids_named(survivor: Machine, old: Machine, new: Machine) -> None:
    """Tries to join with the IDs that release 0.2.0 would have stored."""
    entry = f'name = "lb-b"\ninstance_id = "{old.instance}"\nnetwork_interface_id = "{old.interface}"'
    survivor.write("srv/vipward.toml", survivor.read(CONFIG).replace('name = "lb-b"', entry))
    token = survivor.shell("cp /etc/vipward/cluster.key /srv; vipward init --print-token --dir /srv")

    output = new.shell("vipward init --join", token, succeeds=False)
    for expected in (
        f"instance_id .*{old.instance}.*{new.instance}",
        f"network_interface_id .*{old.interface}.*{new.interface}",
    ):
        require(re.search(expected, output), f"the error does not match {expected!r}:\n{output}")


def require_service_after_cleanup(master: Machine) -> None:
    """docs/uninstall.md: the site stays up, and the guide's unit brings the address back after a reboot."""
    master.shell("systemctl disable --now vipward")
    with without_loss(ELASTIC_IP, "new v2"):
        output = master.shell("vipward cleanup")
    require(f"Kept {PRIVATE_IPS['new']} on" in output, f"the kept address is not named:\n{output}")

    command = re.findall(r"ip address add [^\r\n]*", output)[0]
    unit = re.sub(r"ip address add .*", command, blocks("docs/uninstall.md", "ini")[0])
    master.write("etc/systemd/system/site-address.service", unit)
    master.shell("systemctl enable site-address")
    master.power_off(orderly=True)
    boot(master)
    with without_loss(ELASTIC_IP, "new v2"):
        pass


def require_cleanup_warning(master: Machine) -> None:
    """A declined `cleanup --all` changes nothing, and the command that it prints restores service after a confirmed one."""
    with without_loss(ELASTIC_IP, "new v2"):
        warning = master.shell(on_terminal("vipward cleanup --all"), "n\n", succeeds=False)

    require(
        f"Removed the address {PRIVATE_IPS['new']}" in master.shell(on_terminal("vipward cleanup --all"), "y\n"),
        "the address was not removed",
    )
    master.shell(re.findall(r"sudo ip address add [^\r\n]*", warning)[0])
    with without_loss(ELASTIC_IP, "new v2"):
        pass

"""Installs a site, a firewall and vipward on the machines, as a user would."""

from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial

from harness.catalogue.configurations import Configuration, import_keepalived
from harness.catalogue.firewalls import FIREWALLS, Ports
from harness.cloud import REGION
from harness.commands import REPOSITORY
from harness.site import ROUTER, Machine

from .cluster import WEBHOOK_PORT, Cluster
from .layout import ADDRESSES, BALANCERS, KINDS, Layout

WEBHOOK = '\n[[webhooks]]\nname = "log"\nformat = "json"\nurl_file = "/etc/vipward/webhook.url"\n'
# The action `change_port` moves the heartbeats there.
SPARE_PORT = ("tcp", 7401)


def install(cluster: Cluster, alter: Callable[[str], str]) -> None:
    """`alter` can change the text of `vipward.toml` before the nodes get it."""
    layout, machines, first = cluster.layout, cluster.machines.values(), cluster.first
    with ThreadPoolExecutor() as pool:
        list(pool.map(partial(boot, layout), machines))

        configuration = configure(cluster)
        first.write("root/configuration.log", configuration.output)
        path = f"{configuration.directory}/vipward.toml"
        first.write(path, alter(extend(layout, first.read(path))))
        token = cluster.token(configuration, probation="2s")  # A short probation only saves time.

        # The site's own ports were open before vipward was installed.
        ports = configuration.ports | {("tcp", service.port) for service in layout.site.services} | {SPARE_PORT}
        list(pool.map(partial(prepare, layout, ports), (cluster.machines[name] for name in BALANCERS)))

    cluster.start(token)


def boot(layout: Layout, machine: Machine) -> None:
    if machine.name in BALANCERS:
        layout.site.install(machine)

    machine.write("etc/vipward/webhook.url", f"http://{ROUTER}:{WEBHOOK_PORT}/")
    machine.chroot("sh", "-c", "chown vipward /etc/vipward/webhook.url && chmod 600 /etc/vipward/webhook.url")

    machine.power_on()
    machine.wait_booted()
    if machine.name in BALANCERS:
        machine.shell(f"systemctl is-active {layout.balancer} || ! journalctl -u {layout.balancer}")


def configure(cluster: Cluster) -> Configuration:
    layout, first = cluster.layout, cluster.first
    vip, vip_option = KINDS[layout.kind]
    options = ["--arbiter s3=votes" if layout.arbiter else f"--witness {ADDRESSES['witness']}"]

    if layout.imported:
        options.append(f"--provider {'aws' if layout.in_cloud else 'announced'}")
        return import_keepalived(first, cluster.machines["lb-b"], layout.balancer, vip, options)

    if layout.in_cloud or layout.arbiter:
        options.append(f"--region {REGION} --endpoint-url {cluster.cloud.url}")
    options.append("--seamless" if layout.seamless else "--no-seamless")
    probe = f"--probe http://{vip}/" if layout.kind == "elastic-ip" else "--probe"
    options.append(probe if layout.probe else "--no-probe")
    return cluster.run_init(vip_option, *options)


def extend(layout: Layout, text: str) -> str:
    """Adds what `init` has no option for."""
    if layout.second_group:
        bridge = [line for line in text.splitlines(keepends=True) if line.startswith(("seamless =", "ports ="))]
        text += f'\n[[groups]]\nname = "api"\npriority = {{ lb-a = 100, lb-b = 200 }}\naddresses = [{layout.address(layout.vips["api"])}]\n'
        text += "".join(bridge)

    return text + WEBHOOK if layout.webhooks else text


def prepare(layout: Layout, ports: Ports, machine: Machine) -> None:
    # A VIP that is added later may need the capabilities.
    machine.write(
        "etc/systemd/system/vipward.service.d/kernel-addresses.conf",
        (REPOSITORY / "config/kernel-addresses.conf").read_text(),
    )
    if layout.firewall:
        FIREWALLS[layout.firewall](machine, ports)

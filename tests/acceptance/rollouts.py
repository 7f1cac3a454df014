"""The full runs of terraform/rollout. tests/terraform/test_rollout.py tests its decisions."""

import signal
import socket

from deployment import (
    BAD_GATEWAY,
    CONFIGURATION,
    FIREWALLED,
    FIRST,
    INTERNET,
    SECOND,
    SITE,
    UNBOOTABLE,
    deployed,
    group,
    nodes,
    site,
)
from harness.client import PLAIN_HTTP, exchange
from harness.network import inside
from image import run
from waiting import demand, wait_until

RELEASE_0_4_0 = "f5ffcf2"
FILE = "/etc/vipward/vipward.toml"
SETTING = "[limits]\nmoves_per_hour = 77\n"
PULL = """
repair      = "pull"
pull_test   = "systemd-run --quiet --wait --pipe --collect nginx -t"
pull_reload = "systemctl reload-or-restart nginx"
"""


def require_replaced(cluster, before, *names):
    replaced = {node for node, instance in cluster.instances().items() if instance != before[node]}
    demand(replaced == set(names), f"these nodes were replaced: {replaced}")


def next_package(lab):
    tree, package = lab.directory / "package", lab.directory / "vipward_next.deb"
    run("dpkg-deb", "--raw-extract", lab.package, tree)
    run("sed", "-i", "/^Version:/s/$/+next/", tree / "DEBIAN/control")
    run("dpkg-deb", "-Zzstd", "-z1", "--build", tree, package)
    return package


def a_setting_a_package_and_a_vip_roll_out(lab):
    with deployed(lab) as cluster:
        before = cluster.instances()

        def on_all(script):
            return [cluster.shell(node, script) for node in before]

        cluster.apply(configuration=CONFIGURATION + SETTING)
        demand("outdated configuration" in cluster.roll_out("--dry-run"), "the dry run shows no change")
        on_all(f"! grep -q moves_per_hour {FILE}")
        cluster.roll_out()
        on_all(f"grep -q moves_per_hour {FILE}")
        cluster.require_undisturbed(1)

        cluster.apply(package=next_package(lab))
        cluster.roll_out()
        on_all("dpkg-query --show vipward | grep -q +next")
        cluster.require_undisturbed(1)

        cluster.apply(groups={"web": group(), "api": group()})
        cluster.roll_out()
        cluster.require_undisturbed(1)
        cluster.require_settled()

        identity = f"sha256sum {FILE}; systemctl show --property MainPID vipward"
        identities = on_all(identity)
        demand(cluster.roll_out().count("nothing had changed") == len(before), "a second run has changed a node")

        cluster.apply(configuration=f'{CONFIGURATION}{SETTING}[state]\njournal_size = "32MiB"\n')
        demand("'Change a setting'" in cluster.roll_out(code=1), "the refusal names no procedure")
        demand(on_all(identity) == identities, "a file has changed, or a daemon has restarted")
        on_all("vipward wait --timeout 60s")
        cluster.require_undisturbed(1)
        require_replaced(cluster, before)


def an_image_rolls_out_on_a_cluster_from_the_previous_module(lab):
    with deployed(lab, RELEASE_0_4_0) as cluster:
        before, (master, _) = cluster.instances(), cluster.roles()
        cluster.install_module()
        cluster.apply()
        cluster.roll_out()
        require_replaced(cluster, before)

        cluster.variables["ami_id"] = SECOND
        demand("aws_launch_template" in cluster.replace("image", code=1), "an unapplied change was accepted")
        cluster.apply()

        rollout = cluster.start_rollout("--yes", "--replace", "--files", "image")
        require_drain(cluster, rollout, master)
        cluster.finish()
        require_replaced(cluster, before, *before)
        cluster.require_undisturbed(1, 2)
        cluster.require_settled()

        after = cluster.instances()
        cluster.replace("image")
        require_replaced(cluster, after)


def require_drain(cluster, rollout, master):
    """Keeps a connection to the old master open, until the rollout has waited for it."""

    def has_printed(text):
        return text in cluster.output() or rollout.poll() is not None

    def inspections():
        return len(cluster.lab.gateway.run_command.invocations)

    wait_until("the master's turn begins", lambda: has_printed(f"{master}: terraform plan"), within=900)
    with inside(INTERNET), socket.create_connection((cluster.vips()[0], 80), 10) as connection:
        # nginx closes a connection after 1,000 requests, so only each new command causes one.
        remaining = 3
        while remaining and rollout.poll() is None:
            demand(exchange(connection, PLAIN_HTTP, "/").release == 1, "the connection has left the old master")
            count = inspections()
            wait_until("the next command", lambda count=count: inspections() > count or rollout.poll(), within=300)
            remaining -= has_printed(f"{master}: draining")


def bad_images_never_take_the_last_good_node(lab):
    with deployed(lab) as cluster:
        before, (master, standby) = cluster.instances(), cluster.roles()

        cluster.apply(ami_id=UNBOOTABLE)
        demand("get-console-output" in cluster.replace("image", "--timeout", "45", code=1), cluster.output())
        cluster.require_undisturbed(1, may_page=True)

        cluster.apply(ami_id=BAD_GATEWAY)
        demand("502" in cluster.replace("image", "--timeout", "60", code=1).partition("error:")[2], cluster.output())
        demand(cluster.status(standby)["standing"] == "maintenance", "the faulty node is in service")
        cluster.require_undisturbed(1, may_page=True)

        cluster.apply(ami_id=FIREWALLED)
        demand("the probe of group web fails" in cluster.replace("image", code=1), cluster.output())
        demand(cluster.roles()[0] == master, "the group was not switched back")
        demand(cluster.status(standby)["standing"] == "maintenance", "the faulty node is in service")
        cluster.require_undisturbed(4, 1, may_page=True)

        cluster.apply(ami_id=FIRST)
        cluster.replace("image")
        require_replaced(cluster, before, standby)
        cluster.require_undisturbed(1)
        cluster.require_settled()


def nodes_with_an_arbiter_get_the_files_of_the_master(lab):
    with deployed(lab, nodes=nodes("lb-a", "lb-b"), arbiter={"kind": "s3"}) as cluster:
        before, (_, standby) = cluster.instances(), cluster.roles()
        for node in before:
            cluster.machine(node).write(SITE, site(7))
            cluster.shell(node, "systemctl reload nginx")
        cluster.apply(ami_id=SECOND)

        # With a node in maintenance, no `wait` precedes the replacement.
        cluster.shell(standby, "vipward maintenance on")
        lab.gateway.denied_to_nodes = {"s3:GetObject", "s3:PutObject"}
        try:
            demand("cannot use the arbiter" in cluster.replace("master", "--timeout", "5", code=1), cluster.output())
        finally:
            lab.gateway.denied_to_nodes = set()
        require_replaced(cluster, before)

        cluster.replace("master")
        require_replaced(cluster, before, *before)
        samples = cluster.clients[0].samples()
        cluster.require_undisturbed(samples[0].release, 7)
        cluster.require_settled()


def self_healing_nodes_with_automatic_repair_are_replaced(lab):
    with deployed(lab, self_healing=["lb-a", "lb-b", "witness"], configuration=CONFIGURATION + PULL) as cluster:
        before = cluster.instances()
        cluster.apply(ami_id=SECOND)
        demand("--files master" in cluster.replace("image", code=1), cluster.output())
        require_replaced(cluster, before)

        cluster.replace("master")
        require_replaced(cluster, before, *before)
        cluster.require_undisturbed(1)
        cluster.require_settled()


def an_image_rolls_out_on_an_active_active_cluster(lab):
    failback = {"preempt": True, "preempt_delay": "20s"}
    with deployed(lab, groups={"one": group(**failback), "two": group("lb-b", "lb-a", **failback)}) as cluster:

        def is_balanced():
            return [entry["master"] for entry in cluster.status("witness")["groups"]] == ["lb-a", "lb-b"]

        before = cluster.instances()
        cluster.apply(ami_id=SECOND)
        wait_until("each node has its group", is_balanced, within=120)

        cluster.replace("image")
        require_replaced(cluster, before, *before)
        cluster.require_settled()
        wait_until("each node has its group again", is_balanced, within=120)
        cluster.require_undisturbed(1, 2)


def a_rollout_that_is_killed_at_each_step_resumes(lab):
    """Each run is killed at the first command or EC2 action that no earlier run has reached."""
    with deployed(lab) as cluster:
        before, reached, launches = cluster.instances(), set(), []
        cluster.apply(ami_id=SECOND, configuration=CONFIGURATION + SETTING)

        def kill_once(*step):
            if step not in reached:
                reached.add(step)
                cluster.process.kill()

        def on_command(instance, comment):
            # A kill during these leaves the same cluster as a kill during the previous step.
            if not comment.endswith(("inspect", "wait", "await_boot")):
                kill_once(instance, comment)

        def on_action(action):
            if action == "RunInstances":
                launches.append(action)
            elif action == "TerminateInstances":
                kill_once(action, len(launches))

        lab.gateway.run_command.observer, lab.gateway.observer = on_command, on_action
        while cluster.start_rollout("--yes", "--replace", "--files", "image").wait(1800) == -signal.SIGKILL:
            pass
        cluster.finish()

        demand(len(launches) == len(before), f"{len(launches)} instances were launched")
        require_replaced(cluster, before, *before)
        for node in before:
            cluster.shell(node, f"grep -q moves_per_hour {FILE}")
        cluster.require_undisturbed(1, 2)
        cluster.require_settled()


# Two labs run side by side.
ALL = (
    [
        a_setting_a_package_and_a_vip_roll_out,
        an_image_rolls_out_on_a_cluster_from_the_previous_module,
        nodes_with_an_arbiter_get_the_files_of_the_master,
        self_healing_nodes_with_automatic_repair_are_replaced,
    ],
    [
        bad_images_never_take_the_last_good_node,
        an_image_rolls_out_on_an_active_active_cluster,
        a_rollout_that_is_killed_at_each_step_resumes,
    ],
)

"""The cases, in the order in which they run."""

import contextlib
import socket
import subprocess
import time
from collections.abc import Callable, Iterator

from harness.client import request
from harness.cluster import CONFIG
from harness.commands import REPOSITORY
from harness.waiting import eventually, require, wait

from .cluster import MAX_CONNECTIONS, Cluster

RESTORED = "every file is as it was"
RECORDS = "/var/lib/vipward-sync"
PULL_DROP_IN = "/etc/systemd/system/vipward.service.d/pull.conf"
ON_TERMINAL = "script -qec 'sudo vipward sync' /dev/null"
SECOND_SITE = (
    "server { listen 8443 ssl; ssl_certificate /etc/nginx/ssl/new.pem; ssl_certificate_key /etc/nginx/ssl/new.key; }\n"
)
NEW_KEY = """mkdir -p /etc/nginx/ssl; cd /etc/nginx/ssl
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=new -keyout new.key -out new.pem"""
PULL = """[consistency]
repair = "pull"
pull_test = "systemd-run --quiet --wait --pipe --collect nginx -t"
pull_reload = "systemctl reload-or-restart nginx"
"""


def wait_for_version(cluster: Cluster, version: int) -> None:
    expected = f"{cluster.standby.name} v{version}"
    wait(f"the response {expected!r}", lambda: request(cluster.standby.address).server == expected, 30)


@contextlib.contextmanager
def without_effect(cluster: Cluster) -> Iterator[None]:
    """Requires that the standby keeps its files and its old site, and does not leave quarantine even briefly."""

    def probations() -> int:
        return cluster.standby.shell("vipward events --json").count('"to":"probation"')

    files, earlier = cluster.files(), probations()
    yield

    changed = set(cluster.files().splitlines()) ^ set(files.splitlines())
    require(not changed, f"files have changed: {changed}")
    require(
        cluster.status()["standing"] == "quarantined" and probations() == earlier, "the standby has left quarantine"
    )
    wait_for_version(cluster, 1)


@contextlib.contextmanager
def occupied_port(cluster: Cluster, port: int) -> Iterator[None]:
    cluster.standby.shell(f"systemd-run --unit occupant{port} --socket-property ListenStream=0.0.0.0:{port} sleep 600")
    yield

    # Any connection, such as that of the daemon's certificate monitoring, starts the service, which inherits the socket.
    cluster.standby.shell(f"systemctl stop occupant{port}.socket; systemctl stop 'occupant{port}.*'")
    require(not cluster.standby.shell(f"ss -Hltn sport = {port}"), f"port {port} is still occupied")


@contextlib.contextmanager
def sync_in_progress(cluster: Cluster) -> Iterator[None]:
    """Pauses a sync after nginx has loaded the new files, by delaying the end of `systemctl reload`."""
    standby = cluster.standby
    standby.write(
        "/etc/systemd/system/nginx.service.d/pause.conf",
        "[Service]\nExecReload=sh -c 'while test -e /run/pause; do sleep 0.1; done'\n",
    )
    standby.shell("systemctl daemon-reload; touch /run/pause")

    command = [*standby.enter(), "sh", "-c", "vipward sync --yes & echo $! >/run/sync.pid; wait $!"]
    with subprocess.Popen(
        command, env=standby.environment, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True
    ) as process:
        try:
            wait_for_version(cluster, 2)
        except RuntimeError as error:
            standby.shell("rm /run/pause")
            raise RuntimeError(f"{error}; the sync printed:\n{process.communicate(timeout=60)[0]}") from error

        yield
        output, _ = process.communicate(timeout=60)

    require(process.returncode != 0, f"the interrupted sync has succeeded:\n{output}")


def a_standby_that_misses_a_rollout_is_quarantined(cluster: Cluster) -> None:
    cluster.standby.power_off(orderly=True)

    master = cluster.master
    if cluster.balancer == "nginx":
        master.write("/etc/nginx/sites-available/new", SECOND_SITE)
        master.write("/etc/nginx/maps/hosts", "example.org 1;\n")
        master.shell(
            f"{NEW_KEY}; cd ..; ln -s ../sites-available/new sites-enabled/; rm snippets/snakeoil.conf; chmod 444 proxy_params"
        )
    else:
        master.write(cluster.site, master.read(cluster.site) + "    bind :8443\n")
    master.write(CONFIG, master.read(CONFIG) + "\n[limits]\nmoves_per_hour = 77\n")
    master.shell("vipward reload")
    cluster.roll_out(2)

    cluster.boot_standby()


def nothing_changes_without_consent(cluster: Cluster) -> None:
    with without_effect(cluster):
        cluster.run(
            "vipward sync --dry-run",
            f"Change {cluster.site}",
            "+moves_per_hour = 77",
            f"systemctl reload {cluster.balancer}",
        )
        cluster.run(ON_TERMINAL, "[y/N]", "cancelled", answers="\n", succeeds=False)
        cluster.run("sudo -u vipward vipward sync --yes", "requires root", succeeds=False)


def a_configuration_that_the_daemon_could_have_edited_is_refused(cluster: Cluster) -> None:
    for path in (CONFIG, RECORDS, "/etc/nginx"):
        with without_effect(cluster):
            cluster.standby.shell(f"chown vipward {path}")
            cluster.run("vipward sync --yes", f"{path}, and could", succeeds=False)
            cluster.standby.shell(f"chown root {path}")


def a_failed_test_is_rolled_back(cluster: Cluster) -> None:
    with without_effect(cluster):
        cluster.run("vipward sync --yes", 'cannot load certificate "/etc/nginx/ssl/new.pem"', RESTORED, succeeds=False)
    cluster.standby.shell(NEW_KEY)


def a_draft_in_a_site_that_only_the_master_has_is_refused(cluster: Cluster) -> None:
    site = "/etc/nginx/sites-available/new"
    cluster.master.write(site, f"{SECOND_SITE}server {{ listen 8446; }}\n")
    with without_effect(cluster):
        cluster.run("vipward sync --yes", "has not been reloaded since the change to", site, RESTORED, succeeds=False)
    cluster.master.write(site, SECOND_SITE)


def a_rejected_reload_is_rolled_back(cluster: Cluster) -> None:
    log = "/var/log/nginx/error.log" if cluster.balancer == "nginx" else "journalctl -u haproxy"
    with occupied_port(cluster, 8443), without_effect(cluster):
        cluster.run("vipward sync --yes", log, RESTORED, succeeds=False)


def every_signal_causes_a_rollback(cluster: Cluster) -> None:
    for name in ("INT", "TERM", "HUP", "KILL"):
        with without_effect(cluster), sync_in_progress(cluster):
            access = cluster.standby.shell(f"stat -c '%U %a' {RECORDS}/pull /etc/{{nginx,vipward}}/.vipward-pull")
            require(
                access == "root 700\n" * 3, f"the records and staging directories have the owners and modes {access}"
            )
            cluster.run("vipward sync --yes", "already running", succeeds=False)

            cluster.standby.shell(f"kill -{name} $(</run/sync.pid); rm /run/pause")


def files_that_are_rolled_back_do_not_end_the_quarantine(cluster: Cluster) -> None:
    """With equal settings, the standby matches the master from nginx's reload until the rollback."""
    settings = cluster.master.read(CONFIG)
    cluster.master.shell(f"cat >{CONFIG}; vipward reload", cluster.standby.read(CONFIG))

    with without_effect(cluster), sync_in_progress(cluster):
        time.sleep(3)  # The daemon detects a reload within a second.
        cluster.standby.shell("kill $(</run/sync.pid); rm /run/pause")

    cluster.master.shell(f"cat >{CONFIG}; vipward reload", settings)


def a_restarted_daemon_ignores_files_that_are_rolled_back(cluster: Cluster) -> None:
    standby = cluster.standby
    with without_effect(cluster):
        with sync_in_progress(cluster):
            # Otherwise, systemd would start the daemon only after nginx's reload.
            standby.shell("systemctl restart --job-mode=ignore-dependencies vipward")
            wait("the end of the daemon's start", lambda: not cluster.status()["muted_ms"])
            require(
                not eventually(lambda: cluster.status()["standing"] != "joining", 3),
                "the daemon has compared the new files",
            )
            cluster.run(f"vipward status; timeout 10 vipward diff {cluster.master.name}", "sync --recover")
            standby.shell("kill $(</run/sync.pid); rm /run/pause")

        wait("the quarantine", lambda: cluster.status()["standing"] == "quarantined")

    cluster.run(f"vipward diff {cluster.master.name}", "moves_per_hour")


def a_power_failure_is_rolled_back_at_the_next_boot(cluster: Cluster) -> None:
    with without_effect(cluster):
        with sync_in_progress(cluster):
            # A container's systemd dies first, so the sync could still react to its failed reload.
            cluster.standby.shell("kill -STOP $(</run/sync.pid)")
            cluster.standby.power_off()
        require(" v2" in cluster.standby.read(cluster.site), "the files were restored before the power failed")
        cluster.boot_standby()


def the_standby_is_ready_after_a_sync_and_its_probation(cluster: Cluster) -> None:
    cluster.run(ON_TERMINAL, "now matches", answers="y\n")
    cluster.run("vipward wait --timeout 30s")
    cluster.run("vipward events --json | grep standing-changed | tail -n 1", '"from":"probation"', '"to":"ready"')

    wait_for_version(cluster, 2)
    cluster.run(f"cat {RECORDS}/pull/previous/files{cluster.site}", " v1")
    cluster.run("vipward sync --json", '"outcome":"unchanged"')


def a_deployment_is_copied_to_the_master_and_undone(cluster: Cluster) -> None:
    master, standby, added = cluster.master, cluster.standby, f"/etc/{cluster.balancer}/added"

    def wait_for_clients(version: int) -> None:
        wait(f"version {version}", lambda: cluster.client.steady_server(1) == f"{master.name} v{version}")

    def require_refusal(reason: str) -> None:
        output = master.shell("vipward sync --undo --yes", succeeds=False)
        require(reason in output, f"the refusal lacks {reason!r}:\n{output}")

    cluster.run(
        f"sed -i 's/ v2\"/ v9\"/' {cluster.site}; touch {added}; sleep 0.1; systemctl reload {cluster.balancer}"
    )
    cluster.run("vipward wait --timeout 30s")
    master.shell(f"vipward sync --from {standby.name} --yes; vipward wait --timeout 30s")
    wait_for_clients(9)

    # The sync has not touched this file.
    master.shell(f"touch {added}-later")
    require_refusal(f"changed since the last sync: {added}-later")
    master.shell(f"rm {added}-later")

    # Without this certificate, which is not compared, nginx rejects any version of the files.
    master.shell("mv /etc/nginx/ssl/new.pem /run")
    require_refusal(RESTORED)
    master.shell(f"mv /run/new.pem /etc/nginx/ssl; grep -q ' v9' {cluster.site}")

    master.shell(f"vipward sync --undo --yes; test ! -e {added}; vipward wait --timeout 30s")
    wait_for_clients(2)
    require_refusal("already been undone")
    cluster.run(f"vipward sync --from {master.name} --yes; vipward wait --timeout 30s", "now matches")
    wait_for_version(cluster, 2)


def an_undo_after_a_rollback_does_not_reverse_the_previous_sync(cluster: Cluster) -> None:
    site = cluster.master.read(cluster.site)
    cluster.master.write(cluster.site, f"{site}include /run/only-on-the-master;\n")
    cluster.master.shell("touch /run/only-on-the-master; sleep 0.1; systemctl reload nginx")

    cluster.run(ON_TERMINAL, RESTORED, answers="y\n", succeeds=False)
    cluster.run("vipward sync --undo --yes", "the last sync has failed", f"{RECORDS}/pull/backups", succeeds=False)
    wait_for_version(cluster, 2)

    cluster.master.write(cluster.site, site)
    cluster.master.shell("sleep 0.1; systemctl reload nginx; vipward wait --timeout 30s")


def a_witness_gets_only_the_settings(cluster: Cluster) -> None:
    witness = cluster.machines["witness"]
    witness.shell("vipward sync --yes")

    require("moves_per_hour = 77" in witness.read(CONFIG), "vipward.toml was not copied")
    require(" v2" not in witness.read(cluster.site), "the site was copied to the witness")
    cluster.run("vipward sync --yes --from witness", "already matches")


def a_new_hook_needs_a_second_answer(cluster: Cluster) -> None:
    cluster.master.write(CONFIG, cluster.master.read(CONFIG) + '\n[hooks]\non_master = ["/bin/true"]\n')
    cluster.master.shell("vipward reload")

    cluster.run(ON_TERMINAL, "hooks.on_master is added", "cancelled", answers="y\nn\n", succeeds=False)
    cluster.run(ON_TERMINAL, "now matches", answers="y\ny\n")


def no_file_is_installed_until_a_private_key_has_been_copied(cluster: Cluster) -> None:
    cluster.master.shell(
        "cd /etc/nginx; install -m 644 ssl/new.key bundle; echo 'bob:{PLAIN}b' >htpasswd; for n in {1..300}; do echo $n >maps/$n; done"
    )
    wait("the master's scan", lambda: "maps/300" in cluster.standby.inside("vipward", "diff", cluster.master.name))

    files = cluster.files()
    cluster.run(
        "vipward sync --yes --json", "/etc/nginx/bundle is a private key", '"outcome":"incomplete"', succeeds=False
    )
    require(cluster.files() == files, "the incomplete sync has changed files")

    cluster.standby.shell("install -m 644 <(cat) /etc/nginx/bundle", cluster.master.read("/etc/nginx/bundle"))
    cluster.run("vipward sync --yes | tail", "now matches", f"saved in {RECORDS}/pull/backups/")
    cluster.run("cd /etc/nginx; cat htpasswd maps/300", "bob", "300")
    cluster.run(f"cat {RECORDS}/pull/backups/0001-*/files{cluster.site}", " v1")
    for machine in (cluster.master, cluster.standby):
        machine.shell("rm /etc/nginx/bundle")


def uncompared_certificates_are_named_even_if_nothing_differs(cluster: Cluster) -> None:
    for machine in (cluster.master, cluster.standby):
        machine.shell(f"{NEW_KEY}; mkdir /srv/certs; cat new.pem new.key >/srv/certs/site.pem")
        machine.write(cluster.site, machine.read(cluster.site) + "    bind :8445 ssl crt /srv/certs/\n")
    cluster.roll_out(4)
    cluster.run("vipward sync --yes", "now matches")

    cluster.run("vipward sync", "already matches", "but not copied: /srv/certs/site.pem\n")


def a_load_balancer_that_cannot_start_is_repaired(cluster: Cluster) -> None:
    cluster.standby.shell(f"systemctl stop {cluster.balancer}; echo invalid >>{cluster.site}")
    cluster.roll_out(3)

    cluster.run("vipward sync --yes", "now matches")
    wait_for_version(cluster, 3)


def a_load_balancer_without_a_unit_is_reloaded_by_signal(cluster: Cluster) -> None:
    cluster.standby.shell("systemctl stop nginx; nginx")
    cluster.roll_out(4)

    cluster.run("vipward sync --yes", "reload signal", "now matches")
    wait_for_version(cluster, 4)
    cluster.standby.shell("nginx -s stop; while pidof nginx; do sleep 0.1; done; systemctl start nginx")


def wait_fails_after_a_rejected_reload_but_not_for_a_password_file(cluster: Cluster) -> None:
    cluster.run("echo 'carol:{PLAIN}c' >>/etc/nginx/htpasswd; vipward wait --timeout 30s")

    with occupied_port(cluster, 8444):
        cluster.run("echo 'server { listen 8444; }' >/etc/nginx/conf.d/x.conf; nginx -tq; systemctl reload nginx")
        cluster.run(
            "vipward wait --timeout 5s --json",
            '"condition":"loaded"',
            "conf.d/x.conf",
            "/var/log/nginx/error.log",
            succeeds=False,
        )

    cluster.run("systemctl reload nginx; vipward wait --timeout 30s")


def wait_fails_for_a_certificate_without_its_key(cluster: Cluster) -> None:
    cluster.standby.shell(NEW_KEY.replace("new.key", "/run/new.key"))
    cluster.run("vipward wait --timeout 5s", "key values mismatch", succeeds=False)

    cluster.run("mv /run/new.key /etc/nginx/ssl; systemctl reload nginx; vipward wait --timeout 30s")


def wait_fails_for_a_removed_acl(cluster: Cluster) -> None:
    cluster.run("mv /etc/haproxy/blocked.acl /run; vipward wait --timeout 5s", "blocked.acl", succeeds=False)
    cluster.run("mv /run/blocked.acl /etc/haproxy; vipward wait --timeout 30s")


def wait_accepts_an_unloaded_acl_only_on_request(cluster: Cluster) -> None:
    cluster.standby.shell("echo 203.0.113.2 >>/etc/haproxy/blocked.acl")

    cluster.run("vipward wait --timeout 30s --allow-unloaded")
    cluster.run("vipward wait --timeout 0s", "blocked.acl", "journalctl -u haproxy", succeeds=False)

    cluster.run("sed -i /203.0.113.2/d /etc/haproxy/blocked.acl; vipward wait --timeout 30s")


def a_node_that_joins_with_pull_repairs_itself(cluster: Cluster) -> None:
    # A new node has no state. The old state would protect the edits of the previous cases from the repair.
    cluster.standby.shell("systemctl stop vipward; rm -r /etc/vipward /var/lib/vipward")
    cluster.standby.shell(f"setfacl -m u:www-data:r {cluster.site}")
    cluster.master.write(CONFIG, cluster.master.read(CONFIG).replace("[consistency]\n", PULL))
    cluster.master.shell("vipward reload")
    cluster.roll_out(5)

    token = cluster.master.shell("vipward init --print-token")
    cluster.run("vipward init --join --start", "pull.conf", answers=token)
    cluster.run("vipward wait --timeout 60s")
    wait_for_version(cluster, 5)
    cluster.run(f"getfacl {cluster.site}", "user:www-data:r--")
    cluster.run("journalctl -u vipward", "replaced files in /var/lib/vipward/pull/backups/0001-")


def terraforms_script_installs_the_same_drop_in_except_on_a_witness(cluster: Cluster) -> None:
    script = (REPOSITORY / "terraform/templates/vipward-configure.py").read_text().replace("@SETTINGS@", "{}")
    configure = (
        "cd /root; python3 -c 'from configure import *; print(set_pull_access(pulled_patterns(sys.stdin.read())))'"
    )
    settings, witness = cluster.master.read(CONFIG), cluster.machines["witness"]
    for machine in (cluster.standby, witness):
        machine.write("/root/configure.py", script)

    witness.shell(f"{configure}; test ! -e {PULL_DROP_IN}", settings)
    cluster.run(configure, "False", answers=settings)

    cluster.run(f"mv {PULL_DROP_IN} /root/from-init; {configure}", "True", answers=settings)
    cluster.run(f"diff <(grep '^[^#]' /root/from-init) <(grep '^[^#]' {PULL_DROP_IN})")
    cluster.run(f"{configure}; test ! -e {PULL_DROP_IN}", answers=settings.replace('"pull"', '"off"'))


def no_request_was_lost(cluster: Cluster) -> None:
    samples = cluster.client.samples()
    lost = [sample for sample in samples if not sample.server.startswith(cluster.master.name)]

    print(f"   {len(lost)} of {len(samples)} requests were lost")
    require(len(samples) > 100 and not lost, f"the first were {lost[:3]}")


def reaching_maxconn_on_a_port_from_the_environment_causes_no_failover(cluster: Cluster) -> None:
    master = cluster.master

    def has_failed_over() -> bool:
        clients[0].sendall(b"GET / HTTP/1.1\r\nHost: site\r\n\r\n")
        require(clients[0].recv(4096), "HAProxy has stopped serving its clients")
        return bool(cluster.status()["groups"][0]["master"] != master.name)

    with contextlib.ExitStack() as stack:
        clients = [
            stack.enter_context(socket.create_connection((master.address, 80), 10)) for _ in range(MAX_CONNECTIONS + 20)
        ]
        require(not eventually(has_failed_over, 15), "the full HAProxy has caused a failover")

    require("because of maxconn" in master.shell("journalctl -u vipward"), "no check has timed out")


def the_environment_file_is_compared_but_not_transmitted(cluster: Cluster) -> None:
    require(cluster.status()["reference"]["consistent"], "the nodes differ before the change")
    cluster.master.shell("echo TOKEN=secret >>/etc/default/haproxy")
    wait("the drift", lambda: cluster.status()["reference"]["consistent"] is False)

    output = cluster.standby.shell(f"vipward diff {cluster.master.name}")
    require("/etc/default/haproxy" in output and "secret" not in output, f"the diff is wrong:\n{output}")

    cluster.master.shell("sed -i /TOKEN/d /etc/default/haproxy")
    wait("equal nodes", lambda: cluster.status()["reference"]["consistent"])


def a_file_outside_the_patterns_blocks_a_switchover_only_after_it_was_equal(cluster: Cluster) -> None:
    def wait_for(*states: str) -> None:
        def has_states() -> bool:
            return tuple(entry["state"] for entry in cluster.status()["peers"][0]["unequal_inputs"]) == states

        wait(f"the states {states}", has_states)

    for machine in (cluster.standby, cluster.master):
        machine.write("/srv/later.acl", f"# {machine.name}\n")
        machine.write(cluster.site, machine.read(cluster.site) + "    acl later src -f /srv/later.acl\n")
        machine.shell("sleep 0.1; systemctl reload haproxy")
    wait_for("differs")
    cluster.run("vipward sync", "it is unknown whether", "/srv/later.acl")

    cluster.standby.write("/srv/later.acl", cluster.master.read("/srv/later.acl"))
    wait_for()
    cluster.run("vipward sync", "already matches")

    # The command itself must notice the edit.
    switchover = f"vipward switchover web --to {cluster.standby.name}"
    output = cluster.master.shell(f"echo 203.0.113.2 >/srv/later.acl; {switchover}", succeeds=False)
    require("has a different configuration" in output, f"the refusal has a different reason:\n{output}")
    wait_for("drifted")
    cluster.run("vipward sync", "/srv/later.acl", "copy it manually", succeeds=False)
    cluster.run(f"vipward diff {cluster.master.name}", "has begun to differ", "make /srv/later.acl equal")

    cluster.standby.shell("chmod 600 /srv/later.acl")
    wait_for("unknown")
    cluster.run("vipward status", "cannot read /srv/later.acl")


def a_port_that_the_daemon_cannot_resolve_is_reported(cluster: Cluster) -> None:
    def is_reported() -> bool:
        return "cannot resolve a variable" in cluster.standby.inside("vipward", "status")

    require(not is_reported(), "the daemon has not resolved a readable variable")

    cluster.standby.shell("chmod 600 /etc/default/haproxy; systemctl restart vipward")
    wait("the warning", is_reported)


CASES: dict[str, list[Callable[[Cluster], None]]] = {
    "nginx": [
        a_standby_that_misses_a_rollout_is_quarantined,
        nothing_changes_without_consent,
        a_configuration_that_the_daemon_could_have_edited_is_refused,
        a_failed_test_is_rolled_back,
        a_draft_in_a_site_that_only_the_master_has_is_refused,
        a_rejected_reload_is_rolled_back,
        every_signal_causes_a_rollback,
        files_that_are_rolled_back_do_not_end_the_quarantine,
        a_restarted_daemon_ignores_files_that_are_rolled_back,
        a_power_failure_is_rolled_back_at_the_next_boot,
        the_standby_is_ready_after_a_sync_and_its_probation,
        a_deployment_is_copied_to_the_master_and_undone,
        an_undo_after_a_rollback_does_not_reverse_the_previous_sync,
        a_witness_gets_only_the_settings,
        a_new_hook_needs_a_second_answer,
        no_file_is_installed_until_a_private_key_has_been_copied,
        a_load_balancer_that_cannot_start_is_repaired,
        a_load_balancer_without_a_unit_is_reloaded_by_signal,
        wait_fails_after_a_rejected_reload_but_not_for_a_password_file,
        wait_fails_for_a_certificate_without_its_key,
        a_node_that_joins_with_pull_repairs_itself,
        terraforms_script_installs_the_same_drop_in_except_on_a_witness,
        no_request_was_lost,
    ],
    "haproxy": [
        a_standby_that_misses_a_rollout_is_quarantined,
        nothing_changes_without_consent,
        a_rejected_reload_is_rolled_back,
        the_standby_is_ready_after_a_sync_and_its_probation,
        a_load_balancer_that_cannot_start_is_repaired,
        uncompared_certificates_are_named_even_if_nothing_differs,
        wait_fails_for_a_removed_acl,
        wait_accepts_an_unloaded_acl_only_on_request,
        no_request_was_lost,
        reaching_maxconn_on_a_port_from_the_environment_causes_no_failover,
        the_environment_file_is_compared_but_not_transmitted,
        a_file_outside_the_patterns_blocks_a_switchover_only_after_it_was_equal,
        a_port_that_the_daemon_cannot_resolve_is_reported,
    ],
}

"""All steps, in the order in which they run. To add one, write a function that takes a `Context`, and list it here."""

from functools import partial

from ..context import Step
from . import (
    api,
    boot,
    examples,
    failures,
    ipv6,
    ipv6_api,
    ipv6_failures,
    options,
    permissions,
    private_moves,
    rollout,
    seamless,
    soak,
    swap,
    switchovers,
)

BOOT = "Terraform applies; clients are served within 5 minutes; no alarm"
PLAN = "The plan is still empty"
PERMISSIONS = "The standby's preflight reports each removed EC2 permission, and recovers"
REJOINS = "one move; the node rejoins and can take over again"
BRIDGED = "no refused connection and no gap of 1 s"
DOWNLOAD = f"A download survives a switchover, with {BRIDGED}"
EXAMPLE = "The example answers a client; its checks, bridge and probe work"

STEPS = (
    Step("boot", "zones", partial(boot.boot, "zones"), BOOT, 6, "deploys"),
    Step("host", "zones", boot.host, "The daemons have real-time priority, and the load balancers have nft", 0),
    Step("login", "zones", boot.login, "Session Manager accepts a session on every node", 1),
    Step("first-plan", "zones", boot.plan, "The plan is empty after the apply", 1),
    Step("switchovers", "zones", switchovers.run, "No switchover refuses a connection; each stage is timed", 4),
    Step("kill-daemon", "zones", failures.kill_daemon, f"The crash drill passes: no refused connection; {REJOINS}"),
    Step("kill-nginx", "zones", failures.kill_nginx, f"nginx is killed: {BRIDGED}; {REJOINS}"),
    Step("kill-both", "zones", failures.kill_both, f"nginx and the daemon are killed: {BRIDGED}; {REJOINS}"),
    Step("hang-nginx", "zones", failures.hang_nginx, f"nginx hangs: {BRIDGED}; {REJOINS}"),
    Step("power-off", "zones", failures.power_off, f"The master loses power: {REJOINS}", 4),
    Step("stop", "zones", failures.stop, f"The master is stopped: no refused connection; {REJOINS}", 4),
    Step("reboot", "zones", failures.reboot, f"The master reboots: no refused connection; {REJOINS}", 3),
    Step("partition", "zones", failures.partition, f"A network ACL isolates the master: {REJOINS}"),
    Step("lose-witness", "zones", failures.lose_witness, "The witness loses power: no move, and no failed request", 4),
    Step(
        "seamless-bridge",
        "zones",
        seamless.bridge_elastic_ip,
        f"The standby serves new connections while nginx restarts, with {BRIDGED}",
        1,
    ),
    Step("seamless-open", "zones", seamless.open_group, f"{DOWNLOAD}, if the port is open to all", 1),
    Step(
        "seamless-narrow",
        "zones",
        seamless.narrow_group,
        f"The bridge works if the port is open only to known addresses. {DOWNLOAD}",
        2,
    ),
    Step("seamless-networkd", "zones", seamless.after_reload, f"{DOWNLOAD}, after `networkctl reload`", 1),
    Step("permissions", "zones", permissions.run, PERMISSIONS, 5),
    Step("soak", "zones", soak.run, "No election and no alarm; the credentials rotate within 7 hours", 0, "optional"),
    Step(
        "rollout",
        "zones",
        rollout.run,
        "A rollout replaces both load balancers: no refused connection; clients get the new site",
        15,
    ),
    Step("plan", "zones", boot.plan, PLAN, 1, "always"),
    Step("subnet-boot", "subnet", partial(boot.boot, "subnet"), BOOT, 8, "deploys"),
    Step(
        "subnet-failover",
        "subnet",
        failures.kill_nginx,
        f"An Elastic IP, a secondary address and a route fail over: {BRIDGED}; {REJOINS}",
    ),
    Step(
        "subnet-seamless",
        "subnet",
        seamless.private_vips,
        f"The bridge serves a secondary address and a route. {DOWNLOAD}",
        2,
    ),
    Step(
        "subnet-switchovers",
        "subnet",
        private_moves.run,
        "An Elastic IP follows its secondary address. No switchover refuses a connection; each kind of move is timed",
        5,
        elastic_ips=5,
    ),
    Step("subnet-permissions", "subnet", permissions.run, PERMISSIONS, 9),
    Step("api", "subnet", api.run, "EC2 refuses what vipward expects it to refuse; the codes are recorded", 1),
    Step("alarm", "subnet", options.alarm, "A standby's alarm arrives through SNS", 3),
    Step("subnet-plan", "subnet", boot.plan, PLAN, 1, "always"),
    Step("ipv6-boot", "ipv6", partial(boot.boot, "ipv6"), BOOT, 8, "deploys"),
    Step(
        "ipv6-switchovers",
        "ipv6",
        ipv6.switchovers,
        "Every switchover reaches IPv6 clients in both subnets; the gap between the two calls is timed",
        4,
    ),
    Step(
        "ipv6-stopped", "ipv6", ipv6_failures.stopped, "The standby takes the IPv6 address from a stopped instance", 4
    ),
    Step("ipv6-hung", "ipv6", ipv6_failures.hung, f"The master's kernel hangs: {REJOINS}", 5),
    Step(
        "ipv6-interrupted",
        "ipv6",
        ipv6_failures.interrupted,
        "The new master is killed between the two calls; its successor finishes the move",
        3,
    ),
    Step(
        "ipv6-reboot",
        "ipv6",
        ipv6_failures.reboot,
        f"The master reboots: {REJOINS}; it does not keep the IPv6 address",
        3,
    ),
    Step(
        "ipv6-lease",
        "ipv6",
        ipv6.lease,
        "Despite DHCPv6, only the master has the IPv6 address, and never prefers it as a source",
        6,
    ),
    Step("ipv6-permissions", "ipv6", permissions.run, PERMISSIONS, 9),
    Step(
        "ipv6-api",
        "ipv6",
        ipv6_api.refusals,
        "EC2 refuses the IPv6 calls that vipward expects it to refuse; the codes are recorded",
        1,
    ),
    Step(
        "ipv6-internet",
        "ipv6",
        ipv6_api.internet,
        "This machine reaches the IPv6 address; records whether a gateway route delivers a spare subnet",
        2,
        "optional",
    ),
    Step("ipv6-plan", "ipv6", boot.plan, PLAN, 1, "always"),
    Step("healing-boot", "healing", partial(boot.boot, "healing"), BOOT, 8, "deploys"),
    Step(
        "self-healing", "healing", options.self_healing, "A terminated self-healing node returns, and can take over", 10
    ),
    Step("healing-plan", "healing", boot.plan, PLAN, 1, "always"),
    Step("example-minimal", None, examples.minimal, EXAMPLE, 10),
    Step("example-active-active", None, examples.active_active, EXAMPLE, 7, elastic_ips=5),
    Step("example-arbiter", None, examples.arbiter, EXAMPLE, 7),
    Step(
        "swap",
        None,
        swap.run,
        "An Elastic IP moves within one interface; records whether an automatic public IP stays beside it",
        4,
        elastic_ips=1,
    ),
)

# Listed in every report, so that nobody takes them for tested.
UNAVAILABLE = {
    "example-dual-stack": (EXAMPLE, "the ipv6 steps test the same layout"),
    "example-cross-az-overlay": (EXAMPLE, "it requires your own image; subnet-failover tests a route"),
    "example-lvs": (EXAMPLE, "the run deploys no real servers"),
    "example-two-tier": (EXAMPLE, "it requires your own image"),
    "example-existing-instances": (EXAMPLE, "it requires your own instances"),
}

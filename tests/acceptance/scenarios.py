"""The tests. After each, main.py requires that the account contains exactly what it contained before."""

import json
import signal
import threading

from gateway import ACCOUNT, QUOTAS
from lab import Lab, Run
from waiting import demand

KEPT = "an Elastic IP on the secondary address leaves the automatic public IP"


def require_anonymous(run: Run) -> None:
    for name in ("report.json", "report.md"):
        text = (run.directory / name).read_text()
        demand(ACCOUNT not in text and "alice" not in text, f"{name} identifies the account or the user")


def declining_creates_nothing(lab: Lab) -> None:
    actions: set[str] = set()
    lab.gateway.observer = actions.add
    run = lab.start("--steps", "boot", answer="no\n")
    run.expect(2)
    demand(
        all(text in run.output() for text in (ACCOUNT, "eu-west-1", "USD", "[yes/no]")),
        f"the question is incomplete:\n{run.output()}",
    )
    demand(
        actions and all(action.startswith(("Describe", "Get", "List")) for action in actions - {""}),
        f"it called {actions}",
    )
    demand(not run.directory.exists(), "it created its directory")


def a_low_quota_creates_nothing(lab: Lab) -> None:
    lab.gateway.quotas["L-0263D0A3"] = 4
    try:
        run = lab.start("--yes", "--steps", "boot")
        run.expect(2)
    finally:
        lab.gateway.quotas = dict(QUOTAS)
    demand("L-0263D0A3" in run.output(), run.output())


def revoke(lab: Lab, action: str) -> None:
    """Removes a permission from every role's policies."""
    iam = lab.cloud.iam
    for role in [found["RoleName"] for found in iam.list_roles()["Roles"]]:
        for name in iam.list_role_policies(RoleName=role)["PolicyNames"]:
            policy = json.dumps(iam.get_role_policy(RoleName=role, PolicyName=name)["PolicyDocument"])
            iam.put_role_policy(
                RoleName=role, PolicyName=name, PolicyDocument=policy.replace(f'"{action}"', '"ec2:DescribeRegions"')
            )
    lab.gateway.policies = {}


def steps_pass_until_the_nodes_lack_a_permission(lab: Lab) -> None:
    """One deployment serves both cases. Ctrl-C must not stop the clean-up afterwards."""
    with lab.shared_provider():
        run = lab.start("--steps", "switchovers,kill-nginx", "--switchovers", "1", "--timeout", "45", answer="yes\n")
        try:
            run.wait_for_output("switchovers: passed")
            revoke(lab, "ec2:AssociateAddress")
            run.wait_for_output("Destroying")
            run.send(signal.SIGINT)
        finally:
            run.expect(1)
    demand(
        set(run.steps("passed")) == {"boot", "switchovers", "destroy"} and run.report()["result"] == "failed",
        run.output(),
    )
    demand(
        "ec2:AssociateAddress" in run.steps("failed")["kill-nginx"]["reason"]
        and "The clean-up continues" in run.output(),
        run.output(),
    )
    demand(
        all(step["reason"] for step in run.steps("not run").values()) and "power-off" in run.steps("not run"),
        "a step that was not run has no reason",
    )
    (row,) = next(iter(run.steps("passed")["switchovers"]["observed"].values()))
    demand(
        None not in row.values() and row["first reply from the new master"] > row["answered"] >= 0,
        f"the stages are wrong: {row}",
    )
    demand(
        run.report()["custom_endpoint"] and run.report()["left_behind"] == [],
        "the report hides the mock, or lists resources",
    )
    require_anonymous(run)


def a_permission_missing_from_the_module_fails(lab: Lab) -> None:
    module = lab.module()
    policy = (module / "permissions.tf").read_text()
    demand('"ec2:AssociateAddress", ' in policy, "the policy has changed: adapt this test")
    (module / "permissions.tf").write_text(policy.replace('"ec2:AssociateAddress", ', ""))
    with lab.shared_provider():
        run = lab.start("--yes", "--steps", "switchovers", module=module)
        run.expect(1)
    demand("ec2:AssociateAddress" in run.steps("failed")["boot"]["reason"], run.output())
    demand(
        "switchovers" in run.steps("not run")
        and "destroy" in run.steps("passed")
        and run.report()["result"] == "failed",
        run.output(),
    )
    require_anonymous(run)


def interrupt_at(lab: Lab, action: str, number: signal.Signals) -> Run:
    """Sends the signal while Terraform waits for the response to a call that has created something."""
    once = threading.Lock()
    run = lab.start("--yes", "--steps", "boot")
    lab.gateway.observer = lambda called: (
        run.send(number) if called == action and once.acquire(blocking=False) else None
    )
    return run


def ctrl_c_during_the_apply_leaves_nothing(lab: Lab) -> None:
    with lab.shared_provider():
        run = interrupt_at(lab, "CreateSubnet", signal.SIGINT)
        run.wait_for_output("Waiting for Terraform")
        run.send(signal.SIGINT)
        run.expect(130)
    demand("The clean-up continues" in run.output() and "deleting VPC" in run.output(), run.output())
    demand(
        not run.steps("passed")
        and "SIGINT" in run.steps("not run")["boot"]["reason"]
        and run.report()["result"] == "incomplete",
        run.output(),
    )


def the_clean_up_resumes_after_a_kill(lab: Lab) -> None:
    """Terraform outlives the run, and continues to create resources."""
    with lab.shared_provider():
        run = interrupt_at(lab, "CreateSubnet", signal.SIGKILL)
        run.expect(-signal.SIGKILL)
        demand(
            run.report()["left_behind"] is None and not run.steps("passed"),
            "the report of a killed run claims too much",
        )
        resumed = run.clean_up()
        resumed.expect(0)
    demand(
        "Waiting for the run's Terraform" in resumed.output() and run.report()["left_behind"] == [], resumed.output()
    )


def sigterm_during_a_step_leaves_nothing(lab: Lab) -> None:
    """With the provider as users run it, and while the run has changed the network ACL."""
    run = lab.start("--yes", "--steps", "first-plan,partition")
    lab.gateway.observer = lambda called: run.send(signal.SIGTERM) if called == "CreateNetworkAclEntry" else None
    run.expect(130, 1800)
    demand(
        set(run.steps("passed")) == {"boot", "first-plan", "destroy"}
        and "SIGTERM" in run.steps("not run")["partition"]["reason"],
        run.output(),
    )


def a_missing_permission_of_the_user_fails(lab: Lab) -> None:
    lab.gateway.denied = {"CreateInternetGateway"}
    try:
        with lab.shared_provider():
            run = lab.start("--yes", "--steps", "switchovers")
            run.expect(1)
    finally:
        lab.gateway.denied = set()
    demand("CreateInternetGateway" in run.steps("failed")["boot"]["reason"] and not run.steps("passed"), run.output())
    require_anonymous(run)


def run_steps(lab: Lab, selected: set[str], *options: str) -> None:
    with lab.shared_provider():
        run = lab.start("--yes", "--steps", ",".join(selected), "--timeout", "120", *options)
        run.expect(0, 3600)
    demand(selected <= set(run.steps("passed")), run.output())
    require_anonymous(run)


def listed_steps(lab: Lab) -> list[str]:
    run = lab.start("--list")
    run.expect(0)
    return [line.split()[0] for line in run.output().splitlines()]


def the_steps_across_zones_pass(lab: Lab) -> None:
    names = listed_steps(lab)
    run_steps(lab, set(names[: names.index("subnet-boot")]), "--soak", "0.005")


def the_steps_in_one_subnet_pass(lab: Lab) -> None:
    names = listed_steps(lab)
    run_steps(lab, set(names[names.index("subnet-boot") : names.index("ipv6-boot")]))


def the_ipv6_steps_pass(lab: Lab) -> None:
    names = listed_steps(lab)
    run_steps(lab, set(names[names.index("ipv6-boot") : names.index("healing-boot")]), "--switchovers", "2")


def the_self_healing_steps_pass(lab: Lab) -> None:
    names = listed_steps(lab)
    run_steps(lab, set(names[names.index("healing-boot") : names.index("example-minimal")]))


def the_examples_pass(lab: Lab) -> None:
    names = listed_steps(lab)
    run_steps(lab, set(names[names.index("example-minimal") : names.index("swap")]))


def the_swap_step_fails_if_ec2_ignores_the_move(lab: Lab) -> None:
    def ignore_moves(query, perform):
        if query.get("Action") == "AssociateAddress" and query["AllocationId"] in lab.cloud.bound:
            return 200, [], b"<AssociateAddressResponse/>"
        return perform()

    lab.gateway.shows_bindings = True
    try:
        with lab.shared_provider():
            run = lab.start("--yes", "--steps", "swap")
            run.expect(0)
            observed = run.steps("passed")["swap"]["observed"]
            demand(observed.pop(KEPT) is True and len(observed) == 2, f"the step has observed {observed}")

            lab.gateway.intercept = ignore_moves
            run = lab.start("--yes", "--steps", "swap", "--timeout", "20")
            run.expect(1)
            demand("the Elastic IP to be on" in run.steps("failed")["swap"]["reason"], run.output())
    finally:
        lab.gateway.shows_bindings, lab.gateway.intercept = False, None


# Several labs run side by side, because most of the time is spent in Terraform's fixed delays.
SHORT = (
    [steps_pass_until_the_nodes_lack_a_permission],
    [declining_creates_nothing, a_low_quota_creates_nothing, ctrl_c_during_the_apply_leaves_nothing],
)
FULL = (
    [the_steps_across_zones_pass, *SHORT[0], sigterm_during_a_step_leaves_nothing],
    [the_steps_in_one_subnet_pass, the_self_healing_steps_pass, the_examples_pass, *SHORT[1]],
    [
        the_ipv6_steps_pass,
        the_swap_step_fails_if_ec2_ignores_the_move,
        the_clean_up_resumes_after_a_kill,
        a_missing_permission_of_the_user_fails,
        a_permission_missing_from_the_module_fails,
    ],
)

//! The instructions that `vipward init` prints when it has written the files.

use std::path::Path;

use vipward_sys::quoting::shell_word;

use super::plan::Plan;
use super::report::Firewall;
use super::system;
use super::values::Balancer;
use crate::cli::prerequisites::Prerequisites;

/// The step names the ports between the nodes, because a site that is already serving lacks only those.
pub(super) fn firewall(plan: &Plan, prerequisites: &Prerequisites<'_>) -> Firewall {
    let ports = prerequisites.peer_ports().join(" and ");
    let firewalls = if plan.is_ec2() { "host firewalls" } else { "your firewalls" };
    Firewall {
        rules: prerequisites.firewall_step(&plan.service.ports),
        step: format!(
            "Allow {ports} between the nodes in {firewalls}, and check the other traffic that is listed above."
        ),
    }
}

/// The other preparations outside vipward.
pub(super) fn preparations(
    plan: &Plan,
    prerequisites: &Prerequisites<'_>,
    script_file: &Path,
) -> Vec<String> {
    let mut steps = prerequisites.cloud_steps(script_file);
    if plan.balancer == Balancer::Lvs && !plan.is_ec2() {
        steps.push(
            "Make the VIP the real servers' default gateway, because LVS uses NAT (docs/lvs.md, NAT)."
                .to_owned(),
        );
    }
    steps.extend(plan.uses_full_nat().then(|| {
        "Install nftables on each load balancer, because full NAT requires it.".to_owned()
    }));
    steps
}

/// Recommends the probe, if it could not be the default.
pub(super) fn recommendation(plan: &Plan) -> Option<&'static str> {
    let is_undecided = !plan.is_probe_given && !plan.is_probe_declined;
    (is_undecided && plan.service.probes.is_empty()).then_some(
        "Recommended for an HTTP service, but not enabled:\n  \
         --probe URL: without it, no alarm reports a firewall or route that blocks the VIP (docs/checks.md)",
    )
}

/// How to configure the nodes other than `me`. Unless the token is displayed, the step names the command that prints it.
pub(super) fn join(
    plan: &Plan,
    me: Option<&str>,
    directory: Option<&Path>,
    is_token_displayed: bool,
) -> String {
    let others =
        plan.balancers.iter().chain(&plan.witness).filter(|it| Some(it.name.as_str()) != me);
    let others: Vec<String> = others.map(|it| format!("{} ({})", it.name, it.link.ip())).collect();
    let (others, command) = (others.join(", "), "sudo vipward init --join --start");

    if is_token_displayed {
        return format!("On {others}, run this and paste the join token from above:\n  {command}");
    }

    let source = match directory {
        None => "sudo vipward init --print-token".to_owned(),
        Some(directory) => {
            format!("vipward init --print-token --dir {}", shell_word(&directory.to_string_lossy()))
        }
    };
    format!("On {others}, run this with the output of `{source}` on stdin:\n  {command}")
}

/// The remaining commands on the node `me`.
pub(super) fn on_this_node(me: &str, start_commands: &[String], is_starting: bool) -> String {
    if is_starting {
        format!(
            "This node is {me}. When all nodes are running, check the cluster:\n  sudo vipward wait"
        )
    } else {
        format!(
            "This node is {me}. Test and start it:\n  sudo -u vipward vipward check --cloud\n  {}",
            system::as_root(start_commands)
        )
    }
}

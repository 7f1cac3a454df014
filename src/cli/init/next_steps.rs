//! The instructions that `vipward init` prints when it has written the files.

use std::path::Path;

use vipward_sys::quoting::shell_word;

use super::plan::Plan;
use super::system;
use super::values::Balancer;
use crate::cli::prerequisites::Prerequisites;

/// The preparations outside vipward.
pub(super) fn preparations(
    plan: &Plan,
    prerequisites: &Prerequisites<'_>,
    policy_file: &Path,
) -> Vec<String> {
    let mut steps = prerequisites.steps(&plan.service.ports, policy_file);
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

/// The recommended features that the plan lacks.
pub(super) fn recommendations(plan: &Plan) -> Option<String> {
    let mut missing = Vec::new();
    if plan.seamless == Some(false) {
        let failback =
            if plan.is_active_active() { ", and each failback breaks connections" } else { "" };
        missing.push(format!(
            "--seamless: without it, clients wait seconds for the cloud when the load balancer fails{failback} (docs/seamless.md)"
        ));
    }
    if plan.groups.iter().all(|it| it.probe.is_none()) {
        missing.push(
            "--probe: without it, no alarm reports a firewall or route that blocks the VIP (docs/probe.md)".to_owned(),
        );
    }

    (!missing.is_empty())
        .then(|| format!("Recommended, but not enabled:\n  {}", missing.join("\n  ")))
}

/// How to configure the nodes other than `me`. Without `token`, the step names the command that prints it.
pub(super) fn join(
    plan: &Plan,
    me: Option<&str>,
    directory: Option<&Path>,
    token: Option<&str>,
) -> String {
    let others =
        plan.balancers.iter().chain(&plan.witness).filter(|it| Some(it.name.as_str()) != me);
    let others: Vec<String> = others.map(|it| format!("{} ({})", it.name, it.link.ip())).collect();

    let source = match (token, directory) {
        (Some(token), _) => {
            format!("Paste this token. It contains the cluster key, so keep it secret.\n{token}")
        }
        (None, None) => {
            "It reads the output of `sudo vipward init --print-token` from stdin.".to_owned()
        }
        (None, Some(directory)) => format!(
            "It reads the output of `vipward init --print-token --dir {}` from stdin.",
            shell_word(&directory.to_string_lossy())
        ),
    };

    format!("On {}, run:\n  sudo vipward init --join --start\n{source}", others.join(", "))
}

/// The remaining commands on the node `me`.
pub(super) fn on_this_node(me: &str, start_commands: &[String], is_starting: bool) -> String {
    if is_starting {
        format!(
            "This node is {me}. When all nodes are running, check the cluster:\n  sudo vipward status"
        )
    } else {
        format!(
            "This node is {me}. Test and start it:\n  sudo -u vipward vipward check --cloud\n  {}",
            system::as_root(start_commands)
        )
    }
}

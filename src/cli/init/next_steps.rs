//! The instructions that `vipward init` prints when it has written the files.

use std::path::Path;

use vipward_sys::quoting::shell_word;

use super::plan::Plan;
use super::system;
use super::values::Balancer;
use crate::cli::prerequisites::Prerequisites;
use crate::cli::wrap;

const SCREEN_WIDTH: usize = 80;

/// What `init` reports to the operator.
#[derive(Default)]
pub(super) struct Guidance {
    /// The join token, if it is displayed.
    pub(super) token: Option<String>,
    /// What discovery has found.
    pub(super) summary: Option<String>,
    pub(super) recommendation: Option<String>,
    /// What the operator must do, in order.
    pub(super) steps: Vec<String>,
}

impl Guidance {
    /// Everything except the steps. The token fills a screen, so only what requires a decision follows it.
    pub(super) fn introduction(&self, files: &[String]) -> String {
        let written: Vec<_> = files.iter().map(|path| format!("Wrote {path}")).collect();
        let paragraphs = [
            self.summary.clone(),
            Some(written.join("\n")),
            self.token.clone(),
            self.recommendation.clone(),
        ];
        paragraphs.into_iter().flatten().collect::<Vec<_>>().join("\n\n")
    }

    /// The numbered steps, without blank lines, so that they fit on the last screen.
    pub(super) fn conclusion(&self, has_warnings: bool) -> String {
        if self.steps.is_empty() {
            return String::new();
        }

        let heading = if has_warnings {
            "Next steps (first read the warnings above):"
        } else {
            "Next steps:"
        };
        let mut lines = Vec::new();
        for (number, step) in (1..).zip(&self.steps) {
            // The lines after the first can be commands, which must stay whole.
            let mut step = step.lines();
            let sentence = format!("{number}. {}", step.next().unwrap_or_default());
            lines.extend(wrap::fit(&sentence, SCREEN_WIDTH, 0));
            lines.extend(step.map(str::to_owned));
        }
        format!("\n{heading}\n{}", lines.join("\n"))
    }
}

/// The preparations outside vipward.
pub(super) fn preparations(
    plan: &Plan,
    prerequisites: &Prerequisites<'_>,
    script_file: &Path,
) -> Vec<String> {
    let mut steps = prerequisites.steps(&plan.service.ports, script_file);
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
        return format!(
            "On {others}, run this and paste the join token above. It contains the cluster key, so keep it secret:\n  {command}"
        );
    }

    let source = match directory {
        None => "sudo vipward init --print-token".to_owned(),
        Some(directory) => {
            format!("vipward init --print-token --dir {}", shell_word(&directory.to_string_lossy()))
        }
    };
    format!(
        "On {others}, run:\n  {command}\n  That command reads the output of `{source}` from stdin."
    )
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

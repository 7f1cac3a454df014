//! Lays out what `vipward init` prints when it has written the files.
//!
//! A terminal shows only the end of the output, so the parts are ordered by how much the operator needs to see them:
//!
//! ```text
//!  reference:    join token, written files, required traffic
//!  last screen:  discovered load balancer, warnings, next steps
//! ```

use crate::cli::wrap;

pub(super) const SCREEN_WIDTH: usize = 80;

/// What `init` reports to the operator.
#[derive(Default)]
pub(super) struct Report {
    /// The join token, if it is displayed.
    pub(super) token: Option<String>,
    /// The paths of the new files.
    pub(super) files: Vec<String>,
    pub(super) firewall: Option<Firewall>,
    /// What discovery has found.
    pub(super) summary: Option<String>,
    pub(super) recommendation: Option<String>,
    pub(super) warnings: Vec<String>,
    /// What the operator must do after preparing the firewalls, in order. An indented line is meant to be copied.
    pub(super) steps: Vec<String>,
}

/// The first step, whose complete list would take half of the last screen.
pub(super) struct Firewall {
    /// The instruction with all required traffic.
    pub(super) rules: String,
    /// The step that refers to `rules`.
    pub(super) step: String,
}

impl Report {
    /// The part that may scroll out of view.
    pub(super) fn reference(&self) -> Option<String> {
        let token = self.token.as_ref().map(|token| {
            format!("\nThis join token contains the cluster key, so keep it secret:\n{token}")
        });
        let written: Vec<_> = self.files.iter().map(|path| format!("Wrote {path}")).collect();
        let rules = self.firewall.as_ref().map(|firewall| firewall.rules.clone());
        paragraphs([token, Some(written.join("\n")), rules])
    }

    /// What precedes the warnings on the last screen.
    pub(super) fn findings(&self) -> Option<String> {
        paragraphs([self.summary.clone(), self.recommendation.clone()])
    }

    /// The numbered steps. Their heading counts the warnings, because many would not all remain in view.
    pub(super) fn next_steps(&self) -> Option<String> {
        let steps = self.firewall.iter().map(|firewall| &firewall.step).chain(&self.steps);
        let steps: Vec<_> =
            (1..).zip(steps).map(|(number, step)| fit(&format!("{number}. {step}"))).collect();

        let heading = match self.warnings.len() {
            0 => "Next steps:".to_owned(),
            1 => "Next steps (first read the warning above):".to_owned(),
            count => format!("Next steps (first read the {count} warnings above):"),
        };
        (!steps.is_empty()).then(|| format!("{heading}\n{}", steps.join("\n")))
    }

    /// The steps for `--json`, each of which is complete without the other parts.
    pub(super) fn complete_steps(&self) -> Vec<&String> {
        let rules = self.firewall.iter().map(|firewall| &firewall.rules);
        rules.chain(&self.steps).chain(&self.recommendation).collect()
    }
}

/// Joins the parts that exist with blank lines.
fn paragraphs<const N: usize>(parts: [Option<String>; N]) -> Option<String> {
    let parts: Vec<_> = parts.into_iter().flatten().filter(|part| !part.is_empty()).collect();
    (!parts.is_empty()).then(|| parts.join("\n\n"))
}

/// Wraps the sentences between words. Indented lines stay whole.
fn fit(text: &str) -> String {
    let fit_line = |line: &str| match line.starts_with(' ') {
        true => line.to_owned(),
        false => wrap::prose(line, SCREEN_WIDTH),
    };
    text.lines().map(fit_line).collect::<Vec<_>>().join("\n")
}

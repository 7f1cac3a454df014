//! The line of `vipward status` that shows what has tested each group's site.

use std::fmt::{self, Write as _};

use vipward_admin::api::{GroupDocument, ProbeDocument, TestedDocument};
use vipward_core::RoleName;

use crate::cli::style::{BAD, FAINT, GOOD};

pub(super) fn write_ignored(page: &mut String, facts: &[String]) -> fmt::Result {
    if facts.is_empty() {
        return Ok(());
    }
    writeln!(page, "ignored: {} (`site.ignore`)", facts.join(", "))
}

pub(super) fn write(page: &mut String, groups: &[GroupDocument]) -> fmt::Result {
    let label =
        |names: &str| if groups.len() > 1 { format!("site of {names}") } else { "site".to_owned() };

    for group in groups {
        if let Some(probe) = &group.probe {
            writeln!(page, "{}: {}", label(&group.name), describe(group, probe))?;
        }
    }

    let untested: Vec<&str> = groups
        .iter()
        .filter(|group| group.probe.is_none())
        .map(|group| group.name.as_str())
        .collect();
    if untested.is_empty() {
        return Ok(());
    }
    writeln!(
        page,
        "{}: not tested; add `probe.http` to the group (docs/checks.md)",
        label(&untested.join(", "))
    )
}

fn describe(group: &GroupDocument, probe: &ProbeDocument) -> String {
    let url = probe.url.as_deref().unwrap_or("the VIP");
    let is_serving = group.role == RoleName::Master || group.role == RoleName::Holding;

    match &group.tested {
        Some(TestedDocument { node, status, failure, ms_ago }) => {
            let source = format!("{FAINT}(probe from {node}, {} s ago){FAINT:#}", ms_ago / 1000);
            match status {
                Some(status) => format!("{url} answered {GOOD}{status}{GOOD:#} {source}"),
                None => format!(
                    "{url} {BAD}FAILS{BAD:#}: {} {source}",
                    failure.as_deref().unwrap_or_default()
                ),
            }
        }
        None if is_serving => format!("{url} is unknown: no peer reports a result of its probe"),
        None => {
            let reason =
                probe.reason.as_ref().map_or_else(String::new, |reason| format!(": {reason}"));
            format!("{url} is {}{reason}", probe.state)
        }
    }
}

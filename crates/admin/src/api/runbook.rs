//! Serves `docs/runbook.md`, so that the status page and alerts can link to the runbook of the running version.

use std::fmt::Write as _;

const RUNBOOK: &str = include_str!("../../../../docs/runbook.md");

const HEAD: &str = "<!doctype html><html lang=\"en\"><meta charset=\"utf-8\">\
    <meta name=\"viewport\" content=\"width=device-width, initial-scale=1\"><title>vipward runbook</title>\
    <style>:root { color-scheme: light dark; } :target { background: #e5b04b66; }</style>\
    <pre style=\"white-space: pre-wrap; overflow-wrap: anywhere\">";

/// The runbook as preformatted text. Each section heading has the anchor that Markdown renderers give it.
pub(super) fn html() -> String {
    let mut page = HEAD.to_owned();
    for line in RUNBOOK.lines() {
        let text = line.replace('&', "&amp;").replace('<', "&lt;");
        // Writing to a string cannot fail.
        let _ = match line.strip_prefix("##") {
            Some(heading) => writeln!(page, "<b id=\"{}\">{text}</b>", anchor(heading)),
            None => writeln!(page, "{text}"),
        };
    }
    page + "</pre></html>"
}

fn anchor(heading: &str) -> String {
    let words = heading.trim_start_matches(['#', ' ']).to_lowercase().replace(' ', "-");
    words.chars().filter(|it| it.is_alphanumeric() || *it == '-').collect()
}

#[cfg(test)]
mod tests {
    use vipward_core::{AlarmName, Level};

    use super::*;

    #[test]
    fn every_alarm_status_and_alert_has_a_section() {
        let page = html();
        let alarms = AlarmName::all().map(|alarm| alarm.as_str().to_owned());
        let levels = Level::ALL.map(|level| format!("status-{}", level.as_str()));
        let rules = include_str!("../../../../config/prometheus/vipward.rules.yml");
        let links = rules.split("/runbook#").skip(1).filter_map(|rest| rest.split('\'').next());
        for anchor in alarms.chain(levels).chain(links.map(str::to_owned)) {
            assert!(page.contains(&format!("id=\"{anchor}\"")), "the runbook has no #{anchor}");
        }
    }
}

//! `vipward explain`: predicts the effect of each possible failure. With `--last`, describes the last failover.

use std::fmt::Write as _;
use std::path::Path;

use vipward_admin::api::{Client, ExplainDocument};
use vipward_admin::journal::FailoverSummary;

use super::operator::report_client_error;
use super::style::{BAD, FAINT, GOOD, STRONG};
use super::{Exit, print, status};

pub(super) async fn explain(socket: &Path, group: Option<&str>, json: bool) -> Exit {
    match Client::new(socket).explain(group).await {
        Ok(document) if json => print::out(format_args!("{}", as_json(&document))),
        Ok(document) => print::prose(page(&document).trim_end()),
        Err(error) => report_client_error(&error),
    }
}

/// Describes the latest failover in the event logs of the last 24 hours.
pub(super) async fn last(socket: &Path, group: Option<&str>, json: bool) -> Exit {
    let moves = match Client::new(socket).moves().await {
        Ok(moves) => moves,
        Err(error) => return report_client_error(&error),
    };

    let of_group = |it: &&FailoverSummary| group.is_none_or(|group| it.group == group);
    match moves.iter().rfind(of_group) {
        Some(last) if json => print::out(as_json(last)),
        Some(last) => print::prose(format_failover(last).trim_end()),
        None => {
            print::err(
                "no failover or switchover in the last 24 hours; `sudo vipward events --all` shows older events",
            );
            if json { print::out("null") } else { Exit::Done }
        }
    }
}

fn as_json(document: &impl serde::Serialize) -> String {
    serde_json::to_string_pretty(document).unwrap_or_default()
}

fn page(document: &ExplainDocument) -> String {
    let ExplainDocument { group, sentence, cases, candidates, back, interval } = document;
    let mut page = format!("{STRONG}{group}{STRONG:#}: {sentence}\n");
    let width = |texts: &mut dyn Iterator<Item = &String>| {
        texts.map(|text| text.chars().count()).max().unwrap_or_default()
    };

    // Writing to a string cannot fail.
    if !cases.is_empty() {
        let fails = width(&mut cases.iter().map(|case| &case.fails)).max("failure".len());
        let _ = writeln!(page, "\n{FAINT}{:<fails$}  result{FAINT:#}", "failure");
        for case in cases {
            let style = if case.outage { BAD } else { anstyle::Style::new() };
            let _ = writeln!(page, "{:<fails$}  {style}{}{style:#}", case.fails, case.then);
        }
    }

    let _ = writeln!(page, "\n{FAINT}candidates for master, in order{FAINT:#}");
    let name = width(&mut candidates.iter().map(|candidate| &candidate.node));
    for candidate in candidates {
        let style = if candidate.able { GOOD } else { BAD };
        let priority = candidate.priority.map_or_else(String::new, |priority| priority.to_string());
        let (node, says) = (&candidate.node, &candidate.says);
        let _ = writeln!(page, "{node:<name$}  {priority:>3}  {style}{says}{style:#}");
    }

    let _ = writeln!(page, "{back}");
    if let Some(interval) = interval {
        let _ = writeln!(page, "\n{interval}");
    }

    page
}

fn format_failover(last: &FailoverSummary) -> String {
    let at = last.at.parse::<jiff::Timestamp>().ok();
    let when = at.map_or_else(
        || last.at.clone(),
        |at| format!("{}, {} ago", at.strftime("%Y-%m-%d %H:%M:%S UTC"), status::ago(at)),
    );
    let from = last.from.as_deref().unwrap_or("no master");

    let mut page = format!(
        "{STRONG}{}{STRONG:#}: {from} to {} {FAINT}{when}{FAINT:#}\n\n",
        last.group, last.to
    );
    for sentence in &last.story {
        let _ = writeln!(page, "{sentence}");
    }
    page
}

#[cfg(test)]
mod tests {
    use vipward_admin::api::{CandidateDocument, FailureCaseDocument};

    use super::*;
    use crate::cli::wrap::plain;

    #[test]
    fn the_result_of_each_failure_is_shown_in_a_table() {
        let case = |fails: &str, then: &str| FailureCaseDocument {
            fails: fails.into(),
            then: then.into(),
            outage: false,
        };
        let document = ExplainDocument {
            group: "web".into(),
            sentence: "lb-a serves 198.51.100.10; lb-b can take over".into(),
            cases: vec![
                case("lb-a", "lb-b takes over"),
                case("the check nginx on lb-a", "lb-b takes over"),
            ],
            candidates: vec![CandidateDocument {
                node: "lb-a".into(),
                priority: Some(200),
                able: true,
                says: "master".into(),
            }],
            back: "failback to lb-a is manual".into(),
            interval: None,
        };

        let expected = "web: lb-a serves 198.51.100.10; lb-b can take over\n\n\
            failure                  result\n\
            lb-a                     lb-b takes over\n\
            the check nginx on lb-a  lb-b takes over\n\n\
            candidates for master, in order\nlb-a  200  master\nfailback to lb-a is manual\n";
        assert_eq!(plain(&page(&document)), expected);
    }
}

//! `vipward status`: fetches the daemon's status document and prints it as JSON, as a summary or in full.

mod bridge;
#[cfg(test)]
pub(super) mod fixture;
mod long;
mod lvs;
mod short;
mod table;
mod tested;
mod watch;

use std::fmt::Write as _;
use std::path::Path;

pub(super) use short::{ago, check};
use vipward_admin::api::{Client, ClientError, StatusDocument};
use vipward_core::Level;
pub(super) use watch::watch;

use super::operator::report_client_error;
use super::style::{BAD, FAINT};
use super::{Exit, StatusFormat, print, wrap};

const MANUAL: &str = "/usr/share/doc/vipward";

pub(super) async fn status(socket: &Path, form: StatusFormat) -> Exit {
    let client = Client::new(socket);
    let document = match client.status_text().await {
        Ok(document) => document,
        Err(error) => return report_client_error(&error),
    };

    let status = match client.parse_status(&document) {
        Ok(status) => status,
        Err(error) => {
            // Another tool may understand the text. The exit code is a failure either way.
            if form == StatusFormat::Json {
                print::out(document.trim_end());
            }
            return report_client_error(&error);
        }
    };

    let text = match (form, wrap::terminal_size(std::io::stdout())) {
        (StatusFormat::Json, _) => document,
        (_, Some(size)) => screen(&status, form, size),
        (_, None) => page(&status, form),
    };
    match print::out(text.trim_end()) {
        Exit::Done if status.groups.iter().any(|group| group.master.is_none()) => Exit::NoMaster,
        exit @ (Exit::Done
        | Exit::Failed
        | Exit::Usage
        | Exit::NoDaemon
        | Exit::NoMaster
        | Exit::Warning
        | Exit::Critical) => exit,
    }
}

/// Returns the daemon's JSON text and the document parsed from it.
async fn fetch(socket: &Path) -> Result<(String, StatusDocument), ClientError> {
    let client = Client::new(socket);
    let text = client.status_text().await?;
    let status = client.parse_status(&text)?;
    Ok((text.trim_end().to_owned(), status))
}

/// The page for a terminal. During an incident, the summary ends before its first lines would scroll out of view.
fn screen(status: &StatusDocument, form: StatusFormat, (width, height): (usize, usize)) -> String {
    let mut text = page(status, form);
    if text.contains("docs/") {
        text += &format!("{FAINT}The package installs docs/ in {MANUAL}.{FAINT:#}\n");
    }
    let text = wrap::prose(&text, width);

    // The shell's prompt needs a row too.
    let room = height.saturating_sub(1);
    let is_incident =
        status.verdict.as_ref().is_some_and(|verdict| verdict.level != Level::Ok.as_str());
    let fits = text.lines().map(|line| wrap::rows(line, width)).sum::<usize>() <= room;
    if fits || !is_incident || form != StatusFormat::Short {
        return text;
    }

    let mut rows = 0;
    let shown = text.lines().take_while(|line| {
        rows += wrap::rows(line, width);
        rows < room
    });
    let notice =
        format!("\x1b[0m{FAINT}... for the rest, run `sudo vipward status --long`{FAINT:#}");
    shown.chain([notice.as_str()]).collect::<Vec<_>>().join("\n")
}

/// Renders the status as text, after a notice if a drill is running.
fn page(status: &StatusDocument, form: StatusFormat) -> String {
    let mut text = String::new();
    if let Some(drill) = &status.drill {
        // Writing to a string cannot fail.
        let _ = writeln!(
            text,
            "{BAD}a drill is running{BAD:#} on {}: {}; run `sudo vipward drill stop` there to end it",
            drill.node, drill.id
        );
    }

    // As above.
    let _ = match form {
        StatusFormat::Short => short::write(&mut text, status),
        StatusFormat::Long | StatusFormat::Json => long::write(&mut text, status),
    };
    text
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn an_incident_fits_a_terminal_but_a_healthy_cluster_shows_every_warning() {
        let lines = |level| {
            let verdict = json!({"group": "web", "level": level, "sentence": "lb-a serves", "able": [],
                "why": ["a cause ".repeat(20)], "do": ["an action"]});
            let warning = json!({"name": "-", "node": "-", "message": "a warning ".repeat(20), "minor": false});
            let status = json!({"verdict": verdict, "groups": [{"name": "web", "verdict": verdict}],
                "warnings": vec![warning; 10]});

            let text =
                wrap::plain(&screen(&fixture::document(&status), StatusFormat::Short, (80, 24)));
            assert!(
                text.lines().all(|line| line.chars().count() <= 80) && text.contains("an action"),
                "{text}"
            );
            text.lines().count()
        };

        assert_eq!(lines("at-risk"), 23);
        assert!(lines("ok") > 30);
    }
}

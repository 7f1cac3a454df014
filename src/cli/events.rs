//! `vipward events`: prints the journal (event log) from the daemon, or from disk if no daemon responds. Like
//! `journalctl --follow`, `--follow` continues across daemon restarts.

use std::io::Write as _;
use std::path::Path;
use std::time::Duration;

use vipward_admin::api::{Client, ClientError, EventLines, EventQuery};
use vipward_admin::journal::{self, Entry};
use vipward_sys::terminal::printable;

use super::Exit;
use super::operator::{is_no_daemon, report_client_error};
use super::print::err;

/// How often `--follow` tries to reconnect to the daemon.
const RECONNECT_INTERVAL: Duration = Duration::from_millis(500);

pub(super) async fn events(
    socket: &Path,
    config: &Path,
    follow: bool,
    since: Option<&str>,
    json: bool,
) -> Exit {
    if let Some(since) = since
        && let Err(error) = journal::parse_since(since)
    {
        err(format_args!("error: --since: {error}"));
        return Exit::Usage;
    }

    let query = EventQuery { since: since.map(Into::into), after: None, follow };
    let client = Client::new(socket);
    // A reconnection before the first event resumes from this time.
    let began = jiff::Timestamp::now().to_string();

    match client.events(&query).await {
        Ok(lines) => {
            let query = EventQuery { since: query.since.or(Some(began)), ..query };
            copy(&client, lines, query, json).await
        }
        Err(error) if is_no_daemon(&error) && !follow => {
            from_file(config, since, json).unwrap_or_else(|| report_client_error(&error))
        }
        Err(error) => report_client_error(&error),
    }
}

/// Prints the events of all nodes, merged by time.
pub(super) async fn all(socket: &Path, since: Option<&str>, json: bool) -> Exit {
    if let Some(since) = since
        && let Err(error) = journal::parse_since(since)
    {
        err(format_args!("error: --since: {error}"));
        return Exit::Usage;
    }

    match Client::new(socket).journals(since).await {
        Ok(lines) => {
            for line in lines.lines() {
                if !print(line, json) {
                    break; // The reader has closed stdout.
                }
            }
            Exit::Done
        }
        Err(error) => {
            let exit = report_client_error(&error);
            if is_no_daemon(&error) {
                err("`sudo vipward events` shows this node's own event log");
            }
            exit
        }
    }
}

/// Prints all lines. With `follow`, continues across daemon restarts.
async fn copy(client: &Client, mut lines: EventLines, mut query: EventQuery, json: bool) -> Exit {
    loop {
        match lines.next().await {
            Ok(Some(line)) => {
                if !print(&line, json) {
                    return Exit::Done; // The reader has closed stdout.
                }

                if let Some(entry) = Entry::parse(&line) {
                    let after = Some(entry.cursor().to_string());
                    query = EventQuery { since: None, after, ..query };
                }
            }
            Ok(None) if !query.follow => return Exit::Done,
            Err(error) if !query.follow => return report_client_error(&error),
            Ok(None) | Err(_) => {
                err("warning: lost the connection to the daemon; reconnecting");
                match reconnect(client, &query).await {
                    Ok(again) => lines = again,
                    Err(error) => return report_client_error(&error),
                }
                err("reconnected to the daemon");
            }
        }
    }
}

async fn reconnect(client: &Client, query: &EventQuery) -> Result<EventLines, ClientError> {
    loop {
        tokio::time::sleep(RECONNECT_INTERVAL).await;
        match client.events(query).await {
            Err(error) if is_no_daemon(&error) => {}
            answer => return answer,
        }
    }
}

/// Prints the event log from disk. Returns `None` if the configuration file, which locates the log, cannot be loaded.
fn from_file(config: &Path, since: Option<&str>, json: bool) -> Option<Exit> {
    let config = vipward_config::load(config).ok()?;
    let since = since.map(journal::parse_since).transpose().ok()?;

    match journal::read(&config.state.directory, since) {
        Ok(entries) => {
            for entry in entries {
                if !print(&entry.line, json) {
                    break;
                }
            }
            Some(Exit::Done)
        }
        Err(error) => {
            err(format_args!("error: {error}"));
            Some(Exit::Failed)
        }
    }
}

/// Prints one line. Returns false if stdout cannot be written.
fn print(line: &str, json: bool) -> bool {
    let mut out = anstream::stdout();
    if json {
        return writeln!(out, "{line}").is_ok();
    }

    let Some(entry) = Entry::parse(line) else {
        return writeln!(out, "{}", printable(line)).is_ok();
    };

    let fields = entry.fields();
    let text =
        |key: &str| printable(fields.get(key).and_then(|value| value.as_str()).unwrap_or_default());
    let detail: Vec<String> = fields
        .iter()
        .filter(|(key, _)| {
            !matches!(key.as_str(), "seq" | "at" | "node" | "boot" | "group" | "event")
        })
        .map(|(key, value)| match value.as_str().map(printable) {
            Some(value) if value.contains(' ') => format!("{key}=\"{value}\""),
            Some(value) => format!("{key}={value}"),
            None => format!("{key}={value}"),
        })
        .collect();

    let bold = anstyle::Style::new().bold();
    let faint = anstyle::Style::new().dimmed();
    writeln!(
        out,
        "{faint}{}{faint:#} {:<8} {:<6} {bold}{:<19}{bold:#} {}",
        text("at"),
        text("node"),
        text("group"),
        text("event"),
        detail.join(" ")
    )
    .is_ok()
}

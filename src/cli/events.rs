//! `vipward events`: prints the journal (event log) from the daemon, or from disk if no daemon responds. Like
//! `journalctl --follow`, `--follow` continues across daemon restarts.

use std::io::{self, BufWriter, Write as _};
use std::path::Path;
use std::time::Duration;

use serde_json::{Map, Value};
use vipward_admin::api::{Client, ClientError, EventLines, EventQuery};
use vipward_admin::journal::{self, Entry};
use vipward_sys::terminal::printable;

use super::Exit;
use super::operator::{is_no_daemon, report_client_error};
use super::print::err;

/// How often `--follow` tries to reconnect to the daemon.
const RECONNECT_INTERVAL: Duration = Duration::from_millis(500);
/// How many events are shown to a person who has selected none. Programs use `--json`, and get all.
const DEFAULT_COUNT: u16 = 200;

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

    // One more record shows whether older ones exist.
    let last = (since.is_none() && !follow && !json).then_some(DEFAULT_COUNT + 1);
    let query = EventQuery { since: since.map(Into::into), after: None, last, follow };
    let client = Client::new(socket);
    // A reconnection before the first event resumes from this time.
    let began = jiff::Timestamp::now().to_string();

    match client.events(&query).await {
        Ok(lines) if last.is_some() => copy_last(lines).await,
        Ok(lines) => {
            let query = EventQuery { since: query.since.or(Some(began)), ..query };
            copy(&client, lines, query, json).await
        }
        Err(error) if is_no_daemon(&error) && !follow => {
            from_file(config, &query, json).unwrap_or_else(|| report_client_error(&error))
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
            Printer::new(json).print_all(lines.lines());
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

/// Prints the last lines. An older daemon sends all of them.
async fn copy_last(mut lines: EventLines) -> Exit {
    let mut received = Vec::new();
    loop {
        match lines.next().await {
            Ok(Some(line)) => received.push(line),
            Ok(None) => break,
            Err(error) => return report_client_error(&error),
        }
    }
    Printer::new(false).print_last(&received);
    Exit::Done
}

/// Prints all lines. With `follow`, continues across daemon restarts.
async fn copy(client: &Client, mut lines: EventLines, mut query: EventQuery, json: bool) -> Exit {
    let mut printer = Printer::new(json);
    loop {
        match lines.next().await {
            Ok(Some(line)) => {
                if printer.print(&line).is_err() || query.follow && printer.out.flush().is_err() {
                    return Exit::Done; // The reader has closed stdout.
                }

                if query.follow
                    && let Some(entry) = Entry::parse(&line)
                {
                    let after = Some(entry.cursor().to_string());
                    query = EventQuery { since: None, after, ..query };
                }
            }
            Ok(None) if !query.follow => return Exit::Done,
            Err(error) if !query.follow => {
                drop(printer);
                return report_client_error(&error);
            }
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
fn from_file(config: &Path, query: &EventQuery, json: bool) -> Option<Exit> {
    let directory = vipward_config::load(config).ok()?.state.directory;
    let since = query.since.as_deref().map(journal::parse_since).transpose().ok()?;

    let (mut printer, line) = (Printer::new(json), |entry: Entry| entry.line);
    let printed = match query.last {
        Some(count) => journal::read_last(&directory, since, count.into())
            .map(|entries| printer.print_last(&Vec::from_iter(entries.into_iter().map(line)))),
        None => {
            journal::read(&directory, since).map(|entries| printer.print_all(entries.map(line)))
        }
    };
    match printed {
        Ok(()) => Some(Exit::Done),
        Err(error) => {
            err(format_args!("error: {error}"));
            Some(Exit::Failed)
        }
    }
}

/// Prints events to stdout. Buffered lines are written when it is dropped.
struct Printer {
    out: BufWriter<anstream::Stdout>,
    json: bool,
    /// Removing styles again would split the buffer into a write for each line.
    has_styles: bool,
}

impl Printer {
    fn new(json: bool) -> Self {
        let out = anstream::stdout();
        let has_styles = out.current_choice() != anstream::ColorChoice::Never;
        Self { out: BufWriter::new(out), json, has_styles }
    }

    /// Prints the lines, unless the reader closes stdout.
    fn print_all(&mut self, lines: impl IntoIterator<Item = impl AsRef<str>>) {
        let _ = lines.into_iter().try_for_each(|line| self.print(line.as_ref()));
        let _ = self.out.flush();
    }

    /// Prints the last [`DEFAULT_COUNT`] lines, and reports if there are more.
    fn print_last(&mut self, lines: &[String]) {
        let omitted = lines.len().saturating_sub(DEFAULT_COUNT.into());
        self.print_all(lines.iter().skip(omitted));
        if omitted > 0 {
            err(format_args!(
                "note: these are the last {DEFAULT_COUNT} events; for older ones, add `--since 7d`, or `--since 2000-01-01` for all"
            ));
        }
    }

    fn print(&mut self, line: &str) -> io::Result<()> {
        if self.json {
            return writeln!(self.out, "{line}");
        }
        let Ok(fields) = serde_json::from_str::<Map<String, Value>>(line) else {
            return writeln!(self.out, "{}", printable(line));
        };

        let text = |key| printable(fields.get(key).and_then(Value::as_str).unwrap_or_default());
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

        let plain = anstyle::Style::new();
        let (bold, faint) =
            if self.has_styles { (plain.bold(), plain.dimmed()) } else { (plain, plain) };
        writeln!(
            self.out,
            "{faint}{}{faint:#} {:<8} {:<6} {bold}{:<19}{bold:#} {}",
            text("at"),
            text("node"),
            text("group"),
            text("event"),
            detail.join(" ")
        )
    }
}

//! What a sync shows and asks. Text from the daemon is escaped before it reaches a terminal.

use std::io::{self, IsTerminal as _, Write as _};

use anyhow::{Result, ensure};
use serde_json::Value;
use vipward_admin::api::ClientError;
use vipward_config::ConfigErrors;
use vipward_manifest::DiffDocument;
use vipward_sys::terminal::printable;

use super::SyncArgs;
use crate::cli::operator::is_no_daemon;
use crate::cli::style::STRONG;
use crate::cli::{Exit, print};
use crate::sync::{CommandChange, Consent, Outcome, Report, describe};

impl Report {
    /// Prints the proposed changes.
    pub(super) fn show(&self) -> Result<()> {
        let (here, there) = (self.node.clone(), self.from.clone());
        let diff = DiffDocument { here, there, equal: false, entries: self.changes.clone() };
        let command_changes: Vec<_> = self.command_changes.iter().map(describe_change).collect();

        let mut sections = vec![
            diff.render(true),
            section("Changed commands and patterns:", &command_changes),
            section("Not copied:", &self.not_copied),
            section("Warnings:", &self.warnings),
            section("Commands that test and load the changes:", &self.commands),
        ];
        sections.retain(|text| !text.is_empty());

        let is_shown = sections.is_empty() || print::out(sections.join("\n")) == Exit::Done;
        ensure!(is_shown, "nothing was changed");
        Ok(())
    }

    /// Prints the location of the replaced files, if there are any.
    pub(super) fn show_backup(&self) {
        if let Some(backup) = &self.backup {
            print::out(format!("the replaced files are saved in {}", backup.display()));
        }
    }

    /// Fails unless the operator accepts the changes, with options or on a terminal.
    pub(super) fn require_consent(&self, args: &SyncArgs) -> Result<Consent> {
        let needs_second = !self.command_changes.is_empty() && !args.accept_commands;
        if args.yes || args.json || !io::stdin().is_terminal() {
            let keys: Vec<_> = self.command_changes.iter().map(|it| it.key.as_str()).collect();
            ensure!(
                !needs_second,
                "nothing was changed, because commands or patterns differ ({}); review them, and repeat this command \
                 with --yes --accept-commands",
                keys.join(", ")
            );
            ensure!(
                args.yes,
                "nothing was changed; to apply the changes, repeat this command with --yes"
            );
            return Ok(Consent::Unattended);
        }

        confirm(&match args.undo {
            true => format!("Undo the last successful sync on {} with these changes?", self.node),
            false => format!("Apply these changes from {} to {}?", self.from, self.node),
        })?;
        if needs_second {
            confirm(
                "The changed commands and patterns decide what runs on this node, also as root. Accept them?",
            )?;
        }
        Ok(Consent::Prompt)
    }

    /// Prints the result, and returns the exit code.
    pub(super) fn finish(mut self, result: Result<(Outcome, String)>, as_json: bool) -> Exit {
        let exit = match &result {
            Ok((Outcome::Incomplete, _)) => Exit::Failed,
            Ok(_) => Exit::Done,
            Err(error) if error.is::<ConfigErrors>() => Exit::Usage,
            Err(error) if error.downcast_ref::<ClientError>().is_some_and(is_no_daemon) => {
                Exit::NoDaemon
            }
            Err(_) => Exit::Failed,
        };

        let (outcome, message) = result.unwrap_or_else(|error| (Outcome::Failed, describe(&error)));
        let lines = message.lines().map(|line| printable(line.trim_start_matches("error: ")));
        self.message = lines.collect::<Vec<_>>().join("\n");
        (self.ok, self.outcome) = (exit == Exit::Done, outcome);

        if self.ok {
            return if as_json { print::json(&self) } else { print::out(&self.message) };
        }

        print::err(format_args!("error: {}", self.message.replace('\n', "\n  ")));
        self.remaining.iter().for_each(|line| print::err(format_args!("  {line}")));
        if as_json {
            print::json(&self);
        }
        exit
    }
}

fn section(title: &str, lines: &[String]) -> String {
    if lines.is_empty() {
        return String::new();
    }

    let body: String = lines.iter().map(|line| format!("  {}\n", printable(line))).collect();
    format!("{STRONG}{title}{STRONG:#}\n{body}")
}

fn describe_change(CommandChange { key, old, new }: &CommandChange) -> String {
    let value = |value: &Option<Value>| value.as_ref().map(Value::to_string);
    match (value(old), value(new)) {
        (_, None) => format!("{key} is removed"),
        (None, Some(new)) => format!("{key} is added: {new}"),
        (Some(_), Some(new)) => format!("{key} becomes {new}"),
    }
}

fn confirm(question: &str) -> Result<()> {
    write!(io::stderr(), "{question} [y/N] ")?;
    let mut answer = String::new();
    io::stdin().read_line(&mut answer)?;

    let is_yes = matches!(answer.trim().to_lowercase().as_str(), "y" | "yes");
    ensure!(is_yes, "cancelled; nothing was changed");
    Ok(())
}

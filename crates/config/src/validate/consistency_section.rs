//! Validates `[consistency]`: glob patterns, regular expressions and commands.

use vipward_manifest::{Locator, RawScanSettings, Settings, Variables};

use super::super::problem::Diagnostics;
use super::super::raw::{RawConfig, RawRepair};
use super::super::scalars::Command;
use super::super::shell;
use super::super::typed::{Consistency, Repair};

/// Regular expressions that match every line.
const MATCH_ALL_PATTERNS: [&str; 8] = ["", ".*", "^.*", "^.*$", ".*$", "^", "$", ".?"];

pub(super) fn consistency(raw: &RawConfig, diagnostics: &mut Diagnostics) -> Option<Consistency> {
    let raw = raw.consistency.as_ref()?;
    let commands = raw.commands.iter().enumerate();
    let commands = commands
        .filter_map(|(index, command)| argv(&format!("commands[{index}]"), command, diagnostics))
        .collect();

    let mut one = |key: &str, command: &Option<Command>| {
        command.as_ref().and_then(|command| argv(key, command, diagnostics))
    };
    let (test, reload) = (one("pull_test", &raw.pull_test), one("pull_reload", &raw.pull_reload));
    let repair = match raw.repair {
        RawRepair::Off => Repair::Off,
        RawRepair::Pull => {
            pull_rules(raw.files.is_empty(), test.is_none(), reload.is_none(), diagnostics);
            Repair::Pull { test, reload }
        }
    };

    let applied = raw.applied.clone().unwrap_or_default();
    if raw.applied.is_some() && applied.pid_file.is_some() == applied.container_mount.is_some() {
        diagnostics.error(
            "consistency.applied",
            "requires either pid_file or container_mount; set exactly one",
        );
    }

    let wanted = RawScanSettings {
        files: raw.files.clone(),
        ignore: raw.ignore.clone(),
        digest_only: raw.digest_only.clone(),
        applied: Locator::new(applied.pid_file, applied.container_mount),
        // The variables' values do not affect whether the patterns are valid.
        variables: Variables { node: "node".to_owned(), links: Vec::new() },
    };

    for (index, ignored) in raw.ignore.iter().enumerate() {
        if MATCH_ALL_PATTERNS.contains(&ignored.as_str()) {
            let path = format!("consistency.ignore[{index}]");
            diagnostics.warn(
                &path,
                "matches every line, which hides all differences; match only the lines that may \
                 differ",
            );
        }
    }

    for mistake in Settings::parse(&wanted).err().unwrap_or_default() {
        let index = mistake.index.map(|index| format!("[{index}]")).unwrap_or_default();
        diagnostics.error(&format!("consistency.{}{index}", mistake.key), mistake.message);
    }

    Some(Consistency {
        files: raw.files.clone(),
        digest_only: raw.digest_only.clone(),
        ignore: raw.ignore.clone(),
        commands,
        packages: raw.packages.clone(),
        applied: wanted.applied,
        last_resort: raw.last_resort,
        repair,
    })
}

fn argv(key: &str, command: &Command, diagnostics: &mut Diagnostics) -> Option<Vec<String>> {
    let path = format!("consistency.{key}");
    if let Some(remark) = shell::remark(command) {
        diagnostics.warn(&path, remark);
    }
    command.argv().map_err(|fault| diagnostics.error(&path, fault)).ok()
}

fn pull_rules(no_files: bool, no_test: bool, no_reload: bool, diagnostics: &mut Diagnostics) {
    let path = "consistency.repair";
    if no_files {
        diagnostics
            .error(path, "\"pull\" has nothing to fetch; list the files in consistency.files");
        return;
    }

    if no_test {
        diagnostics.warn(
            path,
            "\"pull\" will apply files without testing them; set consistency.pull_test, such as \
             \"nginx -t\"",
        );
    }
    if no_reload {
        diagnostics.warn(
            path,
            "\"pull\" will not reload the load balancer; set consistency.pull_reload, such as \
             \"systemctl reload nginx\"",
        );
    }
}

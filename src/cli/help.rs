//! Groups the commands by task in `--help`, and adds examples to their help and man pages.

use std::fmt::Write as _;

use clap::{Command, CommandFactory as _};

use super::{Cli, wrap};

const TASKS: [(&str, &[&str]); 5] = [
    (
        "Daily operations",
        &[
            "status",
            "explain",
            "events",
            "switchover",
            "maintenance",
            "reload",
            "wait",
            "divert",
            "lvs",
        ],
    ),
    ("Recovery", &["diff", "sync", "admit", "bootstrap"]),
    ("Testing and tuning", &["check", "drill", "test-webhook", "tune", "signals"]),
    ("Installation", &["init", "import", "run", "keygen", "schema", "cleanup"]),
    ("Trying vipward", &["demo", "simulated-cloud"]),
];

/// Each example's purpose and arguments.
const EXAMPLES: &[(&str, &str)] = &[
    ("Show whether clients are served and a standby is ready", "status"),
    ("Report to Nagios or Icinga", "status --check"),
    ("Predict what each failure would cause", "explain"),
    ("Show the timeline of the last failover", "explain --last"),
    ("Show the last hour on all nodes", "events --all --since 1h"),
    ("Move the only group to the best standby", "switchover"),
    ("Move one group to a specific node", "switchover --group web --to lb-b"),
    ("Take this node out of service", "maintenance on"),
    ("Before a reboot, also let its connections drain", "maintenance on --wait"),
    ("Return a different node to service", "maintenance off --node lb-b"),
    ("Show what an edit would change", "reload --dry-run"),
    ("After a restart, wait until the next node can follow", "wait --timeout 2m"),
    ("Obtain a certificate on this node", "divert -- certbot --nginx -d shop.example.com"),
    ("Stop sending new connections to a real server", "lvs drain 10.0.2.11:80"),
    ("Show how the other load balancer differs", "diff"),
    ("Repair this node after it has missed a rollout", "sync"),
    ("Show what would be copied from a specific node", "sync --from lb-a --dry-run"),
    ("Restore the files that the last sync replaced", "sync --undo"),
    ("Let a quarantined node take over with its current files", "admit --node lb-b"),
    ("Validate a file before installing it", "check --config new.toml"),
    ("Test whether this node could take over", "check --cloud"),
    ("Run only the safety checks of a crash drill", "drill crash --dry-run"),
    ("Create a cluster in a dialogue", "init --start"),
    (
        "Create a cluster on EC2",
        "init --nodes 10.0.1.10,10.0.1.11 --witness 10.0.1.12 --vip secondary-ip=10.0.1.50 --region eu-west-1 \
         --start",
    ),
    ("Join each other node", "init --join --start"),
    ("Convert a keepalived configuration", "import /etc/keepalived/keepalived.conf"),
];

/// The examples of one command.
pub(super) fn examples(name: &str) -> impl Iterator<Item = &'static (&'static str, &'static str)> {
    EXAMPLES.iter().filter(move |(_, arguments)| arguments.split(' ').next() == Some(name))
}

/// The program's command line, with its help.
pub(super) fn command() -> Command {
    // A width of zero leaves the lines whole.
    let width = wrap::terminal_size(std::io::stdout()).map_or(0, |(width, _)| width);
    let mut program = Cli::command().term_width(width);
    let styles = program.get_styles().clone();
    let (header, literal) = (styles.get_header(), styles.get_literal());

    let mut list = String::new();
    for (task, names) in TASKS {
        let _ = writeln!(list, "{header}{task}:{header:#}");
        for name in names {
            let about = program.find_subcommand(name).and_then(Command::get_about);
            let _ = writeln!(
                list,
                "  {literal}{name:<17}{literal:#}{}",
                about.cloned().unwrap_or_default()
            );

            let shown = examples(name)
                .map(|(why, arguments)| format!("  # {why}\n  sudo vipward {arguments}"));
            let shown = shown.collect::<Vec<_>>().join("\n\n");
            program = program.mut_subcommand(name, |command| match shown.is_empty() {
                true => command,
                false => command.after_help(format!("{header}Examples:{header:#}\n{shown}")),
            });
        }
        list.push('\n');
    }

    let _ = writeln!(list, "{header}Help:{header:#}");
    let _ = writeln!(
        list,
        "  {literal}{:<17}{literal:#}Show a command's options and examples\n",
        "help"
    );

    program.help_template(format!(
        "{{about-with-newline}}\n{{usage-heading}} {{usage}}\n\n{list}{header}Options:{header:#}\n{{options}}"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_command_has_one_task_and_is_in_the_manual() {
        let manual = include_str!("../../docs/reference/interfaces.md");
        for command in Cli::command().get_subcommands().filter(|it| !it.is_hide_set()) {
            let name = command.get_name();
            assert_eq!(
                TASKS.iter().filter(|(_, names)| names.contains(&name)).count(),
                1,
                "{name}"
            );
            assert!(manual.contains(&format!("| [`{name}`](")), "{name}");
        }
    }

    #[test]
    fn every_example_is_valid() {
        for (_, arguments) in EXAMPLES {
            let parsed =
                command().try_get_matches_from(["vipward"].into_iter().chain(arguments.split(' ')));
            assert!(parsed.is_ok(), "{arguments}: {parsed:?}");
        }
    }
}

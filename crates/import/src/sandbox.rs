//! Finds what a kept command cannot do as vipward's user, in the sandbox of its systemd unit.

use crate::note::{ConfLocation, Note, shown};
use crate::scripts::{Inspection, tokens, unwrapped};
use crate::shell::{Statement, file_name, statements};

const HELP: &str = "docs/hooks.md";
/// Programs that start a service.
pub(crate) const SERVICES: [&str; 5] = ["nginx", "openresty", "haproxy", "httpd", "apachectl"];
/// Programs that require root, a capability or a setuid bit.
const PRIVILEGED: &str = "arping conntrackd docker drbdadm ifdown ifup ip6tables ipset iptables \
    ipvsadm kill killall lsof mount nft pkill reboot shutdown su supervisorctl umount";
const HIDDEN: [&str; 3] = ["/root/", "/home/", "/tmp/"];

/// A gap if the command requires root, and warnings about what else may fail.
pub(crate) fn obstacles(inspection: &Inspection, at: &ConfLocation) -> Vec<Note> {
    let first = |find: fn(&Statement) -> Option<String>| {
        inspection.parts.iter().find_map(|part| {
            part.statements.iter().find_map(|it| Some((part.place(it.line), shown(&find(it)?))))
        })
    };

    let mut notes = Vec::new();
    if let Some((place, program)) = first(privileged_program) {
        let why = format!(
            "{place} needs root for {program}, but vipward runs commands as its own user. Replace \
             the command, or grant the permission ({HELP})"
        );
        notes.push(Note::gap(at, why));
    }

    if let Some((place, program)) = first(mail_program) {
        let why = format!(
            "{place} sends mail with {program}, which usually fails in vipward's sandbox. Use the \
             hook in docs/notifications.md#mail"
        );
        notes.push(Note::warning(at, why));
    }

    if let Some((place, file)) = first(|statement| statement.writes.clone()) {
        let why = format!(
            "{place} writes to {file}, but vipward's sandbox is read-only. Write to \
             /var/lib/vipward instead, or add ReadWritePaths ({HELP})"
        );
        notes.push(Note::warning(at, why));
    }

    for directory in HIDDEN {
        if let Some(place) = inspection.find(|it| tokens(it).any(|it| it.starts_with(directory))) {
            let why = format!(
                "{place} uses {directory}, which vipward's sandbox hides. Move the files to a \
                 different directory"
            );
            notes.push(Note::warning(at, why));
        }
    }

    // No list of obstacles is complete.
    if notes.is_empty()
        && let Some(path) = inspection.parts.iter().find_map(|part| part.path.as_ref())
    {
        let why = format!(
            "{} is kept, but runs as vipward's user in a sandbox. Test it there ({HELP})",
            shown(path)
        );
        notes.push(Note::warning(at, why));
    }

    notes
}

/// Local mail delivery requires a setuid or setgid program.
fn mail_program(statement: &Statement) -> Option<String> {
    let words = statement.words();
    let programs = words.split(|word| *word == "|").filter_map(|it| unwrapped(it).first().copied());
    programs.map(file_name).find(|it| ["mail", "mailx", "sendmail"].contains(it)).map(str::to_owned)
}

/// The first program in a statement's pipeline or substitutions that fails without root.
fn privileged_program(statement: &Statement) -> Option<String> {
    let inner = statement.words.iter().filter_map(|word| word.split_once("$(")?.1.rsplit_once(')'));
    let inner: Vec<Statement> = inner.flat_map(|(text, _)| statements(text)).collect();
    [statement].into_iter().chain(&inner).find_map(|statement| {
        statement.words().split(|word| *word == "|").find_map(privileged).map(str::to_owned)
    })
}

/// The program of a command, if it fails without root.
pub(crate) fn privileged<'a>(command: &[&'a str]) -> Option<&'a str> {
    let words = unwrapped(command);
    if command.iter().take(command.len() - words.len()).any(|word| file_name(word) == "sudo") {
        return Some("sudo");
    }

    let program = *words.first()?;
    let name = file_name(program);
    let has = |verbs: &[&str]| words.iter().any(|word| verbs.contains(word));
    let is_privileged = match name {
        "ip" | "route" | "ifconfig" => {
            has(&["add", "del", "delete", "replace", "set", "flush", "up", "down"])
        }
        "sysctl" => words.iter().any(|word| word.contains('=')),
        // -p shows the processes of other users only to root.
        "netstat" | "ss" => words.iter().any(|it| it.starts_with('-') && it.contains('p')),
        _ if name == "systemctl" || name == "service" || program.contains("/init.d/") => {
            has(&["start", "stop", "restart", "reload"])
        }
        _ => SERVICES.contains(&name) || PRIVILEGED.split_whitespace().any(|it| it == name),
    };
    is_privileged.then_some(name)
}

//! Translates notify commands into `[hooks]`.

use vipward_sys::quoting::shell_line;

use crate::command::{Notify, NotifyEvent};
use crate::merge::{MergedGroup, Owner};
use crate::node::Node;
use crate::note::Note;
use crate::plan::{Annotated, Gaps, Group, Hooks};

/// The maximum number of commands in a hook.
const MAX_COMMANDS: usize = 16;
/// Each hook with its event, and the state that keepalived passes to `notify`.
const HOOKS: [(&str, NotifyEvent, &str); 4] = [
    ("on_master", NotifyEvent::Master, "MASTER"),
    ("on_backup", NotifyEvent::Backup, "BACKUP"),
    ("on_fault", NotifyEvent::Fault, "FAULT"),
    ("on_stop", NotifyEvent::Stop, "STOP"),
];

/// The name of a group, and of a node that has this group.
type Scope<'a> = (&'a str, &'a str);

/// A command with the groups and nodes that run it.
struct Command<'a> {
    words: Vec<String>,
    notify: &'a Notify,
    scopes: Vec<Scope<'a>>,
}

/// The hooks for all commands that `addresses` does not replace.
pub(crate) fn hooks(
    units: &[MergedGroup<'_>],
    nodes: &[Node],
    groups: &[Group],
    notes: &mut Vec<Note>,
    gaps: &mut Gaps,
) -> Hooks {
    let mut everywhere: Vec<Scope<'_>> = Vec::new();
    let mut kept: Vec<(Scope<'_>, &Notify, Owner<'_>)> = Vec::new();
    for (unit, group) in units.iter().zip(groups) {
        for (part, node) in unit.parts.iter().zip(nodes) {
            let Some(part) = part else { continue };
            let scope = (group.name.value.as_str(), node.name.as_str());
            everywhere.push(scope);
            let own = part.notify().filter(|(notify, _)| notify.moves.is_none());
            kept.extend(own.map(|(notify, owner)| (scope, notify, owner)));
        }
    }

    // keepalived starts `notify` after the specific command.
    kept.sort_by_key(|(_, notify, _)| notify.event == NotifyEvent::Any);

    let mut hooks = Hooks::default();
    for (key, event, state) in HOOKS {
        let mut commands: Vec<Command<'_>> = Vec::new();
        for &(scope, notify, owner) in &kept {
            if notify.event != event && notify.event != NotifyEvent::Any {
                continue;
            }
            let words = words(notify, owner, state);
            match commands.iter_mut().find(|it| it.words == words && !it.scopes.contains(&scope)) {
                Some(same) => same.scopes.push(scope),
                None => commands.push(Command { words, notify, scopes: vec![scope] }),
            }
        }

        for command in commands.iter().skip(MAX_COMMANDS) {
            let why = format!(
                "this command is omitted from {key}: vipward runs at most {MAX_COMMANDS} commands \
                 per hook; combine several into one script"
            );
            notes.push(Note::new(gaps.next(), Some(&command.notify.at), why));
        }

        if !commands.is_empty() {
            let list = commands.iter().take(MAX_COMMANDS).map(|it| scoped(it, &everywhere));
            hooks.lists.push((key, list.collect()));
        }
    }

    hooks.notes.push(Note::aside(
        "keepalived ran these commands as root or script_user. vipward runs them as its own user, \
         without sudo.",
    ));
    hooks
}

/// A command with the arguments that `notify` appends.
fn words(notify: &Notify, owner: Owner<'_>, state: &str) -> Vec<String> {
    let mut words = notify.command.argv();
    if notify.event == NotifyEvent::Any {
        if words != notify.command.words {
            // `sh -c` takes its first argument for `$0`.
            words.push("sh".to_owned());
        }
        words.extend([owner.kind, owner.name, state].map(str::to_owned));
        words.push(owner.priority.to_string());
    }
    words
}

/// Hooks run for all groups on all nodes, so any other command is wrapped in a test.
fn scoped(command: &Command<'_>, everywhere: &[Scope<'_>]) -> Annotated<Vec<String>> {
    let patterns: Vec<String> =
        command.scopes.iter().map(|(group, node)| format!("{group}/{node}")).collect();
    let words = if command.scopes.len() == everywhere.len() {
        command.words.clone()
    } else {
        let line = format!(
            "case $VIPWARD_GROUP/$VIPWARD_NODE in {}) exec {};; esac",
            patterns.join("|"),
            shell_line(&command.words)
        );
        vec!["/bin/sh".to_owned(), "-c".to_owned(), line]
    };

    let annotated = Annotated::new(words).at(Some(&command.notify.at));
    if command.notify.event == NotifyEvent::Any {
        annotated.aside("with the arguments that \"notify\" appends; the priority is fixed")
    } else {
        annotated
    }
}

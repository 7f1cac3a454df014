//! Parts of messages about a load balancer.

use std::fmt::Display;

use vipward_discovery::Balancer;

pub(super) const MAX_NAMED_FILES: usize = 4;

/// Names the first few paths for a message, and counts the others. Returns `None` without any path.
pub(crate) fn file_list(mut paths: impl Iterator<Item = impl Display>) -> Option<String> {
    let named: Vec<String> =
        paths.by_ref().take(MAX_NAMED_FILES).map(|it| it.to_string()).collect();

    match paths.count() {
        0 => (!named.is_empty()).then(|| named.join(", ")),
        more => Some(format!("{} and {more} more", named.join(", "))),
    }
}

/// A number of connections, with the noun in the matching form.
pub(crate) fn connection_count(count: impl Into<u64>) -> String {
    match count.into() {
        1 => "1 connection".to_owned(),
        count => format!("{count} connections"),
    }
}

/// Names the place where a load balancer reports why it has rejected a reload.
pub(crate) fn error_log(balancer: Option<&Balancer>) -> String {
    let file = balancer.and_then(|it| it.error_log.as_ref()).map(|path| path.display().to_string());
    let journal = || Some(format!("`sudo journalctl -u {}`", balancer?.unit()?));

    let engine = balancer.and_then(|balancer| balancer.container.as_ref()?.engine.as_ref());
    let container = engine.map(|engine| format!("`sudo {} logs {}`", engine.program, engine.id));

    file.or(container)
        .or_else(journal)
        .unwrap_or_else(|| "the load balancer's error log".to_owned())
}

//! Names the private files whose contents `diff` and repairs transmit to the peers.

use vipward_manifest::{FileFacts, Locator, Manifest, literal_pattern, printable, toml_string};

use super::file_list;
use super::text::MAX_NAMED_FILES;

/// The warning for a scan with the service's access. `applied` is the value of `consistency.applied`.
pub(crate) fn transmitted_files_warning(
    manifest: &Manifest,
    applied: Option<&Locator>,
) -> Option<String> {
    // The directories above a container's mount are often private whatever they contain.
    let is_private = match applied.and_then(Locator::mount) {
        Some(_) => FileFacts::is_private_below_root,
        None => FileFacts::is_private,
    };

    let transmitted = manifest
        .entries
        .iter()
        .filter(|(_, entry)| !entry.digest_only && entry.file.as_ref().is_some_and(is_private));
    let paths: Vec<&str> = transmitted.filter_map(|(name, _)| name.path()).collect();

    let named = paths.iter().take(MAX_NAMED_FILES);
    let patterns: Vec<_> = named.map(|path| toml_string(&literal_pattern(path.as_ref()))).collect();
    let others = if paths.len() > patterns.len() { " and patterns for the others" } else { "" };

    Some(printable(&format!(
        "private files are transmitted between the nodes by `diff` and repairs: {}; to transmit only their hashes, which \
         `sync` cannot copy, add {}{others} to `consistency.digest_only` on every node",
        file_list(paths.iter())?,
        patterns.join(", ")
    )))
}

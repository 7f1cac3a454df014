//! Validates `[site]`.

use crate::problem::Diagnostics;
use crate::raw::RawSite;
use crate::supplied::IGNORE_ENTRY;

/// Returns the entries of `ignore`, in the spelling with which the daemon compares them.
pub(super) fn ignored_facts(raw: &RawSite, diagnostics: &mut Diagnostics) -> Vec<String> {
    let mut ignored = Vec::new();
    for (index, entry) in raw.ignore.iter().enumerate() {
        let fact = match entry.split_once(':').map(|(kind, value)| (kind, value.trim())) {
            None if entry == IGNORE_ENTRY => Some(entry.clone()),
            Some((_, "")) | None => None,
            Some(("pool", name)) => Some(format!("pool:{name}")),
            Some(("port", port)) => port.parse::<u16>().ok().map(|port| format!("port:{port}")),
            Some(("name", name)) => Some(format!("name:{}", name.to_ascii_lowercase())),
            Some(_) => None,
        };

        match fact {
            Some(fact) => ignored.push(fact),
            None => diagnostics.error(
                &format!("site.ignore[{index}]"),
                "must name a pool, a port or a server name, as in \"pool:canary\", \"port:8443\" or \"name:admin.example.com\", or be \
                 \"supplied-checks\"",
            ),
        }
    }
    ignored
}

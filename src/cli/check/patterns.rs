//! The part of `vipward check --cloud` that names the patterns of `[consistency]` that compare too much or too little.

use vipward_config::Consistency;
use vipward_discovery::{Files, exclusions};
use vipward_sys::quoting::toml_string;
use vipward_sys::terminal::printable;

/// One warning for each recommended change. Blocks.
pub(super) fn warnings(settings: &Consistency, files: &Files) -> Vec<String> {
    let found = files.non_configuration(&settings.patterns());
    let mut warnings = Vec::new();

    for (paths, kind, occasion) in [
        (found.certificates, "server certificates or keys", "renews them"),
        (found.binaries, "program binaries", "is patched"),
    ] {
        let patterns: Vec<_> =
            exclusions(&paths).iter().map(|pattern| toml_string(pattern)).collect();
        if !patterns.is_empty() {
            warnings.push(format!(
                "`consistency.files` matches {kind}, so a node differs when it {occasion}; on every node, use the \
                 exclusions of docs/consistency.md, or add {}",
                patterns.join(", ")
            ));
        }
    }

    let drops_address_line = |rule: &&String| rule.contains("{{link:") && !rule.contains("{{only:");
    for rule in settings.ignore.iter().filter(drops_address_line) {
        warnings.push(format!(
            "{} in `consistency.ignore` hides whole lines, including a changed port or option; once every node has \
             this version of vipward, replace it with {}",
            toml_string(rule),
            toml_string(&rule.replace("{{link:", "{{only:link:").replace("{{node}}", "{{only:node}}"))
        ));
    }

    warnings.iter().map(|warning| printable(warning)).collect()
}

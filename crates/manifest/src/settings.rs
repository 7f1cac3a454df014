//! Parses and validates the scan settings.

use crate::normalise::{Rules, Variables};
use crate::patterns::Patterns;
use crate::{Hash, Locator};

/// The scan settings as configured, before validation.
#[derive(Clone, Debug)]
pub struct RawScanSettings {
    /// Glob patterns of the files to scan. A pattern that starts with `!` excludes its matches.
    pub files: Vec<String>,
    /// Regular expressions of the lines to ignore when hashing.
    pub ignore: Vec<String>,
    /// Glob patterns of the files whose content is never transmitted.
    pub digest_only: Vec<String>,
    /// How to find the load balancer. With `None`, the files on disk are assumed to be loaded.
    pub applied: Option<Locator>,
    /// This node's name and link addresses.
    pub variables: Variables,
}

/// Validated and compiled scan settings.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The files to scan.
    pub files: Patterns,
    /// The rules that select the lines to ignore.
    pub rules: Rules,
    /// Identifies `rules`. File hashes are comparable only under the same rules.
    pub rules_id: Hash,
    /// The files whose content is never transmitted.
    pub digest_only: Patterns,
    /// How to find the load balancer.
    pub applied: Option<Locator>,
    /// This node's name. It is hashed into unreadable entries, so that they never match another node's.
    pub node: String,
}

/// An invalid scan setting.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct ScanSettingsError {
    /// The configuration key: `files`, `ignore`, `digest_only` or a key of `applied`.
    pub key: &'static str,
    /// The index of the invalid element, if the value is a list.
    pub index: Option<usize>,
    /// The problem and its remedy.
    pub message: String,
}

impl Settings {
    /// Validates and compiles the settings. It does not access the file system, so it works on any machine.
    ///
    /// # Errors
    ///
    /// All invalid settings.
    pub fn parse(wanted: &RawScanSettings) -> Result<Self, Vec<ScanSettingsError>> {
        let mut mistakes = Vec::new();
        let files = checked("files", Patterns::parse(&wanted.files), &mut mistakes);
        let rules = Rules::parse(&wanted.ignore, &wanted.variables);
        let rules = checked("ignore", rules, &mut mistakes);
        let filter = Patterns::parse_filter(&wanted.digest_only);
        let digest_only = checked("digest_only", filter, &mut mistakes);
        if let Some(locator) =
            wanted.applied.as_ref().filter(|locator| !locator.path().is_absolute())
        {
            let key = if locator.mount().is_some() {
                "applied.container_mount"
            } else {
                "applied.pid_file"
            };
            let message = format!("`{}` is not an absolute path", locator.path().display());
            mistakes.push(ScanSettingsError { key, index: None, message });
        }

        if !mistakes.is_empty() {
            return Err(mistakes);
        }

        let Variables { node, links } = &wanted.variables;
        let links: Vec<String> = links.iter().map(ToString::to_string).collect();
        let inputs = wanted.ignore.iter().chain([node]).chain(&links);
        let rules_id = Hash::of_parts(inputs.map(String::as_bytes));

        Ok(Self {
            files: files.with_links(Locator::links(wanted.applied.as_ref())),
            rules,
            rules_id,
            digest_only,
            applied: wanted.applied.clone(),
            node: wanted.variables.node.clone(),
        })
    }
}

/// Returns the parsed value, or records the errors and returns the default.
fn checked<T: Default>(
    key: &'static str,
    parsed: Result<T, Vec<(usize, String)>>,
    mistakes: &mut Vec<ScanSettingsError>,
) -> T {
    parsed.unwrap_or_else(|found| {
        let mistake = |(index, message)| ScanSettingsError { key, index: Some(index), message };
        mistakes.extend(found.into_iter().map(mistake));
        T::default()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_errors_of_all_keys_are_reported_together() {
        let wanted = RawScanSettings {
            files: vec!["/etc/nginx/**/*".to_owned(), "nginx.conf".to_owned()],
            ignore: vec!["(".to_owned()],
            digest_only: vec!["*.pem".to_owned()],
            applied: Some(Locator::PidFile("nginx.pid".into())),
            variables: Variables { node: "lb-a".to_owned(), links: Vec::new() },
        };
        let mistakes = Settings::parse(&wanted).unwrap_err();
        let told: Vec<_> = mistakes.iter().map(|mistake| (mistake.key, mistake.index)).collect();
        let expected = [
            ("files", Some(1)),
            ("ignore", Some(0)),
            ("digest_only", Some(0)),
            ("applied.pid_file", None),
        ];
        assert_eq!(told, expected);
    }
}

//! Lists the keys in which two configurations differ. Values are never included, because commands, headers and URLs
//! may contain secrets.

use std::collections::BTreeSet;

use serde_json::{Map, Value};

use super::problem::join;
use super::typed::Config;

/// How a key differs from an earlier configuration.
#[derive(Clone, Copy, Debug, Eq, PartialEq, strum::IntoStaticStr)]
#[strum(serialize_all = "kebab-case")]
pub enum KeyChange {
    /// Only the new configuration has the key.
    Added,
    /// Only the earlier configuration has the key.
    Removed,
    /// The key has a different value.
    Changed,
}

impl KeyChange {
    /// The name used in JSON and in messages.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        self.into()
    }
}

impl Config {
    /// Returns the keys whose effective values differ from `before`, such as `groups[web].priority.lb-a`.
    #[must_use]
    pub fn changes_since(&self, before: &Self) -> Vec<(String, KeyChange)> {
        let mut changes = Vec::new();
        compare("", &before.effective, &self.effective, &mut changes);
        changes
    }
}

/// Appends the differences at and below `path`. Null stands for an absent key.
fn compare(path: &str, old: &Value, new: &Value, changes: &mut Vec<(String, KeyChange)>) {
    if old == new {
        return;
    }

    if let (Some(old), Some(new)) = (old.as_object(), new.as_object()) {
        compare_tables(old, new, &|key| join(path, key), changes);
    } else if let (Some(old_entries), Some(new_entries)) = (by_name(old), by_name(new)) {
        if order(old, &new_entries) != order(new, &old_entries) {
            changes.push((path.to_owned(), KeyChange::Changed));
        }
        compare_tables(&old_entries, &new_entries, &|name| format!("{path}[{name}]"), changes);
    } else {
        let change = match (old.is_null(), new.is_null()) {
            (true, _) => KeyChange::Added,
            (false, true) => KeyChange::Removed,
            (false, false) => KeyChange::Changed,
        };
        changes.push((path.to_owned(), change));
    }
}

fn compare_tables(
    old: &Map<String, Value>,
    new: &Map<String, Value>,
    path_of: &dyn Fn(&str) -> String,
    changes: &mut Vec<(String, KeyChange)>,
) {
    let absent = Value::Null;
    for key in old.keys().chain(new.keys()).collect::<BTreeSet<_>>() {
        let (old, new) = (old.get(key).unwrap_or(&absent), new.get(key).unwrap_or(&absent));
        compare(&path_of(key), old, new, changes);
    }
}

fn name(entry: &Value) -> Option<&str> {
    entry.get("name")?.as_str()
}

/// Indexes a list of tables by name. Returns `None` unless every entry has a unique name.
fn by_name(list: &Value) -> Option<Map<String, Value>> {
    let list = list.as_array()?;
    let mut entries = Map::new();
    for entry in list {
        entries.insert(name(entry)?.to_owned(), entry.clone());
    }
    (entries.len() == list.len()).then_some(entries)
}

/// Returns the names in `list` that `other` also has, in the order of `list`.
fn order<'a>(list: &'a Value, other: &Map<String, Value>) -> Vec<&'a str> {
    let names = list.as_array().into_iter().flatten().filter_map(name);
    names.filter(|name| other.contains_key(*name)).collect()
}

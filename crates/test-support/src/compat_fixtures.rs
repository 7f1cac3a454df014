//! Helpers for testing the stable interfaces: the generated tables in the manual, and the files in
//! `tests/compat` that an earlier version wrote.

use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use schemars::JsonSchema;
use schemars::generate::SchemaSettings;
use serde_json::Value;

/// The releases that have a directory in `tests/compat`, oldest first.
pub const RELEASES: [&str; 8] =
    ["b801aa4", "83b0ec1", "dbf1fc0", "41a9ede", "797e796", "f5ffcf2", "052b93f", PREVIOUS_RELEASE];

/// The release whose interfaces must keep working.
const PREVIOUS_RELEASE: &str = "e71af961";

/// The path of a file or directory in `tests/compat`.
pub fn compat_path(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/compat").join(name)
}

/// The entries of a directory in `tests/compat`, which must not be empty.
pub fn compat_entries(directory: &str) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(compat_path(directory)).unwrap();
    let paths: Vec<PathBuf> = entries.map(|entry| entry.unwrap().path()).collect();
    assert!(!paths.is_empty(), "{directory} is empty");
    paths
}

/// Parses a JSON fixture.
pub fn compat_json(path: &Path) -> Value {
    let bytes = std::fs::read(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    serde_json::from_slice(&bytes).unwrap()
}

/// Asserts that `rewritten` has every value of the JSON fixture at `path`.
#[track_caller]
pub fn assert_preserved(path: &Path, rewritten: &Value) {
    assert_eq!(first_incompatibility(&compat_json(path), rewritten), None, "{}", path.display());
}

/// Describes the first value of `old` that is missing or different in `new`. Objects in `new` may have additional keys.
pub fn first_incompatibility(old: &Value, new: &Value) -> Option<String> {
    match (old, new) {
        (Value::Object(old), Value::Object(new)) => old.iter().find_map(|(key, value)| {
            let Some(now) = new.get(key) else { return Some(format!(".{key} is gone")) };
            first_incompatibility(value, now).map(|what| format!(".{key}{what}"))
        }),
        (Value::Array(old), Value::Array(new)) if old.len() == new.len() => {
            (0..).zip(old.iter().zip(new)).find_map(|(index, (old, new))| {
                Some(format!("[{index}]{}", first_incompatibility(old, new)?))
            })
        }
        _ => (old != new).then(|| format!(" was {old} and is {new}")),
    }
}

/// Reads stored data of the first release.
pub fn read_compat_fixture(name: &str) -> String {
    read(&compat_path("b801aa4").join(name))
}

/// Reads a recorded interface of the previous release.
pub fn read_interface_fixture(name: &str) -> String {
    read(&compat_path(PREVIOUS_RELEASE).join(name))
}

/// A fixture is read at run time, so editing it shows whether a test can fail.
fn read(path: &Path) -> String {
    std::fs::read_to_string(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// Asserts that the generated table `name` in the manual equals `table`. If `VIPWARD_RENEW` is set, updates
/// the file instead.
pub fn assert_documented_table(name: &str, table: &str) {
    static PAGE: Mutex<()> = Mutex::new(());
    let _alone = PAGE.lock().unwrap_or_else(PoisonError::into_inner);
    let file =
        if name == "metrics" { "docs/reference/interfaces.md" } else { "docs/reference/json.md" };
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(file);
    let page = std::fs::read_to_string(&path).unwrap();

    let renew = "VIPWARD_RENEW=1 cargo test --lib interfaces";
    let begin = format!("<!-- {name}: made from the program by `{renew}` -->\n");
    let end = format!("<!-- end of {name} -->\n");
    let (before, rest) = page.split_once(&begin).unwrap_or_else(|| panic!("no line {begin}"));
    let (found, after) = rest.split_once(&end).unwrap_or_else(|| panic!("no line {end}"));

    if found == table {
        return;
    }
    if std::env::var_os("VIPWARD_RENEW").is_some() {
        std::fs::write(&path, [before, &begin, table, &end, after].concat()).unwrap();
        return;
    }

    let line = table.lines().find(|line| !found.lines().any(|known| known == *line));
    panic!(
        "{file} has an outdated {name} table; run `{renew}`. {}",
        line.map_or_else(|| "It has extra lines.".to_owned(), |line| format!("Missing: {line}"))
    );
}

/// A Markdown table of the required keys in `T`'s JSON form, with their types and descriptions.
pub fn json_key_table<T: JsonSchema>() -> String {
    let settings = SchemaSettings::draft2020_12().for_serialize();
    let settings = settings.with(|settings| settings.inline_subschemas = true);
    let schema = settings.into_generator().into_root_schema_for::<T>().to_value();
    let mut table = "| Key | Type | Description |\n| --- | --- | --- |\n".to_owned();
    add_keys("", &schema, &mut Vec::new(), &mut table);
    table
}

/// Adds a row for each key of an object and its nested objects, in document order. `listed` has the path and properties
/// of the objects so far, so that a repeated object refers to its first occurrence.
fn add_keys(path: &str, object: &Value, listed: &mut Vec<(String, Value)>, table: &mut String) {
    for key in object["required"].as_array().into_iter().flatten().filter_map(Value::as_str) {
        let property = &object["properties"][key];
        let text = property["description"].as_str().unwrap_or_default().replace('\n', " ");
        assert!(!text.is_empty(), "{path}{key} has no description");

        // A nullable value has either a list of two types, or an `anyOf` with two schemas.
        let choices = property["anyOf"].as_array();
        let value = choices.map_or(property, |choices| &choices[0]);
        let (word, nullable) = match value["type"].as_array() {
            Some(words) => (&words[0], true),
            None => (&value["type"], choices.is_some()),
        };
        let word = match word.as_str().unwrap() {
            "array" if value["items"]["type"] == "object" => "list of objects",
            "array" if value["items"]["type"] == "integer" => "list of integers",
            "array" => "list of strings",
            word => word,
        };
        let null = if nullable { " or null" } else { "" };
        *table += &format!("| `{path}{key}` | {word}{null} | {text}");

        let properties = &value["properties"];
        if let Some((first, _)) = listed.iter().find(|(_, known)| known == properties) {
            *table += &format!(" It has the same keys as `{first}`. |\n");
            continue;
        }
        *table += " |\n";

        if properties.is_object() {
            listed.push((format!("{path}{key}"), properties.clone()));
        }
        add_keys(&format!("{path}{key}."), value, listed, table);
        add_keys(&format!("{path}{key}[]."), &value["items"], listed, table);
    }
}

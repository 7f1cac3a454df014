//! Backward compatibility: every key of an earlier version still exists and accepts the same values.

use std::collections::BTreeSet;

use serde_json::Value;
use vipward_test_support::compat_fixtures::{
    first_incompatibility, read_compat_fixture, read_interface_fixture,
};

use super::*;

/// Together, these files use every key.
fn files() -> impl Iterator<Item = String> {
    let first = ["config/witness.toml", "config/s3.toml", "config/dynamodb.toml"];
    let previous = ["config/keys-proxy.toml", "config/keys-lvs.toml"];
    first.map(read_compat_fixture).into_iter().chain(previous.map(read_interface_fixture))
}

fn schema_of_then() -> Value {
    serde_json::from_str(&read_interface_fixture("schema.json")).unwrap()
}

#[test]
fn no_key_of_an_earlier_version_is_removed_or_restricted() {
    let mut faults = Vec::new();
    narrower("", &schema_of_then(), &schema(), &mut faults);
    assert_eq!(faults, Vec::<String>::new());
}

/// Finds values that the old schema accepts and the new one rejects.
fn narrower(path: &str, old: &Value, new: &Value, faults: &mut Vec<String>) {
    // A key that has gained further types is compared by the type that it had.
    let mut alternatives = new["anyOf"].as_array().into_iter().flatten();
    if let Some(same_type) = alternatives.find(|it| old.get("type") == Some(&it["type"])) {
        return narrower(path, old, same_type, faults);
    }

    for (word, before) in old.as_object().into_iter().flatten() {
        // Removing a constraint only accepts more values.
        let Some(after) = new.get(word) else {
            if word == "properties" || word == "default" {
                faults.push(format!("{path}: {word} is gone"));
            }
            continue;
        };

        match word.as_str() {
            "$schema" | "title" | "description" | "required" => {}
            "properties" => {
                for (key, before) in before.as_object().into_iter().flatten() {
                    match after.get(key) {
                        Some(after) => narrower(&format!("{path}.{key}"), before, after, faults),
                        None => faults.push(format!("{path}.{key} is gone")),
                    }
                }
            }
            "items" | "additionalProperties" if *after != Value::Bool(false) || after == before => {
                narrower(path, before, after, faults);
            }
            "oneOf" | "anyOf" => {
                for before in before.as_array().into_iter().flatten() {
                    let mut choices = after.as_array().into_iter().flatten();
                    match choices.find(|after| choice(after) == choice(before)) {
                        Some(after) => narrower(path, before, after, faults),
                        None => faults.push(format!("{path}: {} is gone", choice(before))),
                    }
                }
            }
            "default" => faults.extend(
                first_incompatibility(before, after).map(|it| format!("{path}: default{it}")),
            ),
            "minimum" | "minLength" | "minItems" | "x-minimum" if size(after) <= size(before) => {}
            "maximum" | "maxLength" | "maxItems" | "x-maximum" if size(after) >= size(before) => {}
            // An interval is a duration, or "auto".
            "x-kind" | "pattern" if old["x-kind"] == "duration" && new["x-kind"] == "interval" => {}
            _ if after == before => {}
            _ => faults.push(format!("{path}: {word} was {before} and is {after}")),
        }
    }

    // Look for constraints that the old schema did not have.
    for (word, after) in new.as_object().into_iter().flatten() {
        let known = old.get(word);
        if word == "required" {
            let before = known.and_then(Value::as_array);
            let mut demanded = after.as_array().into_iter().flatten();
            let new = demanded.find(|key| before.is_none_or(|before| !before.contains(key)));
            faults.extend(new.map(|key| format!("{path}: {key} is demanded")));
        } else if known.is_none()
            && !["description", "default", "properties", "x-change"].contains(&word.as_str())
        {
            faults.push(format!("{path}: {word} is {after}"));
        }
    }
}

/// The value that distinguishes a variant from the others.
fn choice(schema: &Value) -> &Value {
    let kind = &schema["properties"]["kind"]["const"];
    [&schema["const"], kind].into_iter().find(|it| !it.is_null()).unwrap_or(&schema["type"])
}

fn size(bound: &Value) -> u128 {
    let Some(text) = bound.as_str() else { return bound.as_u64().unwrap().into() };
    let bytes = text.parse::<scalars::Size>().map(|size| size.0.into());
    bytes.unwrap_or_else(|_| vipward_sys::duration::parse(text).unwrap().as_nanos())
}

#[test]
fn files_with_every_key_of_an_earlier_version_are_valid() {
    let mut used = BTreeSet::new();
    for text in files() {
        let warnings = good(&text).warnings;
        assert!(warnings.is_empty(), "{warnings:?}");
        keys_of_file("", &toml::from_str(&text).unwrap(), &mut used);
    }
    let mut known = BTreeSet::new();
    keys_of_schema("", &schema_of_then(), &mut known);
    assert_eq!(known.difference(&used).collect::<Vec<_>>(), Vec::<&String>::new());
    assert!(known.len() > 80, "{}", known.len());
}

fn keys_of_file(path: &str, value: &Value, keys: &mut BTreeSet<String>) {
    for (key, value) in value.as_object().into_iter().flatten() {
        let path = format!("{path}.{key}");
        keys_of_file(&path, value, keys);
        value.as_array().into_iter().flatten().for_each(|it| keys_of_file(&path, it, keys));
        keys.insert(path);
    }
}

fn keys_of_schema(path: &str, schema: &Value, keys: &mut BTreeSet<String>) {
    for (key, property) in schema["properties"].as_object().into_iter().flatten() {
        let path = format!("{path}.{key}");
        let items = &property["items"];
        let choices = items["oneOf"].as_array().into_iter().flatten();
        [property, items].into_iter().chain(choices).for_each(|it| keys_of_schema(&path, it, keys));
        keys.insert(path);
    }
}

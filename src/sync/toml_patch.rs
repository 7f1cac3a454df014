//! Applies the difference between two sets of canonical settings to a TOML text, and leaves the rest as it is.
//!
//! An empty `[lvs]` table is neither added nor removed, because nodes do not compare it.

use anyhow::{Context as _, Result, bail};
use serde_json::{Map, Value};
use toml_edit::{Array, ArrayOfTables, DocumentMut, InlineTable, Item, Table, TableLike};

type Settings = Map<String, Value>;

/// Tables that stay even if the canonical settings omit them: `security.tls` is node-local, and an empty `[lvs]` makes
/// a node a director.
const KEPT_TABLES: [&str; 2] = ["security", "lvs"];
/// Lists whose order has no meaning. The canonical settings sort them by name.
const UNORDERED_LISTS: [&str; 2] = ["nodes", "checks"];

/// Returns `text`, whose settings are `old`, with the settings `new`.
pub(super) fn apply(text: &str, old: &Value, new: &Value) -> Result<String> {
    let mut document: DocumentMut = text.parse()?;
    let (Some(old), Some(new)) = (old.as_object(), new.as_object()) else {
        bail!("they are not a table");
    };

    let mut new = new.clone();
    for key in KEPT_TABLES.into_iter().filter(|key| old.contains_key(*key)) {
        new.entry(key).or_insert_with(|| Settings::new().into());
    }

    patch_table(document.as_table_mut(), old, &new, true)?;
    Ok(document.to_string())
}

fn patch_table(
    table: &mut dyn TableLike,
    old: &Settings,
    new: &Settings,
    is_root: bool,
) -> Result<()> {
    for key in old.keys().filter(|key| !new.contains_key(*key)) {
        table.remove(key);
    }

    for (key, wanted) in new.iter().filter(|(key, value)| old.get(*key) != Some(value)) {
        match table.get_mut(key).filter(|item| !item.is_none()) {
            Some(item) => patch_item(key, item, old.get(key).unwrap_or(&Value::Null), wanted)?,
            None if is_root => drop(table.insert(key, section(wanted)?)),
            None => drop(table.insert(key, Item::Value(inline(wanted)?))),
        }
    }
    Ok(())
}

fn patch_item(key: &str, item: &mut Item, old: &Value, new: &Value) -> Result<()> {
    let no_settings = Settings::new();
    if let (Some(table), Some(new)) = (item.as_table_like_mut(), new.as_object()) {
        return patch_table(table, old.as_object().unwrap_or(&no_settings), new, false);
    }

    if let (Some(tables), Some(old), Some(new)) =
        (item.as_array_of_tables_mut(), named(old), named(new))
    {
        let kept = old.iter().filter(|(name, _)| find(&new, name).is_some());
        let keeps_order = kept.zip(&new).all(|(old, new)| old.0 == new.0);
        if keeps_order || UNORDERED_LISTS.contains(&key) {
            return patch_list(tables, &old, &new);
        }
    }

    match item.as_value_mut() {
        Some(value) => {
            let comments = value.decor().clone();
            *value = inline(new)?;
            *value.decor_mut() = comments;
        }
        None => *item = section(new)?,
    }
    Ok(())
}

/// The entries of a list such as `[[nodes]]`, with their names.
type Named<'a> = Vec<(&'a str, &'a Settings)>;

fn named(list: &Value) -> Option<Named<'_>> {
    list.as_array()?.iter().map(|entry| entry["name"].as_str().zip(entry.as_object())).collect()
}

fn find<'a>(list: &Named<'a>, name: &str) -> Option<&'a Settings> {
    list.iter().find(|entry| entry.0 == name).map(|entry| entry.1)
}

/// Changes or removes the existing entries, and appends the new ones.
fn patch_list(tables: &mut ArrayOfTables, old: &Named<'_>, new: &Named<'_>) -> Result<()> {
    let name_of =
        |table: &Table| table.get("name").and_then(Item::as_str).unwrap_or_default().to_owned();
    tables.retain(|table| find(new, &name_of(table)).is_some());

    for table in tables.iter_mut() {
        let name = name_of(table);
        if let (Some(old), Some(new)) = (find(old, &name), find(new, &name)) {
            patch_table(table, old, new, false)?;
        }
    }

    for (_, settings) in new.iter().filter(|(name, _)| find(old, name).is_none()) {
        tables.push(inline_table(settings)?.into_table());
    }
    Ok(())
}

/// Converts a value to a `[table]` or to `[[tables]]` if possible.
fn section(value: &Value) -> Result<Item> {
    Ok(match Item::Value(inline(value)?).into_table() {
        Ok(table) => Item::Table(table),
        Err(item) => item.into_array_of_tables().map_or_else(|item| item, Item::ArrayOfTables),
    })
}

fn inline(value: &Value) -> Result<toml_edit::Value> {
    Ok(match value {
        Value::Null => bail!("they contain a null value"),
        Value::Bool(value) => (*value).into(),
        Value::String(text) => text.into(),
        Value::Number(number) => match number.as_i64() {
            Some(integer) => integer.into(),
            None => number.as_f64().context("they contain an invalid number")?.into(),
        },
        Value::Array(values) => list(values)?.into(),
        Value::Object(settings) => inline_table(settings)?.into(),
    })
}

/// Converts a list, with one entry per line if it is long.
fn list(values: &[Value]) -> Result<Array> {
    const MAX_LINE_LENGTH: usize = 100;
    let mut array: Array = values.iter().map(inline).collect::<Result<_>>()?;

    if array.to_string().len() > MAX_LINE_LENGTH {
        array.iter_mut().for_each(|entry| entry.decor_mut().set_prefix("\n  "));
        array.set_trailing_comma(true);
        array.set_trailing("\n");
    }
    Ok(array)
}

fn inline_table(settings: &Settings) -> Result<InlineTable> {
    let mut entries: Vec<_> = settings.iter().collect();
    entries.sort_by_key(|(key, _)| !matches!(key.as_str(), "name" | "kind"));

    entries.into_iter().map(|(key, value)| Ok((key, inline(value)?))).collect()
}

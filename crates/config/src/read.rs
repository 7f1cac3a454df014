//! Parses text into a [`RawConfig`], guided by the JSON Schema. One pass finds every unknown key, wrong type, missing
//! key and out-of-range value, with its line.
//!
//! Serde alone would stop at the first error. Invalid values are reported and omitted, so that the remaining keys can
//! still be validated against each other.

use std::sync::LazyLock;

use serde_json::{Map, Value};
use toml::Spanned;
use toml::de::{DeArray, DeInteger, DeTable, DeValue};
use vipward_core::DrillKind;

use super::prevention::Signal;
use super::problem::{Diagnostics, closest, did_you_mean, either, join, shown};
use super::raw::RawConfig;
use super::scalars::{HumanDuration, Kind, Size, url_warning};
use super::schema::schema;

/// The schema, and the table that each key belongs to. Cached, because building it takes longer than reading a file.
static SCHEMA_INDEX: LazyLock<(Value, Vec<(String, String)>)> = LazyLock::new(|| {
    let (schema, mut homes) = (schema(), Vec::new());
    find_homes(&schema, "", &mut homes);
    (schema, homes)
});

/// Reads the valid parts of a file, and reports the rest in `diagnostics`.
pub(super) fn read(text: &str, diagnostics: &mut Diagnostics) -> Option<RawConfig> {
    let (document, faults) = DeTable::parse_recoverable(text);
    let lines = Lines::of(text);
    diagnostics.locations.insert("", 1);

    // Later errors are consequences of the first. An error's `Display` would quote the line, which may contain a secret.
    let start = |fault: &toml::de::Error| fault.span().map_or(0, |span| span.start);
    if let Some(fault) = faults.iter().min_by_key(|fault| start(fault)) {
        diagnostics
            .error_at(lines.line(start(fault)), format!("invalid TOML: {}", fault.message()));
        return None;
    }

    let (schema, homes) = &*SCHEMA_INDEX;
    let mut reader = Reader { diagnostics, text, lines, homes, misplaced: Vec::new() };
    let table = reader.table("", document.get_ref(), schema);
    match serde_json::from_value(Value::Object(table)) {
        Ok(raw) => Some(raw),
        Err(error) => {
            diagnostics.error("", format!("cannot be read: {error}"));
            None
        }
    }
}

/// The offsets at which the lines of a text begin.
struct Lines(Vec<usize>);

impl Lines {
    fn of(text: &str) -> Self {
        Self(text.match_indices('\n').map(|(newline, _)| newline + 1).collect())
    }

    fn line(&self, offset: usize) -> usize {
        self.0.partition_point(|start| *start <= offset) + 1
    }
}

/// Every key of the file and the table it belongs to, for keys written in the wrong one.
fn find_homes(schema: &Value, table: &str, homes: &mut Vec<(String, String)>) {
    let Some(properties) = schema.get("properties").and_then(Value::as_object) else { return };
    for (name, property) in properties {
        homes.push((name.clone(), table.to_owned()));
        let below = if table.is_empty() { name.clone() } else { format!("{table}.{name}") };
        if let Some(items) = property.get("items") {
            find_homes(items, &format!("[{below}]"), homes);
        } else {
            find_homes(property, &below, homes);
        }
    }
}

/// Whether `path` is a valid key that the schema does not list: a signal or a kind of drill.
fn is_predefined_name(path: &str) -> bool {
    path.strip_prefix("prevention.signals.").and_then(Signal::from_name).is_some()
        || path.strip_prefix("drills.alerts.").and_then(DrillKind::named).is_some()
}

struct Reader<'a> {
    diagnostics: &'a mut Diagnostics,
    text: &'a str,
    lines: Lines,
    homes: &'a [(String, String)],
    /// Top-level keys that were found inside a table.
    misplaced: Vec<String>,
}

impl Reader<'_> {
    fn table(&mut self, path: &str, table: &DeTable<'_>, schema: &Value) -> Map<String, Value> {
        let none = Map::new();
        let properties = schema.get("properties").and_then(Value::as_object).unwrap_or(&none);
        let others = schema.get("additionalProperties").filter(|others| others.is_object());

        let mut read = Map::new();
        let mut meant = Vec::new();
        for (key, value) in table {
            let path = join(path, key.get_ref());
            self.diagnostics.locations.insert(&path, self.lines.line(key.span().start));

            // A table with arbitrary keys, such as a group's priorities, also captures misplaced keys up to the next header.
            let listed = properties.contains_key(key.get_ref().as_ref()) || others.is_none();
            let home = self.homes.iter().find(|(name, _)| name == key.get_ref().as_ref());
            if let Some((_, home)) = home
                && !listed
                && !value.get_ref().is_integer()
                && !is_predefined_name(&path)
                && self.starts_line(key.span().start)
            {
                let message =
                    format!("belongs in [{home}]; move it above the current table header");
                self.diagnostics.error(&path, message);
                continue;
            }

            match properties.get(key.get_ref().as_ref()).or(others) {
                Some(schema) => {
                    if let Some(value) = self.value(&path, value, schema) {
                        read.insert(key.get_ref().to_string(), value);
                    }
                }
                None => meant.extend(self.unknown_key(&path, key.get_ref(), properties)),
            }
        }

        for name in schema.get("required").and_then(Value::as_array).into_iter().flatten() {
            let name = name.as_str().unwrap_or_default();
            // The root table is completed last, so all misplaced keys are known by now.
            let is_elsewhere = path.is_empty() && self.misplaced.iter().any(|key| key == name);
            if !table.contains_key(name) && !meant.contains(&name) && !is_elsewhere {
                let meaning = properties.get(name).map_or_else(String::new, first_sentence);
                self.diagnostics.error(&join(path, name), format!("is missing; {meaning}"));
            }
        }

        read
    }

    /// Whether the key at `offset` is the first on its line, unlike one in `table = { key = 1 }` or `table.key = 1`.
    fn starts_line(&self, offset: usize) -> bool {
        let before = self.text.get(..offset).unwrap_or_default();
        before.trim_end_matches([' ', '\t']).ends_with('\n')
    }

    /// Reports an unknown key. Returns the key that was probably intended, if there is one.
    fn unknown_key<'k>(
        &mut self,
        path: &str,
        key: &str,
        known: &'k Map<String, Value>,
    ) -> Option<&'k str> {
        let meant = closest(key, known.keys().map(String::as_str));
        let home = self.homes.iter().find(|(name, _)| name == key).map(|(_, home)| home.as_str());
        let hint = match (meant, home) {
            (Some(name), _) => format!(" (did you mean \"{name}\"?)"),
            (None, Some("")) => {
                self.misplaced.push(key.to_owned());
                "; it belongs above the first [table] of the file".to_owned()
            }
            (None, Some(home)) => format!("; it belongs in [{home}]"),
            (None, None) => {
                let names: Vec<_> = known.keys().map(String::as_str).collect();
                format!("; valid keys: {}", names.join(", "))
            }
        };
        self.diagnostics.error(path, format!("unknown key{hint}"));
        meant
    }

    fn value(&mut self, path: &str, value: &Spanned<DeValue<'_>>, schema: &Value) -> Option<Value> {
        if let Some(variants) = schema.get("anyOf").and_then(Value::as_array) {
            return self.any_of(path, value, variants);
        }
        if let Some(variants) = schema.get("oneOf").and_then(Value::as_array) {
            return self.one_of(path, value, variants);
        }

        let expected = schema.get("type").and_then(Value::as_str).unwrap_or_default();
        match (value.get_ref(), expected) {
            (DeValue::Table(table), "object") => {
                Some(Value::Object(self.table(path, table, schema)))
            }
            (DeValue::Array(array), "array") => self.array(path, array, schema),
            (DeValue::String(text), "string") => self.string(path, text, schema),
            (DeValue::Integer(integer), "integer") => self.integer(path, integer, schema),
            (DeValue::Boolean(value), "boolean") => Some(Value::Bool(*value)),
            (DeValue::Table(table), "integer" | "string" | "boolean")
                if dotted(table).is_some() =>
            {
                let first = path.rsplit(['.', ']']).next().unwrap_or_default();
                let name = format!("{first}.{}", dotted(table).unwrap_or_default());
                let message = format!("a name with dots must be quoted: {name:?}");
                self.diagnostics.error(path, message);
                None
            }
            (DeValue::Table(_), "array") if has_tables(schema) => {
                self.diagnostics
                    .error(path, format!("is a list of tables; write it as [[{path}]]"));
                None
            }
            (DeValue::Array(_), "object") if !path.contains('.') => {
                self.diagnostics.error(path, format!("is a single table; write it as [{path}]"));
                None
            }
            (found, _) => {
                self.wrong_type(path, found, &[sort(schema)]);
                None
            }
        }
    }

    fn wrong_type(&mut self, path: &str, found: &DeValue<'_>, expected: &[String]) {
        let found = match found {
            DeValue::String(text) => format!("the string {}", shown(text)),
            DeValue::Integer(integer) => format!("the integer {integer}"),
            DeValue::Float(float) => format!("the float {float}"),
            DeValue::Boolean(value) => format!("the boolean {value}"),
            DeValue::Datetime(_) => "a date".to_owned(),
            DeValue::Array(_) => "an array".to_owned(),
            DeValue::Table(_) => "a table".to_owned(),
        };
        self.diagnostics.error(path, format!("must be {}, not {found}", either(expected)));
    }

    /// Values of one of several types.
    fn any_of(
        &mut self,
        path: &str,
        value: &Spanned<DeValue<'_>>,
        variants: &[Value],
    ) -> Option<Value> {
        let found = value.get_ref();
        let fits = |variant: &&Value| match variant.get("type").and_then(Value::as_str) {
            Some("string") => found.is_str(),
            Some("integer") => found.is_integer(),
            Some("array") => found.is_array(),
            Some("object") => found.is_table(),
            Some(_) | None => false,
        };

        if let Some(variant) = variants.iter().find(fits) {
            return self.value(path, value, variant);
        }
        let expected: Vec<_> = variants.iter().map(sort).collect();
        self.wrong_type(path, found, &expected);
        None
    }

    /// Reads one of several keywords, or a table whose `kind` determines its other keys.
    fn one_of(
        &mut self,
        path: &str,
        value: &Spanned<DeValue<'_>>,
        variants: &[Value],
    ) -> Option<Value> {
        let word_of = |variant: &Value| Some(variant.get("const")?.as_str()?.to_owned());
        let kind_of = |variant: &Value| word_of(variant.get("properties")?.get("kind")?);
        let words: Vec<_> = variants.iter().filter_map(word_of).collect();
        let kinds: Vec<_> = variants.iter().filter_map(kind_of).collect();

        let found = value.get_ref();
        if let (DeValue::String(text), false) = (found, words.is_empty()) {
            return self.word(path, text, &words);
        }

        let (DeValue::Table(table), false) = (found, kinds.is_empty()) else {
            let expected = if words.is_empty() { "a table".to_owned() } else { quoted(&words) };
            self.wrong_type(path, found, &[expected]);
            return None;
        };

        let path_of_kind = join(path, "kind");
        match table.get("kind").map(Spanned::get_ref) {
            Some(DeValue::String(kind)) => {
                self.word(&path_of_kind, kind, &kinds)?;
                let variant = variants.iter().find(|v| kind_of(v).as_deref() == Some(kind))?;
                return Some(Value::Object(self.table(path, table, variant)));
            }
            Some(other) => self.wrong_type(&path_of_kind, other, &[quoted(&kinds)]),
            None => {
                let message = format!("is missing; use {}", quoted(&kinds));
                self.diagnostics.error(&path_of_kind, message);
            }
        }
        None
    }

    fn word(&mut self, path: &str, text: &str, words: &[String]) -> Option<Value> {
        if words.iter().any(|word| word == text) {
            return Some(Value::from(text));
        }
        let hint = did_you_mean(text, words.iter().map(String::as_str));
        let message = format!("must be {}, not {}{hint}", quoted(words), shown(text));
        self.diagnostics.error(path, message);
        None
    }

    fn array(&mut self, path: &str, array: &DeArray<'_>, schema: &Value) -> Option<Value> {
        let items = schema.get("items")?;
        let kind = kind(schema, "x-item-kind");
        let mut read = Vec::new();
        let mut whole = true;

        for (index, item) in array.iter().enumerate() {
            let path = format!("{path}[{index}]");
            self.diagnostics.locations.insert(&path, self.lines.line(item.span().start));
            let value = self.value(&path, item, items).filter(|value| match (kind, value) {
                (Some(kind), Value::String(text)) => self.kind(&path, kind, text),
                (Some(_) | None, _) => true,
            });
            // An empty table replaces an invalid one, so that later entries keep their indexes.
            match value {
                Some(value) => read.push(value),
                None if has_tables(schema) => read.push(Map::new().into()),
                None => whole = false,
            }
        }

        whole &= self.length(path, array.len(), "entries", schema, ["minItems", "maxItems"]);
        whole.then_some(Value::Array(read))
    }

    fn string(&mut self, path: &str, text: &str, schema: &Value) -> Option<Value> {
        let length = text.chars().count();
        let mut good = self.length(path, length, "characters", schema, ["minLength", "maxLength"]);
        if let Some(kind) = kind(schema, "x-kind") {
            good &= self.kind(path, kind, text) && self.bounds(path, kind, text, schema);
        }
        good.then(|| Value::from(text))
    }

    fn kind(&mut self, path: &str, kind: Kind, text: &str) -> bool {
        let fault = kind.fault(text);
        if let Err(fault) = &fault {
            self.diagnostics.error(path, format!("{} {fault}", shown(text)));
        } else if let Some(remark) = url_warning(text).filter(|_| kind == Kind::Url) {
            self.diagnostics.warn(path, format!("{} {remark}", shown(text)));
        }
        fault.is_ok()
    }

    /// Bounds of durations and sizes.
    fn bounds(&mut self, path: &str, kind: Kind, text: &str, schema: &Value) -> bool {
        let bound = |name: &str| schema.get(name).and_then(Value::as_str);
        let (Some(least), Some(most)) = (bound("x-minimum"), bound("x-maximum")) else {
            return true;
        };
        let inside = if kind == Kind::Size {
            within::<Size>(text, least, most)
        } else {
            matches!(kind, Kind::Grace | Kind::Interval) && text == "auto"
                || within::<HumanDuration>(text, least, most)
        };
        if !inside {
            let message = format!("must be {least} to {most}, not {}", shown(text));
            self.diagnostics.error(path, message);
        }
        inside
    }

    fn integer(&mut self, path: &str, integer: &DeInteger<'_>, schema: &Value) -> Option<Value> {
        let bound = |name: &str| schema.get(name).and_then(Value::as_i64);
        let least = bound("minimum").unwrap_or(i64::MIN);
        let most = bound("maximum").unwrap_or(i64::MAX);
        let value = i64::from_str_radix(integer.as_str(), integer.radix()).ok();
        let value = value.filter(|value| (least..=most).contains(value));
        if value.is_none() {
            self.diagnostics.error(path, format!("must be {least} to {most}, not {integer}"));
        }
        value.map(Value::from)
    }

    fn length(
        &mut self,
        path: &str,
        length: usize,
        unit: &str,
        schema: &Value,
        [least, most]: [&str; 2],
    ) -> bool {
        let bound = |name: &str| schema.get(name).and_then(Value::as_u64);
        let length = u64::try_from(length).unwrap_or(u64::MAX);
        let fault = match (bound(least), bound(most)) {
            (Some(least), _) if length < least && length == 0 => {
                format!("is empty; the minimum length is {least}")
            }
            (Some(least), _) if length < least => {
                format!("has {length} {unit}; the minimum is {least}")
            }
            (_, Some(most)) if length > most => {
                format!("has {length} {unit}; the maximum is {most}")
            }
            (_, _) => return true,
        };

        self.diagnostics.error(path, fault);
        false
    }
}

/// Rebuilds the rest of an unquoted name that TOML split into nested tables at its dots.
fn dotted(table: &DeTable<'_>) -> Option<String> {
    let (key, value) = table.iter().next()?;
    let key = key.get_ref();
    let DeValue::Table(below) = value.get_ref() else { return Some(key.to_string()) };
    Some(format!("{key}.{}", dotted(below)?))
}

/// Whether an array's entries are tables.
fn has_tables(schema: &Value) -> bool {
    schema.get("items").is_some_and(|items| items.get("properties").is_some())
}

fn within<T: std::str::FromStr + Ord>(text: &str, least: &str, most: &str) -> bool {
    let (Ok(value), Ok(least), Ok(most)) = (text.parse::<T>(), least.parse(), most.parse()) else {
        return false;
    };
    (least..=most).contains(&value)
}

fn kind(schema: &Value, name: &str) -> Option<Kind> {
    serde_json::from_value(schema.get(name)?.clone()).ok()
}

fn quoted(words: &[String]) -> String {
    either(&words.iter().map(|word| format!("{word:?}")).collect::<Vec<_>>())
}

/// Describes the type that a schema accepts, for an error message.
fn sort(schema: &Value) -> String {
    let kind = kind(schema, "x-kind");
    match (kind, schema.get("type").and_then(Value::as_str).unwrap_or_default()) {
        (Some(Kind::Duration | Kind::Grace | Kind::Interval), _) => {
            "a duration in quotes, like \"200ms\"".to_owned()
        }
        (Some(Kind::Window), _) => {
            "a weekly time window in quotes, like \"Mon..Thu 09:00-16:00\"".to_owned()
        }
        (Some(Kind::Share), _) => "a percentage in quotes, like \"95%\"".to_owned(),
        (Some(Kind::Size), _) => "a size in quotes, like \"64MiB\"".to_owned(),
        (_, "array") => "an array".to_owned(),
        (_, "object") => "a table".to_owned(),
        (_, "integer") => "an integer".to_owned(),
        (_, other) => format!("a {other}"),
    }
}

fn first_sentence(schema: &Value) -> String {
    let text = schema.get("description").and_then(Value::as_str).unwrap_or_default();
    let sentence = text.split_once(". ").map_or(text, |(first, _)| first);
    sentence.trim_end_matches('.').split_whitespace().collect::<Vec<_>>().join(" ")
}

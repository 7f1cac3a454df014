//! What was understood of a file: every key, with the defaults filled in.

use std::path::Path;

use super::problem::{ConfigErrors, Findings, Problem};
use super::raw::RawConfig;
use super::{digest, parse, read, text};

/// A file as it was understood.
#[derive(Debug)]
pub struct Understood {
    raw: RawConfig,
    /// By top-level key: where the file has it.
    lines: Findings,
    warnings: Vec<Problem>,
}

/// Reads the file at `path`, as [`super::load`] does.
///
/// # Errors
///
/// [`ConfigErrors`], as there.
pub fn understand(path: &Path) -> Result<Understood, ConfigErrors> {
    let name = path.display().to_string();
    let text = text(path).map_err(|fault| ConfigErrors(vec![Problem::of_file(&name, fault)]))?;
    of_text(&text, &name)
}

pub(super) fn of_text(text: &str, name: &str) -> Result<Understood, ConfigErrors> {
    let warnings = parse(text, name)?.warnings;
    let mut lines = Findings::new(name);
    let raw = read::read(text, &mut lines);
    let raw = raw.ok_or_else(|| ConfigErrors(vec![Problem::of_file(name, "cannot be read")]))?;
    Ok(Understood { raw, lines, warnings })
}

impl Understood {
    /// What does not keep it from being used.
    #[must_use]
    pub fn warnings(&self) -> &[Problem] {
        &self.warnings
    }

    /// As a file that means the same: its tables in their order, and those that it leaves out after them.
    ///
    /// # Errors
    ///
    /// A sentence, if it cannot be written down.
    pub fn toml(&self) -> Result<String, String> {
        let whole = toml::to_string_pretty(&self.raw).map_err(|error| error.to_string())?;
        // Each with the key that it belongs to: what comes before the first header stays there.
        let mut blocks: Vec<(usize, String)> = vec![(0, String::new())];
        for line in whole.lines() {
            let key = line.strip_prefix('[').map(|rest| rest.trim_start_matches('['));
            if let Some(key) = key.and_then(|rest| rest.split(['.', ']']).next()) {
                let at =
                    if self.lines.places.has(key) { self.lines.places.line(key) } else { None };
                blocks.push((at.unwrap_or(usize::MAX), String::new()));
            }
            if let Some((_, block)) = blocks.last_mut() {
                block.push_str(line);
                block.push('\n');
            }
        }
        blocks.sort_by_key(|(at, _)| *at);
        Ok(blocks.into_iter().map(|(_, block)| block).collect::<String>().trim_end().to_owned())
    }

    /// As one JSON document.
    ///
    /// # Errors
    ///
    /// A sentence, if it cannot be written down.
    pub fn json(&self) -> Result<String, String> {
        let mut value = serde_json::to_value(&self.raw).map_err(|error| error.to_string())?;
        digest::drop_null(&mut value);
        Ok(format!("{value:#}"))
    }
}

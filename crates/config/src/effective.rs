//! The effective configuration that `vipward check --show` prints: every key, with defaults filled in.

use std::path::Path;

use super::problem::{ConfigErrors, ConfigProblem, Diagnostics};
use super::raw::RawConfig;
use super::{digest, parse, read, text};

/// The effective configuration could not be serialized.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct RenderError(String);

/// A valid configuration file with all defaults filled in.
#[derive(Debug)]
pub struct EffectiveConfig {
    raw: RawConfig,
    /// The line of each key in the file, which determines the order of the tables.
    lines: Diagnostics,
    warnings: Vec<ConfigProblem>,
}

/// Reads the file at `path` like [`super::load`], and returns its effective configuration.
///
/// # Errors
///
/// [`ConfigErrors`] if the file cannot be read or is invalid.
pub fn load_effective(path: &Path) -> Result<EffectiveConfig, ConfigErrors> {
    let name = path.display().to_string();
    of_text(&text(path, &name)?, &name)
}

pub(super) fn of_text(text: &str, name: &str) -> Result<EffectiveConfig, ConfigErrors> {
    let warnings = parse(text, name)?.warnings;
    let mut lines = Diagnostics::new(name);
    let raw = read::read(text, &mut lines);
    let raw =
        raw.ok_or_else(|| ConfigErrors(vec![ConfigProblem::of_file(name, "cannot be read")]))?;
    Ok(EffectiveConfig { raw, lines, warnings })
}

impl EffectiveConfig {
    /// Problems that do not prevent the configuration from being used.
    #[must_use]
    pub fn warnings(&self) -> &[ConfigProblem] {
        &self.warnings
    }

    /// Renders an equivalent TOML file. Tables keep their order, and those that the file omits come last.
    ///
    /// # Errors
    ///
    /// [`RenderError`] if serialization fails.
    pub fn toml(&self) -> Result<String, RenderError> {
        let whole =
            toml::to_string_pretty(&self.raw).map_err(|error| RenderError(error.to_string()))?;

        // Each block is paired with the line of its top-level key. The text before the first header stays first.
        let mut blocks: Vec<(usize, String)> = vec![(0, String::new())];
        for line in whole.lines() {
            let key = line.strip_prefix('[').map(|rest| rest.trim_start_matches('['));
            if let Some(key) = key.and_then(|rest| rest.split(['.', ']']).next()) {
                let at = if self.lines.locations.has(key) {
                    self.lines.locations.line(key)
                } else {
                    None
                };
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

    /// Renders the configuration as one JSON document.
    ///
    /// # Errors
    ///
    /// [`RenderError`] if serialization fails.
    pub fn json(&self) -> Result<String, RenderError> {
        let mut value =
            serde_json::to_value(&self.raw).map_err(|error| RenderError(error.to_string()))?;
        digest::drop_null(&mut value);
        Ok(format!("{value:#}"))
    }
}

//! Parses and validates `vipward.toml`.
//!
//! ```text
//!  text ── read ──> RawConfig ── validate ──> Config ── core(me) ──> vipward_core::Config
//!           │ keys, types, bounds   │ constraints between keys
//!           └──────> Diagnostics <──┘   all errors in one pass, each with its key and line
//! ```
//!
//! * `raw`, `scalars`: the file as written, with each key's description and bounds.
//! * `schema`: the JSON Schema, generated from `raw`.
//! * `read`: checks a file against the schema.
//! * `shell`: hints for shell syntax in commands.
//! * `validate`: constraints between keys, and unsupported features.
//! * `core`: conversion to the core's configuration.
//! * `stable_ids`: the IDs of groups and addresses across reloads.
//! * `effective`: the configuration with defaults filled in.
//! * `digest`: the digest that nodes compare.
//! * `changes`: the keys in which two configurations differ.
//! * `vips`: the configured VIPs, and checks that connect to one.
//! * `host`: checks against the local host.

mod admin_listen;
mod alibaba;
mod changes;
mod core;
mod digest;
mod drill_id;
mod effective;
mod host;
mod lvs;
mod node_lookup;
pub mod prevention;
mod problem;
mod raw;
mod read;
mod scalars;
mod schema;
mod shell;
mod stable_ids;
mod supplied;
mod typed;
mod validate;
mod vips;
mod webhook;
mod window;

#[cfg(test)]
mod tests;

use std::fs::File;
use std::io::{self, Read as _};
use std::path::Path;

pub use admin_listen::AdminListen;
pub use changes::KeyChange;
pub use drill_id::drill_id;
pub use effective::{EffectiveConfig, RenderError, load_effective};
pub use host::{
    FullDisk, HostIdentity, file_problems, hostname, missing_addresses, port_problems, resolve_auto,
};
pub use lvs::{
    LvsCheck, LvsForward, LvsOnDown, LvsProbe, LvsProtocol, LvsServer, LvsService, LvsServiceName,
};
pub use node_lookup::UnknownNodeError;
use problem::Diagnostics;
pub use problem::{ConfigErrors, ConfigProblem};
pub use scalars::{Destination, Grace, ScalarError, parse_percentage};
pub use schema::schema;
pub use typed::*;
pub use validate::is_region;
pub use webhook::{Webhook, WebhookFormat};
pub use window::Window;

/// The maximum size of the file. A complete cluster configuration takes a few kilobytes.
const MAX_FILE_BYTES: u64 = 1 << 20;

/// Parses and validates a configuration. `file_name` is used in errors and warnings.
///
/// # Errors
///
/// [`ConfigErrors`] with every problem found, each with its key and line.
pub fn parse(text: &str, file_name: &str) -> Result<Config, ConfigErrors> {
    let mut diagnostics = Diagnostics::new(file_name);
    let config =
        read::read(text, &mut diagnostics).and_then(|raw| validate::apply(&raw, &mut diagnostics));
    if let (Some(mut config), true) = (config, diagnostics.errors.is_empty()) {
        problem::truncate_warnings(&mut config.warnings, file_name);
        return Ok(config);
    }
    if diagnostics.errors.is_empty() {
        diagnostics.error("", "is not a complete configuration");
    }
    diagnostics.errors.sort_by_key(ConfigProblem::line);
    Err(ConfigErrors(diagnostics.errors))
}

/// Reads, parses and validates the configuration file at `path`.
///
/// # Errors
///
/// [`ConfigErrors`] if the file cannot be read or is invalid.
pub fn load(path: &Path) -> Result<Config, ConfigErrors> {
    let name = path.display().to_string();
    parse(&text(path, &name)?, &name)
}

fn text(path: &Path, name: &str) -> Result<String, ConfigErrors> {
    let bytes =
        read_file(path).map_err(|fault| ConfigErrors(vec![ConfigProblem::of_file(name, fault)]))?;

    String::from_utf8(bytes).map_err(|error| {
        let valid = error.as_bytes().iter().take(error.utf8_error().valid_up_to());
        let line = 1 + valid.filter(|byte| **byte == b'\n').count();
        let message = format!("{error}; save the file as UTF-8");
        ConfigErrors(vec![ConfigProblem::of_line(name, line, message)])
    })
}

fn read_file(path: &Path) -> Result<Vec<u8>, String> {
    let metadata = std::fs::metadata(path).map_err(unreadable)?;
    if !metadata.is_file() {
        return Err("is not a regular file; specify the path of the configuration file".to_owned());
    }
    let mut bytes = Vec::new();
    let file = File::open(path).map_err(unreadable)?;
    let length = file.take(MAX_FILE_BYTES + 1).read_to_end(&mut bytes).map_err(unreadable)?;
    if u64::try_from(length).unwrap_or(u64::MAX) > MAX_FILE_BYTES {
        return Err(format!("is larger than {MAX_FILE_BYTES} bytes; is it the right file?"));
    }
    Ok(bytes)
}

#[allow(clippy::wildcard_enum_match_arm, reason = "the kinds of I/O errors are an open list")]
fn unreadable(error: io::Error) -> String {
    match error.kind() {
        io::ErrorKind::NotFound => {
            "does not exist; create it, or specify a different file with --config".to_owned()
        }
        io::ErrorKind::PermissionDenied => {
            "is not readable by this user; use sudo, or, for the daemon, give the file the group vipward and mode 640"
                .to_owned()
        }
        _ => format!("cannot be read: {error}"),
    }
}

/// The default of a group's `ports`.
pub const DEFAULT_PORTS: [u16; 2] = [80, 443];

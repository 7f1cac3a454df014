//! Configuration manifests: scans, hashes, compares and repairs the files that make up a node's configuration.
//!
//! The crate is synchronous, and neither contacts peers nor runs programs. Callers use it from a thread that may
//! block, supply the output of commands, and transfer entries between nodes.

mod access;
mod applied;
mod compare;
mod content;
mod content_hashes;
mod digest;
mod entry;
mod exclusions;
mod external;
mod lines;
mod loaded_by;
mod locator;
mod mask;
mod normalise;
mod patterns;
pub mod pull;
mod read;
mod render;
mod scan;
mod settings;
mod stamp;
mod unified;
mod walk;
mod watch;

pub use access::is_restricted;
pub use applied::{Load, LoadTracker};
pub use compare::*;
pub use content::{ContentError, content};
pub use content_hashes::{ContentHash, ContentHasher};
pub use digest::ParseHashError;
pub use entry::*;
pub use exclusions::{
    BACKUP_NAMES, Recommendation, exclusion, is_standard_exclusion, literal_pattern,
};
pub use external::{ExternalInputs, ExternalResult, MAX_ENTRY_OUTPUT_SIZE, SharedConfigEntry};
pub use loaded_by::{LoadedBy, is_template};
pub use locator::Locator;
pub use mask::has_word;
pub use normalise::{Hasher, MAX_IGNORED_LINE_LENGTH, Rules, Variables};
pub use patterns::Patterns;
pub use scan::{LoadHistory, Scanner};
pub use settings::{RawScanSettings, ScanSettingsError, Settings};
pub use unified::*;
pub use watch::{InotifyHandle, Watch, WatchOutcome};

//! Manifest entries other than files. The caller runs the commands and supplies the results.

use std::collections::BTreeMap;

use vipward_sys::redaction::Redacted;

use crate::read::has_private_key;
use crate::settings::Settings;
use crate::{Entry, EntryName, Hash};

/// The maximum size of a command's output, in bytes.
pub const MAX_ENTRY_OUTPUT_SIZE: usize = 1 << 20;

/// The parts of a node's configuration that the caller supplies to a scan.
#[derive(Clone, Debug, Default)]
pub struct ExternalInputs {
    /// The part of vipward's own configuration that all nodes share.
    pub shared: SharedConfigEntry,
    /// The output of each command, by configured command line.
    pub commands: BTreeMap<String, ExternalResult<Vec<u8>>>,
    /// The installed version of each package, by name.
    pub packages: BTreeMap<String, ExternalResult<String>>,
}

/// The part of vipward's own configuration that all nodes share.
#[derive(Clone, Debug, Default)]
pub struct SharedConfigEntry {
    /// The digest by which nodes compare it.
    pub digest: Hash,
    /// The canonical text of the shared settings.
    pub text: String,
}

/// The result of a command or package query. The error is one sentence, such as "it did not end within 5 s".
pub type ExternalResult<T> = Result<T, Redacted>;

impl ExternalInputs {
    pub(crate) fn entries(&self, settings: &Settings) -> Vec<(EntryName, Entry)> {
        let size = |length: usize| u64::try_from(length).unwrap_or(u64::MAX);
        let shared = Entry::new(self.shared.digest, size(self.shared.text.len()));
        let mut entries = vec![(EntryName::Shared, shared)];

        for (command, outcome) in &self.commands {
            let name = EntryName::Command(command.clone());
            let entry = match outcome {
                Ok(output) if output.len() > MAX_ENTRY_OUTPUT_SIZE => {
                    let why = format!("it printed more than {} MiB", MAX_ENTRY_OUTPUT_SIZE >> 20);
                    Entry::problem(&settings.node, &name, why)
                }
                Ok(output) => Entry {
                    digest_only: has_private_key(output),
                    ..Entry::new(settings.rules.hash(output), size(output.len()))
                },
                Err(why) => failure(settings, &name, why),
            };
            entries.push((name, entry));
        }

        for (package, outcome) in &self.packages {
            let name = EntryName::Package(package.clone());
            let entry = match outcome {
                Ok(version) => Entry::new(Hash::of(version.as_bytes()), size(version.len())),
                Err(why) => failure(settings, &name, why),
            };
            entries.push((name, entry));
        }

        entries
    }
}

/// The entry of a failed command. Both nodes publish its problem, so only its digest covers the command's output.
fn failure(settings: &Settings, name: &EntryName, why: &Redacted) -> Entry {
    let entry = Entry::problem(&settings.node, name, why.full().to_owned());
    Entry { problem: Some(why.to_string()), ..entry }
}

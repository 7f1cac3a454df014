//! Reads configuration files within limits, and collects the findings of both parsers.
//!
//! Discovery stops after 20 s, 16 levels of includes, 50,000 files, 16 MiB in one file or 64 MiB in total, and reports
//! that.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

use vipward_sys::file::read_regular;
use vipward_sys::terminal::printable;

use vipward_manifest::Hash;

use crate::listener::Declared;
use crate::view::View;
use crate::{Files, Pools};

/// How nginx and HAProxy read the header with which a proxy in front of them names the client's protocol.
const FORWARDED_PROTOCOL: [&str; 2] = ["$http_x_forwarded_proto", "hdr(x-forwarded-proto)"];
/// A file counts towards both limits each time that it is included.
const MAX_FILES: usize = 50_000;
const MAX_TOTAL_MIB: usize = 64;
const MAX_REPORTS: usize = 10;

/// What has been learned from a load balancer's arguments and configuration.
#[derive(Debug, Default)]
pub(crate) struct Reader {
    pub(crate) view: View,
    pub(crate) files: Files,
    pub(crate) declared: Vec<Declared>,
    pub(crate) declared_in_templates: Vec<Declared>,
    pub(crate) pid_file: Option<PathBuf>,
    pub(crate) error_log: Option<PathBuf>,
    pub(crate) test_arguments: Vec<String>,
    pub(crate) has_master: bool,
    pub(crate) has_unresolved_address: bool,
    pub(crate) limited_backend_ports: BTreeSet<u16>,
    pub(crate) pools: Pools,
    pub(crate) persistence_cookies: BTreeSet<String>,
    /// The hashes of the parsed texts, in order.
    pub(crate) hashes: Vec<Hash>,
    pub(crate) reads_forwarded_protocol: bool,
    pub(crate) unknown: Vec<String>,
    files_read: usize,
    bytes_read: usize,
}

impl Reader {
    pub(crate) fn new(view: View) -> Self {
        Self { view, ..Self::default() }
    }

    /// Records a parsed file, and returns its text.
    pub(crate) fn read(&mut self, path: &Path) -> Option<String> {
        if self.is_exhausted() {
            return None;
        }
        self.files_read += 1;

        let located = self.view.locate(path);
        let text = located.as_ref().map(|path| read_regular(path, self.view.links()));
        if matches!(&text, Some(Err(error)) if error.kind() == io::ErrorKind::NotFound) {
            self.files.missing.insert(path.to_owned());
        } else {
            self.files.main.get_or_insert_with(|| path.to_owned());
            self.files.parsed.insert(path.to_owned());
        }

        let (text, located) = text.zip(located)?;
        let text = text.map_err(|error| self.report_unreadable(&located, &error)).ok()?;
        self.bytes_read += text.len();

        self.hashes.push(Hash::of_parts([text.as_bytes()]));
        let lower = text.to_ascii_lowercase();
        self.reads_forwarded_protocol |= FORWARDED_PROTOCOL.iter().any(|term| lower.contains(term));
        Some(text)
    }

    /// Records a shell pattern of parsed files, and returns its matches in alphabetical order.
    pub(crate) fn expand(&mut self, pattern: &str) -> Vec<PathBuf> {
        if self.is_exhausted() {
            return Vec::new();
        }

        // glob(3) has no recursive wildcard, and accepts a second form of negation.
        let mut characters: Vec<char> = pattern.replace("[^", "[!").chars().collect();
        characters.dedup_by(|next, previous| (*previous, *next) == ('*', '*'));
        let pattern = String::from_iter(characters);

        if glob::Pattern::new(&pattern).is_err() {
            self.report(format!("cannot interpret the pattern {pattern}"));
            return Vec::new();
        }

        let mut unreadable = Vec::new();
        let matches = self.view.expand(&pattern, |path, error| unreadable.push((path, error)));
        for (path, error) in unreadable {
            self.report_unreadable(&path, &error);
        }

        self.files.includes.insert(pattern);
        matches
    }

    /// Records why the description is incomplete.
    pub(crate) fn report(&mut self, reason: impl AsRef<str>) {
        let reason = printable(reason.as_ref());
        if self.unknown.len() < MAX_REPORTS && !self.unknown.contains(&reason) {
            self.unknown.push(reason);
        }
    }

    /// Records that `path` cannot be resolved, because only root may read a process's working directory.
    pub(crate) fn report_relative(&mut self, path: &str) {
        self.report(format!(
            "it was started with the relative path {path}, which only root can resolve; start it with an absolute path, \
             so that vipward's daemon can examine it"
        ));
    }

    fn report_unreadable(&mut self, path: &Path, error: &io::Error) {
        self.report(format!("cannot read {}: {error}", path.display()));
    }

    fn is_exhausted(&mut self) -> bool {
        let is_exhausted = self.files_read >= MAX_FILES || self.bytes_read >= MAX_TOTAL_MIB << 20;
        if is_exhausted {
            self.report(format!(
                "the configuration exceeds {MAX_FILES} files or {MAX_TOTAL_MIB} MiB"
            ));
        }
        is_exhausted
    }
}

//! The reports that a node keeps. Each names the hash of the one before, and its own stands in every node's journal: one
//! that was changed shows.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{self, Write as _};
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use rustix::fs::{Mode, OFlags};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use vipward_admin::journal;
use vipward_config::drill_id;
use vipward_core::{Digest, DrillKind};

use super::probe::Measured;
use super::report::Report;
use super::with_measured;

/// In the state directory.
pub const DIRECTORY: &str = "drills";
/// So many are kept.
const MOST: usize = 400;
/// So many of a fault make a trend.
const TREND: usize = 5;
/// The process that makes a drill.
const RUNNING: &str = "running";
/// What was added to a report.
const NOTES: &str = "notes";
/// What another machine measured.
const MEASURED: &str = "measured";

/// Where reports are.
#[derive(Clone, Debug)]
pub struct Archive {
    directory: PathBuf,
}

/// Why a report cannot be had.
#[derive(Debug, thiserror::Error)]
pub enum ArchiveError {
    /// The disk.
    #[error("{path}: {source}", path = path.display())]
    Disk {
        /// Which file or directory.
        path: PathBuf,
        /// Why not.
        source: io::Error,
    },
    /// Its text.
    #[error("{path} is no report: {source}", path = path.display())]
    Odd {
        /// Which file.
        path: PathBuf,
        /// Why not.
        source: serde_json::Error,
    },
    /// There is none.
    #[error("there is no report {0}; see `vipward drill history`")]
    None(String),
}

/// A drill that is being made.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub(super) struct Running {
    /// By that process.
    pub(super) pid: i32,
    /// When it was asked for, in seconds since 1970.
    pub(super) asked_at: u64,
    /// What is done.
    pub(super) fault: String,
}

/// A report, and whether it is as it was written.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub struct Entry {
    /// The report.
    #[serde(flatten)]
    pub report: Report,
    /// Its hash.
    pub hash: String,
    /// Whether the next report, or the journal, names another hash.
    pub changed: bool,
    /// Whether the report before it is gone.
    pub gap: bool,
    /// The hash of what another machine measured, if that was added.
    pub measured_hash: Option<String>,
    /// What was added later, one line each.
    pub notes: Vec<String>,
}

/// What is kept.
#[derive(Debug, Default)]
pub struct Kept {
    /// The oldest first.
    pub entries: Vec<Entry>,
    /// What cannot be read.
    pub odd: Vec<ArchiveError>,
}

impl Kept {
    /// Compares them with the hashes that a node's journal has, as far back as it goes.
    pub fn compare(&mut self, journal: &Path) {
        let mut told: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
        // Without a journal the chain has to do.
        let lines = journal::read(journal, None).into_iter().flatten();
        for line in lines.filter(|it| it.line.contains("drill-finished")) {
            let Ok(record) = serde_json::from_str::<serde_json::Value>(&line.line) else {
                continue;
            };
            if let (Some(id), Some(hash)) = (record["drill"].as_str(), record["report"].as_str()) {
                told.entry(id.to_owned()).or_default().insert(hash.to_owned());
            }
        }
        for entry in &mut self.entries {
            let Some(hashes) = told.get(&entry.report.id) else { continue };
            let known = |hash: &String| hashes.contains(hash);
            entry.changed |= !known(&entry.hash) || !entry.measured_hash.iter().all(known);
        }
    }
}

/// What a new report continues.
#[derive(Debug, Default)]
pub(super) struct Before {
    /// The last report.
    pub(super) id: Option<String>,
    /// Its hash.
    pub(super) hash: Option<String>,
    /// The outages of the same fault, the newest last.
    pub(super) outages: Vec<u64>,
}

/// The directory, open, and nobody's but the user's who makes drills: no other user can put a link in the way of what
/// root writes.
struct Own(OwnedFd);

impl Own {
    fn path(&self, name: &str) -> PathBuf {
        format!("/proc/self/fd/{}/{name}", self.0.as_raw_fd()).into()
    }

    /// Whole or not at all.
    fn write(&self, name: &str, bytes: &[u8]) -> io::Result<()> {
        let new = self.path(&format!("{name}.new"));
        let mut file = fs::File::create(&new)?;
        file.write_all(bytes)?;
        file.sync_all()?;
        fs::rename(new, self.path(name))
    }
}

impl Kept {
    /// One of them; the last if none is named.
    ///
    /// # Errors
    ///
    /// [`ArchiveError`] if it cannot be read, or there is none.
    pub fn take(self, id: Option<&str>) -> Result<Entry, ArchiveError> {
        let Self { entries, odd } = self;
        let mut found = entries.into_iter().rev();
        let found = found.find(|entry| id.is_none_or(|id| entry.report.id == id));
        let this = |error: &ArchiveError| id.is_some_and(|id| error.to_string().contains(id));
        found.ok_or_else(|| {
            let none = || ArchiveError::None(id.unwrap_or("yet").to_owned());
            odd.into_iter().find(this).unwrap_or_else(none)
        })
    }
}

impl Archive {
    /// That of a node, below its state directory.
    #[must_use]
    pub fn of(state: &Path) -> Self {
        Self { directory: state.join(DIRECTORY) }
    }

    fn disk(&self, name: &str) -> impl FnOnce(io::Error) -> ArchiveError {
        let path = self.directory.join(name);
        move |source| ArchiveError::Disk { path, source }
    }

    fn own(&self) -> Result<Own, ArchiveError> {
        let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let opened = rustix::fs::open(&self.directory, flags, Mode::empty());
        let directory = opened.map_err(|error| self.disk("")(error.into()))?;
        let owner = rustix::fs::fstat(&directory).map_err(|error| self.disk("")(error.into()))?;
        if owner.st_uid == rustix::process::geteuid().as_raw() {
            return Ok(Own(directory));
        }
        let why = match rustix::process::geteuid().is_root() {
            true => "it does not belong to root: move it away",
            false => "it belongs to another user: run this with sudo",
        };
        Err(self.disk("")(io::Error::new(io::ErrorKind::PermissionDenied, why)))
    }

    /// The same; there is one afterwards.
    fn made(&self) -> Result<Own, ArchiveError> {
        // The daemon shows the reports: it may read them as another user.
        let mut builder = fs::DirBuilder::new();
        builder.recursive(true).mode(0o755);
        builder.create(&self.directory).map_err(self.disk(""))?;
        self.own()
    }

    fn names(&self) -> Result<Vec<String>, ArchiveError> {
        let read = match fs::read_dir(&self.directory) {
            Ok(read) => read,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            Err(error) => return Err(self.disk("")(error)),
        };
        let names = read.flatten().filter_map(|entry| entry.file_name().into_string().ok());
        let mut names: Vec<String> =
            names.filter_map(|name| Some(name.strip_suffix(".json")?.to_owned())).collect();
        names.sort_unstable(); // By their times.
        Ok(names)
    }

    /// All of them.
    ///
    /// # Errors
    ///
    /// [`ArchiveError`] if the directory cannot be read.
    pub fn entries(&self) -> Result<Kept, ArchiveError> {
        let names = self.names()?;
        let mut kept = Kept::default();
        for name in &names {
            match self.read(name) {
                Ok(mut entry) => {
                    let before = kept.entries.last_mut();
                    let follows = before.as_ref().map(|before| &before.report.id);
                    // The oldest are let go.
                    let first = follows.is_none() && names.len() >= MOST;
                    entry.gap = entry.report.previous_id.as_ref() != follows && !first;
                    if let Some(before) = before.filter(|_| !entry.gap) {
                        before.changed = entry.report.previous.as_ref() != Some(&before.hash);
                    }
                    kept.entries.push(entry);
                }
                Err(error) => kept.odd.push(error),
            }
        }
        Ok(kept)
    }

    fn read(&self, name: &str) -> Result<Entry, ArchiveError> {
        let file = format!("{name}.json");
        let path = self.directory.join(&file);
        let bytes = fs::read(&path).map_err(self.disk(&file))?;
        let mut report: Report =
            serde_json::from_slice(&bytes).map_err(|source| ArchiveError::Odd { path, source })?;
        let beside = |what: &str| fs::read(self.directory.join(format!("{name}.{what}"))).ok();
        let notes = beside(NOTES).unwrap_or_default();
        let notes = String::from_utf8_lossy(&notes).lines().map(str::to_owned).collect();
        let mut measured_hash = None;
        if let Some(text) = beside(MEASURED)
            && let Ok(measured) = serde_json::from_slice::<Measured>(&text)
        {
            report = with_measured(report, measured);
            measured_hash = Some(hash(&text).to_string());
        }
        let hash = hash(&bytes).to_string();
        Ok(Entry { report, hash, changed: false, gap: false, measured_hash, notes })
    }

    /// One of them; the last if none is named.
    ///
    /// # Errors
    ///
    /// [`ArchiveError`].
    pub fn entry(&self, id: Option<&str>) -> Result<Entry, ArchiveError> {
        self.entries()?.take(id)
    }

    /// What a new report continues.
    pub(super) fn before(&self, fault: &str) -> Before {
        let Kept { entries, .. } = self.entries().unwrap_or_default();
        let same =
            entries.iter().filter(|it| it.report.fault == fault && it.report.verdict == "passed");
        let outages: Vec<u64> =
            same.filter_map(|it| Some(it.report.measured.as_ref()?.measured.at_most_ms)).collect();
        let skipped = outages.len().saturating_sub(TREND);
        Before {
            id: entries.last().map(|it| it.report.id.clone()),
            hash: entries.last().map(|it| it.hash.clone()),
            outages: outages.into_iter().skip(skipped).collect(),
        }
    }

    /// From that second on, the first of which there is no report: what a drill goes by.
    pub(super) fn free(&self, asked_at: u64, kind: DrillKind) -> u64 {
        let taken =
            |at: &u64| self.directory.join(drill_id(*at, kind)).with_extension("json").exists();
        (asked_at..).find(|at| !taken(at)).unwrap_or(asked_at)
    }

    /// Keeps a report. Returns its hash.
    ///
    /// # Errors
    ///
    /// [`ArchiveError`] if it cannot be written.
    pub(super) fn keep(&self, report: &Report) -> Result<Digest, ArchiveError> {
        let own = self.made()?;
        let file = format!("{}.json", report.id);
        let path = self.directory.join(&file);
        let odd = |source| ArchiveError::Odd { path: path.clone(), source };
        let mut bytes = serde_json::to_vec_pretty(report).map_err(odd)?;
        bytes.push(b'\n');
        own.write(&file, &bytes).map_err(self.disk(&file))?;
        let names = self.names()?;
        for old in names.iter().take(names.len().saturating_sub(MOST)) {
            // The next drill tries again.
            for kind in ["json", NOTES, MEASURED] {
                let _ = fs::remove_file(own.path(&format!("{old}.{kind}")));
            }
        }
        Ok(hash(&bytes))
    }

    /// Adds a line to a report, which stays as it is.
    ///
    /// # Errors
    ///
    /// [`ArchiveError`].
    pub fn note(&self, id: Option<&str>, note: &str) -> Result<Entry, ArchiveError> {
        let entry = self.entry(id)?;
        let name = format!("{}.{NOTES}", entry.report.id);
        let line = format!("{:.0} {}\n", jiff::Timestamp::now(), note.replace(['\n', '\r'], " "));
        let own = self.own()?;
        let opened = fs::OpenOptions::new().append(true).create(true).open(own.path(&name));
        opened.and_then(|mut file| file.write_all(line.as_bytes())).map_err(self.disk(&name))?;
        self.entry(Some(&entry.report.id))
    }

    /// Adds what another machine measured. The report stays as it is, and is read with it from now on. Returns the hash
    /// of what was added, too.
    ///
    /// # Errors
    ///
    /// [`ArchiveError`].
    pub(super) fn add_measured(
        &self,
        id: Option<&str>,
        measured: &Measured,
    ) -> Result<(Entry, String), ArchiveError> {
        let id = self.entry(id)?.report.id;
        let name = format!("{id}.{MEASURED}");
        let bytes = serde_json::to_vec_pretty(measured)
            .map_err(|source| ArchiveError::Odd { path: self.directory.join(&name), source })?;
        self.own()?.write(&name, &bytes).map_err(self.disk(&name))?;
        Ok((self.entry(Some(&id))?, hash(&bytes).to_string()))
    }

    /// Notes which process makes which drill; `None`: none any more.
    pub(super) fn set_running(&self, running: Option<Running>) {
        let Ok(own) = self.made() else { return }; // Then the report says why.
        // Without it `vipward drill stop` finds nothing, and Ctrl-C works.
        let _ = match running {
            Some(running) => {
                serde_json::to_vec(&running).map(|bytes| own.write(RUNNING, &bytes)).is_ok()
            }
            None => fs::remove_file(own.path(RUNNING)).is_ok(),
        };
    }

    /// The drill that was begun last, and is not over.
    fn begun(&self) -> Option<Running> {
        let own = self.own().ok()?;
        serde_json::from_slice(&fs::read(own.path(RUNNING)).ok()?).ok()
    }

    /// A drill whose process was killed.
    pub(super) fn abandoned(&self) -> Option<Running> {
        self.begun().filter(|_| self.running().is_none())
    }

    /// The process that makes a drill, if it lives.
    pub(super) fn running(&self) -> Option<i32> {
        let pid = self.begun()?.pid;
        // Of one that has ended, and was not waited for, it is empty.
        let command = fs::read(format!("/proc/{pid}/cmdline")).ok()?;
        command.split(|byte| *byte == 0).any(|word| word == b"drill").then_some(pid)
    }
}

fn hash(bytes: &[u8]) -> Digest {
    Digest(Sha256::digest(bytes).into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_drill_whose_process_is_gone_is_abandoned() {
        let state = tempfile::tempdir().unwrap();
        let archive = Archive::of(state.path());
        assert_eq!((archive.running(), archive.abandoned()), (None, None));
        // No process has that number.
        let running = Running { pid: i32::MAX, asked_at: 7, fault: "api".into() };
        archive.set_running(Some(running.clone()));
        assert_eq!((archive.running(), archive.abandoned()), (None, Some(running)));
        archive.set_running(None);
        assert_eq!(archive.abandoned(), None);
    }

    #[test]
    fn reports_are_chained_and_a_changed_one_shows() {
        let state = tempfile::tempdir().unwrap();
        let archive = Archive::of(state.path());
        assert!(archive.entries().unwrap().entries.is_empty());
        for day in 10..13 {
            let Before { id: previous_id, hash: previous, .. } = archive.before("crash");
            let id = format!("202612{day}-100000-crash");
            let fault = "crash".to_owned();
            archive
                .keep(&Report { id, fault, previous_id, previous, ..Report::default() })
                .unwrap();
        }
        let changed = |archive: &Archive| {
            archive.entries().unwrap().entries.iter().map(|it| it.changed).collect::<Vec<_>>()
        };
        assert_eq!(changed(&archive), [false; 3]);
        let noted = archive.note(Some("20261211-100000-crash"), "fixed by\nCHG-1").unwrap();
        assert!(noted.notes[0].ends_with("fixed by CHG-1"), "{:?}", noted.notes);
        assert_eq!(changed(&archive), [false; 3]);
        let path = state.path().join("drills/20261211-100000-crash.json");
        let text = fs::read_to_string(&path).unwrap();
        fs::write(&path, text.replace("\"verdict\": \"\"", "\"verdict\": \"passed\"")).unwrap();
        assert_eq!(changed(&archive), [false, true, false]);
        assert!(matches!(archive.entry(Some("x")), Err(ArchiveError::None(_))));
        // One that is gone does not accuse the others, and one that is damaged hides none.
        let marks = |archive: &Archive| {
            let kept = archive.entries().unwrap();
            let marks = kept.entries.iter().map(|it| (it.changed, it.gap)).collect::<Vec<_>>();
            (marks, kept.odd.len())
        };
        fs::write(&path, "{").unwrap();
        assert_eq!(marks(&archive), (vec![(false, false), (false, true)], 1));
        assert!(matches!(
            archive.entry(Some("20261211-100000-crash")),
            Err(ArchiveError::Odd { .. })
        ));
        fs::remove_file(&path).unwrap();
        assert_eq!(marks(&archive), (vec![(false, false), (false, true)], 0));
    }

    #[test]
    fn the_journal_accuses_the_newest_report_too() {
        let state = tempfile::tempdir().unwrap();
        let archive = Archive::of(state.path());
        let report = Report { id: "x".into(), ..Report::default() };
        let hash = archive.keep(&report).unwrap();
        let line = |report: &str| {
            let told = serde_json::json!({
                "seq": 1, "at": "2026-12-18T21:30:00.000Z", "node": "a", "boot": "b",
                "event": "drill-finished", "drill": "x", "report": report,
            });
            fs::write(state.path().join("journal.jsonl"), format!("{told}\n")).unwrap();
            let mut kept = archive.entries().unwrap();
            kept.compare(state.path());
            kept.entries[0].changed
        };
        assert_eq!((line(&hash.to_string()), line("sha256:00")), (false, true));
    }

    #[test]
    fn what_another_machine_measured_is_kept_beside_the_report() {
        let state = tempfile::tempdir().unwrap();
        let archive = Archive::of(state.path());
        let verdict = "inconclusive".to_owned();
        let hash = archive.keep(&Report { id: "x".into(), verdict, ..Report::default() }).unwrap();
        let measured = Measured { due: 100, answered: 100, ..Measured::default() };
        let (entry, added) = archive.add_measured(None, &measured).unwrap();
        assert_eq!(entry.report.measured.unwrap().by, "another machine");
        let again = archive.entry(Some("x")).unwrap();
        assert_eq!((again.hash, again.measured_hash), (hash.to_string(), Some(added)));
    }

    #[test]
    fn nothing_is_written_through_a_link() {
        let state = tempfile::tempdir().unwrap();
        std::os::unix::fs::symlink("/tmp", state.path().join(DIRECTORY)).unwrap();
        let archive = Archive::of(state.path());
        assert!(archive.keep(&Report::default()).is_err());
    }
}

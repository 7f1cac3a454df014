//! The scan loop. It rescans when a file changes, when the load balancer reloads, and periodically for changes that
//! cause no notification.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{mpsc, oneshot};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep_until, timeout};
use vipward_core::{ConfigScan, Digest, Input};
use vipward_manifest::{EntryName, ExternalInputs, Manifest, Scanner};
use vipward_sys::machine_boot;
use vipward_sys::redaction::Audience;
use vipward_sys::tick;

use super::changes::FileChanges;
use super::{
    ConfigSnapshot, ConsistencyChecker, ConsistencyError, ManifestPeers, ScanTaskState, Settings,
    command_output,
};
use crate::update_if_changed;

/// How many scan requests may be queued.
pub(super) const REQUEST_CAPACITY: usize = 16;
/// How often commands are rerun and files are rescanned without a trigger.
const SCAN_INTERVAL: Duration = Duration::from_secs(10);
/// How often to check whether the load balancer, if there is one, has reloaded.
const RELOAD_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The same while changes are unapplied, because a reload usually follows soon.
const PENDING_RELOAD_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The minimum pause before a file change triggers the next scan, so that constantly changing files cannot occupy a
/// CPU. The pause is also at least [`SCAN_DELAY_FACTOR`] times the duration of the last scan, up to [`SCAN_INTERVAL`].
const MIN_SCAN_DELAY: Duration = Duration::from_millis(100);
const SCAN_DELAY_FACTOR: u32 = 5;
/// How long a planned move waits for a scan.
pub const REFRESH_TIMEOUT: Duration = Duration::from_secs(2);
/// How many entries one message names.
const MAX_NAMED_ENTRIES: usize = 3;

/// A request for a scan that begins after the request was made.
pub(super) struct Request {
    pub(super) reply: oneshot::Sender<Arc<ConfigSnapshot>>,
}

impl<P: ManifestPeers> ConsistencyChecker<P> {
    /// Tells the core of the latest file changes, so that a planned move directly after one does not revert it. The
    /// move goes ahead with the previous scan if the disk or a command is too slow.
    pub async fn refresh(&self) {
        let _ = timeout(REFRESH_TIMEOUT, self.scan_now()).await;
    }

    /// Waits for a new scan, rather than using the last snapshot.
    pub(super) async fn scan_now(&self) -> Result<Arc<ConfigSnapshot>, ConsistencyError> {
        let (reply, known) = oneshot::channel();
        self.rescan.send(Request { reply }).await.map_err(|_| ConsistencyError::Stopping)?;
        known.await.map_err(|_| ConsistencyError::Stopping)
    }
}

pub(super) async fn run<P: ManifestPeers>(
    consistency: ConsistencyChecker<P>,
    ScanTaskState { mut requests, notifier, history }: ScanTaskState,
    inputs: mpsc::Sender<Input>,
) {
    let mut seen = FileChanges::by(notifier);
    let mut changes = consistency.settings.clone();
    let mut reported: Option<ConfigScan> = None;
    let mut remarked: Vec<String> = Vec::new();
    let mut logged_failures = BTreeMap::new();
    let machine_boot = machine_boot::id().unwrap_or_default();

    loop {
        let settings = Arc::clone(&changes.borrow_and_update());
        let rules = match settings.rules(settings.me) {
            Ok(rules) => Arc::new(rules),
            Err(why) => {
                // Not expected, because the configuration has already been validated.
                tracing::error!("the configuration of this node cannot be read: {why}");
                if changes.changed().await.is_err() {
                    return;
                }
                continue;
            }
        };

        seen.follow(rules.files.clone());
        let mut scanner = Scanner::new((*rules).clone());
        if let Some(history) = history.borrow().clone() {
            scanner.inherit(history, machine_boot);
        }
        let mut scanner = Some(scanner);
        let mut waiting: Vec<Request> = Vec::new();

        loop {
            while let Ok(request) = requests.try_recv() {
                waiting.push(request);
            }

            let began = Instant::now();
            let outside = command_output::outside(&settings, consistency.timeouts.command).await;
            let Some((back, outside, manifest)) = scan(scanner.take(), outside).await else {
                return;
            };
            if let Some(latest) = back.history(machine_boot) {
                update_if_changed(&history, Some(latest));
            }

            let failures = command_failures(&outside);
            for (name, failure) in &failures {
                if !logged_failures.contains_key(name) {
                    tracing::warn!("[consistency]: {failure}");
                }
            }
            logged_failures = failures;

            let remarks = back.remarks().to_vec();
            for remark in remarks.iter().filter(|remark| !remarked.contains(remark)) {
                tracing::warn!("[consistency]: {remark}");
            }
            remarked.clone_from(&remarks);

            let known = Arc::new(ConfigSnapshot {
                digest: manifest.digest(),
                remarks,
                manifest,
                outside,
                scanned: Arc::clone(&rules),
            });
            let inventory = inventory(&known, &back, machine_boot);
            consistency.known.send_replace(Some(Arc::clone(&known)));

            // A repair may still roll back its files, so they are not reported until it has ended.
            let repairing = consistency.repairing.try_lock().is_err();
            if reported.as_ref() != Some(&inventory) && !repairing {
                if inputs.send(Input::Manifest(inventory.clone())).await.is_err() {
                    return;
                }
                reported = Some(inventory.clone());
            }
            for request in waiting.drain(..) {
                let _ = request.reply.send(Arc::clone(&known)); // The caller may have left.
            }

            let rest = Instant::now()
                + (began.elapsed() * SCAN_DELAY_FACTOR).clamp(MIN_SCAN_DELAY, SCAN_INTERVAL);
            let triggers =
                ScanTriggers { requests: &mut requests, settings: &mut changes, files: &mut seen };
            let look = match (&rules.applied, inventory.is_applied()) {
                (None, _) => SCAN_INTERVAL,
                (Some(_), true) => RELOAD_POLL_INTERVAL,
                (Some(_), false) => PENDING_RELOAD_POLL_INTERVAL,
            };
            match pause(back, (rest, look), triggers, &mut waiting).await {
                Some((back, WakeReason::Again)) => scanner = Some(back),
                Some((_, WakeReason::Settings)) => break,
                None => return,
            }
        }

        for request in waiting {
            // Requests that were waiting when the settings changed are served by the next scanner.
            let _ = consistency.rescan.try_send(request);
        }
    }
}

enum WakeReason {
    Again,
    Settings,
}

/// The sources of events that trigger a scan.
struct ScanTriggers<'a> {
    requests: &'a mut mpsc::Receiver<Request>,
    settings: &'a mut tokio::sync::watch::Receiver<Arc<Settings>>,
    files: &'a mut FileChanges,
}

/// Waits for a reason to scan. A file change counts only after `rest`, and the load balancer is polled for a reload at
/// the interval `look_every`. Returns `None` at shutdown.
async fn pause(
    scanner: Scanner,
    (rest, look_every): (Instant, Duration),
    triggers: ScanTriggers<'_>,
    waiting: &mut Vec<Request>,
) -> Option<(Scanner, WakeReason)> {
    let ScanTriggers { requests, settings, files } = triggers;
    let until = Instant::now() + SCAN_INTERVAL;
    let mut scanner = Some(scanner);
    let mut look = tick::after(look_every);
    let mut changed_files = false;

    loop {
        tokio::select! {
            request = requests.recv() => {
                waiting.push(request?);
                return Some((scanner?, WakeReason::Again));
            }
            changed = settings.changed() => {
                changed.ok()?;
                return Some((scanner?, WakeReason::Settings));
            }
            () = files.next(), if !changed_files => changed_files = true,
            () = sleep_until(rest), if changed_files => return Some((scanner?, WakeReason::Again)),
            () = sleep_until(look.min(until)) => {
                let asked = scanner.take()?;
                let (back, reloaded) = spawn_blocking(move || {
                    let reloaded = asked.reloaded();
                    (asked, reloaded)
                }).await.ok()?;
                if reloaded || Instant::now() >= until {
                    return Some((back, WakeReason::Again));
                }
                scanner = Some(back);
                look = tick::after(look_every);
            }
        }
    }
}

async fn scan(
    scanner: Option<Scanner>,
    outside: ExternalInputs,
) -> Option<(Scanner, ExternalInputs, Manifest)> {
    let mut scanner = scanner?;
    let scanned = spawn_blocking(move || {
        let manifest = scanner.scan(&outside);
        (scanner, outside, manifest)
    });
    scanned.await.ok()
}

/// The summary of a one-off scan.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct ScanSummary {
    /// The digest of the configuration on disk, loaded or not.
    pub contents: Digest,
    /// How many entries are compared.
    pub entries: usize,
    /// The files among them.
    pub files: Vec<PathBuf>,
    /// The files that could not be read.
    pub unreadable: Vec<UnreadableFile>,
    /// Why each other entry, such as a command's output, could not be read.
    pub failures: Vec<String>,
    /// Warnings that are not differences.
    pub remarks: Vec<String>,
}

/// A file or directory that a scan could not read.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct UnreadableFile {
    /// Its path.
    pub path: PathBuf,
    /// The path and the error, as printable text.
    pub message: String,
    /// Whether the cause is a lack of permission.
    pub is_denied: bool,
}

/// Scans this node's configuration once, without a daemon.
///
/// # Errors
///
/// [`ConsistencyError`] if the rules are invalid or the scan is interrupted.
pub async fn scan_once(settings: &Settings) -> Result<ScanSummary, ConsistencyError> {
    let scanner = Scanner::new(settings.rules(settings.me)?);
    let outside =
        command_output::outside(settings, super::CommandTimeouts::default().command).await;
    let scanned = scan(Some(scanner), outside).await;
    let (scanner, outside, manifest) = scanned.ok_or(ConsistencyError::Interrupted)?;

    let mut of_commands = command_failures(&outside);
    let others = manifest.problems().filter(|(name, _)| name.path().is_none());
    let failures =
        others.map(|(name, why)| of_commands.remove(name).unwrap_or_else(|| problem((name, why))));
    let files = manifest.entries.keys().filter_map(|name| match name {
        EntryName::File(path) => Some(path.into()),
        EntryName::Shared
        | EntryName::Command(_)
        | EntryName::Package(_)
        | EntryName::Unmounted(_) => None,
    });
    Ok(ScanSummary {
        contents: Digest(manifest.contents_digest().0),
        entries: manifest.entries.len(),
        files: files.collect(),
        unreadable: unreadable_files(&manifest),
        failures: failures.collect(),
        remarks: scanner.remarks().to_vec(),
    })
}

impl Settings {
    /// The compared files, as the calling thread finds them. Blocks.
    ///
    /// # Errors
    ///
    /// [`ConsistencyError`] if the rules are invalid.
    pub fn scan_files(&self) -> Result<Manifest, ConsistencyError> {
        let rules = vipward_manifest::Settings { applied: None, ..self.rules(self.me)? };
        Ok(Scanner::new(rules).scan(&ExternalInputs::default()))
    }
}

/// The files and directories of `manifest` that could not be read.
#[must_use]
pub fn unreadable_files(manifest: &Manifest) -> Vec<UnreadableFile> {
    let files = manifest.entries.iter().filter_map(|(name, entry)| {
        let message = problem((name, entry.problem.as_deref()?));
        Some(UnreadableFile { path: name.path()?.into(), message, is_denied: entry.is_denied })
    });
    files.collect()
}

fn problem((name, why): (&EntryName, &str)) -> String {
    format!("{}: {}", name.describe(), vipward_sys::terminal::printable(why))
}

/// An operator's message for each command that has failed, with its arguments and the end of its output.
fn command_failures(outside: &ExternalInputs) -> BTreeMap<EntryName, String> {
    let failures = outside.commands.iter().filter_map(|(command, result)| {
        let (name, why) = (EntryName::Command(command.clone()), result.as_ref().err()?);
        let message = format!("{}: {}", name.describe_for(Audience::Operator), why.full());
        Some((name, message))
    });
    failures.collect()
}

/// Summarizes a scan for the core.
fn inventory(known: &ConfigSnapshot, scanner: &Scanner, machine_boot: &str) -> ConfigScan {
    let manifest = &known.manifest;
    let unapplied = manifest.unapplied().take(MAX_NAMED_ENTRIES).map(|name| name.describe().into());
    ConfigScan {
        digest: Digest(known.digest.0),
        contents: Digest(manifest.contents_digest().0),
        loadable: Digest(manifest.loadable_digest().0),
        at_load: scanner.digest_at_load(manifest).map(|digest| Digest(digest.0)),
        shared: Digest(known.outside.shared.digest.0),
        unapplied: unapplied.collect(),
        stopped: scanner.is_stopped(),
        reload_id: scanner.reload_id(machine_boot).map(|id| Digest(id.0)),
        problems: manifest
            .problems()
            .take(MAX_NAMED_ENTRIES)
            .map(|it| problem(it).into())
            .collect(),
    }
}

//! Handles Unix signals: SIGTERM and SIGINT stop the daemon, and SIGHUP reloads the configuration. Also serves
//! `vipward reload`, and notifies systemd and its watchdog.

mod addresses;
pub(super) mod limits;
mod supplied;
pub(super) mod unloaded_file;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::oneshot;
use tokio::task::spawn_blocking;
use tokio::time::timeout;
use tokio_util::task::AbortOnDropHandle;
use vipward_admin::api::{KeyChangeDocument, ReloadDocument, ReloadRequest};
use vipward_admin::journal::Record;
use vipward_config as config;
use vipward_core::Timestamp;
use vipward_core::{AlarmName, Clearance, Digest, Input};
use vipward_host::consistency::{REFRESH_TIMEOUT, Settings, scan_once};
use vipward_sys::clock;
use vipward_sys::redaction::Redacted;
use vipward_transport as transport;

use self::limits::restart_only_changes;
use crate::daemon::admin::handler::AdminHandler;
use crate::daemon::lifecycle::identity::{NodeIdentity, identify_in};
use crate::daemon::lifecycle::start::{Daemon, read_keys};
use crate::daemon::lifecycle::startup_checks::machine_problems;
use crate::daemon::lifecycle::subsystems::Subsystems;
use crate::daemon::peers::certificates::PendingCertificates;
use crate::daemon::translate;

/// How often the configuration file is read again after a rejected reload.
const RECHECK_INTERVAL: Duration = Duration::from_secs(10);
/// The public form of an error that may quote a setting.
const UNUSABLE_SETTINGS: &str = "the settings cannot be used on this machine";

/// The state that a reload reads and changes.
struct Reloader<'a> {
    daemon: &'a mut Daemon,
    subsystems: &'a mut Subsystems,
    /// The text of the active configuration file.
    running: Option<Vec<u8>>,
    /// The cause of the last rejected reload, until the problem is resolved.
    refused: Option<RejectionCause>,
    stop_requested: Option<Timestamp>,
}

/// The cause of a rejected reload.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum RejectionCause {
    /// The configuration file. The problem clears when the file matches the active configuration again.
    File,
    /// Something that the file refers to, such as the key file. Only a successful reload clears the problem.
    Other,
}

/// Why a reload was rejected.
struct Rejection {
    /// One problem on each line.
    problems: Redacted,
    /// Whether the file is valid, and each problem already names the procedure for its change.
    is_file_valid: bool,
}

impl<Text: Into<Redacted>> From<Text> for Rejection {
    fn from(problems: Text) -> Self {
        Self { problems: problems.into(), is_file_valid: false }
    }
}

/// Installs a handler for a Unix signal. Logs an error and returns `None` on failure.
pub(crate) fn listen(kind: SignalKind) -> Option<Signal> {
    match signal(kind) {
        Ok(signal) => Some(signal),
        Err(error) => {
            tracing::error!(%error, "cannot install a signal handler; the default action applies");
            None
        }
    }
}

/// Handles signals until the event loop has stopped, and returns when the stop began.
pub(super) async fn handle_signals(
    daemon: &mut Daemon,
    subsystems: &mut Subsystems,
    mut hangup: Option<Signal>,
    mut ended: oneshot::Receiver<()>,
) -> Timestamp {
    let mut reloader =
        Reloader { daemon, subsystems, running: None, refused: None, stop_requested: None };
    let mut term = listen(SignalKind::terminate());
    let mut interrupt = listen(SignalKind::interrupt());

    notify_systemd(&[sd_notify::NotifyState::Ready]);
    reloader.running = reloader.text().await;
    let mut pace = tokio::time::interval(RECHECK_INTERVAL);

    // A separate task, because a reload reads files from a disk that may hang.
    let _watchdog =
        AbortOnDropHandle::new(tokio::spawn(watch(Arc::clone(&reloader.subsystems.handler))));

    loop {
        tokio::select! {
            _ = &mut ended => return reloader.stop_requested.unwrap_or_else(clock::now),
            () = arrived(&mut term) => reloader.stop().await,
            () = arrived(&mut interrupt) => reloader.stop().await,
            () = arrived(&mut hangup) => drop(reloader.reload(false, None).await),
            Some(request) = reloader.subsystems.reload_requests.recv() => reloader.answer(request).await,
            Ok(()) = reloader.subsystems.supply.changed() => supplied::install(reloader.daemon, reloader.subsystems).await,
            _ = pace.tick() => reloader.recheck().await,
        }
    }
}

async fn arrived(signal: &mut Option<Signal>) {
    match signal {
        Some(signal) => {
            signal.recv().await;
        }
        None => std::future::pending().await,
    }
}

/// Notifies systemd's watchdog while the event loop responds, so that systemd detects a stuck loop.
async fn watch(handler: Arc<AdminHandler>) {
    let every = sd_notify::watchdog_enabled().filter(|every| !every.is_zero());
    let Some(every) = every else { return };

    let mut pace = tokio::time::interval(every / 3);
    loop {
        pace.tick().await;
        if handler.is_alive().await {
            notify_systemd(&[sd_notify::NotifyState::Watchdog]);
        }
    }
}

fn notify_systemd(state: &[sd_notify::NotifyState<'_>]) {
    if let Err(error) = sd_notify::notify(state) {
        tracing::debug!(%error, "cannot notify systemd");
    }
}

/// Reads from disk with a timeout, because no signal is handled meanwhile.
async fn from_disk<T: Send + 'static>(
    what: &str,
    read: impl FnOnce() -> T + Send + 'static,
) -> Result<T, String> {
    const DISK_READ_TIMEOUT: Duration = Duration::from_secs(5);
    match timeout(DISK_READ_TIMEOUT, spawn_blocking(read)).await {
        Ok(Ok(read)) => Ok(read),
        Ok(Err(error)) => Err(error.to_string()),
        Err(_) => {
            Err(format!("reading {what} timed out after {DISK_READ_TIMEOUT:?}: check the disk"))
        }
    }
}

/// The digest of the files that the next start will find, if `vipward.toml` has a valid edit that was not reloaded.
async fn contents_after_restart(daemon: &Daemon) -> Option<Digest> {
    let path = daemon.options.config.clone();
    let edited = spawn_blocking(move || config::load(&path)).await.ok()?.ok()?;
    if edited.digest == daemon.identified.config.digest {
        return None;
    }

    let core = translate::core(&edited, &daemon.identified.name).ok()?;
    if !core.scanned {
        return Some(edited.digest);
    }
    Some(scan_once(&Settings::new(&edited, core.me)).await.ok()?.contents)
}

/// Completes `result` with the outcome of reloading the file at `path`.
fn describe(result: &mut ReloadDocument, outcome: &Result<(), Rejection>, path: &Path) {
    result.accepted = outcome.is_ok();
    if let Err(Rejection { problems, .. }) = outcome {
        let lines =
            problems.full().lines().map(|line| line.strip_prefix("error: ").unwrap_or(line));
        result.problems = lines.map(str::to_owned).collect();
    }

    let summary = match (result.accepted, result.dry_run) {
        (true, false) => "was reloaded",
        (true, true) => "would be accepted",
        (false, false) => "was refused, and the previous configuration is still active",
        (false, true) => "would be refused",
    };
    let unchanged = result.accepted && result.changes.is_empty();
    let detail = if unchanged { "; its settings are unchanged" } else { "" };
    result.message = format!("{} {summary}{detail}", path.display());
}

impl Reloader<'_> {
    async fn stop(&mut self) {
        self.stop_requested.get_or_insert_with(clock::now);
        tracing::info!("shutdown requested");
        notify_systemd(&[sd_notify::NotifyState::Stopping]);

        // A stop cannot be refused, but the log shows that it went against the advice of `status`.
        let verdicts =
            self.subsystems.handler.status().await.into_iter().flat_map(|status| status.verdict);
        for verdict in verdicts.filter(|verdict| verdict.clearance != Clearance::Granted) {
            tracing::warn!(
                caution = verdict.safe.as_deref(),
                "stopping while {}",
                verdict.sentence
            );
        }

        // The event loop may have stopped already, so send errors are ignored.
        if vipward_sys::systemd::is_shutting_down().await {
            let _ = self.daemon.context.inputs.send(Input::ShutsDown).await;
        } else if vipward_sys::systemd::is_restarting().await {
            let _ = self.daemon.context.inputs.send(Input::Restarts).await;
        }
        // An edit just before the stop must not be mistaken for an edit while the daemon was stopped.
        let ((), next_contents) = tokio::join!(
            self.subsystems.handler.consistency.refresh(),
            timeout(REFRESH_TIMEOUT, contents_after_restart(self.daemon)),
        );
        if let Ok(Some(contents)) = next_contents {
            let _ = self.daemon.context.inputs.send(Input::NextContents(contents)).await;
        }
        let _ = self.daemon.context.inputs.send(Input::Stop).await;
    }

    async fn answer(&mut self, ReloadRequest { command, candidate, by, reply }: ReloadRequest) {
        if candidate.is_some() {
            let mut result = ReloadDocument { dry_run: true, ..ReloadDocument::default() };
            let outcome = self.try_reload(candidate, &mut result).await;
            describe(&mut result, &outcome, &self.daemon.options.config);
            let _ = reply.send(result);
            return;
        }

        // A request whose caller has given up must not apply a file at some later time.
        if !reply.is_closed() {
            let _ = reply.send(self.reload(command.dry_run, Some(by.as_str())).await);
        }
    }

    /// Reloads the configuration for the user `by`, or for SIGHUP. A dry run leaves no event and no alarm.
    async fn reload(&mut self, dry_run: bool, by: Option<&str>) -> ReloadDocument {
        let mut result = ReloadDocument { dry_run, ..ReloadDocument::default() };
        let outcome = self.try_reload(None, &mut result).await;
        describe(&mut result, &outcome, &self.daemon.options.config);

        match outcome {
            Ok(()) | Err(_) if dry_run => {}
            Ok(()) => {
                self.daemon.journal.write(Record::new("reloaded").with("by", by));
                tracing::info!(path = %self.daemon.options.config.display(), "configuration reloaded");
                self.running = self.text().await;
                self.report_rejection(None).await;
            }
            Err(rejection) => {
                let same = self.running.is_some() && self.text().await == self.running;
                let what = if same { RejectionCause::Other } else { RejectionCause::File };
                self.report_rejection(Some((what, &rejection))).await;

                let problems = rejection.problems;
                for problem in problems.full().lines() {
                    tracing::error!("reload refused, nothing was changed: {problem}");
                }
                let path = self.daemon.options.config.display().to_string();
                let record = Record::new("reload-refused").with("path", path).with("by", by);
                self.daemon.journal.write(record.with_reason(Some(&problems)));
            }
        }

        result
    }

    async fn text(&self) -> Option<Vec<u8>> {
        let path = self.daemon.options.config.clone();
        from_disk("the configuration", move || vipward_sys::file::read(path)).await.ok()?.ok()
    }

    /// Clears a rejected reload if the file on disk matches the active configuration again.
    async fn recheck(&mut self) {
        if self.refused == Some(RejectionCause::File)
            && self.running.is_some()
            && self.text().await == self.running
        {
            self.report_rejection(None).await;
        }
    }

    async fn report_rejection(&mut self, refused: Option<(RejectionCause, &Rejection)>) {
        if refused.is_none() && self.refused.is_none() {
            return;
        }

        self.refused = refused.map(|(what, _)| what);
        let problems = refused.map(|(_, rejection)| {
            let reasons = rejection.problems.public().lines().collect::<Vec<_>>().join("; ");
            let remedy = match rejection.is_file_valid {
                true => "or restore the file and run `sudo vipward reload`",
                false if rejection.problems.details().is_some() => {
                    "fix the file before the daemon restarts, and run `sudo vipward reload`, which shows the details"
                }
                false => {
                    "fix the file before the daemon restarts, and run `sudo vipward reload`"
                }
            };
            let path = self.daemon.options.config.display();
            format!("reloading {path} failed, and the previous configuration is still active: {reasons}; {remedy}")
        });

        let problems = problems.into_iter().map(Into::into).collect();
        // This fails only while the daemon is stopping.
        let _ = self
            .daemon
            .context
            .inputs
            .send(Input::Problems { with: AlarmName::ReloadRefused, problems })
            .await;
    }

    /// Validates the file, records its changes and warnings in `result`, and applies it unless this is a dry run.
    /// `candidate` takes the place of the file's text.
    async fn try_reload(
        &mut self,
        candidate: Option<String>,
        result: &mut ReloadDocument,
    ) -> Result<(), Rejection> {
        let node = self.daemon.options.node.as_deref().unwrap_or(&self.daemon.identified.name);
        let path = self.daemon.options.config.clone();
        let load = move || match candidate {
            Some(text) => config::parse(&text, &path.display().to_string()),
            None => config::load(&path),
        };
        let config = from_disk("the configuration", load).await?;
        let config = config.map_err(|errors| errors.redacted())?;

        for (key, change) in config.changes_since(&self.daemon.identified.config) {
            result.changes.push(KeyChangeDocument { key, change: change.as_str().to_owned() });
        }
        result.warnings = config.warnings.iter().map(ToString::to_string).collect();

        if config.node(node).is_err() {
            return Err(format!(
                "[[nodes]]: {node} is no longer in the file: stop this daemon, which switches its groups over"
            ).into());
        }
        let new = identify_in(config, &self.daemon.options.config, Some(node)).await;
        let new = new.map_err(|error| Redacted::new(UNUSABLE_SETTINGS, error.to_string()))?;
        let mut new = new.in_places_of(&self.daemon.identified);
        // Their supplier withdraws those that the new file makes unnecessary.
        new.config.set_supplied_checks(self.daemon.identified.config.supplied_checks());

        let mut refusals = restart_only_changes(
            &self.daemon.identified.config,
            &new.config,
            &self.daemon.identified.name,
        );
        let core = translate::core(&new.config, &new.name);
        let core =
            Arc::new(core.map_err(|error| Redacted::new(UNUSABLE_SETTINGS, error.to_string()))?);
        let of_core = self.subsystems.handler.refusals(Arc::clone(&core)).await;
        if new.config.nodes.len() > transport::MAX_NODE_IDS {
            refusals.push("[[nodes]]: too many membership changes since the daemon started; restart the daemon".into());
        }
        refusals.extend(addresses::refusals(self.daemon, &new).await);
        refusals.extend(of_core.ok_or("the daemon is stopping")?);
        if !refusals.is_empty() {
            return Err(Rejection { problems: refusals.join("\n").into(), is_file_valid: true });
        }

        // A membership change takes effect only once it is on disk (rule: stored membership).
        let full_disk = match new.config.nodes == self.daemon.identified.config.nodes {
            true => config::FullDisk::Tolerated,
            false => config::FullDisk::Reported,
        };

        // Refuse a file that would fail at the next start, while this daemon is still serving.
        let file = new.config.clone();
        let unfit = from_disk("the key file", move || machine_problems(&file, full_disk)).await?;
        if !unfit.is_empty() {
            let problems: Vec<_> = unfit.iter().map(config::ConfigProblem::redacted).collect();
            return Err(Redacted::join(&problems, "\n").into());
        }

        // A key rotation changes the file's content but not its path, so every reload reads it.
        let path = new.config.key_file.clone();
        let keys = from_disk("the key file", move || read_keys(&path)).await?;
        let keys =
            keys.map_err(|error| Redacted::new("security.key_file: rejected", error.to_string()))?;
        let certificates = self.read_certificates(&new).await?;

        // Nothing above this point may have a side effect.
        if result.dry_run {
            return Ok(());
        }

        self.daemon.names.send_replace(Arc::new(translate::names(
            &new.config,
            new.me,
            self.daemon.boot,
        )));
        self.daemon.cloud.provider().reload(translate::cloud(&new.config, new.me));
        if let Some(arbiter) = &self.daemon.arbiter {
            arbiter.reload(translate::record_names(&new.config, &new.name));
        }
        self.daemon.nodes.send_replace(translate::node_names(&new.config));

        let links = translate::links(
            &new.config,
            new.me,
            self.daemon.boot,
            keys,
            &self.daemon.options.listen_links,
        );
        let links = transport::Settings { tls: self.daemon.certificates.subscribe(), ..links };
        let applied = self.subsystems.handler.set_links(links).await
            && addresses::install(self.daemon, self.subsystems, &new).await
            && self.daemon.context.inputs.send(Input::Reload(core)).await.is_ok();
        if !applied {
            return Err("the daemon is stopping".into());
        }

        self.daemon.certificates.replace(certificates);
        self.subsystems.reload(&new.config, new.me);
        for warning in &new.config.warnings {
            tracing::warn!("{warning}");
        }

        self.daemon.identified = new;
        Ok(())
    }

    async fn read_certificates(&self, new: &NodeIdentity) -> Result<PendingCertificates, String> {
        let names = Arc::clone(&self.daemon.names.borrow());
        let in_clear: Vec<_> = self
            .daemon
            .stats
            .plaintext_peers()
            .into_iter()
            .map(|peer| names.node(peer).to_owned())
            .collect();

        let certificates = Arc::clone(&self.daemon.certificates);
        let (config, name) = (new.config.clone(), new.name.clone());
        from_disk("a certificate", move || certificates.reload(&config, &name, &in_clear)).await?
    }
}

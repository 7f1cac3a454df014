//! Loads the TLS certificates of the links at startup, on reload, and whenever their files change, because renewal
//! tools send no signal.

use std::collections::BTreeSet;
use std::fs;
use std::io::Read as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use sha2::{Digest as _, Sha256};
use tokio::sync::{mpsc, watch};
use vipward_admin::names::Names;
use vipward_admin::telemetry::Metrics;
use vipward_config::{self as config, Config, ConfigProblem};
use vipward_core::{AlarmName, Input};
use vipward_transport::{Identity, IdentityError, Pem, Stats, Tls};

/// How often the files are checked for changes.
const POLL_INTERVAL: Duration = Duration::from_secs(3);

/// How long before a certificate expires an alarm is raised. Capped at a fifth of its validity period.
const EXPIRY_WARNING_PERIOD: Duration = Duration::from_secs(14 * 24 * 60 * 60);

/// The maximum size of a PEM file in bytes: enough for dozens of certificates.
const MAX_FILE_SIZE: u64 = 256 << 10;

/// The current TLS settings of the links, and the files that they were loaded from.
pub(crate) struct Certificates {
    tls: watch::Sender<Tls>,
    files: Mutex<FileState>,
}

/// The certificate files and the result of loading them.
#[derive(Clone)]
struct FileState {
    config: Config,
    /// This node's name.
    name: String,
    /// The content in use.
    used: Option<ContentHash>,
    /// The content at the last poll.
    last: Option<ContentHash>,
    /// Why the current content is not in use.
    refused: Option<String>,
}

/// A hash of the certificate, key and CA files.
type ContentHash = [u8; 32];

/// Certificates that a reload has read but not yet applied.
pub(crate) struct PendingCertificates(Tls, FileState);

impl Certificates {
    /// Reads the files that the configuration specifies for the node `name`.
    pub(crate) fn read(config: &Config, name: &str) -> Result<Self, ConfigProblem> {
        let (tls, used) = match &config.tls {
            None => (Tls::Off, None),
            Some(files) => {
                let (identity, content) = load(config, files, name)?;
                (policy(files, Arc::new(identity)), Some(content))
            }
        };

        let (config, name) = (config.clone(), name.to_owned());
        let files = FileState { config, name, used, last: used, refused: None };
        Ok(Self { tls: watch::Sender::new(tls), files: Mutex::new(files) })
    }

    /// Subscribes to the TLS settings.
    pub(crate) fn subscribe(&self) -> watch::Receiver<Tls> {
        self.tls.subscribe()
    }

    /// Returns the expiry time of this node's certificate, if it has one.
    pub(crate) fn expiry_time(&self) -> Option<String> {
        self.tls.borrow().identity().map(|identity| identity.expiry_time())
    }

    /// Reads the files of a new configuration. `in_clear` lists the peers that are connected without TLS.
    pub(crate) fn reload(
        &self,
        config: &Config,
        name: &str,
        in_clear: &[String],
    ) -> Result<PendingCertificates, String> {
        let new = Self::read(config, name).map_err(|problem| problem.to_string())?;
        let new_files = new.files().clone();
        let mut tls = new.tls.borrow().clone();
        let now = self.tls.borrow().clone();

        if tls.is_required() && !now.is_required() && !in_clear.is_empty() {
            let who = in_clear.join(" and ");
            let remedy =
                "enable TLS with `required = false` on all nodes first, and only then require it";
            let problem =
                format!("{who} would become unreachable because of a TLS mismatch; {remedy}");
            return Err(config.problem("security.tls", problem).to_string());
        }

        // Reusing an unchanged certificate keeps its connections open.
        if new_files.used == self.files().used
            && let (Some(identity), Some(files)) = (now.identity(), &config.tls)
        {
            tls = policy(files, Arc::clone(identity));
        }

        Ok(PendingCertificates(tls, new_files))
    }

    /// Applies the certificates that [`Self::reload`] read.
    pub(crate) fn replace(&self, PendingCertificates(tls, files): PendingCertificates) {
        *self.files() = files;
        self.tls.send_replace(tls);
    }

    /// Watches the files, and reports problems with this node's or a peer's certificate to the core.
    pub(crate) async fn follow(
        self: Arc<Self>,
        stats: Arc<Stats>,
        names: watch::Receiver<Arc<Names>>,
        inputs: mpsc::Sender<Input>,
        metrics: Metrics,
    ) {
        let mut pace = tokio::time::interval(POLL_INTERVAL);
        pace.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let mut reported = Vec::new();

        loop {
            pace.tick().await;

            let this = Arc::clone(&self);
            let has_files = self.tls.borrow().identity().is_some();
            // A hung disk blocks only this task.
            if has_files && tokio::task::spawn_blocking(move || this.poll_files()).await.is_err() {
                return;
            }

            let problems = self.problems(&stats, &Arc::clone(&names.borrow()));
            if let Some(identity) = self.tls.borrow().identity() {
                metrics.certificate_expiry(identity.time_to_expiry());
            }

            if problems != reported {
                reported.clone_from(&problems);
                let problems = problems.into_iter().map(Arc::from).collect();
                if inputs
                    .send(Input::Problems { with: AlarmName::Certificate, problems })
                    .await
                    .is_err()
                {
                    return;
                }
            }
        }
    }

    /// Applies changed files if they are valid. Never runs concurrently with a reload.
    fn poll_files(&self) {
        let mut state = self.files();
        let Some(files) = &state.config.tls else { return };
        let content = contents(&state.config, files).ok().map(|(_, content)| content);

        if content.is_some() && content == state.used {
            state.refused = None;
        } else {
            match load(&state.config, files, &state.name) {
                Ok((identity, content)) => {
                    tracing::info!(ends = identity.expiry_time(), "the certificate was renewed");
                    self.tls.send_replace(policy(files, Arc::new(identity)));
                    state.used = Some(content);
                    state.refused = None;
                }
                // Renewal tools write the files one at a time, so report an error only if it lasts for two polls.
                Err(problem) if content == state.last => state.refused = Some(problem.to_string()),
                Err(_) => {}
            }
        }

        state.last = content;
    }

    /// Returns one message for each certificate problem.
    fn problems(&self, stats: &Stats, names: &Names) -> Vec<String> {
        let mut problems = Vec::new();
        let tls = self.tls.borrow().clone();
        if let Some(identity) = tls.identity() {
            let (left, ends) = (identity.time_to_expiry(), identity.expiry_time());
            if let Some(refused) = &self.files().refused {
                problems.push(format!(
                    "the new files cannot be used, so the previous certificate, which expires {ends}, is still \
                     active: {refused}"
                ));
            }

            if let Some(begins) = identity.future_start_time() {
                problems.push(format!(
                    "this node's certificate is not valid until {begins}, so peers reject it; check the clock"
                ));
            } else if left.is_zero() {
                problems.push(format!(
                    "this node's certificate expired {ends}: peers reject new connections; renew it now"
                ));
            } else if left < EXPIRY_WARNING_PERIOD.min(identity.validity_period() / 5) {
                problems.push(format!("this node's certificate expires {ends}; renew it"));
            }
        }

        let faults = stats.tls_faults();
        let faults =
            faults.iter().map(|((peer, _), fault)| format!("{} {fault}", names.node(*peer)));
        problems.extend(faults.collect::<BTreeSet<_>>());
        problems
    }

    fn files(&self) -> MutexGuard<'_, FileState> {
        self.files.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn policy(files: &config::Tls, identity: Arc<Identity>) -> Tls {
    if files.required { Tls::Required(identity) } else { Tls::Preferred(identity) }
}

fn load(
    config: &Config,
    files: &config::Tls,
    name: &str,
) -> Result<(Identity, ContentHash), ConfigProblem> {
    let ([cert, key, ca], content) = contents(config, files)?;
    let identity = Identity::parse(Pem { cert: &cert, key: &key, ca: &ca }, &[name]);
    let identity = identity.map_err(|error| {
        let (of, path) = match &error {
            IdentityError::Cert(_) => ("security.tls.cert", &files.cert),
            IdentityError::Key(_) => ("security.tls.key", &files.key),
            IdentityError::Ca(_) => ("security.tls.ca", &files.ca),
        };
        config.problem(of, format!("{} {error}", path.display()))
    })?;
    Ok((identity, content))
}

fn contents(
    config: &Config,
    files: &config::Tls,
) -> Result<([Vec<u8>; 3], ContentHash), ConfigProblem> {
    let read = |key: &str, path: &Path, secret| {
        read_file(path, secret)
            .map_err(|fault| config.problem(key, format!("{} {fault}", path.display())))
    };
    let all = [
        read("security.tls.cert", &files.cert, false)?,
        read("security.tls.key", &files.key, true)?,
        read("security.tls.ca", &files.ca, false)?,
    ];

    let mut hash = Sha256::new();
    for file in &all {
        hash.update((file.len() as u64).to_be_bytes());
        hash.update(file);
    }
    Ok((all, hash.finalize().into()))
}

fn read_file(path: &Path, secret: bool) -> Result<Vec<u8>, String> {
    let unreadable = |error: std::io::Error| {
        format!("cannot be read: {error}; vipward's user must be able to read it")
    };
    let file = fs::File::open(path).map_err(unreadable)?;
    let metadata = file.metadata().map_err(unreadable)?;

    let mode = metadata.permissions().mode() & 0o7777;
    if secret && mode & 0o007 != 0 {
        return Err(format!(
            "is accessible to all users (mode {mode:04o}); run `chmod o= {}`, and renew the certificate if its \
             key may be compromised",
            path.display()
        ));
    }

    let mut bytes = Vec::new();
    let length = file.take(MAX_FILE_SIZE + 1).read_to_end(&mut bytes).map_err(unreadable)?;
    if u64::try_from(length).unwrap_or(u64::MAX) > MAX_FILE_SIZE {
        return Err(format!("is larger than {MAX_FILE_SIZE} bytes; is it the right file?"));
    }
    Ok(bytes)
}

//! Tests and reloads the local load balancer, with configured or discovered commands.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, ensure};
use rustix::process::{Pid, Signal, kill_process};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;
use vipward_config::CheckKind;
use vipward_discovery::{Balancer as Instance, Discovery, Proxy};
use vipward_host::consistency::run_repair_command;
use vipward_manifest::{
    ExternalInputs, Locator, Patterns, RawScanSettings, Scanner, Settings, Variables,
};
use vipward_sys::quoting::shell_line;

use super::apply::INTERRUPTED;
use super::settings::LocalFile;
use crate::site::validation::{COMMAND_TIMEOUT, ConfigTest};
use crate::site::{container, error_log};

/// The time for new workers to appear after a reload command, in addition to twice the duration of the test.
const LOAD_TIMEOUT: Duration = Duration::from_secs(10);
/// How long the new workers must stay. A worker of HAProxy can start, and then reject the files.
const STABLE_PERIOD: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// How to load new files, as determined before any file is changed.
#[derive(Clone, Deserialize, Serialize)]
pub(super) struct Balancer {
    /// A rollback needs no test, and the test's environment may contain secrets.
    #[serde(skip)]
    test: Option<ConfigTest>,
    reload: Reload,
    #[serde(rename = "pid_file")]
    locator: Option<Locator>,
    /// Where the load balancer reports a rejected reload.
    error_log: String,
}

#[derive(Clone, Deserialize, Serialize)]
#[serde(rename_all = "kebab-case")]
enum Reload {
    Command(Vec<String>),
    Signal {
        #[serde(rename = "pid_file")]
        locator: Locator,
    },
}

impl Balancer {
    /// Returns `None` if no way to load the `changed` files is known. Adds whatever cannot be verified to `warnings`.
    pub(super) fn find(
        local: &LocalFile,
        instance: Option<&Instance>,
        changed: &[PathBuf],
        warnings: &mut Vec<String>,
    ) -> Option<Self> {
        let configured =
            |key: &str| Vec::<String>::deserialize(&local.shared["consistency"][key]).ok();
        let settings = &local.config.consistency;
        let locator = settings.applied.clone().or_else(|| instance?.locator());
        let needs_restart =
            instance.is_some_and(|instance| !container::can_reload(instance, changed));

        let reload = match (configured("pull_reload"), instance) {
            (Some(command), _) => Reload::Command(command),
            (None, Some(_)) if needs_restart => return None,
            (None, Some(instance)) => discovered_reload(instance, locator.clone())?,
            (None, None) => systemctl("reload-or-restart", &configured_unit(local)?),
        };
        let test = configured("pull_test").map(ConfigTest::configured);
        let test = test.or_else(|| ConfigTest::discovered(instance.filter(|_| !needs_restart)?));

        if test.is_none() {
            let reason = if instance.is_some() {
                "`consistency.pull_test` is not set"
            } else {
                "no running load balancer was found"
            };
            warnings.push(format!("{reason}, so the files are not tested before they are loaded"));
        }
        if locator.is_none() {
            warnings.push("without `consistency.applied`, only the reload command can report a rejected reload".into());
        }

        Some(Self { test, reload, locator, error_log: error_log(instance) })
    }

    /// The test and the reload, as text for the operator.
    pub(super) fn commands(&self) -> impl Iterator<Item = String> {
        let reload = match &self.reload {
            Reload::Command(command) => shell_line(command),
            Reload::Signal { locator } => {
                format!("(a reload signal to the process of {})", locator.path().display())
            }
        };
        self.test.iter().map(ToString::to_string).chain([reload])
    }

    /// Tests the files on disk, and returns how long that took.
    pub(super) async fn test(&self) -> Result<Duration> {
        let started = Instant::now();
        if let Some(test) = &self.test {
            test.run().await.context("the new files failed the load balancer's test")?;
        }
        Ok(started.elapsed())
    }

    /// Reloads, and waits for new workers: a reload command succeeds even if nginx then rejects the files.
    pub(super) async fn reload(
        &self,
        test_time: Duration,
        interrupted: &CancellationToken,
    ) -> Result<()> {
        let before = self.observe()?;
        self.request_reload()
            .await
            .map_err(|error| anyhow!("{error:#}; see {}", self.error_log))?;
        if self.locator.is_none() {
            return Ok(());
        }

        let deadline = Instant::now() + LOAD_TIMEOUT + 2 * test_time;
        let mut loaded_since: Option<Instant> = None;
        while loaded_since.is_none_or(|since| since.elapsed() < STABLE_PERIOD) {
            sleep(POLL_INTERVAL).await;
            ensure!(!interrupted.is_cancelled(), INTERRUPTED);

            let is_loaded = before.reloaded() && !self.observe()?.is_stopped();
            loaded_since = is_loaded.then(|| loaded_since.unwrap_or_else(Instant::now));
            ensure!(
                is_loaded || Instant::now() < deadline,
                "the load balancer did not load the files; see {}",
                self.error_log
            );
        }
        Ok(())
    }

    async fn request_reload(&self) -> Result<()> {
        match &self.reload {
            Reload::Command(command) => {
                let result = run_repair_command(command, COMMAND_TIMEOUT).await;
                result.map_err(|why| anyhow::Error::msg(why.full().to_owned()))
            }
            Reload::Signal { locator } => {
                let discovery = Discovery::run();
                let instance =
                    discovery.find(locator).context("the load balancer is not running")?;

                let signal =
                    if instance.proxy == Proxy::Nginx { Signal::HUP } else { Signal::USR2 };
                Ok(kill_process(
                    Pid::from_raw(instance.pid).context("invalid process ID")?,
                    signal,
                )?)
            }
        }
    }

    /// Returns a scanner without files, which has recorded the load balancer's current workers.
    fn observe(&self) -> Result<Scanner> {
        let settings = Settings::parse(&RawScanSettings {
            files: Vec::new(),
            ignore: Vec::new(),
            digest_only: Vec::new(),
            applied: self.locator.clone(),
            variables: Variables { node: String::new(), links: Vec::new() },
        });

        let mut scanner =
            Scanner::new(settings.ok().context("the pid file's path is not absolute")?);
        scanner.scan(&ExternalInputs::default());
        Ok(scanner)
    }
}

/// Any user can start a program named nginx, so without `applied`, only root's instances count.
pub(super) fn running_instance(locator: Option<&Locator>, compared: &Patterns) -> Option<Instance> {
    let discovery = Discovery::run();
    let is_compared = |it: &Instance| it.files.parsed.iter().any(|path| compared.matches(path));

    match locator {
        Some(locator) => discovery.find(locator).cloned(),
        None => discovery
            .balancers
            .into_iter()
            .find(|it| it.uid == 0 && it.container.is_none() && is_compared(it)),
    }
}

/// A running load balancer is never restarted, because that would end its connections.
fn discovered_reload(instance: &Instance, locator: Option<Locator>) -> Option<Reload> {
    match instance
        .unit()
        .filter(|unit| instance.container.is_none() && has_property(unit, "CanReload", "yes"))
    {
        Some(unit) => Some(systemctl("reload", &unit)),
        None => {
            locator.filter(|_| instance.reloads_on_signal).map(|locator| Reload::Signal { locator })
        }
    }
}

/// The unit of a load balancer that is not running, for example because its outdated files are invalid.
fn configured_unit(local: &LocalFile) -> Option<String> {
    let checked = local.config.checks.iter().filter_map(|check| {
        let CheckKind::Unit { name } = &check.kind else { return None };
        Some(name.as_str())
    });
    let pid_file = local.config.consistency.pid_file();
    let mut names = checked.chain(pid_file.and_then(|path| path.file_stem()?.to_str()));

    let is_balancer = |name: &str| Proxy::suggested_by(name).is_some();
    names
        .find(|name| is_balancer(name) && has_property(name, "UnitFileState", "enabled"))
        .map(str::to_owned)
}

fn has_property(unit: &str, property: &str, value: &str) -> bool {
    let arguments = ["show", "--value", "--property", property, "--", unit];
    let output = std::process::Command::new("systemctl").args(arguments).output();
    output.is_ok_and(|it| it.stdout.trim_ascii() == value.as_bytes())
}

fn systemctl(verb: &str, unit: &str) -> Reload {
    Reload::Command(["systemctl", verb, unit].map(str::to_owned).into())
}

//! Health checks. Each runs in its own task and sends every result to the core.
//!
//! The core interprets the results (`rise`, `fall`, `weight`, `fatal`, `comparative`).

mod accept_queue;
mod balancer;
mod command;
mod comparative;
mod exit;
mod expiry;
mod handshake_turns;
mod interface;
mod process;
mod reasons;
mod rediscovery;
mod reporter;
mod server;
mod targets;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use accept_queue::QueueCheck;
pub use balancer::health_listener;
use balancer::{Review, loopback_target};
use command::CommandCheck;
use comparative::{SiteCheck, slow_page_limit};
pub use expiry::{expiry_time, expiry_warning};
use handshake_turns::is_certificate_check;
pub use handshake_turns::{HandshakeTurns, TURN_INTERVAL, TurnTaker, takes_turns};
use process::ProcessCheck;
use reasons::CurrentExcuse;
pub use reasons::{Excuse, FailureReasons, LastRun};
pub use rediscovery::Rediscovery;
use reporter::{Reporter, Stopped};
pub(crate) use server::{ServerProbe, ServerRun};
pub use targets::targeted_vip;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until, timeout};
use tokio_util::sync::CancellationToken;
use vipward_config::{Check, CheckKind, Config};
use vipward_core::site::{Doubt, Judgement, Purpose};
use vipward_core::{CheckEffect, CheckId, Input, NodeId, Pace, Random};
use vipward_discovery::Balancer;
use vipward_sys::clock;
use vipward_sys::http::HttpError;
use vipward_sys::redaction::{Private, Redacted};
use vipward_sys::socket::knock;
use vipward_sys::systemd::{UnitCheck, UnitError, system_bus};
use vipward_sys::tick;

use crate::Context;
use crate::seamless::BridgeStatus;
use crate::site::{Description, Observer, Report, RequestError, is_local_error};

/// How long the first run of a certificate check waits until it is known whether its listener counts connections.
const FIRST_DISCOVERY_TIMEOUT: Duration = Duration::from_secs(5);
/// How soon a certificate check runs again if it has not reached its certificate. Its interval can be minutes.
const CERTIFICATE_RETRY_DELAY: Duration = Duration::from_secs(10);

/// Why a check did not pass. It is displayed in its public form.
#[derive(Debug, thiserror::Error)]
enum CheckError {
    #[error("timed out after {0:?}")]
    Timeout(Duration),
    #[error("served, but not within {0:?}")]
    Slow(Duration),
    #[error("rejected by the load balancer's limit for each client")]
    Limited,
    #[error("{}", RequestError::RedirectLoop)]
    RedirectLoop,
    #[error("the health listener on {0} is not responding")]
    Unresponsive(std::net::SocketAddr),
    #[error("the process is running, but has closed its listeners")]
    NotListening,
    #[error("{0}")]
    Http(#[from] HttpError),
    #[error("{0}")]
    Io(#[from] std::io::Error),
    #[error("the program ended with {status}")]
    Exit {
        status: std::process::ExitStatus,
        /// A message suffix with the last line of stderr and the check's remark.
        detail: Private,
    },
    #[error("{}", command::describe_start_failure(program, error))]
    NotRun { program: Private, error: std::io::Error },
    #[error("{0}")]
    Unit(#[from] UnitError),
    #[error("connections to port {port} are not accepted{}", if *is_partial { " by some workers, which a reload would replace" } else { "" })]
    NotAccepting { port: u16, is_partial: bool },
    #[error("no process with that name is running")]
    NoProcess,
    #[error("there is no interface of that name")]
    NoInterface,
    #[error("the interface is down or has no carrier")]
    LinkDown,
    #[error("the previous scan of the process list has not finished")]
    Stuck,
}

impl CheckError {
    /// Describes a judged request, whose check has this `timeout`.
    fn result_of(report: Report, timeout: Duration) -> Result<(), Self> {
        match (report.judgement, report.response.result) {
            (Judgement::Serves, _) if !report.was_limited => Ok(()),
            (Judgement::Serves | Judgement::Unknown(Doubt::Limited), _) => Err(Self::Limited),
            (Judgement::Unknown(Doubt::Slow), _) => Err(Self::Slow(timeout)),
            (_, Ok(answer)) => Err(HttpError::Status(answer.status.code).into()),
            (_, Err(RequestError::Http(error))) => Err(error.into()),
            (_, Err(RequestError::Timeout(limit))) => Err(Self::Timeout(limit)),
            (_, Err(RequestError::RedirectLoop)) => Err(Self::RedirectLoop),
        }
    }

    /// The message, with the program's output for operators.
    fn describe(&self) -> Redacted {
        if let Self::Exit { detail, .. } = self {
            Redacted::new(self.to_string(), format!("{self}{}", detail.reveal()))
        } else if let Self::NotRun { program, error } = self {
            command::describe_start_failure(program, error)
        } else {
            self.to_string().into()
        }
    }

    /// Whether the service has not served the request as expected, but is evidently working.
    fn is_tolerated(&self) -> bool {
        matches!(self, Self::Slow(_) | Self::Limited)
    }

    /// Whether the target has refused the connection.
    fn is_refusal(&self) -> bool {
        let (Self::Io(error) | Self::Http(HttpError::Io(error))) = self else {
            return matches!(self, Self::NotListening);
        };
        error.kind() == std::io::ErrorKind::ConnectionRefused
    }

    /// Whether the check's program cannot be started.
    fn is_unrunnable(&self) -> bool {
        matches!(self, Self::NotRun { .. })
    }

    /// Whether this host could not run the check, which is no evidence of the target's health.
    fn is_local(&self) -> bool {
        if let Self::Io(error) | Self::Http(HttpError::Io(error)) = self {
            return is_local_error(error);
        }
        self.is_unrunnable() || matches!(self, Self::Http(HttpError::Trust(_)))
    }
}

/// The result of running a check once.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum CheckOutcome {
    /// The check passed.
    Passed,
    /// The load balancer is running, but its limit for each client has rejected the check.
    Limited,
    /// The check failed for this reason.
    Failed(Redacted),
    /// The check's program cannot be started for this reason, so the check can never pass.
    NotRunnable(Redacted),
}

/// Runs all of this node's checks once, concurrently. Returns their names and outcomes in configuration order.
pub async fn run_once(
    config: &Config,
    me: NodeId,
    balancer: Option<&Arc<Balancer>>,
) -> Vec<(String, CheckOutcome)> {
    let mut tries = JoinSet::new();
    for (index, check) in config.checks_of(me).cloned().enumerate() {
        let description = Description::Fixed(balancer.cloned());
        let site = SiteCheck::new(&check, slow_page_limit(config), description.clone());
        tries.spawn(async move {
            let result = match site {
                Some(site) => site.attempt().await.1,
                None => Runner::new(&check, description).attempt(check.timeout).await,
            };

            let tried = match result {
                Ok(()) => CheckOutcome::Passed,
                Err(CheckError::Limited) => CheckOutcome::Limited,
                Err(failure) if failure.is_unrunnable() => {
                    CheckOutcome::NotRunnable(failure.describe())
                }
                Err(failure) => CheckOutcome::Failed(failure.describe()),
            };
            (index, check.name, tried)
        });
    }
    let mut tried = tries.join_all().await;
    tried.sort_unstable_by_key(|(index, ..)| *index);
    tried.into_iter().map(|(_, name, tried)| (name, tried)).collect()
}

/// The first run of each weighted check is delayed randomly by up to this time, to spread the load. Fatal checks start
/// immediately, because the node cannot take over until they have passed.
const MAX_START_DELAY: Duration = Duration::from_millis(500);

/// The running health checks.
pub struct Handle {
    context: Context,
    reasons: FailureReasons,
    run_now: watch::Receiver<()>,
    bridge: watch::Receiver<BridgeStatus>,
    /// Stops the checks of the current configuration.
    running: CancellationToken,
}

/// Starts this node's health checks. A change of `run_now` runs each check ahead of its interval. The state of
/// `bridge` determines automatic grace periods.
#[must_use]
pub fn spawn(
    context: &Context,
    config: &Config,
    run_now: watch::Receiver<()>,
    bridge: watch::Receiver<BridgeStatus>,
    pace: watch::Receiver<Pace>,
) -> Handle {
    let (reasons, running) = (FailureReasons::with_pace(pace), CancellationToken::default());
    let mut handle = Handle { context: context.clone(), reasons, run_now, bridge, running };
    handle.reload(config);
    handle
}

impl Handle {
    /// Replaces the running checks with those of `config`.
    pub fn reload(&mut self, config: &Config) {
        let Context { me, inputs, stop, tasks, .. } = &self.context;
        std::mem::replace(&mut self.running, stop.child_token()).cancel();
        self.run_now.mark_unchanged();
        self.reasons.set_container(
            config.consistency.applied.clone().filter(|locator| locator.mount().is_some()),
        );

        let checks = config.checks_of(*me).cloned().collect();
        tasks.spawn(run(
            checks,
            slow_page_limit(config),
            inputs.clone(),
            self.reasons(),
            self.run_now.clone(),
            self.bridge.clone(),
            self.running.clone(),
        ));
    }

    /// Why checks are failing. The value stays valid across reloads.
    #[must_use]
    pub fn reasons(&self) -> FailureReasons {
        self.reasons.clone()
    }
}

/// Runs all checks until `stop` is cancelled. Checks run concurrently, but only the runs of a [`SiteCheck`] overlap.
/// A failure's reason is stored in `reasons` before the result is sent. A change of `run_now` runs each check early.
async fn run(
    checks: Vec<Check>,
    slow_page_limit: Duration,
    inputs: mpsc::Sender<Input>,
    reasons: FailureReasons,
    run_now: watch::Receiver<()>,
    bridge: watch::Receiver<BridgeStatus>,
    stop: CancellationToken,
) {
    reasons.forget();
    // The seed only spreads the load, so a fixed one is harmless.
    let mut random = Random::new(getrandom::u64().unwrap_or_default());
    let mut tasks = JoinSet::new();
    for (index, check) in (0..=u8::MAX).zip(checks) {
        let wait = match check.effect {
            CheckEffect::Fatal | CheckEffect::Comparative => Duration::ZERO,
            CheckEffect::Weight(_) => random.up_to(check.interval.min(MAX_START_DELAY)),
        };

        let reporter = Reporter::new(CheckId(index), check, inputs.clone(), reasons.clone());
        let description = Description::Current(reasons.clone());
        match SiteCheck::new(&reporter.check, slow_page_limit, description) {
            Some(site) => tasks.spawn(site.repeat(reporter, run_now.clone())),
            None => tasks.spawn(repeat(reporter, wait, run_now.clone(), bridge.clone())),
        };
    }
    drop(inputs);
    let _ = stop.run_until_cancelled(async { while tasks.join_next().await.is_some() {} }).await;
    tasks.shutdown().await;
}

/// Runs one check repeatedly, until the core has stopped.
async fn repeat(
    mut reporter: Reporter,
    wait: Duration,
    mut run_now: watch::Receiver<()>,
    bridge: watch::Receiver<BridgeStatus>,
) -> Result<(), Stopped> {
    let (id, check, reasons) = (reporter.id, reporter.check.clone(), reporter.reasons.clone());
    let description = Description::Current(reasons.clone());
    let mut runner = Runner::new(&check, description.clone());
    if let Runner::Process(process) = &mut runner {
        process.set_container(reasons.container());
    }

    let mut review = Review::default();
    let reads_certificate = is_certificate_check(&check);
    // The number of further failures after which the core has a result.
    let mut runs_to_result = check.fall;
    let is_fatal = check.effect == CheckEffect::Fatal;
    let _suspicion = if let Runner::AcceptQueue(queues) = &runner {
        Some(queues.report_suspicion(id, reporter.inputs.clone()))
    } else {
        None
    };

    let mut current_excuse = CurrentExcuse::default();
    // Whether an exit has been reported, and the service has not been seen since.
    let mut gone = false;
    let interval = check.interval.max(Duration::from_millis(1));
    let mut due = Instant::now() + wait;

    loop {
        let grace = check.grace.filter(|_| !gone);
        let mut scheduled = true;
        tokio::select! {
            () = sleep_until(due) => due = tick::after(interval),
            Ok(()) = run_now.changed() => due = tick::after(interval),
            () = runner.exit_event(), if grace.is_some() => scheduled = false,
        }

        if reads_certificate {
            await_turn(&check, &reasons, runs_to_result > 0).await;
        }

        let began = clock::now();
        let period = grace.map(|grace| grace.period(bridge.borrow().is_usable()));
        let verdict =
            runner.attempt_with_grace(check.timeout, period.unwrap_or_default(), &reasons).await;
        let verdict = review.apply(&check, reasons.balancer().filter(|_| scheduled), verdict).await;
        let took = clock::now().since(began);
        let excuse = runner.excuse(
            &verdict,
            is_fatal && reporter.has_passed.is_some() && bridge.borrow().is_last_resort,
        );
        let verdict = if excuse.is_some() { Ok(()) } else { verdict };

        let passed = verdict.as_ref().err().is_none_or(CheckError::is_tolerated);
        let exited = grace.is_some() && exit::is_exit(&verdict);
        gone = exited || gone && !passed;
        // Other results of extra runs must not speed up `rise` or `fall`.
        if !scheduled && !exited || !passed && reasons.is_outdated(&check).await {
            continue;
        }

        runs_to_result = if passed { 0 } else { runs_to_result.saturating_sub(1) };
        if reads_certificate && (runs_to_result > 0 || matches!(verdict, Err(CheckError::Limited)))
        {
            due = Instant::now() + interval.min(CERTIFICATE_RETRY_DELAY);
        }

        let excuse = current_excuse.after_run(passed, excuse, check.fall);
        if let Runner::Http(observer) | Runner::Certificate(observer) = &runner {
            reasons.set_certificate(id, observer.certificate());
        }
        reporter.describe_run(began, &verdict, excuse).await?;

        let result = if let Some(refusal) = reporter.refusal(&verdict) {
            refusal
        } else if check.effect == CheckEffect::Comparative {
            let outcome = comparative::outcome(&check, &verdict, &description);
            Input::ComparativeResult { check: id, outcome, took }
        } else {
            Input::CheckResult { check: id, passed }
        };

        // An exit is conclusive, so it counts as `fall` failed runs.
        for _ in 0..if exited { check.fall } else { 1 } {
            reporter.send(result.clone()).await?;
        }
    }
}

/// Delays a run of a certificate check until its turn, if its listener counts connections.
async fn await_turn(check: &Check, reasons: &FailureReasons, lacks_result: bool) {
    if lacks_result && reasons.balancer().is_none() {
        reasons.rediscovery().request(FIRST_DISCOVERY_TIMEOUT).await;
    }

    if reasons.balancer().is_some_and(|balancer| takes_turns(check, &balancer)) {
        let taker = if lacks_result { TurnTaker::FirstRun } else { TurnTaker::LaterRun };
        reasons.turns().take(taker).await;
    }
}

/// A check and what it keeps from run to run.
enum Runner {
    Http(Observer),
    /// An HTTPS check that only reports.
    Certificate(Observer),
    Tcp(std::net::SocketAddr),
    Command(CommandCheck),
    Process(ProcessCheck),
    Interface(String),
    Unit(UnitCheck),
    AcceptQueue(QueueCheck),
}

impl Runner {
    fn new(check: &Check, description: Description) -> Self {
        match check.kind.clone() {
            CheckKind::Http { url } => {
                let address = loopback_target(&check.kind);
                let observer = Observer::new(url, Purpose::Alive, address, description);
                if is_certificate_check(check) {
                    Self::Certificate(observer)
                } else {
                    Self::Http(observer)
                }
            }
            CheckKind::Tcp { addr } => Self::Tcp(addr),
            CheckKind::Command { argv, remark } => Self::Command(CommandCheck { argv, remark }),
            CheckKind::Process { name } => Self::Process(ProcessCheck::new(name)),
            CheckKind::Interface { name } => Self::Interface(name),
            CheckKind::Unit { name } => Self::Unit(UnitCheck::new(&system_bus(), &name)),
            CheckKind::AcceptQueue { ports } => Self::AcceptQueue(QueueCheck::spawn(ports)),
        }
    }

    /// Why the last run counts as passed, although it does not show that the service works.
    fn excuse(&self, result: &Result<(), CheckError>, is_last_resort: bool) -> Option<Excuse> {
        match (self, result) {
            (Self::Process(check), Ok(())) if check.is_blind() => Some(Excuse::HiddenProcess),
            (Self::AcceptQueue(check), Ok(())) => check.excuse(),
            (_, Err(CheckError::NotAccepting { port, is_partial: true })) if is_last_resort => {
                Some(Excuse::LastResort(*port))
            }
            _ => None,
        }
    }

    /// Runs the check once, for at most `limit`. A request that a limit has rejected is repeated with a new `limit`.
    async fn attempt(&mut self, limit: Duration) -> Result<(), CheckError> {
        match self {
            Self::Http(observer) => {
                CheckError::result_of(observer.observe(limit, limit).await, limit)
            }
            Self::Certificate(observer) => {
                CheckError::result_of(observer.observe_once(limit).await, limit)
            }
            Self::Tcp(target) => within(limit, knock(*target)).await,
            Self::Command(check) => within(limit, check.run()).await,
            Self::Process(check) => within(limit, check.run()).await,
            Self::Interface(name) => within(limit, interface::can_pass(name)).await,
            Self::Unit(check) => within(limit, check.run()).await,
            Self::AcceptQueue(check) => within(limit, check.run()).await,
        }
    }
}

/// Dropping `run` after the time limit releases all of its resources.
async fn within(
    limit: Duration,
    run: impl Future<Output = Result<(), impl Into<CheckError>>>,
) -> Result<(), CheckError> {
    timeout(limit, run).await.map_err(|_| CheckError::Timeout(limit))?.map_err(Into::into)
}

//! Health checks. Each runs in its own task and sends every result to the core.
//!
//! The core interprets the results (`rise`, `fall`, `weight`, `fatal`, `comparative`).

mod accept_queue;
mod balancer;
mod command;
mod comparative;
mod exit;
mod expiry;
mod interface;
mod process;
mod reasons;
mod server;
mod targets;
#[cfg(test)]
mod tests;

use std::time::Duration;

use accept_queue::QueueCheck;
use balancer::Review;
pub use balancer::health_listener;
use command::CommandCheck;
pub use expiry::{expiry_time, expiry_warning};
use process::ProcessCheck;
use reasons::CurrentExcuse;
pub use reasons::{Excuse, FailureReasons, LastRun};
use rustix::io::Errno;
pub(crate) use server::ServerProbe;
pub use targets::targeted_vip;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior, interval_at, timeout};
use tokio_util::sync::CancellationToken;
use vipward_config::{Check, CheckKind, Config};
use vipward_core::{CheckEffect, CheckId, Input, NodeId, Random};
use vipward_sys::clock;
use vipward_sys::http::{HttpClient, HttpError};
use vipward_sys::netlink::is_errno;
use vipward_sys::systemd::{UnitCheck, UnitError, system_bus};

use crate::Context;
use crate::seamless::BridgeStatus;

/// This host is out of descriptors, memory or ports.
const LOCAL_ERRORS: [Errno; 6] =
    [Errno::MFILE, Errno::NFILE, Errno::NOMEM, Errno::NOBUFS, Errno::ADDRNOTAVAIL, Errno::AGAIN];

/// Why a check did not pass.
#[derive(Debug, thiserror::Error)]
enum CheckError {
    #[error("timed out after {0:?}")]
    Timeout(Duration),
    #[error("the health listener on {0} is not responding")]
    Unresponsive(std::net::SocketAddr),
    #[error("the process is running, but has closed its listeners")]
    NotListening,
    #[error("{0}")]
    Http(#[from] HttpError),
    #[error("{0}")]
    Io(#[from] std::io::Error),
    #[error("the program ended with {status}{detail}")]
    Exit {
        status: std::process::ExitStatus,
        /// A message suffix with the last line of stderr and the check's remark.
        detail: String,
    },
    #[error("{program} cannot be run: {error}{}", command::hint(program, error))]
    NotRun { program: String, error: std::io::Error },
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
    /// Whether the check's program cannot be started.
    fn is_unrunnable(&self) -> bool {
        matches!(self, Self::NotRun { .. })
    }

    /// Whether this host could not run the check, which is no evidence of the target's health.
    fn is_local(&self) -> bool {
        if let Self::Io(error) | Self::Http(HttpError::Io(error)) = self {
            return LOCAL_ERRORS.iter().any(|errno| is_errno(error, *errno));
        }
        self.is_unrunnable() || matches!(self, Self::Http(HttpError::Trust(_)))
    }
}

/// The result of running a check once.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum CheckOutcome {
    /// The check passed.
    Passed,
    /// The check failed for this reason.
    Failed(String),
    /// The check's program cannot be started for this reason, so the check can never pass.
    NotRunnable(String),
}

/// Runs all of this node's checks once, concurrently. Returns their names and outcomes in configuration order.
pub async fn run_once(config: &Config, me: NodeId) -> Vec<(String, CheckOutcome)> {
    let mut tries = JoinSet::new();
    for (index, check) in config.checks_of(me).cloned().enumerate() {
        tries.spawn(async move {
            let mut runner = Runner::new(check.kind, check.effect);
            let tried = match timeout(check.timeout, runner.attempt()).await {
                Ok(Ok(())) => CheckOutcome::Passed,
                Ok(Err(failure)) if failure.is_unrunnable() => {
                    CheckOutcome::NotRunnable(failure.to_string())
                }
                Ok(Err(failure)) => CheckOutcome::Failed(failure.to_string()),
                Err(_) => CheckOutcome::Failed(CheckError::Timeout(check.timeout).to_string()),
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
) -> Handle {
    let (reasons, running) = Default::default();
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

/// Runs all checks until `stop` is cancelled. Checks run concurrently, but the runs of one check never overlap.
/// A failure's reason is stored in `reasons` before the result is sent. A change of `run_now` runs each check early.
async fn run(
    checks: Vec<Check>,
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
        tasks.spawn(repeat(
            CheckId(index),
            check,
            wait,
            inputs.clone(),
            reasons.clone(),
            run_now.clone(),
            bridge.clone(),
        ));
    }
    drop(inputs);
    let _ = stop.run_until_cancelled(async { while tasks.join_next().await.is_some() {} }).await;
    tasks.shutdown().await;
}

/// Runs one check repeatedly, until the core has stopped.
async fn repeat(
    id: CheckId,
    check: Check,
    wait: Duration,
    inputs: mpsc::Sender<Input>,
    reasons: FailureReasons,
    mut run_now: watch::Receiver<()>,
    bridge: watch::Receiver<BridgeStatus>,
) {
    let mut runner = Runner::new(check.kind.clone(), check.effect);
    if let Runner::Process(process) = &mut runner {
        process.set_container(reasons.container());
    }

    let mut review = Review::default();
    let effect = check.effect;
    let is_fatal = effect == CheckEffect::Fatal;
    reasons.set_last_run(id, LastRun { effect, excuse: None, passed_at: None });
    let _suspicion = if let Runner::AcceptQueue(queues) = &runner {
        Some(queues.report_suspicion(id, inputs.clone()))
    } else {
        None
    };

    let mut last = None;
    let mut reported = None;
    let mut current_excuse = CurrentExcuse::default();
    // Whether an exit has been reported, and the service has not been seen since.
    let mut gone = false;
    let mut ticks =
        interval_at(Instant::now() + wait, check.interval.max(Duration::from_millis(1)));
    // The runs that a slow run has displaced are skipped.
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);

    loop {
        let grace = check.grace.filter(|_| !gone);
        let mut scheduled = true;
        tokio::select! {
            _ = ticks.tick() => {}
            Ok(()) = run_now.changed() => ticks.reset(),
            () = runner.exit_event(), if grace.is_some() => scheduled = false,
        }

        let began = clock::now();
        let period = grace.map(|grace| grace.period(bridge.borrow().is_usable()));
        let verdict =
            runner.attempt_with_grace(check.timeout, period.unwrap_or_default(), &reasons).await;
        let verdict = review.apply(&check, reasons.balancer().filter(|_| scheduled), verdict).await;
        let took = clock::now().since(began);
        let excuse =
            runner.excuse(&verdict, is_fatal && last.is_some() && bridge.borrow().is_last_resort);
        let verdict = if excuse.is_some() { Ok(()) } else { verdict };

        let passed = verdict.is_ok();
        let exited = grace.is_some() && exit::is_exit(&verdict);
        gone = exited || gone && !passed;
        // Other results of extra runs must not speed up `rise` or `fall`.
        if !scheduled && !exited {
            continue;
        }

        let excuse = current_excuse.after_run(passed, excuse, check.fall);
        reasons.set(id, verdict.as_ref().err());
        reasons.set_last_run(id, LastRun { effect, excuse, passed_at: passed.then_some(began) });
        if let Runner::Http { client, .. } = &runner {
            reasons.set_certificate(id, client.certificate());
        }

        let reason = reasons.get(id);
        if reported != reason {
            // Peers receive the reason, so that they can explain why this node cannot take over.
            let input = Input::CheckReason {
                check: id,
                reason: reason.as_deref().map(Into::into),
                is_runnable: reasons.is_runnable(id),
            };
            if inputs.send(input).await.is_err() {
                return;
            }
            reported = reason;
        }
        if last.replace(passed) != Some(passed) {
            match &verdict {
                Ok(()) => tracing::info!(check = check.name, "the check passes"),
                Err(error) => tracing::warn!(check = check.name, %error, "the check fails"),
            }
        }

        let result = if effect == CheckEffect::Comparative {
            let proxy = reasons.balancer().map(|balancer| balancer.proxy);
            let outcome = comparative::outcome(&verdict, proxy, reasons.is_restarting());
            Input::ComparativeResult { check: id, outcome, took }
        } else {
            Input::CheckResult { check: id, passed }
        };

        // An exit is conclusive, so it counts as `fall` failed runs.
        for _ in 0..if exited { check.fall } else { 1 } {
            if inputs.send(result.clone()).await.is_err() {
                return;
            }
        }
    }
}

/// A check and what it keeps from run to run.
enum Runner {
    Http { client: HttpClient, rejected: &'static [u16] },
    Tcp(std::net::SocketAddr),
    Command(CommandCheck),
    Process(ProcessCheck),
    Interface(String),
    Unit(UnitCheck),
    AcceptQueue(QueueCheck),
}

impl Runner {
    fn new(kind: CheckKind, effect: CheckEffect) -> Self {
        match kind {
            CheckKind::Http { url } => {
                let is_comparative = effect == CheckEffect::Comparative;
                let rejected = if is_comparative { comparative::DELIBERATE_STATUSES } else { &[] };
                Self::Http { client: HttpClient::new(url), rejected }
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

    /// Runs the check once. Dropping the future, as a timeout does, releases all of the run's resources.
    async fn attempt(&mut self) -> Result<(), CheckError> {
        match self {
            Self::Http { client, rejected } => Ok(client.get_status(rejected).await.map(drop)?),
            Self::Tcp(target) => {
                tokio::net::TcpStream::connect(*target).await?;
                Ok(())
            }
            Self::Command(check) => check.run().await,
            Self::Process(check) => check.run().await,
            Self::Interface(name) => interface::can_pass(name).await,
            Self::Unit(check) => Ok(check.run().await?),
            Self::AcceptQueue(check) => check.run().await,
        }
    }
}

//! Where the numbers come from. Each source has a task of its own, so that a disk or a balancer that hangs holds up
//! nothing else; what it saw last is on the board, for a while.

mod backends;
mod balancer;
mod card;
mod disks;
mod links;
mod machine;

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

pub use balancer::{BalancerError, try_status_page};
pub use links::Heartbeats;
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::{Instant, MissedTickBehavior, interval};
use vipward_config::Prevention;
use vipward_config::prevention::StatusPage;
use vipward_config::prevention::{Load, Sample, Signal};
use vipward_core::DegradationSignal;

/// From one look to the next.
pub(super) const PACE: Duration = Duration::from_secs(10);
/// What is older was seen by nobody lately.
const FRESH: Duration = Duration::from_secs(25);

/// What was seen last.
#[derive(Clone, Debug, Default)]
pub(super) struct Board(Arc<Mutex<Vec<(Signal, f64, Instant)>>>);

impl Board {
    fn note(&self, signal: Signal, value: Option<f64>) {
        let mut seen = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        seen.retain(|(known, ..)| *known != signal);
        seen.extend(value.map(|value| (signal, value, Instant::now())));
    }

    /// All of it, as one sample.
    pub(super) fn sample(&self) -> Sample {
        let mut sample = Sample::default();
        let seen = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        for (signal, value, _) in seen.iter().filter(|(.., at)| at.elapsed() <= FRESH) {
            sample.set(*signal, Some(*value));
        }
        sample
    }
}

/// Looks at everything, until it is dropped.
pub(super) fn look(
    settings: &super::Settings,
    heartbeats: Arc<dyn Heartbeats>,
    board: &Board,
) -> JoinSet<()> {
    let (section, mut tasks) = (&settings.section, JoinSet::new());
    let mut machine = machine::Machine::default();
    tasks.spawn(repeat(board.clone(), move || machine.look("/".as_ref())));
    let mut disks =
        disks::Disks::new(vec!["/".into(), "/var/log".into(), settings.state_directory.clone()]);
    tasks.spawn(repeat(board.clone(), move || disks.look("/".as_ref())));
    let mut card = card::Card::default();
    tasks.spawn(repeat(board.clone(), move || card.look()));
    let mut links = links::Links::new(heartbeats);
    tasks.spawn(repeat(board.clone(), move || links.look()));
    if let Some(balancer) = section.balancer.clone() {
        tasks.spawn(balancer::watch(balancer, section.connections, board.clone()));
    }
    if !section.backends.is_empty() {
        tasks.spawn(backends::watch(section.backends.clone(), board.clone()));
    }
    tasks
}

/// Whether this machine tells it, as far as one look shows.
#[must_use]
pub fn is_told(signal: Signal, section: &Prevention) -> bool {
    let there = |path: &str| std::path::Path::new(path).exists();
    match signal {
        Signal::Degradation(DegradationSignal::MemoryStall) => there("/proc/pressure/memory"),
        Signal::Degradation(DegradationSignal::DiskStall) => there("/proc/pressure/io"),
        Signal::Load(Load::Cpu) => there("/proc/pressure/cpu"),
        Signal::Load(Load::Conntrack | Load::ConntrackDrops) => {
            there("/proc/sys/net/netfilter/nf_conntrack_max")
        }
        Signal::Load(Load::EnaConntrack | Load::EnaDrops) => {
            let seen = card::Card::default().look();
            seen.iter().any(|(_, value)| value.is_some())
        }
        Signal::Degradation(DegradationSignal::Backends) => !section.backends.is_empty(),
        Signal::Load(Load::Connections) => section.balancer.is_some(),
        Signal::Load(Load::BalancerBusy) => {
            matches!(section.balancer, Some(StatusPage::Haproxy(_)))
        }
        Signal::Degradation(
            DegradationSignal::Memory
            | DegradationSignal::DiskErrors
            | DegradationSignal::DiskFull
            | DegradationSignal::Steal
            | DegradationSignal::Link,
        )
        | Signal::Load(Load::Listen) => true,
    }
}

/// Reads the host's own signals (`/proc`, disks and NIC) synchronously, once for each call of the returned function.
pub fn host_sampler() -> impl FnMut() -> Sample {
    let mut machine = machine::Machine::default();
    let mut disks = disks::Disks::new(vec!["/".into(), "/var/log".into()]);
    let (mut card, board) = (card::Card::default(), Board::default());
    move || {
        let seen = [machine.look("/".as_ref()), disks.look("/".as_ref()), card.look()].concat();
        seen.into_iter().for_each(|(signal, value)| board.note(signal, value));
        board.sample()
    }
}

/// What one look showed.
type Seen = Vec<(Signal, Option<f64>)>;

/// Looks again and again, on a thread that may hang.
async fn repeat(board: Board, mut look: impl FnMut() -> Seen + Send + 'static) {
    let mut ticks = interval(PACE);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let looked = spawn_blocking(move || {
            let seen = look();
            (look, seen)
        });
        let Ok((again, seen)) = looked.await else { return };
        look = again;
        seen.into_iter().for_each(|(signal, value)| board.note(signal, value));
    }
}

/// How much a counter grew since the last look; it began anew if it is less.
#[derive(Clone, Copy, Debug, Default)]
struct Growth(Option<u64>);

impl Growth {
    fn to(&mut self, now: u64) -> Option<u64> {
        now.checked_sub(self.0.replace(now)?)
    }
}

#[allow(clippy::cast_precision_loss, reason = "shares need no more than six digits")]
fn share(part: u64, of: u64) -> Option<f64> {
    (of > 0).then(|| (part as f64 / of as f64).clamp(0.0, 1.0))
}

#[allow(clippy::cast_precision_loss, reason = "as above")]
fn count(number: u64) -> f64 {
    number as f64
}

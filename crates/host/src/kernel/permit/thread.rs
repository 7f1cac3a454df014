//! Applies permits on a thread of their own. The kernel serializes nftables transactions, so any firewall tool can
//! delay them, and heartbeats must continue meanwhile.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;
use std::time::Duration;

use tokio::sync::{mpsc, oneshot};
use vipward_core::{AddressId, AlarmName, GroupId, Input, Permit, Timestamp};
use vipward_sys::clock;

use super::{AnnouncedAddresses, Permits};

/// A transaction normally takes less than a millisecond. One that takes this long is waiting for the lock.
const BLOCKED_AFTER: Duration = Duration::from_millis(100);
/// How long the caller waits for a permit to close, which keeps an ordinary resignation's messages in order.
const CLOSE_WAIT: Duration = Duration::from_millis(5);
/// How long the alarm about a pause stays raised.
const ALARM_DURATION: Duration = Duration::from_secs(10 * 60);

/// The event loop's handle to the thread. Dropping it closes every permit.
pub struct PermitThread {
    shared: Arc<Shared>,
    thread: Option<JoinHandle<()>>,
}

#[derive(Default)]
struct Shared {
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Default)]
struct State {
    /// Holds at most one job for each group and address, and one reload.
    jobs: VecDeque<Job>,
    /// When the current job began.
    busy_since: Option<Timestamp>,
    /// Until when the kernel may accept each group's traffic, counting the current job.
    allowed_until: BTreeMap<GroupId, Timestamp>,
}

enum Job {
    Permit(GroupId, Permit),
    Reload(AnnouncedAddresses, oneshot::Sender<()>),
    LeftKernel((GroupId, AddressId)),
    Stop,
}

impl Job {
    fn is_permit_of(&self, group: GroupId) -> bool {
        matches!(self, Self::Permit(of, _) if *of == group)
    }

    fn supersedes(&self, queued: &Self) -> bool {
        match self {
            Self::Permit(group, _) => queued.is_permit_of(*group),
            Self::LeftKernel(id) => matches!(queued, Self::LeftKernel(other) if other == id),
            Self::Reload(..) | Self::Stop => false,
        }
    }
}

impl PermitThread {
    /// Starts the thread, which inherits the caller's scheduling priority. It reports failures to `inputs`.
    ///
    /// # Errors
    ///
    /// If the thread cannot be created.
    pub fn spawn(permits: Permits, inputs: mpsc::Sender<Input>) -> io::Result<Self> {
        let shared = Arc::<Shared>::default();
        let worker = Worker { permits, shared: Arc::clone(&shared), inputs, alarm_until: None };
        let thread = std::thread::Builder::new().name("permits".into()).spawn(|| worker.run())?;
        Ok(Self { shared, thread: Some(thread) })
    }

    /// Queues a change. An opening or a renewal returns false instead if the permit has expired while nftables is
    /// locked. After closing, the caller must check [`Self::may_be_open`] before it resigns (rule: allow rule).
    pub fn apply(&self, group: GroupId, permit: Permit) -> bool {
        let (state, now) = (self.shared.lock(), clock::now());
        let left = state.allowed_until.get(&group).map_or(Duration::ZERO, |until| until.left(now));
        let is_blocked = state.busy_since.is_some_and(|since| now.since(since) >= BLOCKED_AFTER);
        if permit != Permit::Close && is_blocked && left.is_zero() {
            return false;
        }
        self.shared.push(state, Job::Permit(group, permit));
        if permit == Permit::Close {
            let limit = left.min(CLOSE_WAIT);
            drop(self.shared.wait_while(limit, |state| state.allowed_until.contains_key(&group)));
        }
        true
    }

    /// Whether the kernel may still accept the group's traffic.
    #[must_use]
    pub fn may_be_open(&self, group: GroupId) -> bool {
        self.shared.lock().allowed_until.get(&group).is_some_and(|until| *until > clock::now())
    }

    /// Queues [`Permits::reload`], and notifies `done` afterwards.
    pub fn reload(&self, addresses: AnnouncedAddresses, done: oneshot::Sender<()>) {
        self.shared.push(self.shared.lock(), Job::Reload(addresses, done));
    }

    /// Queues [`Permits::left_kernel`].
    pub fn left_kernel(&self, group: GroupId, address: AddressId) {
        self.shared.push(self.shared.lock(), Job::LeftKernel((group, address)));
    }
}

impl Drop for PermitThread {
    fn drop(&mut self) {
        self.shared.push(self.shared.lock(), Job::Stop);
        let _ = self.thread.take().map(JoinHandle::join);
    }
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn push(&self, mut state: MutexGuard<'_, State>, job: Job) {
        match state.jobs.iter_mut().find(|queued| job.supersedes(queued)) {
            Some(queued) => *queued = job,
            None => state.jobs.push_back(job),
        }
        drop(state);
        self.changed.notify_all();
    }

    fn wait_while(
        &self,
        limit: Duration,
        condition: impl FnMut(&mut State) -> bool,
    ) -> MutexGuard<'_, State> {
        let waited = self.changed.wait_timeout_while(self.lock(), limit, condition);
        waited.unwrap_or_else(PoisonError::into_inner).0
    }
}

struct Worker {
    permits: Permits,
    shared: Arc<Shared>,
    inputs: mpsc::Sender<Input>,
    alarm_until: Option<Timestamp>,
}

impl Worker {
    fn run(mut self) {
        loop {
            if self.alarm_until.is_some_and(|until| until <= clock::now()) && self.report(None) {
                self.alarm_until = None;
            }

            let mut state =
                self.shared.wait_while(ALARM_DURATION / 10, |state| state.jobs.is_empty());
            let Some(job) = state.jobs.pop_front() else { continue };

            let began = clock::now();
            state.busy_since = Some(began);
            let mut traffic_ends = Timestamp::NEVER;
            if let Job::Permit(group, Permit::Open { until } | Permit::Renew { until }) = job {
                let allowed = state.allowed_until.entry(group).or_insert(began);
                traffic_ends = std::mem::replace(allowed, until.max(*allowed));
            }
            drop(state);

            match job {
                Job::Permit(group, permit) => self.apply(group, permit),
                Job::Reload(addresses, done) => {
                    self.permits.reload(addresses);
                    let _ = done.send(()); // The daemon may be stopping.
                }
                Job::LeftKernel((group, address)) => self.permits.left_kernel(group, address),
                Job::Stop => return,
            }

            self.shared.lock().busy_since = None;
            self.note_pause(began, traffic_ends);
        }
    }

    fn apply(&mut self, group: GroupId, permit: Permit) {
        let is_applied = self.permits.apply(group, permit);
        let mut state = self.shared.lock();
        if permit == Permit::Close {
            state.allowed_until.remove(&group);
            self.shared.changed.notify_all();
        } else if !is_applied && !state.jobs.iter().any(|job| job.is_permit_of(group)) {
            // If this is lost, the next renewal opens the permit again.
            let _ = self.inputs.try_send(Input::PermitRanOut { group });
        }
    }

    /// Raises an alarm if a job was blocked beyond the end of the previous permit.
    fn note_pause(&mut self, began: Timestamp, traffic_ends: Timestamp) {
        let now = clock::now();
        if now.since(began) >= BLOCKED_AFTER && now > traffic_ends {
            self.alarm_until = Some(now + ALARM_DURATION);
            self.report(Some(format!(
                "nftables was locked for {} ms, probably by a firewall reload, so this node dropped the traffic of its \
                 announced VIPs; load large sets in smaller transactions, or raise timing.misses",
                now.since(began).as_millis()
            )));
        }
    }

    fn report(&self, problem: Option<String>) -> bool {
        let problems = problem.into_iter().map(Arc::from).collect();
        self.inputs.try_send(Input::Problems { with: AlarmName::FirewallLock, problems }).is_ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WEB: GroupId = GroupId(0);

    /// A handle whose thread never finishes a job that allows traffic until `until`.
    fn blocked(until: Timestamp) -> PermitThread {
        let handle = PermitThread { shared: Arc::default(), thread: None };
        handle.shared.lock().busy_since = Some(clock::now() - BLOCKED_AFTER);
        handle.shared.lock().allowed_until.insert(WEB, until);
        handle
    }

    #[test]
    fn renewals_neither_wait_for_the_lock_nor_accumulate() {
        let until = clock::now() + Duration::from_secs(3_600);
        let handle = blocked(until);
        assert!((0..100).all(|_| handle.apply(WEB, Permit::Renew { until })));
        assert_eq!(handle.shared.lock().jobs.len(), 1);
    }

    #[test]
    fn closing_does_not_wait_for_the_lock() {
        let handle = blocked(clock::now() + Duration::from_secs(3_600));
        assert!(handle.apply(WEB, Permit::Close));
        assert!(handle.may_be_open(WEB));
    }

    #[test]
    fn expired_permit_stays_closed_while_nftables_is_locked() {
        let handle = blocked(clock::now());
        assert!(!handle.may_be_open(WEB));
        assert!(!handle.apply(WEB, Permit::Open { until: Timestamp::NEVER }));
    }
}

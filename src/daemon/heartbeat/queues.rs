//! The bounded queues that carry the core's outputs from the heartbeat thread to the subsystems.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::SystemTime;

use tokio::sync::{Notify, mpsc, watch};
use vipward_core::{
    AlarmNotification, ArbiterCall, Fact, GroupId, Hook, Pace, PersistentState, Urgency,
};
use vipward_host::{consistency, kernel};

use super::event_loop::TimedEvent;

/// One call for each address of the largest configuration, and the reads.
const CLOUD_CALL_CAPACITY: usize = 2048;
/// The core has at most one arbiter request outstanding for each group.
const ARBITER_CALL_CAPACITY: usize = 64;
/// There is one switchover at a time.
const DRAIN_CAPACITY: usize = 4;
const HOOK_CAPACITY: usize = 256;
const ALARM_CAPACITY: usize = 4096;
/// The core requests one comparison and one repair at a time.
const CONSISTENCY_CAPACITY: usize = 8;
const EVENT_CAPACITY: usize = 4096;

/// The heartbeat thread's ends of the queues.
pub(crate) struct OutputSenders {
    pub(crate) calls: mpsc::Sender<vipward_cloud::QueuedCall>,
    pub(crate) arbiter: mpsc::Sender<ArbiterCall>,
    /// Notified when the arbiter's storage needs a self-test.
    pub(crate) test_arbiter: Arc<Notify>,
    pub(crate) seamless: mpsc::Sender<GroupId>,
    /// Notified when a role, the master, a check or an address's ownership changes.
    pub(crate) state_changed: Arc<Notify>,
    /// Notified when this node becomes master of a group.
    pub(crate) elected: Arc<Notify>,
    pub(crate) kernel: watch::Sender<kernel::DesiredAddresses>,
    pub(crate) pace: watch::Sender<Pace>,
    pub(crate) disputed_facts: watch::Sender<BTreeMap<Fact, Urgency>>,
    pub(crate) run_checks: watch::Sender<()>,
    pub(crate) hooks: mpsc::Sender<Hook>,
    pub(crate) alarms: mpsc::Sender<(SystemTime, AlarmNotification)>,
    pub(crate) consistency: mpsc::Sender<consistency::ConsistencyCommand>,
    pub(crate) persist: watch::Sender<Option<PersistentState>>,
    pub(crate) events: mpsc::Sender<TimedEvent>,
    /// The number of events dropped because their queue was full.
    pub(crate) events_lost: Arc<AtomicU64>,
}

/// The subsystems' ends of the queues in [`OutputSenders`].
pub(crate) struct OutputReceivers {
    pub(crate) calls: mpsc::Receiver<vipward_cloud::QueuedCall>,
    pub(crate) arbiter: mpsc::Receiver<ArbiterCall>,
    pub(crate) test_arbiter: Arc<Notify>,
    pub(crate) seamless: mpsc::Receiver<GroupId>,
    pub(crate) state_changed: Arc<Notify>,
    pub(crate) elected: Arc<Notify>,
    pub(crate) kernel: watch::Receiver<kernel::DesiredAddresses>,
    pub(crate) pace: watch::Receiver<Pace>,
    pub(crate) disputed_facts: watch::Receiver<BTreeMap<Fact, Urgency>>,
    pub(crate) run_checks: watch::Sender<()>,
    pub(crate) hooks: mpsc::Receiver<Hook>,
    pub(crate) alarms: mpsc::Receiver<(SystemTime, AlarmNotification)>,
    pub(crate) consistency: mpsc::Receiver<consistency::ConsistencyCommand>,
    pub(crate) persist: watch::Receiver<Option<PersistentState>>,
    pub(crate) events: mpsc::Receiver<TimedEvent>,
    pub(crate) events_lost: Arc<AtomicU64>,
}

pub(crate) fn open() -> (OutputSenders, OutputReceivers) {
    let (calls, calls_rx) = mpsc::channel(CLOUD_CALL_CAPACITY);
    let (arbiter, arbiter_rx) = mpsc::channel(ARBITER_CALL_CAPACITY);
    let (seamless, seamless_rx) = mpsc::channel(DRAIN_CAPACITY);
    let (hooks, hooks_rx) = mpsc::channel(HOOK_CAPACITY);
    let (alarms, alarms_rx) = mpsc::channel(ALARM_CAPACITY);
    let (consistency, consistency_rx) = mpsc::channel(CONSISTENCY_CAPACITY);
    let (events, events_rx) = mpsc::channel(EVENT_CAPACITY);

    let senders = OutputSenders {
        calls,
        arbiter,
        test_arbiter: Arc::default(),
        seamless,
        state_changed: Arc::default(),
        elected: Arc::default(),
        kernel: watch::Sender::default(),
        run_checks: watch::Sender::default(),
        pace: watch::Sender::default(),
        disputed_facts: watch::Sender::default(),
        hooks,
        alarms,
        consistency,
        persist: watch::Sender::default(),
        events,
        events_lost: Arc::default(),
    };

    let receivers = OutputReceivers {
        calls: calls_rx,
        arbiter: arbiter_rx,
        test_arbiter: Arc::clone(&senders.test_arbiter),
        seamless: seamless_rx,
        state_changed: Arc::clone(&senders.state_changed),
        elected: Arc::clone(&senders.elected),
        kernel: senders.kernel.subscribe(),
        run_checks: senders.run_checks.clone(),
        pace: senders.pace.subscribe(),
        disputed_facts: senders.disputed_facts.subscribe(),
        hooks: hooks_rx,
        alarms: alarms_rx,
        consistency: consistency_rx,
        persist: senders.persist.subscribe(),
        events: events_rx,
        events_lost: Arc::clone(&senders.events_lost),
    };

    (senders, receivers)
}

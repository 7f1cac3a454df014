//! The `accept_queue` check: samples the accept queues of some ports between its runs, for the core's [`StallDetector`].

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::thread;
use std::time::Duration;

use tokio::sync::{mpsc, watch};
use tokio::time::timeout;
use tokio_util::task::AbortOnDropHandle;
use vipward_core::bridge::{QUEUE_SAMPLE_INTERVAL, QueueState, RENEW_INTERVAL, StallDetector};
use vipward_core::{CheckId, Input, Suspicion, Timestamp};
use vipward_sys::clock;
use vipward_sys::sock_diag::{Listener, SockDiag};

use super::{CheckError, Excuse};
use crate::update_if_changed;

/// A listing visits every connection of the host, so each one must be paid for with a pause of this many times its
/// duration. Earlier idle time counts, up to `MAX_CREDIT`, so that a new stall is confirmed without a pause.
const PAUSE_FACTOR: u32 = 20;
const MAX_CREDIT: Duration = Duration::from_secs(10);
const MAX_PAUSE: Duration = Duration::from_secs(1);
/// How soon a new listener is noticed while the known ones stay open.
const NEW_LISTENER_PERIOD: Duration = Duration::from_secs(1);
/// Looking up more listeners than this takes longer than listing all of the host's.
const MAX_LOOKUPS: usize = 8;
/// The pause after the kernel has failed to list its sockets.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);

/// The worst state among the ports.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
struct Finding {
    state: QueueState,
    /// Whether every occupied queue shares its address with an empty one, as when one `reuseport` worker hangs.
    is_partial: bool,
    port: u16,
}

pub(super) struct QueueCheck {
    /// `None` while the queues cannot be read.
    findings: watch::Receiver<Option<Finding>>,
}

impl QueueCheck {
    /// Samples on a separate thread, because the requests block, and waking a thread is cheaper than waking the runtime.
    pub(super) fn spawn(ports: Vec<u16>) -> Self {
        let unknown = Finding { state: QueueState::Unknown, is_partial: false, port: 0 };
        let (publisher, findings) = watch::channel(Some(unknown));

        let sampler = thread::Builder::new().name("accept-queues".into()).spawn(move || {
            while !publisher.is_closed()
                && let Err(error) = sample(&ports, &publisher)
            {
                if publisher.send_replace(None).is_some() {
                    warn(&error);
                }
                thread::sleep(RETRY_INTERVAL);
            }
        });

        match sampler.inspect_err(warn) {
            Ok(_) => Self { findings },
            Err(_) => Self { findings: watch::channel(None).1 },
        }
    }

    /// Passes if the queues cannot be read, because that is no evidence against the load balancer.
    pub(super) async fn run(&mut self) -> Result<(), CheckError> {
        let is_known = |it: &Option<Finding>| it.is_none_or(|it| it.state != QueueState::Unknown);

        match self.findings.wait_for(is_known).await.ok().and_then(|it| *it) {
            Some(Finding { state: QueueState::Stuck, is_partial, port }) => {
                Err(CheckError::NotAccepting { port, is_partial })
            }
            Some(_) | None => Ok(()),
        }
    }

    /// Why a passed run does not show that every worker accepts connections.
    pub(super) fn excuse(&self) -> Option<Excuse> {
        let Some(finding) = *self.findings.borrow() else { return Some(Excuse::HiddenQueues) };
        (finding.state == QueueState::Tolerated).then_some(Excuse::BusyWorker(finding.port))
    }

    /// Tells the core about stalls as soon as they begin and end, until the returned task is dropped.
    pub(super) fn report_suspicion(
        &self,
        check: CheckId,
        inputs: mpsc::Sender<Input>,
    ) -> AbortOnDropHandle<()> {
        let mut findings = self.findings.clone();
        let suspects = |finding: &Option<Finding>| {
            let stalled = finding.filter(|it| it.state >= QueueState::Suspected)?;
            Some(extent(stalled.is_partial))
        };

        AbortOnDropHandle::new(tokio::spawn(async move {
            let mut suspicion: Option<Suspicion> = None;
            loop {
                let renewal = if suspicion.is_some() { RENEW_INTERVAL } else { Duration::MAX };
                let change = findings.wait_for(move |it| suspects(it) != suspicion);
                if timeout(renewal, change).await.is_ok_and(|result| result.is_err()) {
                    return;
                }

                suspicion = suspects(&findings.borrow());
                if inputs.send(Input::CheckSuspicion { check, suspicion }).await.is_err() {
                    return;
                }
            }
        }))
    }
}

fn warn(error: &io::Error) {
    tracing::warn!(%error, "cannot read the accept queues");
}

/// Samples the queues until the check has been dropped, or the kernel reports an error.
fn sample(ports: &[u16], publisher: &watch::Sender<Option<Finding>>) -> io::Result<()> {
    let mut sockets = SockDiag::open()?;
    let mut detectors: BTreeMap<_, _> =
        ports.iter().map(|port| (*port, StallDetector::default())).collect();
    let mut budget = ListingBudget::default();
    let mut listeners = Listeners::default();

    while !publisher.is_closed() {
        listeners.read_lengths(&mut sockets, &mut detectors)?;

        let began = clock::now();
        if budget.allows(began) && detectors.values().any(|it| it.needs_listing(began)) {
            let mut waiting = sockets.unaccepted()?;
            budget.charge(began, clock::now());

            listeners.read_lengths(&mut sockets, &mut detectors)?;
            for (port, detector) in detectors.iter_mut().filter(|(_, it)| it.needs_listing(began)) {
                detector.on_listing(began, waiting.remove(port).unwrap_or_default());
            }
        }

        let findings = detectors.iter().map(|(port, it)| describe(*port, it, &listeners.known));
        update_if_changed(publisher, findings.max_by_key(|it| (it.state, !it.is_partial)));
        thread::sleep((began + QUEUE_SAMPLE_INTERVAL).left(clock::now()));
    }
    Ok(())
}

/// The listeners of the sampled ports.
#[derive(Default)]
struct Listeners {
    known: Vec<Listener>,
    /// Until when the known listeners are looked up, instead of listing all.
    current_until: Timestamp,
}

impl Listeners {
    fn read_lengths(
        &mut self,
        sockets: &mut SockDiag,
        detectors: &mut BTreeMap<u16, StallDetector>,
    ) -> io::Result<()> {
        let is_current = clock::now() < self.current_until;
        match if is_current { sockets.reread(&self.known)? } else { None } {
            Some(listeners) => self.known = listeners,
            None => self.list(sockets, |port| detectors.contains_key(&port))?,
        }

        let now = clock::now();
        for (port, detector) in detectors {
            let of_port = self.known.iter().filter(|it| it.local.port() == *port);
            detector.on_lengths(now, of_port.map(|it| (it.cookie, it.queued)));
        }
        Ok(())
    }

    fn list(&mut self, sockets: &mut SockDiag, is_sampled: impl Fn(u16) -> bool) -> io::Result<()> {
        self.known = sockets.listeners()?;
        self.known.retain(|it| is_sampled(it.local.port()));

        // A lookup cannot tell apart the listeners that share an address.
        let addresses: BTreeSet<_> = self.known.iter().map(|it| it.local).collect();
        let can_look_up =
            addresses.len() == self.known.len() && (1..=MAX_LOOKUPS).contains(&addresses.len());
        let period = if can_look_up { NEW_LISTENER_PERIOD } else { Duration::ZERO };
        self.current_until = clock::now() + period;
        Ok(())
    }
}

fn describe(port: u16, detector: &StallDetector, listeners: &[Listener]) -> Finding {
    let mut occupied = listeners.iter().filter(|it| it.local.port() == port && it.queued > 0);
    let has_empty_sibling =
        |one: &Listener| listeners.iter().any(|it| it.local == one.local && it.queued == 0);

    let is_partial = occupied.all(has_empty_sibling);
    let state = detector.state(extent(is_partial));
    Finding { state, is_partial: is_partial && state >= QueueState::Suspected, port }
}

fn extent(is_partial: bool) -> Suspicion {
    if is_partial { Suspicion::SomeWorkers } else { Suspicion::AllWorkers }
}

/// Limits the CPU time that listings take from a busy host.
#[derive(Default)]
struct ListingBudget {
    /// When the listings so far will have been paid for.
    paid_at: Timestamp,
}

impl ListingBudget {
    fn allows(&self, now: Timestamp) -> bool {
        self.paid_at.left(now) <= MAX_CREDIT
    }

    fn charge(&mut self, began: Timestamp, now: Timestamp) {
        let paid_at = self.paid_at.max(began) + now.since(began) * PAUSE_FACTOR;
        self.paid_at = paid_at.min(now + MAX_CREDIT + MAX_PAUSE);
    }
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[tokio::test]
    async fn a_waiting_connection_fails_the_check_until_it_is_accepted() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let mut check = QueueCheck::spawn(vec![address.port()]);
        let (sender, mut inputs) = mpsc::channel(16);
        let _reporter = check.report_suspicion(CheckId(3), sender);
        let report = |suspicion| Input::CheckSuspicion { check: CheckId(3), suspicion };

        let steps = async {
            assert!(check.run().await.is_ok() && check.excuse().is_none());

            let _client = TcpStream::connect(address).unwrap();
            while check.run().await.is_ok() {
                assert_eq!(inputs.recv().await.unwrap(), report(Some(Suspicion::AllWorkers)));
            }
            assert!(QueueCheck::spawn(vec![address.port()]).run().await.is_err());

            listener.accept().unwrap();
            while inputs.recv().await.unwrap() != report(None) {}
            assert!(check.run().await.is_ok());
        };
        timeout(Duration::from_secs(60), steps).await.unwrap();
    }

    #[test]
    fn slow_listings_run_without_a_pause_at_first_and_then_take_a_twentieth_of_the_time() {
        let mut budget = ListingBudget::default();
        let mut list_at = |tick: &u32| {
            let now = Timestamp::default() + QUEUE_SAMPLE_INTERVAL * *tick;
            budget.allows(now).then(|| budget.charge(now, now + QUEUE_SAMPLE_INTERVAL)).is_some()
        };

        assert_eq!((0..10).filter(&mut list_at).count(), 10);
        assert_eq!((10..2000).filter(&mut list_at).count(), 100);
    }
}

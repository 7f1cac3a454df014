//! Opens the test connections that take a bridged client's path, and reads how far each has come (rule: path test).
//!
//! A socket with a client's address connects to the VIP's control address. The rules of `path_probe.nft` forward its
//! packets to the peer's listener, through the same firewall hooks as a client's, and record each stage in a set.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::Duration;

use socket2::{Domain, Type};
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::{Instant, sleep_until};
use vipward_core::bridge::{Bridge, Path, Stage, TestOutcome};
use vipward_core::{GroupId, GroupStatus, NodeId, RoleName};
use vipward_sys::clock;

use super::layout::Layout;
use super::wire::Report;
use super::{elements, routing};
use crate::nftables::Socket;

/// The stages that the rules record, with their names in the rules.
pub(super) const STAGES: [(Stage, &str); 8] = [
    (Stage::Started, "started"),
    (Stage::Sent, "sent"),
    (Stage::Arrived, "arrived"),
    (Stage::Delivered, "delivered"),
    (Stage::Answered, "answered"),
    (Stage::Returned, "returned"),
    (Stage::Relayed, "relayed"),
    (Stage::Completed, "completed"),
];

/// Long enough for one retransmission of the SYN.
const TIMEOUT: Duration = Duration::from_millis(1400);
/// The first pause between two readings of the stages. Each pause is twice as long as the one before.
const FIRST_PAUSE: Duration = Duration::from_millis(5);

/// The made-up clients use source ports from here on, above Linux's ephemeral ports.
const FIRST_PORT: u16 = 61_000;
const PORT_COUNT: u16 = 3_000;
/// The rules subtract this from a higher source port. A test with a real client's address thereby gets a port that is
/// too low for any of that client's own connections.
pub(super) const SHIFTED_PORTS: u16 = 0xfc00;
const LOW_PORT_COUNT: u16 = 511;

/// A test with a real client's address counts against that client's rate limit, so it is not repeated sooner.
const REAL_CLIENT_INTERVAL: Duration = Duration::from_secs(30);

/// A path's latest test with the address of a real client.
#[derive(Clone, Copy)]
struct RealClientTest {
    at: Instant,
    /// The client, if the firewalls have admitted it.
    admitted: Option<IpAddr>,
}

type Finished = (Path, TestOutcome, Option<RealClientTest>);

/// The running tests.
pub(super) struct PathTests {
    running: JoinSet<Finished>,
    /// The groups whose clients arrive at this node: from its election until the VIPs have left it.
    served: BTreeSet<GroupId>,
    real_client_tests: BTreeMap<Path, RealClientTest>,
    sequence: Arc<AtomicU16>,
}

impl PathTests {
    pub(super) fn new() -> Self {
        // The sets may still have the stages of an earlier daemon's tests, or of a peer's.
        let first = getrandom::u32().unwrap_or_default() as u16;
        Self {
            running: JoinSet::new(),
            served: BTreeSet::new(),
            real_client_tests: BTreeMap::new(),
            sequence: Arc::new(first.into()),
        }
    }

    /// Starts the tests that are due.
    pub(super) fn start(
        &mut self,
        bridge: &mut Bridge,
        layout: &Layout,
        statuses: &[GroupStatus],
        reports: &BTreeMap<NodeId, Report>,
    ) {
        let mut tests = self.testable(layout, reports);
        self.real_client_tests.retain(|path, _| tests.contains_key(path));

        let is_served = |it: &&GroupStatus| {
            it.role == RoleName::Master || it.bridge.may_receive && self.served.contains(&it.group)
        };
        self.served = statuses.iter().filter(is_served).map(|it| it.group).collect();

        let is_restricted = |path: &Path| {
            reports.values().any(|it| it.restricted_services.contains(&(path.vip, path.port)))
        };
        tests.retain(|path, _| self.served.contains(&path.group) || !is_restricted(path));

        for path in bridge.start_tests(clock::now(), tests.keys().copied().collect(), &self.served)
        {
            let Some(test) = tests.remove(&path) else { continue };
            let last = self.real_client_tests.get(&path).copied();
            let has_clients = self.served.contains(&path.group);

            self.running.spawn(async move {
                let (outcome, last) = if has_clients {
                    test.run(last).await
                } else {
                    (test.connect(test.made_up_client()).await, None)
                };
                (path, outcome, last)
            });
        }
    }

    /// See [`Report::restricted_services`].
    pub(super) fn restricted_services(&self) -> BTreeSet<(u32, u16)> {
        let restricted = self
            .real_client_tests
            .iter()
            .filter(|(path, test)| test.admitted.is_some() && self.served.contains(&path.group));
        restricted.map(|(path, _)| (path.vip, path.port)).collect()
    }

    /// Waits for the end of a test; `None` if none is running. Cancel-safe.
    pub(super) async fn next(&mut self) -> Option<(Path, TestOutcome)> {
        let (path, outcome, last) = self.running.join_next().await?.ok()?;
        self.real_client_tests.extend(last.map(|it| (path, it)));
        Some((path, outcome))
    }

    /// A test for each service that both nodes bridge, if the peer's rules answer tests.
    fn testable(
        &self,
        layout: &Layout,
        reports: &BTreeMap<NodeId, Report>,
    ) -> BTreeMap<Path, Test> {
        let mut tests = BTreeMap::new();
        for group in &layout.settings.groups {
            for peer in group.peers.iter().filter_map(|id| layout.settings.peer(*id)) {
                let Some(report) = reports.get(&peer.id).and_then(|it| it.groups.get(&group.name))
                else {
                    continue;
                };

                let shared = group.services(layout.address).filter(|(vip, service)| {
                    layout.services.contains(service)
                        && report.services.contains(&SocketAddr::new(vip.alias, service.port()))
                });
                for (vip, service) in shared {
                    let test = Test {
                        service,
                        control: SocketAddr::new(vip.control(), service.port()),
                        mark: routing::mark(peer.slot),
                        sequence: Arc::clone(&self.sequence),
                    };
                    tests.insert(group.path(peer.id, vip, service.port()), test);
                }
            }
        }

        tests
    }
}

/// The test of one path.
#[derive(Clone)]
struct Test {
    service: SocketAddr,
    control: SocketAddr,
    /// Selects the peer.
    mark: u32,
    sequence: Arc<AtomicU16>,
}

impl Test {
    /// A firewall may admit only certain sources, so the path is blocked only if a real client's address fails too.
    async fn run(self, last: Option<RealClientTest>) -> (TestOutcome, Option<RealClientTest>) {
        let is_blocked = |outcome| matches!(outcome, TestOutcome::Blocked(_));
        let is_recent = last.is_some_and(|it| it.at.elapsed() < REAL_CLIENT_INTERVAL);

        let admitted = last.and_then(|it| it.admitted);
        if is_recent && admitted.is_some() {
            return (TestOutcome::Inconclusive, last);
        }

        // The made-up address is always tried first, because its earlier failure may have been temporary.
        let outcome = self.connect(self.made_up_client()).await;
        if outcome == TestOutcome::Open {
            return (outcome, last.map(|it| RealClientTest { admitted: None, ..it }));
        }
        if is_recent || !is_blocked(outcome) {
            return (outcome, last);
        }

        let test = self.clone();
        let client = spawn_blocking(move || admitted.or_else(|| test.real_client())).await;
        let Ok(Some(client)) = client else { return (outcome, last) };

        let outcome = self.connect(self.with_low_port(client)).await;
        let admitted = Some(client).filter(|_| !is_blocked(outcome));
        (outcome, Some(RealClientTest { at: Instant::now(), admitted }))
    }

    fn next_number(&self) -> u16 {
        self.sequence.fetch_add(1, Ordering::Relaxed)
    }

    /// An address from the networks that are reserved for benchmarks. It varies, so that no limit per client is reached.
    fn made_up_client(&self) -> SocketAddr {
        let number = self.next_number();
        let host = (number % 254) as u8 + 1;
        let ip: IpAddr = match self.service {
            SocketAddr::V4(_) => Ipv4Addr::new(198, 18, 76, host).into(),
            SocketAddr::V6(_) => Ipv6Addr::new(0x2001, 2, 0, host.into(), 0, 0, 0, 0x76).into(),
        };
        SocketAddr::new(ip, FIRST_PORT + number % PORT_COUNT)
    }

    fn with_low_port(&self, client: IpAddr) -> SocketAddr {
        SocketAddr::new(client, SHIFTED_PORTS + 1 + self.next_number() % LOW_PORT_COUNT)
    }

    /// One of the clients that this node has recently served.
    fn real_client(&self) -> Option<IpAddr> {
        let clients = elements::recent_clients(&Socket::open().ok()?, self.service);
        let index = usize::from(self.next_number()).checked_rem(clients.len())?;
        clients.get(index).copied()
    }

    async fn connect(&self, client: SocketAddr) -> TestOutcome {
        match self.handshake(client).await {
            Ok(reached) => {
                tracing::debug!(%client, service = %self.service, ?reached, "a path test has ended");
                TestOutcome::of(&reached)
            }
            Err(error) => {
                tracing::debug!(%client, service = %self.service, %error, "a path test cannot run");
                TestOutcome::Inconclusive
            }
        }
    }

    async fn handshake(&self, client: SocketAddr) -> io::Result<BTreeSet<Stage>> {
        let socket = self.open(client)?;
        let _ = socket.connect(&self.control.into()); // The stages show the result.

        let deadline = Instant::now() + TIMEOUT;
        let mut pause = FIRST_PAUSE;
        let mut reached = BTreeSet::new();
        while !reached.contains(&Stage::Completed) && Instant::now() < deadline {
            // TCP retransmits a byte of data, but not the acknowledgement alone. The peer's rules drop both.
            if socket.peer_addr().is_ok() && reached.insert(Stage::Connected) {
                let _ = socket.send(&[0]);
            }

            sleep_until(deadline.min(Instant::now() + pause)).await;
            pause *= 2;
            reached.extend(spawn_blocking(move || recorded_stages(client)).await??);
        }
        Ok(reached)
    }

    fn open(&self, client: SocketAddr) -> io::Result<socket2::Socket> {
        let socket =
            socket2::Socket::new(Domain::for_address(client), Type::STREAM.nonblocking(), None)?;
        match client {
            SocketAddr::V4(_) => socket.set_ip_transparent_v4(true)?,
            SocketAddr::V6(_) => socket.set_ip_transparent_v6(true)?,
        }

        socket.set_mark(self.mark)?;
        // Closing then sends a reset, which removes the peer's half-open connection.
        socket.set_linger(Some(Duration::ZERO))?;
        socket.bind(&client.into())?;
        Ok(socket)
    }
}

fn recorded_stages(mut client: SocketAddr) -> io::Result<Vec<Stage>> {
    client.set_port(client.port() % SHIFTED_PORTS);

    let socket = Socket::open()?;
    let is_recorded = |name| elements::contains(&socket, &format!("test_{name}"), client.into());
    Ok(STAGES.into_iter().filter(|(_, name)| is_recorded(*name)).map(|(stage, _)| stage).collect())
}

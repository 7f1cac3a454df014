//! Tests of transports on loopback: which messages they deliver and which they reject.

#![allow(clippy::wildcard_enum_match_arm, reason = "a test waits for one input of many")]

mod certificates;
mod cost;
mod encryption;
mod fetch_latency;
mod hostile;
mod links;
mod manifests;
mod outdated;
mod rogue;
mod silent;
mod tls;
mod votes;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::time::timeout;
use vipward_core::*;
use vipward_test_support::reserve_port;

use super::*;

/// How long a test waits for an expected event.
const TEST_TIMEOUT: Duration = Duration::from_secs(5);

/// A timeout that is too long to expire during any test.
const NEVER: Duration = Duration::from_secs(3600);
/// Timeouts that never expire during a test.
const NO_TIMEOUTS: Timeouts =
    Timeouts { interval: NEVER, heartbeat: NEVER, vote: NEVER, operator: NEVER };

/// The key of every test cluster, unless a test says otherwise.
const KEY: &str = "AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8=";

const A: NodeId = NodeId(0);
const B: NodeId = NodeId(1);

/// The settings of node `a` in a cluster of `a` and `b`, each with `links` links.
fn pair(links: usize) -> Settings {
    let node = |name: &str| NodeLinks {
        name: name.into(),
        links: (0..links).map(|_| reserve_port()).collect(),
    };
    let nodes = vec![node("a"), node("b")];
    Settings {
        cluster: "test".into(),
        version: (1, 2),
        me: A,
        boot: BootId(0xa),
        listen: nodes[0].links.clone(),
        nodes,
        groups: vec!["web".into()],
        keys: Keys::parse(KEY).unwrap(),
        tls: tokio::sync::watch::Sender::default().subscribe(),
        timeouts: Timeouts {
            interval: Duration::from_millis(100),
            heartbeat: Duration::from_millis(300),
            vote: Duration::from_millis(700),
            operator: Duration::from_secs(2),
        },
    }
}

/// The settings of node `me` in the same cluster.
fn seen_from(settings: &Settings, me: NodeId, boot: u128) -> Settings {
    let listen = settings.nodes[me.index()].links.clone();
    Settings { me, boot: BootId(boot), listen, ..settings.clone() }
}

/// A transport and the queue of events that it produces for the election state machine.
struct Node {
    transport: Arc<Transport>,
    inputs: mpsc::Receiver<Input>,
    stats: Arc<Stats>,
}

impl Node {
    async fn start(settings: Settings) -> Self {
        let (sender, inputs) = mpsc::channel(256);
        let stats = Arc::new(Stats::new(&settings.link_counts(), None));
        let transport = bind(settings, sender, Arc::clone(&stats)).await.unwrap();
        Self { transport: Arc::new(transport), inputs, stats }
    }

    /// Waits for an input for which `wanted` returns `Some`, discarding earlier inputs.
    async fn wait<T>(&mut self, mut wanted: impl FnMut(&Input) -> Option<T>) -> T {
        let found = async {
            loop {
                let input = self.inputs.recv().await.expect("the transport is running");
                if let Some(found) = wanted(&input) {
                    return found;
                }
            }
        };
        timeout(TEST_TIMEOUT, found).await.expect("the input comes in time")
    }

    async fn wait_connections(&mut self, wanted: impl Fn(u16) -> bool) -> u16 {
        self.wait(|input| match input {
            Input::Connections { open, .. } if wanted(*open) => Some(*open),
            _ => None,
        })
        .await
    }

    async fn wait_answer(&mut self) -> (LinkId, Answer) {
        self.wait(|input| match input {
            Input::Answer { link, answer, .. } => Some((*link, answer.clone())),
            _ => None,
        })
        .await
    }

    /// Removes and returns all queued inputs.
    fn drain_inputs(&mut self) -> Vec<Input> {
        std::iter::from_fn(|| self.inputs.try_recv().ok()).collect()
    }

    /// Waits until at least `count` messages have been rejected for `reason`.
    async fn wait_rejections(&self, reason: Rejection, count: u64) {
        let wait = async {
            while self.stats.rejections(reason) < count {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        };
        timeout(TEST_TIMEOUT, wait).await.expect("the refusal is counted in time");
    }

    /// Answers every heartbeat, as a running daemon would, until the task is dropped.
    fn answer_all(self) -> tokio::task::JoinHandle<()> {
        let Self { transport, mut inputs, .. } = self;
        tokio::spawn(async move {
            while let Some(input) = inputs.recv().await {
                if let Input::Request { id, request: Request::Heartbeat(beat), .. } = input {
                    transport.answer(id, answer_to(&beat));
                }
            }
        })
    }
}

/// Builds a heartbeat request. `send` is the sender's message number, which the response echoes.
fn heartbeat(send: u64) -> Request {
    Request::Heartbeat(Arc::new(Heartbeat {
        send: SendNumber(send),
        sent_at: Timestamp::from_millis(send),
        up_for: Duration::ZERO,
        standing: Standing::Ready,
        digest: Digest([7; 32]),
        contents: Digest([7; 32]),
        loaded: Digest([7; 32]),
        loadable: Digest([7; 32]),
        in_sync: true,
        revision: None,
        changed: None,
        lease: None,
        certificate_files: None,
        peers_by_link: Vec::new(),
        lacks_arbiter: false,
        lease_limit: None,
        expired_certificates: None,
        host_facts: vipward_core::HostFacts::default(),
        has_unreadable_entries: false,
        discovered_inputs: None,
        handshakes: [].into(),
        facts: Vec::new(),
        shared: Digest([7; 32]),
        reference: None,
        admissions: Vec::new(),
        preflight_ok: true,
        preflight_reason: None,
        director: None,
        alarms: Vec::new(),
        leaves_in: None,
        is_terminating: false,
        declining: None,
        assignments: Vec::new(),
        hears: vec![A, B],
        ceiling: Term(100),
        groups: vec![GroupBeat {
            group: GroupId(0),
            priority: Some(Priority::LEAST),
            healthy: true,
            failing: None,
            stalled: false,
            departing: false,
            lacks_answer: false,
            holds: true,
            unserved: false,
            seen: Term(0),
            mastered: Some(MasterLease { term: Term(3), lease: Duration::from_millis(600) }),
            elected: Some(Elected { term: Term(3), node: A }),
            elected_term: Term(3),
            vips: None,
            stopping: false,
            has_arbiter_vote: false,
            passes_checks: false,
            probe: None,
            failing_weight: 0,
            comparison: Default::default(),
            loan: Default::default(),
            hold: None,
        }],
        withdrawals: Vec::new(),
    }))
}

fn answer_to(beat: &Heartbeat) -> Answer {
    Answer::Heartbeat(HeartbeatAnswer {
        send: beat.send,
        sent_at: beat.sent_at,
        muted: Duration::ZERO,
        ceiling: Term(100),
        reference: None,
        admissions: Vec::new(),
        away: None,
        membership: Membership::settled(Voters::default()),
        agreed: true,
        invites: false,
        arbiter: None,
        contested: false,
        assignments: Vec::new(),
        elsewhere: Voters::default(),
        groups: vec![GroupBeatAnswer {
            group: GroupId(0),
            renewal: Renewal::Renewed { had_run_out: false },
            promised: None,
            elected: None,
            hold: None,
        }],
    })
}

/// Starts a TCP proxy from `front` to `back`, which records the bytes that clients send.
async fn recording_proxy(front: SocketAddr, back: SocketAddr) -> mpsc::UnboundedReceiver<Vec<u8>> {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    let listener = TcpListener::bind(front).await.unwrap();
    let (record, records) = mpsc::unbounded_channel();
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            let record = record.clone();
            tokio::spawn(async move {
                let server = TcpStream::connect(back).await.unwrap();
                let (mut from_client, mut to_client) = client.into_split();
                let (mut from_server, mut to_server) = server.into_split();
                tokio::spawn(async move {
                    let _ = tokio::io::copy(&mut from_server, &mut to_client).await;
                });
                let mut buffer = vec![0; 64 * 1024];
                while let Ok(read @ 1..) = from_client.read(&mut buffer).await {
                    let _ = record.send(buffer[..read].to_vec());
                    if to_server.write_all(&buffer[..read]).await.is_err() {
                        break;
                    }
                }
            });
        }
    });
    records
}

/// Writes raw bytes to a node and reads until it closes the connection or answers.
async fn send_raw(to: SocketAddr, bytes: &[u8]) -> String {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    let mut stream = TcpStream::connect(to).await.unwrap();
    let _ = stream.write_all(bytes).await;
    let mut response = vec![0; 4096];
    let read = timeout(TEST_TIMEOUT, stream.read(&mut response))
        .await
        .expect("the node responds or closes the connection");
    String::from_utf8_lossy(&response[..read.unwrap_or(0)]).into_owned()
}

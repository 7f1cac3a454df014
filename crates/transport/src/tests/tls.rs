//! TLS links, with real handshakes on loopback.

use rcgen::{CertificateParams, date_time_ymd};
use tokio::sync::watch;

use super::certificates::Authority;
use super::*;

/// Returns the settings with the given TLS mode, and a sender that changes the mode.
fn with_tls(settings: Settings, tls: Tls) -> (Settings, watch::Sender<Tls>) {
    let sender = watch::Sender::new(tls);
    (Settings { tls: sender.subscribe(), ..settings }, sender)
}

/// Nodes `a` and `b`, both with a certificate of their own, and TLS required.
fn encrypted(links: usize, authority: &Authority) -> [(Settings, watch::Sender<Tls>); 2] {
    let settings = pair(links);
    let b = seen_from(&settings, B, 0xb);
    [
        with_tls(settings, Tls::Required(authority.identity("a"))),
        with_tls(b, Tls::Required(authority.identity("b"))),
    ]
}

/// The heartbeat interval. It is longer than an exchange takes on a busy machine, so two connections are enough.
const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(50);

/// A node that answers its peer and sends it heartbeats, until it is dropped.
struct HeartbeatingNode {
    stats: Arc<Stats>,
    sent: Arc<std::sync::atomic::AtomicU64>,
    task: tokio::task::JoinHandle<()>,
}

impl HeartbeatingNode {
    async fn start(mut settings: Settings, to: NodeId) -> Self {
        // Use a long timeout, so that late responses on a busy machine do not count as lost.
        settings.timeouts.heartbeat = TEST_TIMEOUT;
        let Node { transport, mut inputs, stats } = Node::start(settings).await;
        let sent: Arc<std::sync::atomic::AtomicU64> = Arc::default();
        let count = Arc::clone(&sent);
        let task = tokio::spawn(async move {
            let mut tick = tokio::time::interval(HEARTBEAT_INTERVAL);
            tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
            loop {
                tokio::select! {
                    _ = tick.tick() => {
                        let send = count.fetch_add(1, std::sync::atomic::Ordering::Relaxed) + 1;
                        transport.send(to, &heartbeat(send));
                    }
                    Some(input) = inputs.recv() => {
                        if let Input::Request { id, request: Request::Heartbeat(beat), .. } = input {
                            transport.answer(id, answer_to(&beat));
                        }
                    }
                }
            }
        });
        Self { stats, sent, task }
    }

    /// Waits for enough further heartbeats that every connection has been used and checked for an outdated certificate.
    async fn wait_heartbeats(&self) {
        let sent = || self.sent.load(std::sync::atomic::Ordering::Relaxed);
        let enough = sent() + 8;
        wait_until("some heartbeats", || sent() >= enough).await;
    }

    fn lost(&self, peer: NodeId) -> u64 {
        self.stats.lost_heartbeats(peer, LinkId(0))
    }

    fn refused(&self) -> u64 {
        Rejection::ALL.iter().map(|reason| self.stats.rejections(*reason)).sum()
    }
}

impl Drop for HeartbeatingNode {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn wait_until(what: &str, mut condition: impl FnMut() -> bool) {
    let wait = async {
        while !condition() {
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    };
    timeout(TEST_TIMEOUT, wait).await.unwrap_or_else(|_| panic!("{what}: not in time"));
}

#[tokio::test]
async fn a_lasting_session_reconnects_after_a_change_of_tls_or_of_the_peers_links() {
    let authority = Authority::new();
    let [(settings_a, tls_a), (settings_b, _b)] = encrypted(1, &authority);
    let mut moved = settings_a.clone();
    moved.nodes[1].links[0] = reserve_port();
    let a = Node::start(settings_a).await;
    drop(Node::start(settings_b).await.answer_all());

    let mut session = a.transport.fetcher().session(B);
    let mut is_answered = async || {
        let error = session.bridge(std::net::Ipv4Addr::LOCALHOST, false).await.unwrap_err();
        error.problem == FetchErrorKind::Unserved
    };
    assert!(is_answered().await);

    // The open connection would still work, although each change rules out a new one.
    tls_a.send_replace(Tls::Required(Authority::new().identity("a")));
    assert!(!is_answered().await);
    tls_a.send_replace(Tls::Required(authority.identity("a")));
    assert!(is_answered().await);
    a.transport.set_nodes(&moved);
    assert!(!is_answered().await);
}

#[tokio::test]
async fn heartbeats_and_fetches_are_encrypted() {
    let authority = Authority::new();
    let [(mut settings_a, _a), (settings_b, _b)] = encrypted(1, &authority);
    let (front, back) = (reserve_port(), settings_b.listen[0]);
    settings_a.nodes[1].links[0] = front;
    let mut records = recording_proxy(front, back).await;
    let mut a = Node::start(settings_a).await;
    let b = Node::start(settings_b).await;
    let stats = Arc::clone(&b.stats);
    let fetcher = a.transport.fetcher();
    drop(b.answer_all());
    a.transport.send(B, &heartbeat(1));
    a.wait_answer().await;
    let error = fetcher.fetch_manifest(B).await.unwrap_err();
    assert_eq!(error.problem, FetchErrorKind::Unserved);
    a.drain_inputs();
    let mut seen = Vec::new();
    while let Ok(more) = records.try_recv() {
        seen.extend(more);
    }
    assert!(seen.len() > 1000, "{}", seen.len());
    let text = String::from_utf8_lossy(&seen);
    assert!(!text.contains("HTTP") && !text.contains("x-vipward"), "{text}");
    assert_eq!((a.stats.plaintext_peers(), stats.plaintext_peers()), (vec![], vec![]));
    for reason in Rejection::ALL {
        assert_eq!(a.stats.rejections(reason) + stats.rejections(reason), 0, "{reason:?}");
    }
}

/// A function that builds an invalid TLS setup for `b`, and the error that `a` must report.
type InvalidPeerCase = (fn(&Authority, &Authority) -> Tls, &'static str);

#[tokio::test]
async fn peer_without_valid_certificate_is_rejected_and_reported() {
    fn issued(by: &Authority, ca: &str, change: fn(&mut CertificateParams)) -> Tls {
        Tls::Required(by.issue(&["b"], change).identity(ca, "b").unwrap())
    }
    let cases: [InvalidPeerCase; 5] = [
        // `b` trusts the cluster's CA, but its certificate is signed by a different CA.
        (
            |ours, other| issued(other, &format!("{}{}", ours.pem, other.pem), |_| {}),
            "presented a certificate that is not signed by this node's security.tls.ca",
        ),
        (
            |ours, _| issued(ours, &ours.pem, |it| it.not_after = date_time_ymd(2002, 1, 1)),
            "presented a certificate that expired at 2002-01-01T00:00:00Z; renew it",
        ),
        (
            |ours, _| issued(ours, &ours.pem, |it| it.not_before = date_time_ymd(3002, 1, 1)),
            "presented a certificate that is not valid until 3002-01-01T00:00:00Z",
        ),
        // `b` presents the certificate of a different cluster node.
        (
            |ours, _| Tls::Required(ours.identity("c")),
            "presented a certificate that is not valid for b (its names: c)",
        ),
        (
            |_, _| Tls::Off,
            "does not use TLS; configure [security] tls there, or remove it from this node",
        ),
    ];

    let (ours, other) = (Authority::new(), Authority::new());
    for (index, (peer_tls, expected)) in cases.into_iter().enumerate() {
        let mut settings = pair(1);
        settings.nodes.push(NodeLinks { name: "c".into(), links: vec![reserve_port()] });
        let settings_b = seen_from(&settings, B, 0xb);
        let (settings_a, _keep) = with_tls(settings, Tls::Required(ours.identity("a")));
        let (settings_b, _keep) = with_tls(settings_b, peer_tls(&ours, &other));
        let mut a = Node::start(settings_a).await;
        let mut b = Node::start(settings_b).await;

        a.transport.send(B, &heartbeat(1));
        b.transport.send(A, &heartbeat(1));
        // Whichever node connected first, `a` counts a TLS rejection.
        a.wait_rejections(Rejection::Tls, 1).await;
        // Node `a` reports why TLS with `b` failed.
        wait_until("the fault", || !a.stats.tls_faults().is_empty()).await;
        let fault = a.stats.tls_faults()[&(B, LinkId(0))].to_string();
        assert!(fault.starts_with(expected), "case {index}: {fault}");
        // Neither node's election state machine receives any event: no message, connection count or refusal.
        assert_eq!((a.drain_inputs(), b.drain_inputs()), (Vec::new(), Vec::new()), "case {index}");
        wait_until("both heartbeats are lost", || {
            a.stats.lost_heartbeats(B, LinkId(0)) + b.stats.lost_heartbeats(A, LinkId(0)) == 2
        })
        .await;
    }
}

#[tokio::test]
async fn probes_and_crash_detection_work_over_tls() {
    let authority = Authority::new();
    let [(settings_a, _a), (settings_b, _b)] = encrypted(2, &authority);
    let mut a = Node::start(Settings { timeouts: NO_TIMEOUTS, ..settings_a }).await;
    let kill = super::links::spawn_peer(Settings { timeouts: NO_TIMEOUTS, ..settings_b });
    for send in 1..=6 {
        a.transport.send(B, &heartbeat(send));
        a.wait_answer().await;
    }
    a.drain_inputs();
    a.transport.probe(B);
    let boot = a
        .wait(|input| match input {
            Input::BootAnswered { boot, .. } => Some(*boot),
            _ => None,
        })
        .await;
    assert_eq!(boot, BootId(0xb));
    kill();
    a.wait_connections(|open| open == 0).await;
    a.transport.probe(B);
    for _ in 0..2 {
        a.wait(|input| matches!(input, Input::ConnectRefused { peer: B, .. }).then_some(())).await;
    }
    assert_eq!(a.stats.tls_faults().len(), 0);
}

#[tokio::test]
async fn ca_rotation_loses_no_heartbeats() {
    let (old, new) = (Authority::new(), Authority::new());
    let [(settings_a, tls_a), (settings_b, tls_b)] = encrypted(1, &old);
    let (a, b) = (
        HeartbeatingNode::start(settings_a, B).await,
        HeartbeatingNode::start(settings_b, A).await,
    );
    let both = format!("{}{}", old.pem, new.pem);
    let nodes = [("a", &tls_a), ("b", &tls_b)];
    // Rotate the CA: trust both CAs, switch to certificates from the new one, then remove the old one.
    for (by, ca) in [(&old, &both), (&new, &both), (&new, &new.pem)] {
        for (name, tls) in nodes {
            a.wait_heartbeats().await;
            let identity = by.issue(&[name], |_| {}).identity(ca, name).unwrap();
            tls.send_replace(Tls::Required(identity));
        }
    }
    a.wait_heartbeats().await;
    assert_eq!((a.lost(B), b.lost(A), a.refused(), b.refused()), (0, 0, 0, 0));
    assert_eq!(a.stats.tls_faults().len() + b.stats.tls_faults().len(), 0);
}

#[tokio::test]
async fn untrusted_new_certificate_is_reported_while_old_connections_keep_working() {
    let (ours, other) = (Authority::new(), Authority::new());
    let [(settings_a, tls_a), (settings_b, _b)] = encrypted(1, &ours);
    let (a, b) = (
        HeartbeatingNode::start(settings_a, B).await,
        HeartbeatingNode::start(settings_b, A).await,
    );
    a.wait_heartbeats().await;
    // The renewed certificate is mistakenly signed by a CA that `b` does not trust.
    let both = format!("{}{}", ours.pem, other.pem);
    tls_a.send_replace(Tls::Required(other.issue(&["a"], |_| {}).identity(&both, "a").unwrap()));
    wait_until("the fault", || !a.stats.tls_faults().is_empty()).await;
    let fault = a.stats.tls_faults()[&(B, LinkId(0))].to_string();
    assert!(fault.contains("is not signed by that node's security.tls.ca"), "{fault}");
    // The existing connections still carry heartbeats. A heartbeat needs a new connection only if both are busy.
    let before = (a.lost(B), b.lost(A));
    a.wait_heartbeats().await;
    assert!(a.lost(B) < before.0 + 4 && b.lost(A) < before.1 + 4);
    assert!(b.stats.rejections(Rejection::Tls) > 0);
    // Installing a valid certificate clears the error.
    tls_a.send_replace(Tls::Required(ours.identity("a")));
    wait_until("no fault", || a.stats.tls_faults().is_empty()).await;
}

#[tokio::test]
async fn enabling_and_disabling_tls_loses_no_heartbeats() {
    let authority = Authority::new();
    let settings = pair(1);
    let settings_b = seen_from(&settings, B, 0xb);
    let ((settings_a, tls_a), (settings_b, tls_b)) =
        (with_tls(settings, Tls::Off), with_tls(settings_b, Tls::Off));
    let (a, b) = (
        HeartbeatingNode::start(settings_a, B).await,
        HeartbeatingNode::start(settings_b, A).await,
    );
    let [for_a, for_b] = ["a", "b"].map(|name| authority.identity(name));
    wait_until("both nodes are connected", || {
        !a.stats.plaintext_peers().is_empty() && !b.stats.plaintext_peers().is_empty()
    })
    .await;

    // Step 1: prefer TLS, one node at a time. This alone encrypts all connections.
    tls_a.send_replace(Tls::Preferred(Arc::clone(&for_a)));
    a.wait_heartbeats().await;
    assert_eq!(a.stats.plaintext_peers(), [B]);
    tls_b.send_replace(Tls::Preferred(Arc::clone(&for_b)));
    wait_until("all is encrypted", || {
        a.stats.plaintext_peers().is_empty() && b.stats.plaintext_peers().is_empty()
    })
    .await;

    // Step 2: require TLS. Then reverse both steps.
    tls_a.send_replace(Tls::Required(Arc::clone(&for_a)));
    a.wait_heartbeats().await;
    tls_b.send_replace(Tls::Required(Arc::clone(&for_b)));
    a.wait_heartbeats().await;
    tls_a.send_replace(Tls::Preferred(for_a));
    tls_b.send_replace(Tls::Preferred(for_b));
    a.wait_heartbeats().await;
    tls_a.send_replace(Tls::Off);
    a.wait_heartbeats().await;
    tls_b.send_replace(Tls::Off);
    wait_until("nothing is encrypted", || {
        a.stats.plaintext_peers() == [B] && b.stats.plaintext_peers() == [A]
    })
    .await;

    assert_eq!((a.lost(B), b.lost(A)), (0, 0));
    // A node without TLS counts its peer's handshakes as malformed, so exclude those rejections.
    let refused =
        |node: &HeartbeatingNode| node.refused() - node.stats.rejections(Rejection::Malformed);
    assert_eq!((refused(&a), refused(&b)), (0, 0));
}

#[tokio::test]
async fn optional_tls_falls_back_to_plaintext_on_invalid_certificate() {
    let (ours, other) = (Authority::new(), Authority::new());
    let settings = pair(1);
    let settings_b = seen_from(&settings, B, 0xb);
    let (settings_a, _a) = with_tls(settings, Tls::Preferred(ours.identity("a")));
    let (settings_b, _b) = with_tls(settings_b, Tls::Preferred(other.identity("b")));
    let (mut a, mut b) = (Node::start(settings_a).await, Node::start(settings_b).await);
    for (from, to, peer) in [(0, 1, B), (1, 0, A)] {
        let nodes = [&mut a, &mut b];
        nodes[from].transport.send(peer, &heartbeat(1));
        let id = nodes[to]
            .wait(|input| match input {
                Input::Request { id, .. } => Some(*id),
                _ => None,
            })
            .await;
        let Request::Heartbeat(beat) = heartbeat(1) else { panic!() };
        nodes[to].transport.answer(id, answer_to(&beat));
        nodes[from].wait_answer().await;
        assert_eq!(nodes[from].stats.lost_heartbeats(peer, LinkId(0)), 0);
        assert_eq!(nodes[from].stats.tls_faults().len(), 1, "the TLS error is still reported");
    }
}

#[tokio::test]
async fn link_check_uses_tls_and_reports_tls_errors() {
    let authority = Authority::new();
    let [(settings_a, tls_a), (settings_b, _b)] = encrypted(1, &authority);
    let mut b = Node::start(settings_b).await;
    let report = &check_links(&settings_a).await[0];
    assert!(report.result.is_ok() && report.plaintext_reason.is_none(), "{report:?}");
    assert_eq!(b.drain_inputs(), []);
    tls_a.send_replace(Tls::Off);
    let report = check_links(&settings_a).await.remove(0);
    let error = report.result.unwrap_err();
    assert!(!error.is_unreachable() && error.to_string().contains("\"tls\""), "{error}");
    tls_a.send_replace(Tls::Required(Authority::new().identity("a")));
    let error = check_links(&settings_a).await.remove(0).result.unwrap_err();
    assert!(!error.is_unreachable() && error.to_string().contains("not signed by"), "{error}");
}

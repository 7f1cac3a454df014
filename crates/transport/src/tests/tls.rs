//! TLS links, with real handshakes on loopback.

use rcgen::{CertificateParams, date_time_ymd};
use tokio::sync::watch;

use super::certificates::Authority;
use super::*;

/// The settings with that in force, and how to change it.
fn with(settings: Settings, tls: Tls) -> (Settings, watch::Sender<Tls>) {
    let sender = watch::Sender::new(tls);
    (Settings { tls: sender.subscribe(), ..settings }, sender)
}

/// Nodes `a` and `b`, both with a certificate of their own, and TLS required.
fn encrypted(links: usize, authority: &Authority) -> [(Settings, watch::Sender<Tls>); 2] {
    let settings = pair(links);
    let b = seen_from(&settings, B, 0xb);
    [
        with(settings, Tls::Required(authority.identity("a"))),
        with(b, Tls::Required(authority.identity("b"))),
    ]
}

/// From one heartbeat to the next: longer than an exchange takes on a busy machine, so that two
/// connections are enough.
const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(50);

/// A node that answers its peer and sends it heartbeats, until it is dropped.
struct Beating {
    stats: Arc<Stats>,
    sent: Arc<std::sync::atomic::AtomicU64>,
    task: tokio::task::JoinHandle<()>,
}

impl Beating {
    async fn start(mut settings: Settings, to: NodeId) -> Self {
        // Lost is what gets no answer, not what a busy machine answers late.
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

    /// Waits until it has sent some heartbeats more: each connection is used, and looked at.
    async fn beats(&self) {
        let sent = || self.sent.load(std::sync::atomic::Ordering::Relaxed);
        let enough = sent() + 8;
        until("some heartbeats", || sent() >= enough).await;
    }

    fn lost(&self, peer: NodeId) -> u64 {
        self.stats.lost_heartbeats(peer, LinkId(0))
    }

    fn refused(&self) -> u64 {
        Rejection::ALL.iter().map(|reason| self.stats.rejections(*reason)).sum()
    }
}

impl Drop for Beating {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn until(what: &str, mut is_so: impl FnMut() -> bool) {
    let come = async {
        while !is_so() {
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    };
    timeout(TEST_TIMEOUT, come).await.unwrap_or_else(|_| panic!("{what}: not in time"));
}

#[tokio::test]
async fn heartbeats_and_manifests_go_encrypted_and_only_so() {
    let authority = Authority::new();
    let [(mut of_a, _a), (of_b, _b)] = encrypted(1, &authority);
    let (front, back) = (reserve_port(), of_b.listen[0]);
    of_a.nodes[1].links[0] = front;
    let mut records = recorder(front, back).await;
    let mut a = Node::start(of_a).await;
    let b = Node::start(of_b).await;
    let stats = Arc::clone(&b.stats);
    let fetcher = a.transport.fetcher();
    drop(b.answer_all());
    a.transport.send(B, &heartbeat(1));
    a.wait_answer().await;
    let error = fetcher.fetch_manifest(B).await.unwrap_err();
    assert_eq!(error.problem, FetchErrorKind::Unserved);
    a.told();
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

/// What `b` is in a test of strangers, and what `a` says about it.
type Stranger = (fn(&Authority, &Authority) -> Tls, &'static str);

#[tokio::test]
async fn who_does_not_prove_its_name_is_refused_counted_and_told_about() {
    fn issued(by: &Authority, ca: &str, change: fn(&mut CertificateParams)) -> Tls {
        Tls::Required(by.issue(&["b"], change).identity(ca, "b").unwrap())
    }
    let cases: [Stranger; 5] = [
        // Signed by somebody else, although it would accept ours.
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
        // The certificate of another node of the cluster.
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
    for (index, (stranger, said)) in cases.into_iter().enumerate() {
        let mut settings = pair(1);
        settings.nodes.push(NodeLinks { name: "c".into(), links: vec![reserve_port()] });
        let of_b = seen_from(&settings, B, 0xb);
        let (of_a, _keep) = with(settings, Tls::Required(ours.identity("a")));
        let (of_b, _keep) = with(of_b, stranger(&ours, &other));
        let mut a = Node::start(of_a).await;
        let mut b = Node::start(of_b).await;
        a.transport.send(B, &heartbeat(1));
        b.transport.send(A, &heartbeat(1));
        // Whoever began, `a` has counted it as refused,
        a.wait_rejections(Rejection::Tls, 1).await;
        // and says what is wrong.
        until("the fault", || !a.stats.tls_faults().is_empty()).await;
        let fault = a.stats.tls_faults()[&(B, LinkId(0))].to_string();
        assert!(fault.starts_with(said), "case {index}: {fault}");
        // No core has heard anything: neither a message, nor a connection, nor a refusal.
        assert_eq!((a.told(), b.told()), (Vec::new(), Vec::new()), "case {index}");
        until("both lost it", || {
            a.stats.lost_heartbeats(B, LinkId(0)) + b.stats.lost_heartbeats(A, LinkId(0)) == 2
        })
        .await;
    }
}

#[tokio::test]
async fn a_probe_returns_the_boot_id_and_a_killed_peer_is_detected_without_a_timeout() {
    let authority = Authority::new();
    let [(of_a, _a), (of_b, _b)] = encrypted(2, &authority);
    let mut a = Node::start(Settings { timeouts: NO_TIMEOUTS, ..of_a }).await;
    let kill = super::links::process(Settings { timeouts: NO_TIMEOUTS, ..of_b });
    for send in 1..=6 {
        a.transport.send(B, &heartbeat(send));
        a.wait_answer().await;
    }
    a.told();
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
async fn certificates_and_the_authority_are_replaced_without_a_lost_heartbeat() {
    let (old, new) = (Authority::new(), Authority::new());
    let [(of_a, tls_a), (of_b, tls_b)] = encrypted(1, &old);
    let (a, b) = (Beating::start(of_a, B).await, Beating::start(of_b, A).await);
    let both = format!("{}{}", old.pem, new.pem);
    let nodes = [("a", &tls_a), ("b", &tls_b)];
    // Both are accepted everywhere, then the new one signs, then the old one is forgotten.
    for (by, ca) in [(&old, &both), (&new, &both), (&new, &new.pem)] {
        for (name, tls) in nodes {
            a.beats().await;
            let identity = by.issue(&[name], |_| {}).identity(ca, name).unwrap();
            tls.send_replace(Tls::Required(identity));
        }
    }
    a.beats().await;
    assert_eq!((a.lost(B), b.lost(A), a.refused(), b.refused()), (0, 0, 0, 0));
    assert_eq!(a.stats.tls_faults().len() + b.stats.tls_faults().len(), 0);
}

#[tokio::test]
async fn a_certificate_that_no_peer_accepts_is_told_about_and_the_links_go_on() {
    let (ours, other) = (Authority::new(), Authority::new());
    let [(of_a, tls_a), (of_b, _b)] = encrypted(1, &ours);
    let (a, b) = (Beating::start(of_a, B).await, Beating::start(of_b, A).await);
    a.beats().await;
    // By mistake the new one is signed by somebody else, whom `b` does not know.
    let both = format!("{}{}", ours.pem, other.pem);
    tls_a.send_replace(Tls::Required(other.issue(&["a"], |_| {}).identity(&both, "a").unwrap()));
    until("the fault", || !a.stats.tls_faults().is_empty()).await;
    let fault = a.stats.tls_faults()[&(B, LinkId(0))].to_string();
    assert!(fault.contains("is not signed by that node's security.tls.ca"), "{fault}");
    // The connections that were open carry the heartbeats; only one that finds both of them busy
    // would need a new one.
    let before = (a.lost(B), b.lost(A));
    a.beats().await;
    assert!(a.lost(B) < before.0 + 4 && b.lost(A) < before.1 + 4);
    assert!(b.stats.rejections(Rejection::Tls) > 0);
    // It is put right, and the fault is over.
    tls_a.send_replace(Tls::Required(ours.identity("a")));
    until("no fault", || a.stats.tls_faults().is_empty()).await;
}

#[tokio::test]
async fn tls_is_turned_on_and_off_in_a_running_cluster_without_a_lost_heartbeat() {
    let authority = Authority::new();
    let settings = pair(1);
    let of_b = seen_from(&settings, B, 0xb);
    let ((of_a, tls_a), (of_b, tls_b)) = (with(settings, Tls::Off), with(of_b, Tls::Off));
    let (a, b) = (Beating::start(of_a, B).await, Beating::start(of_b, A).await);
    let [for_a, for_b] = ["a", "b"].map(|name| authority.identity(name));
    until("both are heard", || {
        !a.stats.plaintext_peers().is_empty() && !b.stats.plaintext_peers().is_empty()
    })
    .await;
    // The first step, node by node: no more is needed for all to be encrypted.
    tls_a.send_replace(Tls::Preferred(Arc::clone(&for_a)));
    a.beats().await;
    assert_eq!(a.stats.plaintext_peers(), [B]);
    tls_b.send_replace(Tls::Preferred(Arc::clone(&for_b)));
    until("all is encrypted", || {
        a.stats.plaintext_peers().is_empty() && b.stats.plaintext_peers().is_empty()
    })
    .await;
    // The second, and all the way back.
    tls_a.send_replace(Tls::Required(Arc::clone(&for_a)));
    a.beats().await;
    tls_b.send_replace(Tls::Required(Arc::clone(&for_b)));
    a.beats().await;
    tls_a.send_replace(Tls::Preferred(for_a));
    tls_b.send_replace(Tls::Preferred(for_b));
    a.beats().await;
    tls_a.send_replace(Tls::Off);
    a.beats().await;
    tls_b.send_replace(Tls::Off);
    until("nothing is encrypted", || {
        a.stats.plaintext_peers() == [B] && b.stats.plaintext_peers() == [A]
    })
    .await;
    assert_eq!((a.lost(B), b.lost(A)), (0, 0));
    // A node that has no TLS yet sees that somebody tried it.
    let refused = |node: &Beating| node.refused() - node.stats.rejections(Rejection::Malformed);
    assert_eq!((refused(&a), refused(&b)), (0, 0));
}

#[tokio::test]
async fn a_wrong_certificate_does_not_matter_while_tls_is_only_preferred() {
    let (ours, other) = (Authority::new(), Authority::new());
    let settings = pair(1);
    let of_b = seen_from(&settings, B, 0xb);
    let (of_a, _a) = with(settings, Tls::Preferred(ours.identity("a")));
    let (of_b, _b) = with(of_b, Tls::Preferred(other.identity("b")));
    let (mut a, mut b) = (Node::start(of_a).await, Node::start(of_b).await);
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
        assert_eq!(nodes[from].stats.tls_faults().len(), 1, "and a person hears of it");
    }
}

#[tokio::test]
async fn check_speaks_tls_and_says_what_is_wrong_with_it() {
    let authority = Authority::new();
    let [(of_a, tls_a), (of_b, _b)] = encrypted(1, &authority);
    let mut b = Node::start(of_b).await;
    let report = &check_links(&of_a).await[0];
    assert!(report.result.is_ok() && report.plaintext_reason.is_none(), "{report:?}");
    assert_eq!(b.told(), []);
    tls_a.send_replace(Tls::Off);
    let report = check_links(&of_a).await.remove(0);
    let error = report.result.unwrap_err();
    assert!(!error.is_unreachable() && error.to_string().contains("\"tls\""), "{error}");
    tls_a.send_replace(Tls::Required(Authority::new().identity("a")));
    let error = check_links(&of_a).await.remove(0).result.unwrap_err();
    assert!(!error.is_unreachable() && error.to_string().contains("not signed by"), "{error}");
}

//! Tests each guarantee of the `Store` interface against each store.

use tokio::sync::{Notify, mpsc};
use tokio::task::JoinSet;
use vipward_core::Input;

use super::gateway::InjectedFault;
use super::*;

const RACERS: u64 = 200;
/// The number of writers that share a client, and so its connections.
const RACERS_PER_CLIENT: u64 = 10;

/// Two hundred writers replace the same version, through servers whose clocks are two hours apart. One succeeds, and
/// the others get a conflict.
async fn one_racer_wins(store: TestStore) {
    // Given servers whose clocks are an hour ahead and an hour behind,
    let gateways = [store.gateway(60).await, store.gateway(-60).await];
    let mut machines = Vec::new();
    for (machine, gateway) in (0..RACERS / RACERS_PER_CLIENT).zip(gateways.iter().cycle()) {
        let arbiter = store.arbiter(gateway, &format!("lb-{machine}"));
        // and whose first rejection reveals the offset to the client;
        let mut problem = arbiter.self_test().await;
        if problem.as_deref().is_some_and(|problem| problem.contains("RequestTimeTooSkewed")) {
            problem = arbiter.self_test().await;
        }
        assert_eq!(problem, None);
        machines.push(arbiter);
    }

    let mut over = None;
    for round in 0..2 {
        // when all write concurrently, first to create the record and then to replace it,
        let mut racers = JoinSet::new();
        for (racer, machine) in (0..RACERS).zip(machines.iter().cycle()) {
            let (machine, over) = (machine.clone(), over.clone());
            racers.spawn(async move {
                let nonce = round * RACERS + racer;
                (nonce, put(&machine, held("lb-a", nonce), over.as_ref()).await)
            });
        }

        let mut winners = Vec::new();
        while let Some(ended) = racers.join_next().await {
            match ended.unwrap() {
                (nonce, ArbiterOutcome::Written(version)) => winners.push((nonce, version)),
                (_, ArbiterOutcome::Changed) => {}
                (nonce, other) => panic!("{nonce}: {other:?}"),
            }
        }

        // then exactly one write succeeds, and its record is stored.
        let [(nonce, version)] = winners.as_slice() else { panic!("{winners:?}") };
        let (record, shown) = read(&machines[0]).await.expect("a record");
        assert_eq!((record.nonce, &shown), (*nonce, version));
        over = Some(shown);
    }
}

/// A write takes effect, but its response is lost. A later read identifies the write by its nonce.
async fn a_lost_answer_is_found_by_its_nonce(store: TestStore) {
    let gateway = store.gateway(0).await;
    let arbiter = store.arbiter(&gateway, "lb-a");
    let free = written(put(&arbiter, held("lb-b", 1), None).await);
    gateway.harm_writes(Some(InjectedFault::Lost));
    let lost = put(&arbiter, held("lb-a", 2), Some(&free)).await;
    assert!(matches!(lost, ArbiterOutcome::Unknown { .. }), "{lost:?}");
    gateway.harm_writes(None);
    let (record, version) = read(&arbiter).await.expect("a record");
    assert_eq!(record, held("lb-a", 2));
    // The previous version no longer satisfies the condition.
    assert_eq!(put(&arbiter, held("lb-a", 3), Some(&free)).await, ArbiterOutcome::Changed);
    written(put(&arbiter, held("lb-a", 3), Some(&version)).await);
}

/// A delayed write has no effect if it arrives after a different node's write.
async fn a_late_write_is_refused(store: TestStore) {
    let gateway = store.gateway(0).await;
    let (slow, quick) = (store.arbiter(&gateway, "lb-a"), store.arbiter(&gateway, "lb-b"));
    let free = written(put(&slow, held("lb-a", 1), None).await);

    gateway.harm_writes(Some(InjectedFault::Late(2 * SHORT_TIMEOUT)));
    let late = put(&slow, held("lb-a", 2), Some(&free)).await;
    assert!(matches!(late, ArbiterOutcome::Unknown { .. }), "{late:?}");

    gateway.harm_writes(None);
    written(put(&quick, held("lb-b", 3), Some(&free)).await);

    let landed = async {
        while gateway.seen("web.json").iter().filter(|seen| seen.writes).count() < 3 {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(REQUEST_TIMEOUT, landed).await.expect("the late write lands");
    let last = gateway.seen("web.json").pop().expect("a write");
    assert!(last.status.is_some_and(|status| (400..500).contains(&status)), "{last:?}");
    assert_eq!(read(&quick).await.expect("a record").0, held("lb-b", 3));
}

/// A timeout leaves the outcome unknown, and the next call does not reuse connections that may be dead.
async fn a_timeout_is_an_unknown_outcome(store: TestStore) {
    let gateway = store.gateway(0).await;
    let arbiter = store.arbiter(&gateway, "lb-a");
    assert_eq!(read(&arbiter).await, None);
    let before = gateway.connections();
    gateway.harm_writes(Some(InjectedFault::BlackHole));
    let record = held("lb-a", 1);
    let silent = call(&arbiter, ArbiterOperation::Put { record, over: None }, SHORT_TIMEOUT).await;
    assert_eq!(silent, ArbiterOutcome::Unknown { what: "the request timed out".into() });
    gateway.harm_writes(None);
    assert_eq!(read(&arbiter).await, None);
    assert!(gateway.connections() > before, "an old connection was used");
}

/// The self-test detects a store that violates its guarantees, and that store's vote is not used.
async fn an_unreliable_store_is_not_used(store: TestStore) {
    let gateway = store.gateway(0).await;
    let arbiter = store.arbiter(&gateway, "lb-a");
    let fit = arbiter.self_test().await;
    assert_eq!(fit, None);

    for (writes, reads, says) in [
        (Some(InjectedFault::Unconditional), None, "overwrites a record that has changed"),
        (None, Some(InjectedFault::Stale), "did not return the latest write"),
    ] {
        gateway.harm_writes(writes);
        gateway.harm_reads(reads);
        let problem = arbiter.self_test().await.expect(says);
        assert!(problem.contains(says), "{problem}");
        let refused = put(&arbiter, held("lb-a", 1), None).await;
        assert_eq!(refused, ArbiterOutcome::Refused { what: problem });
    }

    // The group's record was never accessed, and the store is used again once it behaves correctly.
    assert!(gateway.seen("web.json").is_empty());
    gateway.harm_reads(None);
    assert_eq!(arbiter.self_test().await, None);
    written(put(&arbiter, held("lb-a", 1), None).await);
}

/// A healthy cluster does not access the groups' records, but the first real request still finds an open connection.
async fn connections_are_open_and_records_untouched(store: TestStore) {
    let gateway = store.gateway(0).await;
    let arbiter = store.arbiter(&gateway, "lb-a");
    let (inputs, mut told) = mpsc::channel(8);
    let checks = tokio::spawn(run_checks(arbiter.clone(), Arc::default(), inputs));
    let report = told.recv().await;
    assert!(
        matches!(report, Some(Input::ArbiterChecked { problem: None, write_time: Some(_) })),
        "{report:?}"
    );

    let touched = async {
        // Wait for several rounds of reads, with one connection per group.
        while gateway.seen("lb-a.probe").len() < 16 {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(REQUEST_TIMEOUT, touched).await.expect("connections are used");
    checks.abort();
    let _ = checks.await;
    assert!(gateway.seen(".json").is_empty());

    assert_eq!(arbiter.warm_connections().await, None);
    let open = gateway.connections();
    tokio::time::sleep(Duration::from_millis(50)).await; // A connection is free a moment later.
    assert_eq!(read(&arbiter).await, None);
    assert_eq!(gateway.connections(), open, "the first request had to open a connection");
}

/// A lasting problem is reported, and so is its end.
async fn a_problem_and_its_recovery_are_reported(store: TestStore) {
    let gateway = store.gateway(0).await;
    let arbiter = store.arbiter_with(&gateway, "lb-a", 4 * SHORT_TIMEOUT);
    let (inputs, mut reports) = mpsc::channel(8);
    let checks = tokio::spawn(run_checks(arbiter.clone(), Arc::default(), inputs));
    expect_report(&mut reports, None).await;
    for (fault, text) in [
        (InjectedFault::Refused(403, "AccessDenied"), "grant this node's role"),
        (InjectedFault::BlackHole, "did not respond"),
    ] {
        gateway.harm_reads(Some(fault));
        expect_report(&mut reports, Some(text)).await;
        gateway.harm_reads(None);
        expect_report(&mut reports, None).await;
    }
    checks.abort();
}

/// Reads do not show that writes are denied, so a failed write of the core starts the self-test.
async fn a_requested_self_test_reports_every_result(store: TestStore) {
    let gateway = store.gateway(0).await;
    let arbiter = store.arbiter(&gateway, "lb-a");
    let (inputs, mut reports) = mpsc::channel(1);
    let requests = Arc::new(Notify::new());
    let checks = tokio::spawn(run_checks(arbiter.clone(), Arc::clone(&requests), inputs));
    expect_report(&mut reports, None).await;

    gateway.harm_writes(Some(InjectedFault::Refused(403, "AccessDenied")));
    requests.notify_one();
    for _ in 0..3 {
        expect_report(&mut reports, Some("grant this node's role")).await;
    }
    gateway.harm_writes(None);
    expect_report(&mut reports, None).await;
    checks.abort();
}

/// Waits for the report of a problem that contains `text`, or of no problem. Other reports can come first: a check may
/// be in progress when the fault changes, and the real store can time out on a busy machine.
async fn expect_report(reports: &mut mpsc::Receiver<Input>, text: Option<&str>) {
    let mut others = Vec::new();
    let found = async {
        while let Some(Input::ArbiterChecked { problem, .. }) = reports.recv().await {
            match (problem.as_deref(), text) {
                (None, None) => return true,
                (Some(problem), Some(text)) if problem.contains(text) => return true,
                _ => others.push(problem),
            }
        }
        false
    };
    let found = tokio::time::timeout(REQUEST_TIMEOUT, found).await;
    assert_eq!(found, Ok(true), "expected {text:?}, but got only {others:?}");
}

/// The whole suite for one store.
macro_rules! conforms {
    ($store:ident $(, $needs:literal)?) => {
        mod $store {
            use super::TestStore;

            conforms!(@ $store, [$($needs)?],
                one_racer_wins,
                a_lost_answer_is_found_by_its_nonce,
                a_late_write_is_refused,
                a_timeout_is_an_unknown_outcome,
                an_unreliable_store_is_not_used,
                connections_are_open_and_records_untouched,
                a_problem_and_its_recovery_are_reported,
                a_requested_self_test_reports_every_result,
            );
        }
    };
    (@ $store:ident, [$($needs:literal)?], ) => {};
    (@ $store:ident, [$($needs:literal)?], $promise:ident, $($rest:ident,)*) => {
        #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
        $(#[ignore = $needs])?
        async fn $promise() {
            super::$promise(TestStore::$store().await).await;
        }
        conforms!(@ $store, [$($needs)?], $($rest,)*);
    };
}
conforms!(simulated);
conforms!(s3, "needs a server: tests/run arbiter");
conforms!(dynamodb, "needs a server: tests/run arbiter");

/// `MinIO` verifies signatures, so the gateway cannot change its clock or remove conditions. See `compatibility`.
mod minio {
    use super::TestStore;

    conforms!(@ minio, ["needs a server: tests/run arbiter"],
        a_lost_answer_is_found_by_its_nonce,
        a_late_write_is_refused,
        a_timeout_is_an_unknown_outcome,
        connections_are_open_and_records_untouched,
        a_problem_and_its_recovery_are_reported,
    );
}

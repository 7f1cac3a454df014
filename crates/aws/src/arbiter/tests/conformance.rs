//! Tests each guarantee of the `Store` interface against each store.

use tokio::sync::mpsc;
use tokio::task::JoinSet;
use vipward_core::Input;

use super::gateway::InjectedFault;
use super::*;

const RACERS: u64 = 200;
/// So many of them share a machine, and so connections.
const RACERS_PER_CLIENT: u64 = 10;

/// Two hundred machines write over the same version, with clocks two hours apart: one wins, and
/// the others know that they did not.
async fn one_racer_wins(store: TestStore) {
    // Given servers that believe in times an hour ahead and an hour behind,
    let gateways = [store.gateway(60).await, store.gateway(-60).await];
    let mut machines = Vec::new();
    for (machine, gateway) in (0..RACERS / RACERS_PER_CLIENT).zip(gateways.iter().cycle()) {
        let arbiter = store.arbiter(gateway, &format!("lb-{machine}"));
        // whose first refusal tells the client by how much;
        let mut problem = arbiter.self_test().await;
        if problem.as_deref().is_some_and(|problem| problem.contains("RequestTimeTooSkewed")) {
            problem = arbiter.self_test().await;
        }
        assert_eq!(problem, None);
        machines.push(arbiter);
    }
    let mut over = None;
    for round in 0..2 {
        // when all write at once, first where there is no record, and then over the one there is,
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
        // then one has written, and its record is there.
        let [(nonce, version)] = winners.as_slice() else { panic!("{winners:?}") };
        let (record, shown) = read(&machines[0]).await.expect("a record");
        assert_eq!((record.nonce, &shown), (*nonce, version));
        over = Some(shown);
    }
}

/// A write took effect and its answer is lost: reading again shows it, by its nonce.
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
    // And what was read before is no key to it any more.
    assert_eq!(put(&arbiter, held("lb-a", 3), Some(&free)).await, ArbiterOutcome::Changed);
    written(put(&arbiter, held("lb-a", 3), Some(&version)).await);
}

/// A write lands after its caller gave up and another has written: it changes nothing.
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

/// No answer within the call's time: the outcome is not known, and the next call does not wait for
/// connections that may be dead.
async fn silence_is_no_answer(store: TestStore) {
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

/// A store that does not keep its promises is found out before it matters, and its vote is not taken.
async fn a_careless_store_is_not_believed(store: TestStore) {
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
    // None of it came near the group's record; and when the store has come to its senses, it is used.
    assert!(gateway.seen("web.json").is_empty());
    gateway.harm_reads(None);
    assert_eq!(arbiter.self_test().await, None);
    written(put(&arbiter, held("lb-a", 1), None).await);
}

/// While all is well the groups' records are not touched, and yet the first request that counts
/// finds an open connection.
async fn connections_are_open_and_records_untouched(store: TestStore) {
    let gateway = store.gateway(0).await;
    let arbiter = store.arbiter(&gateway, "lb-a");
    let (inputs, mut told) = mpsc::channel(8);
    let checks = tokio::spawn(run_checks(arbiter.clone(), inputs));
    let report = told.recv().await;
    assert!(
        matches!(report, Some(Input::ArbiterChecked { problem: None, write_time: Some(_) })),
        "{report:?}"
    );
    let touched = async {
        // Some rounds of reads, by as many connections as there are groups.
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
async fn trouble_is_told(store: TestStore) {
    let gateway = store.gateway(0).await;
    let arbiter = store.arbiter_with(&gateway, "lb-a", 4 * SHORT_TIMEOUT);
    let (inputs, mut reports) = mpsc::channel(8);
    let checks = tokio::spawn(run_checks(arbiter.clone(), inputs));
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
                silence_is_no_answer,
                a_careless_store_is_not_believed,
                connections_are_open_and_records_untouched,
                trouble_is_told,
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
        silence_is_no_answer,
        connections_are_open_and_records_untouched,
        trouble_is_told,
    );
}

//! Tests of warm connections, and measurements of call latency over them.

use super::*;

/// A stub that takes 50 ms, so that reads sent at once need a connection each.
async fn slow() -> Stub {
    Stub::new(|form| healthy(form, "eni-b").later(Duration::from_millis(50))).await
}

pub(super) async fn until(mut condition: impl FnMut() -> bool) {
    let wait = async {
        while !condition() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(10 * SECOND, wait).await.expect("it never happened");
}

#[tokio::test]
async fn as_many_connections_are_open_as_addresses_may_move_at_once() {
    let stub = slow().await;
    let cloud = cloud(&stub).await;
    until(|| stub.requests("DescribeAddresses").len() == 2).await;
    tokio::time::sleep(Duration::from_millis(100)).await;
    let clock = clock();
    let both = tokio::join!(
        cloud.execute(associate(true), &clock),
        cloud.execute(claim(AddressKind::ElasticIp, AddressId(1), true), &clock),
    );
    assert!(matches!((&both.0.outcome, &both.1.outcome), (CallOutcome::Ok(_), CallOutcome::Ok(_))));
    // The claims used the two warm connections. They changed the outbound address, so two new connections are opened.
    until(|| stub.connections() == 4).await;
}

#[tokio::test]
async fn an_idle_connection_is_used_again_and_again() {
    let stub = Stub::new(|form| healthy(form, "eni-b")).await;
    let mut settings = settings(&stub.url);
    settings.keep_warm_interval = Duration::from_millis(20);
    settings.cluster.groups[0].addresses.truncate(1);
    let _cloud = connect(settings).await;
    until(|| stub.requests("DescribeAddresses").len() >= 5).await;
    assert_eq!(stub.connections(), 1);
}

#[tokio::test]
async fn a_timeout_replaces_the_connections() {
    let stub = Stub::new(|form| match &*form["Action"] {
        "DisassociateAddress" => Reply::Hang,
        _ => healthy(form, "eni-b"),
    });
    let stub = stub.await;
    let cloud = cloud(&stub).await;
    until(|| stub.requests("DescribeAddresses").len() == 2).await;
    let before = stub.connections();
    let mut hanging = disassociate();
    hanging.timeout = Duration::from_millis(50);
    assert_eq!(cloud.execute(hanging, &clock()).await.outcome, CallOutcome::Timeout);
    until(|| stub.connections() > before).await;
}

#[tokio::test]
async fn an_unreachable_endpoint_is_retried_with_backoff() {
    let stub = Stub::new(|_| Reply::Close).await;
    let mut settings = settings(&stub.url);
    settings.cluster.groups[0].addresses.truncate(1);
    let began = tokio::time::Instant::now();
    let _cloud = connect(settings).await;

    // The pauses are 2 s and 4 s, less up to a fifth. Without a retry, the second attempt would take 12 s or more.
    until(|| stub.requests("DescribeAddresses").len() >= 2).await;
    until(|| stub.requests("DescribeAddresses").len() >= 3).await;
    assert!(began.elapsed() >= Duration::from_millis(4_800), "{:?}", began.elapsed());
}

/// `cargo test --lib ec2::tests::warm -- --ignored --nocapture`
#[tokio::test]
#[ignore = "a measurement"]
async fn measure_a_warm_call() {
    let stub = Stub::new(|form| healthy(form, "eni-b")).await;
    let cloud = cloud(&stub).await;
    tokio::time::sleep(SECOND).await;

    for (name, call) in [
        ("read", read()),
        ("disassociate (fenced)", disassociate()),
        ("associate", associate(true)),
    ] {
        let mut took = Vec::new();
        for _ in 0..200 {
            took.push(cloud.execute(call.clone(), &clock()).await.took);
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        took.sort_unstable();
        println!("{name}: median {:?}, p99 {:?}, max {:?}", took[100], took[197], took[199]);
    }
}

/// How long the SDK's pool keeps a connection: takes three minutes.
#[tokio::test]
#[ignore = "a measurement"]
async fn measure_the_pool() {
    let stub = Stub::new(|form| healthy(form, "eni-b")).await;
    let mut settings = settings(&stub.url);
    settings.keep_warm_interval = 1000 * SECOND;
    settings.cluster.groups[0].addresses.truncate(1);
    let cloud = connect(settings).await;
    assert!(cloud.provider().wait_ready(10 * SECOND).await);
    let read =
        call(Operation::Observe { kind: AddressKind::ElasticIp, addresses: vec![AddressId(0)] });
    for idle in [0, 80, 95] {
        tokio::time::sleep(idle * SECOND).await;
        let ended = cloud.execute(read.clone(), &clock()).await;
        assert!(matches!(ended.outcome, CallOutcome::Ok(_)));
        println!("after {idle} s idle: {} connections so far", stub.connections());
    }
}

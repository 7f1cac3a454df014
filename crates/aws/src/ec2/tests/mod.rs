//! Tests of cloud calls against an EC2 stub: the requests sent, and every kind of response.

mod answers;
mod clock;
mod ipv6;
mod metadata;
mod preflight;
mod routes;
mod secondary;
mod stub;
mod warm;

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use stub::{Reply, Stub, address, error, healthy, ok, xml};
use tokio::sync::mpsc;
use vipward_cloud::{
    CallExecutor, CallObserver, CallResult, Clock, PendingCalls, run, run_preflight,
};
use vipward_core::{
    AddressId, AddressKind, Association, AssociationId, CallId, CallOutcome, CallReply, CloudCall,
    GroupId, Holder, Input, NodeId, Observation, Operation, Term, Timestamp,
};
use vipward_sim_cloud::{
    AllocationSpec, InterfaceSpec, Resources, SimulatedCloud, SimulatedCloudOptions,
};

use super::*;

const SECOND: Duration = Duration::from_secs(1);
/// The timeout of calls that are expected to get a response, even on a busy machine.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

fn node(name: &str, interface: &str) -> NodeIds {
    NodeIds {
        name: name.to_owned(),
        may_hold: true,
        instance_id: Some(format!("i-{name}")),
        network_interface_id: Some(interface.to_owned()),
        links: Vec::new(),
        bound_ips: Vec::new(),
    }
}

/// Two load balancers, of which this node is the first, and a group of two Elastic IPs.
fn settings(url: &str) -> Settings {
    let allocation =
        |id: &str| AddressIds::ElasticIp { allocation_id: id.to_owned(), private_ip: None };
    Settings {
        provider: Provider::Simulated,
        region: None,
        endpoint_url: Some(url.to_owned()),
        call_timeout: RESPONSE_TIMEOUT,
        keep_warm_interval: KEEP_WARM_INTERVAL,
        cluster: Cluster {
            routes_directly: false,
            me: Some(NodeId(0)),
            nodes: vec![node("a", "eni-a"), node("b", "eni-b")],
            groups: vec![GroupAddresses {
                name: "web".to_owned(),
                eligible: true,
                addresses: vec![allocation("eipalloc-1"), allocation("eipalloc-2")],
            }],
        },
    }
}

type Cloud = CallExecutor<Ec2>;

/// Creates the provider and its executor, as the daemon does.
async fn connect(settings: Settings) -> Cloud {
    Cloud::new(Ec2::connect(settings).await.unwrap(), Arc::new(()))
}

/// Like [`connect`], with instance metadata.
fn start(settings: Settings, metadata: Metadata) -> Cloud {
    Cloud::new(Ec2::start(settings, Some(metadata)), Arc::new(()))
}

/// Connects to `stub`, and waits until the provider is ready.
async fn cloud(stub: &Stub) -> Cloud {
    let cloud = connect(settings(&stub.url)).await;
    assert!(cloud.provider().wait_ready(10 * SECOND).await);
    cloud
}

fn clock() -> Clock {
    Arc::new(|| Timestamp::from_millis(1_000))
}

fn call(operation: Operation) -> CloudCall {
    let not_after = operation.mutates().map(|_| Timestamp::from_millis(1_000));
    CloudCall {
        id: CallId(7),
        group: GroupId(0),
        term: Term(3),
        operation,
        is_first_claim: false,
        not_after,
        timeout: RESPONSE_TIMEOUT,
    }
}

/// A claim. With `over`, it takes the address from any current holder.
fn claim(kind: AddressKind, address: AddressId, over: bool) -> CloudCall {
    let only = if over { Condition::Always } else { Condition::Free };
    call(Operation::Claim { kind, address, only })
}

fn associate(reassociate: bool) -> CloudCall {
    claim(AddressKind::ElasticIp, AddressId(0), reassociate)
}

fn disassociate() -> CloudCall {
    let held = AssociationId("eipassoc-1".into());
    call(Operation::Release { kind: AddressKind::ElasticIp, address: AddressId(0), held })
}

fn read() -> CloudCall {
    call(Operation::Observe {
        kind: AddressKind::ElasticIp,
        addresses: vec![AddressId(0), AddressId(1)],
    })
}

/// Executes one `AssociateAddress`, to which the stub responds with `reply`. Other requests get normal responses.
async fn associate_against(reply: Reply) -> (CallResult, Stub) {
    let stub = Stub::new(move |form| match &*form["Action"] {
        "AssociateAddress" => reply.clone(),
        _ => healthy(form, "eni-b"),
    });
    let stub = stub.await;
    let ended = cloud(&stub).await.execute(associate(true), &clock()).await;
    (ended, stub)
}

fn what(outcome: &CallOutcome) -> &str {
    let CallOutcome::Error { what } = outcome else { panic!("not an error: {outcome:?}") };
    what
}

#[tokio::test]
async fn an_association_always_sends_allow_reassociation() {
    let stub = Stub::new(|form| healthy(form, "eni-b")).await;
    let cloud = cloud(&stub).await;
    for reassociate in [true, false] {
        let ended = cloud.execute(associate(reassociate), &clock()).await;
        let id = AssociationId("eipassoc-2".into());
        assert_eq!(ended.outcome, CallOutcome::Ok(CallReply::Associated(id)));
        assert_eq!(ended.request_id.as_deref(), Some("req-1"));
    }

    let sent = stub.requests("AssociateAddress");
    assert_eq!(sent.len(), 2);
    for (form, reassociate) in sent.iter().zip(["true", "false"]) {
        assert_eq!(form["AllocationId"], "eipalloc-1");
        assert_eq!(form["NetworkInterfaceId"], "eni-a");
        assert_eq!(form["AllowReassociation"], reassociate);
        assert!(!form.contains_key("DryRun") && !form.contains_key("InstanceId"));
    }
}

#[tokio::test]
async fn disassociates_by_association() {
    let stub = Stub::new(|form| healthy(form, "eni-b")).await;
    let ended = cloud(&stub).await.execute(disassociate(), &clock()).await;
    assert_eq!(ended.outcome, CallOutcome::Ok(CallReply::Disassociated));
    let sent = stub.requests("DisassociateAddress");
    assert_eq!(sent.len(), 1);
    assert_eq!(sent[0]["AssociationId"], "eipassoc-1");
    assert!(!sent[0].contains_key("PublicIp"));
}

/// Denies `DisassociateAddress`. Afterwards, reads show the association `later`, or fail if that is `None`.
async fn denies_disassociation(later: Option<&'static str>) -> Stub {
    let denials = AtomicUsize::new(0);
    Stub::new(move |form| match &*form["Action"] {
        "DisassociateAddress" => {
            denials.fetch_add(1, Ordering::SeqCst);
            error(403, "UnauthorizedOperation")
        }
        "DescribeAddresses" if denials.load(Ordering::SeqCst) > 0 => {
            let Some(id) = later else { return error(500, "InternalError") };
            let interface = if id.is_empty() { "" } else { "eni-b" };
            let set = ["eipalloc-1", "eipalloc-2"].map(|it| address(it, id, interface)).concat();
            ok("DescribeAddresses", &format!("<addressesSet>{set}</addressesSet>"))
        }
        _ => healthy(form, "eni-b"),
    })
    .await
}

#[tokio::test]
async fn a_denied_disassociation_is_a_lost_race_if_the_association_is_gone() {
    let lost_race = CallOutcome::Refused { code: "InvalidAssociationID.NotFound".into() };
    let denied = CallOutcome::Denied { code: "UnauthorizedOperation".into() };
    for (later, expected) in [
        (Some("eipassoc-9"), &lost_race),
        (Some(""), &lost_race),
        (Some("eipassoc-1"), &denied),
        (None, &denied),
    ] {
        let stub = denies_disassociation(later).await;
        let ended = cloud(&stub).await.execute(disassociate(), &clock()).await;
        assert_eq!(&ended.outcome, expected, "{later:?}");
        assert_eq!(stub.requests("DisassociateAddress").len(), 1);
    }
}

#[tokio::test]
async fn reads_one_observation_for_each_address() {
    // Given a first address with each of these holders in turn, and an unassigned second address,
    let held = [
        ("eni-a", Holder::Node(NodeId(0))),
        ("eni-b", Holder::Node(NodeId(1))),
        ("eni-z", Holder::Outside("eni-z".into())),
    ];
    for (interface, holder) in held {
        let set = format!(
            "<addressesSet>{}{}</addressesSet>",
            address("eipalloc-2", "", ""),
            address("eipalloc-1", "eipassoc-1", interface)
        );
        let stub = Stub::new(move |_| ok("DescribeAddresses", &set)).await;

        // when both are read,
        let ended = cloud(&stub).await.execute(read(), &clock()).await;

        // then the observations are in the requested order.
        let ip = Some("198.51.100.10".parse().unwrap());
        let association = Association { id: AssociationId("eipassoc-1".into()), holder };
        let expected = vec![
            Observation::new(AddressId(0), ip, Some(association)),
            Observation::new(AddressId(1), ip, None),
        ];
        assert_eq!(ended.outcome, CallOutcome::Ok(CallReply::Described(expected)));
    }
}

#[tokio::test]
async fn an_instance_names_its_node_where_the_interface_does_not() {
    let item = address("eipalloc-1", "eipassoc-1", "")
        .replace("</item>", "<instanceId>i-b</instanceId></item>");
    let set = format!("<addressesSet>{item}{}</addressesSet>", address("eipalloc-2", "", ""));
    let stub = Stub::new(move |_| ok("DescribeAddresses", &set)).await;
    let ended = cloud(&stub).await.execute(read(), &clock()).await;
    let CallOutcome::Ok(CallReply::Described(seen)) = ended.outcome else { panic!("{ended:?}") };
    assert_eq!(seen[0].association.as_ref().unwrap().holder, Holder::Node(NodeId(1)));
}

#[tokio::test]
async fn another_interface_of_the_own_instance_is_not_this_node() {
    // Given two addresses on this instance: one on an interface that is not configured, and one on the node's own.
    let at = |allocation: &str, interface: &str| {
        let instance = "</networkInterfaceId><instanceId>i-a</instanceId>";
        address(allocation, "eipassoc-1", interface).replace("</networkInterfaceId>", instance)
    };
    let (other, own) = (at("eipalloc-1", "eni-second"), at("eipalloc-2", "eni-a"));
    let set = format!("<addressesSet>{other}{own}</addressesSet>");
    let stub = Stub::new(move |_| ok("DescribeAddresses", &set)).await;
    let ended = cloud(&stub).await.execute(read(), &clock()).await;
    let CallOutcome::Ok(CallReply::Described(seen)) = ended.outcome else { panic!("{ended:?}") };
    let holders: Vec<_> = seen.into_iter().map(|it| it.association.unwrap().holder).collect();
    assert_eq!(holders, [Holder::Outside("eni-second".into()), Holder::Node(NodeId(0))]);
}

#[tokio::test]
async fn error_codes_become_outcomes_and_nothing_is_repeated() {
    let refused = |code: &str| CallOutcome::Refused { code: code.into() };
    let denied = |code: &str| CallOutcome::Denied { code: code.into() };
    for (status, code, expected) in [
        (400, "Resource.AlreadyAssociated", refused("Resource.AlreadyAssociated")),
        (400, "InvalidAllocationID.NotFound", refused("InvalidAllocationID.NotFound")),
        (403, "UnauthorizedOperation", denied("UnauthorizedOperation")),
        (401, "AuthFailure", denied("AuthFailure")),
        (400, "RequestExpired", denied("RequestExpired")),
        (503, "RequestLimitExceeded", CallOutcome::THROTTLED),
        (400, "Throttling", CallOutcome::THROTTLED),
    ] {
        let (ended, stub) = associate_against(error(status, code)).await;
        assert_eq!(ended.outcome, expected);
        assert_eq!(ended.request_id.as_deref(), Some("req-1"), "{code}");
        assert_eq!(stub.requests("AssociateAddress").len(), 1, "{code} was repeated");
    }
}

#[tokio::test]
async fn a_server_error_or_malformed_response_is_an_error() {
    let no_field = xml("AssociateAddress", "<return>true</return>");
    for (reply, word) in [
        (error(500, "InternalError"), "500 InternalError"),
        (error(503, "Unavailable"), "503 Unavailable"),
        (Reply::ProviderResponse(500, "<html>oops</html>".to_owned()), "500"),
        (Reply::ProviderResponse(404, "not here".to_owned()), "404"),
        (Reply::ProviderResponse(200, "<Associ".to_owned()), "cannot parse"),
        (Reply::ProviderResponse(200, String::new()), "cannot parse"),
        (Reply::ProviderResponse(200, xml("Other", "")), "cannot parse"),
        (Reply::ProviderResponse(200, no_field), "no associationId"),
        (Reply::Truncated(xml("AssociateAddress", "")), ""),
        (Reply::Close, ""),
    ] {
        let (ended, stub) = associate_against(reply.clone()).await;
        let what = what(&ended.outcome);
        assert!(what.contains(word), "{reply:?}: {what}");
        assert!(!what.contains('\n'));
        assert_eq!(stub.requests("AssociateAddress").len(), 1, "{reply:?} was repeated");
    }
}

#[tokio::test]
async fn an_answer_that_lacks_an_address_or_its_holder_is_an_error() {
    for (set, word) in [
        (address("eipalloc-1", "", ""), "does not include eipalloc-2"),
        (address("eipalloc-1", "eipassoc-1", ""), "the holder of eipalloc-1"),
        (address("eipalloc-1", "", "eni-b"), "no associationId for eipalloc-1"),
        (String::new(), "does not include eipalloc-1"),
    ] {
        let set = format!("<addressesSet>{set}</addressesSet>");
        let stub = Stub::new(move |_| ok("DescribeAddresses", &set)).await;
        let ended = cloud(&stub).await.execute(read(), &clock()).await;
        assert!(what(&ended.outcome).contains(word), "{ended:?}");
    }
}

#[tokio::test]
async fn no_answer_is_a_timeout_and_is_not_repeated() {
    let stub = Stub::new(|form| match &*form["Action"] {
        "DescribeAddresses" => healthy(form, "eni-b"),
        _ => Reply::Hang,
    });
    let stub = stub.await;
    // Only the call's own timeout can end it.
    let cloud = connect(Settings { call_timeout: 3600 * SECOND, ..settings(&stub.url) }).await;
    assert!(cloud.provider().wait_ready(10 * SECOND).await);
    let mut late = associate(true);
    late.timeout = SECOND; // The request must reach the stub first.
    let ended = tokio::time::timeout(10 * SECOND, cloud.execute(late, &clock())).await.unwrap();
    assert_eq!(ended.outcome, CallOutcome::Timeout);
    assert!(ended.took >= SECOND);
    assert_eq!(stub.requests("AssociateAddress").len(), 1);
}

#[tokio::test]
async fn a_refused_connection_is_an_error() {
    let url = format!("http://{}", vipward_test_support::reserve_port());
    let cloud = connect(settings(&url)).await;
    assert!(cloud.provider().wait_ready(10 * SECOND).await);
    let ended = cloud.execute(associate(true), &clock()).await;
    assert!(what(&ended.outcome).contains("refused"), "{ended:?}");
}

/// A simulated cloud with the resources of [`settings`].
async fn simulated() -> SimulatedCloud {
    let interface = |name: &str, ip: &str| InterfaceSpec {
        id: format!("eni-{name}"),
        instance: Some(format!("i-{name}")),
        private_ips: vec![ip.parse().unwrap()],
        ..InterfaceSpec::default()
    };
    let allocation = |id: &str| AllocationSpec { id: id.to_owned(), public_ip: None };
    let resources = Resources {
        allocations: vec![allocation("eipalloc-1"), allocation("eipalloc-2")],
        interfaces: vec![interface("a", "10.0.1.10"), interface("b", "10.0.1.11")],
        ..Resources::default()
    };

    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    SimulatedCloud::start(
        listener,
        SimulatedCloudOptions { resources, ..SimulatedCloudOptions::default() },
    )
    .unwrap()
}

#[tokio::test]
async fn a_call_that_is_revoked_before_it_is_sent_never_reaches_the_cloud() {
    // Given three pending calls,
    let simulated = simulated().await;
    let cloud = connect(settings(&simulated.endpoint_url())).await;
    assert!(cloud.provider().wait_ready(10 * SECOND).await);
    let mut ordered = PendingCalls::default();
    let mut order = |id| ordered.register(CloudCall { id: CallId(id), ..associate(true) });
    let (queued, held_up, sent) = (order(1), order(2), order(3));
    let ordered = Arc::new(Mutex::new(ordered));

    // when the first is revoked in the queue, and the second just before its body is written,
    assert!(ordered.lock().unwrap().revoke(CallId(1)));
    let (looks, revoking) = (AtomicUsize::new(0), Arc::clone(&ordered));
    let late: Clock = Arc::new(move || {
        if looks.fetch_add(1, Ordering::SeqCst) == 1 {
            assert!(revoking.lock().unwrap().revoke(CallId(2)));
        }
        Timestamp::from_millis(1_000)
    });

    // then both are reported as not started, and the cloud has received neither.
    assert_eq!(cloud.execute(queued, &clock()).await.outcome, CallOutcome::NotStarted);
    assert_eq!(cloud.execute(held_up, &late).await.outcome, CallOutcome::NotStarted);
    assert_eq!(simulated.record(), []);

    // A call that has been sent cannot be revoked, and its outcome is reported.
    let ended = cloud.execute(sent, &clock()).await;
    assert!(matches!(ended.outcome, CallOutcome::Ok(_)), "{ended:?}");
    assert_eq!(simulated.record().len(), 1);
    let mut ordered = ordered.lock().unwrap();
    assert!(!ordered.revoke(CallId(3)));

    // A revoked call counts as finished, and finished calls are no longer tracked.
    assert_eq!([1, 2, 3].map(|id| ordered.finish(CallId(id))), [false, false, true]);
    assert!(!ordered.revoke(CallId(3)) && !ordered.finish(CallId(3)));
}

#[tokio::test]
async fn without_its_own_interface_nothing_is_sent() {
    let stub = Stub::new(|form| healthy(form, "eni-b")).await;
    let mut settings = settings(&stub.url);
    settings.cluster.nodes[0] = NodeIds { may_hold: true, ..NodeIds::default() };
    let cloud = connect(settings.clone()).await;
    assert!(!cloud.provider().wait_ready(Duration::from_millis(300)).await);
    let ended = cloud.execute(associate(true), &clock()).await;
    assert!(what(&ended.outcome).contains("network_interface_id"), "{ended:?}");
    assert!(stub.requests("AssociateAddress").is_empty());

    // A reload that configures the interface fixes this.
    settings.cluster.nodes[0] = node("a", "eni-a");
    cloud.provider().reload(settings.cluster);
    let ended = cloud.execute(associate(true), &clock()).await;
    assert!(matches!(ended.outcome, CallOutcome::Ok(_)), "{ended:?}");
}

#[tokio::test]
async fn calls_run_concurrently_and_each_outcome_is_reported() {
    struct Count(AtomicUsize);
    impl CallObserver for Count {
        fn call(&self, operation: &'static str, outcome: &'static str, _: Duration) {
            assert_eq!((operation, outcome), ("AssociateAddress", "ok"));
            self.0.fetch_add(1, Ordering::SeqCst);
        }
    }

    // No call is answered until all have arrived, so calls that wait for each other time out.
    let barrier = Arc::new(tokio::sync::Barrier::new(5));
    let stub = Stub::new(move |form| match &*form["Action"] {
        "AssociateAddress" => healthy(form, "eni-b").after(&barrier),
        _ => healthy(form, "eni-b"),
    });
    let stub = stub.await;

    let count = Arc::new(Count(AtomicUsize::new(0)));
    let timeout = 10 * SECOND;
    let ec2 =
        Ec2::connect(Settings { call_timeout: timeout, ..settings(&stub.url) }).await.unwrap();
    let cloud = Cloud::new(ec2, Arc::clone(&count) as _);
    assert!(cloud.provider().wait_ready(10 * SECOND).await);

    let (calls, receive) = mpsc::channel(16);
    let (inputs, mut told) = mpsc::channel(16);
    let running = tokio::spawn(run(cloud, receive, inputs, clock()));
    for id in 0..5 {
        calls.send(CloudCall { id: CallId(id), timeout, ..associate(true) }.into()).await.unwrap();
    }
    drop(calls);

    let mut ended = Vec::new();
    while let Some(input) = told.recv().await {
        let Input::CallFinished { call, outcome, .. } = input else { panic!("{input:?}") };
        assert!(matches!(outcome, CallOutcome::Ok(_)), "{outcome:?}");
        ended.push(call.0);
    }
    ended.sort_unstable();
    assert_eq!(ended, [0, 1, 2, 3, 4]);
    assert_eq!(count.0.load(Ordering::SeqCst), 5);
    running.await.unwrap();
}

#[tokio::test]
async fn invalid_settings_are_reported() {
    for (url, provider, word) in [
        (Some("127.0.0.1:4566"), Provider::Aws, "http://HOST:PORT"),
        (Some("ftp://host"), Provider::Aws, "http://HOST:PORT"),
        (None, Provider::Simulated, "simulated-cloud"),
    ] {
        let endpoint_url = url.map(str::to_owned);
        let settings = Settings { provider, endpoint_url, ..settings("") };
        let error = Ec2::connect(settings).await.err().unwrap();
        assert!(error.to_string().contains(word), "{error}");
    }
}

#[tokio::test]
async fn a_claim_before_the_client_exists_is_refused_and_not_unknown() {
    // The client is created by a background task, which has not run yet on this single-threaded runtime.
    let stub = Stub::new(|form| healthy(form, "eni-b")).await;
    let cloud = Cloud::new(Ec2::start(settings(&stub.url), None), Arc::new(()));
    let outcome = cloud.execute(associate(true), &clock()).await.outcome;
    assert_eq!(outcome, CallOutcome::Refused { code: NO_CLIENT.into() });
}

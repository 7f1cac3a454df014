//! Tests against scripted responses on loopback. `tests/alibaba` compares signatures and parameters with the SDK's.

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::extract::Request;
use hyper::{HeaderMap, Method, StatusCode};
use serde::de::IgnoredAny;
use serde_json::json;
use vipward_cloud::{AddressProvider as _, Clock, Fence};
use vipward_core::{
    AddressId, AddressKind, AssociationId, CallOutcome, Condition, GroupId, Holder, NodeId,
    Observation, Timestamp,
};

use crate::api::Api;
use crate::read::{EipPage, RoutePage};
use crate::{Address, Alibaba, Credentials, Group, Node, Settings};
use crate::{background, moves, reply, sign};

const PATIENCE: Duration = Duration::from_secs(30);
const ROLE: &str = r#"{"AccessKeyId":"STS.id","AccessKeySecret":"s3cret","SecurityToken":"t0ken","Expiration":"2999-01-01T00:00:00Z"}"#;

type Reply = (u16, String);
/// The action or path, the query and the headers of a request.
type Received = (String, String, HeaderMap);

/// The replies for each action or metadata path, of which the last is repeated, and the requests so far.
#[derive(Clone, Default)]
struct Script {
    replies: Arc<Mutex<BTreeMap<String, VecDeque<Reply>>>>,
    requests: Arc<Mutex<Vec<Received>>>,
}

impl Script {
    fn set(&self, key: &str, replies: impl IntoIterator<Item = Reply>) {
        self.replies.lock().unwrap().insert(key.to_owned(), replies.into_iter().collect());
    }

    fn metadata(&self, item: &str, value: &str) {
        self.set(&format!("/latest/meta-data/{item}"), [(200, value.to_owned())]);
    }

    fn respond(&self, request: &Request) -> (StatusCode, String) {
        if request.method() == Method::HEAD {
            return (StatusCode::OK, String::new());
        }
        let action = request.headers().get("x-acs-action").map(|it| it.to_str().unwrap());
        let key = action.unwrap_or(request.uri().path()).to_owned();
        let query = request.uri().query().unwrap_or_default().to_owned();
        self.requests.lock().unwrap().push((key.clone(), query, request.headers().clone()));
        let mut all = self.replies.lock().unwrap();
        let (status, body) = match all.get_mut(&key) {
            Some(replies) if replies.len() > 1 => replies.pop_front().unwrap(),
            Some(replies) => replies[0].clone(),
            None => (404, String::new()),
        };
        (StatusCode::from_u16(status).unwrap(), body)
    }

    fn queries(&self, action: &str) -> Vec<String> {
        let requests = self.requests.lock().unwrap();
        requests.iter().filter(|it| it.0 == action).map(|it| it.1.clone()).collect()
    }
}

fn accepted() -> Reply {
    (200, json!({ "RequestId": "write" }).to_string())
}

fn failure(status: u16, code: &str) -> Reply {
    (status, json!({ "RequestId": "r", "Code": code, "Message": "t0ken" }).to_string())
}

fn eip(status: &str, kind: &str, holder: &str) -> Reply {
    let eip = json!({ "AllocationId": "eip-1", "IpAddress": "203.0.113.1", "Status": status,
        "InstanceType": kind, "InstanceId": holder });
    let page =
        json!({ "RequestId": "r", "TotalCount": 1, "EipAddresses": { "EipAddress": [eip] } });
    (200, page.to_string())
}

fn route(destination: &str, holder: &str, next: &str) -> Reply {
    let entry = json!({ "DestinationCidrBlock": destination, "Status": "Available",
        "NextHops": { "NextHop": [{ "NextHopId": holder }] } });
    let page =
        json!({ "RequestId": "r", "NextToken": next, "RouteEntrys": { "RouteEntry": [entry] } });
    (200, page.to_string())
}

/// Node `a`, with an EIP and a route, whose API and metadata are both at `url`.
fn settings(url: &str) -> Settings {
    let node = |name: &str| Node { name: name.into(), instance_id: Some(format!("i-{name}")) };
    let addresses = vec![
        Some(Address::Eip { allocation_id: "eip-1".into() }),
        Some(Address::Route { route_table: "vtb-1".into(), destination: "192.0.2.1/32".into() }),
    ];

    Settings {
        region: None,
        endpoint_url: Some(url.into()),
        metadata_url: Some(url.into()),
        credentials: None,
        call_timeout: PATIENCE,
        calls_per_minute: 600,
        me: NodeId(0),
        nodes: vec![node("a"), node("b")],
        groups: vec![Group { name: "web".into(), eligible: true, addresses }],
    }
}

async fn start() -> (Alibaba, Script) {
    let script = Script::default();
    script.set("/latest/api/token", [(200, "session".to_owned())]);
    script.metadata("region-id", "cn-beijing");
    script.metadata("instance-id", "i-a");
    script.metadata("ram/security-credentials/", "vipward");
    script.metadata("ram/security-credentials/vipward", ROLE);
    let served = script.clone();
    let handler = move |request: Request| std::future::ready(served.respond(&request));
    let router: axum::Router = axum::Router::new().fallback(handler);
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(async move { axum::serve(listener, router).await.unwrap() });
    let cloud = Alibaba::start(settings(&url));
    assert!(cloud.wait_ready(PATIENCE).await);
    (cloud, script)
}

fn open_fence() -> Fence {
    Fence::new(None, Arc::new(Timestamp::default))
}

async fn observe(cloud: &Alibaba, ids: &[AddressId]) -> Result<Vec<Observation>, CallOutcome> {
    cloud.observe(GroupId(0), AddressKind::ElasticIp, ids).await.result
}

#[tokio::test]
async fn a_move_sends_each_write_once_and_polls_until_it_shows() {
    let (cloud, script) = start().await;
    script.set("DescribeEipAddresses", [eip("InUse", "NetworkInterface", "eni-9")]);
    let seen = observe(&cloud, &[AddressId(0)]).await.unwrap();
    let held: AssociationId = seen[0].association.clone().unwrap().id;

    script.set("UnassociateEipAddress", [accepted()]);
    script.set("DescribeEipAddresses", [eip("Unassociating", "", ""), eip("Available", "", "")]);
    let released = cloud.release(GroupId(0), AddressId(0), &held, open_fence()).await;
    assert_eq!((released.result, released.request_id.as_deref()), (Ok(()), Some("write")));
    assert_eq!(script.queries("DescribeEipAddresses").len(), 3);
    assert_eq!(cloud.preflight_notes().unproven.len(), 1);

    script.set("AssociateEipAddress", [accepted()]);
    let polls = [failure(403, "Forbidden.RAM"), eip("InUse", "EcsInstance", "i-a")];
    script.set("DescribeEipAddresses", polls);
    let claimed = cloud.claim(GroupId(0), AddressId(0), Condition::Free, open_fence()).await;
    assert_eq!(claimed.result, Ok(AssociationId("i-a".into())));
    assert!(cloud.preflight_notes().unproven.is_empty());

    for (action, holder) in [
        ("UnassociateEipAddress", "InstanceId=eni-9&InstanceType=NetworkInterface"),
        ("AssociateEipAddress", "InstanceId=i-a&InstanceType=EcsInstance"),
    ] {
        let queries = script.queries(action);
        assert_eq!(queries.len(), 1, "{action}");
        assert!(queries[0].starts_with("AllocationId=eip-1&ClientToken="), "{queries:?}");
        assert!(queries[0].ends_with(&format!("{holder}&RegionId=cn-beijing")), "{queries:?}");
    }
    let requests = script.requests.lock().unwrap();
    assert_eq!(requests.last().unwrap().2["x-acs-security-token"], "t0ken");
    assert!(cloud.credentials_expiry().is_some_and(|left| left > PATIENCE));
}

#[tokio::test]
async fn refused_polls_leave_an_accepted_write_unknown() {
    let (cloud, script) = start().await;
    script.set("ModifyRouteEntry", [accepted()]);
    script.set("DescribeRouteEntryList", [failure(400, "InvalidParameter")]);
    let claimed = cloud.claim(GroupId(0), AddressId(1), Condition::Always, open_fence()).await;
    assert!(claimed.result.unwrap_err().is_unknown());
    assert_eq!(script.queries("ModifyRouteEntry").len(), 1);
}

#[tokio::test]
async fn a_deadline_that_passes_before_the_first_byte_sends_nothing() {
    let (cloud, script) = start().await;
    let readings = AtomicU32::new(0);
    let clock: Clock = Arc::new(move || {
        Timestamp::from_millis(if readings.fetch_add(1, Ordering::SeqCst) == 0 { 0 } else { 200 })
    });
    let fence = Fence::new(Some(Timestamp::from_millis(100)), clock);
    let claimed = cloud.claim(GroupId(0), AddressId(0), Condition::Free, fence).await;
    assert_eq!(claimed.result, Err(CallOutcome::NotStarted));
    script.set("DescribeEipAddresses", [eip("Available", "", "")]);
    assert!(observe(&cloud, &[AddressId(0)]).await.is_ok());
    assert!(script.queries("AssociateEipAddress").is_empty());
}

#[tokio::test]
async fn reads_follow_pages_omit_changing_addresses_and_are_bounded() {
    let (cloud, script) = start().await;
    script.set("DescribeEipAddresses", [eip("Associating", "EcsInstance", "i-b")]);
    let pages = [route("192.0.2.0/24", "i-a", "more"), route("192.0.2.1/32", "i-b", "")];
    script.set("DescribeRouteEntryList", pages);
    let seen = observe(&cloud, &[AddressId(0), AddressId(1)]).await.unwrap();
    assert_eq!((seen.len(), seen[0].address), (1, AddressId(1)));
    assert_eq!(seen[0].association.as_ref().unwrap().holder, Holder::Node(NodeId(1)));
    assert!(script.queries("DescribeRouteEntryList")[1].contains("NextToken=more"));
    assert_eq!(observe(&cloud, &[AddressId(0)]).await, Err(CallOutcome::Busy));

    script.set("DescribeRouteEntryList", [route("192.0.2.0/24", "i-a", "forever")]);
    assert!(observe(&cloud, &[AddressId(1)]).await.unwrap_err().is_unknown());
    let (status, page) = eip("Available", "", "");
    script.set("DescribeEipAddresses", [(status, page + &" ".repeat(2 << 20))]);
    assert!(observe(&cloud, &[AddressId(0)]).await.unwrap_err().is_unknown());
}

#[tokio::test]
async fn the_preflight_checks_identity_public_addresses_and_the_dry_run() {
    let (cloud, script) = start().await;
    script.set("DescribeEipAddresses", [eip("InUse", "EcsInstance", "i-b")]);
    script.set("DescribeRouteEntryList", [route("192.0.2.1/32", "i-b", "")]);
    script.set("ModifyRouteEntry", [failure(400, "DryRunOperation")]);
    assert_eq!(cloud.preflight().await, [""; 0]);
    assert!(script.queries("ModifyRouteEntry")[0].contains("DryRun=true"));
    assert_eq!(cloud.discover().await, ["eip-1 is held by b", "vtb-1_192.0.2.1/32 is held by b"]);

    script.metadata("public-ipv4", "198.51.100.7");
    script.set("ModifyRouteEntry", [failure(403, "Forbidden.RAM")]);
    let problems = cloud.preflight().await;
    assert_eq!(problems.len(), 2, "{problems:?}");
    assert!(problems[0].contains("198.51.100.7"), "{problems:?}");
    assert!(problems[1].contains("vpc:ModifyRouteEntry") && !problems[1].contains("t0ken"));

    script.metadata("instance-id", "i-other");
    script.set("ModifyRouteEntry", [failure(400, "Throttling.User")]);
    let problems = cloud.preflight().await;
    assert!(problems.len() == 1 && problems[0].contains("i-other"), "{problems:?}");
}

#[tokio::test]
async fn a_forbidden_eip_write_fails_the_preflight_until_it_succeeds_or_a_reload() {
    let (cloud, script) = start().await;
    script.set("DescribeEipAddresses", [eip("InUse", "EcsInstance", "i-a")]);
    script.set("DescribeRouteEntryList", [route("192.0.2.1/32", "i-b", "")]);
    script.set("ModifyRouteEntry", [failure(400, "DryRunOperation")]);

    for (reply, problems) in [
        (failure(400, "InvalidSecurityToken.Expired"), 0),
        (failure(403, "Forbidden.RAM"), 1),
        (accepted(), 0),
        (failure(403, "Forbidden.RAM"), 1),
    ] {
        script.set("AssociateEipAddress", [reply]);
        cloud.claim(GroupId(0), AddressId(0), Condition::Free, open_fence()).await;
        assert_eq!(cloud.preflight().await.len(), problems);
    }

    assert!(cloud.preflight().await[0].contains("vpc:AssociateEipAddress"));
    cloud.reload(settings("http://127.0.0.1:1"));
    assert_eq!(cloud.preflight().await, [""; 0]);
}

#[tokio::test]
async fn without_credentials_calls_are_denied_and_the_preflight_fails() {
    let region = Some("cn-beijing".to_owned());
    let cloud =
        Alibaba::start(Settings { region, metadata_url: None, ..settings("http://127.0.0.1:1") });
    assert!(!cloud.wait_ready(Duration::from_millis(50)).await);
    let denied = CallOutcome::Denied { code: "NoCredentials".into() };
    assert_eq!(observe(&cloud, &[AddressId(0)]).await, Err(denied));
    assert!(cloud.preflight().await[0].contains("RAM role"));

    let witness = Settings { metadata_url: None, groups: vec![], ..settings("http://127.0.0.1:1") };
    let witness = Alibaba::start(witness);
    assert!(witness.wait_ready(PATIENCE).await);
    assert_eq!(witness.preflight().await, [""; 0]);
}

/// Waits for less than the refresh interval, so only an early read of the credentials can end the wait.
async fn wait_until(mut holds: impl AsyncFnMut() -> bool) {
    let deadline = tokio::time::Instant::now() + PATIENCE;
    while !holds().await {
        assert!(tokio::time::Instant::now() < deadline, "the credentials were not read again");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

#[tokio::test]
async fn credentials_outlive_a_metadata_failure_and_are_replaced_after_a_denial() {
    let (cloud, script) = start().await;
    let last_token = || {
        let requests = script.requests.lock().unwrap();
        let read = requests.iter().rfind(|it| it.0 == "DescribeEipAddresses").unwrap();
        read.2["x-acs-security-token"].clone()
    };

    let role = "ram/security-credentials/vipward";
    script.metadata(role, r#"{"Code":"Failed"}"#);
    script.set("DescribeEipAddresses", [failure(400, "InvalidSecurityToken.Expired")]);
    wait_until(async || {
        let problems = cloud.preflight().await;
        assert!(problems[0].contains("instance metadata"), "{problems:?}");
        cloud.preflight_notes().warnings.iter().any(|it| it.contains("RAM role"))
    })
    .await;
    assert_eq!(last_token(), "t0ken");

    // The API decides whether a token has expired, because the local clock may be wrong.
    script.metadata(role, &ROLE.replace("t0ken", "second").replace("2999", "2001"));
    wait_until(async || cloud.credentials_expiry() == Some(Duration::ZERO)).await;
    script.set("DescribeEipAddresses", [eip("Available", "", "")]);
    assert!(observe(&cloud, &[AddressId(0)]).await.is_ok());
    assert_eq!(last_token(), "second");
}

#[tokio::test]
async fn polls_wait_once_requests_have_used_the_burst() {
    let api = Api::new(Settings { calls_per_minute: 1, ..settings("http://127.0.0.1:1") });
    for _ in 0..49 {
        api.spend_token();
    }
    assert!(api.time_to_token().is_zero());
    for _ in 0..500 {
        api.spend_token();
    }
    assert!((PATIENCE..=PATIENCE * 2).contains(&api.time_to_token()));
}

#[test]
fn errors_are_classified_by_their_code() {
    let refused = |code: &str| CallOutcome::Refused { code: code.into() };
    let denied = |code: &str| CallOutcome::Denied { code: code.into() };
    let outcome = |(status, body): Reply| {
        reply::parse::<IgnoredAny>(status, &HeaderMap::new(), body.as_bytes()).result.unwrap_err()
    };

    for code in [
        "TaskConflict",
        "Operation.Conflict",
        "IncorrectEipStatus",
        "InvalidStatus.EcsStatusNotSupport",
        "InvalidOperation.InvalidEniState",
        "OperationFailed.SystemBusy",
        "OperationFailed.DistibuteLock",
        "OperationFailed.EcsMigrating",
        "IncorrectStatus.RouteTable",
        "InvalidStatus.NotAllow",
    ] {
        assert_eq!(outcome(failure(403, code)), CallOutcome::Busy, "{code}");
    }

    for code in ["Forbidden.RAM", "Forbbiden", "InvalidAccessKeyId.NotFound", "IncompleteSignature"]
    {
        assert_eq!(outcome(failure(404, code)), denied(code));
    }

    assert_eq!(outcome(failure(400, "Throttling.Api")), CallOutcome::THROTTLED);
    assert_eq!(outcome(failure(400, "InvalidIp.\nIpAssigned")), refused("InvalidIp.\\nIpAssigned"));

    for unknown in [
        failure(400, "LastTokenProcessing"),
        failure(503, "SystemBusy"),
        (403, "<html>a proxy</html>".to_owned()),
        (200, "{}".to_owned()),
    ] {
        assert!(outcome(unknown).is_unknown());
    }
}

#[test]
fn queries_intervals_and_the_default_endpoint_follow_the_api() {
    let query = sign::canonical_query(vec![("B", "a b*~/é".into()), ("A", "1,2".into())]);
    assert_eq!(query, "A=1%2C2&B=a%20b%2A~%2F%C3%A9");
    assert_eq!(moves::next_interval(Duration::from_millis(500)), Duration::from_millis(625));
    assert_eq!(moves::next_interval(Duration::from_secs(2)), Duration::from_secs(2));
    let endpoint = background::private_endpoint("cn-beijing");
    assert_eq!(endpoint, "https://vpc-vpc.cn-beijing.aliyuncs.com");
}

#[test]
fn debug_output_has_no_secret() {
    let credentials = Credentials::of_role(ROLE);
    assert!(credentials.is_some());
    let shown = format!("{:?}", Settings { credentials, ..settings("http://127.0.0.1:1") });
    assert!(!shown.contains("s3cret") && !shown.contains("t0ken"), "{shown}");
}

#[test]
#[ignore = "tests/fuzz runs it"]
fn fuzz_alibaba_replies() {
    let samples = [
        eip("InUse", "EcsInstance", "i-a").1,
        route("192.0.2.1/32", "i-a", "more").1,
        failure(400, "IncorrectEipStatus").1,
        ROLE.to_owned(),
    ];
    let headers = HeaderMap::new();
    vipward_test_support::fuzz::fuzz_parser(&samples, |body| {
        let _ = reply::parse::<EipPage>(200, &headers, body);
        let _ = reply::parse::<RoutePage>(200, &headers, body);
        assert!(reply::parse::<IgnoredAny>(400, &headers, body).result.is_err());
        let _ = Credentials::of_role(&String::from_utf8_lossy(body));
    });
}

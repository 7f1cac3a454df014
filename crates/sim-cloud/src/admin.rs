//! The admin API at `/_vipward/`, which inspects the simulated cloud and changes its faults.

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use axum::body::Bytes;
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Json, Router};
use jiff::{SignedDuration, Timestamp as WallTime};
use serde::Serialize;
use serde_json::{Value, json};
use vipward_core::Timestamp;
use vipward_sys::clock;

use super::faults::Faults;
use super::record::{CallOutcome, RecordedCall};
use super::resources::Resources;
use super::routes::Routes;
use super::server::CloudState;
use super::state::{Association, Holders};

/// The path prefix of the admin API. The EC2 API uses only `/`.
pub(crate) const PREFIX: &str = "/_vipward/";

pub(crate) fn router(shared: Arc<CloudState>) -> Router {
    Router::new()
        .route(
            "/_vipward/faults",
            get(faults).put(put_faults).patch(patch_faults).delete(no_faults),
        )
        .route("/_vipward/resources", get(resources).post(add_resources))
        .route("/_vipward/holders", get(holders))
        .route("/_vipward/traffic", get(traffic))
        .route("/_vipward/routes", get(routes))
        .route("/_vipward/record", get(record))
        .with_state(shared)
}

async fn faults(State(shared): State<Arc<CloudState>>) -> Json<Faults> {
    Json(shared.engine().faults().clone())
}

async fn put_faults(State(shared): State<Arc<CloudState>>, body: Bytes) -> Response {
    set_faults(&shared, &body)
}

/// Changes the faults that the body names, and keeps the others. A null value removes a fault.
async fn patch_faults(State(shared): State<Arc<CloudState>>, body: Bytes) -> Response {
    let patch = match serde_json::from_slice(&body) {
        Ok(Value::Object(patch)) => patch,
        Ok(_) => return refusal(StatusCode::BAD_REQUEST, "the body is not a JSON object"),
        Err(error) => return refusal(StatusCode::BAD_REQUEST, error),
    };

    let mut merged = json!(shared.engine().faults());
    if let Value::Object(keys) = &mut merged {
        for (key, value) in patch {
            if value.is_null() {
                keys.remove(&key);
            } else {
                keys.insert(key, value);
            }
        }
    }

    set_faults(&shared, merged.to_string().as_bytes())
}

async fn no_faults(State(shared): State<Arc<CloudState>>) -> Json<Faults> {
    shared.engine().set_faults(Faults::default());
    Json(Faults::default())
}

fn set_faults(shared: &CloudState, text: &[u8]) -> Response {
    match Faults::from_json(text) {
        Ok(faults) => {
            shared.engine().set_faults(faults.clone());
            Json(faults).into_response()
        }
        Err(error) => refusal(StatusCode::BAD_REQUEST, error),
    }
}

async fn resources(State(shared): State<Arc<CloudState>>) -> Json<Resources> {
    Json(shared.engine().cloud.resources())
}

async fn add_resources(State(shared): State<Arc<CloudState>>, body: Bytes) -> Response {
    let resources: Resources = match serde_json::from_slice(&body) {
        Ok(resources) => resources,
        Err(error) => return refusal(StatusCode::BAD_REQUEST, error),
    };
    match shared.add(&resources) {
        Ok(()) => Json(shared.engine().cloud.resources()).into_response(),
        Err(error) => refusal(StatusCode::CONFLICT, error),
    }
}

/// Each Elastic IP and its current association, by allocation ID.
async fn holders(State(shared): State<Arc<CloudState>>) -> Json<Value> {
    holders_document(&shared.holders())
}

/// Each Elastic IP and the association that receives its traffic, by allocation ID.
async fn traffic(State(shared): State<Arc<CloudState>>) -> Json<Value> {
    holders_document(&shared.traffic())
}

fn holders_document(holders: &Holders) -> Json<Value> {
    #[derive(Serialize)]
    struct ElasticIpState<'a> {
        public_ip: Ipv4Addr,
        association: Option<&'a Association>,
        since: Option<TimePoint>,
    }

    let clocks = Clocks::now();
    let shown: serde_json::Map<_, _> = holders
        .iter()
        .map(|(id, holding)| {
            let shown = ElasticIpState {
                public_ip: holding.public_ip,
                association: holding.association.as_ref(),
                since: holding.since.map(|since| clocks.moment(since)),
            };
            (id.clone(), json!(shown))
        })
        .collect();
    Json(Value::Object(shown))
}

/// The target of each route, by route table and destination.
async fn routes(State(shared): State<Arc<CloudState>>) -> Json<Routes> {
    Json(shared.engine().cloud.routes())
}

/// The logged mutating calls, oldest first.
async fn record(State(shared): State<Arc<CloudState>>) -> Json<Value> {
    let clocks = Clocks::now();
    let engine = shared.engine();
    let calls: Vec<_> = engine.record.entries().map(|entry| call(entry, clocks)).collect();
    Json(json!({ "now": clocks.moment(clocks.boot), "calls": calls }))
}

fn call(entry: &RecordedCall, clocks: Clocks) -> Value {
    #[derive(Serialize)]
    struct Call<'a> {
        sequence: u64,
        request_id: &'a str,
        access_key: Option<&'a str>,
        source: Option<IpAddr>,
        action: &'a str,
        parameters: &'a std::collections::BTreeMap<String, String>,
        outcome: &'static str,
        error: Option<&'a str>,
        association_id: Option<&'a str>,
        answer: Option<&'a str>,
        arrived: TimePoint,
        landed: Option<TimePoint>,
        answered: Option<TimePoint>,
    }

    let (outcome, error, association_id) = match &entry.outcome {
        CallOutcome::Pending => ("pending", None, None),
        CallOutcome::Done { association } => ("done", None, association.as_deref()),
        CallOutcome::Refused { code } => ("refused", Some(code.as_str()), None),
        CallOutcome::Lost => ("lost", None, None),
    };
    json!(Call {
        sequence: entry.sequence,
        request_id: &entry.request_id,
        access_key: entry.caller.access_key.as_deref(),
        source: entry.caller.source,
        action: &entry.action,
        parameters: &entry.parameters,
        outcome,
        error,
        association_id,
        answer: entry.answer.as_deref(),
        arrived: clocks.moment(entry.arrived),
        landed: entry.landed.map(|landed| clocks.moment(landed)),
        answered: entry.answered.map(|answered| clocks.moment(answered)),
    })
}

/// A time as wall-clock text, and as boot time for comparison with other processes on this machine.
#[derive(Serialize)]
struct TimePoint {
    at: String,
    boot_ns: u64,
}

/// Simultaneous readings of the wall clock and the boot-time clock.
#[derive(Clone, Copy)]
struct Clocks {
    wall: WallTime,
    boot: Timestamp,
}

impl Clocks {
    fn now() -> Self {
        Self { wall: WallTime::now(), boot: clock::now() }
    }

    /// Adds the wall-clock time to a boot time, using the current offset between the two clocks.
    fn moment(self, boot: Timestamp) -> TimePoint {
        let ago = SignedDuration::try_from(self.boot.since(boot)).unwrap_or(SignedDuration::ZERO);
        let at = self.wall.checked_sub(ago).unwrap_or(self.wall);
        TimePoint { at: format!("{at:.6}"), boot_ns: boot.as_nanos() }
    }
}

fn refusal(status: StatusCode, reason: impl std::fmt::Display) -> Response {
    (status, Json(json!({ "error": reason.to_string() }))).into_response()
}

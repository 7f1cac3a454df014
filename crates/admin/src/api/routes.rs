//! The HTTP routes of the admin socket and the read-only port.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::{DefaultBodyLimit, Path, Query, Request, State};
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::middleware::{Next, from_fn};
use axum::response::sse::{Event, Sse};
use axum::response::{Html, IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Extension, Json, Router};
use serde::{Deserialize, Serialize};
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout};
use vipward_core::RoleName;

use super::allowed_hosts::AllowedHosts;
use super::caller::Caller;
use super::document::RELEASE;
use super::handle::{COMMAND_TIMEOUT, JOURNALS_TIMEOUT};
use super::reload::ReloadCommand;
use super::stream::{EventBody, Framing};
use super::{
    AdmitCommand, BootstrapCommand, CheckReport, DaemonHandle, DivertCommand, DrillRequest,
    EventQuery, LvsDrainCommand, MaintenanceCommand, OperatorCommand, StatusDocument,
    SwitchoverCommand, SyncRequest,
};

/// The size limit of a request body.
const MAX_BODY_BYTES: usize = 64 << 10;
/// The size limit of a request that contains a configuration file as a JSON string.
const MAX_SYNC_BODY_BYTES: usize = 4 << 20;
/// The limit on concurrent streams. The web status page uses two while it shows the journal.
const MAX_STREAMS: usize = 32;
/// The time allowed for reading a request and starting the response, on top of the slowest handler's timeout.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// The header with the ID of the last server-sent event that the client received.
const LAST_EVENT_ID: &str = "last-event-id";

/// The header with this node's role in the group, for proxies that inspect headers.
const ROLE_HEADER: &str = "x-vipward-role";

/// The page loads no external resources, and runs only its own script.
const PAGE_POLICY: &str = "default-src 'none'; style-src 'unsafe-inline'; \
    script-src 'unsafe-inline'; img-src data:; connect-src 'self'; frame-ancestors 'none'; base-uri 'none'";

/// What the routes share.
#[derive(Clone)]
struct RouteState {
    handle: DaemonHandle,
    framing: Framing,
    streams: Arc<Semaphore>,
}

/// A JSON response with one message: the result of a command, or an error.
#[derive(Debug, Deserialize, Serialize)]
pub(super) struct MessageBody {
    pub(super) message: String,
}

/// The read-only routes of `admin.listen`. Health check routes accept any host name; the others reveal more, and accept
/// only `hosts`.
pub fn public_routes(handle: DaemonHandle, hosts: AllowedHosts) -> Router {
    let hosts = Arc::new(hosts);
    let routes = Router::new()
        .route("/", get(page))
        .route("/runbook", get(runbook))
        .route("/v1/status", get(status))
        .route("/v1/live", get(live))
        .route("/v1/moves", get(moves))
        .route("/v1/signals", get(signals))
        .route("/v1/tuning", get(tuning))
        .route("/v1/drills", get(drills))
        .route("/v1/events", get(events))
        .route("/metrics", get(metrics))
        .route_layer(from_fn(move |request: Request, next: Next| {
            let hosts = Arc::clone(&hosts);
            async move {
                let caller = request.extensions().get::<Caller>();
                let near = matches!(caller, Some(Caller::Machine { near: true }));
                match hosts.admit(request.uri(), request.headers(), near) {
                    Ok(()) => next.run(request).await,
                    Err(other) => unknown_host(&other),
                }
            }
        }))
        .route("/healthz", get(healthz))
        .route("/readyz", get(readyz))
        .route("/v1/groups/{name}/master", get(master));
    finish(routes, handle, Framing::Events, JOURNALS_TIMEOUT + REQUEST_TIMEOUT)
}

/// The routes of `admin.socket`. Anyone who can open the socket may use them, except that drills and syncs require root.
pub fn operator_routes(handle: DaemonHandle) -> Router {
    let routes = Router::new()
        .route("/v1/status", get(detailed_status))
        .route("/v1/switchover", post(switchover))
        .route("/v1/maintenance", post(maintenance))
        .route("/v1/divert", post(divert))
        .route("/v1/admit", post(admit))
        .route("/v1/bootstrap", post(bootstrap))
        .route("/v1/lvs/drain", post(lvs_drain))
        .route("/v1/reload", post(reload))
        .route("/v1/drill", post(drill))
        .route("/v1/diff/{node}", get(diff))
        .route("/v1/sync", post(sync).layer(DefaultBodyLimit::max(MAX_SYNC_BODY_BYTES)))
        .route("/v1/unloaded", get(unloaded))
        .route("/v1/local-probes", get(local_probes))
        .route("/v1/check", get(check))
        .route("/v1/explain", get(explain))
        .route("/v1/moves", get(moves))
        .route("/v1/signals", get(signals))
        .route("/v1/tuning", get(tuning))
        .route("/v1/drills", get(drills))
        .route("/v1/journals", get(journals))
        .route("/v1/events", get(events))
        .route("/metrics", get(metrics));
    finish(routes, handle, Framing::Lines, COMMAND_TIMEOUT + REQUEST_TIMEOUT)
}

fn finish(
    routes: Router<RouteState>,
    handle: DaemonHandle,
    framing: Framing,
    deadline: Duration,
) -> Router {
    let streams = Arc::new(Semaphore::new(MAX_STREAMS));
    routes
        .layer(DefaultBodyLimit::max(MAX_BODY_BYTES))
        .layer(from_fn(move |request: Request, next: Next| async move {
            let late = (StatusCode::GATEWAY_TIMEOUT, "the request timed out\n");
            timeout(deadline, next.run(request)).await.unwrap_or_else(|_| late.into_response())
        }))
        .with_state(RouteState { handle, framing, streams })
}

/// The response to a request for a host name that is not allowed.
fn unknown_host(name: &str) -> Response {
    let why = format!(
        "the host name {name:?} is not allowed: use this node's IP address, \
         or add the name to [admin] hosts and restart the daemon\n"
    );
    (StatusCode::FORBIDDEN, why).into_response()
}

/// The response when the event loop does not reply.
fn unresponsive() -> Response {
    (StatusCode::SERVICE_UNAVAILABLE, "the daemon's event loop is not responding\n").into_response()
}

async fn healthz(State(shared): State<RouteState>) -> Response {
    match shared.handle.status().await {
        Some(_) => "ok\n".into_response(),
        None => unresponsive(),
    }
}

async fn readyz(State(shared): State<RouteState>) -> Response {
    match shared.handle.status().await {
        Some(status) if status.is_ready() => "ready\n".into_response(),
        Some(status) => {
            let StatusDocument { standing, standing_reason, preflight, muted_ms, .. } = status;
            let mut why = format!("not ready: the node's state is {standing}");
            if let Some(reason) = standing_reason {
                why += &format!(" ({reason})");
            }
            if muted_ms > 0 {
                why += &format!("; it has just started, and cannot vote for another {muted_ms} ms");
            }
            for problem in preflight.problems {
                why += &format!("; {problem}");
            }
            (StatusCode::SERVICE_UNAVAILABLE, why + "\n").into_response()
        }
        None => unresponsive(),
    }
}

async fn status(State(shared): State<RouteState>) -> Response {
    match shared.handle.status().await {
        Some(status) => Json(status).into_response(),
        None => unresponsive(),
    }
}

async fn detailed_status(State(shared): State<RouteState>) -> Response {
    match shared.handle.detailed_status().await {
        Some(status) => Json(status).into_response(),
        None => unresponsive(),
    }
}

async fn master(State(shared): State<RouteState>, Path(name): Path<String>) -> Response {
    let asked = Instant::now();
    let Some(status) = shared.handle.status().await else { return unresponsive() };
    let Some(group) = status.group(&name) else {
        return (StatusCode::NOT_FOUND, "no such group\n").into_response();
    };

    // The lease is tested now, not when the status was made.
    let lapsed = asked.elapsed() >= Duration::from_millis(group.lease_left_ms);
    let holding = RoleName::Holding.as_str();
    let master = RoleName::Master.as_str();
    let role = if group.role == master && lapsed { holding } else { &group.role };
    let serves_on = role == holding && group.on_isolation != RELEASE;
    let code =
        if role == master || serves_on { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };

    let mut answer = (code, format!("{role}\n")).into_response();
    if let Ok(role) = HeaderValue::from_str(role) {
        answer.headers_mut().insert(ROLE_HEADER, role);
    }
    answer
}

async fn switchover(
    State(shared): State<RouteState>,
    Extension(caller): Extension<Caller>,
    Json(order): Json<SwitchoverCommand>,
) -> Response {
    execute(&shared, caller, OperatorCommand::Switchover(order)).await
}

async fn maintenance(
    State(shared): State<RouteState>,
    Extension(caller): Extension<Caller>,
    Json(order): Json<MaintenanceCommand>,
) -> Response {
    execute(&shared, caller, OperatorCommand::Maintenance(order)).await
}

async fn divert(
    State(shared): State<RouteState>,
    Extension(caller): Extension<Caller>,
    Json(command): Json<DivertCommand>,
) -> Response {
    match shared.handle.divert(command, caller.name().await).await {
        Ok(result) => Json(result).into_response(),
        Err(message) => (StatusCode::CONFLICT, Json(MessageBody { message })).into_response(),
    }
}

async fn admit(
    State(shared): State<RouteState>,
    Extension(caller): Extension<Caller>,
    Json(order): Json<AdmitCommand>,
) -> Response {
    execute(&shared, caller, OperatorCommand::Admit(order)).await
}

async fn bootstrap(
    State(shared): State<RouteState>,
    Extension(caller): Extension<Caller>,
    Json(order): Json<BootstrapCommand>,
) -> Response {
    execute(&shared, caller, OperatorCommand::Bootstrap(order)).await
}

async fn lvs_drain(
    State(shared): State<RouteState>,
    Extension(caller): Extension<Caller>,
    Json(order): Json<LvsDrainCommand>,
) -> Response {
    execute(&shared, caller, OperatorCommand::LvsDrain(order)).await
}

async fn reload(
    State(shared): State<RouteState>,
    Extension(caller): Extension<Caller>,
    Json(command): Json<ReloadCommand>,
) -> Response {
    match shared.handle.reload(command, caller.name().await).await {
        Some(result) if result.accepted => Json(result).into_response(),
        Some(result) => (StatusCode::CONFLICT, Json(result)).into_response(),
        None => {
            let message =
                "the daemon did not report the reload's result; see `sudo vipward events`"
                    .to_owned();
            (StatusCode::CONFLICT, Json(MessageBody { message })).into_response()
        }
    }
}

async fn drill(
    State(shared): State<RouteState>,
    Extension(caller): Extension<Caller>,
    Json(request): Json<DrillRequest>,
) -> Response {
    if !caller.is_root() {
        let message = "drills require root; use sudo".to_owned();
        return (StatusCode::FORBIDDEN, Json(MessageBody { message })).into_response();
    }
    execute(&shared, caller, OperatorCommand::Drill(request)).await
}

async fn drills(State(shared): State<RouteState>) -> Response {
    shared.handle.drills().await.map_or_else(unresponsive, |drills| Json(drills).into_response())
}

async fn execute(shared: &RouteState, caller: Caller, order: OperatorCommand) -> Response {
    match shared.handle.order(order, caller.name().await).await {
        Ok(message) => Json(MessageBody { message }).into_response(),
        Err(message) => (StatusCode::CONFLICT, Json(MessageBody { message })).into_response(),
    }
}

async fn diff(
    State(shared): State<RouteState>,
    Extension(caller): Extension<Caller>,
    Path(node): Path<String>,
) -> Response {
    match shared.handle.diff(node, caller.is_root_or_daemon()).await {
        Ok(document) => Json(document).into_response(),
        Err(message) => (StatusCode::CONFLICT, Json(MessageBody { message })).into_response(),
    }
}

async fn sync(
    State(shared): State<RouteState>,
    Extension(caller): Extension<Caller>,
    Json(request): Json<SyncRequest>,
) -> Response {
    if !caller.is_root_or_daemon() {
        let message = "a sync requires root; use sudo".to_owned();
        return (StatusCode::FORBIDDEN, Json(MessageBody { message })).into_response();
    }

    match shared.handle.sync(request, caller.name().await).await {
        Ok(body) => body.into_response(),
        Err(message) => (StatusCode::CONFLICT, Json(MessageBody { message })).into_response(),
    }
}

/// The query parameters of `/v1/local-probes`.
#[derive(Debug, Deserialize)]
struct LocalProbesQuery {
    #[serde(default)]
    all: bool,
}

async fn local_probes(
    State(shared): State<RouteState>,
    Query(query): Query<LocalProbesQuery>,
) -> Response {
    shared
        .handle
        .local_probes(query.all)
        .await
        .map_or_else(unresponsive, |findings| Json(findings).into_response())
}

async fn unloaded(State(shared): State<RouteState>) -> Response {
    shared.handle.unloaded().await.map_or_else(unresponsive, |paths| Json(paths).into_response())
}

/// The query parameters of `/v1/explain` and `/v1/journals`.
#[derive(Debug, Deserialize)]
struct QueryParams {
    group: Option<String>,
    since: Option<String>,
}

async fn explain(State(shared): State<RouteState>, Query(asked): Query<QueryParams>) -> Response {
    match shared.handle.explain(asked.group).await {
        Ok(document) => Json(document).into_response(),
        Err(message) => (StatusCode::NOT_FOUND, Json(MessageBody { message })).into_response(),
    }
}

async fn journals(State(shared): State<RouteState>, Query(asked): Query<QueryParams>) -> Response {
    match shared.handle.journals(asked.since).await {
        Ok(lines) => {
            let text = lines.into_iter().map(|line| line + "\n").collect::<String>();
            ([(header::CONTENT_TYPE, "application/x-ndjson")], text).into_response()
        }
        Err(message) => (StatusCode::BAD_REQUEST, Json(MessageBody { message })).into_response(),
    }
}

async fn signals(State(shared): State<RouteState>) -> Response {
    shared.handle.signals().await.map_or_else(unresponsive, |signals| Json(signals).into_response())
}

async fn tuning(State(shared): State<RouteState>) -> Response {
    shared.handle.tuning().await.map_or_else(unresponsive, |tuning| Json(tuning).into_response())
}

async fn moves(State(shared): State<RouteState>) -> Response {
    match shared.handle.moves().await {
        Some(moves) => Json(moves.as_ref()).into_response(),
        None => unresponsive(),
    }
}

/// The status, sent again as it changes.
async fn live(State(shared): State<RouteState>) -> Response {
    let Ok(permit) = Arc::clone(&shared.streams).try_acquire_owned() else {
        return (StatusCode::SERVICE_UNAVAILABLE, "too many streams\n").into_response();
    };
    let documents = shared.handle.live.subscribe();
    shared.handle.subscriber_added.notify_one();
    let events =
        futures_util::stream::unfold((documents, permit), |(mut documents, permit)| async {
            documents.changed().await.ok()?;
            let event = Event::default().data(&**documents.borrow_and_update());
            Some((Ok::<_, Infallible>(event), (documents, permit)))
        });
    Sse::new(events).into_response()
}

async fn check(State(shared): State<RouteState>) -> Response {
    match shared.handle.check().await {
        Some(report) => Json::<CheckReport>(report).into_response(),
        None => unresponsive(),
    }
}

async fn events(
    State(shared): State<RouteState>,
    Query(mut query): Query<EventQuery>,
    headers: HeaderMap,
) -> Response {
    let kind = match shared.framing {
        Framing::Lines => "application/x-ndjson",
        Framing::Events => {
            (query.follow, query.last) = (true, None);
            // A reconnecting browser requests the same URL, and sends the last event ID that it received.
            if let Some(last) = last_event(&headers) {
                query = EventQuery { since: None, after: Some(last), ..query };
            }
            "text/event-stream"
        }
    };

    let Ok(permit) = Arc::clone(&shared.streams).try_acquire_owned() else {
        return (StatusCode::SERVICE_UNAVAILABLE, "too many streams\n").into_response();
    };
    match (shared.handle.events)(&query) {
        Ok(lines) => {
            let body = Body::new(EventBody::new(lines, shared.framing, permit));
            let headers = [(header::CONTENT_TYPE, kind), (header::CACHE_CONTROL, "no-store")];
            (headers, body).into_response()
        }
        Err(error) => (StatusCode::BAD_REQUEST, format!("{error}\n")).into_response(),
    }
}

fn last_event(headers: &HeaderMap) -> Option<String> {
    let id = headers.get(LAST_EVENT_ID)?.to_str().ok()?.trim();
    (!id.is_empty()).then(|| id.to_owned())
}

async fn metrics(State(shared): State<RouteState>) -> Response {
    let text = (shared.handle.metrics)().await;
    ([(header::CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8")], text).into_response()
}

async fn page() -> Response {
    let headers = [
        (header::CONTENT_SECURITY_POLICY, PAGE_POLICY),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    ];
    (headers, Html(include_str!("page.html"))).into_response()
}

async fn runbook(headers: HeaderMap) -> Response {
    let accepted = headers.get(header::ACCEPT).and_then(|value| value.to_str().ok());
    let page = match accepted.is_some_and(|types| types.contains("text/html")) {
        true => super::runbook::rendered(),
        false => super::runbook::preformatted(),
    };

    let headers = [(header::CONTENT_SECURITY_POLICY, PAGE_POLICY), (header::VARY, "accept")];
    (headers, Html(page)).into_response()
}

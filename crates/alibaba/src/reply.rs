//! Classifies the API's responses. An error's `Message` is never used: for a wrong signature, it quotes the request
//! with its security token.

use std::sync::Arc;
use std::time::Duration;

use hyper::HeaderMap;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use vipward_cloud::ProviderResponse;
use vipward_core::CallOutcome;
use vipward_sys::terminal::escape_within;

/// Patterns of error codes; `*` matches any text. The HTTP status does not tell these classes apart.
const BUSY: [&str; 12] = [
    "TaskConflict*",
    "OperationConflict",
    "Operation.Conflict",
    "OperationFailed.DistibuteLock", // The API's spelling.
    "OperationFailed.EcsMigrating",
    "Incorrect*Status",
    "IncorrectStatus.*",
    "InvalidStatus.NotAllow",
    "InvalidBindingStatus",
    "InvalidStatus.E*StatusNotSupport",
    "InvalidOperation.InvalidE*State",
    "*SystemBusy",
];
const DENIED: [&str; 7] = [
    "InvalidAccessKey*",
    "InvalidSecurityToken*",
    "MissingSecurityToken",
    "InvalidTimeStamp*",
    "Signature*",
    "*Signature",
    "MissingAccessKeyId",
];

/// The error code of a dry run that would have succeeded.
pub(crate) const DRY_RUN_PASSED: &str = "DryRunOperation";

/// The fields that every response has.
#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Envelope {
    request_id: Option<String>,
    code: Option<String>,
}

/// An outcome whose effect is unknown.
pub(crate) fn error(what: impl Into<Arc<str>>) -> CallOutcome {
    CallOutcome::Error { what: what.into() }
}

/// Escapes and truncates text from the API.
pub(crate) fn excerpt(text: &str) -> String {
    escape_within(text, 128)
}

/// The error code of a response, if it has one.
pub(crate) fn code(body: &[u8]) -> Option<String> {
    let envelope: Envelope = serde_json::from_slice(body).ok()?;
    envelope.code.as_deref().map(excerpt)
}

pub(crate) fn parse<T: DeserializeOwned>(
    status: u16,
    headers: &HeaderMap,
    body: &[u8],
) -> ProviderResponse<T> {
    let Envelope { request_id, code } = serde_json::from_slice(body).unwrap_or_default();
    let request_id: Option<Arc<str>> = request_id.map(|id| excerpt(&id).into());
    let code = code.map(|code| excerpt(&code)).filter(|code| !code.is_empty());
    let result = match (status, code) {
        (200, None) if request_id.is_some() => serde_json::from_slice(body)
            .map_err(|_| error("the response lacks a required field, or has an invalid one")),
        (400..=499, Some(code)) => Err(classify(&code, headers)),
        (_, Some(code)) => Err(error(format!("status {status}, {code}"))),
        (_, None) => Err(error(format!("status {status}, and not a response of the VPC API"))),
    };
    ProviderResponse { result, request_id }
}

/// Whether a denial is due to the RAM policy, and not to the credentials or the clock.
pub(crate) fn is_forbidden(code: &str) -> bool {
    // The API uses both spellings.
    ["Forbidden", "Forbbiden", "NoPermission"].iter().any(|start| code.starts_with(start))
}

fn classify(code: &str, headers: &HeaderMap) -> CallOutcome {
    let fits = |pattern: &&str| match pattern.split_once('*') {
        Some((start, end)) => code.strip_prefix(start).is_some_and(|rest| rest.ends_with(end)),
        None => code == *pattern,
    };
    if code.starts_with("Throttling") {
        CallOutcome::Throttled { retry_after: retry_after(headers) }
    } else if code.ends_with("LastTokenProcessing") {
        error(code)
    } else if BUSY.iter().any(fits) {
        CallOutcome::Busy
    } else if is_forbidden(code) || DENIED.iter().any(fits) {
        CallOutcome::Denied { code: code.into() }
    } else {
        CallOutcome::Refused { code: code.into() }
    }
}

fn retry_after(headers: &HeaderMap) -> Option<Duration> {
    let number = |name: &str| headers.get(name)?.to_str().ok()?.parse::<u32>().ok().map(u64::from);
    let millis = number("x-acs-retry-after").map(Duration::from_millis);
    millis.or_else(|| number("retry-after").map(Duration::from_secs))
}

/// The end of a sentence that says how a request failed.
pub(crate) fn describe(outcome: &CallOutcome) -> String {
    match outcome {
        CallOutcome::Ok(_) => "succeeded".to_owned(),
        CallOutcome::NotStarted => "was not sent".to_owned(),
        CallOutcome::Refused { code } => format!("was refused ({code})"),
        CallOutcome::Denied { code } => format!("was denied ({code})"),
        CallOutcome::Throttled { .. } => "was throttled".to_owned(),
        CallOutcome::Busy => "conflicted with a change in progress".to_owned(),
        CallOutcome::Timeout => "timed out".to_owned(),
        CallOutcome::Error { what } => format!("failed ({what})"),
    }
}

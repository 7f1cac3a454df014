//! The subset of S3 that a storage arbiter needs: reads and conditional writes of small objects.
//!
//! Source: <https://docs.aws.amazon.com/AmazonS3/latest/userguide/conditional-writes.html>.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::net::IpAddr;
use std::sync::Arc;

use axum::body::{Body, Bytes};
use http_body_util::{BodyExt, Limited};
use hyper::body::Incoming;
use hyper::header::{ETAG, HeaderMap, HeaderValue, IF_MATCH, IF_NONE_MATCH};
use hyper::{Method, Request, Response, StatusCode};
use sha2::{Digest as _, Sha256};
use vipward_sys::clock;

use super::faults::Answer;
use super::handler::{ClosedError, UNANSWERED_TIMEOUT, access_key};
use super::record::Caller;
use super::server::CloudState;

/// The maximum object size in bytes.
const MAX_OBJECT_SIZE: usize = 64 * 1024;
/// The maximum number of objects.
const MAX_OBJECTS: usize = 10_000;

/// The stored objects, by a path that consists of bucket and key. Every bucket exists.
#[derive(Debug, Default)]
pub(crate) struct Objects(BTreeMap<String, Object>);

#[derive(Clone, Debug)]
struct Object {
    body: Bytes,
    etag: String,
}

/// The HTTP status and code of an S3 error.
type S3Error = (StatusCode, &'static str);

const NO_SUCH_KEY: S3Error = (StatusCode::NOT_FOUND, "NoSuchKey");
const PRECONDITION_FAILED: S3Error = (StatusCode::PRECONDITION_FAILED, "PreconditionFailed");

impl Objects {
    fn get(&self, path: &str) -> Result<Object, S3Error> {
        self.0.get(path).cloned().ok_or(NO_SUCH_KEY)
    }

    fn put(&mut self, path: &str, body: Bytes, headers: &HeaderMap) -> Result<Object, S3Error> {
        let present = self.0.get(path).map(|object| object.etag.as_str());
        match (headers.get(IF_MATCH), headers.get(IF_NONE_MATCH)) {
            (Some(_), _) if present.is_none() => return Err(NO_SUCH_KEY),
            (Some(wanted), _) if present.map(str::as_bytes) != Some(wanted.as_bytes()) => {
                return Err(PRECONDITION_FAILED);
            }
            (_, Some(wanted)) if wanted != "*" => {
                return Err((StatusCode::NOT_IMPLEMENTED, "NotImplemented"));
            }
            (_, Some(_)) if present.is_some() => return Err(PRECONDITION_FAILED),
            (_, _) => {}
        }
        if self.0.len() >= MAX_OBJECTS {
            return Err((StatusCode::SERVICE_UNAVAILABLE, "SlowDown"));
        }

        // Equal contents have the same ETag, as in S3.
        let mut etag = String::from("\"");
        for byte in &Sha256::digest(&body)[..16] {
            let _ = write!(etag, "{byte:02x}"); // Writing to a string cannot fail.
        }
        etag.push('"');

        let object = Object { body, etag };
        self.0.insert(path.to_owned(), object.clone());
        Ok(object)
    }
}

/// Answers one S3 request, subject to the cloud's faults.
pub(crate) async fn answer(
    request: Request<Incoming>,
    source: IpAddr,
    shared: Arc<CloudState>,
) -> Result<Response<Body>, ClosedError> {
    let access_key = access_key(request.headers());
    let caller = Caller { access_key, source: Some(source.to_canonical()) };
    let (head, body) = request.into_parts();
    let action = match head.method {
        Method::GET => "GetObject",
        Method::PUT => "PutObject",
        _ => return Ok(refusal((StatusCode::METHOD_NOT_ALLOWED, "MethodNotAllowed"))),
    };
    let Ok(body) = Limited::new(body, MAX_OBJECT_SIZE).collect().await else {
        return Ok(refusal((StatusCode::BAD_REQUEST, "EntityTooLarge")));
    };

    let (fault, throttled) = shared.engine().meets(clock::now(), &caller, action);
    if fault.black_hole == Some(true) {
        tokio::time::sleep(UNANSWERED_TIMEOUT).await;
        return Err(ClosedError);
    }
    tokio::time::sleep(fault.latency.unwrap_or_default()).await;
    if throttled {
        return Ok(refusal((StatusCode::SERVICE_UNAVAILABLE, "SlowDown")));
    }
    if fault.denies(action) {
        return Ok(refusal((StatusCode::FORBIDDEN, "AccessDenied")));
    }

    let done = {
        let mut objects = shared.objects();
        match action {
            "GetObject" => objects.get(head.uri.path()),
            _ => objects.put(head.uri.path(), body.to_bytes(), &head.headers),
        }
    };

    match fault.answer.unwrap_or_default() {
        Answer::Normal => {}
        Answer::Error => return Ok(refusal((StatusCode::INTERNAL_SERVER_ERROR, "InternalError"))),
        Answer::Closed => return Err(ClosedError),
        Answer::Never => {
            tokio::time::sleep(UNANSWERED_TIMEOUT).await;
            return Err(ClosedError);
        }
    }
    Ok(done.map_or_else(refusal, |object| shown(action, object)))
}

fn shown(action: &str, object: Object) -> Response<Body> {
    let body = if action == "GetObject" { object.body } else { Bytes::new() };
    let mut response = Response::new(Body::from(body));
    if let Ok(etag) = HeaderValue::from_str(&object.etag) {
        response.headers_mut().insert(ETAG, etag);
    }
    response
}

fn refusal((status, code): S3Error) -> Response<Body> {
    let xml = format!("<Error><Code>{code}</Code><Message>{status}</Message></Error>");
    let mut response = Response::new(Body::from(xml));
    *response.status_mut() = status;
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_one_of_two_writes_conditional_on_the_same_version_succeeds() {
        let mut objects = Objects::default();
        let mut put = |body: &'static str, condition: Option<(hyper::header::HeaderName, &str)>| {
            let mut headers = HeaderMap::new();
            if let Some((name, value)) = condition {
                headers.insert(name, HeaderValue::from_str(value).unwrap());
            }
            objects.put("/b/k", Bytes::from_static(body.as_bytes()), &headers)
        };
        let refused = |put: Result<Object, S3Error>| put.unwrap_err().1;

        // If the object does not exist, a conditional write succeeds only with `If-None-Match`.
        assert_eq!(refused(put("1", Some((IF_MATCH, "\"x\"")))), "NoSuchKey");
        let first = put("1", Some((IF_NONE_MATCH, "*"))).unwrap().etag;
        assert_eq!(refused(put("2", Some((IF_NONE_MATCH, "*")))), "PreconditionFailed");

        // Afterwards, the write must name the current ETag.
        let second = put("2", Some((IF_MATCH, &first))).unwrap().etag;
        assert_eq!(refused(put("3", Some((IF_MATCH, &first)))), "PreconditionFailed");

        // Equal contents have the same ETag, so a writer that needs a new ETag must change the contents.
        assert_eq!(put("1", Some((IF_MATCH, &second))).unwrap().etag, first);
        assert_eq!(refused(put("3", Some((IF_NONE_MATCH, &first)))), "NotImplemented");
    }
}

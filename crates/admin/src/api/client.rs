//! The client of the admin socket, used by the command line.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use hyper::header::{CONTENT_TYPE, HOST};
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use tokio::net::UnixStream;
use tokio::task::JoinHandle;
use tokio::time::timeout;
use vipward_manifest::DiffDocument;

use super::divert::{DivertCommand, DivertDocument};
use super::handle::{COMMAND_TIMEOUT, DIFF_TIMEOUT, JOURNALS_TIMEOUT, RELOAD_TIMEOUT};
use super::reload::{ReloadCommand, ReloadDocument};
use super::routes::MessageBody;
use super::{
    CheckFinding, CheckReport, EventQuery, ExplainDocument, OperatorCommand, SignalsDocument,
    StatusDocument, SyncRequest, TuningDocument, UnloadedDocument,
};
use crate::journal::FailoverSummary;

/// How long the daemon may take to respond to a simple request.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long the daemon may take to run its checks and its preflight.
const CHECK_TIMEOUT: Duration = Duration::from_secs(120);
/// How often a client that waits for a command verifies that the daemon still responds.
const LIVENESS_INTERVAL: Duration = Duration::from_secs(120);
/// A stream that is idle for this long is dead, because the daemon sends keep-alives more often.
const STREAM_IDLE_TIMEOUT: Duration = Duration::from_secs(30);
/// The size limit of a response, and of one line of a stream.
const MAX_RESPONSE_BYTES: usize = 64 << 20;

/// Why a request to the daemon failed.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// No daemon responds on the socket.
    #[error(
        "cannot reach the daemon at {path}: {why}; check `systemctl status vipward`, or set --socket"
    )]
    NoDaemon {
        /// The socket path.
        path: PathBuf,
        /// The underlying failure.
        why: String,
    },
    /// The user lacks permission to open the socket.
    #[error("permission denied for {0}: run as root, or as a member of the socket's group")]
    Forbidden(PathBuf),
    /// The daemon refused the request, or its response could not be parsed.
    #[error("{0}")]
    Refused(String),
}

impl ClientError {
    /// The process exit code for this error.
    #[must_use]
    pub fn exit_code(&self) -> u8 {
        match self {
            Self::NoDaemon { .. } => 3,
            Self::Forbidden(_) | Self::Refused(_) => 1,
        }
    }
}

/// A client of one daemon's admin socket.
#[derive(Clone, Debug)]
pub struct Client {
    socket: PathBuf,
}

/// The task that drives a connection. It is aborted when the reader drops it.
struct Driver(JoinHandle<()>);

impl Drop for Driver {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl Client {
    /// Creates a client for the daemon at `socket`. Each request opens a new connection.
    #[must_use]
    pub fn new(socket: &Path) -> Self {
        Self { socket: socket.to_owned() }
    }

    /// Fetches the status as unparsed JSON, which keeps the keys that only a newer daemon knows.
    ///
    /// # Errors
    ///
    /// [`ClientError`].
    pub async fn status_text(&self) -> Result<String, ClientError> {
        let bytes = self.get("/v1/status").await?;
        String::from_utf8(bytes.into()).map_err(|error| self.unexpected(&error))
    }

    /// Fetches and parses the status.
    ///
    /// # Errors
    ///
    /// [`ClientError`].
    pub async fn status(&self) -> Result<StatusDocument, ClientError> {
        self.parse_status(&self.status_text().await?)
    }

    /// Parses the text that [`Client::status_text`] returned. Unknown keys are ignored.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] if the text is not a status document.
    pub fn parse_status(&self, text: &str) -> Result<StatusDocument, ClientError> {
        let status = serde_json::from_str(text).map_err(|error| self.unexpected(&error))?;
        Ok(StatusDocument::with_unnamed_warnings(status))
    }

    /// Sends an operator command, waits for it to finish and returns the result message.
    ///
    /// # Errors
    ///
    /// [`ClientError`]; `Refused` has the reason.
    pub async fn order(&self, order: &OperatorCommand) -> Result<String, ClientError> {
        let (path, body) = match order {
            OperatorCommand::Switchover(order) => ("/v1/switchover", serde_json::to_vec(order)),
            OperatorCommand::Maintenance(order) => ("/v1/maintenance", serde_json::to_vec(order)),
            OperatorCommand::Admit(order) => ("/v1/admit", serde_json::to_vec(order)),
            OperatorCommand::Bootstrap(order) => ("/v1/bootstrap", serde_json::to_vec(order)),
            OperatorCommand::LvsDrain(order) => ("/v1/lvs/drain", serde_json::to_vec(order)),
            OperatorCommand::Drill(order) => ("/v1/drill", serde_json::to_vec(order)),
        };
        let body = body.map_err(|error| self.unexpected(&error))?;

        let request = self.request(Method::POST, path, body, COMMAND_TIMEOUT + RESPONSE_TIMEOUT);
        // A move on a slow cloud takes minutes, but a daemon that hangs must not be awaited for that long.
        let hung = async {
            loop {
                tokio::time::sleep(LIVENESS_INTERVAL).await;
                if let Err(error) = self.status().await {
                    return error;
                }
            }
        };
        let bytes = tokio::select! {
            bytes = request => bytes?,
            error = hung => return Err(error),
        };

        let outcome: MessageBody =
            serde_json::from_slice(&bytes).map_err(|error| self.unexpected(&error))?;
        Ok(outcome.message)
    }

    /// Starts or ends a diversion to this node.
    ///
    /// # Errors
    ///
    /// [`ClientError`]; `Refused` has the reason.
    pub async fn divert(&self, command: DivertCommand) -> Result<DivertDocument, ClientError> {
        let body = serde_json::to_vec(&command).map_err(|error| self.unexpected(&error))?;
        let limit = COMMAND_TIMEOUT + RESPONSE_TIMEOUT;
        let bytes = self.request(Method::POST, "/v1/divert", body, limit).await?;
        serde_json::from_slice(&bytes).map_err(|error| self.unexpected(&error))
    }

    /// Makes the daemon reload its configuration, and returns the result, whether or not the file was accepted.
    ///
    /// # Errors
    ///
    /// [`ClientError`]; `Refused` if the daemon does not report a result.
    pub async fn reload(&self, command: ReloadCommand) -> Result<ReloadDocument, ClientError> {
        let body = serde_json::to_vec(&command).map_err(|error| self.unexpected(&error))?;
        let time_limit = RELOAD_TIMEOUT + RESPONSE_TIMEOUT;
        let (answer, _driver) = self.exchange(Method::POST, "/v1/reload", body, time_limit).await?;
        let status = answer.status();
        let bytes = self.read(answer.into_body()).await?;
        serde_json::from_slice(&bytes).map_err(|error| match status == StatusCode::OK {
            true => self.unexpected(&error),
            false => self.refused(status, &bytes),
        })
    }

    /// Compares the daemon's configuration with that of `node`.
    ///
    /// # Errors
    ///
    /// [`ClientError`]; `Refused` has the reason.
    pub async fn diff(&self, node: &str) -> Result<DiffDocument, ClientError> {
        let path = format!("/v1/diff/{}", utf8_percent_encode(node, NON_ALPHANUMERIC));
        let bytes =
            self.request(Method::GET, &path, Vec::new(), DIFF_TIMEOUT + RESPONSE_TIMEOUT).await?;
        serde_json::from_slice(&bytes).map_err(|error| self.unexpected(&error))
    }

    /// Performs a step of `vipward sync`, and returns the response's body.
    ///
    /// # Errors
    ///
    /// [`ClientError`]; `Refused` has the reason.
    pub async fn sync(&self, request: &SyncRequest) -> Result<Vec<u8>, ClientError> {
        let body = serde_json::to_vec(request).map_err(|error| self.unexpected(&error))?;
        Ok(self.slow_request(Method::POST, "/v1/sync", body).await?.into())
    }

    /// Fetches the paths of the compared files that the load balancer has not loaded.
    ///
    /// # Errors
    ///
    /// [`ClientError`].
    pub async fn unloaded(&self) -> Result<UnloadedDocument, ClientError> {
        let bytes = self.slow_request(Method::GET, "/v1/unloaded", Vec::new()).await?;
        serde_json::from_slice(&bytes).map_err(|error| self.unexpected(&error))
    }

    /// Lets the daemon run all its tests of the local load balancer.
    ///
    /// # Errors
    ///
    /// [`ClientError`].
    pub async fn local_probes(&self) -> Result<Vec<CheckFinding>, ClientError> {
        let bytes = self.slow_request(Method::GET, "/v1/local-probes?all=true", Vec::new()).await?;
        serde_json::from_slice(&bytes).map_err(|error| self.unexpected(&error))
    }

    /// Fetches the predicted effect of each failure in `group`, by default the least healthy group.
    ///
    /// # Errors
    ///
    /// [`ClientError`]; `Refused` if there is no such group.
    pub async fn explain(&self, group: Option<&str>) -> Result<ExplainDocument, ClientError> {
        let path = with_query("/v1/explain", "group", group);
        let bytes = self.get(&path).await?;
        serde_json::from_slice(&bytes).map_err(|error| self.unexpected(&error))
    }

    /// Fetches the merged journals of all nodes, one record per line.
    ///
    /// # Errors
    ///
    /// [`ClientError`]; `Refused` if `since` is invalid.
    pub async fn journals(&self, since: Option<&str>) -> Result<String, ClientError> {
        let path = with_query("/v1/journals", "since", since);
        let bytes = self
            .request(Method::GET, &path, Vec::new(), JOURNALS_TIMEOUT + RESPONSE_TIMEOUT)
            .await?;
        String::from_utf8(bytes.into()).map_err(|error| self.unexpected(&error))
    }

    /// Fetches the failovers and switchovers of the last day.
    ///
    /// # Errors
    ///
    /// [`ClientError`].
    pub async fn moves(&self) -> Result<Vec<FailoverSummary>, ClientError> {
        let bytes = self
            .request(Method::GET, "/v1/moves", Vec::new(), JOURNALS_TIMEOUT + RESPONSE_TIMEOUT)
            .await?;
        serde_json::from_slice(&bytes).map_err(|error| self.unexpected(&error))
    }

    /// Fetches the host metrics used for proactive failover.
    ///
    /// # Errors
    ///
    /// [`ClientError`].
    pub async fn signals(&self) -> Result<SignalsDocument, ClientError> {
        let bytes = self.get("/v1/signals").await?;
        serde_json::from_slice(&bytes).map_err(|error| self.unexpected(&error))
    }

    /// Fetches the recommended heartbeat interval.
    ///
    /// # Errors
    ///
    /// [`ClientError`].
    pub async fn tuning(&self) -> Result<TuningDocument, ClientError> {
        let bytes = self.get("/v1/tuning").await?;
        serde_json::from_slice(&bytes).map_err(|error| self.unexpected(&error))
    }

    /// Makes the daemon run its preflight, and returns the findings.
    ///
    /// # Errors
    ///
    /// [`ClientError`].
    pub async fn check(&self) -> Result<CheckReport, ClientError> {
        let bytes = self.request(Method::GET, "/v1/check", Vec::new(), CHECK_TIMEOUT).await?;
        serde_json::from_slice(&bytes).map_err(|error| self.unexpected(&error))
    }

    /// Fetches the metrics in the Prometheus text format.
    ///
    /// # Errors
    ///
    /// [`ClientError`].
    pub async fn metrics(&self) -> Result<String, ClientError> {
        let bytes = self.get("/metrics").await?;
        String::from_utf8(bytes.into()).map_err(|error| self.unexpected(&error))
    }

    /// Streams the journal lines that match `query`.
    ///
    /// # Errors
    ///
    /// [`ClientError`]; `Refused` if the query is invalid.
    pub async fn events(&self, query: &EventQuery) -> Result<EventLines, ClientError> {
        let mut path = form_urlencoded::Serializer::new("/v1/events?".to_owned());
        path.append_pair("follow", if query.follow { "true" } else { "false" });
        if let Some(since) = &query.since {
            path.append_pair("since", since);
        }
        if let Some(after) = &query.after {
            path.append_pair("after", after);
        }
        if let Some(last) = query.last {
            path.append_pair("last", &last.to_string());
        }

        let path = path.finish().replace("?&", "?");
        let (answer, driver) = self.send(Method::GET, &path, Vec::new(), RESPONSE_TIMEOUT).await?;
        let client = self.clone();
        Ok(EventLines {
            client,
            body: answer.into_body(),
            buffer: BytesMut::new(),
            _driver: driver,
        })
    }

    async fn get(&self, path: &str) -> Result<Bytes, ClientError> {
        self.request(Method::GET, path, Vec::new(), RESPONSE_TIMEOUT).await
    }

    async fn request(
        &self,
        method: Method,
        path: &str,
        body: Vec<u8>,
        time_limit: Duration,
    ) -> Result<Bytes, ClientError> {
        let (answer, _driver) = self.send(method, path, body, time_limit).await?;
        self.read(answer.into_body()).await
    }

    /// Sends a request that may wait for a scan or a peer.
    async fn slow_request(
        &self,
        method: Method,
        path: &str,
        body: Vec<u8>,
    ) -> Result<Bytes, ClientError> {
        self.request(method, path, body, DIFF_TIMEOUT + RESPONSE_TIMEOUT).await
    }

    async fn read(&self, body: Incoming) -> Result<Bytes, ClientError> {
        match timeout(RESPONSE_TIMEOUT, Limited::new(body, MAX_RESPONSE_BYTES).collect()).await {
            Ok(Ok(body)) => Ok(body.to_bytes()),
            Ok(Err(error)) => Err(self.no_daemon(error)),
            Err(_) => Err(self.no_daemon("timed out reading the response")),
        }
    }

    /// Sends a request, and converts an unsuccessful response to an error.
    async fn send(
        &self,
        method: Method,
        path: &str,
        body: Vec<u8>,
        time_limit: Duration,
    ) -> Result<(Response<Incoming>, Driver), ClientError> {
        let (answer, driver) = self.exchange(method, path, body, time_limit).await?;
        if answer.status() == StatusCode::OK {
            return Ok((answer, driver));
        }
        let status = answer.status();
        let text = self.read(answer.into_body()).await?;
        Err(self.refused(status, &text))
    }

    /// Sends a request, and returns the response regardless of its status code.
    async fn exchange(
        &self,
        method: Method,
        path: &str,
        body: Vec<u8>,
        time_limit: Duration,
    ) -> Result<(Response<Incoming>, Driver), ClientError> {
        let stream = match timeout(RESPONSE_TIMEOUT, UnixStream::connect(&self.socket)).await {
            Ok(Ok(stream)) => stream,
            Ok(Err(error)) if error.kind() == io::ErrorKind::PermissionDenied => {
                return Err(ClientError::Forbidden(self.socket.clone()));
            }
            Ok(Err(error)) => return Err(self.no_daemon(error)),
            Err(_) => return Err(self.no_daemon("the connection timed out")),
        };

        let handshake = hyper::client::conn::http1::handshake(TokioIo::new(stream));
        let (mut requests, connection) = handshake.await.map_err(|error| self.no_daemon(error))?;
        let driver = Driver(tokio::spawn(async move {
            // A connection error also appears in the response.
            let _ = connection.await;
        }));

        let request = Request::builder()
            .method(method)
            .uri(path)
            .header(HOST, "vipward")
            .header(CONTENT_TYPE, "application/json")
            .body(Full::new(Bytes::from(body)))
            .map_err(|error| self.unexpected(&error))?;
        let answer = match timeout(time_limit, requests.send_request(request)).await {
            Ok(answer) => answer.map_err(|error| self.no_daemon(error))?,
            Err(_) => return Err(self.no_daemon("the request timed out")),
        };
        Ok((answer, driver))
    }

    fn refused(&self, status: StatusCode, body: &[u8]) -> ClientError {
        let message = match serde_json::from_slice::<MessageBody>(body) {
            Ok(outcome) => outcome.message,
            Err(_) => String::from_utf8_lossy(body).trim().to_owned(),
        };
        match status {
            StatusCode::SERVICE_UNAVAILABLE | StatusCode::GATEWAY_TIMEOUT => {
                self.no_daemon(message)
            }
            _ if message.is_empty() => {
                ClientError::Refused(format!("the daemon returned {status}"))
            }
            _ => ClientError::Refused(message),
        }
    }

    fn no_daemon(&self, why: impl ToString) -> ClientError {
        ClientError::NoDaemon { path: self.socket.clone(), why: why.to_string() }
    }

    fn unexpected(&self, why: &dyn std::error::Error) -> ClientError {
        let socket = self.socket.display();
        ClientError::Refused(format!("unexpected response from {socket}: {why}"))
    }
}

/// Appends one query parameter to `path`, if it has a value.
fn with_query(path: &str, key: &str, value: Option<&str>) -> String {
    let Some(value) = value else { return path.to_owned() };
    let mut query = form_urlencoded::Serializer::new(String::new());
    format!("{path}?{}", query.append_pair(key, value).finish())
}

/// A stream of journal lines from the daemon.
pub struct EventLines {
    client: Client,
    body: Incoming,
    buffer: BytesMut,
    _driver: Driver,
}

impl EventLines {
    /// The next line, or `None` at the end.
    ///
    /// # Errors
    ///
    /// [`ClientError::NoDaemon`] if the daemon went away.
    pub async fn next(&mut self) -> Result<Option<String>, ClientError> {
        loop {
            while let Some(end) = memchr::memchr(b'\n', &self.buffer) {
                let line = self.buffer.split_to(end);
                self.buffer.advance(1);
                // An empty line is a keep-alive.
                if !line.is_empty() {
                    return Ok(Some(String::from_utf8_lossy(&line).into_owned()));
                }
            }

            if self.buffer.len() > MAX_RESPONSE_BYTES {
                return Err(self.client.no_daemon("a line of the response is too long"));
            }
            match timeout(STREAM_IDLE_TIMEOUT, self.body.frame()).await {
                Ok(Some(Ok(frame))) => {
                    if let Ok(data) = frame.into_data() {
                        self.buffer.extend_from_slice(&data);
                    }
                }
                // Any stream error means that the daemon is gone.
                Ok(Some(Err(_))) => return Err(self.client.no_daemon("the connection was closed")),
                Ok(None) => return Ok(None),
                Err(_) => return Err(self.client.no_daemon("the event stream timed out")),
            }
        }
    }
}

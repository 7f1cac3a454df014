//! Logs, traces and metrics. None of them blocks the daemon.
//!
//! ```text
//!  tracing ─────> bounded queue ──> thread ──> stderr          (full: dropped and counted)
//!  events ──────> batch of spans ──┐
//!  metrics ──┬──> periodic export ─┴──> OTLP, on a runtime of its own, only if configured
//!            └──> /metrics
//! ```

mod group_gauge;
mod instruments;
mod log;
mod metrics;
mod otlp;
#[cfg(test)]
mod tests;
mod traces;

use std::time::Duration;

use log::LogQueue;
pub use metrics::{LvsServiceLoad, Metrics};
use otlp::Otlp;
pub use traces::Traces;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::registry::LookupSpan;
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{EnvFilter, Layer};
use vipward_config::LogFormat;

/// The log format and level, and the destination of exported telemetry.
#[derive(Clone, Debug)]
pub struct TelemetrySettings {
    /// The format of log lines.
    pub log: LogFormat,
    /// The minimum log level, such as `info`, or filter directives in `RUST_LOG` syntax. `RUST_LOG` overrides it.
    pub level: String,
    /// The OTLP/gRPC endpoint for traces and metrics. `None` disables the export.
    pub otlp_endpoint: Option<String>,
    /// The cluster name, exported as `service.namespace`.
    pub cluster: String,
    /// The node name, exported as `service.instance.id`.
    pub node: String,
    /// The daemon's version, exported as `service.version`.
    pub version: String,
}

/// Why telemetry cannot be initialized.
#[derive(Debug, thiserror::Error)]
pub enum TelemetryError {
    /// The log level is invalid: the value and the reason.
    #[error(
        "telemetry.level {0:?} is not a log level (error, warn, info, debug, trace) or a valid filter: {1}"
    )]
    Level(String, String),
    /// The OTLP endpoint is unusable: the value and the reason.
    #[error(
        "telemetry.otlp_endpoint {0:?} cannot be used: {1}; it must be a URL like http://127.0.0.1:4317"
    )]
    Endpoint(String, String),
    /// The metrics registry cannot be created.
    #[error("the metrics cannot be set up: {0}")]
    Metrics(String),
    /// A background thread cannot be started.
    #[error("cannot start the telemetry thread: {0}")]
    Thread(#[from] std::io::Error),
    /// A global logger is already installed.
    #[error("logging is already initialized")]
    AlreadyInitialized,
}

/// The running log queue, metrics and exporters. Call [`Telemetry::shutdown`] to flush them before exit.
pub struct Telemetry {
    metrics: Metrics,
    traces: Traces,
    log: LogQueue,
    otlp: Option<Otlp>,
}

/// Installs the global logger and starts the exporters.
///
/// # Errors
///
/// [`TelemetryError`] if a setting is invalid or setup fails. An unreachable collector is not an error.
pub fn init(settings: &TelemetrySettings) -> Result<Telemetry, TelemetryError> {
    let log = LogQueue::start(std::io::stderr())?;
    let otlp = settings.otlp_endpoint.as_deref();
    let otlp = otlp.map(|endpoint| Otlp::start(endpoint, settings)).transpose()?;
    let metrics = Metrics::new(settings, otlp.as_ref().map(Otlp::metrics).transpose()?)?;
    let ansi = std::io::IsTerminal::is_terminal(&std::io::stderr());
    let traces = Traces::new(otlp.as_ref().map(Otlp::tracer), &settings.cluster);
    let subscriber = tracing_subscriber::registry().with(log_layer(settings, ansi, log.clone())?);
    subscriber.try_init().map_err(|_| TelemetryError::AlreadyInitialized)?;
    Ok(Telemetry { metrics, traces, log, otlp })
}

/// Validates the settings without initializing anything.
///
/// # Errors
///
/// The [`TelemetryError`] for an invalid level or endpoint.
pub fn check(settings: &TelemetrySettings) -> Result<(), TelemetryError> {
    filter(&settings.level, None)?;
    settings.otlp_endpoint.as_deref().map_or(Ok(()), otlp::check)
}

/// The layer that writes log lines.
fn log_layer<S>(
    settings: &TelemetrySettings,
    ansi: bool,
    log: LogQueue,
) -> Result<Box<dyn Layer<S> + Send + Sync>, TelemetryError>
where
    S: tracing::Subscriber + for<'a> LookupSpan<'a>,
{
    let filter = filter(&settings.level, std::env::var("RUST_LOG").ok())?;
    let layer = tracing_subscriber::fmt::layer().with_writer(log);
    Ok(match settings.log {
        LogFormat::Json => layer.json().flatten_event(true).with_filter(filter).boxed(),
        LogFormat::Text => layer.with_ansi(ansi).with_filter(filter).boxed(),
    })
}

/// Builds the log filter. A plain level applies to vipward; libraries log nothing below `warn`.
fn filter(level: &str, environment: Option<String>) -> Result<EnvFilter, TelemetryError> {
    let directives = match environment.filter(|directives| !directives.is_empty()) {
        Some(directives) => directives,
        None if level.contains(['=', ',']) => level.to_owned(),
        None => {
            let ours: tracing::Level =
                level.parse().map_err(|error: tracing::metadata::ParseLevelError| {
                    TelemetryError::Level(level.to_owned(), error.to_string())
                })?;
            let others = ours.min(tracing::Level::WARN);
            // Targets match by prefix, so this covers every `vipward_*` crate.
            format!("{others},vipward={ours}")
        }
    };
    EnvFilter::try_new(&directives)
        .map_err(|error| TelemetryError::Level(directives, error.to_string()))
}

impl Telemetry {
    /// The metrics.
    #[must_use]
    pub fn metrics(&self) -> &Metrics {
        &self.metrics
    }

    /// Whether metrics and traces are exported to an OTLP collector.
    #[must_use]
    pub fn has_collector(&self) -> bool {
        self.otlp.is_some()
    }

    /// The trace recorder.
    #[must_use]
    pub fn traces(&self) -> &Traces {
        &self.traces
    }

    /// The number of log lines dropped because the log queue was full.
    #[must_use]
    pub fn log_lines_dropped(&self) -> u64 {
        self.log.dropped()
    }

    /// Flushes the exporters and the log. Blocks, with `timeout` as the limit for each.
    pub fn shutdown(self, timeout: Duration) {
        if let Some(otlp) = self.otlp {
            otlp.shutdown(&self.metrics, timeout);
        }
        self.log.flush(timeout);
    }
}

//! The data that an OTLP collector receives during a failover, and from an idle cluster.

use std::sync::mpsc;

use opentelemetry_proto::tonic::collector::trace::v1::trace_service_server::{
    TraceService, TraceServiceServer,
};
use opentelemetry_proto::tonic::collector::trace::v1::{
    ExportTraceServiceRequest, ExportTraceServiceResponse,
};
use opentelemetry_proto::tonic::common::v1::{KeyValue, any_value::Value};
use tonic::{Request, Response, Status};

use crate::fixture::{Cluster, Plan, wait_until};

/// A received span, and the node that sent it.
#[derive(Debug)]
struct Received {
    node: String,
    trace: Vec<u8>,
    id: Vec<u8>,
    parent: Vec<u8>,
    name: String,
    about: Vec<(String, String)>,
    took: u64,
}

impl Received {
    fn about(&self, key: &str) -> Option<&str> {
        self.about.iter().find(|(known, _)| known == key).map(|(_, value)| value.as_str())
    }
}

struct Collector(mpsc::SyncSender<Received>);

fn texts(attributes: Vec<KeyValue>) -> Vec<(String, String)> {
    let text = |it: KeyValue| {
        let value = it.value?.value?;
        if let Value::StringValue(text) = value {
            return Some((it.key, text));
        }
        if let Value::IntValue(number) = value { Some((it.key, number.to_string())) } else { None }
    };
    attributes.into_iter().filter_map(text).collect()
}

#[tonic::async_trait]
impl TraceService for Collector {
    async fn export(
        &self,
        request: Request<ExportTraceServiceRequest>,
    ) -> Result<Response<ExportTraceServiceResponse>, Status> {
        for resource in request.into_inner().resource_spans {
            let about = texts(resource.resource.unwrap_or_default().attributes);
            let node =
                about.iter().find(|(key, _)| key == "service.instance.id").unwrap().1.clone();
            for span in resource.scope_spans.into_iter().flat_map(|scope| scope.spans) {
                let _ = self.0.send(Received {
                    node: node.clone(),
                    trace: span.trace_id,
                    id: span.span_id,
                    parent: span.parent_span_id,
                    name: span.name,
                    about: texts(span.attributes),
                    took: span.end_time_unix_nano - span.start_time_unix_nano,
                });
            }
        }
        Ok(Response::new(ExportTraceServiceResponse { partial_success: None }))
    }
}

/// Starts a cluster whose collector serves `routes` until the returned runtime is dropped.
fn start_with_collector(routes: axum::Router) -> (tokio::runtime::Runtime, Cluster) {
    let plan = Plan::new();
    let address = plan.endpoint().ip();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let listener = runtime.block_on(tokio::net::TcpListener::bind((address, 0))).unwrap();
    let collector = listener.local_addr().unwrap();
    runtime.spawn(async move { axum::serve(listener, routes).await });
    let endpoint = format!("log = \"text\"\notlp_endpoint = \"http://{collector}\"");
    (runtime, plan.with("log = \"text\"", &endpoint).start())
}

#[test]
fn a_failover_is_one_trace_over_all_nodes() {
    let (spans, received) = mpsc::sync_channel(10_000);
    let service = tonic::service::Routes::new(TraceServiceServer::new(Collector(spans)));
    let (_collector, mut cluster) = start_with_collector(service.into_axum_router());
    cluster.wait_leads(0);

    cluster.kill(0);
    cluster.wait_leads(1);

    // Wait until the surviving nodes have exported their spans.
    let mut all: Vec<Received> = Vec::new();
    wait_until("the trace of the failover", || {
        all.extend(received.try_iter());
        let moved = |it: &Received| it.name == "failover" && it.about("from") == Some("lb-a");
        let Some(root) = all.iter().find(|it| moved(it)) else { return false };
        all.iter().any(|it| it.trace == root.trace && it.name == "vote" && it.node == "witness")
    });

    let root = all.iter().find(|it| it.about("from") == Some("lb-a")).unwrap();
    assert_eq!((root.node.as_str(), root.about("to")), ("lb-b", Some("lb-b")));
    let of: Vec<&Received> = all.iter().filter(|it| it.trace == root.trace).collect();
    for name in ["detect", "elect", "claim", "verify", "cloud.call", "vote"] {
        let span = of.iter().find(|it| it.name == name);
        let span = span.unwrap_or_else(|| panic!("no {name} in {of:#?}"));
        assert_eq!(span.parent, root.id, "{span:?}");
    }

    let stages = ["detect", "elect", "claim", "verify"];
    let stages = of.iter().filter(|it| stages.contains(&it.name.as_str()));
    assert_eq!(stages.map(|it| it.took).sum::<u64>(), root.took);

    let call = of.iter().find(|it| it.name == "cloud.call").unwrap();
    assert_eq!(call.about("operation"), Some("AssociateAddress"));
    assert!(call.about("request_id").is_some_and(|id| !id.is_empty()), "{call:?}");

    // Reads are frequent, so only failed ones have spans.
    // EXEMPTION: reads may fail, as they can while a node starts on an overloaded machine.
    let read = |it: &&Received| it.about("operation").is_some_and(|it| it.starts_with("Describe"));
    assert!(all.iter().filter(read).all(|span| span.about("outcome") == Some("error")), "{all:#?}");
}

#[test]
fn gauges_reach_a_collector_without_a_scrape() {
    let (bodies, received) = mpsc::channel();
    let routes = axum::Router::new().fallback(|body: bytes::Bytes| async move {
        let _ = bodies.send(body);
    });
    let (_collector, mut cluster) = start_with_collector(routes);
    cluster.wait_leads(0);
    wait_until("the roles are sent", || {
        received.try_iter().any(|body| String::from_utf8_lossy(&body).contains("vipward_role"))
    });
}

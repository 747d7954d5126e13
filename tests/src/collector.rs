//! An OpenTelemetry collector that keeps what it receives. It decodes with the messages of the
//! OpenTelemetry project, not with ours.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use opentelemetry_proto::tonic::common::v1::KeyValue;
use opentelemetry_proto::tonic::common::v1::any_value::Value;
use opentelemetry_proto::tonic::trace::v1::Span;
use parking_lot::Mutex;
use prost::Message as _;
use tokio::net::TcpListener;

/// A span with the node that sent it.
#[derive(Debug, Clone)]
pub struct ReceivedSpan {
    pub node: String,
    pub span: Span,
}

#[derive(Debug, Default)]
struct Received {
    spans: Mutex<Vec<ReceivedSpan>>,
    requests: AtomicUsize,
}

/// An OpenTelemetry collector for tests, which keeps the spans that it receives. Dropping it closes
/// the port.
#[derive(Debug)]
pub struct Collector {
    address: SocketAddr,
    received: Arc<Received>,
    _runtime: tokio::runtime::Runtime,
}

/// The text of an attribute; empty if there is none.
pub fn text(attributes: &[KeyValue], key: &str) -> String {
    let found = attributes.iter().find(|attribute| attribute.key == key);
    match found.and_then(|attribute| attribute.value.clone()?.value) {
        Some(Value::StringValue(text)) => text,
        _ => String::new(),
    }
}

async fn receive(received: &Received, request: Request<Incoming>) {
    assert_eq!(request.uri().path(), "/v1/traces");
    assert_eq!(request.headers()["content-type"], "application/x-protobuf");
    let body = request.into_body().collect().await.expect("the whole request").to_bytes();
    let export = ExportTraceServiceRequest::decode(body).expect("a request of OTLP");
    for of_node in export.resource_spans {
        let node = text(&of_node.resource.expect("a resource").attributes, "service.instance.id");
        let spans = of_node.scope_spans.into_iter().flat_map(|scope| scope.spans);
        received.spans.lock().extend(spans.map(|span| ReceivedSpan { node: node.clone(), span }));
    }
}

impl Collector {
    pub fn start() -> Self {
        Self::with(true)
    }

    /// A collector that accepts connections and requests, and never replies.
    pub fn that_hangs() -> Self {
        Self::with(false)
    }

    fn with(replies: bool) -> Self {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build();
        let runtime = runtime.expect("a runtime for the collector");
        let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0")).expect("a free port");
        let address = listener.local_addr().expect("an address");
        let received: Arc<Received> = Arc::default();
        let shared = Arc::clone(&received);
        drop(runtime.spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let received = Arc::clone(&shared);
                let service = service_fn(move |request| {
                    let received = Arc::clone(&received);
                    async move {
                        received.requests.fetch_add(1, Ordering::Relaxed);
                        if !replies {
                            std::future::pending::<()>().await;
                        }
                        receive(&received, request).await;
                        Ok::<_, Infallible>(Response::new(Full::new(Bytes::new())))
                    }
                });
                let serving = hyper::server::conn::http1::Builder::new();
                drop(tokio::task::spawn(serving.serve_connection(TokioIo::new(stream), service)));
            }
        }));
        Self { address, received, _runtime: runtime }
    }

    /// For the setting `traces.endpoint`.
    pub fn endpoint(&self) -> String {
        format!("http://{}", self.address)
    }

    pub fn spans(&self) -> Vec<ReceivedSpan> {
        self.received.spans.lock().clone()
    }

    /// The number of requests so far.
    pub fn requests(&self) -> usize {
        self.received.requests.load(Ordering::Relaxed)
    }
}

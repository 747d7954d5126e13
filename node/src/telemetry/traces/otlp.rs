//! OTLP, the protocol of OpenTelemetry collectors: the messages of `trace/v1/trace.proto` and
//! `collector/trace/v1/trace_service.proto` that are needed here. Their field numbers never change.

use prost::{Message, Oneof};

use super::span::{self, Span};

/// A span failed.
const STATUS_ERROR: i32 = 2;

/// The node that exports spans.
#[derive(Debug, Clone)]
pub(crate) struct Resource {
    pub(crate) node: String,
    pub(crate) version: String,
}

#[derive(Clone, PartialEq, Message)]
struct ExportRequest {
    #[prost(message, repeated, tag = "1")]
    resource_spans: Vec<ResourceSpans>,
}

#[derive(Clone, PartialEq, Message)]
struct ResourceSpans {
    #[prost(message, optional, tag = "1")]
    resource: Option<Attributes>,
    #[prost(message, repeated, tag = "2")]
    scope_spans: Vec<ScopeSpans>,
}

/// The message `Resource`.
#[derive(Clone, PartialEq, Message)]
struct Attributes {
    #[prost(message, repeated, tag = "1")]
    attributes: Vec<KeyValue>,
}

#[derive(Clone, PartialEq, Message)]
struct ScopeSpans {
    #[prost(message, optional, tag = "1")]
    scope: Option<Scope>,
    #[prost(message, repeated, tag = "2")]
    spans: Vec<SpanMessage>,
}

#[derive(Clone, PartialEq, Message)]
struct Scope {
    #[prost(string, tag = "1")]
    name: String,
}

#[derive(Clone, PartialEq, Message)]
struct SpanMessage {
    #[prost(bytes = "vec", tag = "1")]
    trace_id: Vec<u8>,
    #[prost(bytes = "vec", tag = "2")]
    span_id: Vec<u8>,
    #[prost(bytes = "vec", tag = "4")]
    parent_span_id: Vec<u8>,
    #[prost(string, tag = "5")]
    name: String,
    #[prost(int32, tag = "6")]
    kind: i32,
    #[prost(fixed64, tag = "7")]
    start_time_unix_nano: u64,
    #[prost(fixed64, tag = "8")]
    end_time_unix_nano: u64,
    #[prost(message, repeated, tag = "9")]
    attributes: Vec<KeyValue>,
    #[prost(message, optional, tag = "15")]
    status: Option<Status>,
}

#[derive(Clone, PartialEq, Message)]
struct Status {
    #[prost(int32, tag = "3")]
    code: i32,
}

#[derive(Clone, PartialEq, Message)]
struct KeyValue {
    #[prost(string, tag = "1")]
    key: String,
    #[prost(message, optional, tag = "2")]
    value: Option<AnyValue>,
}

#[derive(Clone, PartialEq, Message)]
struct AnyValue {
    #[prost(oneof = "AnyValueKind", tags = "1, 3")]
    value: Option<AnyValueKind>,
}

#[derive(Clone, PartialEq, Oneof)]
enum AnyValueKind {
    #[prost(string, tag = "1")]
    Text(String),
    #[prost(int64, tag = "3")]
    Number(i64),
}

#[derive(Clone, PartialEq, Message)]
struct ExportResponse {
    #[prost(message, optional, tag = "1")]
    partial_success: Option<PartialSuccess>,
}

#[derive(Clone, PartialEq, Message)]
struct PartialSuccess {
    #[prost(int64, tag = "1")]
    rejected_spans: i64,
}

fn attribute(key: &str, value: span::Value) -> KeyValue {
    let value = match value {
        span::Value::Text(text) => AnyValueKind::Text(text),
        span::Value::Number(number) => AnyValueKind::Number(number),
    };
    KeyValue { key: key.to_owned(), value: Some(AnyValue { value: Some(value) }) }
}

fn message(span: &Span) -> SpanMessage {
    let Span { trace, step, name, kind, start_unix_ns, end_unix_ns, attributes, error } = span;
    let error_type = error.map(|error| attribute("error.type", error.into()));
    let attributes = attributes.iter().map(|(key, value)| attribute(key, value.clone()));
    SpanMessage {
        trace_id: trace.id.into(),
        span_id: trace.span_id(*step).into(),
        parent_span_id: trace.parent_of(*step).map(Into::into).unwrap_or_default(),
        name: name.clone(),
        kind: *kind as i32,
        start_time_unix_nano: *start_unix_ns,
        end_time_unix_nano: *end_unix_ns,
        attributes: attributes.chain(error_type).collect(),
        status: error.map(|_| Status { code: STATUS_ERROR }),
    }
}

/// A request with these spans.
pub(super) fn encode(resource: &Resource, spans: &[Span]) -> Vec<u8> {
    let attributes = vec![
        attribute("service.name", "longshore".into()),
        attribute("service.version", resource.version.as_str().into()),
        attribute("service.instance.id", resource.node.as_str().into()),
    ];
    let scope = Some(Scope { name: "longshore".to_owned() });
    let scope_spans = vec![ScopeSpans { scope, spans: spans.iter().map(message).collect() }];
    let resource_spans = vec![ResourceSpans { resource: Some(Attributes { attributes }), scope_spans }];
    ExportRequest { resource_spans }.encode_to_vec()
}

/// How many spans the collector has rejected, according to its reply. 0 if that is unreadable: some
/// collectors reply with nothing, or with JSON.
pub(super) fn rejected(reply: &[u8]) -> u64 {
    let partial = ExportResponse::decode(reply).ok().and_then(|reply| reply.partial_success);
    partial.and_then(|partial| partial.rejected_spans.try_into().ok()).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejected_spans_are_read_from_the_reply() {
        let partial_success = Some(PartialSuccess { rejected_spans: 3 });
        assert_eq!(rejected(&ExportResponse { partial_success }.encode_to_vec()), 3);
        for reply in [&b""[..], b"{}", &[0xFF; 9]] {
            assert_eq!(rejected(reply), 0);
        }
    }
}

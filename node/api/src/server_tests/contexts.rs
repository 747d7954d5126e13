//! Tests of build contexts, whose bodies are streams.

use super::*;

#[tokio::test]
async fn contexts_are_streamed_and_incomplete_ones_are_refused() {
    let limits =
        ApiLimits { body_max_bytes: 100, body_timeout: Duration::from_secs(5), ..ApiLimits::default() };
    let api = start(FakeFleet::new(), Access::Full, limits.clone());
    let pieces: Vec<std::io::Result<Bytes>> = (0..50).map(|n| Ok(Bytes::from(vec![n; 10_000]))).collect();
    let sent = api.client().send_context(500_000, futures_util::stream::iter(pieces)).await.unwrap();
    assert_eq!((sent.bytes, sent.digest.len()), (500_000, 64));
    assert_eq!(api.client().find_context(&sent.digest).await.unwrap(), Some(sent));
    assert_eq!(api.client().find_context("none").await.unwrap(), None);

    // An interrupted upload is an error for the client, and the fleet stores nothing.
    let pieces = [Ok(Bytes::from_static(b"half")), Err(std::io::Error::other("gone"))];
    let interrupted = api.client().send_context(500, futures_util::stream::iter(pieces)).await;
    assert!(matches!(interrupted, Err(ClientError::Interrupted { .. })), "{interrupted:?}");
    assert_eq!(api.client().list_contexts().await.unwrap().contexts.len(), 1);

    // An upload that sends no more data times out.
    let limits = ApiLimits { body_timeout: Duration::from_millis(50), ..limits };
    let api = start(FakeFleet::new(), Access::Full, limits);
    let head = "POST /v1/contexts HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\ncontent-length: 500";
    let reply = api.raw(format!("{head}\r\n\r\nhalf")).await;
    assert!(reply.starts_with("HTTP/1.1 400") && reply.contains("no data arrived for 0.05 s"), "{reply}");
}

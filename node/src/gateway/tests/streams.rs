//! Streams: raw ones with and without an upgrade, and quiet ones.

use super::super::caller::tests::user;
use super::*;

const ATTACH: &str =
    "POST /v1.41/containers/alice-web/attach?stdin=1&stdout=1&stream=1 HTTP/1.1\r\nHost: d\r\n";
const EVENTS: &[u8] = b"GET /v1.41/events HTTP/1.1\r\nHost: d\r\n\r\n";
const QUIET: [&str; 4] = [
    "GET /v1.41/events",
    "GET /v1.41/containers/alice-web/logs?follow=1&stdout=1",
    "GET /v1.41/containers/alice-web/stats",
    "POST /v1.41/containers/alice-web/wait",
];

fn in_memory() -> Site {
    Site::with(user("alice", "developer", None), ApiLimits::default(), true)
}

/// Sends input, closes that direction, and expects the output that follows.
async fn talk(mut client: Client) {
    client.send(b"two").await;
    assert_eq!(client.read_until("two").await, "onetwo");
    client.stream.shutdown().await.unwrap();
    let mut rest = String::new();
    client.stream.read_to_string(&mut rest).await.unwrap();
    assert_eq!(rest, "done", "output continues after the end of the input");
}

#[tokio::test]
async fn attach_becomes_a_raw_stream_with_and_without_an_upgrade() {
    let site = Site::new(user("alice", "developer", None));
    // The first input arrives together with the request.
    let mut client = site.connect().await;
    client.send(format!("{ATTACH}Connection: Upgrade\r\nUpgrade: tcp\r\n\r\none").as_bytes()).await;
    let head = client.read_until("\r\n\r\n").await;
    assert!(head.starts_with("HTTP/1.1 101 UPGRADED\r\n") && head.contains("multiplexed-stream"), "{head}");
    talk(client).await;

    let mut client = site.connect().await;
    client.send(format!("{ATTACH}Content-Length: 0\r\n\r\none").as_bytes()).await;
    let head = client.read_until("\r\n\r\n").await;
    assert_eq!(head, "HTTP/1.1 200 OK\r\nContent-Type: application/vnd.docker.raw-stream\r\n\r\n");
    talk(client).await;
}

#[tokio::test]
async fn command_starts_on_a_connection_that_was_used_before() {
    let site = Site::new(user("alice", "developer", None));
    let mut client = site.connect().await;
    client.send(b"GET /v1.41/info HTTP/1.1\r\nHost: d\r\n\r\n").await;
    assert_eq!(client.reply().await.0, 201);
    let start = "POST /v1.41/exec/alice/start HTTP/1.1\r\nHost: d\r\nUpgrade: tcp\r\nConnection: Upgrade\r\n";
    client.send(format!("{start}Content-Length: 13\r\n\r\n{{\"Tty\":false}}one").as_bytes()).await;
    assert!(client.read_until("\r\n\r\n").await.starts_with("HTTP/1.1 101"));
    talk(client).await;
    let journal = site.journal.take();
    assert!(journal.contains(&"event EXEC".to_owned()), "{journal:?}");
}

#[tokio::test(start_paused = true)]
async fn quiet_streams_stay_open_for_half_an_hour() {
    let site = in_memory();
    let mut clients = Vec::new();
    for request in QUIET {
        let mut client = site.connect().await;
        client.send(format!("{request} HTTP/1.1\r\nHost: d\r\n\r\n").as_bytes()).await;
        client.read_until("\r\n\r\n").await;
        clients.push(client);
    }
    Runtime::sleep(Duration::from_secs(30 * 60)).await;
    assert_eq!(site.engine.events.send("\"started\"\n".to_owned()).unwrap(), QUIET.len());
    for mut client in clients {
        assert!(client.read_until("started\"\n").await.ends_with("started\"\n"));
    }
}

#[tokio::test(start_paused = true)]
async fn quiet_raw_stream_stays_open_until_its_client_has_gone() {
    let site = in_memory();
    let mut client = site.connect().await;
    client.send(format!("{}\r\n", ATTACH.replace("web", "quiet")).as_bytes()).await;
    client.read_until("\r\n\r\n").await;
    client.stream.shutdown().await.unwrap();
    let gone = client.gone.clone();
    let ended = client.stream.read_u8();
    tokio::pin!(ended);
    assert!(Runtime::timeout(Duration::from_secs(30 * 60), &mut ended).await.is_err());
    gone.store(true, Ordering::Relaxed);
    assert!(Runtime::timeout(Duration::from_secs(2), &mut ended).await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn all_streams_end_within_a_second_when_the_node_stops() {
    let site = in_memory();
    let (mut events, mut attached) = (site.connect().await, site.connect().await);
    events.send(EVENTS).await;
    attached.send(format!("{ATTACH}\r\n").as_bytes()).await;
    for client in [&mut events, &mut attached] {
        client.read_until("\r\n\r\n").await;
    }
    site.stop.cancel();
    let ended = async {
        let mut rest = Vec::new();
        let _ = events.stream.read_to_end(&mut rest).await;
        let _ = attached.stream.read_to_end(&mut rest).await;
    };
    assert!(Runtime::timeout(Duration::from_secs(1), ended).await.is_ok());
}

#[tokio::test]
async fn client_that_goes_away_ends_the_request_at_the_engine() {
    let site = Site::new(user("alice", "developer", None));
    let mut client = site.connect().await;
    client.send(EVENTS).await;
    client.read_until("\r\n\r\n").await;
    assert_eq!(site.engine.events.receiver_count(), 1);
    drop(client);
    until("the engine still streams events", || site.engine.events.receiver_count() == 0).await;
}

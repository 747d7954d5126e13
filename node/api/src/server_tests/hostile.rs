//! Random requests, most of them malformed. The server replies or closes the connection, and no
//! handler fails.

use std::sync::LazyLock;

use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use super::*;

/// `scripts/soak hostile` sets the number of requests.
const REQUESTS_VARIABLE: &str = "LONGSHORE_HOSTILE_REQUESTS";
/// Requests to one server. The fake fleet remembers all of its calls.
const REQUESTS_PER_SERVER: u32 = 1_000;

type Parts = LazyLock<Vec<&'static str>>;

fn split(text: &'static str) -> Vec<&'static str> {
    text.split('|').collect()
}

static METHODS: Parts = LazyLock::new(|| {
    split(
        "\
    GET|POST|PUT|DELETE|PATCH|HEAD|OPTIONS|get||CONNECT|PRI",
    )
});
static PATHS: Parts = LazyLock::new(|| {
    split(
        "\
    /v1/status|/v1/nodes|/v1/operations|/v1/operations/op-1|/v1/keys/a/b|/v1/keys/a|/v1/tokens|\
    /v1/access/users|/v1/access/tokens|/v1/access/can|/v1/policy|/v1/audit|/v1/ring/plan|/livez|/|\
    //|/..|/%2e%2e|/%ff|/%|*|http://a/|?|?limit=1|?limit=-1|?after=%00|&a=b|é|\0| ",
    )
});
static HEADERS: Parts = LazyLock::new(|| {
    split(
        "\
    host: localhost|content-type: application/json|content-type: text/plain|content-length: 0|\
    content-length: 99999999999999999999|content-length: -1|transfer-encoding: chunked|\
    transfer-encoding: chunked, identity|authorization: Bearer LSA1-x|authorization: Basic YTpi|\
    authorization:|origin: https://evil.example|expect: 100-continue|upgrade: websocket|\
    connection: close|connection: upgrade|idempotency-key: a|idempotency-key: \u{7f}|\
    x-request-id: \u{ff}| folded|a|:|a:b\rc:d|\0: a",
    )
});
static BODY: Parts = LazyLock::new(|| {
    split(
        "\
    {|}|[|]|,|:|\"action\"|\"pull\"|\"images\"|\"nginx\"|\"strategy\":\"local\"|\"on\":[]|\
    \"name\":\"a\"|\"user\":\"a\"|\"document\":\"format = 1\"|null|1e999|-1|\"\\ud800\"|\"|\0|é|\
    5\r\nhello\r\n|0\r\n\r\n|ffffffffffffffff\r\n",
    )
});

fn pick(random: &mut SmallRng, parts: &[&'static str]) -> &'static str {
    parts[random.random_range(0..parts.len())]
}

fn request(random: &mut SmallRng) -> Vec<u8> {
    let mut some = |parts: &[&'static str], most: usize, end: &str| -> String {
        (0..random.random_range(0..=most)).flat_map(|_| [pick(random, parts), end]).collect()
    };
    let (path, headers, body) = (some(&PATHS, 2, ""), some(&HEADERS, 5, "\r\n"), some(&BODY, 8, ""));
    let length = match random.random_range(0..3) {
        0 => String::new(),
        _ => {
            format!("host: localhost\r\ncontent-type: application/json\r\ncontent-length: {}\r\n", body.len())
        }
    };
    let mut text =
        format!("{} {path} HTTP/1.1\r\n{headers}{length}\r\n{body}", pick(random, &METHODS)).into_bytes();
    if random.random_range(0..4) == 0 {
        let at = random.random_range(0..text.len());
        text[at] = random.random();
    }
    if random.random_range(0..2_000) == 0 {
        let at = random.random_range(0..text.len());
        text.splice(at..at, vec![b'a'; HEAD_MAX_BYTES]);
    }
    text
}

// While all tasks wait, the clock jumps to the next time limit.
#[tokio::test(start_paused = true)]
async fn hostile_requests_do_no_harm() {
    let requests = std::env::var(REQUESTS_VARIABLE).map_or(5_000, |text| text.parse().expect("a number"));
    let mut random = SmallRng::seed_from_u64(1);
    let mut statuses = std::collections::BTreeMap::<String, u32>::new();
    let mut api = Api::full();
    for number in 0..requests {
        if number % REQUESTS_PER_SERVER == 0 {
            api = Api::full();
        }
        let request = request(&mut random);
        let mut stream = api.dialer.dial().unwrap();
        let _ = stream.write_all(&request).await;
        let mut reply = Vec::new();
        let read = Runtime::timeout(Duration::from_secs(600), stream.read_to_end(&mut reply)).await;
        assert!(read.is_ok(), "no end of the reply to {}", String::from_utf8_lossy(&request));
        let reply = String::from_utf8_lossy(&reply);
        let status = reply.split(' ').nth(1).unwrap_or("none").to_owned();
        assert_ne!(status, "500", "{reply}\n{}", String::from_utf8_lossy(&request));
        *statuses.entry(status).or_default() += 1;
    }
    println!("{requests} requests, replies by status: {statuses:?}");
    assert!(statuses.contains_key("200") && statuses.contains_key("400"), "{statuses:?}");
}

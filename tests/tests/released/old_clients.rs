//! Programs that were written for 0.14.1, against today's server and types.

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper_util::rt::TokioIo;
use longshore_api::fake::{FakeFleet, FakeGate};
use longshore_client::api::client::{Client, Target};
use longshore_client::api::listener::{MemoryDialer, memory_listener};
use longshore_client::api::server::{Access, serve};
use longshore_client::api::service::DailyService;
use longshore_client::api::types::*;
use longshore_client::config::ApiLimits;
use longshore_core::Runtime;
use longshore_core::access_token::AccessToken;
use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;

const CLONES: PointSchedule =
    PointSchedule { every_ms: 60_000, keep_ms: 600_000, consistency: PointConsistency::Clone };
const REQUESTS: ScaleGoal = ScaleGoal::Requests(20.0);

/// The routes of 0.14.1 whose replies have a schedule.
const SESSION_ROUTES: [&str; 5] = [
    "GET /v1/sessions",
    "GET /v1/sessions/shop",
    "PATCH /v1/sessions/shop",
    "DELETE /v1/sessions/shop",
    "DELETE /v1/sessions/shop/job",
];
/// Those whose replies have a goal.
const SCALING_ROUTES: [&str; 3] =
    ["GET /v1/scaling", "GET /v1/runs/shop/scaling", "PATCH /v1/runs/shop/scaling"];

struct Server(MemoryDialer);

impl Server {
    fn start(schedule: PointSchedule, goal: ScaleGoal) -> Self {
        let fleet = FakeFleet::new();
        fleet.set_schedule(schedule);
        fleet.set_goal(goal);

        let (listener, dialer) = memory_listener();
        let gate = FakeGate::open(fleet.clone());
        let shutdown = CancellationToken::new();
        drop(Runtime::spawn(serve(
            Box::new(listener),
            gate,
            fleet,
            Access::Full,
            ApiLimits::default(),
            shutdown,
        )));
        Self(dialer)
    }

    /// Sends the headers of a released client, and `headers`. Of a list, it returns the first view.
    async fn view(&self, route: &str, headers: &[(&str, &str)], body: Value) -> Value {
        let (method, path) = route.split_once(' ').unwrap();
        let mut request = hyper::Request::builder().method(method).uri(path);
        for (name, value) in
            [("host", "localhost"), ("content-type", "application/json")].iter().chain(headers)
        {
            request = request.header(*name, *value);
        }
        let request = request.body(Full::new(Bytes::from(body.to_string()))).unwrap();

        let stream = TokioIo::new(self.0.dial().unwrap());
        let (mut sender, connection) = hyper::client::conn::http1::handshake(stream).await.unwrap();
        drop(Runtime::spawn(connection));
        let reply = sender.send_request(request).await.unwrap().collect().await.unwrap().to_bytes();
        let reply: Value = serde_json::from_slice(&reply).unwrap();
        reply.get(0).unwrap_or(&reply).clone()
    }

    async fn assert_replies(&self, headers: &[(&str, &str)], consistency: &str, goal: &str) {
        // Released clients refuse a schedule with further fields.
        let schedule = json!({"every_ms": 60_000, "keep_ms": 600_000, "consistency": consistency});
        for route in SESSION_ROUTES {
            assert_eq!(self.view(route, headers, json!({})).await["schedule"], schedule, "{route}");
        }
        for route in SCALING_ROUTES {
            assert_eq!(
                self.view(route, headers, json!({})).await["policy"]["goal"],
                json!({goal: 20.0}),
                "{route}"
            );
        }
    }
}

#[tokio::test]
async fn old_client_gets_values_that_it_knows() {
    let server = Server::start(CLONES, REQUESTS);
    server.assert_replies(&[], "pause", "load").await;

    let token = AccessToken::new([7; 32], [1; 5], [9; 32].into()).reveal();
    let bearer = format!("Bearer {}", token.as_str());
    let trace = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";
    server.assert_replies(&[("authorization", &bearer), ("traceparent", trace)], "pause", "load").await;
}

#[tokio::test]
async fn old_client_gets_old_values_unchanged() {
    let stops = PointSchedule { consistency: PointConsistency::Stop, ..CLONES };
    Server::start(stops, ScaleGoal::Memory(20.0)).assert_replies(&[], "stop", "memory").await;
}

#[tokio::test]
async fn other_http_clients_get_exact_values() {
    let server = Server::start(CLONES, REQUESTS);
    for header in
        [("user-agent", "curl/8.5.0"), ("accept-encoding", "identity"), ("connection", "keep-alive")]
    {
        server.assert_replies(&[header], "clone", "requests").await;
    }
}

#[tokio::test]
async fn todays_client_gets_exact_values() {
    let client = Client::new(Target::Memory(Server::start(CLONES, REQUESTS).0));
    assert_eq!(client.list_sessions().await.unwrap()[0].schedule, Some(CLONES));
    assert_eq!(client.list_scaling().await.unwrap()[0].policy.unwrap().goal, REQUESTS);
}

#[tokio::test]
async fn client_that_sends_a_newer_value_gets_exact_values() {
    let server = Server::start(CLONES, REQUESTS);
    for edit in [json!({"points": CLONES}), json!({"backup": {"warm": true}})] {
        assert_eq!(server.view("PATCH /v1/sessions/shop", &[], edit).await["schedule"], json!(CLONES));
    }
    let scaling = server.view("PATCH /v1/runs/shop/scaling", &[], json!({"goal": REQUESTS})).await;
    assert_eq!(scaling["policy"]["goal"], json!(REQUESTS));
}

#[test]
fn default_build_adds_no_field_to_the_request_of_0_14_1() {
    let build = BuildRequest::new("digest".to_owned(), Vec::new());
    let expected = json!({"build": build, "content": "v1"});
    assert_eq!(json!(ServiceBuild { build, content: "v1".to_owned(), ..Default::default() }), expected);
    assert_eq!(ServiceBuild::default().build.dockerfile, "Dockerfile");
}

#[tokio::test]
async fn service_without_a_method_replies_as_a_node_without_the_route() {
    struct OldService;
    impl DailyService for OldService {}

    let error = OldService.project_activity("shop".to_owned()).await.unwrap_err();
    assert_eq!(error.code, ErrorCode::NotFound);
    assert!(error.message.contains("project_activity"), "{error}");
}

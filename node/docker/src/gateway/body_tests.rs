//! Tests of decoded and encoded bodies.

use proptest::prelude::*;
use serde_json::json;

use super::super::recorded::Recorded;
use super::super::routes::Payload;
use super::*;

fn container(json: &str) -> Result<Body, Refusal> {
    Body::decode(BodyType::Container, json.as_bytes())
}

fn tree_of(body: &Body) -> Value {
    serde_json::from_slice(&body.encode()).unwrap()
}

#[test]
fn bodies_of_real_clients_survive() {
    let mut count = 0;
    for recorded in Recorded::all() {
        let (Some(sent), Payload::Json(kind)) = (&recorded.body, recorded.request().route.payload) else {
            continue;
        };
        let body = Body::decode(kind, sent.to_string().as_bytes());
        let body = body.unwrap_or_else(|error| panic!("{}: {error}", recorded.name()));
        json::check_survived(sent, &tree_of(&body)).unwrap();
        assert!(Body::decode(kind, &body.encode()).unwrap() == body, "{}", recorded.name());
        count += 1;
    }
    assert!(count > 30, "{count}");
}

/// `api_bodies.jsonl` has every key of the API versions 1.41 to 1.55, from `api/docs/` of moby. If
/// this passes with the keys of a newer version, raise [`ApiVersion::NEWEST`].
#[test]
fn all_keys_of_the_api_survive() {
    for line in include_str!("api_bodies.jsonl").lines() {
        let line: Value = serde_json::from_str(line).unwrap();
        let kind = match line["body"].as_str().unwrap() {
            "Commit" => BodyType::Commit,
            "Connect" => BodyType::Connect,
            "Container" => BodyType::Container,
            "Disconnect" => BodyType::Disconnect,
            "Exec" => BodyType::Exec,
            "ExecStart" => BodyType::ExecStart,
            "Login" => BodyType::Login,
            "Network" => BodyType::Network,
            "Update" => BodyType::Update,
            "Volume" => BodyType::Volume,
            other => panic!("{other}"),
        };
        let body = Body::decode(kind, line["json"].to_string().as_bytes());
        assert_eq!(
            tree_of(&body.unwrap_or_else(|error| panic!("{kind:?}: {error}"))),
            line["json"],
            "{kind:?}"
        );
    }
}

#[test]
fn keys_that_the_engine_reads_differently_are_refused() {
    for (json, message) in [
        (
            r#"{"hostconfig":{"Privileged":true}}"#,
            "Docker's API has no key \"hostconfig\" here; keys are case-sensitive",
        ),
        (
            r#"{"HoſtConfig":{"Privileged":true}}"#,
            "Docker's API has no key \"HoſtConfig\" here; keys are case-sensitive",
        ),
        (
            r#"{"HostConfig":{"binds":["/:/a"]}}"#,
            "Docker's API has no key \"HostConfig.binds\" here; keys are case-sensitive",
        ),
        (r#"{"Binds":["/:/a"]}"#, "Docker's API has no key \"Binds\" here; keys are case-sensitive"),
        (r#"{"Image":"a","Image":"b"}"#, "the body of the request has the key \"Image\" twice"),
        (
            r#"{"HostConfig":{"Binds":[],"\u0042inds":["/:/a"]}}"#,
            "the body of the request has the key \"Binds\" twice",
        ),
        (r#"{"HostConfig":[1,2]}"#, "invalid value of \"HostConfig\""),
        (r#"{"HostConfig":{"Mounts":[{"Type":"Bind"}]}}"#, "invalid value of \"HostConfig.Mounts[0].Type\""),
        (
            r#"{"HostConfig":{"Mounts":[{"Type":{"bind":null}}]}}"#,
            "invalid value of \"HostConfig.Mounts.Type\"",
        ),
        (r#"{"HostConfig":{"Memory":"5"}}"#, "invalid value of \"HostConfig.Memory\": expected i64"),
        (r#"{"MacAddress":5}"#, "invalid value of MacAddress: wrong type"),
        (r#"{"ExposedPorts":{"80/tcp":{"a":1}}}"#, "invalid value of \"ExposedPorts"),
        (r#"{"Labels":{"dev.longshore.actor":"bob"}}"#, "the label \"dev.longshore.actor\" is not allowed"),
        (
            r#"{"HostConfig":{"Mounts":[{"VolumeOptions":{"Labels":{"dev.longshore.a":""}}}]}}"#,
            "the label \"dev.longshore.a\" is not allowed",
        ),
        (
            r#"{"Image":"a"} {"HostConfig":{}}"#,
            "the body of the request is not valid JSON: trailing characters",
        ),
        ("[]", "invalid value of the body"),
        ("null", "invalid value of the body"),
        ("", "the body of the request is not valid JSON: EOF"),
    ] {
        let error = container(json).expect_err(json);
        assert!(error.to_string().starts_with(message), "{json}\n{error}");
        assert_eq!(error.status(), 400);
    }
    let escaped = container(r#"{"HostConfig":{"\u0042inds":["/:/a"]}}"#).unwrap();
    assert_eq!(
        tree_of(&escaped),
        json!({ "HostConfig": { "Binds": ["/:/a"] } }),
        "the engine reads what was checked"
    );
}

#[test]
fn bodies_have_limits() {
    assert_eq!(container(&" ".repeat(BODY_BYTES_MAX + 1)).unwrap_err().status(), 413);
    let deep = format!("{}{}", "[".repeat(100_000), "]".repeat(100_000));
    assert!(matches!(container(&deep), Err(Refusal::Json(_))));
    let many = format!("{{\"Cmd\":[{}\"\"]}}", "\"\",".repeat(300_000));
    assert_eq!(container(&many).unwrap_err(), Refusal::Json("it has too many values".to_owned()));
    let ports: Map<String, Value> =
        (0..4_000).map(|port| (format!("{port}/tcp"), json!([{ "HostIp": "", "HostPort": "1" }]))).collect();
    assert!(container(&json!({ "HostConfig": { "PortBindings": ports } }).to_string()).is_ok());
}

#[test]
fn omitted_bodies_are_empty_objects() {
    assert_eq!(Body::decode(BodyType::Commit, b"").unwrap().encode(), b"{}");
    assert!(Body::decode(BodyType::Network, b"").unwrap_err().to_string().ends_with("missing field `Name`"));
}

#[test]
fn owner_is_a_label() {
    let mut body = container(r#"{"Image":"a","Labels":{"b":"c"}}"#).unwrap();
    body.set_label("dev.longshore.actor", "alice");
    assert_eq!(tree_of(&body)["Labels"], json!({ "b": "c", "dev.longshore.actor": "alice" }));
}

#[test]
fn errors_do_not_show_values() {
    for json in [
        r#"{"password":["canary"]}"#,
        r#"{"password":{"canary":1}}"#,
        r#"{"username":"canary","password":"canary","email":1}"#,
        r#"{"password":"canary, expected canary","username":7}"#,
        r#"{"password":"canary"#,
    ] {
        let error = Body::decode(BodyType::Login, json.as_bytes()).unwrap_err();
        assert!(!error.to_string().contains("canary, "), "{error}");
        assert!(!format!("{error:?}").contains(": canary"), "{error:?}");
    }
    let body = Body::decode(BodyType::Login, br#"{"password":"canary","identitytoken":"canary"}"#).unwrap();
    assert_eq!(format!("{body:?}"), "Body { .. }");
}

proptest! {
    #[test]
    fn no_body_panics(text in "([{}\\[\\]:,\"]|\"(HostConfig|Binds|Labels)\"|null|-?[0-9]{25}|\\PC){0,30}") {
        for kind in [BodyType::Container, BodyType::Volume, BodyType::Login] {
            if let Ok(body) = Body::decode(kind, text.as_bytes()) {
                prop_assert!(Body::decode(kind, &body.encode()).unwrap() == body);
            }
        }
    }
}

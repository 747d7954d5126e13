//! What reaches the engine, and what does not.

use super::super::caller::tests::user;
use super::*;

const CREATE: &str = "/v1.41/containers/create";

fn developer() -> Site {
    Site::new(user("alice", "developer", None))
}

#[tokio::test]
async fn no_body_reaches_the_engine_unchecked() {
    let site = developer();
    let head = format!("POST {CREATE} HTTP/1.1\r\nHost: d\r\n");
    for empty in ["\r\n", "Content-Length: 0\r\n\r\n", "Transfer-Encoding: chunked\r\n\r\n0\r\n\r\n"] {
        let (status, text) = site.ask(&format!("{head}{empty}")).await;
        assert!(status == 400 && text.contains("not valid JSON"), "{status} {text}");
    }
    let privileged = r#"{"Image":"a","HostConfig":{"Privileged":true}}"#;
    let chunked = |body: &str| {
        format!("{head}Transfer-Encoding: chunked\r\n\r\n{:x}\r\n{body}\r\n0\r\n\r\n", body.len())
    };
    assert_eq!(site.ask(&chunked(privileged)).await.0, 403);
    let large = format!("{{\"Image\":\"{}\"}}", "a".repeat((1 << 20) + 1 - 12));
    assert_eq!(large.len(), (1 << 20) + 1);
    assert_eq!(site.post(CREATE, &large).await.0, 413);
    assert_eq!(site.engine_got(), [""; 0]);

    assert_eq!(site.ask(&chunked(r#"{ "Image": "a" }"#)).await.0, 201);
    let got = site.engine_got();
    assert!(got.len() == 1 && got[0].contains(r#""Image":"a""#) && !got[0].contains("chunked"), "{got:?}");
}

#[tokio::test]
async fn engine_gets_no_body_of_unknown_length_with_start() {
    let site = developer();
    let head = "POST /v1.41/containers/alice-web/start HTTP/1.1\r\nHost: d\r\n";
    for body in
        ["\r\n", "Content-Length: 2\r\n\r\n{}", "Transfer-Encoding: chunked\r\n\r\n2\r\n{}\r\n0\r\n\r\n"]
    {
        assert_eq!(site.ask(&format!("{head}{body}")).await.0, 201, "{body}");
        assert_eq!(site.engine_got(), ["engine POST /v1.41/containers/id-of-alice-web/start length=0"]);
    }
}

#[tokio::test]
async fn respelled_paths_are_refused() {
    let site = developer();
    for uri in [
        "/v1.41//containers/json",
        "/v%31.41/containers/json",
        "/v1.41/x/../containers/json",
        "/v1.41/containers%2Fjson",
        "/v1.24/containers/json",
    ] {
        let (status, text) = site.ask(&format!("GET {uri} HTTP/1.1\r\nHost: d\r\n\r\n")).await;
        assert!(status == 400 && text.contains("message"), "{uri}: {status} {text}");
    }
    assert_eq!(site.engine_got(), [""; 0]);
}

#[tokio::test]
async fn unknown_request_needs_the_permission_engine() {
    let session = "POST /session HTTP/1.1\r\nHost: d\r\nX-Any: 1\r\n\r\n";
    let site = developer();
    let (status, text) = site.ask(session).await;
    assert_eq!(status, 403);
    assert!(text.contains("alice does not have (audit event e-0-5)\\nhint: longshore build ."), "{text}");
    assert!(site.journal.take().iter().any(|line| line.starts_with("refused PERMISSION_DENIED")));
    let site = Site::new(user("alice", "admin", None));
    assert_eq!(site.ask(session).await.0, 201);
    assert!(site.engine_got()[0].starts_with("engine POST /v1.55/session"));
}

#[tokio::test]
async fn new_container_belongs_to_its_user() {
    let site = developer();
    assert_eq!(site.post(CREATE, r#"{"Image":"a"}"#).await.0, 201);
    assert!(site.engine_got()[0].contains(r#""Labels":{"dev.longshore.actor":"alice#1"}"#));
    let forged = r#"{"Image":"a","Labels":{"dev.longshore.actor":"bob"}}"#;
    assert_eq!(site.post(CREATE, forged).await.0, 400);
}

#[tokio::test]
async fn users_enter_only_own_containers_that_cannot_reach_the_host() {
    let site = developer();
    let exec = async |container: &str| {
        let uri = format!("/v1.41/containers/{container}/exec");
        site.post(&uri, r#"{"Cmd":["ls"]}"#).await
    };
    assert_eq!(exec("alice-web").await.0, 201);
    for (container, why) in [
        ("bob-web", "belongs to bob"),
        ("root-web", "belongs to nobody"),
        ("alice-forged", "belongs to nobody"),
        ("alice-privileged", "can reach the host"),
    ] {
        let (status, text) = exec(container).await;
        assert!(status == 403 && text.contains(why), "{container}: {status} {text}");
        for action in ["start", "attach?stdin=1&stream=1"] {
            let uri = format!("/v1.41/containers/{container}/{action}");
            assert_eq!(site.post(&uri, "").await.0, 403, "{uri}");
        }
    }
    assert_eq!(site.post("/v1.41/exec/bob/start", "{}").await.0, 403);
    let (status, text) = exec("no-web").await;
    assert_eq!((status, text.as_str()), (404, r#"{"message":"No such container: no-web"}"#));
    assert_eq!(site.engine_got().len(), 1);
}

#[tokio::test]
async fn files_and_images_of_containers_are_for_their_owner() {
    let site = developer();
    for (container, expected) in [("alice-web", 201), ("bob-web", 403), ("root-web", 403)] {
        for request in [
            format!("GET /v1.41/containers/{container}/archive?path=/etc"),
            format!("PUT /v1.41/containers/{container}/archive?path=/etc"),
            format!("GET /v1.41/containers/{container}/export"),
            format!("POST /v1.41/commit?container={container}&repo=a"),
        ] {
            let head = "HTTP/1.1\r\nHost: d\r\nContent-Length: 0\r\n\r\n";
            assert_eq!(site.ask(&format!("{request} {head}")).await.0, expected, "{request}");
        }
    }
}

#[tokio::test]
async fn clients_cannot_set_or_see_the_label_of_owners() {
    let site = developer();
    let forged = r#""Labels":{"dev.longshore.actor":"bob"}"#;
    for (uri, body) in [
        ("/v1.41/networks/create", format!(r#"{{"Name":"n",{forged}}}"#)),
        ("/v1.41/volumes/create", format!(r#"{{"Name":"n",{forged}}}"#)),
        ("/v1.41/commit?container=alice-web", format!("{{{forged}}}")),
    ] {
        let (status, text) = site.post(uri, &body).await;
        assert!(status == 400 && text.contains("the fleet's own"), "{uri}: {status} {text}");
    }
    assert_eq!(site.engine_got(), [""; 0]);
    for uri in ["/v1.41/networks/app", "/v1.41/volumes/data", "/v1.41/volumes", "/v1.41/containers/web/json"]
    {
        let mut client = site.connect().await;
        client.send(format!("GET {uri} HTTP/1.1\r\nHost: d\r\nConnection: close\r\n\r\n").as_bytes()).await;
        let mut reply = String::new();
        client.stream.read_to_string(&mut reply).await.unwrap();
        let is_shown = reply.contains("dev.longshore.actor");
        assert!(reply.starts_with("HTTP/1.1 200") && reply.contains("Labels\":{"), "{uri}: {reply}");
        assert_eq!(is_shown, uri.contains("containers"), "{uri}: {reply}");
    }
}

#[tokio::test]
async fn secrets_of_requests_are_in_no_event() {
    let site = developer();
    let body = r#"{"Image":"a","Env":["A=canary"],"Cmd":["sh","canary"],"Labels":{"a":"canary"},
        "HostConfig":{"Privileged":PRIVILEGED}}"#;
    for (privileged, status) in [("false", 201), ("true", 403)] {
        let body = body.replace("PRIVILEGED", privileged);
        let head = format!("POST {CREATE} HTTP/1.1\r\nHost: d\r\nX-Registry-Auth: canary");
        let head = format!("{head}\r\nAuthorization: canary\r\nContent-Length: {}\r\n\r\n", body.len());
        let (got, text) = site.ask(&format!("{head}{body}")).await;
        assert!(got == status && !text.contains("canary"), "{got} {text}");
    }
    let login = r#"{"username":"a","password":"canary","serveraddress":"b"}"#;
    assert_eq!(site.post("/v1.41/auth", login).await.0, 201);
    let journal = site.journal.take();
    let events: Vec<&String> = journal.iter().filter(|line| !line.starts_with("engine ")).collect();
    assert!(events.len() == 2 && !events.iter().any(|event| event.contains("canary")), "{events:?}");
}

#[tokio::test]
async fn containers_that_a_new_one_refers_to_are_checked() {
    let site = developer();
    for (option, why) in [
        (r#""VolumesFrom":["bob-web"]"#, "belongs to bob"),
        (r#""NetworkMode":"container:alice-privileged""#, "can reach the host"),
        (r#""Binds":["/:/host"]"#, "does not allow containers to mount"),
    ] {
        let (status, text) =
            site.post(CREATE, &format!(r#"{{"Image":"a","HostConfig":{{{option}}}}}"#)).await;
        assert!(status == 403 && text.contains(why), "{option}: {status} {text}");
    }
    let network = |subnet: &str| format!(r#"{{"Name":"n","IPAM":{{"Config":[{{"Subnet":"{subnet}"}}]}}}}"#);
    let (status, text) = site.post("/v1.41/networks/create", &network("192.168.0.0/16")).await;
    assert!(status == 403 && text.contains("the host uses addresses in"), "{status} {text}");
    assert_eq!(site.engine_got(), [""; 0]);
    assert_eq!(site.post("/v1.41/networks/create", &network("192.168.8.0/24")).await.0, 201);
}

#[tokio::test]
async fn links_below_an_allowed_path_are_refused() {
    let policy = "format = 1\n[images]\ndefault = \"allow\"\n[confine]\nmounts = [\"/srv/**\"]\n";
    let site = Site::new(user("alice", "developer", Some(policy)));
    let create = async |path: &str| {
        site.post(CREATE, &format!(r#"{{"Image":"web","HostConfig":{{"Binds":["{path}:/x"]}}}}"#)).await
    };
    let (status, text) = create("/srv/link/a").await;
    assert!(status == 403 && text.contains("/srv/link is a link"), "{status} {text}");
    assert_eq!(create("/srv/data").await.0, 201);
}

#[tokio::test]
async fn change_is_recorded_before_the_engine_gets_it() {
    let site = developer();
    let change = async |action: &str| site.post(&format!("/v1.41/containers/alice-web/{action}"), "").await.0;
    assert_eq!(change("start").await, 201);
    let journal: Vec<String> = site.journal.take().iter().take(2).map(|line| line[..12].to_owned()).collect();
    assert_eq!(journal, ["event OPERAT", "engine POST "]);
    site.log.is_full.store(true, Ordering::Relaxed);
    assert_eq!(change("start").await, 503);
    assert_eq!(site.engine_got(), [""; 0]);
    assert_eq!(change("stop").await, 201, "stopping works while the log is full");
}

#[tokio::test]
async fn reached_limit_is_named_and_reads_go_on() {
    let site = developer();
    *site.log.room.lock() = Some(2);
    let pull = async || site.post("/v1.41/images/create?fromImage=nginx&tag=1", "").await;
    assert_eq!((pull().await.0, site.post(CREATE, r#"{"Image":"a"}"#).await.0), (201, 201));
    let counted = site.journal.take();
    for image in ["docker.io/library/nginx:1", "docker.io/library/a:latest"] {
        assert!(counted.contains(&format!("event OPERATION_VALIDATED {image}")), "{counted:?}");
    }
    let (status, text) = pull().await;
    let expected = "the session has reached its limit of operations, 60/min; try again in 8 s (audit event \
                    e-3-8)\\nhint: longshore policy show";
    assert_eq!((status, text), (429, format!(r#"{{"message":"{expected}"}}"#)));
    assert_eq!(site.engine_got(), [""; 0]);
    assert_eq!(site.ask("GET /v1.41/info HTTP/1.1\r\nHost: d\r\n\r\n").await.0, 201);
}

#[tokio::test]
async fn request_is_checked_again_if_the_policy_changes() {
    let site = developer();
    site.log.changes.store(3, Ordering::Relaxed);
    assert_eq!(site.post(CREATE, r#"{"Image":"a"}"#).await.0, 201);
    assert!(site.engine_got()[0].contains(r#""Image":"a""#), "the body was read only once");
    site.log.changes.store(4, Ordering::Relaxed);
    let (status, text) = site.post(CREATE, r#"{"Image":"a"}"#).await;
    assert!(status == 503 && text.contains("the policy keeps changing"), "{status} {text}");
    assert_eq!(site.engine_got(), [""; 0]);
}

#[tokio::test]
async fn policy_decides_about_images() {
    let policy = "format = 1\n[images]\ndefault = \"deny\"\n[[images.rule]]\nname = \"ours\"\n\
                  match = [\"docker.io/acme/**\"]\nactions = [\"pull\"]\n";
    let site = Site::new(user("alice", "developer", Some(policy)));
    let pull = async |query: &str| site.post(&format!("/v1.41/images/create?{query}"), "").await;
    assert_eq!(pull("fromImage=acme%2Fweb&tag=1").await.0, 201);
    let (status, text) = pull("fromImage=nginx&tag=1").await;
    assert!(status == 403 && text.contains("cannot pull docker.io/library/nginx:1"), "{status} {text}");
    assert!(text.contains("longshore policy test docker.io/library/nginx:1"), "{text}");
    assert_eq!(pull("fromImage=acme%2Fweb").await.0, 403, "all tags at once");
    assert_eq!(site.post(CREATE, r#"{"Image":"acme/web:1"}"#).await.0, 403);
    assert_eq!(site.engine_got().len(), 1);
}

#[tokio::test]
async fn clients_negotiate_down_to_a_version_that_the_gateway_knows() {
    let site = developer();
    let mut client = site.connect().await;
    client.send(b"HEAD /_ping HTTP/1.1\r\nHost: d\r\n\r\n").await;
    let head = client.read_until("\r\n\r\n").await.to_ascii_lowercase();
    assert!(head.contains("\r\napi-version: 1.55\r\n"), "{head}");
    client.send(b"GET /version HTTP/1.1\r\nHost: d\r\n\r\n").await;
    assert_eq!(client.reply().await, (200, r#"{"ApiVersion":"1.55"}"#.to_owned()));
    assert_eq!(site.ask("GET /v1.56/version HTTP/1.1\r\nHost: d\r\n\r\n").await.0, 400);
}

#[tokio::test]
async fn connection_above_the_limit_gets_an_error() {
    let limits = ApiLimits { connections_max: 1, ..ApiLimits::default() };
    let site = Site::with(user("alice", "viewer", None), limits, false);
    let mut first = site.connect().await;
    first.send(b"GET /v1.41/info HTTP/1.1\r\nHost: d\r\n\r\n").await;
    assert_eq!(first.reply().await.0, 201);
    let (status, text) = site.ask("GET /v1.41/info HTTP/1.1\r\nHost: d\r\n\r\n").await;
    assert!(status == 503 && text.contains("1 connections are open"), "{status} {text}");
}

#[tokio::test]
async fn volume_without_labels_belongs_to_the_project_that_claims_it() {
    let site = developer();
    for (volume, status) in [("root-pinned", 403), ("root-spare", 201)] {
        let body = format!(r#"{{"Image":"a","HostConfig":{{"Binds":["{volume}:/v"]}}}}"#);
        assert_eq!(site.post(CREATE, &body).await.0, status, "{volume}");
    }
}

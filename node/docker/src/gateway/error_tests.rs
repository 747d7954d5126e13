//! Tests of what `docker` prints after a refusal.

use super::*;

fn printed(refusal: &Refusal) -> String {
    let body: serde_json::Value = serde_json::from_slice(&refusal.to_json(None)).unwrap();
    body["message"].as_str().unwrap().to_owned()
}

#[test]
fn refusals_say_what_to_do() {
    let unchecked = |request: &str| Refusal::Unchecked { request: request.into(), user: "alice".into() };
    let (user, permission) = ("alice".to_owned(), Permission::Exec);
    for (refusal, status, message) in [
        (
            Refusal::from(Denial::Permission { user, permission }),
            403,
            "alice does not have the permission exec\nhint: longshore access can alice exec",
        ),
        (
            unchecked("POST /session"),
            403,
            "Longshore cannot check POST /session, so it needs the permission engine, which alice does not \
             have\nhint: longshore build .",
        ),
        (
            unchecked("POST /swarm/init"),
            403,
            "Longshore cannot check POST /swarm/init, so it needs the permission engine, which alice does \
             not have\nhint: longshore access can alice engine",
        ),
        (
            Refusal::confined(
                "--privileged gives the container full control of the host",
                "omit --privileged",
            ),
            403,
            "--privileged gives the container full control of the host; this needs the permission host\n\
             hint: omit --privileged",
        ),
        (Refusal::BodyTooLarge, 413, "the body of the request has more than 1048576 bytes"),
    ] {
        assert_eq!((refusal.status(), printed(&refusal).as_str()), (status, message));
    }
}

#[test]
fn texts_of_clients_are_short_and_printable() {
    assert_eq!(quoted("a\u{1b}[31m\n"), "\"a\\u{1b}[31m\\n\"");
    assert_eq!(quoted(&"ü".repeat(1000)).chars().count(), 105);
}

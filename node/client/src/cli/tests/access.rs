//! `longshore access` against a fake fleet.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use super::*;

#[test]
fn users_are_added_listed_changed_and_removed() {
    let site = TestServer::new();
    let user = |args: &[&str]| site.run(&[&["access", "user"][..], args].concat());
    assert_eq!(user(&["add", "alice", "--uid", "1001", "--role", "developer"]).ok(), "alice: developer\n");
    let limits = ["--session", "ci-*", "--node-label", "env=test"];
    let add = [&["add", "ci", "--uid", "1002", "--uid", "1003", "--role", "deployer"][..], &limits].concat();
    assert_eq!(user(&add).ok(), "ci: deployer (sessions ci-*, nodes env=test)\n");
    let expected = "\
USER    UIDS        ROLES
alice   1001        developer
ci      1002 1003   deployer (sessions ci-*, nodes env=test)
";
    assert_eq!(user(&["ls"]).ok(), expected);
    assert_eq!(user(&["list", "-q"]).ok(), "alice\nci\n");
    let json = user(&["ls", "--format", "json"]);
    let value: serde_json::Value = serde_json::from_str(json.ok()).unwrap();
    assert_eq!(value[1]["grants"][0]["sessions"][0], "ci-*");

    assert_eq!(user(&["grant", "alice", "--role", "viewer"]).ok(), "alice: developer, viewer\n");
    assert_eq!(user(&["revoke-grant", "alice", "--role", "developer"]).ok(), "alice: viewer\n");
    assert_eq!(user(&["revoke-grant", "alice", "--role", "viewer"]).ok(), "alice: no roles\n");
    assert!(user(&["rm", "alice"]).ok().starts_with("alice was removed"));
    user(&["rm", "alice"]).fails(Exit::Failed, "there is no user alice", "longshore access user ls");
    let granted = user(&["grant", "alice", "--role", "viewer"]);
    granted.fails(Exit::Failed, "there is no user alice", "longshore access role ls");
}

#[test]
fn roles_are_defined_listed_and_removed() {
    let site = TestServer::new();
    let role = |args: &[&str]| site.run(&[&["access", "role"][..], args].concat());
    let set = ["set", "watcher", "--permission", "read", "--permission", "logs", "--own-containers"];
    assert_eq!(role(&set).ok(), "watcher: read logs, for own containers only\n");
    let expected = "\
ROLE      KIND       CONTAINERS   PERMISSIONS
viewer    built in   all          read
watcher   custom     own          read logs
";
    assert_eq!(role(&["ls"]).ok(), expected);
    assert_eq!(site.run(&["access", "user", "roles"]).ok(), expected);
    assert_eq!(role(&["rm", "watcher"]).ok(), "watcher was removed\n");
    role(&["rm", "watcher"]).fails(Exit::Failed, "there is no role watcher", "longshore access role ls");
}

#[test]
fn access_token_is_alone_on_standard_output() {
    let site = TestServer::new();
    let token = |args: &[&str]| site.run(&[&["access", "token"][..], args].concat());
    let created = token(&["create", "ci", "--role", "viewer", "--project", "ci-*"]);
    assert_eq!(created.ok(), "LSA1-secret\n");
    assert!(created.stderr.contains("the token a1 of ci expires in 90d"), "{created:?}");
    assert!(created.stderr.contains("set LONGSHORE_TOKEN"), "{created:?}");
    assert!(!created.stderr.contains("LSA1-secret"), "{created:?}");
    assert_eq!(site.fleet.calls(), ["create_access_token ci Some(7776000000)"]);
    let json = token(&["create", "alice", "--ttl", "1h", "--format", "json"]);
    let value: serde_json::Value = serde_json::from_str(json.ok()).unwrap();
    assert_eq!((&value["token"], json.stderr.as_str()), (&"LSA1-secret".into(), ""));

    let listed = token(&["ls"]);
    let rows: Vec<String> =
        listed.ok().lines().map(|line| line.split_whitespace().collect::<Vec<_>>().join(" ")).collect();
    assert_eq!(rows[0], "ID USER ROLES CREATED EXPIRES IN");
    assert!(rows[1].starts_with("a1 ci viewer (sessions ci-*) ") && rows[1].ends_with(" 90d"), "{rows:?}");
    assert!(rows[2].starts_with("a2 alice those of the user ") && rows[2].ends_with(" 1h"), "{rows:?}");
    assert_eq!(token(&["revoke", "a1"]).ok(), "a1 of ci was revoked\n");
    assert_eq!(token(&["ls", "-q"]).ok(), "a2\n");
    token(&["revoke", "a1"]).fails(Exit::Failed, "no access token a1", "longshore access token ls");
}

#[test]
fn answer_about_rights_is_the_exit_code() {
    let site = TestServer::new();
    let can = |args: &[&str]| site.run(&[&["access", "can"][..], args].concat());
    assert_eq!(can(&["alice", "exec"]).ok(), "yes\n");
    assert_eq!(can(&["ci", "exec", "web.2"]).ok(), "yes\n");
    let refused = can(&["alice", "exec", "web.2", "--session", "s"]);
    assert_eq!((refused.exit, refused.exit.code()), (Exit::Denied, 3));
    assert_eq!((refused.stdout.as_str(), refused.stderr.as_str()), ("no: the container belongs to ci\n", ""));
    let expected = "check_access alice exec Some(\"s\") Some(\"beta\") Some(\"ci\")";
    assert_eq!(site.fleet.calls().last().map(String::as_str), Some(expected));
    let json = can(&["alice", "exec", "web.2", "--format", "json"]);
    let value: serde_json::Value = serde_json::from_str(&json.stdout).unwrap();
    assert_eq!((json.exit, &value["allowed"]), (Exit::Denied, &false.into()));
    let unknown = can(&["alice", "exec", "db"]);
    unknown.fails(Exit::Failed, "there is no container \"db\"", "longshore ps --all");
    assert!(unknown.stderr.contains("gamma did not answer"), "{unknown:?}");
}

#[test]
fn caller_is_shown() {
    let site = TestServer::new();
    let expected = "\
name:         root on n1
permissions:  read access
";
    assert_eq!(site.run(&["access", "whoami"]).ok(), expected);
}

#[test]
fn certificate_files_are_written_and_never_replaced() {
    let site = TestServer::new();
    let out = site.folder.path().join("certs/alice");
    let create =
        |out: &Path| site.run(&["access", "cert", "create", "alice", "--out", out.to_str().unwrap()]);
    let created = create(&out);
    let serial = "5a".repeat(16);
    assert!(created.ok().contains(&serial) && created.stdout.contains("2023-11-14T22:13:20Z"), "{created:?}");
    for (name, text, mode) in [
        ("ca.pem", "the authority\n", None),
        ("cert.pem", "the certificate\n", None),
        ("key.pem", "the key\n", Some(0o600)),
    ] {
        let path = out.join(name);
        assert_eq!(std::fs::read_to_string(&path).unwrap(), text);
        let found = std::fs::metadata(&path).unwrap().permissions().mode() & 0o777;
        assert_eq!(found, mode.unwrap_or(found), "{name}");
    }
    // The fleet gets the signing request, and not the key.
    assert_eq!(site.fleet.calls(), ["create_certificate alice the request"]);

    create(&out).fails(Exit::Failed, "ca.pem exists already", "--out");
    let other = site.folder.path().join("other");
    std::fs::create_dir(&other).unwrap();
    std::fs::write(other.join("key.pem"), "mine").unwrap();
    create(&other).fails(Exit::Failed, "key.pem exists already", "--out");
    assert_eq!(std::fs::read_dir(&other).unwrap().count(), 1);
    assert_eq!(site.fleet.calls().len(), 1, "nothing was signed in vain");
    create(&other.join("key.pem/below")).fails(Exit::Failed, "cannot create", "");
    let revoked = site.run(&["access", "cert", "revoke", &serial]);
    assert_eq!(
        revoked.ok(),
        format!("No node accepts a certificate with the serial number {serial} any more\n")
    );
}

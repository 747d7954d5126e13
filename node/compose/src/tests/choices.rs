//! What the command line and Compose's variables choose, and how images and variables are read.

use std::path::PathBuf;

use super::{Folder, map, web};
use crate::{Copies, Failover, NamedContext};

const SHOP: &str = "\
services:
  db: {image: a}
  vpn: {image: a}
  web: {image: a, depends_on: [db], pid: 'service:vpn'}
  admin: {image: a, profiles: [tools], links: ['db:base']}
  backup: {image: a, profiles: [tools], env_file: missing.env}
";

fn names<'a>(names: impl IntoIterator<Item = &'a String>) -> String {
    names.into_iter().map(String::as_str).collect::<Vec<_>>().join(" ")
}

#[test]
fn named_services_bring_their_dependencies_and_nothing_else() {
    let mut folder = Folder::new(&[("compose.yaml", SHOP)]);
    for (chosen, skips, expected, others) in [
        ("", false, "db vpn web", "admin backup"),
        ("web", false, "db vpn web", "admin backup"),
        ("web", true, "vpn web", "admin backup db"),
        ("admin", false, "admin db", "backup vpn web"),
    ] {
        folder.input.services = chosen.split_whitespace().map(String::from).collect();
        folder.input.skips_dependencies = skips;
        let project = folder.load().unwrap();
        assert_eq!([names(project.services.keys()), names(&project.others)], [expected, others]);
    }
    for (chosen, error) in [("backup", "cannot read \"missing.env\""), ("wbe", "no service \"wbe\"")] {
        folder.input.services = vec![chosen.to_owned()];
        folder.fails_with(error);
    }
}

#[test]
fn named_service_is_the_same_as_in_the_whole_project() {
    let text = "services:\n  db: {image: a}\n  web: {image: a, links: ['db:base']}\n";
    let mut folder = Folder::new(&[("compose.yaml", text)]);
    let whole = folder.load().unwrap().services.remove("db").unwrap();
    folder.input.services = vec!["db".to_owned()];
    assert_eq!(folder.load().unwrap().services["db"], whole);
}

#[test]
fn scale_replaces_the_number_and_is_checked_like_it() {
    let mut folder = Folder::with_web("scale: 2", "  db: {image: a, container_name: db}");
    folder.input.replicas = [("web".to_owned(), 5)].into();
    assert_eq!(folder.web().copies, Copies::Replicas(5));
    for (name, error) in [("db", "fits only one container"), ("x", "correct `--scale`")] {
        folder.input.replicas = [(name.to_owned(), 5)].into();
        folder.fails_with(error);
    }
}

#[test]
fn standard_input_is_a_file_of_the_project_folder() {
    let mut folder = Folder::new(&[
        (".env", "TAG=1"),
        ("sub/.env", "TAG=2"),
        ("sub/more.yaml", "services:\n  web: {user: u}"),
    ]);
    folder.input.stdin = b"services:\n  web: {image: 'a:${TAG}'}\n".to_vec();
    for (files, given, name, image) in [
        (&["-"][..], None, "shop", "a:1"),
        (&["-"], Some("sub"), "sub", "a:2"),
        (&["-", "sub/more.yaml"], None, "sub", "a:2"),
        (&["-", "sub/more.yaml"], Some("."), "shop", "a:1"),
    ] {
        folder.input.files = files.iter().map(PathBuf::from).collect();
        folder.input.project_folder = given.map(PathBuf::from);
        assert_eq!((&*folder.load().unwrap().name, folder.web().image.as_deref()), (name, Some(image)));
    }
    folder.input.stdin = b"services:\n  web: {imag: a}\n".to_vec();
    folder.fails_with("standard input:2: unknown key");
    assert!(crate::read_bounded(std::io::repeat(b' ')).unwrap_err().to_string().contains("larger than"));
}

#[test]
fn switches_of_compose_are_read() {
    let mut folder = Folder::with_web("user: '${NAME:-nobody}'", "");
    folder.write(
        ".env",
        "NAME=ann\nCOMPOSE_REMOVE_ORPHANS=true\nCOMPOSE_COMPATIBILITY=1\nDOCKER_DEFAULT_PLATFORM=linux/arm64",
    );
    for (disabled, reads) in [("false", true), ("1", false)] {
        folder.input.variables = map(&[("COMPOSE_DISABLE_ENV_FILE", disabled)]);
        let (project, web) = (folder.load().unwrap(), folder.web());
        let effects = [web.user.unwrap() == "ann", web.options.contains_key("platform")];
        assert_eq!((effects, project.removes_orphans, project.has_old_names), ([reads; 2], reads, reads));
    }
}

#[test]
fn pull_policies_and_ids_are_read() {
    for (keys, option, period_ms) in [
        ("pull_policy: daily", "always", Some(86_400_000)),
        ("pull_policy: every_1h30m", "always", Some(5_400_000)),
        ("pull_policy: refresh, pull_refresh_after: 2s", "always", Some(2_000)),
        ("pull_policy: refresh", "missing", None),
        ("pull_policy: never", "never", None),
    ] {
        assert_eq!((&*web(keys).options["pull"][0], web(keys).pull_after_ms), (option, period_ms));
    }
    assert!(web("pull_policy: build").always_builds);
    Folder::with_web("pull_policy: every_now", "").fails_with("is not a policy");
    let folder = Folder::new(&[("compose.yaml", "services:\n  web: {image: 0123456789ab}")]);
    assert_eq!(folder.web().image.unwrap(), "sha256:0123456789ab");
}

#[test]
fn further_contexts_are_folders_images_or_services_of_any_profile() {
    let build = |contexts: &str| format!("build: {{additional_contexts: {contexts}}}");
    let rest = "  base: {build: ., profiles: [never], env_file: missing.env}\n  db: {image: a}";
    let folder = Folder::with_web(&build("[a=./a, b=service:base, c=docker-image://c:1]"), rest);
    assert_eq!(
        Vec::from_iter(folder.web().build.unwrap().contexts.into_values()),
        [
            NamedContext::Folder(folder.input.folder.join("a")),
            NamedContext::Service("base".into()),
            NamedContext::Image("c:1".into())
        ]
    );
    assert_eq!(names(folder.load().unwrap().builders.keys()), "base");
    for (contexts, error) in [
        ("[a=service:db]", "a service without `build`"),
        ("[a=service:x]", "unknown service"),
        ("[a=oci-layout://x]", "write a local folder"),
    ] {
        Folder::with_web(&build(contexts), rest).fails_with(error);
    }
}

#[test]
fn name_without_a_value_is_unset() {
    assert_eq!(web("environment: [TOKEN, EMPTY, OTHER, A=]").unset, ["OTHER"]);
}

/// The values are what Compose 5.5.1 does.
#[test]
fn values_that_compose_respells_get_a_note() {
    let has_note = |value: &str| {
        let notes = Folder::with_web(&format!("environment: {{A: {value}}}"), "").load().unwrap().notes;
        notes.iter().any(|note| note.contains("A is passed as written"))
    };
    for value in "010 08 1.10 1.0 1e3 0x1F 0o17 1_000 +1 .5 True 2024-01-01 1234567.5 0.00001".split(' ') {
        assert!(has_note(value), "{value}");
    }
    for value in "0 -5 5432 1.5 -0.25 true yes 22:22 1.2.3 inf 512m '010'".split(' ') {
        assert!(!has_note(value), "{value}");
    }
}

#[test]
fn variables_in_latin_1_are_read_as_by_compose() {
    let folder = Folder::with_web("env_file: a.env", "");
    folder.write("a.env", b"# caf\xe9\nA=1\n");
    assert_eq!((folder.web().environment, folder.load().unwrap().notes), (map(&[("A", "1")]), Vec::new()));
    folder.write("a.env", b"A=\"a\xe4\xa4b\"\n");
    assert_eq!(folder.web().environment["A"], "a\u{fffd}\u{fffd}b");
    assert!(folder.load().unwrap().notes[0].starts_with("a.env:1: the value of A is not UTF-8"));
}

#[test]
fn secret_that_the_user_cannot_read_gets_a_note() {
    for (user, grant, count) in
        [("1005", "mode: 0400", 1), ("1005", "mode: 0400, uid: '1005'", 0), ("root", "mode: 0400", 0)]
    {
        let keys = format!("user: {user}, secrets: [{{source: a, {grant}}}]");
        let notes = Folder::with_web(&keys, "secrets: {a: {environment: TOKEN}}").load().unwrap().notes;
        assert_eq!(notes.iter().filter(|note| note.contains("only root can read")).count(), count);
    }
}

#[test]
fn project_says_how_long_it_waits_for_its_host() {
    let folder = |value: &str| {
        Folder::new(&[("compose.yaml", &format!("x-longshore: {{failover: {value}}}\n{SHOP}"))])
    };
    let after = Failover::After(std::time::Duration::from_secs(90));
    for (value, expected) in [("auto", Failover::Auto), ("1m30s", after), ("' Manual'", Failover::Manual)] {
        assert_eq!(folder(value).load().unwrap().failover, expected);
    }
    for value in ["never", "90", "false"] {
        folder(value).fails_with("is not auto, manual or a duration such as 2m");
    }
}

//! Tests of events: their sentences, their limits, and what they never contain.

use longshore_core::NodeId;
use proptest::prelude::*;

use super::super::samples_tests::{image, pull, user};
use super::super::segment::encode_event;
use super::super::{AccessEdit, LossReason, SecretPlace};
use super::*;
use crate::build::ExtraBuildOptions;
use crate::container::{ContainerSpec, EnvVar, ExtraRunOptions};
use crate::operations::{
    BuildArg, BuildContext, BuildSecret, BuildSpec, ContainerTarget, OperationKind, RunSpec, Upkeep,
};

fn event(count: u32, details: EventDetails) -> Event {
    Event { seq: 1, time: LogTime(2), unix_ms: 3, count, details }
}

fn about(kind: EventKind, subject: Subject) -> EventDetails {
    EventDetails { subject, ..EventDetails::new(kind, user("alice")) }
}

#[test]
fn events_are_plain_sentences() {
    let redis = |kind| pull(kind, "alice", &["bitnami/redis:7"]);
    let many = ["a", "b", "c", "d", "e"];
    let tag = OperationKind::Tag { source: image("app"), targets: vec![image("x.io/app:1"), image("app:2")] };
    let stop = OperationKind::Stop {
        containers: vec![ContainerTarget { id: "0123".into(), name: "web".into() }],
        grace_s: None,
    };
    let run = RunSpec {
        container: ContainerSpec::of(image("nginx:1.27")),
        name: None,
        copies: 1,
        upkeep: Upkeep::None,
    };
    let run = Subject::operation(&OperationKind::Run(Box::new(run)));
    let loss = |reason| EventDetails::new(EventKind::Gap, Actor::Fleet).about(Subject::Loss { reason });
    let login = EventDetails {
        ip: Some([192, 0, 2, 7].into()),
        ..EventDetails::new(EventKind::AuthFailed, Actor::Fleet).about(Subject::Node { node: NodeId(3) })
    };
    for (count, details, sentence) in [
        (1, redis(EventKind::OperationSuccess).about(run), "alice ran nginx:1.27 in session ci-17"),
        (1, redis(EventKind::OperationValidated), "alice asked to pull bitnami/redis:7 in session ci-17"),
        (1, redis(EventKind::OperationFailed), "alice failed to pull bitnami/redis:7 in session ci-17"),
        (
            1,
            redis(EventKind::LongRunningOperation),
            "alice began to pull bitnami/redis:7 in session ci-17 more than 30 min ago",
        ),
        (
            59,
            redis(EventKind::UnauthorizedRegistry),
            "alice was not allowed to pull bitnami/redis:7 in session ci-17: no policy rule allows the image (59 times)",
        ),
        (
            1,
            redis(EventKind::BlockedImage).tolerated(),
            "alice was allowed to pull bitnami/redis:7 in session ci-17, although the policy denies the image",
        ),
        (
            1,
            pull(EventKind::OperationSuccess, "bob", &many),
            "bob pulled a:latest, b:latest, c:latest and 2 more in session ci-17",
        ),
        (
            1,
            about(EventKind::OperationSuccess, Subject::operation(&tag)),
            "alice tagged app:latest as x.io/app:1, app:2",
        ),
        (1, about(EventKind::OperationSuccess, Subject::operation(&stop)), "alice stopped web"),
        (
            1,
            about(EventKind::SensitiveDataDetected, Subject::secret(SecretPlace::Environment, "TOKEN=abc")),
            "alice was not allowed to make a change: the environment variable TOKEN contains a credential",
        ),
        (
            1,
            about(EventKind::Exec, Subject::command("web-1", &["mysql -psecret".into()])),
            "alice ran mysql in container web-1",
        ),
        (
            1,
            about(EventKind::FilesRead, Subject::files("web-1", "/etc/passwd")),
            "alice read /etc/passwd in container web-1",
        ),
        (1, about(EventKind::PolicyChanged, Subject::Policy { revision: 8 }), "alice set policy revision 8"),
        (
            1,
            about(EventKind::AccessChanged, Subject::access(AccessEdit::GrantRole, "viewer", "bob")),
            "alice granted the role viewer to bob",
        ),
        (12, login, "n3 refused a login from 192.0.2.7 (12 times)"),
        (812, loss(LossReason::NotSaved), "812 events are missing: the replicas could not save older ones"),
        (0, loss(LossReason::Restarted), "events may be missing: the group was restarted from one replica"),
        (9, loss(LossReason::CopiesLost), "9 events are missing: no node has a copy of them any longer"),
        (
            1,
            EventDetails::new(EventKind::InvalidSession, user("alice")),
            "alice was not allowed to make a change: the name of the session is invalid",
        ),
    ] {
        assert_eq!(event(count, details).to_string(), sentence);
    }
}

#[test]
fn every_kind_has_a_sentence() {
    for kind in EventKind::ALL {
        let details = pull(kind, "alice", &["nginx"]);
        for details in [details.clone().tolerated(), details] {
            let sentence = event(1, details).to_string();
            assert!(
                sentence.len() > 15 && !sentence.contains("  ") && !sentence.contains('\n'),
                "{sentence}"
            );
        }
    }
}

#[test]
fn ids_round_trip_as_text() {
    let id = EventId { group: GroupId(17), seq: 8812 };
    assert_eq!((id.to_string().as_str(), "e-17-8812".parse()), ("e-17-8812", Ok(id)));
    for bad in ["", "e-", "e-17", "e-17-", "e-17-1-1", "17-8812", "op-17-8812"] {
        assert!(bad.parse::<EventId>().unwrap_err().contains("e-17-8812"), "{bad}");
    }
}

/// A run and a build with this text wherever a client can put a secret.
fn requests_with(secret: &str) -> Vec<OperationKind> {
    let mut container = ContainerSpec::of(image("app"));
    container.command = vec![secret.into()];
    container.entrypoint = Some(vec![secret.into()]);
    container.env = vec![EnvVar { name: "TOKEN".into(), value: secret.into() }];
    container.labels = [("label".into(), secret.into())].into();
    container.user = Some(secret.into());
    container.working_dir = Some(secret.into());
    let options = [("health-cmd".into(), vec![secret.into()])].into();
    container.more = ExtraRunOptions { options, volumes: vec![secret.into()] };
    let name = Some("web".to_owned());
    let run = RunSpec { container, name, copies: 2, upkeep: Upkeep::Keep };
    let more = ExtraBuildOptions {
        secrets: vec![BuildSecret { id: "npm".into(), sealed: secret.into() }],
        labels: [("label".into(), secret.into())].into(),
        ..ExtraBuildOptions::default()
    };
    let build = BuildSpec {
        context: BuildContext { digest: [8; 32], bytes: 1, holder: NodeId(1) },
        tags: vec![image("app:3")],
        dockerfile: secret.into(),
        args: vec![BuildArg { name: "a".into(), value: secret.into() }],
        target: Some(secret.into()),
        no_cache: true,
        pull: false,
        more,
    };
    vec![OperationKind::Run(Box::new(run)), OperationKind::Build(Box::new(build))]
}

proptest! {
    /// Searches the encoded event, its sentence and its JSON.
    #[test]
    fn events_contain_no_values_and_no_arguments(secret in "[a-zA-Z0-9]{12,40}") {
        let mut subjects: Vec<Subject> = requests_with(&secret).iter().map(Subject::operation).collect();
        for command in [
            vec!["mysql".to_owned(), format!("-p{secret}")],
            vec![format!("mysql -p{secret}")],
            vec![format!("TOKEN={secret} ./run")],
            vec![format!("TOKEN='{secret}'"), "./run".to_owned()],
        ] {
            subjects.push(Subject::command("web", &command));
        }
        subjects.push(Subject::secret(SecretPlace::Label, &format!("name={secret}")));
        for subject in subjects {
            let event = event(1, about(EventKind::OperationValidated, subject));
            let mut bytes = Vec::new();
            encode_event(&event, &mut bytes);
            let contains = bytes.windows(secret.len()).any(|window| window == secret.as_bytes());
            prop_assert!(!contains, "{event:?}");
            prop_assert!(!event.to_string().contains(&secret));
        }
    }
}

#[test]
fn details_from_a_faulty_node_are_limited() {
    let long = "x\n".repeat(10_000);
    let actor = Actor::User { name: long.clone(), credential: Credential::Token(long.clone()) };
    let names = vec![Text::path(&long); 5_000];
    let subject = Subject::Action {
        action: super::super::Action::Pull,
        images: names.clone(),
        objects: names,
        left_out: 1,
    };
    let text = Some(Text::path(&long));
    let details = EventDetails {
        session: text.clone(),
        rule: text.clone(),
        user_agent: text,
        ..EventDetails::new(EventKind::OperationValidated, actor).about(subject)
    };
    let limited = event(1, details.clone().limited());
    let mut bytes = Vec::new();
    encode_event(&limited, &mut bytes);
    assert!((EVENT_BYTES_MAX / 2..=EVENT_BYTES_MAX).contains(&bytes.len()), "{} bytes", bytes.len());
    assert!(!limited.to_string().contains('\n'));
    let refused = EventDetails { refused: true, ..details }.limited();
    let Subject::Action { images, objects, left_out, .. } = refused.subject else { panic!() };
    assert_eq!((images.len(), objects.len(), left_out), (REFUSED_NAMES_MAX, REFUSED_NAMES_MAX, 9_993));
}

//! Whose containers a user may change, and what its own ones may do.

use longshore_model::access::Grant;
use longshore_model::access::role::built_in;

use super::*;

fn rights(grants: &[Grant]) -> Rights {
    let resolve = |grant: &Grant| (built_in(&grant.role).unwrap(), grant.clone());
    Rights::Granted { user: "alice".into(), lists: vec![grants.iter().map(resolve).collect()] }
}

fn on(role: &str, env: &str) -> Grant {
    Grant { nodes: [("env".to_owned(), env.to_owned())].into(), ..Grant::of(role) }
}

/// Why a user may not enter a container on a node with `env=test`.
fn why_not(grants: &[Grant], owner: Option<&str>) -> String {
    let labels = [("env".to_owned(), "test".to_owned())].into();
    let existing = Existing {
        kind: "container",
        name: "web".to_owned(),
        session: None,
        owner: owner.unwrap_or_default().to_owned(),
        nodes: vec![NodeId(1)],
    };
    let denied = existing.check(&rights(grants), Permission::Exec, |_| &labels);
    denied.map_or_else(|| "allowed".to_owned(), |(denial, _)| existing.explain(&denial, "ash"))
}

#[test]
fn developers_enter_only_their_own_containers() {
    let developer = [Grant::of("developer")];
    assert_eq!(why_not(&developer, Some("alice")), "allowed");
    assert_eq!(
        why_not(&developer, Some("ci")),
        "alice has the permission exec only for own containers, and web belongs to ci"
    );
    for nobody in [None, Some("")] {
        assert!(why_not(&developer, nobody).ends_with("web belongs to nobody that the fleet knows"));
        assert_eq!(why_not(&[Grant::of("deployer")], nobody), "allowed");
    }
}

#[test]
fn refusals_name_the_node_of_the_container() {
    assert_eq!(why_not(&[on("deployer", "test")], Some("ci")), "allowed");
    assert_eq!(
        why_not(&[on("deployer", "live")], Some("ci")),
        "alice may not use the node ash, which has container web"
    );
}

#[test]
fn repeating_an_operation_needs_the_permission_of_its_first_time() {
    let names = || vec!["web".to_owned()];
    let containers = Vec::new;
    for (action, kind) in [
        (
            Action::Stop { containers: names(), grace_s: None },
            OperationKind::Stop { containers: containers(), grace_s: None },
        ),
        (Action::Start { containers: names() }, OperationKind::Start { containers: containers() }),
        (
            Action::Rm { containers: names(), force: false },
            OperationKind::Remove { containers: containers(), force: false },
        ),
        (Action::Pull { images: names() }, OperationKind::Pull { images: Vec::new() }),
        (Action::Push { images: names() }, OperationKind::Push { images: Vec::new() }),
    ] {
        assert_eq!(needed_for(&action), needed_again(&kind), "{kind:?}");
    }
    assert_eq!(needed_for(&Action::Start { containers: names() }), Permission::Run);
    assert_eq!(needed_for(&Action::Rm { containers: names(), force: true }), Permission::Stop);
}

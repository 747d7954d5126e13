//! What a caller may do: the permissions of its roles, within the limits of their grants.

use std::collections::{BTreeMap, BTreeSet};

use super::permission::Permission;
use super::role::Role;
use super::user::Grant;

/// What an action concerns. `None`: nothing of that kind, so limits of that kind do not matter.
#[derive(Debug, Clone, Copy, Default)]
pub struct Target<'a> {
    /// The session of the operation.
    pub session: Option<&'a str>,
    /// The labels of the node that does the work.
    pub node: Option<&'a BTreeMap<String, String>>,
    /// The user who created the container. An empty name: none that the fleet knows.
    pub owner: Option<&'a str>,
}

/// The rights of a caller.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Rights {
    /// Root of a host, and the fleet itself.
    All,
    /// Those of a user. An action must be allowed by one grant of each list: those of the user, and
    /// those of the token if it has its own.
    Granted { user: String, lists: Vec<Vec<(Role, Grant)>> },
}

/// Why an action is denied.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Denial {
    #[error("{user} does not have the permission {permission}")]
    Permission { user: String, permission: Permission },
    #[error("{user} may not use the session {session}")]
    Session { user: String, session: String },
    #[error("{user} may not use this node")]
    Node { user: String },
    #[error("{user} may {permission} only own containers, and this one belongs to {owner}")]
    Owner { user: String, permission: Permission, owner: String },
}

impl Rights {
    /// Whether this action is allowed.
    ///
    /// # Errors
    /// The first reason why no grant allows it.
    pub fn check(&self, permission: Permission, target: Target<'_>) -> Result<(), Denial> {
        let Self::Granted { user, lists } = self else { return Ok(()) };
        lists.iter().try_for_each(|grants| check(user, grants, permission, target))
    }

    /// The labels of the nodes on which this action is allowed: a node must have all labels of one
    /// of these sets. An empty set stands for any node, and is then the only one.
    pub fn node_labels(&self, permission: Permission, session: &str) -> Vec<BTreeMap<String, String>> {
        let any = BTreeMap::new();
        let Self::Granted { user, lists } = self else { return vec![any] };
        let mut sets = BTreeSet::from([any.clone()]);
        for grants in lists {
            let allowing = |(role, grant): &&(Role, Grant)| {
                gives(role, grant, permission) && covers_session(grant, user, session)
            };
            let allowing: Vec<_> = grants.iter().filter(allowing).map(|(_, grant)| &grant.nodes).collect();
            let both = |set: &BTreeMap<_, _>| allowing.iter().filter_map(|more| union(set, more)).collect();
            sets = sets.iter().flat_map(|set| -> Vec<_> { both(set) }).collect();
        }
        if sets.contains(&any) { vec![any] } else { sets.into_iter().collect() }
    }

    /// Whether actions of this kind are allowed in all sessions.
    pub fn has_in_all_sessions(&self, permission: Permission) -> bool {
        self.check(permission, Target { session: Some(""), ..Target::default() }).is_ok()
    }

    /// Whether all actions of this kind are allowed, whatever their session, node and owner.
    pub fn has_without_limits(&self, permission: Permission) -> bool {
        self.check(permission, Target { session: Some(""), node: Some(&BTreeMap::new()), owner: Some("") })
            .is_ok()
    }

    /// Whether the keys of this namespace may be read and written.
    pub fn covers_namespace(&self, namespace: &str) -> bool {
        let Self::Granted { lists, .. } = self else { return true };
        let covers = |(role, grant): &(Role, Grant)| {
            role.permissions.has(Permission::Keys) && grant.covers_namespace(namespace)
        };
        lists.iter().all(|grants| grants.iter().any(covers))
    }

    /// Whether some action of this kind is allowed.
    pub fn has(&self, permission: Permission) -> bool {
        self.check(permission, Target::default()).is_ok()
    }

    /// Whether a project of this client may have a route for a host name. A grant that is limited
    /// to sessions has only the names that it lists.
    pub fn covers_domain(&self, project: &str, name: &str) -> bool {
        let Self::Granted { user, lists } = self else { return true };
        let covers = |(role, grant): &(Role, Grant)| {
            let may_deploy = gives(role, grant, Permission::Run) && covers_session(grant, user, project);
            let has_any_name = grant.domains.is_empty() && grant.sessions.is_empty();
            may_deploy && (has_any_name || super::matches_any(&grant.domains, name))
        };
        lists.iter().all(|grants| grants.iter().any(covers))
    }
}

/// Whether a role with these limits has a permission at all.
fn gives(role: &Role, grant: &Grant, permission: Permission) -> bool {
    let has = role.permissions.has(permission);
    match permission {
        // A node serves all sessions.
        Permission::Nodes => has && grant.covers_session(""),
        // Roles from before release 0.17.0 have only `admin` for it.
        Permission::Restore => has || role.permissions.has(Permission::Admin),
        _ => has && (grant.is_unlimited() || !permission.is_fleet_wide()),
    }
}

/// Whether a grant allows operations in this session. The own session of a user is always allowed:
/// it has the operations for which the user names none.
fn covers_session(grant: &Grant, user: &str, session: &str) -> bool {
    session.strip_prefix('~') == Some(user) || grant.covers_session(session)
}

/// The labels of both sets. `None` if no node can have them all.
fn union(a: &BTreeMap<String, String>, b: &BTreeMap<String, String>) -> Option<BTreeMap<String, String>> {
    let contradict = a.iter().any(|(name, value)| b.get(name).is_some_and(|other| other != value));
    (!contradict).then(|| a.iter().chain(b).map(|(name, value)| (name.clone(), value.clone())).collect())
}

fn check(
    user: &str,
    grants: &[(Role, Grant)],
    permission: Permission,
    target: Target<'_>,
) -> Result<(), Denial> {
    let user = user.to_owned();
    let allows = |(role, grant): &&(Role, Grant)| gives(role, grant, permission);
    let with_permission: Vec<_> = grants.iter().filter(allows).collect();
    if with_permission.is_empty() {
        return Err(Denial::Permission { user, permission });
    }
    let in_session: Vec<_> = with_permission
        .into_iter()
        .filter(|(_, grant)| target.session.is_none_or(|session| covers_session(grant, &user, session)))
        .collect();
    if in_session.is_empty() {
        return Err(Denial::Session { user, session: target.session.unwrap_or_default().to_owned() });
    }
    let on_node: Vec<_> = in_session
        .into_iter()
        .filter(|(_, grant)| target.node.is_none_or(|labels| grant.covers_node(labels)))
        .collect();
    if on_node.is_empty() {
        return Err(Denial::Node { user });
    }
    match target.owner {
        Some(owner) if owner != user && on_node.iter().all(|(role, _)| role.own_containers) => {
            let owner = if owner.is_empty() { "nobody that the fleet knows" } else { owner }.to_owned();
            Err(Denial::Owner { user, permission, owner })
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::super::role::built_in;
    use super::*;

    fn granted(lists: &[&[Grant]]) -> Rights {
        let resolve = |grant: &Grant| (built_in(&grant.role).unwrap(), grant.clone());
        let lists = lists.iter().map(|grants| grants.iter().map(resolve).collect()).collect();
        Rights::Granted { user: "alice".into(), lists }
    }

    fn session(session: &str) -> Target<'_> {
        Target { session: Some(session), ..Target::default() }
    }

    fn owner(owner: &str) -> Target<'_> {
        Target { owner: Some(owner), ..Target::default() }
    }

    fn why(rights: &Rights, permission: Permission, target: Target<'_>) -> String {
        rights.check(permission, target).map_or_else(|denial| denial.to_string(), |()| "allowed".to_owned())
    }

    #[test]
    fn one_grant_must_allow_the_whole_action() {
        let in_ci = Grant { sessions: vec!["ci-*".into()], ..Grant::of("deployer") };
        let rights = granted(&[&[in_ci, Grant::of("viewer")]]);
        assert_eq!(why(&rights, Permission::Run, session("ci-1")), "allowed");
        assert_eq!(why(&rights, Permission::Run, session("live")), "alice may not use the session live");
        assert_eq!(why(&rights, Permission::Read, session("live")), "allowed");
        assert_eq!(why(&rights, Permission::Run, session("~alice")), "allowed");
        assert_eq!(why(&rights, Permission::Run, session("~ci")), "alice may not use the session ~ci");
        assert_eq!(
            why(&rights, Permission::Nodes, Target::default()),
            "alice does not have the permission nodes"
        );
        assert_eq!(why(&Rights::All, Permission::Admin, session("x")), "allowed");
    }

    #[test]
    fn grant_for_some_sessions_has_only_its_own_domains() {
        let in_ci = Grant { sessions: vec!["ci-*".into()], ..Grant::of("deployer") };
        let named = Grant { domains: vec!["*.ci.test".into()], ..in_ci.clone() };
        let has = |grant: &Grant| {
            ["a.ci.test", "bank.test"]
                .map(|name| granted(&[std::slice::from_ref(grant)]).covers_domain("ci-1", name))
        };
        assert_eq!([&Grant::of("deployer"), &in_ci, &named].map(has), [[true; 2], [false; 2], [true, false]]);
    }

    #[test]
    fn limited_admin_cannot_change_the_whole_fleet() {
        let on_test = Grant { nodes: [("env".into(), "test".into())].into(), ..Grant::of("admin") };
        let in_ci = Grant { sessions: vec!["ci-*".into()], ..Grant::of("admin") };
        for limited in [on_test, in_ci] {
            let rights = granted(&[std::slice::from_ref(&limited)]);
            for permission in Permission::ALL {
                let is_of_all_sessions = permission == Permission::Nodes && !limited.sessions.is_empty();
                assert_eq!(
                    rights.has(permission),
                    !permission.is_fleet_wide() && !is_of_all_sessions,
                    "{permission}"
                );
            }
            let token = granted(&[&[Grant::of("admin")], &[limited]]);
            assert!(!token.has(Permission::Access) && token.has(Permission::Run));
        }
    }

    #[test]
    fn developers_touch_only_their_own_containers() {
        let developer = granted(&[&[Grant::of("developer")]]);
        assert_eq!(why(&developer, Permission::Exec, owner("alice")), "allowed");
        assert_eq!(
            why(&developer, Permission::Exec, owner("ci")),
            "alice may exec only own containers, and this one belongs to ci"
        );
        assert!(
            why(&developer, Permission::Exec, owner("")).ends_with("belongs to nobody that the fleet knows")
        );
        let both = granted(&[&[Grant::of("developer"), Grant::of("deployer")]]);
        assert_eq!(why(&both, Permission::Exec, owner("ci")), "allowed");
    }

    #[test]
    fn token_cannot_do_more_than_its_user() {
        let rights = granted(&[&[Grant::of("viewer")], &[Grant::of("admin")]]);
        assert!(rights.has(Permission::Read) && !rights.has(Permission::Run));
        let rights = granted(&[&[Grant::of("admin")], &[Grant::of("viewer")]]);
        assert!(rights.has(Permission::Read) && !rights.has(Permission::Run));
        assert!(!granted(&[&[]]).has(Permission::Read));
    }

    #[test]
    fn nodes_must_satisfy_a_grant_of_the_user_and_one_of_the_token() {
        let labels = |pairs: &[(&str, &str)]| -> BTreeMap<String, String> {
            pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
        };
        let on = |role: &str, pairs: &[(&str, &str)]| Grant { nodes: labels(pairs), ..Grant::of(role) };
        let sets = |lists: &[&[Grant]]| granted(lists).node_labels(Permission::Run, "ci-1");
        let (test, live) = (on("developer", &[("env", "test")]), on("deployer", &[("env", "live")]));
        assert_eq!(Rights::All.node_labels(Permission::Run, "x"), [labels(&[])]);
        assert_eq!(sets(&[&[Grant::of("viewer"), test.clone()]]), [labels(&[("env", "test")])]);
        assert_eq!(sets(&[&[test.clone(), live.clone()]]).len(), 2);
        assert_eq!(sets(&[&[test.clone(), Grant::of("operator")]]), [labels(&[])]);
        let ssd = on("developer", &[("disk", "ssd")]);
        let both = labels(&[("disk", "ssd"), ("env", "test")]);
        assert_eq!(sets(&[std::slice::from_ref(&test), &[ssd]]), [both]);
        assert_eq!(sets(&[&[test], &[live]]), [] as [BTreeMap<_, _>; 0]);
        let elsewhere = Grant { sessions: vec!["live".into()], ..Grant::of("developer") };
        assert_eq!(sets(&[&[elsewhere]]), [] as [BTreeMap<_, _>; 0]);
    }
}

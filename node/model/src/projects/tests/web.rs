//! Routes and canaries during a deploy.

use super::*;
use crate::ingress::Route;

fn routed(name: &str, image: &str, paths: &[&str]) -> Service {
    let route = |path: &&str| Route {
        domain: "shop.test".into(),
        path: (*path).into(),
        port: Some(80),
        ..Route::default()
    };
    let web = Web { routes: paths.iter().map(route).collect(), canary: None };
    Service { web: web.into(), ..service(name, image, 1) }
}

impl Fleet {
    /// Such as `api /api`.
    fn served_paths(&self) -> Vec<String> {
        let all = self.info().project.routes(self.state.operations()).services;
        all.iter().flat_map(|of| of.web.routes.iter().map(|it| format!("{} {}", of.name, it.path))).collect()
    }

    /// Each state of the routes during a deploy, and after it.
    fn paths_during(&mut self, services: Vec<Service>) -> Vec<Vec<String>> {
        self.begin(services);
        let mut states = vec![self.served_paths()];
        for _ in 0..60 {
            self.rounds(1);
            states.push(self.served_paths());
        }
        states.dedup();
        states
    }
}

#[test]
fn new_service_takes_over_a_path_only_after_its_health_gate() {
    let (mut fleet, web) = (Fleet::new(1), || routed("web", "web:1", &[""]));
    assert_eq!(fleet.deploy(vec![web()]), Phase::Deployed);
    assert_eq!(fleet.paths_during(vec![web(), routed("api", "bad:1", &["/api"])]), [["web "]]);
    assert_eq!(
        fleet.paths_during(vec![web(), routed("api", "api:1", &["/api"])]),
        [vec!["web "], vec!["api /api", "web "]]
    );
}

#[test]
fn path_that_moves_to_a_new_service_never_falls_to_a_shorter_route() {
    let mut fleet = Fleet::new(1);
    assert_eq!(fleet.deploy(vec![routed("web", "web:1", &["", "/admin"])]), Phase::Deployed);
    let moved = vec![routed("web", "web:1", &[""]), routed("admin", "admin:1", &["/admin"])];
    let states = fleet.paths_during(moved);
    assert!(states.iter().all(|paths| paths.iter().any(|it| it.ends_with("/admin"))), "{states:?}");
}

#[test]
fn rollback_and_restart_need_no_canary() {
    let mut fleet = Fleet::new(1);
    for (image, cause, has_canary) in [
        ("web:1", Cause::File, false),
        ("web:2", Cause::File, true),
        ("web:2", Cause::Restart, false),
        ("web:1", Cause::Rollback { to: 1 }, false),
    ] {
        let mut web = routed("web", image, &[""]);
        web.web.canary = Some(CanaryRules { steps: vec![5], each_ms: 2 * STUCK_AFTER_MS, errors_max: 20 });
        web.container.service.as_mut().unwrap().compose.recreated = (cause == Cause::Restart).into();
        let provenance = Some(Provenance { cause, ..Provenance::default() }).into();
        fleet.begin_with(Deployment { services: vec![web], provenance, ..Deployment::default() });
        fleet.rounds(40);
        fleet.at.time.0 += 2 * STUCK_AFTER_MS;
        let project = fleet.info().project;
        assert_eq!(project.phase == Phase::Deploying, has_canary, "{image}");
        assert!(!project.is_stuck(fleet.state.operations(), fleet.at.time));
        fleet.rounds(40);
    }
}

#[test]
fn restored_services_keep_the_routes_of_today_if_those_fit() {
    let saved = |services| SavedProject { services, ..SavedProject::default() };
    let name = "shop".parse().unwrap();
    let then = saved(vec![routed("web", "web:1", &[""]), routed("old", "old:1", &["/admin", "/old"])]);
    let mut today = routed("web", "web:2", &["", "/admin"]);
    today.web.routes[1].allow = vec!["192.0.2.0/24".into()];
    let expected = today.web.routes.clone();

    let mut restored = then.clone();
    restored.keep_routes_of(&saved(vec![today.clone()]), &name);
    assert_eq!(restored.services[0].web.routes, expected);
    assert_eq!(restored.services[0].container, then.services[0].container);
    assert_eq!(restored.services[1].web.routes, then.services[1].web.routes[1..]);

    let mut with_another_port = today.clone();
    with_another_port.web.routes[0].port = Some(3000);
    for services in [vec![with_another_port], vec![today, routed("api", "api:1", &["/api"])]] {
        let mut unchanged = then.clone();
        unchanged.keep_routes_of(&saved(services), &name);
        assert_eq!(unchanged, then);
    }
}

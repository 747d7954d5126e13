//! Which images a project needs, and which host gets them first.

use super::*;
use crate::layers::NeedReason;

#[test]
fn last_ten_deploys_need_their_images() {
    let mut fleet = Fleet::new(2);
    for version in 10..22 {
        assert_eq!(fleet.deploy(vec![service("web", &format!("web:{version}"), 1)]), Phase::Deployed);
    }
    assert_eq!(fleet.deploy(vec![service("web", "missing:1", 1)]), Phase::RolledBack);
    let needs = fleet.state.image_needs(None);
    let expected = (12..21).map(|version| (format!("web:{version}"), NeedReason::Rollback));
    let expected = Vec::from_iter(expected.chain([("web:21".to_owned(), NeedReason::Project)]));
    assert_eq!(Vec::from_iter(needs.iter().map(|it| (it.image.familiar(), it.reason))), expected);
    assert_eq!(needs[9].hosts, [NodeId(1), NodeId(2)].into());
    assert_eq!(fleet.state.image_needs(Some(&fleet.name)), []);
}

#[test]
fn standby_asks_for_an_image_only_after_the_home_has_it() {
    let mut fleet = Fleet::new(2);
    fleet.deploy(vec![service("web", "web:1", 1)]);
    fleet.begin(vec![service("web", "web:2", 1)]);
    let mut info = fleet.info();
    let home = info.project.home.unwrap();
    let standby = NodeId(3 - home.0);
    info.project.standby = Some(crate::projects::record::Standby { node: standby, is_ready: false });
    let mut seen = fleet.seen(&info);
    for lacking in [standby, home] {
        seen.get_mut(&lacking).unwrap().prepared.clear();
        assert_eq!(Vec::from_iter(plan(&info, &fleet.hosts(), &seen).prepare.into_keys()), [lacking]);
    }
}

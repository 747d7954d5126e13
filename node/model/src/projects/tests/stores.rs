//! Data outside named volumes, and the take-over from Compose.

use super::*;
use crate::container::{FolderSource, Spot, Store, folder_volume};

fn with_folder(mut service: Service, read_only: bool) -> Service {
    let setup = service.container.service.as_deref_mut().unwrap();
    setup.folders.push(FolderMount { path: "up".into(), target: "/up".into(), read_only, seed: None });
    setup.data.sources.push(FolderSource { path: "up".into(), ..FolderSource::default() });
    service
}

fn volume() -> Store {
    Store { spot: Spot::Volume("/data".into()), volume: "shop_web_data-1".into() }
}

fn folder() -> Store {
    Store { spot: Spot::Folder("up".into()), volume: folder_volume("shop", "up") }
}

impl Fleet {
    /// Returns the node that has reported.
    fn report_spot(&mut self, service: &str, store: Store, is_written: bool) -> NodeId {
        let node = self.info().runs_of(service).next().unwrap().copies[0].node;
        let report = SpotReport { service: service.into(), store, is_written, is_in_place: false };
        let info = self.info();
        assert!(info.project.is_news(&report, node, &info.runs));
        self.change(ProjectChange::Spots { node, reports: vec![report.clone()] }).unwrap();
        let info = self.info();
        assert!(!info.project.is_news(&report, node, &info.runs));
        node
    }

    fn volumes(&self) -> Vec<Vec<String>> {
        self.info().runs.iter().map(|run| run.volumes().into_iter().map(String::from).collect()).collect()
    }
}

#[test]
fn anonymous_volume_pins_once_it_is_written_and_outlives_updates() {
    let mut fleet = Fleet::new(3);
    fleet.deploy(vec![service("web", "web:1", 1)]);
    fleet.report_spot("web", volume(), false);
    fleet.deploy(vec![service("web", "web:2", 1)]);
    assert_eq!(fleet.most_at_once(), 1, "it may write when it is stopped");
    let first = fleet.lose_home();
    assert_ne!(fleet.info().project.home, Some(first));

    let (part, home) = (fleet.info().runs[0].copies[0].part, fleet.report_spot("web", volume(), true));
    fleet.deploy(vec![service("web", "web:2", 1)]);
    assert_eq!(fleet.info().runs[0].copies[0].part, part, "neither report nor deploy replaces the container");
    fleet.deploy(vec![service("web", "web:3", 1)]);
    assert_eq!((fleet.most_at_once(), fleet.volumes()), (1, vec![vec![volume().volume]]));
    fleet.lose_home();
    assert_eq!(fleet.running(), [format!("web:3 h{}", home.0)]);
}

#[test]
fn scratch_frees_a_service_from_its_volume() {
    let (mut fleet, mut web) = (Fleet::new(3), service("web", "web:1", 1));
    fleet.deploy(vec![web.clone()]);
    fleet.report_spot("web", volume(), true);
    web.container.service.as_deref_mut().unwrap().data.scratch.push("/data".into());
    fleet.deploy(vec![web]);
    let home = fleet.lose_home();
    assert!(fleet.info().project.pins().is_empty() && fleet.info().project.home != Some(home));
}

#[test]
fn replicas_hand_their_volumes_over_and_do_not_pin() {
    let mut fleet = Fleet::new(3);
    fleet.deploy(vec![service("web", "web:1", 3)]);
    fleet.report_spot("web", volume(), true);
    fleet.deploy(vec![service("web", "web:2", 3)]);
    assert_eq!(fleet.running(), ["web:2 h1", "web:2 h2", "web:2 h3"]);
    assert_eq!((fleet.most_at_once(), fleet.info().project.pins().len()), (3, 0));
}

#[test]
fn written_folder_goes_to_all_that_mount_it_and_can_move() {
    let mut fleet = Fleet::new(3);
    let services = |image| {
        vec![with_folder(service("app", "app:1", 1), false), with_folder(service("web", image, 1), true)]
    };
    fleet.deploy(services("web:1"));
    assert_eq!((fleet.info().project.pins().len(), fleet.volumes().concat().len()), (0, 0));
    let home = fleet.report_spot("app", folder(), true);
    assert_eq!(fleet.info().project.pins(), [(Pin::Folder("up".into()), home)].into());
    assert_eq!(fleet.volumes(), [[folder().volume], [folder().volume]]);
    assert_eq!(fleet.info().project.unsaved_folders().len(), 0);
    fleet.deploy(services("web:2"));
    assert_eq!(fleet.most_at_once(), 3, "a service that only reads is replaced without a gap");
}

#[test]
fn report_makes_earlier_steps_outdated() {
    let mut fleet = Fleet::new(1);
    fleet.deploy(vec![service("web", "web:1", 1)]);
    fleet.begin(vec![service("web", "web:2", 1)]);
    let (steps, edits) = (fleet.plan().steps, fleet.info().project.edits);
    fleet.report_spot("web", volume(), true);
    assert_eq!(fleet.change(ProjectChange::Steps { edits, steps }), Err(ProjectError::Outdated));
}

#[test]
fn take_over_waits_for_compose_and_returns_to_it_after_a_failure() {
    for (image, phase, last) in
        [("web:1", Phase::Deployed, Handover::Remove), ("bad", Phase::RolledBack, Handover::Return)]
    {
        let (mut fleet, node) = (Fleet::new(1), Some(NodeId(1)));
        let services = vec![service("web", image, 1)];
        fleet.begin_with(Deployment {
            services,
            home: node,
            take_over: node.into(),
            ..Deployment::default()
        });
        fleet.rounds(5);
        assert_eq!((fleet.running().len(), fleet.plan().hand_over), (0, node));
        fleet.handed_over.push(Handover::Stop);
        fleet.rounds(60);
        assert_eq!(fleet.info().project.phase.is_rolling(), last == Handover::Return);
        fleet.handed_over.push(Handover::Return);
        fleet.rounds(5);
        let project = fleet.info().project;
        assert_eq!((project.phase, project.handover()), (phase, Some(last)));
        assert_eq!(fleet.running().len(), usize::from(last == Handover::Remove));
    }
}

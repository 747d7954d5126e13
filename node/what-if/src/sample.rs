//! Imagined fleets, for tests and for the benchmark. Host N has the name hN.

use longshore_core::machine::LogTime;
use longshore_core::{GroupId, NodeId};
use longshore_model::container::{ContainerSpec, ServiceSetup};
use longshore_model::operations::load::Load;
use longshore_model::operations::placement::Candidate;
use longshore_model::projects::*;
use longshore_model::rehearsal::Rehearsal;
use longshore_model::sessions::*;

use crate::course::Course;
use crate::fleet::{Application, Fleet, Group};
use crate::situation::Situation;

/// Each has 4 GiB free, and they are in three zones in turn. The first three have the replicas.
pub fn fleet(hosts: u64) -> Fleet {
    let (nodes, mut fleet) = (
        (1..=hosts).map(NodeId),
        Fleet { can_fail_over: hosts > 2, move_after_ms: 1_500, ..Fleet::default() },
    );
    let (all, free) = (8 << 30, 4 << 30);
    let load = Load {
        cpu_busy: 0,
        memory_bytes: all,
        memory_free_bytes: free,
        disk_bytes: all,
        disk_free_bytes: free,
        running: 0,
        engine_ms: Some(1),
    };
    for node in nodes.clone() {
        let (name, zone) = (format!("h{}", node.0), Some(format!("z{}", node.0 % 3)));
        let (labels, capacity, has, open, placed, is_suspect, unable) = Default::default();
        fleet.hosts.candidates.push(Candidate {
            node,
            name,
            zone,
            labels,
            capacity,
            load: Some(load),
            has,
            weight: 1_024,
            open,
            placed,
            is_suspect,
            unable,
        });
        fleet.hosts.states.insert(node, HostState::Ready);
        fleet.timings.insert(node, HostTiming { node_lease_ms: 8_000, is_explicit: true });
    }
    let group = Group { voters: nodes.take(if hosts > 2 { 3 } else { 1 }).collect(), keys: 7 };
    (fleet.groups, fleet.hosts.know_0_15) = ([0, 1].map(|it| (GroupId(it), group.clone())).into(), true);
    fleet
}

/// `db` has a volume, `web` two replicas, and `files` a folder of its host.
pub fn deployment(project: &str, services: &[&str], home: u64) -> Deployment {
    let service = |name: &&str| {
        let mut container = ContainerSpec::of("app:1".parse().expect("it is valid"));
        container.service = Some(Box::new(ServiceSetup {
            project: project.into(),
            service: (*name).into(),
            ..Default::default()
        }));
        let mount = [("db", "data:/data"), ("files", "/srv:/srv")].into_iter().find(|it| it.0 == *name);
        container.mounts.extend(mount.and_then(|it| it.1.parse().ok()));
        let (elasticity, tar_hook, cache, web, stays_home, ties, walls, routine) = Default::default();
        let (places, needs, shares, update, published, exposed) = Default::default();
        let (container_name, copies) =
            (format!("{project}-{name}"), Copies::Replicas(if *name == "web" { 2 } else { 1 }));
        Service {
            name: (*name).into(),
            container,
            container_name,
            copies,
            elasticity,
            tar_hook,
            cache,
            web,
            stays_home,
            ties,
            walls,
            routine,
            places,
            needs,
            shares,
            update,
            published,
            exposed,
        }
    };
    let mut services = Vec::from_iter(services.iter().map(service));
    set_versions(&mut services);
    Deployment { services, home: Some(NodeId(home)), ..Deployment::default() }
}

/// Each container uses 10 MiB. With `max_loss_ms`, it has a point every 15 minutes and fails over.
pub fn application(fleet: &Fleet, deployment: Deployment, max_loss_ms: Option<u64>) -> Application {
    let session = Session::named(deployment.services[0].setup().project.parse().expect("it is valid"));
    let (today, blank) = (
        Situation::of_today(fleet),
        Application::new(Rehearsal::new(session, None, Vec::new(), LogTime(1)), GroupId(1)),
    );
    let (mut course, memory_bytes) = (
        Course::new(&today, &blank),
        deployment.services.iter().map(|it| (it.name.clone(), 10 << 20)).collect(),
    );
    course.copy.change(ProjectChange::Deploy(Box::new(deployment))).expect("it is valid");
    course.run();
    if max_loss_ms.is_some() {
        let update = SessionUpdate { policy: Some(Some(crate::fixes::USUAL)), ..SessionUpdate::default() };
        let changed = course.copy.change_session(SessionChange::UpdateWithFailover { update, max_loss_ms });
        changed.and_then(|_| course.take_point()).expect("it has a volume");
    }
    // As a node reads it, without the operations that have ended.
    let (copy, session) = (
        &course.copy,
        course.copy.session().cloned().unwrap_or_else(|| Session::named(blank.copy.name.clone())),
    );
    let copy = Rehearsal {
        at: copy.at,
        ..Rehearsal::new(session, copy.project().cloned(), copy.runs().cloned().collect(), copy.at.time)
    };
    Application { memory_bytes, ..Application::new(copy, GroupId(1)) }
}

//! Projects on hosts that do at once what the log says.

mod comeback;
mod continuity;
mod daily;
mod gate;
mod jobs;

use std::collections::BTreeMap;

use longshore_core::machine::{ApplyContext, LogTime, StateMachine};
use longshore_core::{FormatLevel, NodeId};

use super::*;
use crate::container::{ContainerSpec, FolderMount, ServiceSetup};
use crate::operations::placement::{Candidate, Ineligible};
use crate::operations::{CopyState, OperationCommand, Origin};
use crate::partition::{PartitionCommand, PartitionRange, PartitionState, Reply};
use crate::rehearsal::Rehearsal;
use crate::sessions::{SessionChange, SessionCommand};

mod images;
mod marks;
mod neighbours;
mod startups;
mod stores;
mod web;

const STEP_MS: u64 = 1_000;
/// A container listens on this port after two rounds; one of the image `late` after 45, and one of
/// `deaf` never. With the tag `checked`, it passes a health check at once.
const LISTENED: u16 = 4_711;

/// A container of the image `bad` exits at once; the image `missing` cannot be pulled.
pub(crate) fn service(name: &str, image: &str, replicas: u32) -> Service {
    let mut container = ContainerSpec::of(image.parse().unwrap());
    container.service =
        Some(Box::new(ServiceSetup { project: "shop".into(), service: name.into(), ..Default::default() }));
    Service {
        elasticity: Default::default(),
        tar_hook: Default::default(),
        cache: Default::default(),
        web: Default::default(),
        name: name.into(),
        container,
        container_name: format!("shop-{name}"),
        stays_home: Default::default(),
        ties: Default::default(),
        walls: Default::default(),
        routine: Default::default(),
        copies: Copies::Replicas(replicas),
        places: Default::default(),
        needs: Vec::new(),
        shares: Vec::new(),
        update: Update::default(),
        published: Vec::new(),
        exposed: Vec::new(),
    }
}

fn database(image: &str) -> Service {
    let mut db = service("db", image, 1);
    db.container.mounts.push("data:/data".parse().unwrap());
    db
}

fn after_db(service: Service) -> Service {
    Service { needs: vec![("db".into(), Condition::Healthy)], ..service }
}

/// Lets a container behave as its image says.
fn behave(seen: &mut SeenContainer, image: &str) {
    if image.starts_with("bad") {
        (seen.running_ms, seen.has_exited, seen.exit_code) = (None, true, Some(3));
        return;
    }
    let rounds = if image.starts_with("late") { 45 } else { 2 };
    if seen.running_ms >= Some(rounds * STEP_MS) && !image.starts_with("deaf") {
        seen.listening.push(LISTENED);
    }
    *seen.knows_listening = true;
    if image.ends_with(":checked") {
        seen.health = Health::Healthy;
    }
}

struct Fleet {
    copy: Rehearsal,
    states: BTreeMap<NodeId, HostState>,
    neighbours: Vec<Neighbour>,
    /// Changes what the plan knows of the hosts.
    adjust: fn(&mut Hosts),
    adjust_seen: fn(&mut SeenContainer),
    /// What the hosts have done with the containers of Compose.
    handed_over: Vec<Handover>,
    /// After each round: see [`Self::running`], and how many containers got connections.
    history: Vec<(Vec<String>, usize)>,
}

impl std::ops::Deref for Fleet {
    type Target = Rehearsal;

    fn deref(&self) -> &Rehearsal {
        &self.copy
    }
}

impl std::ops::DerefMut for Fleet {
    fn deref_mut(&mut self) -> &mut Rehearsal {
        &mut self.copy
    }
}

impl Fleet {
    fn new(hosts: u64) -> Self {
        Self {
            copy: Rehearsal {
                state: PartitionState::new(PartitionRange::new(0..=255).unwrap()),
                name: "shop".parse().unwrap(),
                at: ApplyContext { index: 0, position: 0, time: LogTime(0), level: FormatLevel::LATEST },
                unix_ms: 0,
                restarts: Vec::new(),
            },
            states: (1..=hosts).map(|id| (NodeId(id), HostState::Ready)).collect(),
            neighbours: Vec::new(),
            adjust: |_| {},
            adjust_seen: |_| {},
            handed_over: Vec::new(),
            history: Vec::new(),
        }
    }

    fn info(&self) -> ProjectInfo {
        self.project_info().unwrap()
    }

    fn begin_with(&mut self, mut deployment: Deployment) {
        set_versions(&mut deployment.services);
        deployment.after = self.state.projects().get(&self.name).map_or(0, |project| project.revision);
        self.history.clear();
        self.change(ProjectChange::Deploy(Box::new(deployment))).unwrap();
    }

    fn begin(&mut self, services: Vec<Service>) {
        self.begin_with(Deployment { services, ..Deployment::default() });
    }

    fn deploy(&mut self, services: Vec<Service>) -> Phase {
        self.begin(services);
        self.rounds(150);
        self.info().project.phase
    }

    fn hosts(&self) -> Hosts {
        let candidate = |(node, state): (&NodeId, &HostState)| Candidate {
            node: *node,
            name: format!("h{}", node.0),
            zone: None,
            labels: BTreeMap::new(),
            capacity: None,
            load: None,
            has: Vec::new(),
            weight: 1_024,
            open: 0,
            placed: 0,
            is_suspect: false,
            unable: (*state != HostState::Ready).then(|| Ineligible::Away("is away".into())),
        };
        let candidates = self.states.iter().map(candidate).collect();
        let mut hosts = Hosts {
            candidates,
            states: self.states.clone(),
            know_0_15: true,
            know_0_26: true,
            unix_ms: Some(self.unix_ms),
            projects: self.neighbours.clone().into(),
            ..Hosts::default()
        };
        (self.adjust)(&mut hosts);
        hosts
    }

    fn seen(&self, info: &ProjectInfo) -> BTreeMap<NodeId, Seen> {
        let is = |container: &ContainerSpec, image| container.image.familiar().starts_with(image);
        let prepare = |it: &Service| match is(&it.container, "missing") {
            true => (it.version(), Preparation::Failed("no such image".into())),
            false => (it.version(), Preparation::Ready),
        };
        let handed_over = self.handed_over.iter().map(|it| (handover_key(*it), Preparation::Ready));
        let prepared = BTreeMap::from_iter(info.project.services.iter().map(prepare).chain(handed_over));
        let mut images = BTreeMap::new();
        for run in &info.runs {
            let parts = run.copies.iter().flat_map(|copy| [Some(copy.part), copy.previous.map(|it| it.part)]);
            images.extend(parts.flatten().map(|part| (part, run.spec.container.image.familiar())));
        }
        let mut all = self.answers(info, self.states.keys().copied());
        for seen in all.values_mut() {
            seen.prepared.clone_from(&prepared);
            for container in &mut seen.containers {
                let image = &images[&container.origin.sub];
                behave(container, image);
                (self.adjust_seen)(container);
            }
            gate::share_networks(seen, info);
        }
        all.retain(|node, _| self.states.get(node).is_some_and(|state| *state != HostState::Lost));
        all
    }

    fn plan(&self) -> Plan {
        let info = self.info();
        plan(&info, &self.hosts(), &self.seen(&info))
    }

    /// Each round takes the steps of a plan, and starts the containers that it has added.
    fn rounds(&mut self, count: usize) {
        let mut restored = None;
        for _ in 0..count {
            self.at.time.0 += STEP_MS;
            self.copy.follow(self.plan()).unwrap();
            self.copy.start_containers(|node| self.states[&node] != HostState::Lost);
            // Most rounds change nothing.
            if restored.as_ref() != Some(&self.state) {
                restored = Some(PartitionState::restore(&self.state.snapshot(FormatLevel::LATEST)).unwrap());
                assert_eq!(restored.as_ref(), Some(&self.state));
            }
            let Some(project) = self.state.projects().get(&self.name) else { return };
            let admitted =
                project.routes(self.state.operations()).services.iter().map(|it| it.admitted.len()).sum();
            self.history.push((self.running(), admitted));
        }
    }

    /// Such as `web:1 h2`, sorted.
    fn running(&self) -> Vec<String> {
        let runs = self.info().runs;
        let copies = runs
            .iter()
            .flat_map(|run| run.wanted().map(|(_, copy)| (run.spec.container.image.familiar(), copy.node.0)));
        let mut all: Vec<String> = copies.map(|(image, node)| format!("{image} h{node}")).collect();
        all.sort();
        all
    }

    fn most_at_once(&self) -> usize {
        self.history.iter().map(|(running, _)| running.len()).max().unwrap()
    }

    fn lose_home(&mut self) -> NodeId {
        let home = self.info().project.home.unwrap();
        self.states.insert(home, HostState::Lost);
        self.rounds(5);
        home
    }
}

#[test]
fn update_replaces_one_container_after_the_other_and_all_serve_throughout() {
    let mut fleet = Fleet::new(3);
    assert_eq!(fleet.deploy(vec![service("web", "web:1", 3)]), Phase::Deployed);
    assert_eq!(fleet.deploy(vec![service("web", "web:2", 3)]), Phase::Deployed);
    assert_eq!(fleet.running(), ["web:2 h1", "web:2 h2", "web:2 h3"]);
    assert_eq!(fleet.most_at_once(), 4);
    assert!(fleet.history.iter().all(|(_, admitted)| *admitted == 3) && fleet.plan().is_idle);
}

#[test]
fn container_that_listens_on_all_its_ports_serves_beside_the_old_one() {
    let cases: [(&[u16], _, _); 4] =
        [(&[LISTENED], 10_000, 8), (&[LISTENED], 11_000, 0), (&[80, LISTENED], 10_000, 0), (&[], 10_000, 0)];
    for (ports, monitor_ms, rounds) in cases {
        let (mut fleet, update) = (Fleet::new(1), Update { monitor_ms, ..Update::default() });
        for image in ["web:1", "web:2"] {
            let web = Service { exposed: ports.to_vec(), update, ..service("web", image, 1) };
            assert_eq!(fleet.deploy(vec![web]), Phase::Deployed);
        }
        assert_eq!(fleet.history.iter().filter(|(_, admitted)| *admitted == 2).count(), rounds, "{ports:?}");
    }
}

#[test]
fn same_services_again_change_nothing_and_other_replicas_only_the_number() {
    let mut fleet = Fleet::new(3);
    fleet.deploy(vec![database("db:1"), service("web", "web:1", 2)]);
    let before = fleet.info().runs;
    assert_eq!(fleet.deploy(vec![database("db:1"), service("web", "web:1", 2)]), Phase::Deployed);
    assert_eq!(fleet.info().runs, before);
    for replicas in [3, 1, 0] {
        assert_eq!(fleet.deploy(vec![database("db:1"), service("web", "web:1", replicas)]), Phase::Deployed);
        assert_eq!((fleet.running().len(), &fleet.info().runs[0]), (1 + replicas as usize, &before[0]));
    }
}

#[test]
fn failed_update_returns_all_services_and_never_has_two_databases() {
    let mut fleet = Fleet::new(3);
    fleet.deploy(vec![database("db:1"), after_db(service("web", "web:1", 1))]);
    let before = fleet.running();
    assert_eq!(fleet.deploy(vec![database("db:2"), after_db(service("web", "bad:2", 1))]), Phase::RolledBack);
    assert_eq!(fleet.running(), before);
    assert!(fleet.info().project.into_inner().failure.unwrap().why.ends_with("exited with code 3"));
    let count = |running: &[String], image: &str| running.iter().filter(|it| it.starts_with(image)).count();
    assert!(fleet.history.iter().any(|(running, _)| count(running, "db:2") == 1));
    assert!(
        fleet
            .history
            .iter()
            .all(|(it, admitted)| (count(it, "db"), count(it, "web:1"), *admitted) == (1, 1, 2))
    );
}

#[test]
fn missing_image_fails_before_any_container_is_touched() {
    let mut fleet = Fleet::new(2);
    fleet.deploy(vec![database("db:1"), service("web", "web:1", 1)]);
    let before = fleet.info().runs;
    assert_eq!(fleet.deploy(vec![database("db:2"), service("web", "missing:2", 1)]), Phase::RolledBack);
    assert_eq!(fleet.info().runs, before);
}

#[test]
fn first_deploy_keeps_what_runs_and_is_no_success_the_second_time() {
    let (mut fleet, services) = (Fleet::new(1), || {
        vec![service("cache", "cache:1", 1), database("bad:1"), after_db(service("web", "web:1", 1))]
    });
    assert_eq!(fleet.deploy(services()), Phase::Incomplete);
    assert_eq!(Vec::from_iter(fleet.info().project.into_inner().unready), ["db", "web"]);
    assert_eq!(fleet.running(), ["bad:1 h1", "cache:1 h1"]);
    assert_ne!(fleet.deploy(services()), Phase::Deployed);
}

#[test]
fn second_deploy_replaces_one_that_is_under_way() {
    let mut fleet = Fleet::new(3);
    fleet.deploy(vec![service("web", "web:1", 3)]);
    fleet.begin(vec![service("web", "web:2", 3)]);
    fleet.rounds(15);
    assert_eq!(fleet.deploy(vec![service("web", "web:3", 3)]), Phase::Deployed);
    assert_eq!(fleet.running(), ["web:3 h1", "web:3 h2", "web:3 h3"]);
    assert!(fleet.most_at_once() == 4 && fleet.history.iter().all(|(_, admitted)| *admitted == 3));
}

#[test]
fn project_without_data_moves_as_a_whole_to_its_standby_in_order() {
    let mut fleet = Fleet::new(3);
    fleet.deploy(vec![service("db", "db:1", 1), after_db(service("web", "web:1", 1))]);
    let standby = fleet.info().project.standby.unwrap().node.0;
    fleet.history.clear();
    let home = fleet.lose_home().0;
    assert_eq!(fleet.history[0].0, [format!("db:1 h{standby}"), format!("web:1 h{home}")]);
    assert_eq!(fleet.running(), [format!("db:1 h{standby}"), format!("web:1 h{standby}")]);
}

#[test]
fn backup_makes_a_deploy_wait_but_no_running_service() {
    let mut fleet = Fleet::new(3);
    let waiting_during_a_backup = |fleet: &Fleet| {
        let info = ProjectInfo { has_job: true, ..fleet.info() };
        Vec::from_iter(plan(&info, &fleet.hosts(), &fleet.seen(&info)).waits.into_keys())
    };
    fleet.deploy(vec![database("db:1")]);
    assert_eq!(waiting_during_a_backup(&fleet), Vec::<String>::new());

    fleet.begin(vec![database("db:2")]);
    assert_eq!(waiting_during_a_backup(&fleet), ["db"]);
}

#[test]
fn project_with_data_waits_for_its_host_also_after_its_removal() {
    let (mut fleet, services) = (Fleet::new(3), || vec![database("db:1"), service("web", "web:1", 1)]);
    fleet.deploy(services());
    let (before, home) = (fleet.running(), fleet.lose_home());
    let waits = format!("waits for h{}: volume data is there", home.0);
    assert_eq!((fleet.running(), &fleet.plan().waits["db"]), (before, &waits));
    fleet.change(ProjectChange::Remove { forgets_data: false }).unwrap();
    fleet.rounds(5);
    assert_eq!(
        (fleet.deploy(services()), fleet.running().len(), &fleet.plan().waits["db"]),
        (Phase::Deploying, 0, &waits)
    );
    let elsewhere =
        Step::Add { service: "db".into(), node: NodeId(home.0 % 3 + 1), trial: None, why: String::new() };
    let edits = fleet.info().project.edits;
    assert!(
        fleet.change(ProjectChange::Steps { edits, steps: vec![elsewhere] }).is_err(),
        "the log refuses it too"
    );
    fleet.begin_with(Deployment { services: services(), abandons_data: true, ..Deployment::default() });
    fleet.rounds(30);
    assert!(fleet.info().project.phase == Phase::Deployed && fleet.info().project.home != Some(home));
}

#[test]
fn project_with_a_folder_cannot_fail_over_from_a_recovery_point() {
    let (mut fleet, mut db) = (Fleet::new(2), database("db:1"));
    let folder = FolderMount { path: "uploads".into(), target: "/u".into(), read_only: false, seed: None };
    db.container.service.as_mut().unwrap().folders.push(folder);
    fleet.deploy(vec![db]);
    let change = SessionChange::SetFailover { max_loss_ms: Some(60_000) };
    let command = SessionCommand { session: fleet.name.clone(), change, unix_ms: 0 };
    let Reply::Session(Err(error)) = fleet.apply(PartitionCommand::Session(Box::new(command))) else {
        panic!()
    };
    assert!(error.to_string().contains("folder ./uploads"), "{error}");
}

#[test]
fn global_service_follows_the_hosts_and_replicas_leave_a_drained_one() {
    let mut fleet = Fleet::new(2);
    fleet.deploy(vec![
        Service { copies: Copies::Global, ..service("agent", "agent:1", 1) },
        service("web", "web:1", 2),
    ]);
    fleet.states.extend([(NodeId(1), HostState::Leaving), (NodeId(3), HostState::Ready)]);
    fleet.rounds(5);
    assert_eq!(fleet.running(), ["agent:1 h2", "agent:1 h3", "web:1 h2", "web:1 h3"]);
}

#[test]
fn thousand_hosts_get_a_global_service_and_each_knows_few_others() {
    let mut fleet = Fleet::new(1_000);
    fleet.begin(vec![Service { copies: Copies::Global, ..service("agent", "agent:1", 1) }]);
    fleet.rounds(10);
    let routes = fleet.info().project.routes(fleet.state.operations());
    let near =
        routes.for_node(NodeId(997)).services[0].admitted.iter().map(|(node, _)| node.0).collect::<Vec<_>>();
    assert_eq!(fleet.running().len(), 1_000);
    assert!(near.len() <= 9, "{near:?}");
}

#[test]
fn steps_of_an_older_plan_are_refused_and_a_removed_project_is_forgotten() {
    let mut fleet = Fleet::new(1);
    fleet.begin(vec![service("web", "web:1", 1)]);
    let (steps, edits) = (fleet.plan().steps, fleet.info().project.edits);
    fleet.rounds(20);
    assert_eq!(fleet.change(ProjectChange::Steps { edits, steps }), Err(ProjectError::Outdated));
    fleet.change(ProjectChange::Remove { forgets_data: false }).unwrap();
    fleet.rounds(5);
    assert_eq!((fleet.state.projects().all().count(), fleet.state.operations().kept().len()), (0, 0));
}

#[test]
fn removal_waits_for_a_silent_host_until_it_answers_or_is_lost() {
    for last_state in [HostState::Ready, HostState::Lost] {
        let mut fleet = Fleet::new(2);
        fleet.deploy(vec![service("web", "web:1", 1)]);
        let home = fleet.info().project.home.unwrap();
        fleet.change(ProjectChange::Remove { forgets_data: false }).unwrap();
        fleet.rounds(1);

        fleet.states.insert(home, HostState::Silent);
        assert_eq!(plan(&fleet.info(), &fleet.hosts(), &BTreeMap::new()).steps, []);
        fleet.states.insert(home, last_state);
        assert_eq!(fleet.plan().steps, [Step::Finish]);
    }
}

#[test]
fn paths_cannot_leave_the_folder_of_their_project() {
    for path in ["../x", "/etc", "a/../../b", "a//b", ""] {
        let mut web = service("web", "web:1", 1);
        let folder = FolderMount { path: path.into(), target: "/u".into(), read_only: false, seed: None };
        web.container.service.as_mut().unwrap().folders.push(folder);
        assert!(
            Deployment { services: vec![web], ..Deployment::default() }
                .check(&"shop".parse().unwrap())
                .is_err(),
            "{path}"
        );
    }
}

#[test]
fn services_are_short_if_their_containers_are_on_a_dead_host() {
    let mut fleet = Fleet::new(3);
    let short = |fleet: &Fleet, is_alive: bool| {
        fleet.info().project.short_services(fleet.state.operations(), |_| is_alive).join(" ")
    };
    fleet.begin(vec![database("db"), service("web", "web", 2), service("off", "web", 0)]);
    assert_eq!(short(&fleet, true), "", "the deploy is under way");
    fleet.rounds(150);
    assert_eq!([short(&fleet, true), short(&fleet, false)], ["", "web"]);
}

#[test]
fn group_takes_more_projects_and_services_once_all_nodes_can() {
    let cases = [
        (FormatLevel::V0_22, 1, 64),
        (FormatLevel::V0_23, 1, 256),
        (FormatLevel::V0_22, 50, 5),
        (FormatLevel::V0_23, 50, 20),
    ];
    for (level, services, projects) in cases {
        let mut fleet = Fleet::new(1);
        fleet.at.level = level;
        let mut is_deployed = |number: &usize| {
            fleet.name = format!("p{number}").parse().unwrap();
            let mut services = Vec::from_iter((0..services).map(|it| service(&format!("s{it}"), "web:1", 1)));
            for it in &mut services {
                it.container.service.as_mut().unwrap().project = fleet.name.to_string();
            }
            set_versions(&mut services);
            let deployed = fleet
                .change(ProjectChange::Deploy(Box::new(Deployment { services, ..Deployment::default() })));
            for _ in deployed.iter().flat_map(|_| 0..2) {
                fleet.copy.follow(fleet.plan()).unwrap();
                fleet.copy.start_containers(|_| true);
            }
            deployed.is_ok()
        };
        assert_eq!((0..300).take_while(&mut is_deployed).count(), projects);
        let pages = pages_of(&fleet);
        assert!(pages.concat().iter().eq(fleet.state.projects().all().map(|it| &it.name)));
        assert!(
            pages.len() < 10 && (projects * services < 1_000 || pages.len() > 1),
            "{} pages",
            pages.len()
        );
    }
}

fn pages_of(fleet: &Fleet) -> Vec<Vec<crate::operations::SessionId>> {
    use longshore_core::machine::Queries;

    use crate::partition::{Answer, Query, Read};
    let mut pages: Vec<Vec<_>> = Vec::new();
    loop {
        let read = Read::Projects { after: pages.concat().pop() };
        let query = Query { epoch: fleet.state.epoch(), partition: fleet.name.partition(), read };
        let Answer::Projects { page, is_last } = fleet.state.query(fleet.at.time, query) else {
            panic!("no page")
        };
        pages.push(page.into_iter().map(|it| it.project.name.clone()).collect());
        if is_last {
            return pages;
        }
    }
}

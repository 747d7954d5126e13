//! Folds all that follows from the absence of hosts into one incident, for people. The problems
//! themselves stay as they are for metrics, notifications and scripts.
//!
//! This module collects the facts, and [`outage`] puts them into words.

mod outage;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::{join, join_all, join3};
use longshore_api::types::Incident;
use longshore_core::{GroupId, NodeId, Runtime};
use longshore_model::messages::names_host;
use longshore_model::operations::{CopyState, Kept, SessionId};
use longshore_model::projects::Project;

pub(super) use self::outage::Outage;
use self::outage::{Absence, AbsentHost, Need, Stranded};
use super::problems::Problem;
use crate::service::NodeApi;

/// How long `status` waits for other nodes and their proxies.
const ASK_TIMEOUT: Duration = Duration::from_millis(500);
/// Most hosts whose proxies are asked.
const PROXIES_ASKED_MAX: usize = 8;

/// The host of a service whose containers are all on absent hosts.
fn awaited_host<'a>(
    project: &Project,
    runs: impl Iterator<Item = &'a Kept>,
    absent: &BTreeSet<NodeId>,
) -> Option<NodeId> {
    // After a failover of its data, the log has released these containers, and has no new ones yet.
    if project.is_exclusive()
        && let Some(host) = project.vacated.intersection(absent).next()
    {
        return Some(*host);
    }

    let mut hosts: BTreeMap<&str, Vec<NodeId>> = BTreeMap::new();
    for run in runs.filter(|run| !run.stopped) {
        let Some(setup) = run.service() else { continue };
        let copies = run.wanted().map(|(_, copy)| copy);
        let open =
            copies.filter(|copy| !matches!(copy.state, CopyState::Completed | CopyState::Exited { .. }));
        hosts.entry(&setup.service).or_default().extend(open.map(|copy| copy.node));
    }
    let is_absent = |nodes: &Vec<NodeId>| nodes.iter().all(|node| absent.contains(node));
    hosts.into_values().filter(is_absent).find_map(|nodes| nodes.first().copied())
}

impl NodeApi {
    /// `None`: no host is away, and no volume has left with one.
    pub(super) async fn outage(&self) -> Option<Outage> {
        let (away, left) = self.core.group.with_state(|state| {
            let away = state.membership.members().map(|it| it.id).filter(|node| self.is_away(*node));
            let left = state.membership.all().filter(|it| !it.standing.is_member()).map(|it| it.id);
            (BTreeSet::from_iter(away), BTreeSet::from_iter(left))
        });
        if away.is_empty() && left.is_empty() {
            return None;
        }
        let (mut projects, without_data, mut hosts) = join3(
            self.stranded_with_data(&away | &left),
            self.stranded_services(&away),
            self.absent_hosts(&away),
        )
        .await;
        let with_data = BTreeSet::from_iter(projects.iter().map(|it| it.name.clone()));
        projects.extend(without_data.into_iter().filter(|it| !with_data.contains(&it.name)));
        let awaited = left.into_iter().filter(|node| projects.iter().any(|it| it.host == *node));
        hosts.extend(awaited.map(|id| AbsentHost { id, name: self.node_name(id), absence: Absence::Left }));
        let first = hosts.first()?.id;

        let lacks_a_quorum = self.router.lacks_a_quorum();
        let mut has_only_points = false;
        if with_data.is_empty() && !lacks_a_quorum {
            let only = Runtime::timeout(ASK_TIMEOUT, self.work.points.only_on(first)).await;
            has_only_points = only.is_ok_and(|points| points.is_ok_and(|points| !points.is_empty()));
        }
        let risks = self.work.projects.layers().at_risk();
        Some(Outage {
            hosts,
            projects,
            lacks_a_quorum,
            is_in_minority: self.router.has_lost_control(),
            has_only_points,
            images_recover: risks.iter().all(|risk| risk.copies > 0 && risk.why.is_none()),
        })
    }

    /// `problems`: all that the fleet has.
    pub(super) fn incident_of(&self, outage: &Outage, problems: &[Problem]) -> Option<Incident> {
        let (mut incident, others) = outage.fold(problems)?;
        incident.other_warnings = self.warnings(&others);
        incident.other_problems = self.health_with(others).problems;
        Some(incident)
    }

    async fn absent_hosts(&self, away: &BTreeSet<NodeId>) -> Vec<AbsentHost> {
        let host = async |(number, &id): (usize, &NodeId)| {
            let answer = Runtime::timeout(ASK_TIMEOUT, self.work.projects.hosting().proxy_answers(id));
            let is_on = number < PROXIES_ASKED_MAX && answer.await.unwrap_or(false);
            AbsentHost {
                id,
                name: self.node_name(id),
                absence: if is_on { Absence::OfNode } else { Absence::OfHost },
            }
        };
        let mut asked = Vec::new();
        for numbered in away.iter().enumerate() {
            asked.push(host(numbered));
        }
        join_all(asked).await
    }

    /// The sessions that have volumes on these hosts.
    async fn stranded_with_data(&self, absent: BTreeSet<NodeId>) -> Vec<Stranded> {
        let points = &self.work.points;
        let (mut runs, afar) =
            join(self.router.kept_with_volumes(true, ASK_TIMEOUT), points.gaps_afar()).await;
        let is_lost =
            |group| self.router.has_lost_quorum(group) && self.router.serving_replica(group).is_none();
        runs.extend(points.catalogued(is_lost).into_iter().flat_map(|entry| entry.runs));
        let mut gaps = [points.gaps_here(), afar].concat();
        Box::pin(points.ask_mirrors_about(&mut gaps)).await;

        let mut all: BTreeMap<&SessionId, Stranded> = BTreeMap::new();
        for run in &runs {
            let Some(&host) = absent.iter().find(|node| run.tied_to(**node).next().is_some()) else {
                continue;
            };
            let stranded = || {
                let (name, host_name) = (run.session.to_string(), self.node_name(host));
                // A session has further gaps, such as that of its copy outside the fleet.
                let gap = gaps.iter().find(|gap| gap.session == name && names_host(&gap.what, &host_name));
                let plain_run = run.service().is_none().then(|| run.run.to_string());
                let lacks_a_quorum = self.router.lacks_quorum_for(&run.session);
                Stranded { name, host, need: Need::Data { gap: gap.cloned(), plain_run }, lacks_a_quorum }
            };
            all.entry(&run.session).or_insert_with(stranded);
        }
        all.into_values().collect()
    }

    /// The projects with a service that runs only on these hosts.
    async fn stranded_services(&self, away: &BTreeSet<NodeId>) -> Vec<Stranded> {
        let Some(groups) = self.router.groups().ok().filter(|_| !away.is_empty()) else { return Vec::new() };
        let stranded = |project: &Project, host| Stranded {
            name: project.name.to_string(),
            host,
            need: if project.is_exclusive() { Need::Removal } else { Need::AnotherHost },
            lacks_a_quorum: self.router.lacks_quorum_for(&project.name),
        };
        let mut all = Vec::new();
        let mut far: Vec<GroupId> = Vec::new();
        for group in groups.groups() {
            match self.router.serving_replica(group) {
                Some(replica) => replica.with_state(|state| {
                    for project in state.projects().all().filter(|it| !it.is_test()) {
                        let host = awaited_host(project, state.operations().of_project(&project.name), away);
                        all.extend(host.map(|host| stranded(project, host)));
                    }
                }),
                None if self.router.has_lost_quorum(group) => {}
                None => far.push(group),
            }
        }
        if let Ok(Ok(infos)) = Runtime::timeout(ASK_TIMEOUT, self.router.projects_of(&far)).await {
            for info in infos {
                all.extend(
                    awaited_host(&info.project, info.runs.iter(), away)
                        .map(|host| stranded(&info.project, host)),
                );
            }
        }
        all.sort_by(|a, b| a.name.cmp(&b.name));
        all
    }
}

//! The words and commands of an incident, and which problems it explains. Pure.

use std::collections::BTreeSet;

use longshore_api::types::{Incident, IncidentProject, JobKind, JobSubmission};
use longshore_core::NodeId;
use longshore_model::messages::host_loss::{self, FailoverCommand};

use crate::points::{Gap, Points};
use crate::service::health::problems::{Code, Problem};
use crate::service::views::list_names;

/// Most projects that an incident lists.
const PROJECTS_MAX: usize = 100;
const RECOVER: &str = "longshore recover plan";

/// What is away.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Absence {
    /// Nothing answers there.
    OfHost,
    /// The host's proxy answers, so its containers may run.
    OfNode,
    /// It is no member any more.
    Left,
}

#[derive(Debug)]
pub(super) struct AbsentHost {
    pub(super) id: NodeId,
    pub(super) name: String,
    pub(super) absence: Absence,
}

/// What keeps a project from running elsewhere.
#[derive(Debug)]
pub(super) enum Need {
    /// `gap`: `None` if its group has not answered. `plain_run`: the id of a run outside projects.
    Data { gap: Option<Gap>, plain_run: Option<String> },
    /// It never runs twice, so it waits until its host is removed.
    Removal,
    /// The fleet moves it by itself, once a host fits.
    AnotherHost,
}

/// A project that waits for a host.
#[derive(Debug)]
pub(super) struct Stranded {
    pub(super) name: String,
    pub(super) host: NodeId,
    pub(super) need: Need,
    pub(super) lacks_a_quorum: bool,
}

/// The facts of an incident.
#[derive(Debug, Default)]
pub(in crate::service::health) struct Outage {
    /// Not empty. Members come first.
    pub(super) hosts: Vec<AbsentHost>,
    pub(super) projects: Vec<Stranded>,
    /// Some group has no quorum, so no node can be removed.
    pub(super) lacks_a_quorum: bool,
    /// This node may be the one that is cut off.
    pub(super) is_in_minority: bool,
    /// The first host has recovery points that no other has.
    pub(super) has_only_points: bool,
    /// The fleet makes the missing copies of images by itself.
    pub(super) images_recover: bool,
}

impl Outage {
    /// The members that were away when it was found.
    pub(in crate::service::health) fn members(&self) -> impl Iterator<Item = NodeId> {
        self.hosts.iter().filter(|host| host.absence != Absence::Left).map(|host| host.id)
    }

    /// Returns the incident, and the problems that it does not explain. `None`: no project waits,
    /// and an operator has muted the absence.
    pub(super) fn fold(&self, problems: &[Problem]) -> Option<(Incident, Vec<Problem>)> {
        if self.projects.is_empty() && problems.iter().any(|it| it.code == Code::NodesAway && it.is_muted) {
            return None;
        }
        let (explained, others): (Vec<_>, Vec<_>) =
            problems.iter().cloned().partition(|it| self.explains(it));
        let codes = BTreeSet::from_iter(explained.iter().map(|problem| problem.code));
        let mut incident = Incident::default();
        incident.hosts = self.hosts.iter().map(|host| host.name.clone()).collect();
        incident.summary = self.summary();
        incident.remedy = self.remedy();
        incident.projects =
            self.projects.iter().take(PROJECTS_MAX).filter_map(|it| self.advice(it)).collect();
        incident.codes = codes.into_iter().map(|code| code.name().to_owned()).collect();
        Some((incident, others))
    }

    fn host(&self, node: NodeId) -> Option<&AbsentHost> {
        self.hosts.iter().find(|host| host.id == node)
    }

    fn explains(&self, problem: &Problem) -> bool {
        let is_listed = |subject: &String| {
            self.projects.iter().any(|project| subject.split('/').next() == Some(&project.name))
        };
        let is_of_hosts = problem.nodes.iter().all(|node| self.host(*node).is_some());
        match problem.code {
            _ if problem.is_muted => false,
            Code::NodesAway | Code::VolumeAway | Code::VolumeLost | Code::WorkWaits => is_of_hosts,
            Code::NotProtected | Code::PointFailed | Code::ServicesShort => {
                !problem.subjects.is_empty() && problem.subjects.iter().all(is_listed)
            }
            // The voter of two hosts.
            Code::AllPeersAway => !self.lacks_a_quorum,
            Code::ImageAtRisk => self.images_recover && self.members().next().is_some(),
            _ => false,
        }
    }

    fn names(&self, is_meant: impl Fn(Absence) -> bool) -> Vec<&str> {
        self.hosts.iter().filter(|host| is_meant(host.absence)).map(|host| host.name.as_str()).collect()
    }

    fn has_data(&self) -> bool {
        self.projects.iter().any(|project| matches!(project.need, Need::Data { .. }))
    }

    fn summary(&self) -> String {
        let clause = |names: Vec<&str>, one, several| match names[..] {
            [] => None,
            [name] => Some(format!("{name} {one}")),
            _ => Some(format!("{} {several}", list_names(&names))),
        };
        let clauses = [
            clause(self.names(|it| it != Absence::Left), "does not respond", "do not respond"),
            clause(self.names(|it| it == Absence::Left), "has left the fleet", "have left the fleet"),
        ];
        let hosts = Vec::from_iter(clauses.into_iter().flatten()).join(", ");
        let is_unsure = self.is_in_minority || self.hosts.iter().any(|host| host.absence == Absence::OfNode);
        match (self.projects.len(), is_unsure) {
            (0, _) => hosts,
            (1, false) => format!("{hosts}, and 1 project is down"),
            (1, true) => format!("{hosts}, and 1 project may be down"),
            (count, false) => format!("{hosts}, and {count} projects are down"),
            (count, true) => format!("{hosts}, and {count} projects may be down"),
        }
    }

    /// Advises `node rm` only in a form that the fleet accepts.
    fn remedy(&self) -> String {
        let members = self.names(|it| it != Absence::Left);
        let Some(first) = members.first() else {
            return "The volumes there have left with it. Run the command of each project.".to_owned();
        };
        let (all, on) = (list_names(&members), self.names(|it| it == Absence::OfNode));
        let back = if on.is_empty() {
            format!("Bring {all} back if you can.")
        } else {
            format!("The proxy of {} still answers: start the node there.", list_names(&on))
        };
        let is_failing_over = |project: &Stranded| match &project.need {
            Need::Data { gap: Some(gap), .. } => host_loss::says_failing_over(&gap.what),
            _ => false,
        };
        let otherwise = if !self.projects.is_empty() && self.projects.iter().all(is_failing_over) {
            "Otherwise wait: each project is failing over.".to_owned()
        } else if self.has_data() {
            format!("Otherwise switch {all} off, and run the command of each project.")
        } else if self.lacks_a_quorum {
            format!("If that is not possible, see `{RECOVER}`.")
        } else if self.has_only_points {
            format!(
                "If {first} is gone for good, run `longshore node rm {first} --force`, which gives up the recovery \
                 points that only it has."
            )
        } else {
            format!("If {first} is gone for good, run `longshore node rm {first}`.")
        };
        format!("{back} {otherwise}")
    }

    fn advice(&self, project: &Stranded) -> Option<IncidentProject> {
        let (name, host) = (&project.name, self.host(project.host)?);
        let home = &host.name;
        let (what, command) = match &project.need {
            Need::Data { gap: Some(gap), .. } if gap.hint != Points::NO_WAY_BACK => way_back(gap, host),
            _ if project.lacks_a_quorum => {
                (format!("waits for {home}, and cannot move without a quorum"), RECOVER.to_owned())
            }
            Need::Data { gap: None, .. } => {
                (format!("its data is on {home}"), format!("longshore project inspect {name}"))
            }
            Need::Data { plain_run: Some(run), .. } => (
                format!(
                    "its data is only on {home}, and there is no recovery point; to give the container up"
                ),
                format!("longshore rm --force {run}"),
            ),
            Need::Data { plain_run: None, .. } => (
                format!(
                    "its data is only on {home}, and there is no recovery point; to start it with empty volumes, \
                     run in its folder"
                ),
                format!("longshore up --project {name} --move-without-data"),
            ),
            Need::Removal => {
                let order = if self.has_data() { ", after the projects with data have left it" } else { "" };
                let force = if self.has_only_points { " --force" } else { "" };
                (
                    format!("never runs twice, so it moves once you remove {home}{order}"),
                    format!("longshore node rm {home}{force}"),
                )
            }
            Need::AnotherHost => (
                "has no data, and moves by itself; to see what it waits for".to_owned(),
                format!("longshore ls {name}"),
            ),
        };
        let mut advice = IncidentProject::new(name.clone(), what, command);
        advice.job = failover_of(&advice.command);
        Some(advice)
    }
}

/// The request that a command sends, if it is a failover. The dashboard's button sends the same.
fn failover_of(command: &str) -> Option<JobSubmission> {
    let FailoverCommand { point, confirmed_off, .. } = FailoverCommand::parse(command)?;
    Some(JobSubmission { kind: JobKind::Failover, point, confirmed_off, ..JobSubmission::default() })
}

/// The gap's sentence, without the containers and the host, and its command.
fn way_back(gap: &Gap, host: &AbsentHost) -> (String, String) {
    let what = host_loss::without_containers_and_host(&gap.what, &host.name);
    // The remedy asks for this check. A host whose proxy answers is not off.
    let is_off = host.absence != Absence::OfNode;
    if is_off && let Some(failover) = FailoverCommand::parse(&gap.hint) {
        return (what.to_owned(), FailoverCommand { confirmed_off: true, ..failover }.to_string());
    }
    (what.to_owned(), gap.hint.clone())
}

#[cfg(test)]
mod tests {
    use super::*;

    const ASH: NodeId = NodeId(1);

    fn outage(absence: Absence, projects: Vec<Stranded>) -> Outage {
        let hosts = vec![AbsentHost { id: ASH, name: "ash".to_owned(), absence }];
        Outage { hosts, projects, images_recover: true, ..Outage::default() }
    }

    fn project(name: &str, need: Need) -> Stranded {
        Stranded { name: name.to_owned(), host: ASH, need, lacks_a_quorum: false }
    }

    fn with_data(name: &str, hint: &str) -> Stranded {
        let what = format!("{name}-db: ash does not respond, and the newest recovery point is 3m old");
        let gap = Gap { session: name.to_owned(), what, hint: hint.to_owned(), is_failure: true };
        project(name, Need::Data { gap: Some(gap), plain_run: None })
    }

    fn commands(outage: &Outage) -> Vec<String> {
        outage.fold(&[]).unwrap().0.projects.into_iter().map(|it| it.command).collect()
    }

    #[test]
    fn nobody_is_asked_to_act_while_all_projects_are_failing_over() {
        let what =
            host_loss::about_containers(&["db".into()], &host_loss::failing_over("ash", "birch", "so"));
        let gap = Gap { session: "shop".into(), what, hint: String::new(), is_failure: false };
        let mut dead =
            outage(Absence::OfHost, vec![project("shop", Need::Data { gap: Some(gap), plain_run: None })]);
        assert!(dead.remedy().ends_with("wait: each project is failing over."), "{}", dead.remedy());
        dead.projects.push(with_data("notes", "longshore project failover notes"));
        assert!(dead.remedy().ends_with("run the command of each project."), "{}", dead.remedy());
    }

    #[test]
    fn each_project_gets_the_command_that_fits_it() {
        let projects = || {
            vec![
                with_data("notes", "longshore project failover notes"),
                with_data("wiki", Points::NO_WAY_BACK),
                project("worker", Need::Removal),
                Stranded { lacks_a_quorum: true, ..with_data("far", Points::NO_WAY_BACK) },
            ]
        };
        let dead = outage(Absence::OfHost, projects());
        let expected = [
            "longshore project failover notes --confirmed-off",
            "longshore up --project wiki --move-without-data",
            "longshore node rm ash",
            RECOVER,
        ];
        assert_eq!(commands(&dead), expected);
        let (incident, _) = dead.fold(&[]).unwrap();
        assert_eq!(incident.summary, "ash does not respond, and 4 projects are down");
        assert_eq!(incident.projects[0].what, "the newest recovery point is 3m old");
        assert!(!incident.remedy.contains("node rm"), "{}", incident.remedy);

        let stopped = outage(Absence::OfNode, projects());
        assert_eq!(commands(&stopped)[0], "longshore project failover notes");
        assert!(stopped.summary().ends_with("may be down") && stopped.remedy().contains("start the node"));
    }

    #[test]
    fn only_a_failover_comes_with_its_request() {
        let projects = vec![
            with_data("notes", "longshore project failover notes --point pt-1-2"),
            with_data("wiki", Points::NO_WAY_BACK),
        ];
        let (incident, _) = outage(Absence::OfHost, projects).fold(&[]).unwrap();
        let job = incident.projects[0].job.as_ref().unwrap();
        assert_eq!(
            (job.kind, job.point.as_deref(), job.confirmed_off),
            (JobKind::Failover, Some("pt-1-2"), true)
        );
        assert_eq!(incident.projects[1].job, None);
    }

    #[test]
    fn removal_is_advised_as_the_fleet_accepts_it() {
        let idle = || outage(Absence::OfHost, Vec::new());
        assert!(idle().remedy().ends_with("`longshore node rm ash`."));
        assert!(Outage { has_only_points: true, ..idle() }.remedy().contains("node rm ash --force`"));
        assert!(!Outage { lacks_a_quorum: true, ..idle() }.remedy().contains("node rm"));
    }

    #[test]
    fn only_what_follows_from_the_absence_is_folded() {
        let problem = |code| Problem::new(code, "it is broken", "");
        let explained = [
            problem(Code::NodesAway).of([ASH]),
            problem(Code::VolumeAway).of([ASH]),
            problem(Code::NotProtected).about(["notes"]),
            problem(Code::ImageAtRisk),
            problem(Code::ServicesShort).about(["notes/web"]),
        ];
        let others = [
            problem(Code::VolumeAway).of([NodeId(2)]),
            problem(Code::NotProtected).about(["blog"]),
            problem(Code::ServicesShort).about(["blog/web", "notes/web"]),
            problem(Code::NoLeader),
        ];
        let outage = outage(Absence::OfHost, vec![with_data("notes", "longshore project failover notes")]);
        let (incident, left) = outage.fold(&[&explained[..], &others].concat()).unwrap();
        assert_eq!(incident.codes, explained.map(|it| it.code.name()));
        assert_eq!(left, others);
    }

    #[test]
    fn muted_absence_is_an_incident_only_while_a_project_waits() {
        let muted = [Problem { is_muted: true, ..Problem::new(Code::NodesAway, "", "").of([ASH]) }];
        assert!(outage(Absence::OfHost, Vec::new()).fold(&muted).is_none());
        assert!(outage(Absence::OfHost, vec![project("worker", Need::Removal)]).fold(&muted).is_some());
    }
}

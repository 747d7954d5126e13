//! Collects what a forecast must know from the groups and the hosts. What does not answer is noted.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::{BoxFuture, join4};
use futures_util::{FutureExt, StreamExt, stream};
use longshore_api::types::ApiError;
use longshore_api::what_if::words::listed;
use longshore_core::detector::PeerState;
use longshore_core::{GroupId, NodeId, Runtime};
use longshore_model::operations::{CopyState, SessionId};
use longshore_model::projects::Hosts;
use longshore_what_if::{Application, Fleet, Front, Group, service_of};

use crate::fleet::presence::thresholds::{PROJECTS_MOVE_AFTER, RUNS_MOVE_AFTER};
use crate::ports::EdgeProgram;
use crate::service::NodeApi;
use crate::service::health::problems::Code;
use crate::service::keys::router_error;

const ASKED_AT_ONCE: usize = 32;
/// For all groups, and again for all hosts.
const PATIENCE: Duration = Duration::from_secs(4);

/// How much a survey asks the groups and the hosts.
#[derive(PartialEq)]
pub(super) enum Detail {
    /// As `Projects`, but leaves out those that cannot change what happens to this one.
    Project(SessionId),
    /// Enough to tell what stops and what is lost. It asks no guard or proxy, and measures no
    /// memory.
    Projects,
    Full,
}

/// The answers that arrive in time.
pub(super) async fn answers<T>(questions: Vec<BoxFuture<'_, Option<T>>>) -> Vec<T> {
    let all = stream::iter(questions).buffer_unordered(ASKED_AT_ONCE).take_until(Runtime::sleep(PATIENCE));
    all.collect::<Vec<_>>().await.into_iter().flatten().collect()
}

impl NodeApi {
    pub(super) async fn survey_fleet(&self, detail: Detail) -> Result<Fleet, ApiError> {
        let is_current = self.linearize_briefly().await;
        let mut fleet = self.known_here()?;
        let few = match &detail {
            Detail::Project(name) => self.project_with_companions(name).await,
            Detail::Projects | Detail::Full => None,
        };
        let (mut all, unread) = match few {
            Some(few) => (few, BTreeSet::new()),
            None => self.read_groups(&mut fleet).await,
        };

        let is_full = detail == Detail::Full;
        let measured = if is_full { &all[..] } else { &[] };
        let (memory, unguarded, front, supplies) = join4(
            self.memory_in(measured),
            self.unguarded(measured),
            async { if is_full { self.survey_front(&fleet.hosts).await } else { Front::default() } },
            self.supplies_of(&all),
        )
        .await;
        for (at, service, bytes) in memory {
            all[at].memory_bytes.entry(service).and_modify(|most| *most = bytes.max(*most)).or_insert(bytes);
        }
        all.iter_mut().zip(supplies).for_each(|(it, supplies)| it.supplies = supplies);
        (fleet.unguarded, fleet.front) = (unguarded, front);
        fleet.set_applications(all);
        fleet.unknown = self.doubts(&fleet, &unread);
        fleet.unknown.extend((!is_current).then(|| {
            "the control group does not answer, so hosts and replicas may have changed.".to_owned()
        }));
        Ok(fleet)
    }

    /// Returns all applications, and the groups that have not answered. Notes the number of each
    /// group's keys in `fleet`.
    async fn read_groups(&self, fleet: &mut Fleet) -> (Vec<Application>, BTreeSet<GroupId>) {
        let mut unread =
            BTreeSet::from_iter(fleet.groups.keys().copied().filter(|it| *it != GroupId::CONTROL));
        let asked = unread
            .iter()
            .filter(|it| !self.router.has_lost_quorum(**it))
            .map(|it| self.read_group(*it).boxed());

        let mut all = Vec::new();
        for (group, keys, applications) in answers(asked.collect()).await {
            unread.remove(&group);
            fleet.groups.entry(group).or_default().keys = keys;
            all.extend(applications);
        }
        (all, unread)
    }

    fn known_here(&self) -> Result<Fleet, ApiError> {
        let hosts = Hosts { unix_ms: None, ..self.work.projects.hosts() };
        let (points, members) = (&self.work.points, || hosts.states.keys().copied());
        let control = (GroupId::CONTROL, self.core.group.status().voters.iter().map(|it| it.node).collect());
        let groups =
            self.router.groups().map_err(router_error)?.groups().map(|it| (it, self.router.members(it)));
        Ok(Fleet {
            silent: members().filter(|it| self.core.peer_state(*it) != PeerState::Alive).collect(),
            silent_ms: members()
                .filter_map(|it| Some((it, points.presence().silent_for(it)?.as_millis() as u64)))
                .collect(),
            groups: groups
                .chain([control])
                .map(|(group, voters)| (group, Group { voters, keys: 0 }))
                .collect(),
            can_fail_over: points.can_fail_over(),
            timings: members().map(|it| (it, points.leases().timing_of(it))).collect(),
            move_after_ms: PROJECTS_MOVE_AFTER.as_millis() as u64,
            replace_after_ms: RUNS_MOVE_AFTER.as_millis() as u64,
            patience_ms: members()
                .map(|it| (it, points.presence().patience(it, RUNS_MOVE_AFTER).as_millis() as u64))
                .collect(),
            hosts,
            ..Fleet::default()
        })
    }

    fn doubts(&self, fleet: &Fleet, unread: &BTreeSet<GroupId>) -> Vec<String> {
        let is_detoured = |node| {
            self.core.group.with_state(|state| {
                state.troubles.of(node).iter().any(|it| it.code == Code::LinkBroken.name())
            })
        };
        let hosts = |is: &dyn Fn(NodeId) -> bool| {
            Vec::from_iter(fleet.hosts.candidates.iter().filter(|it| is(it.node)).map(|it| it.name.clone()))
        };
        let all = [
            ("no answer from", hosts(&|it| fleet.silent.contains(&it)), "a silent host counts as dead"),
            (
                "no answer from",
                unread.iter().map(ToString::to_string).collect(),
                "the projects of a silent group are left out",
            ),
            ("a link is broken at", hosts(&is_detoured), "a further fault can part more hosts than it seems"),
        ];
        all.into_iter()
            .filter(|(_, names, _)| !names.is_empty())
            .map(|(what, names, so)| format!("{what} {}; {so}.", listed(&names)))
            .collect()
    }

    /// For each container: the place of its application, its service, and its bytes.
    async fn memory_in(&self, all: &[Application]) -> Vec<(usize, String, u64)> {
        let mut by_node: BTreeMap<NodeId, Vec<_>> = BTreeMap::new();
        for (at, run) in all.iter().enumerate().flat_map(|(at, it)| it.copy.runs().map(move |run| (at, run)))
        {
            for copy in run.copies.iter().filter(|it| self.core.is_alive(it.node)) {
                if let CopyState::Up { container, .. } = &copy.state {
                    by_node.entry(copy.node).or_default().push((container.clone(), (at, service_of(run))));
                }
            }
        }
        let asked = by_node.into_iter().map(|(node, containers)| async move {
            let (ids, owners): (_, Vec<_>) = containers.into_iter().unzip();
            let used = owners.into_iter().zip(self.work.scaler.memory_at(node, ids).await?);
            Some(Vec::from_iter(used.filter_map(|((at, service), bytes)| Some((at, service, bytes?)))))
        });
        answers(asked.map(FutureExt::boxed).collect()).await.concat()
    }

    async fn unguarded(&self, all: &[Application]) -> BTreeSet<NodeId> {
        let homes = BTreeSet::from_iter(all.iter().filter_map(Application::home));
        let ask = |node| {
            async move {
                (self.core.is_alive(node) && self.work.points.cover_at(node, None).await.is_ok())
                    .then_some(node)
            }
            .boxed()
        };
        &homes - &BTreeSet::from_iter(answers(homes.iter().copied().map(ask).collect()).await)
    }

    async fn survey_front(&self, hosts: &Hosts) -> Front {
        let (now_ms, has_address_command) =
            (Runtime::unix_time_ms(), self.work.outside.edge.has(EdgeProgram::Addresses));
        let front = self.ingress(|it| Front {
            has_names: !it.owners.is_empty(),
            float: it.settings.float.zip(it.holder),
            can_hold: BTreeSet::new(),
            has_address_command,
            certified_ms: it
                .owners
                .keys()
                .filter_map(|name| {
                    Some(it.certificate_for(name, now_ms)?.not_after_ms.saturating_sub(now_ms))
                })
                .min(),
        });
        let probes = self.ingress_probes();
        let asked = Vec::from_iter(
            hosts.states.keys().filter(|_| front.float.is_some()).map(|node| probes.as_holder(*node).boxed()),
        );
        let can_hold = answers(asked).await.into_iter().collect();
        Front { can_hold, ..front }
    }
}

//! What is not protected by recovery points, in words for `longshore status`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bincode::Decode;
use futures_util::future::join_all;
use longshore_core::machine::LogTime;
use longshore_core::{FormatLevel, GroupId, NodeId, Runtime};
use longshore_model::control::LeaseState;
use longshore_model::messages::host_loss::{self, DOES_NOT_RESPOND, FailoverCommand};
use longshore_model::operations::{Kept, SessionId};
use longshore_model::sessions::PointReason;
use longshore_model::sessions::SessionInfo;
use longshore_model::sessions::{
    Consistency, FAILOVERS_MAX, FAILOVERS_WITHIN_MS, Point, Session, Stays, Step, Task,
};

use super::Points;
use super::calls::Call;
use super::offsite::CopyFact;
pub(crate) use super::uncovered::Gap;
use super::uncovered::in_words;

/// How long `status` waits for other nodes.
const ASK_TIMEOUT: Duration = Duration::from_millis(300);
/// A failover that is due within this time needs no operator.
const HASTENED_WITHIN_MS: u64 = 15_000;
/// Most gaps that a node tells.
const GAPS_MAX: usize = 1_000;

pub(super) fn mib(bytes: u64) -> String {
    format!("{} MiB", bytes.div_ceil(1 << 20))
}

impl Points {
    /// The gap of a session that has these stateful runs, if any.
    pub(crate) fn gap(
        &self,
        name: &SessionId,
        session: Option<&Session>,
        runs: &[&Kept],
        now: LogTime,
    ) -> Option<Gap> {
        let home = runs.first()?.copies[0].node;
        let names: Vec<String> = runs.iter().map(|run| run.spec.container_name(run.run, 0)).collect();
        // `status` fails only for protection that a user has asked for.
        let is_asked_for = !session.is_some_and(Session::has_only_default);
        let gap = |what: String, hint: String, is_failure: bool| {
            Some(Gap {
                session: name.to_string(),
                what: host_loss::about_containers(&names, &what),
                hint,
                is_failure: is_failure && is_asked_for,
            })
        };
        let newest = session.and_then(Session::newest);
        let age_ms = session.zip(newest).map(|(session, it)| self.age_ms(session, it.taken, it.unix_ms, now));
        let state = age_ms.map_or("there is no recovery point".to_owned(), |ms| {
            format!("the newest recovery point is {} old", in_words(ms))
        });
        let policy = session.and_then(|session| session.policy);
        let is_failing_over =
            session.is_some_and(|session| session.job.as_ref().is_some_and(|job| job.node() != home));
        if let Some(job) = session.and_then(|session| session.job.as_ref())
            && matches!(job.task, Task::AutoFailover { .. })
            && job.target != home
        {
            let from = self.name(home);
            let to = self.name(job.target);
            let wait_ms = session.map_or(0, |session| self.leases.term_of(session, home).wait_ms);
            let silent_ms = self.presence.silent_for(home).map_or(wait_ms, |time| time.as_millis() as u64);
            if silent_ms + HASTENED_WITHIN_MS < wait_ms && *job.is_bounded && job.step == Step::Fence {
                let wait = in_words(wait_ms);
                let state = format!("{state}; it fails over to {to} after {wait} of silence");
                let what = host_loss::host_is_away(&from, DOES_NOT_RESPOND, &state);
                return gap(what, FailoverCommand::new(name).to_string(), false);
            }
            let what = format!("it is failing over from {from} to {to}, and {state}");
            return gap(what, format!("longshore project inspect {name}"), false);
        }
        let lease = session.and_then(|session| self.lease_of(session, home));
        let has_given_up = lease.is_some_and(|(_, state)| state == LeaseState::Closed);
        let is_lost = (has_given_up || !self.responds(home)) && !is_failing_over;
        longshore_core::mutant!("advise-a-point-of-a-dead-host" => if is_lost {
            return gap(state, format!("longshore point create {name}"), true);
        });
        if is_lost {
            let (what, hint) = self.loss_of(home, state, session, (runs, now));
            return gap(what, hint, policy.is_some());
        }
        let gap = |what, hint, is_failure| match self.router.lacks_quorum_for(name) {
            true => gap(what, "longshore recover plan".to_owned(), is_failure),
            false => gap(what, hint, is_failure),
        };
        let Some((session, policy)) = session.zip(policy) else {
            let hint = format!("longshore project set {name} --points every=15m,keep=24h");
            let is_project = runs.iter().any(|run| run.service().is_some());
            return gap(format!("{state}, and {}", self.why_no_schedule(session, is_project)), hint, false)
                .filter(|_| session.is_none_or(|s| s.ttl_ms.is_none()));
        };
        let is_scattered = runs.iter().any(|run| run.copies.len() > 1 || run.copies[0].node != home);
        let scattered = is_scattered.then(|| longshore_model::sessions::SessionError::Scattered.to_string());
        let error = scattered.or_else(|| session.last_attempt.as_ref()?.error.clone());
        let damaged = session.points.iter().filter(|point| point.is_damaged).count();
        if error.is_some() || age_ms.unwrap_or(now.0.saturating_sub(session.changed.0)) > 2 * policy.every_ms
        {
            let why = error.map_or_else(String::new, |error| format!(": {error}"));
            let what = format!("{state} (policy: {}){why}", in_words(policy.every_ms));
            // A point by hand would not keep the limits of the default.
            let verb = if session.has_default_schedule() { "project inspect" } else { "point create" };
            return gap(what, format!("longshore {verb} {name}"), true);
        }
        if damaged > 0 {
            let what = format!("{damaged} of {} recovery points are damaged", session.points.len());
            return gap(what, format!("longshore point ls {name}"), newest.is_none());
        }
        if let Some(volume) = newest.and_then(|point| session.uncovered(point, runs)) {
            return gap(
                format!("no recovery point has the volume {volume} yet"),
                format!("longshore point create {name}"),
                true,
            );
        }
        if let Some((before, after)) = session.shrinkage() {
            let size = |bytes| if bytes < 1 << 20 { format!("{bytes} bytes") } else { mib(bytes) };
            let then = size(before.bytes);
            let since = size(after.bytes);
            let what = format!(
                "the recovery point {} has {then}, and the next only {since}, so it is kept; restore it, or else release it",
                before.id
            );
            return gap(what, format!("longshore point pin --off {}", before.id), false);
        }
        let is_away = |point: &&Point| !point.complete().any(|node| self.responds(node));
        if let Some(old) = session.points.iter().find(is_away).filter(|_| !newest.iter().any(is_away)) {
            let what = format!("no holder of the recovery point {} responds", old.id);
            return gap(what, format!("longshore point ls {name}"), false);
        }
        let Some(newest) = newest else {
            return gap(
                "the first recovery point is not complete yet".to_owned(),
                format!("longshore project inspect {name}"),
                false,
            );
        };
        let clones_slowly = u64::from(newest.paused_ms) * 2 > session.backup.settings.pause_ms;
        if policy.consistency == Consistency::Clone && clones_slowly {
            let what = format!(
                "cloning its files took {} ms, over half of the longest pause; defragment them, with xfs_fsr or `btrfs filesystem defragment`",
                newest.paused_ms
            );
            return gap(what, format!("longshore point create {name}"), false);
        }
        let others: Vec<NodeId> = newest.complete().filter(|node| self.responds(*node)).collect();
        match others[..] {
            [] => gap(
                "no holder of the newest recovery point responds".to_owned(),
                "longshore node ls".to_owned(),
                true,
            ),
            [one] => {
                let (what, hint) = self.single_holder(newest, one);
                gap(what, hint.to_owned(), false)
            }
            _ if is_failing_over => None,
            _ => self.why_it_stays(session, runs, home, now).and_then(|why| {
                let hint = format!("longshore project inspect {name}");
                gap(format!("it would not fail over by itself: {why}"), hint, false)
            }),
        }
    }

    /// The end of a sentence about a session without a schedule.
    fn why_no_schedule(&self, session: Option<&Session>, is_project: bool) -> &'static str {
        if session.is_some_and(Session::has_declined_backups) {
            "none is planned, since its backups were turned off"
        } else if !is_project {
            "none is planned"
        } else if self.has_default_backups() {
            "its default backups begin once it is deployed"
        } else {
            "none is planned; `longshore project defaults --backups on` backs up all projects"
        }
    }

    /// What to say and to do if `home` cannot run a session. `state`: that of its points.
    fn loss_of(
        &self,
        home: NodeId,
        state: String,
        session: Option<&Session>,
        (runs, now): (&[&Kept], LogTime),
    ) -> (String, String) {
        let how = match (self.is_member(home), self.responds(home)) {
            (false, _) => "has left the fleet",
            (true, false) => DOES_NOT_RESPOND,
            (true, true) if self.presence.engineless_for(home).is_some() => "has no Docker engine",
            (true, true) => "has lost its lease",
        };
        let stays = session.and_then(|session| self.why_it_stays(session, runs, home, now));
        let stays = stays.map_or_else(String::new, |why| format!("; no automatic failover: {why}"));
        let restorable = session.and_then(|session| session.restorable().next());
        let (state, hint) = match (session.and_then(|session| self.way_back(session)), restorable) {
            (Some(hint), Some(point)) if point.reason == PointReason::Import => {
                ("a recovery point was imported".to_owned(), hint.to_string())
            }
            (Some(hint), _) => (state, hint.to_string()),
            (None, Some(_)) => {
                ("no holder of a recovery point responds".to_owned(), "longshore node ls".to_owned())
            }
            (None, None) => (state, Self::NO_WAY_BACK.to_owned()),
        };
        (host_loss::host_is_away(&self.name(home), how, &format!("{state}{stays}")), hint)
    }

    /// Why a session with `--failover auto` cannot have one at present.
    fn why_it_stays(&self, session: &Session, runs: &[&Kept], home: NodeId, now: LogTime) -> Option<String> {
        session.failover.as_ref()?;
        Some(
            match (
                session.epoch_at(home),
                session.failover_point_from(&self.failover_view(None), runs, home, now),
            ) {
                (None, _) if !self.can_fail_over() => {
                    "that needs three hosts, and three replicas of each group".to_owned()
                }
                (None, _) if !self.responds(home) => {
                    "it was suspended when the node stopped, or earlier, so that no write is lost".to_owned()
                }
                (None, _) if !self.leases.could_fail_over(&session.name, home) => {
                    format!("the other hosts have no majority without {}", self.name(home))
                }
                (_, Err(Stays::NoPoint)) => "its present data has no recovery point yet".to_owned(),
                (_, Err(Stays::LosesMoreThan(ms))) => format!("more than {} would be lost", in_words(ms)),
                (_, Err(Stays::TooOften)) => {
                    format!("it has had {FAILOVERS_MAX} within {}", in_words(FAILOVERS_WITHIN_MS))
                }
                (None, Ok(_)) => format!("the guard of {} does not watch it", self.name(home)),
                (Some(epoch), Ok(_)) => {
                    let task = Task::AutoFailover { epoch };
                    let last = session.ended.last().filter(|last| last.task == task && !self.responds(home));
                    format!("the last attempt has failed: {}", last?.error.as_ref()?)
                }
            },
        )
    }

    /// According to this node's replicas of these groups.
    pub(super) fn gaps_of(&self, groups: &[GroupId]) -> Vec<Gap> {
        let mut gaps = Vec::new();
        for &group in groups {
            let Some(replica) = self.router.serving_replica(group) else { continue };
            let now = replica.log_time();
            replica.with_state(|state| {
                let mut runs: BTreeMap<&SessionId, Vec<&Kept>> = BTreeMap::new();
                for run in state.operations().kept().filter(|run| !run.volumes().is_empty()) {
                    runs.entry(&run.session).or_default().push(run);
                }
                for (name, runs) in &runs {
                    let gap = self.gap(name, state.sessions().get(name), runs, now);
                    gaps.extend(gap.map(|gap| self.with_obstacles(gap, state, runs)));
                }
                let basis = (state.work_version(), self.core.group.version());
                gaps.extend_from_slice(&self.uncovered.of(group).get(basis, || self.uncovered_in(state)));
                for session in state.sessions().all() {
                    gaps.extend(super::last_points::lacking_data(session));
                    gaps.extend(self.offsite_gap(
                        session,
                        state.projects().get(&session.name).is_some(),
                        now,
                    ));
                }
            });
        }
        gaps.sort_by_key(|gap| !gap.is_failure);
        gaps.truncate(GAPS_MAX);
        gaps
    }

    /// Those in groups with a replica on this node, and in groups of which no replica responds.
    pub(crate) fn gaps_here(&self) -> Vec<Gap> {
        let groups = self.router.groups().map(|groups| groups.groups().collect::<Vec<_>>());
        let mut gaps = [self.gaps_of(&groups.unwrap_or_default()), self.snapshot_gaps()].concat();
        for entry in self.catalogued(|group| {
            self.router.has_lost_quorum(group) && self.router.living_replicas(group).is_empty()
        }) {
            let SessionInfo { session, runs, now, .. } = entry.into_session(Runtime::unix_time_ms());
            gaps.extend(self.gap(&session.name, Some(&session), &Vec::from_iter(&runs), now));
        }
        gaps
    }

    /// Those in the other groups.
    pub(crate) async fn gaps_afar(self: &Arc<Self>) -> Vec<Gap> {
        self.ask_far_groups(FormatLevel::V0_10, |groups| Call::Gaps { groups }).await
    }

    /// The sessions of all groups that should have a copy outside the fleet.
    pub(crate) async fn copies(self: &Arc<Self>) -> Vec<CopyFact> {
        let groups = self.router.groups().map(|groups| groups.groups().collect::<Vec<_>>());
        let mut all = self.copies_of(&groups.unwrap_or_default());
        all.extend(self.ask_far_groups(FormatLevel::V0_21, |groups| Call::Copies { groups }).await);
        all
    }

    /// Asks about the groups without a replica here. Leaves out those that do not answer at once.
    pub(super) async fn ask_far_groups<T: Decode<()>>(
        self: &Arc<Self>,
        since: FormatLevel,
        call: fn(Vec<GroupId>) -> Call,
    ) -> Vec<T> {
        let mut by_node: BTreeMap<NodeId, Vec<GroupId>> = BTreeMap::new();
        let groups = self.router.groups().ok().filter(|_| self.router.knows(since));
        for group in groups.iter().flat_map(|groups| groups.groups()) {
            if let (None, Some(node)) =
                (self.router.serving_replica(group), self.router.living_replicas(group).first())
            {
                by_node.entry(*node).or_default().push(group);
            }
        }
        let ask = |(node, groups)| Runtime::timeout(ASK_TIMEOUT, self.ask::<Vec<T>>(node, call(groups)));
        join_all(by_node.into_iter().map(ask)).await.into_iter().flatten().flatten().flatten().collect()
    }
}

//! Finds *gaps*: the ways in which recovery points fail to protect a session's data, in words for
//! `longshore status`.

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
use longshore_model::partition::PartitionState;
use longshore_model::sessions::{
    Consistency, FAILOVERS_MAX, FAILOVERS_WITHIN_MS, Point, PointReason, Session, SessionError, SessionInfo,
    Stays, Step, Task,
};

use super::Points;
use super::calls::Call;
use super::last_points::lacking_data;
use super::offsite::CopyFact;
pub(crate) use super::uncovered::Gap;
use super::uncovered::{StateVersions, in_words};

/// How long `status` waits for other nodes.
const ASK_TIMEOUT: Duration = Duration::from_millis(300);
/// A failover that is due within this time needs no operator.
const HASTENED_WITHIN_MS: u64 = 15_000;
/// Most gaps that a node reports.
const GAPS_MAX: usize = 1_000;
const MIB: u64 = 1 << 20;

pub(super) fn mib(bytes: u64) -> String {
    format!("{} MiB", bytes.div_ceil(MIB))
}

/// A session with volumes, whose protection is being examined.
struct Examined<'a> {
    name: &'a SessionId,
    /// `None`: its runs have no record of a session yet.
    session: Option<&'a Session>,
    /// Those with volumes. There is at least one.
    runs: &'a [&'a Kept],
    /// The node of the first run.
    home: NodeId,
    now: LogTime,
    /// Of its newest point.
    age_ms: Option<u64>,
}

impl Examined<'_> {
    /// The age of its newest point, as a clause.
    fn freshness(&self) -> String {
        match self.age_ms {
            Some(age_ms) => format!("the newest recovery point is {} old", in_words(age_ms)),
            None => "there is no recovery point".to_owned(),
        }
    }

    /// A command that takes the session's name, such as `point create`.
    fn command(&self, words: &str) -> String {
        format!("longshore {words} {}", self.name)
    }

    /// Whether a job is at work on another node than the home.
    fn is_failing_over(&self) -> bool {
        let job = self.session.and_then(|session| session.job.as_ref());
        job.is_some_and(|job| job.node() != self.home)
    }
}

/// A [`Gap`] that does not name its session and containers yet.
struct Finding {
    what: String,
    hint: String,
    is_failure: bool,
}

impl Finding {
    fn warning(what: impl Into<String>, hint: impl Into<String>) -> Self {
        Self { what: what.into(), hint: hint.into(), is_failure: false }
    }

    fn failure(what: impl Into<String>, hint: impl Into<String>) -> Self {
        Self { what: what.into(), hint: hint.into(), is_failure: true }
    }
}

/// Reports that scheduled points fail, or that the newest one is older than two intervals.
fn late_point(examined: &Examined<'_>, session: &Session) -> Option<Finding> {
    let every_ms = session.policy?.every_ms;
    // A point needs all containers with volumes on one node, and only one copy of each.
    let is_scattered =
        examined.runs.iter().any(|run| run.copies.len() > 1 || run.copies[0].node != examined.home);
    let error = if is_scattered {
        Some(SessionError::Scattered.to_string())
    } else {
        session.last_attempt.as_ref().and_then(|attempt| attempt.error.clone())
    };
    // Without any point, count from the last change of the session.
    let unsaved_ms = examined.age_ms.unwrap_or(examined.now.0.saturating_sub(session.changed.0));
    if error.is_none() && unsaved_ms <= 2 * every_ms {
        return None;
    }

    let why = error.map_or_else(String::new, |error| format!(": {error}"));
    let what = format!("{} (policy: {}){why}", examined.freshness(), in_words(every_ms));
    // A point by hand would not keep the limits of the default backups, so do not advise one.
    let words = if session.has_default_schedule() { "project inspect" } else { "point create" };
    Some(Finding::failure(what, examined.command(words)))
}

/// Reports damaged points. That is a failure only if no intact point of the session's own is left.
fn damaged_points(examined: &Examined<'_>, session: &Session) -> Option<Finding> {
    let damaged = session.points.iter().filter(|point| point.is_damaged).count();
    if damaged == 0 {
        return None;
    }
    Some(Finding {
        what: format!("{damaged} of {} recovery points are damaged", session.points.len()),
        hint: examined.command("point ls"),
        is_failure: session.newest().is_none(),
    })
}

/// Whether a user has chosen a mirror in place of backups, and the mirror has all data.
fn relies_on_its_mirror(examined: &Examined<'_>, session: &Session) -> bool {
    let is_in_sync = session.whole_image(examined.runs).is_some_and(|image| image.mirror_in_sync().is_some());
    session.has_declined_backups() && is_in_sync
}

fn unsaved_volume(examined: &Examined<'_>, session: &Session) -> Option<Finding> {
    let volume = session.uncovered(session.newest()?, examined.runs)?;
    let what = format!("no recovery point has the volume {volume} yet");
    Some(Finding::failure(what, examined.command("point create")))
}

/// A point is far smaller than the one before it, so the volumes may have been emptied.
fn shrunken_point(session: &Session) -> Option<Finding> {
    let (before, after) = session.shrinkage()?;
    let size = |bytes| if bytes < MIB { format!("{bytes} bytes") } else { mib(bytes) };
    let what = format!(
        "the recovery point {} has {}, and the next only {}, so it is kept; restore it, or else release it",
        before.id,
        size(before.bytes),
        size(after.bytes)
    );
    Some(Finding::warning(what, format!("longshore point pin --off {}", before.id)))
}

/// Cloning slows down as files fragment, until it no longer fits into the pause.
fn slow_clones(examined: &Examined<'_>, session: &Session, newest: &Point) -> Option<Finding> {
    let clones = session.policy?.consistency == Consistency::Clone;
    let took_half_the_limit = u64::from(newest.paused_ms) * 2 > session.backup.settings.pause_ms;
    if !clones || !took_half_the_limit {
        return None;
    }
    let what = format!(
        "cloning its files took {} ms, over half of the longest pause; defragment them, with xfs_fsr or \
         `btrfs filesystem defragment`",
        newest.paused_ms
    );
    Some(Finding::warning(what, examined.command("point create")))
}

impl Points {
    /// The most urgent gap in the protection of a session's data, if there is any. `runs` are its
    /// containers with volumes. `session` is `None` if they have no record of a session yet.
    pub(crate) fn gap(
        &self,
        name: &SessionId,
        session: Option<&Session>,
        runs: &[&Kept],
        now: LogTime,
    ) -> Option<Gap> {
        let home = runs.first()?.copies[0].node;
        let age_ms = session.and_then(|session| {
            let newest = session.newest()?;
            Some(self.age_ms(session, newest.taken, newest.unix_ms, now))
        });
        let finding = self.most_urgent(&Examined { name, session, runs, home, now, age_ms })?;

        let containers = Vec::from_iter(runs.iter().map(|run| run.spec.container_name(run.run, 0)));
        // `status` fails only for protection that a user has asked for.
        let is_lost_with_a_mirror =
            session.is_some_and(|session| session.mirror_setting().is_some()) && !self.responds(home);
        let is_asked_for = is_lost_with_a_mirror || !session.is_some_and(Session::has_only_default);
        Some(Gap {
            session: name.to_string(),
            what: host_loss::about_containers(&containers, &finding.what),
            hint: finding.hint,
            is_failure: finding.is_failure && is_asked_for,
        })
    }

    /// The first that applies: a failover under way, a lost host, or a flaw in the session's points
    /// or their schedule. `None`: the data is protected.
    fn most_urgent(&self, examined: &Examined<'_>) -> Option<Finding> {
        if let Some(finding) = self.running_failover(examined) {
            return Some(finding);
        }

        // A host whose lease is closed may still respond, but must not run the containers.
        let lease = examined.session.and_then(|session| self.lease_of(session, examined.home));
        let is_lease_closed = lease.is_some_and(|(_, state)| state == LeaseState::Closed);
        let is_lost = (is_lease_closed || !self.responds(examined.home)) && !examined.is_failing_over();
        // Planted bug: `status` advises taking a point of a host that is lost.
        longshore_core::mutant!("advise-a-point-of-a-dead-host" => if is_lost {
            return Some(Finding::failure(examined.freshness(), examined.command("point create")));
        });
        if is_lost {
            return Some(self.lost_home(examined));
        }

        let mut finding = match examined.session {
            Some(session) if session.policy.is_some() => self.flaw_of_points(examined, session)?,
            Some(session) if relies_on_its_mirror(examined, session) => {
                self.hindered_failover(examined, session)?
            }
            _ => self.missing_schedule(examined)?,
        };
        // Without a quorum, the session's group would refuse the usual remedy.
        if self.router.lacks_quorum_for(examined.name) {
            finding.hint = "longshore recover plan".to_owned();
        }
        Some(finding)
    }

    /// Reports an automatic failover that has begun, and has not yet moved the containers.
    fn running_failover(&self, examined: &Examined<'_>) -> Option<Finding> {
        let home = examined.home;
        let session = examined.session?;
        let job = session.job.as_ref()?;
        if !matches!(job.task, Task::AutoFailover { .. }) || job.target == home {
            return None;
        }
        let from = self.name(home);
        let to = self.name(job.target);
        let freshness =
            if job.is_promotion() { format!("{to} has its mirror") } else { examined.freshness() };

        let wait_ms = self.leases.term_of(session, home).wait_ms;
        let silent_ms = self.presence.silent_for(home).map_or(wait_ms, |time| time.as_millis() as u64);
        // If no operator has asked for it, the failover first waits for the host to return. While
        // much of that wait is left, advise the command that ends it.
        let is_waiting = *job.is_bounded && job.step == Step::Fence;
        if is_waiting && silent_ms + HASTENED_WITHIN_MS < wait_ms {
            let wait = in_words(wait_ms);
            let outlook = format!("{freshness}; it fails over to {to} after {wait} of silence");
            let what = host_loss::host_is_away(&from, DOES_NOT_RESPOND, &outlook);
            return Some(Finding::warning(what, FailoverCommand::new(examined.name).to_string()));
        }

        let what = host_loss::failing_over(&from, &to, &freshness);
        Some(Finding::warning(what, examined.command("project inspect")))
    }

    /// Reports that a session has no schedule of points. `None`: it is temporary, and needs none.
    fn missing_schedule(&self, examined: &Examined<'_>) -> Option<Finding> {
        if examined.session.is_some_and(|session| session.ttl_ms.is_some()) {
            return None;
        }
        let is_project = examined.runs.iter().any(|run| run.service().is_some());
        let what =
            format!("{}, and {}", examined.freshness(), self.why_no_schedule(examined.session, is_project));
        let hint = format!("longshore project set {} --points every=15m,keep=24h", examined.name);
        Some(Finding::warning(what, hint))
    }

    /// The most urgent flaw in the points of a session that has a schedule.
    fn flaw_of_points(&self, examined: &Examined<'_>, session: &Session) -> Option<Finding> {
        let finding = late_point(examined, session)
            .or_else(|| damaged_points(examined, session))
            .or_else(|| unsaved_volume(examined, session))
            .or_else(|| shrunken_point(session))
            .or_else(|| self.unreachable_old_point(examined, session));
        if finding.is_some() {
            return finding;
        }

        let Some(newest) = session.newest() else {
            let what = "the first recovery point is not complete yet";
            return Some(Finding::warning(what, examined.command("project inspect")));
        };
        slow_clones(examined, session, newest)
            .or_else(|| self.too_few_holders(newest))
            .or_else(|| self.hindered_failover(examined, session))
    }

    /// Reports an older point of which no node with a complete copy responds.
    fn unreachable_old_point(&self, examined: &Examined<'_>, session: &Session) -> Option<Finding> {
        let is_unreachable = |point: &Point| !point.complete().any(|node| self.responds(node));
        let old = session.points.iter().find(|point| is_unreachable(point))?;
        // An unreachable newest point is worse, and `too_few_holders` reports it.
        if session.newest().is_some_and(is_unreachable) {
            return None;
        }
        let what = format!("no holder of the recovery point {} responds", old.id);
        Some(Finding::warning(what, examined.command("point ls")))
    }

    /// Reports that fewer than two nodes with a complete copy of the newest point respond.
    fn too_few_holders(&self, newest: &Point) -> Option<Finding> {
        let responding = Vec::from_iter(newest.complete().filter(|node| self.responds(*node)));
        match responding[..] {
            [] => {
                Some(Finding::failure("no holder of the newest recovery point responds", "longshore node ls"))
            }
            [holder] => Some(self.single_holder(newest, holder)),
            _ => None,
        }
    }

    /// The warning that only `holder` responds, of the nodes that have the newest point.
    fn single_holder(&self, newest: &Point, holder: NodeId) -> Finding {
        let other_members = self.core.group.with_state(|state| {
            Vec::from_iter(state.membership.members().map(|member| member.id).filter(|node| *node != holder))
        });
        let only = format!("the newest recovery point is only on {}", self.name(holder));

        let what = match other_members[..] {
            [] => {
                let what = format!("{only}; a second holder needs a second host");
                return Finding::warning(what, "longshore token create");
            }
            [other] if newest.complete().any(|node| node == other) => format!(
                "the newest recovery point is on {}, and on {}, which does not respond",
                self.name(holder),
                self.name(other)
            ),
            [other] if !self.responds(other) => {
                format!("{only}; {} gets a copy when it is back", self.name(other))
            }
            _ => only,
        };
        Finding::warning(what, "longshore node ls")
    }

    /// Reports that a session with `--failover auto` would not fail over if its host were lost.
    fn hindered_failover(&self, examined: &Examined<'_>, session: &Session) -> Option<Finding> {
        // `mirror: true` promises no failover in a small fleet, and its own line has its state.
        let is_only_for_a_mirror = session.failover.as_ref().is_some_and(|auto| auto.allows_no_loss());
        let is_in_sync = session.whole_image(examined.runs).is_some_and(|image| image.record.in_sync);
        if examined.is_failing_over() || (is_only_for_a_mirror && !(self.can_fail_over() && is_in_sync)) {
            return None;
        }
        let why = self.why_no_failover(examined, session)?;
        let what = format!("it would not fail over by itself: {why}");
        Some(Finding::warning(what, examined.command("project inspect")))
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

    /// How a home is lost, as the rest of a sentence that begins with its name.
    pub(super) fn absence_of(&self, home: NodeId) -> &'static str {
        if !self.is_member(home) {
            "has left the fleet"
        } else if !self.responds(home) {
            DOES_NOT_RESPOND
        } else if self.presence.engineless_for(home).is_some() {
            "has no Docker engine"
        } else {
            "has lost its lease"
        }
    }

    /// What the log says about the mirror of a lost home, as a clause. `None`: it has no mirror.
    fn mirror_of_lost_home(&self, examined: &Examined<'_>) -> Option<String> {
        let image = examined.session?.whole_image(examined.runs)?;
        let mirror = image.mirror()?;
        let state = match self.sound_mirror(image) {
            Some(_) if image.record.in_sync => "was in sync",
            Some(_) => "was behind",
            None if self.responds(mirror) => "cannot be used",
            None => DOES_NOT_RESPOND,
        };
        Some(format!("its mirror on {} {state}", self.name(mirror)))
    }

    /// Reports that the session's host cannot run it. The hint is the command that brings the
    /// session up on another host, if any does.
    fn lost_home(&self, examined: &Examined<'_>) -> Finding {
        let Examined { session, runs, home, .. } = *examined;
        let trouble = self.absence_of(home);
        let mirror = self.mirror_of_lost_home(examined).map(|clause| clause + "; ").unwrap_or_default();
        let hindrance = session.and_then(|session| self.why_no_failover(examined, session));
        let hindrance = hindrance.map_or_else(String::new, |why| format!("; no automatic failover: {why}"));

        let way_back =
            session.and_then(|session| self.way_back(session, runs)).map(|command| command.to_string());
        let restorable = session.and_then(|session| session.restorable().next());
        let (points, hint) = match (way_back, restorable) {
            (Some(command), Some(point)) if point.reason == PointReason::Import => {
                ("a recovery point was imported".to_owned(), command)
            }
            (Some(command), _) => (examined.freshness(), command),
            (None, Some(_)) => {
                ("no holder of a recovery point responds".to_owned(), "longshore node ls".to_owned())
            }
            (None, None) => (examined.freshness(), Self::NO_WAY_BACK.to_owned()),
        };

        let former_home = session.filter(|session| session.lossless_mirror(runs).is_none());
        let former_home = former_home.and_then(|session| self.offer_of_the_former_home(session));
        let former_home = former_home.map_or_else(String::new, |offer| format!("; {offer}"));

        let state = format!("{mirror}{points}{former_home}{hindrance}");
        Finding {
            what: host_loss::host_is_away(&self.name(home), trouble, &state),
            hint,
            is_failure: session.is_some_and(|it| it.policy.is_some() || it.mirror_setting().is_some()),
        }
    }

    /// Why a session with `--failover auto` cannot fail over at present. `None`: it can, or it has
    /// no automatic failover.
    fn why_no_failover(&self, examined: &Examined<'_>, session: &Session) -> Option<String> {
        let auto = session.failover.as_ref()?;
        let Examined { runs, home, now, .. } = *examined;
        // `None`: the host runs the session without a lease, and a failover needs one.
        let armed_epoch = session.epoch_at(home);
        // The view needs no project, since no target host is chosen here.
        let point_to_restore = session.failover_point_from(&self.failover_view(None), runs, home, now);
        let mirror = session.lossless_mirror(runs);
        let is_in_sync = session.whole_image(runs).is_some_and(|image| image.mirror_in_sync().is_some());
        let data = if mirror.is_some() { Ok(()) } else { point_to_restore.map(drop) };

        let why = match (armed_epoch, data) {
            (None, _) if !self.can_fail_over() => {
                "that needs three hosts, and three replicas of each group".to_owned()
            }
            (_, Err(_)) if auto.allows_no_loss() && !is_in_sync => "no mirror is in sync".to_owned(),
            (None, _) if !self.responds(home) => {
                "it was suspended when the node stopped, or earlier, so that no write is lost".to_owned()
            }
            (None, _) if !self.leases.could_fail_over(&session.name, home) => {
                format!("the other hosts have no majority without {}", self.name(home))
            }
            (_, Err(_)) if auto.allows_no_loss() => {
                "its mirror's host cannot run it, or a host has only just returned".to_owned()
            }
            (_, Err(Stays::NoPoint)) => "its present data has no recovery point yet".to_owned(),
            (_, Err(Stays::LosesMoreThan(ms))) => format!("more than {} would be lost", in_words(ms)),
            (_, Err(Stays::TooOften)) => {
                format!("it has had {FAILOVERS_MAX} within {}", in_words(FAILOVERS_WITHIN_MS))
            }
            (None, Ok(())) => format!("the guard of {} does not watch it", self.name(home)),
            (Some(epoch), Ok(())) => {
                let last_data_job = session.ended.last()?;
                let is_of_this_outage =
                    last_data_job.task == Task::AutoFailover { epoch } && !self.responds(home);
                if !is_of_this_outage {
                    return None;
                }
                format!("the last attempt has failed: {}", last_data_job.error.as_ref()?)
            }
        };
        Some(why)
    }

    /// The gaps according to this node's replicas of these groups, failures first.
    pub(super) fn gaps_of(&self, groups: &[GroupId]) -> Vec<Gap> {
        let mut gaps = Vec::new();
        for &group in groups {
            let Some(replica) = self.router.serving_replica(group) else { continue };
            let now = replica.log_time();
            gaps.extend(replica.with_state(|state| self.gaps_in_group(group, state, now)));
        }
        gaps.sort_by_key(|gap| !gap.is_failure);
        gaps.truncate(GAPS_MAX);
        gaps
    }

    /// All gaps in the protection of one group's sessions.
    fn gaps_in_group(&self, group: GroupId, state: &PartitionState, now: LogTime) -> Vec<Gap> {
        let mut runs_by_session: BTreeMap<&SessionId, Vec<&Kept>> = BTreeMap::new();
        for run in state.operations().kept().filter(|run| !run.volumes().is_empty()) {
            runs_by_session.entry(&run.session).or_default().push(run);
        }

        // The most urgent gap of each session with volumes.
        let mut gaps = Vec::new();
        for (name, runs) in &runs_by_session {
            if let Some(gap) = self.gap(name, state.sessions().get(name), runs, now) {
                // If the gap advises a failover that would be refused, it also gets the reason.
                gaps.push(self.with_obstacles(gap, state, runs));
            }
        }

        // What a restore would lack. That is cached until one of these versions changes.
        let versions = StateVersions { group: state.work_version(), control: self.core.planning_basis() };
        gaps.extend_from_slice(&self.uncovered.of(group).get(versions, || self.uncovered_in(state)));

        for session in state.sessions().all() {
            let is_project = state.projects().get(&session.name).is_some();
            // Data that the newest point lacks, such as a cache.
            gaps.extend(lacking_data(session));
            gaps.extend(self.offsite_gap(session, is_project, now));
        }
        gaps
    }

    /// Empty until this node knows the ring.
    pub(super) fn all_groups(&self) -> Vec<GroupId> {
        self.router.groups().map(|groups| groups.groups().collect::<Vec<_>>()).unwrap_or_default()
    }

    /// The gaps that this node can tell without asking others.
    pub(crate) fn gaps_here(&self) -> Vec<Gap> {
        let mut gaps = self.gaps_of(&self.all_groups());
        gaps.extend(self.snapshot_gaps());

        // If no replica of a group responds, the catalog still has its sessions.
        let is_unreachable =
            |group| self.router.has_lost_quorum(group) && self.router.living_replicas(group).is_empty();
        for entry in self.catalogued(is_unreachable) {
            let SessionInfo { session, runs, now, .. } = entry.into_session(Runtime::unix_time_ms());
            gaps.extend(self.gap(&session.name, Some(&session), &Vec::from_iter(&runs), now));
        }
        gaps
    }

    /// The gaps in the groups that have no replica on this node.
    pub(crate) async fn gaps_afar(self: &Arc<Self>) -> Vec<Gap> {
        self.ask_far_groups(FormatLevel::V0_10, |groups| Call::Gaps { groups }).await
    }

    /// The sessions of all groups that should have a copy outside the fleet.
    pub(crate) async fn copies(self: &Arc<Self>) -> Vec<CopyFact> {
        let mut all = self.copies_of(&self.all_groups());
        all.extend(self.ask_far_groups(FormatLevel::V0_21, |groups| Call::Copies { groups }).await);
        all
    }

    /// Asks other nodes about the groups without a replica here, and joins their answers. Leaves
    /// out the nodes that do not answer at once. `since`: the format level that has the call.
    pub(super) async fn ask_far_groups<T: Decode<()>>(
        self: &Arc<Self>,
        since: FormatLevel,
        call: fn(Vec<GroupId>) -> Call,
    ) -> Vec<T> {
        if !self.router.knows(since) {
            return Vec::new();
        }
        let mut by_node: BTreeMap<NodeId, Vec<GroupId>> = BTreeMap::new();
        for group in self.all_groups() {
            if self.router.serving_replica(group).is_none()
                && let Some(node) = self.router.living_replicas(group).first()
            {
                by_node.entry(*node).or_default().push(group);
            }
        }

        let ask = |(node, groups)| Runtime::timeout(ASK_TIMEOUT, self.ask::<Vec<T>>(node, call(groups)));
        let mut all = Vec::new();
        for reply in join_all(by_node.into_iter().map(ask)).await {
            let Ok(Ok(items)) = reply else { continue };
            all.extend(items);
        }
        all
    }
}

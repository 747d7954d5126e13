//! The sessions of a group: their settings and state, and their part of a snapshot.

use std::collections::{BTreeMap, BTreeSet};

use longshore_core::FormatLevel;
use longshore_core::machine::{ApplyContext, LogTime};
use longshore_core::ring::PartitionRange;

use super::backup::Backup;
use super::command::*;
use super::generations::VolumePlaces;
use super::job::JobId;
use super::mirror_takeover::NO_LOSS_MS;
use super::parting::Parting;
use super::point::{PointChange, PointId};
use super::record::*;
use crate::blocks::{BlockError, BlockReader, BlockWriter};
use crate::operations::{Kept, Operations, SessionId};

/// A session's record, with the data that is too large for the record: its state, and the runs and
/// states of its earlier generations.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Stored {
    pub(super) session: Session,
    pub(super) values: Values,
    /// The state that the job will switch to.
    pub(super) staged: Values,
    /// The state that the last switch has replaced. `None`: it has left the state alone.
    pub(super) previous: Option<Values>,
    /// What a return to each retained generation brings back, by the generation's number.
    pub(super) archive: BTreeMap<u32, Archived>,
}

/// The runs and the state of a generation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Archived {
    pub(super) generation: Generation,
    /// `None`: it shares the session's present state.
    pub(super) values: Option<Values>,
}

/// What a command may use besides its session.
pub(super) struct Context<'a> {
    /// The command's place in the log.
    pub(super) id: JobId,
    pub(super) now: LogTime,
    pub(super) level: FormatLevel,
    /// The wall clock of the proposing node.
    pub(super) unix_ms: u64,
    pub(super) operations: &'a mut Operations,
    pub(super) places: &'a VolumePlaces,
}

pub(super) type Replied = Result<SessionReply, SessionError>;

/// The records of a group's sessions.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Sessions {
    pub(super) by_name: BTreeMap<SessionId, Stored>,
}

/// What an accepted command leaves of a session's record.
enum Outcome {
    Kept(SessionReply),
    Removed,
    /// The session is removed, but its containers still need the names of its volumes.
    OnlyNamesStay,
}

pub(super) fn bytes_of(values: &Values) -> usize {
    values.iter().map(|(key, value)| key.len() + value.len()).sum()
}

pub(super) fn check_values(values: &Values) -> Result<(), SessionError> {
    if values.iter().any(|(key, value)| !is_name(key) || value.len() > VALUE_BYTES_MAX) {
        return Err(invalid("a key has 1 to 128 bytes and no control characters, a value at most 64 KiB"));
    }
    if values.len() > STATE_KEYS_MAX || bytes_of(values) > STATE_BYTES_MAX {
        return Err(invalid("the state of a session has at most 1,024 keys and 1 MiB"));
    }
    Ok(())
}

fn check_labels(labels: &BTreeMap<String, String>) -> Result<(), SessionError> {
    let are_valid = labels.iter().all(|(name, value)| is_name(name) && (value.is_empty() || is_name(value)));
    if labels.len() > LABELS_MAX || !are_valid {
        return Err(invalid("a session has at most 64 labels, with names and values of 128 bytes"));
    }
    Ok(())
}

/// Checks a schedule that replaces the `old` one.
fn check_policy(
    mut new: PointPolicy,
    old: Option<PointPolicy>,
    level: FormatLevel,
) -> Result<(), SessionError> {
    // A user who only asks for more frequent points must not be forced to shorten `keep`. So if
    // `keep` stays, the limit on the number of points is left to retention.
    let has_same_keep = old.is_some_and(|old| old.keep_ms == new.keep_ms);
    if has_same_keep && level >= FormatLevel::V0_26 {
        // Only this local copy changes: it spans one point at most, and so passes that limit.
        new.keep_ms = new.keep_ms.min(new.every_ms);
    }
    new.check().map_err(invalid)
}

fn is_name(text: &str) -> bool {
    (1..=NAME_BYTES_MAX).contains(&text.len()) && !text.contains(char::is_control)
}

/// A copy of `map` with these edits. An edit without a value removes its key.
fn edited<V: Clone>(map: &BTreeMap<String, V>, edits: Vec<(String, Option<V>)>) -> BTreeMap<String, V> {
    let mut map = map.clone();
    for (key, value) in edits {
        match value {
            Some(value) => map.insert(key, value),
            None => map.remove(&key),
        };
    }
    map
}

impl Sessions {
    /// Applies a command to its session. `id` is the command's place in the log.
    ///
    /// # Errors
    /// If the command is refused.
    pub fn apply(
        &mut self,
        id: JobId,
        ApplyContext { time: now, level, .. }: ApplyContext,
        operations: &mut Operations,
        places: &VolumePlaces,
        command: SessionCommand,
    ) -> Replied {
        let SessionCommand { session: name, change, unix_ms } = command;
        if !name.is_valid() || name.partition() != id.partition {
            return Err(invalid("the session belongs to another partition"));
        }

        // The session leaves the table while it changes, and is put back below unless it is
        // removed.
        let mut stored = match self.by_name.remove(&name) {
            Some(stored) => stored,
            None if !change.may_create_record() => return Err(SessionError::Unknown),
            None if self.by_name.len() >= SESSIONS_MAX => {
                return Err(invalid("the session's group has 256 sessions, its limit: choose another name"));
            }
            None => Stored::new(name.clone()),
        };
        // Converts what a release before 0.26.0 has kept for an undo. Not during a job: an undo
        // that has begun before the upgrade has chosen no generation, and needs the old form.
        if level >= FormatLevel::V0_26 && stored.session.job.is_none() {
            stored.adopt_previous();
        }

        let context = &mut Context { id, now, level, unix_ms, operations, places };
        let replied = match stored.apply(context, change, self) {
            Ok(Outcome::Removed) => return Ok(SessionReply::Done),
            Ok(Outcome::OnlyNamesStay) => {
                // The session is removed, but its containers still need the names of its volumes.
                self.by_name.insert(name, stored.into_names(now));
                return Ok(SessionReply::Done);
            }
            Ok(Outcome::Kept(reply)) => {
                // Version 0 would mean that the session has no record.
                stored.session.version = stored.session.version.max(1);
                Ok(reply)
            }
            Err(refusal) => Err(refusal),
        };
        // A session that was created only for a refused command is dropped here.
        if stored.session.is_stored() {
            self.by_name.insert(name, stored);
        }
        replied
    }

    /// Bytes of the states of all sessions in the table.
    fn state_bytes(&self) -> usize {
        self.by_name.values().map(|stored| bytes_of(&stored.values)).sum()
    }

    /// Whether a job keeps the container of a run stopped.
    pub fn holds(&self, run: &Kept) -> bool {
        let data_job = self.by_name.get(&run.session).and_then(|stored| stored.session.job.as_ref());
        data_job.is_some_and(|data_job| data_job.holds_runs && data_job.runs.contains(&run.run))
    }

    /// The sessions with a record, by name.
    pub fn all(&self) -> impl Iterator<Item = &Session> {
        self.by_name.values().map(|stored| &stored.session)
    }

    pub fn get(&self, name: &SessionId) -> Option<&Session> {
        self.by_name.get(name).map(|stored| &stored.session)
    }

    pub(crate) fn get_mut(&mut self, name: &SessionId) -> Option<&mut Session> {
        self.by_name.get_mut(name).map(|stored| &mut stored.session)
    }

    /// Updates the session of a removed project whose data was handed back to Compose or deleted.
    /// `id` is the command's place in the log.
    pub(crate) fn give_up_data(&mut self, name: &SessionId, parting: &Parting, id: JobId, at: ApplyContext) {
        let mut stored = match self.by_name.remove(name) {
            Some(stored) => stored,
            // The table has no room for a new record. Only a record can make volumes expire, so
            // they stay on their hosts.
            None if self.by_name.len() >= SESSIONS_MAX => return,
            None => Stored::new(name.clone()),
        };

        stored.give_up_data(parting, id, at.time, at.level);
        // Retained volumes need a record, and version 0 would mean that there is none.
        if !stored.session.retained.is_empty() {
            stored.session.version = stored.session.version.max(1);
        }
        if stored.session.is_stored() {
            self.by_name.insert(name.clone(), stored);
        }
    }

    /// Adds a session that the group has lost, if there is room.
    pub(crate) fn revive(&mut self, session: Session) {
        if self.by_name.len() < SESSIONS_MAX {
            let name = session.name.clone();
            self.by_name.entry(name.clone()).or_insert(Stored { session, ..Stored::new(name) });
        }
    }

    /// Resets a session to the settings and the volume names that a recovery point has `saved`. The
    /// session forgets its earlier generations, its damaged points, and the points that were taken
    /// of its own volumes. Other points, such as imports, stay.
    pub(crate) fn rebuild(&mut self, saved: Session, now: LogTime) {
        let name = saved.name;
        let stored = self.by_name.entry(name.clone()).or_insert_with(|| Stored::new(name.clone()));

        // The saved lease is void, and no failover may use a point from before the rebuild.
        let mut failover = saved.failover;
        if let Some(auto) = &mut failover {
            auto.lease = None;
            auto.happened = Vec::new();
            auto.points_from = LogTime(now.0 + 1);
        }
        let mut points = std::mem::take(&mut stored.session.points);
        points.retain(|point| !point.is_damaged && !point.reason.is_own());
        let backup = Backup { settings: saved.backup.settings.clone(), ..Backup::default() };

        stored.session = Session {
            version: stored.session.version.max(1),
            changed: now,
            backup: Box::new(backup).into(),
            ended: std::mem::take(&mut stored.session.ended),
            // Their copies exist, and only this record can let them go.
            mirroring: std::mem::take(&mut stored.session.mirroring),
            labels: saved.labels,
            policy: saved.policy,
            quota_bytes: saved.quota_bytes,
            ttl_ms: saved.ttl_ms,
            home: saved.home,
            switches: saved.switches,
            volumes: saved.volumes,
            points,
            failover,
            ..Session::named(name)
        };
        stored.previous = None;
        stored.archive.clear();
    }

    /// The sessions of these partitions.
    pub(crate) fn part(&self, range: PartitionRange) -> Self {
        let here = self.by_name.iter().filter(|(name, _)| range.contains(name.partition()));
        Self { by_name: here.map(|(name, stored)| (name.clone(), stored.clone())).collect() }
    }

    /// Writes the sessions into a snapshot.
    pub(crate) fn write(&self, out: &mut BlockWriter) {
        out.record(&(self.by_name.len() as u32));
        for Stored { session, values, staged, previous, archive } in self.by_name.values() {
            // Separate records, since each of these can take half of a record's limit.
            out.record(session);
            out.record(values);
            out.record(staged);
            out.record(previous);
            // Two records for each retained generation. Both are `None` if the archive lacks it.
            for listed in &session.generations.retained {
                let archived = archive.get(&listed.number);
                out.record(&archived.map(|archived| &archived.generation));
                out.record(&archived.and_then(|archived| archived.values.as_ref()));
            }
        }
    }

    /// Reads what [`Self::write`] has written. All sessions must be in `range`.
    pub(crate) fn read(range: PartitionRange, from: &mut BlockReader<'_>) -> Result<Self, BlockError> {
        fn next<T: bincode::Decode<()>>(from: &mut BlockReader<'_>) -> Result<T, BlockError> {
            from.record()?.ok_or_else(|| BlockError::Invalid("the sessions are truncated".to_owned()))
        }

        let mut all = BTreeMap::new();
        for _ in 0..next::<u32>(from)? {
            let mut stored = Stored {
                session: next(from)?,
                values: next(from)?,
                staged: next(from)?,
                previous: next(from)?,
                archive: BTreeMap::new(),
            };
            for listed in &stored.session.generations.retained {
                let generation: Option<Generation> = next(from)?;
                let values = next(from)?;
                // `None`: the generation is listed, but the archive lacks its runs and state.
                if let Some(generation) = generation {
                    stored.archive.insert(listed.number, Archived { generation, values });
                }
            }

            let name = stored.session.name.clone();
            if !range.contains(name.partition()) || all.insert(name.clone(), stored).is_some() {
                return Err(BlockError::Invalid(format!("session {name} is in the wrong group, or twice")));
            }
        }
        Ok(Self { by_name: all })
    }
}

impl Stored {
    pub(super) fn new(name: SessionId) -> Self {
        Self {
            session: Session::named(name),
            values: Values::new(),
            staged: Values::new(),
            previous: None,
            archive: BTreeMap::new(),
        }
    }

    /// Applies a change to this session. `others` are the group's other sessions.
    fn apply(
        &mut self,
        context: &mut Context<'_>,
        change: SessionChange,
        others: &Sessions,
    ) -> Result<Outcome, SessionError> {
        let now = context.now;
        let replied = match change {
            SessionChange::Remove { force } => return self.remove(context, force),
            SessionChange::Expire => return self.expire(context),

            // Settings.
            SessionChange::Update(update) => self.update(update, others, context),
            SessionChange::UpdateWithFailover { update, max_loss_ms } => self.all_or_nothing(|stored| {
                stored.update(update, others, context)?;
                stored.set_failover(context, max_loss_ms)
            }),
            SessionChange::Configure { update, failover, settings } => self.all_or_nothing(|stored| {
                stored.update(update, others, context)?;
                // `None` leaves automatic failover as it is, and `Some(None)` turns it off.
                if let Some(max_loss_ms) = failover {
                    stored.set_failover(context, max_loss_ms)?;
                }
                stored.session.configure(settings)
            }),
            SessionChange::Declare(declaration) => {
                self.all_or_nothing(|stored| stored.declare(context, others, *declaration))
            }
            SessionChange::FollowDefault { is_on } => self.session.follow_default(context, is_on),

            // Jobs. A `generation` is an earlier set of volumes, which the job restores or saves.
            SessionChange::Begin(request) => self.begin(context, *request, None),
            SessionChange::BeginWith { generation, request } => {
                self.begin(context, *request, Some(generation))
            }
            SessionChange::Cancel { job, why } => self.cancel(context, job, why),
            SessionChange::Retarget { job, node } => self.retarget(now, job, node),
            SessionChange::Claim { node } => self.claim(now, node),
            SessionChange::Report { job, token, report } => self.report(context, job, token, report),

            // Automatic failover.
            SessionChange::SetFailover { max_loss_ms } => self.set_failover(context, max_loss_ms),
            SessionChange::Arm { seen, lease } => self.arm(context, seen, lease).map(|_| SessionReply::Done),
            SessionChange::Failover(change) => self.change_failover(context, change),

            // Points and volumes.
            SessionChange::Points { points, change } => self.change_points(now, &points, change),
            SessionChange::Forget { node, volume } => Ok(self.forget(node, &volume)),
            SessionChange::Folder { on_engine, change } => {
                self.session.change_folder(context, on_engine, change)
            }
            SessionChange::Mirror(change) => self.session.change_mirror(context, change),
            SessionChange::Backup(change) => self.session.change_backup(context, change),
        };
        replied.map(Outcome::Kept)
    }

    /// Makes a change of several parts on a copy, so that a refusal of one part changes nothing.
    fn all_or_nothing(&mut self, change: impl FnOnce(&mut Self) -> Replied) -> Replied {
        let mut copy = self.clone();
        let reply = change(&mut copy)?;
        *self = copy;
        Ok(reply)
    }

    /// Decides a user's request to remove the record. `force`: also if the session has points.
    fn remove(&self, context: &Context<'_>, force: bool) -> Result<Outcome, SessionError> {
        if self.session.job.is_some() {
            return Err(SessionError::Busy);
        }
        if !force && !self.session.points.is_empty() {
            return Err(SessionError::HasPoints);
        }
        Ok(if self.names_are_needed(context) { Outcome::OnlyNamesStay } else { Outcome::Removed })
    }

    /// Decides the leader's proposal to remove a record whose time to live has passed.
    fn expire(&mut self, context: &Context<'_>) -> Result<Outcome, SessionError> {
        let has_runs = context.operations.kept().any(|run| run.session == self.session.name);
        if self.session.has_expired(context.now) && !has_runs && !self.names_are_needed(context) {
            return Ok(Outcome::Removed);
        }
        // The time to live begins again, so that the leader does not repeat its proposal at once.
        self.session.changed = context.now;
        Err(SessionError::Changed)
    }

    /// Changes the state, the labels and the settings. The state shares its limit with the states
    /// of `others`, the group's other sessions.
    pub(super) fn update(
        &mut self,
        update: SessionUpdate,
        others: &Sessions,
        context: &Context<'_>,
    ) -> Replied {
        let session = &mut self.session;
        if update.if_version.is_some_and(|version| version != session.version) {
            return Err(SessionError::Changed);
        }

        let values = edited(&self.values, update.values);
        check_values(&values)?;
        let grows = bytes_of(&values) > bytes_of(&self.values);
        if grows && others.state_bytes() + bytes_of(&values) > GROUP_STATE_BYTES_MAX {
            return Err(invalid("the sessions of this group have 32 MiB of state, their limit"));
        }
        let labels = edited(&session.labels, update.labels);
        check_labels(&labels)?;
        // For each setting, `None` leaves it as it is, and `Some(None)` removes it.
        if let Some(policy) = update.policy.flatten() {
            check_policy(policy, session.policy, context.level)?;
        }

        // Nothing is refused from here on.
        if values != self.values {
            session.version += 1;
        }
        self.values = values;
        session.labels = labels;
        session.changed = context.now;
        session.quota_bytes = update.quota_bytes.unwrap_or(session.quota_bytes);
        session.ttl_ms = update.ttl_ms.unwrap_or(session.ttl_ms);

        let keeps_policy = update.keeps_policy && session.policy.is_some();
        if !keeps_policy && let Some(policy) = update.policy {
            session.policy = policy;
            if context.level >= FormatLevel::V0_29 {
                session.note_users_choice();
            }
        }
        // A failover to a point and a warm standby both need scheduled points.
        if session.policy.is_none() {
            let has_mirror = session.mirror_setting().is_some();
            match &mut session.failover {
                Some(auto) if has_mirror => auto.max_loss_ms = NO_LOSS_MS,
                failover => *failover = None,
            }
            session.backup.settings.is_warm = false;
        }
        Ok(SessionReply::Done)
    }

    /// Changes all of these points, or none. If a point is missing, a user's change (pin, remove,
    /// check) fails, and a node's change skips that point.
    fn change_points(&mut self, now: LogTime, ids: &[PointId], change: PointChange) -> Replied {
        let session = &mut self.session;
        let used_by_job =
            session.job.as_ref().and_then(|data_job| data_job.source.as_ref()).map(|point| point.id);
        for id in ids {
            match (session.point(*id), change) {
                (None, PointChange::Pin(_) | PointChange::Remove | PointChange::Check) => {
                    return Err(SessionError::NoPoint(*id));
                }
                (Some(point), PointChange::Remove) if point.is_pinned || used_by_job == Some(*id) => {
                    return Err(SessionError::PointInUse(*id));
                }
                _ => {}
            }
        }

        // The fleet pins some points by itself. The user's choice overrides those pins.
        if let PointChange::Pin(is_pinned) = change {
            for id in ids {
                session.follow_pin(*id, is_pinned);
            }
        }
        let ids: BTreeSet<&PointId> = ids.iter().collect();
        if change == PointChange::Remove {
            session.points.retain(|point| !ids.contains(&point.id));
        }
        for point in session.points.iter_mut().filter(|point| ids.contains(&point.id)) {
            point.change(change, now);
        }
        Ok(SessionReply::Done)
    }
}

//! The sessions of a group: their settings and state, reads, and their part of a snapshot.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use longshore_core::FormatLevel;
use longshore_core::machine::{ApplyContext, LogTime};
use longshore_core::ring::PartitionRange;

use super::backup::Backup;
use super::command::*;
use super::generations::VolumePlaces;
use super::job::JobId;
use super::parting::Parting;
use super::point::{PointChange, PointId};
use super::record::*;
use crate::blocks::{BlockError, BlockReader, BlockWriter};
use crate::codec;
use crate::operations::{Kept, Operations, SessionId};

/// Most bytes of an answer with several sessions.
const PAGE_BYTES: usize = 1 << 20;

/// A session with its states.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Stored {
    pub(super) session: Session,
    pub(super) values: Values,
    /// The state that the job will switch to.
    pub(super) staged: Values,
    /// The state that the last switch has replaced. `None`: it has left the state alone.
    pub(super) previous: Option<Values>,
    /// By the number of their generation.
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
    pub(super) unix_ms: u64,
    pub(super) operations: &'a mut Operations,
    pub(super) places: &'a VolumePlaces,
}

pub(super) type Replied = Result<SessionReply, SessionError>;

/// The records of a group's sessions.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Sessions(BTreeMap<SessionId, Stored>);

pub(super) fn bytes_of(values: &Values) -> usize {
    values.iter().map(|(key, value)| key.len() + value.len()).sum()
}

pub(super) fn check_values(values: &Values) -> Result<(), SessionError> {
    if values.iter().any(|(key, value)| !is_name(key) || value.len() > VALUE_BYTES_MAX) {
        return Err(invalid("a key has 1 to 128 bytes and no control characters, a value at most 64 KiB"));
    }
    match values.len() <= STATE_KEYS_MAX && bytes_of(values) <= STATE_BYTES_MAX {
        true => Ok(()),
        false => Err(invalid("the state of a session has at most 1,024 keys and 1 MiB")),
    }
}

fn is_name(text: &str) -> bool {
    (1..=NAME_BYTES_MAX).contains(&text.len()) && !text.contains(char::is_control)
}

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
    /// `id`: the command's place in the log.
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
        let may_create = matches!(
            change,
            SessionChange::Update(_)
                | SessionChange::UpdateWithFailover { .. }
                | SessionChange::Configure { .. }
                | SessionChange::FollowDefault { .. }
                | SessionChange::Declare(_)
                | SessionChange::Begin(_)
        );
        let mut stored = match self.0.remove(&name) {
            Some(stored) => stored,
            None if !may_create => return Err(SessionError::Unknown),
            None if self.0.len() >= SESSIONS_MAX => {
                return Err(invalid("the session's group has 256 sessions, its limit: choose another name"));
            }
            None => Stored::new(name.clone()),
        };
        let others = || self.0.values().map(|other| bytes_of(&other.values)).sum::<usize>();
        let context = &mut Context { id, now, level, unix_ms, operations, places };
        // An undo that has begun before the upgrade has chosen no generation.
        if level >= FormatLevel::V0_26 && stored.session.job.is_none() {
            stored.adopt_previous();
        }
        let replied = match change {
            SessionChange::Update(update) => stored.update(update, others(), context),
            SessionChange::Remove { .. } if stored.session.job.is_some() => Err(SessionError::Busy),
            SessionChange::Remove { force: false } if !stored.session.points.is_empty() => {
                Err(SessionError::HasPoints)
            }
            SessionChange::Remove { .. } if stored.names_are_needed(context) => {
                self.0.insert(name, stored.into_names(now));
                return Ok(SessionReply::Done);
            }
            SessionChange::Remove { .. } => return Ok(SessionReply::Done),
            SessionChange::Expire => {
                let has_runs = context.operations.kept().any(|run| run.session == name);
                if stored.session.has_expired(now) && !has_runs && !stored.names_are_needed(context) {
                    return Ok(SessionReply::Done);
                }
                stored.session.changed = now;
                Err(SessionError::Changed)
            }
            SessionChange::Begin(request) => stored.begin(context, *request, None),
            SessionChange::BeginWith { generation, request } => {
                stored.begin(context, *request, Some(generation))
            }
            SessionChange::Cancel { job, why } => stored.cancel(context, job, why),
            SessionChange::Retarget { job, node } => stored.retarget(now, job, node),
            SessionChange::Claim { node } => stored.claim(now, node),
            SessionChange::Report { job, token, report } => stored.report(context, (job, token), report),
            SessionChange::Points { points, change } => stored.change_points(now, &points, change),
            SessionChange::Forget { node, volume } => Ok(stored.forget(node, &volume)),
            SessionChange::SetFailover { max_loss_ms } => stored.set_failover(context, max_loss_ms),
            SessionChange::Arm { seen, lease } => {
                stored.arm(context, seen, lease).map(|_| SessionReply::Done)
            }
            SessionChange::Failover(change) => stored.change_failover(context, change),
            SessionChange::UpdateWithFailover { update, max_loss_ms } => {
                let mut changed = stored.clone();
                let replied = changed
                    .update(update, others(), context)
                    .and_then(|_| changed.set_failover(context, max_loss_ms));
                replied.inspect(|_| stored = changed)
            }
            SessionChange::Configure { update, failover, settings } => {
                let mut changed = stored.clone();
                let replied = changed
                    .update(update, others(), context)
                    .and_then(|done| failover.map_or(Ok(done), |it| changed.set_failover(context, it)))
                    .and_then(|_| changed.session.configure(settings));
                replied.inspect(|_| stored = changed)
            }
            SessionChange::FollowDefault { is_on } => stored.session.follow_default(context, is_on),
            SessionChange::Declare(declaration) => {
                let mut changed = stored.clone();
                changed.declare(context, others(), *declaration).inspect(|_| stored = changed)
            }
            SessionChange::Folder { on_engine, change } => {
                stored.session.change_folder(context, on_engine, change)
            }
            SessionChange::Backup(change) => stored.session.change_backup(context, change),
        };
        if replied.is_ok() {
            stored.session.version = stored.session.version.max(1);
        }
        if stored.session.is_stored() {
            self.0.insert(name, stored);
        }
        replied
    }

    /// Whether a job keeps the container of a run stopped.
    pub fn holds(&self, run: &Kept) -> bool {
        let job = self.0.get(&run.session).and_then(|stored| stored.session.job.as_ref());
        job.is_some_and(|job| job.holds_runs && job.runs.contains(&run.run))
    }

    /// The sessions with a record, by name.
    pub fn all(&self) -> impl Iterator<Item = &Session> {
        self.0.values().map(|stored| &stored.session)
    }

    pub fn get(&self, name: &SessionId) -> Option<&Session> {
        self.0.get(name).map(|stored| &stored.session)
    }

    pub(crate) fn get_mut(&mut self, name: &SessionId) -> Option<&mut Session> {
        self.0.get_mut(name).map(|stored| &mut stored.session)
    }

    /// Follows a project that has given up its data. `id`: the command's place in the log.
    pub(crate) fn give_up_data(&mut self, name: &SessionId, parting: &Parting, id: JobId, at: ApplyContext) {
        let mut stored = match self.0.remove(name) {
            Some(stored) => stored,
            // Without a record, the volumes that should expire stay.
            None if self.0.len() >= SESSIONS_MAX => return,
            None => Stored::new(name.clone()),
        };
        stored.give_up_data(parting, id, at.time, at.level);
        if !stored.session.retained.is_empty() {
            stored.session.version = stored.session.version.max(1);
        }
        if stored.session.is_stored() {
            self.0.insert(name.clone(), stored);
        }
    }

    /// Adds a session that the group has lost, if there is room.
    pub(crate) fn revive(&mut self, session: Session) {
        if self.0.len() < SESSIONS_MAX {
            let name = session.name.clone();
            self.0.entry(name.clone()).or_insert(Stored { session, ..Stored::new(name) });
        }
    }

    /// Gives a session the settings and the volumes that a point has seen. It keeps its imports.
    pub(crate) fn rebuild(&mut self, saved: Session, now: LogTime) {
        let name = saved.name.clone();
        let stored = self.0.entry(name.clone()).or_insert_with(|| Stored::new(name.clone()));
        let Session {
            labels,
            policy,
            quota_bytes,
            ttl_ms,
            home,
            switches,
            volumes,
            backup,
            mut failover,
            ..
        } = saved;
        if let Some(auto) = &mut failover {
            (auto.lease, auto.happened, auto.points_from) = (None, Vec::new(), LogTime(now.0 + 1));
        }
        let mut points = std::mem::take(&mut stored.session.points);
        points.retain(|point| !point.is_damaged && !point.reason.is_own());
        stored.session = Session {
            version: stored.session.version.max(1),
            changed: now,
            backup: Box::new(Backup { settings: backup.0.settings, ..Backup::default() }).into(),
            ended: std::mem::take(&mut stored.session.ended),
            labels,
            policy,
            quota_bytes,
            ttl_ms,
            home,
            switches,
            volumes,
            points,
            failover,
            ..Session::named(name)
        };
        stored.previous = None;
        stored.archive.clear();
    }

    /// Sessions that have stateful runs and no record are answered too.
    pub fn answer(&self, now: LogTime, operations: &Operations, read: SessionRead) -> SessionAnswer {
        let info = |name: &SessionId, with_values: bool| {
            let (stored, runs) = (self.0.get(name), operations.stateful(name).cloned().collect::<Vec<_>>());
            (stored.is_some() || !runs.is_empty()).then(|| SessionInfo {
                session: stored.map_or_else(|| Session::named(name.clone()), |stored| stored.session.clone()),
                values: stored
                    .filter(|_| with_values)
                    .map(|stored| stored.values.clone())
                    .unwrap_or_default(),
                runs,
                now,
            })
        };
        match read {
            SessionRead::One { name, with_values } => info(&name, with_values).into_iter().collect(),
            SessionRead::OfPoint(id) => {
                let found = self.all().find(|session| session.point(id).is_some());
                found.and_then(|session| info(&session.name, false)).into_iter().collect()
            }
            SessionRead::OfRun(id) => {
                let run = operations.kept_run(id).filter(|run| !run.volumes().is_empty());
                run.and_then(|run| info(&run.session, false)).into_iter().collect()
            }
            SessionRead::Generation { name, number } => {
                Vec::from_iter(self.0.get(&name).and_then(|stored| stored.info_of(number, operations, now)))
            }
            SessionRead::Page { after, concerning } => {
                let recorded =
                    self.all().filter(|session| concerning.is_none_or(|node| session.concerns(node)));
                let others =
                    operations.kept().filter(|run| concerning.is_none() && !run.volumes().is_empty());
                let names: BTreeSet<&SessionId> =
                    recorded.map(|session| &session.name).chain(others.map(|run| &run.session)).collect();
                let from = after.as_ref().map_or(Bound::Unbounded, Bound::Excluded);
                let (rest, mut bytes) = (names.range::<&SessionId, _>((from, Bound::Unbounded)), 0);
                let fits = |info: &SessionInfo| {
                    let is_first = bytes == 0;
                    bytes += codec::encoded_len(info);
                    is_first || bytes <= PAGE_BYTES
                };
                rest.filter_map(|name| info(name, false)).take_while(fits).collect()
            }
        }
    }

    /// The sessions of these partitions.
    pub(crate) fn part(&self, range: PartitionRange) -> Self {
        let here = self.0.iter().filter(|(name, _)| range.contains(name.partition()));
        Self(here.map(|(name, stored)| (name.clone(), stored.clone())).collect())
    }

    pub(crate) fn write(&self, out: &mut BlockWriter) {
        out.record(&(self.0.len() as u32));
        for Stored { session, values, staged, previous, archive } in self.0.values() {
            // Each can have half of what a record holds.
            out.record(session);
            out.record(values);
            out.record(staged);
            out.record(previous);
            for listed in &session.generations.retained {
                let archived = archive.get(&listed.number);
                out.record(&archived.map(|it| &it.generation));
                out.record(&archived.and_then(|it| it.values.as_ref()));
            }
        }
    }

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
                stored
                    .archive
                    .extend(generation.map(|generation| (listed.number, Archived { generation, values })));
            }
            let name = stored.session.name.clone();
            if !range.contains(name.partition()) || all.insert(name.clone(), stored).is_some() {
                return Err(BlockError::Invalid(format!("session {name} is in the wrong group, or twice")));
            }
        }
        Ok(Self(all))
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

    /// `others`: bytes of the states of the group's other sessions.
    pub(super) fn update(&mut self, update: SessionUpdate, others: usize, context: &Context<'_>) -> Replied {
        let now = context.now;
        let session = &mut self.session;
        if update.if_version.is_some_and(|version| version != session.version) {
            return Err(SessionError::Changed);
        }
        let (values, labels) = (edited(&self.values, update.values), edited(&session.labels, update.labels));
        check_values(&values)?;
        if others + bytes_of(&values) > GROUP_STATE_BYTES_MAX && bytes_of(&values) > bytes_of(&self.values) {
            return Err(invalid("the sessions of this group have 32 MiB of state, their limit"));
        }
        let is_label =
            |(name, value): (&String, &String)| is_name(name) && (value.is_empty() || is_name(value));
        if labels.len() > LABELS_MAX || !labels.iter().all(is_label) {
            return Err(invalid("a session has at most 64 labels, with names and values of 128 bytes"));
        }
        if let Some(mut checked) = update.policy.flatten() {
            // More frequent points must not force a shorter `keep`. Retention then limits their
            // number.
            let has_same_keep = session.policy.is_some_and(|old| old.keep_ms == checked.keep_ms);
            if has_same_keep && context.level >= FormatLevel::V0_26 {
                checked.keep_ms = checked.keep_ms.min(checked.every_ms);
            }
            checked.check().map_err(invalid)?;
        }
        session.version += u64::from(values != self.values);
        (self.values, session.labels, session.changed) = (values, labels, now);
        if !(update.keeps_policy && session.policy.is_some()) {
            session.policy = update.policy.unwrap_or(session.policy);
            if update.policy.is_some() && context.level >= FormatLevel::V0_29 {
                session.note_users_choice();
            }
        }
        session.failover.take_if(|_| session.policy.is_none());
        session.backup.settings.is_warm &= session.policy.is_some();
        session.quota_bytes = update.quota_bytes.unwrap_or(session.quota_bytes);
        session.ttl_ms = update.ttl_ms.unwrap_or(session.ttl_ms);
        Ok(SessionReply::Done)
    }

    /// Changes by users fail if a point is missing. Those of nodes skip it.
    fn change_points(&mut self, now: LogTime, ids: &[PointId], change: PointChange) -> Replied {
        let session = &mut self.session;
        let used = session.job.as_ref().and_then(|job| job.source.as_ref()).map(|point| point.id);
        for id in ids {
            match (session.point(*id), change) {
                (None, PointChange::Pin(_) | PointChange::Remove | PointChange::Check) => {
                    return Err(SessionError::NoPoint(*id));
                }
                (Some(point), PointChange::Remove) if point.is_pinned || used == Some(*id) => {
                    return Err(SessionError::PointInUse(*id));
                }
                _ => {}
            }
        }
        if let PointChange::Pin(is_pinned) = change {
            ids.iter().for_each(|id| session.follow_pin(*id, is_pinned));
        }
        let ids: BTreeSet<&PointId> = ids.iter().collect();
        session.points.retain(|point| change != PointChange::Remove || !ids.contains(&point.id));
        let changed = session.points.iter_mut().filter(|point| ids.contains(&point.id));
        changed.for_each(|point| point.change(change, now));
        Ok(SessionReply::Done)
    }
}

//! Protection that needs no command: the fleet's default backups, and the settings
//! of a compose file. Since release 0.29.0.

use bincode::{Decode, Encode};
use longshore_core::NodeId;

use super::backup::{BackupSetting, PAUSE_USUAL_MS};
use super::command::{SessionError, SessionReply, SessionUpdate, invalid};
use super::failover::FailoverChange;
use super::point::{Point, PointReason};
use super::record::{Consistency, PointPolicy, Session};
use super::table::{Context, Replied, Sessions, Stored};

/// The fleet's default schedule. It leaves five minutes for taking a point, so that no data is
/// older than a quarter of an hour.
pub const DEFAULT_POLICY: PointPolicy =
    PointPolicy { every_ms: 10 * 60_000, keep_ms: 24 * 3_600_000, consistency: Consistency::Pause };
/// The longest pause for a point of the default schedule.
pub const DEFAULT_PAUSE_MS: u64 = 1_000;
/// The older points of a default schedule may take one part in this many of a holder's free space.
const FREE_SPACE_DIVISOR: u64 = 4;
/// Begins the label of the point that a deploy takes before a newer image.
pub const BEFORE_UPDATE: &str = "before-update-";
/// The key with which a compose file sets the pause, also for the default schedule.
pub const PAUSE_KEY: &str = "backup.pause";
/// Limits of [`Origins::file_keys`]. A file has about 25 keys.
const FILE_KEYS_MAX: usize = 64;
const FILE_KEY_BYTES_MAX: usize = 64;

/// Who has decided about a session's schedule.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Encode, Decode)]
pub enum ScheduleOrigin {
    /// A user has set it. Without a schedule: nobody has said anything.
    #[default]
    User,
    /// The fleet has set it. Without a schedule: the default was turned off since.
    Fleet,
    /// A user wants none.
    Declined,
}

/// Where the settings of a session come from.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct Origins {
    pub schedule: ScheduleOrigin,
    /// What the file of the last deploy has set, such as `backup.every`.
    pub file_keys: Vec<String>,
}

/// What a compose file changes. All of it is applied, or nothing.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct Declaration {
    /// The file no longer declines backups.
    pub ends_decline: bool,
    /// The file's other settings need a schedule and the file names none, so the default applies.
    pub takes_default: bool,
    pub update: SessionUpdate,
    /// The most that an automatic failover may lose. `Some(None)` turns it off, and `None` leaves
    /// it as it is.
    pub failover: Option<Option<u64>>,
    pub settings: Vec<BackupSetting>,
    pub wait_ms: Option<u64>,
    pub file_keys: Vec<String>,
}

/// The most bytes of volumes whose default backup a holder takes: half of its space, so that the
/// other half stays free for a restore. `room` is its free space, and `held` is what it stores of
/// these volumes already.
pub fn default_budget(room: u64, held: u64) -> u64 {
    room.saturating_add(held) / 2
}

impl Point {
    /// Whether a user has asked for this very point. No default schedule removes such a one.
    pub fn is_by_hand(&self) -> bool {
        let is_of_a_deploy = self.label.as_ref().is_some_and(|label| label.starts_with(BEFORE_UPDATE));
        self.reason == PointReason::Manual && !is_of_a_deploy
    }
}

impl Session {
    pub fn origins(&self) -> &Origins {
        &self.backup.settings.origins
    }

    pub fn has_default_schedule(&self) -> bool {
        self.policy.is_some() && self.origins().schedule == ScheduleOrigin::Fleet
    }

    /// Whether a user has turned its backups off.
    pub fn has_declined_backups(&self) -> bool {
        match self.origins().schedule {
            ScheduleOrigin::Declined => true,
            ScheduleOrigin::Fleet => false,
            // Before release 0.29.0, only its points tell that a schedule was ended.
            ScheduleOrigin::User => {
                self.policy.is_none() && self.points.iter().any(|point| point.reason == PointReason::Policy)
            }
        }
    }

    /// Whether the default schedule may apply: the session has none, and no user has declined
    /// backups.
    pub fn is_open_to_default(&self) -> bool {
        // Planted bug: the default replaces a user's schedule, or a user's refusal of backups.
        longshore_core::mutant!("default-overrides-the-user" => return !self.has_default_schedule());
        self.policy.is_none() && !self.has_declined_backups()
    }

    /// Whether it has the default schedule, and nothing that a user has set needs it.
    pub fn has_only_default(&self) -> bool {
        self.has_default_schedule() && self.failover.is_none() && !self.backup.settings.is_warm
    }

    /// The longest pause of its scheduled points.
    pub fn scheduled_pause_ms(&self) -> u64 {
        let own_ms = self.backup.settings.pause_ms;
        // The usual value counts as a choice only if the compose file sets it.
        let is_chosen =
            own_ms != PAUSE_USUAL_MS || self.origins().file_keys.iter().any(|key| key == PAUSE_KEY);
        if self.has_default_schedule() && !is_chosen { DEFAULT_PAUSE_MS } else { own_ms }
    }

    /// Whether the data on the node `home` has a backup that would outlast that host: off-site, or
    /// on another member.
    pub fn has_copy_beside(&self, home: NodeId, is_member: impl Fn(NodeId) -> bool) -> bool {
        // The session has taken a point itself, or a switch has filled its volumes. Otherwise its
        // points are only imports, which may be of another fleet.
        let points_have_its_data = self.own_points().next().is_some() || self.generations.start.is_some();
        if !points_have_its_data {
            return false;
        }
        let is_offsite = self.backup.copy.as_ref().is_some_and(|copy| copy.has_data);
        is_offsite || self.point_on(|node| node != home && is_member(node)).is_some()
    }

    /// The point to remove because the history of a default schedule takes more than its share of a
    /// holder's disk: the oldest one that is neither pinned nor taken by hand. `free_bytes` returns
    /// a node's free space, or `None` if that is unknown.
    pub fn point_over_budget(&self, free_bytes: impl Fn(NodeId) -> Option<u64>) -> Option<&Point> {
        if !self.has_default_schedule() {
            return None;
        }
        let newest = self.newest()?;
        let least_free = newest.complete().filter_map(free_bytes).min()?;

        let is_automatic = |point: &&Point| !point.is_by_hand() && !point.is_pinned;
        let newest_first = Vec::from_iter(self.own_points().filter(is_automatic));
        let (oldest, later) = newest_first.split_last()?;

        // The new bytes of a point replace about as many bytes that only its predecessor still
        // needs. So the sum estimates the space that the history takes besides the newest point.
        let history_bytes: u64 = later.iter().map(|point| point.new_bytes).sum();
        let is_over_budget = history_bytes > least_free / FREE_SPACE_DIVISOR;
        // The newest intact point always stays.
        if is_over_budget && oldest.id < newest.id { Some(*oldest) } else { None }
    }

    /// Notes that a user has set the schedule, or has ended it.
    pub(super) fn note_users_choice(&mut self) {
        if self.origins().schedule == ScheduleOrigin::Fleet {
            // A user's first schedule begins with a point, as it does without a default.
            self.last_attempt = None;
        }
        self.backup.settings.origins.schedule =
            if self.policy.is_some() { ScheduleOrigin::User } else { ScheduleOrigin::Declined };
    }

    /// Turns the default schedule on or off. Fails if a user has decided otherwise since the leader
    /// has proposed this.
    pub(super) fn follow_default(&mut self, context: &Context<'_>, is_on: bool) -> Replied {
        let applies = if is_on { self.is_open_to_default() } else { self.has_only_default() };
        if !applies {
            return Err(SessionError::Changed);
        }
        self.policy = is_on.then_some(DEFAULT_POLICY);
        self.backup.settings.origins.schedule = ScheduleOrigin::Fleet;
        self.changed = context.now;
        Ok(SessionReply::Done)
    }
}

impl Stored {
    /// Applies the settings of a compose file. A refusal leaves some of them applied, so call it on
    /// a copy. `others` are the group's other sessions.
    pub(super) fn declare(&mut self, context: &Context<'_>, others: &Sessions, new: Declaration) -> Replied {
        let Declaration { ends_decline, takes_default, update, failover, settings, wait_ms, file_keys } = new;
        if file_keys.len() > FILE_KEYS_MAX || file_keys.iter().any(|key| key.len() > FILE_KEY_BYTES_MAX) {
            return Err(invalid("the file has too many settings"));
        }

        // The file no longer turns backups off. With the origin `Fleet` and no schedule, the
        // fleet's default schedule may apply again.
        if ends_decline && self.session.policy.is_none() {
            self.session.backup.settings.origins.schedule = ScheduleOrigin::Fleet;
        }
        if takes_default && self.session.policy.is_none() {
            let is_on = true;
            self.session.follow_default(context, is_on)?;
        }

        if update.policy.is_some() || !settings.is_empty() {
            // The new settings may cure the last error, so the next point is tried at once.
            self.session.last_attempt.take_if(|attempt| attempt.error.is_some());
        }
        self.update(update, others, context)?;
        // Planted bug: the file's backup settings apply, but its failover settings do not.
        longshore_core::mutant!("drop-the-failover-of-a-file" => return self.session.configure(settings));
        // `None` leaves automatic failover as it is, and `Some(None)` turns it off.
        if let Some(max_loss_ms) = failover {
            self.set_failover(context, max_loss_ms)?;
        }
        if let Some(wait_ms) = wait_ms {
            self.change_failover(context, FailoverChange::SetWait { wait_ms })?;
        }
        // Records which keys the file has set, such as `backup.every`.
        self.session.backup.settings.origins.file_keys = file_keys;
        self.session.configure(settings)
    }
}

#[cfg(test)]
mod tests {
    use longshore_core::machine::LogTime;

    use super::*;
    use crate::rehearsal::Rehearsal;
    use crate::sessions::recorded_tests::point;
    use crate::sessions::{PointAttempt, PointId, SessionChange};

    fn after(changes: Vec<SessionChange>) -> (Session, Vec<bool>) {
        let mut copy = Rehearsal::new(Session::named("shop".parse().unwrap()), None, Vec::new(), LogTime(0));
        let accepted = changes.into_iter().map(|change| copy.change_session(change).is_ok()).collect();
        (copy.session().unwrap().clone(), accepted)
    }

    fn set(policy: Option<PointPolicy>) -> SessionChange {
        SessionChange::Update(SessionUpdate { policy: Some(policy), ..SessionUpdate::default() })
    }

    const ON: SessionChange = SessionChange::FollowDefault { is_on: true };
    const OFF: SessionChange = SessionChange::FollowDefault { is_on: false };

    #[test]
    fn default_yields_to_whatever_a_user_has_said() {
        let (session, accepted) = after(vec![ON, OFF, ON]);
        assert_eq!((session.scheduled_pause_ms(), accepted), (1_000, vec![true; 3]));

        let (session, accepted) = after(vec![ON, set(None), ON]);
        assert_eq!((session.policy, accepted), (None, vec![true, true, false]));

        let (session, accepted) = after(vec![ON, set(Some(DEFAULT_POLICY)), OFF]);
        assert_eq!((session.scheduled_pause_ms(), accepted), (5_000, vec![true, true, false]));

        let failover = SessionChange::SetFailover { max_loss_ms: Some(1_200_000) };
        assert_eq!(after(vec![ON, failover, OFF]).1, [true, true, false]);
    }

    #[test]
    fn only_the_first_schedule_of_a_user_begins_with_a_point() {
        let (mut session, _) = after(vec![ON]);
        let attempt = Some(PointAttempt { began: LogTime(1), error: None });
        for expected in [None, attempt.clone()] {
            session.last_attempt.clone_from(&attempt);
            session.note_users_choice();
            assert_eq!(session.last_attempt, expected);
        }
    }

    #[test]
    fn longer_pause_keeps_the_default_with_its_budget() {
        let settings = vec![BackupSetting::Pause(PAUSE_USUAL_MS)];
        let file = Declaration { settings, file_keys: vec![PAUSE_KEY.to_owned()], ..Declaration::default() };
        let (session, _) = after(vec![SessionChange::Declare(Box::new(file)), ON]);
        assert_eq!((session.has_default_schedule(), session.scheduled_pause_ms()), (true, PAUSE_USUAL_MS));
    }

    #[test]
    fn declaration_is_applied_whole_or_not_at_all() {
        let declare = |wait_ms| {
            SessionChange::Declare(Box::new(Declaration {
                ends_decline: true,
                takes_default: true,
                failover: Some(Some(1_200_000)),
                wait_ms: Some(wait_ms),
                ..Declaration::default()
            }))
        };
        let (refused, _) = after(vec![set(None), declare(1)]);
        assert!(refused.has_declined_backups() && refused.failover.is_none());
        let (accepted, _) = after(vec![set(None), declare(10_000)]);
        assert!(accepted.has_default_schedule() && accepted.failover.is_some());
    }

    #[test]
    fn old_default_points_go_when_they_outgrow_their_share() {
        let (mut session, _) = after(vec![ON]);
        let numbered = |index| {
            let mut point = Point { reason: PointReason::Policy, new_bytes: 100, ..point() };
            point.id = PointId(crate::sessions::JobId { index, ..point.id.0 });
            (point.is_pinned, point.is_damaged) = (false, false);
            point.holders.iter_mut().for_each(|holder| holder.state = crate::sessions::HolderState::Complete);
            point
        };
        session.points = Vec::from([1, 2, 3].map(numbered));
        let dropped =
            |session: &Session, free| session.point_over_budget(|_| Some(free)).map(|it| it.id.0.index);
        assert_eq!([dropped(&session, 800), dropped(&session, 790)], [None, Some(1)]);

        session.points[0].reason = PointReason::Manual;
        session.points[0].label = Some("before-migration".to_owned());
        assert_eq!(dropped(&session, 0), Some(2), "a user has taken the first");
        session.points[0].label = Some(format!("{BEFORE_UPDATE}2"));
        assert_eq!(dropped(&session, 0), Some(1));

        session.points.truncate(1);
        assert_eq!(dropped(&session, 0), None, "the newest point stays");
    }
}

//! Turns the top-level `x-longshore` of a compose file into a change of its project's session.
//!
//! The file wins for the keys that it has. A key that leaves the file keeps its value, so no deploy
//! deletes backups by an omission. Only the mirror, and the two that accept a loss of data, end
//! with their key.

use longshore_api::overview::words::in_words;
use longshore_api::schedule::ScheduleEdit;
use longshore_api::types::*;
use longshore_api::what_if::words::listed;
use longshore_core::FormatLevel;
use longshore_model::access::Permission;
use longshore_model::offsite::Retention;
use longshore_model::rehearsal::Rehearsal;
use longshore_model::sessions::*;

use super::failover::failover_change;
use super::sessions::{needs_restore, update_of};
use crate::service::NodeApi;

const NO_BACKUP: &str = "backup: false";
const MAX_LOSS: &str = "failover.max_loss";
const WAIT: &str = "failover.wait";
const MIRROR: &str = "mirror";
const MANUAL: &str = "failover: manual";
/// The schedule of a mirrored project in a fleet without default backups.
const MIRRORED_EVERY_MS: u64 = 3_600_000;

/// What the settings of a file would do.
#[derive(Default)]
pub(in crate::service) struct Declared {
    /// `None`: the session has them already.
    change: Option<SessionChange>,
    pub(in crate::service) notes: Vec<String>,
    /// It deletes backups.
    pub(in crate::service) data_note: Option<String>,
}

fn invalid(why: impl std::fmt::Display) -> ApiError {
    ApiError::new(ErrorCode::Invalid, format!("x-longshore: {why}"))
}

fn keys_of(file: &ProjectSettings) -> Vec<String> {
    let all = [
        (NO_BACKUP, file.backup == Some(false)),
        ("backup", file.backup == Some(true)),
        ("backup.every", file.every_ms.is_some()),
        ("backup.keep", file.keep_ms.is_some()),
        (PAUSE_KEY, file.pause_ms.is_some()),
        ("backup.hourly", file.hourly.is_some()),
        ("backup.daily", file.daily.is_some()),
        ("backup.monthly", file.monthly.is_some()),
        ("backup.consistency", file.consistency.is_some()),
        ("backup.quota", file.quota_bytes.is_some()),
        ("backup.offsite", file.offsite.is_some()),
        ("backup.drill", file.drill_ms.is_some()),
        (MAX_LOSS, file.max_loss_ms.is_some()),
        (WAIT, file.wait_ms.is_some()),
        ("failover.standby", file.warm.is_some()),
        (MIRROR, file.mirror),
        (MANUAL, file.manual_failover),
        ("ttl", file.ttl_ms.is_some()),
        ("labels", !file.labels.is_empty()),
        ("state", !file.state.is_empty()),
    ];
    all.into_iter().filter(|(_, is_given)| *is_given).map(|(key, _)| key.to_owned()).collect()
}

fn schedule_edit(file: &ProjectSettings) -> ScheduleEdit {
    let &ProjectSettings { every_ms, keep_ms, pause_ms, hourly, daily, monthly, .. } = file;
    ScheduleEdit { every_ms, keep_ms, pause_ms, hourly, daily, monthly }
}

/// A longer pause alone leaves the default schedule in place, with its budget.
fn names_a_schedule(file: &ProjectSettings) -> bool {
    let schedule = ScheduleEdit { pause_ms: None, ..schedule_edit(file) };
    file.backup == Some(true) || file.consistency.is_some() || schedule != ScheduleEdit::default()
}

fn needs_a_schedule(file: &ProjectSettings) -> bool {
    file.max_loss_ms.is_some() || file.warm == Some(true)
}

fn has_file_key(session: &Session, key: &str) -> bool {
    session.origins().file_keys.iter().any(|given| given == key)
}

/// Whether the project stays without backups, by its file or by `project set`.
fn declines_backups(file: &ProjectSettings, session: &Session) -> bool {
    let by_command = session.has_declined_backups() && !has_file_key(session, NO_BACKUP);
    file.backup == Some(false) || (by_command && !names_a_schedule(file) && !needs_a_schedule(file))
}

/// Whether the file brings a schedule to a project that has none. A mirror copies mistakes too.
fn implies_a_schedule(file: &ProjectSettings, session: &Session) -> bool {
    let is_implied = needs_a_schedule(file) || (file.mirror && !declines_backups(file, session));
    is_implied && !names_a_schedule(file) && session.policy.is_none()
}

fn mirror_of(file: &ProjectSettings) -> BackupSetting {
    let size_bytes = file.mirror_bytes.unwrap_or(0);
    BackupSetting::Mirror(file.mirror.then_some(MirrorSetting { size_bytes }))
}

fn fails_over_to_a_mirror(file: &ProjectSettings) -> bool {
    file.mirror && !file.manual_failover
}

/// The file's `--failover`. `None`: it says nothing on that, and neither did the last one.
fn failover_mode(file: &ProjectSettings, session: &Session) -> Option<FailoverMode> {
    let is_manual = file.manual_failover || has_file_key(session, MAX_LOSS);
    let auto = file.max_loss_ms.map(|max_loss_ms| FailoverMode::Auto { max_loss_ms });
    auto.or(is_manual.then_some(FailoverMode::Manual))
}

/// The new limit of the loss, if the file changes it. `Some(None)`: manual failover. A new mirror
/// turns automatic failover on, and without another limit it allows no loss.
fn failover_of(
    file: &ProjectSettings,
    edit: &SessionEdit,
    session: &Session,
) -> Result<Option<Option<u64>>, ApiError> {
    let was = session.failover.as_ref().map(|auto| auto.max_loss_ms);
    let is_manual_by_command =
        was.is_none() && has_file_key(session, MIRROR) && !has_file_key(session, MANUAL);
    let wanted = match failover_change(edit, Some(session))?.unwrap_or(was) {
        None if is_manual_by_command => None,
        None | Some(NO_LOSS_MS) => fails_over_to_a_mirror(file).then_some(NO_LOSS_MS),
        limit => limit,
    };
    Ok((wanted != was).then_some(wanted))
}

/// What `project set` would be told. It has only what differs, so that a user without the
/// permission `restore` can deploy an unchanged file.
fn edit_of(file: &ProjectSettings, info: &SessionInfo, present: &SessionView) -> SessionEdit {
    let session = &info.session;
    let schedule = schedule_edit(file);
    let is_only_for_the_mirror = !names_a_schedule(file) && !needs_a_schedule(file);
    let usual_ms = if is_only_for_the_mirror { MIRRORED_EVERY_MS } else { DEFAULT_POLICY.every_ms };
    let every_ms = file.every_ms.or(session.policy.map(|it| it.every_ms)).unwrap_or(usual_ms);
    let wants_schedule = names_a_schedule(file) || implies_a_schedule(file, session);
    let points = wants_schedule.then(|| schedule.schedule(every_ms, file.consistency, present));

    let no_offsite = file.offsite.as_ref().is_some_and(|it| it.target.as_deref() == Some("none"));
    let labels = file.labels.iter().filter(|(key, text)| session.labels.get(*key) != Some(*text));
    let state = file
        .state
        .iter()
        .filter(|(key, text)| info.values.get(*key).is_none_or(|value| value[..] != *text.as_bytes()));
    let entry = |(key, text): (&String, &String)| (key.clone(), Some(text.clone()));
    SessionEdit {
        state: state.map(entry).collect(),
        labels: labels.map(entry).collect(),
        points: points.filter(|new| present.schedule != Some(*new) || session.has_default_schedule()),
        failover: failover_mode(file, session),
        no_points: file.backup == Some(false) && session.origins().schedule != ScheduleOrigin::Declined,
        quota_bytes: file.quota_bytes.filter(|bytes| *bytes != session.quota_bytes.unwrap_or(0)),
        ttl_ms: file.ttl_ms.filter(|ms| *ms != session.ttl_ms.unwrap_or(0)),
        backup: BackupEdit {
            offsite: file.offsite.clone().filter(|_| !no_offsite),
            no_offsite,
            drill_ms: file.drill_ms,
            warm: file.warm,
            ..schedule.backup(present)
        },
        ..SessionEdit::default()
    }
}

/// Refuses in the file's words what `project set` refuses in those of its options.
fn check(file: &ProjectSettings, edit: &SessionEdit, session: &Session) -> Result<(), ApiError> {
    if file.backup == Some(false) && (names_a_schedule(file) || needs_a_schedule(file)) {
        return Err(invalid("`failover` needs backups").hint("remove `backup: false`"));
    }
    if file.wait_ms.is_some() && file.max_loss_ms.is_none() && !fails_over_to_a_mirror(file) {
        return Err(invalid("`failover.wait` needs automatic failover").hint("add `max_loss: 20m` beside it"));
    }
    let kept = session.failover.as_ref().filter(|auto| edit.failover.is_none() && !auto.allows_no_loss());
    let kept_loss = kept.map(|auto| auto.max_loss_ms);
    let every_ms = edit.points.map(|it| it.every_ms).or(session.policy.map(|it| it.every_ms));
    match file.max_loss_ms.or(kept_loss).zip(every_ms) {
        Some((loss_ms, every_ms)) if loss_ms <= every_ms => {
            let [loss, every] = [loss_ms, every_ms].map(in_words);
            Err(invalid(format!("a failover may lose {loss}, but backups are {every} apart"))
                .hint("raise `failover.max_loss`, or lower `backup.every`"))
        }
        _ => Ok(()),
    }
}

fn keeps_fewer(new: Retention, old: Retention) -> bool {
    new.hourly < old.hourly || new.daily < old.daily || new.monthly < old.monthly
}

/// Whether the next backups delete points that would have stayed.
fn deletes_backups(info: &SessionInfo, after: &Session) -> bool {
    let before = &info.session;
    let resumes_default = before.has_declined_backups() && after.is_open_to_default();
    let policy = after.policy.or(resumes_default.then_some(DEFAULT_POLICY));
    let expires_by_hand = after.policy.is_some() && !after.has_default_schedule();
    let is_doomed = |point: &Point| {
        let Some(new) = policy.filter(|_| !point.is_pinned) else { return false };
        if point.is_by_hand() && (before.has_default_schedule() || !expires_by_hand) {
            return expires_by_hand;
        }
        let is_shorter = before.policy.is_none_or(|old| new.keep_ms < old.keep_ms);
        is_shorter && info.now.0.saturating_sub(point.taken.0) > new.keep_ms
    };

    let (old, new) = (&before.backup.settings, &after.backup.settings);
    let offsite = new.offsite.as_ref().zip(old.offsite.as_ref()).filter(|_| before.backup.copy.is_some());
    before.own_points().any(is_doomed)
        || (!before.points.is_empty() && keeps_fewer(new.retention, old.retention))
        || offsite.is_some_and(|(new, old)| keeps_fewer(new.retention, old.retention))
}

/// What the user should know about the settings that end, and the keys that have left the file.
fn notes_on_changes(file: &ProjectSettings, session: &Session, keys: &[String]) -> Vec<String> {
    let name = &session.name;
    let mut notes = Vec::new();
    let declines = file.backup == Some(false);
    if declines && session.policy.is_some() {
        notes.push(format!("`{NO_BACKUP}` ends the backups of {name}; those that exist stay"));
    }

    let is_news = session.mirror_setting().is_none() || session.policy.is_some();
    if file.mirror && declines_backups(file, session) && is_news {
        notes.push(format!(
            "{name} gets no backups, and its mirror copies mistakes too: nothing brings back deleted data"
        ));
    }
    if !file.mirror && session.mirror_setting().is_some() {
        notes.push(format!(
            "the file no longer has `{MIRROR}: true`, so the mirror of {name} ends: its data moves back to plain \
             volumes, and the containers restart once"
        ));
    }

    let has_schedule =
        names_a_schedule(file) || implies_a_schedule(file, session) || session.policy.is_some();
    let mut staying = Vec::new();
    for key in session.origins().file_keys.iter().filter(|key| !keys.contains(key)) {
        match key.as_str() {
            MAX_LOSS if fails_over_to_a_mirror(file) => notes.push(format!(
                "the file no longer has `{key}`, so {name} fails over only to a mirror in sync"
            )),
            MAX_LOSS => {
                notes.push(format!("the file no longer has `{key}`, so {name} waits for a dead host"))
            }
            NO_BACKUP if has_schedule => {}
            NO_BACKUP => {
                notes.push(format!("the file no longer has `{key}`, so {name} follows the fleet's default"))
            }
            MIRROR | MANUAL => {}
            WAIT if file.max_loss_ms.is_none() && !fails_over_to_a_mirror(file) => {}
            _ if declines && key.starts_with("backup") => {}
            _ => staying.push(format!("`{key}`")),
        }
    }
    if !staying.is_empty() {
        let keys = listed(&staying);
        notes.push(format!(
            "the file no longer has {keys}, and {name} keeps what it said; `project set` changes that"
        ));
    }
    notes
}

impl NodeApi {
    /// Checks the settings and the client's rights for them. Changes nothing.
    pub(in crate::service) async fn plan_settings(
        &self,
        file: Option<&ProjectSettings>,
        before: &SessionInfo,
    ) -> Result<Declared, ApiError> {
        let session = &before.session;
        let had_settings = !session.origins().file_keys.is_empty()
            || session.mirror_setting().is_some()
            || session.mirroring.failed_conversion.is_some();
        let Some(file) = file.filter(|file| !file.is_empty() || had_settings) else {
            return Ok(Declared::default());
        };
        if file.mirror {
            self.require_format(FormatLevel::V0_30).await.map_err(|error| ApiError {
                message: format!("x-longshore: cannot mirror {}: {}", session.name, error.message),
                ..error
            })?;
        }
        self.require_format(FormatLevel::V0_29).await?;

        let declaration = self.declaration_of(file, before).await?;
        let mut notes = notes_on_changes(file, session, &declaration.file_keys);
        if file.max_loss_ms.is_some() && !self.work.points.can_fail_over() {
            notes.push(format!("`{MAX_LOSS}` takes effect once the fleet has three hosts"));
        }
        let name = &session.name;
        let is_new_failover = session.failover.is_none() && declaration.failover == Some(Some(NO_LOSS_MS));
        if is_new_failover && self.work.points.can_fail_over() {
            notes.push(format!(
                "{name} fails over to its mirror by itself, and so freezes on a host without a majority; \
                 `failover: manual` turns that off"
            ));
        }
        let unchanged =
            Declaration { file_keys: session.origins().file_keys.clone(), ..Declaration::default() };
        if declaration == unchanged {
            return Ok(Declared { notes, ..Declared::default() });
        }

        let change = SessionChange::Declare(Box::new(declaration));
        let mut copy = Rehearsal::new(session.clone(), None, Vec::new(), before.now);
        copy.change_session(change.clone()).map_err(invalid)?;
        let data_note = copy.session().filter(|after| deletes_backups(before, after)).map(|_| {
            format!(
                "the file keeps fewer backups than {} has, so later backups delete older ones",
                session.name
            )
        });
        Ok(Declared { change: Some(change), notes, data_note })
    }

    async fn declaration_of(
        &self,
        file: &ProjectSettings,
        before: &SessionInfo,
    ) -> Result<Declaration, ApiError> {
        let takes_default =
            implies_a_schedule(file, &before.session) && self.work.points.has_default_backups();
        let mut info = before.clone();
        if takes_default {
            info.session.policy = Some(DEFAULT_POLICY);
        }
        let session = &info.session;

        let edit = edit_of(file, &info, &self.session_view(&info));
        check(file, &edit, session)?;
        let failover = failover_of(file, &edit, session)?;
        let mut settings = self.backup_settings(&edit, Some(&info)).await?;
        settings.push(mirror_of(file));
        settings.retain(|setting| !session.backup.settings.has(setting));
        let has_wait =
            |ms: &u64| session.failover.as_ref().is_some_and(|auto| *auto.wait == Wait::Chosen(*ms));
        // The same deploy may end the backups, and with them the former failover and its wait.
        let begins_anew = failover == Some(Some(NO_LOSS_MS));
        let wait_ms = file.wait_ms.filter(|ms| begins_anew || !has_wait(ms));
        let had_declined = has_file_key(session, NO_BACKUP);
        let ends_decline = takes_default || (had_declined && file.backup != Some(false));
        // The default that follows expires the points of an earlier schedule.
        let may_expire = ends_decline && before.session.policy.is_none() && !session.points.is_empty();
        let changes_backups = needs_restore(&edit, Some(session)) || !settings.is_empty() || may_expire;
        if changes_backups || failover.is_some() || wait_ms.is_some() {
            let permitted = self.permit_in(Permission::Restore, &session.name).await;
            permitted
                .map_err(|error| ApiError { message: format!("x-longshore: {}", error.message), ..error })?;
        }

        // The setting ends the pause after a failed conversion, also if it is unchanged.
        if session.mirroring.failed_conversion.is_some() && !settings.contains(&mirror_of(file)) {
            settings.push(mirror_of(file));
        }

        Ok(Declaration {
            ends_decline,
            takes_default,
            update: update_of(edit)?,
            failover,
            settings,
            wait_ms,
            file_keys: keys_of(file),
        })
    }

    /// Comes before the deploy, which may be ordered again: so no container runs without them.
    pub(in crate::service) async fn apply_settings(
        &self,
        declared: &Declared,
        before: &SessionInfo,
    ) -> Result<(), ApiError> {
        let Some(change @ SessionChange::Declare(new)) = &declared.change else { return Ok(()) };
        let verb = match before.session.mirror_setting() {
            None if new.settings.iter().any(|it| matches!(it, BackupSetting::Mirror(Some(_)))) => {
                "mirror/add"
            }
            Some(_) if new.settings.contains(&BackupSetting::Mirror(None)) => "mirror/remove",
            _ => "change",
        };
        self.change_session(&before.session.name, verb, change.clone()).await?;
        let concerns_guard = new.failover.is_some() || before.session.failover.is_some();
        self.tell_guard(Some(before).filter(|_| concerns_guard)).await;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use longshore_core::machine::LogTime;

    use super::*;

    const LOSSY: Option<u64> = Some(1_200_000);
    const LOSSLESS: Option<u64> = Some(NO_LOSS_MS);

    /// A mirrored session with backups, whose last file had `file_keys`.
    fn session_with(max_loss_ms: Option<u64>, file_keys: &[&str]) -> Session {
        let declaration = Declaration {
            takes_default: true,
            failover: Some(max_loss_ms),
            settings: vec![BackupSetting::Mirror(Some(MirrorSetting { size_bytes: 0 }))],
            file_keys: file_keys.iter().map(|key| (*key).to_owned()).collect(),
            ..Declaration::default()
        };
        let mut copy = Rehearsal::new(Session::named("shop".parse().unwrap()), None, Vec::new(), LogTime(0));
        copy.change_session(SessionChange::Declare(Box::new(declaration))).unwrap();
        copy.session().unwrap().clone()
    }

    fn file_with_a_mirror(is_manual: bool) -> ProjectSettings {
        let mut file = ProjectSettings::default();
        file.mirror = true;
        file.manual_failover = is_manual;
        file
    }

    fn limit_after(file: &ProjectSettings, session: &Session) -> Option<u64> {
        let edit = SessionEdit { failover: failover_mode(file, session), ..SessionEdit::default() };
        let was = session.failover.as_ref().map(|auto| auto.max_loss_ms);
        failover_of(file, &edit, session).unwrap().unwrap_or(was)
    }

    #[test]
    fn manual_in_the_file_ends_each_automatic_failover() {
        for was in [None, LOSSLESS, LOSSY] {
            assert_eq!(
                limit_after(&file_with_a_mirror(true), &session_with(was, &[MIRROR])),
                None,
                "{was:?}"
            );
        }
    }

    #[test]
    fn file_that_is_silent_on_failover_keeps_what_a_command_has_set() {
        for was in [None, LOSSLESS, LOSSY] {
            assert_eq!(limit_after(&file_with_a_mirror(false), &session_with(was, &[MIRROR])), was);
        }
    }

    #[test]
    fn mirror_takes_over_when_its_line_is_new_or_another_choice_leaves_the_file() {
        let cases: [(_, &[&str]); 3] = [(None, &[]), (None, &[MIRROR, MANUAL]), (LOSSY, &[MIRROR, MAX_LOSS])];
        for (was, keys) in cases {
            assert_eq!(
                limit_after(&file_with_a_mirror(false), &session_with(was, keys)),
                LOSSLESS,
                "{keys:?}"
            );
        }
    }

    #[test]
    fn wait_that_leaves_the_file_is_named_while_it_matters() {
        let session = session_with(LOSSLESS, &[MIRROR, WAIT]);
        for is_manual in [false, true] {
            let file = file_with_a_mirror(is_manual);
            let notes = notes_on_changes(&file, &session, &keys_of(&file));
            assert_eq!(notes.iter().any(|note| note.contains(WAIT)), !is_manual, "{notes:?}");
        }
    }
}

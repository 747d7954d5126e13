//! Targets: adds and removes them, lists what they have, and begins downloads.
//!
//! Must never: put a target on record that has not passed its test.

mod rebuild;

use std::collections::BTreeSet;
use std::time::Duration;

use longshore_api::service::{SessionService, TargetService};
use longshore_api::types::*;
use longshore_core::{FormatLevel, Instant, Runtime};
use longshore_macros::service;
use longshore_model::access::Permission;
use longshore_model::audit::{EventKind, Subject};
use longshore_model::control::Command;
use longshore_model::offsite::{TargetCommand, TargetRecord, is_target_name};
use longshore_model::operations::SessionId;
use longshore_model::sessions::*;
use longshore_offsite::{Credentials, ErrorKind, Target, TargetError, WriterId};

use super::NodeApi;
use super::keys::router_error;
use super::points::jobs::failed;
use super::points::sessions::parse_session;
use super::views::list_names;
use crate::offsite::{
    History, OpenTarget, RecoveryKey, TargetSecrets, as_arguments, is_rehearsal, location, point_keys,
    point_view, read_request,
};
use crate::points::TargetSource;

/// The limits of a lock. Nobody can undo one, so a typing error must not cost decades.
const LOCK_MS: std::ops::RangeInclusive<u64> = 86_400_000..=3_653 * 86_400_000;
const RATE_MIN: u64 = 64 << 10;
/// How long a request waits for the point of a deploy. Clients give up after 60 s.
const FIRST_POINT_WITHIN: Duration = Duration::from_secs(20);
const FIRST_POINT_POLL: Duration = Duration::from_millis(200);

fn invalid(message: impl Into<String>) -> ApiError {
    ApiError::new(ErrorCode::Invalid, message.into())
}

fn target_error(error: TargetError) -> ApiError {
    ApiError::new(
        if error.kind == ErrorKind::Invalid { ErrorCode::Invalid } else { ErrorCode::Conflict },
        error.text,
    )
}

/// Why a target was not added. `url`: its own, with the options.
fn refusal_of(error: TargetError, url: &str) -> ApiError {
    let hint = match error.kind {
        ErrorKind::OtherFleet => format!(
            "choose another prefix or folder. With that fleet's key, `longshore rebuild {url}` brings it back \
             on empty hosts, and `longshore point restore PROJECT --target {url}` brings one project here"
        ),
        _ => "nothing was changed".to_owned(),
    };
    target_error(error).hint(hint)
}

/// Refuses to delete the backups of a fleet that may live, and what nothing has replaced. `pinned`:
/// the points that the fleet has pinned, or knows as the last of a volume.
fn check_dispensable(history: &History, writer: WriterId, pinned: &BTreeSet<String>) -> Result<(), ApiError> {
    let mut reasons = Vec::new();
    if let Some(minutes) = history.recent_write_min(writer, Runtime::unix_time_ms()) {
        reasons.push(format!("has written {minutes} min ago, so its fleet may still run"));
    }

    let mut only = BTreeSet::from_iter(history.points_of(writer).map(|point| point.session.as_str()));
    only.extend(
        history.points_of(writer).map(|point| point.name.id.as_str()).filter(|id| pinned.contains(*id)),
    );
    for other in history.points.iter().filter(|point| point.writer != writer) {
        only.remove(other.session.as_str());
        only.remove(other.name.id.as_str());
    }
    if !only.is_empty() {
        reasons.push(format!("has the only copies of {}", list_names(&Vec::from_iter(only))));
    }

    if reasons.is_empty() {
        return Ok(());
    }
    Err(ApiError::new(ErrorCode::Conflict, format!("{writer} {}", reasons.join(", and it "))).hint(
        "wait until it has been silent for two hours, and all its projects have new copies; or add --force",
    ))
}

#[service]
impl TargetService for NodeApi {
    async fn list_targets(&self) -> Result<Vec<TargetView>, ApiError> {
        self.linearize().await?;
        let mut targets = self.target_views();
        if !targets.is_empty() {
            for view in self.copy_views().await?.0 {
                targets
                    .iter_mut()
                    .filter(|it| it.name == view.target)
                    .for_each(|it| it.sessions.push(view.clone()));
            }
        }
        Ok(targets)
    }

    async fn set_target(&self, name: String, new: NewTarget) -> Result<TargetAdded, ApiError> {
        if !is_target_name(&name) {
            return Err(invalid(format!("{name:?} cannot be the name of a target"))
                .hint("use up to 32 of a-z 0-9 - _, such as vault; the URL comes after the name"));
        }
        let (place, credentials) = read_request(&new).map_err(invalid)?;
        if new.lock_ms.is_some_and(|ms| !LOCK_MS.contains(&ms))
            || new.bytes_per_s.is_some_and(|it| it < RATE_MIN)
        {
            return Err(invalid("a lock lasts from 1 day to 10 years, and a limit is at least 64 KiB"));
        }
        self.require_format(FormatLevel::V0_21).await?;
        self.linearize().await?;
        let known = self.work.points.offsite().open(Some(&name)).ok();
        if let Some(other) = known.as_ref().filter(|it| it.record.place.url != place.url) {
            return Err(ApiError::new(
                ErrorCode::Conflict,
                format!("the target {name} is {}", other.record.place.url),
            )
            .hint(format!("choose another name, or first run `longshore target rm {name}`")));
        }
        let former = known.as_ref().map(|it| it.record.writer);
        let secrets = TargetSecrets::new(
            known.as_ref().map_or_else(RecoveryKey::random, |it| it.key.clone()),
            credentials.as_ref(),
        );
        let sealed = self.core.group.with_state(|state| secrets.seal(state));
        let record = TargetRecord {
            place,
            sealed: sealed.ok_or_else(|| ApiError::new(ErrorCode::Conflict, "there is no fleet yet"))?,
            writer: former.unwrap_or_else(|| WriterId::random().0),
            lock_ms: new.lock_ms,
            bytes_per_s: new.bytes_per_s,
            snapshot: None,
            error: None,
        };
        let tested = async {
            self.work.points.offsite().connect(name.clone(), record.clone(), &secrets)?.target.claim().await
        };
        let findings = tested.await.map_err(|error| refusal_of(error, &as_arguments(&record.place)))?;
        let (place, is_locked) = (location(&record.place), record.lock_ms.is_some());
        self.change_targets(TargetCommand::Set { name: name.clone(), record, former }).await?;
        self.until_shown().await?;
        let warnings = [
            (
                place.is_unencrypted(),
                "the endpoint has no TLS, so others on the way can see and change the requests",
            ),
            (
                place.is_folder(),
                "each host needs this folder, and longshore.service needs it in ReadWritePaths",
            ),
            (
                known.is_some_and(|it| it.record.lock_ms.is_some()) && !is_locked,
                "without --lock, new copies are not locked",
            ),
        ];
        Ok(TargetAdded {
            target: self.target_views().into_iter().find(|it| it.name == name).unwrap_or_default(),
            key: former.is_none().then(|| RecoveryKeyView { key: secrets.key.text() }),
            lifecycle_rule: findings.keeps_versions.then(|| Target::lifecycle_rule(&place)),
            warnings: warnings
                .iter()
                .filter(|(applies, _)| *applies)
                .map(|(_, text)| (*text).to_owned())
                .chain(credentials.as_ref().and_then(Credentials::expiry_warning))
                .chain(findings.versions_warning)
                .collect(),
            // The key must reach the user also if a group does not answer.
            unscheduled: self.copy_views().await.map(|(_, names)| names).unwrap_or_default(),
        })
    }

    async fn remove_target(&self, name: String) -> Result<TargetView, ApiError> {
        self.open_target(&name).await?;
        let view = self.target_views().into_iter().find(|it| it.name == name).unwrap_or_default();
        self.change_targets(TargetCommand::Remove(name)).await.map(|()| view)
    }

    async fn target_key(&self, name: String) -> Result<RecoveryKeyView, ApiError> {
        let key = self.open_target(&name).await?.key.text();
        self.record_target(&format!("{name}/key")).await;
        Ok(RecoveryKeyView { key })
    }

    async fn prune_target(&self, name: String, pruning: TargetPruning) -> Result<Vec<WriterView>, ApiError> {
        let open = self.open_target(&name).await?;
        if let Some(text) = pruning.writer {
            let writer: WriterId = text.parse().map_err(|_| {
                invalid(format!("{text:?} is no writer")).hint("`longshore target prune` lists them")
            })?;
            open.target.check_may_write().map_err(target_error)?;
            let has_snapshot =
                self.target_views().iter().any(|it| it.name == name && it.snapshot_age_ms.is_some());
            if !has_snapshot {
                let message = format!("this fleet has no snapshot in {name} yet");
                return Err(ApiError::new(ErrorCode::Conflict, message).hint("see `longshore status`"));
            }
            if !pruning.force {
                let history = History::list(&open.target, None).await.map_err(target_error)?;
                check_dispensable(&history, writer, &self.pinned_points(&open, &history, writer).await?)?;
            }
            open.target.remove_writer(writer).await.map_err(target_error)?;
            self.record_target(&format!("{name}/prune/{writer}")).await;
        }
        let writers = open.target.fleet_writers().await.map_err(target_error)?;
        Ok(writers
            .into_iter()
            .map(|it| WriterView {
                id: it.id.to_string(),
                began_at_ms: it.began_unix_ms,
                current: it.id.0 == open.record.writer,
            })
            .collect())
    }

    async fn list_target_points(
        &self,
        name: String,
        query: TargetPointsQuery,
    ) -> Result<Vec<TargetPointView>, ApiError> {
        let session = query.session.as_deref().map(parse_session).transpose()?;
        let open = self.open_target(&name).await?;
        let history =
            History::list(&open.target, session.map(|it| it.to_string())).await.map_err(target_error)?;
        Ok(history.points.iter().map(|point| point_view(point, Some(WriterId(open.record.writer)))).collect())
    }

    async fn fetch_point(
        &self,
        name: String,
        PointFetch { session, id, taken_at_ms }: PointFetch,
    ) -> Result<JobPlan, ApiError> {
        let session = parse_session(&session)?;
        self.permit_in(Permission::Restore, &session).await?;
        let task = Task::Fetch(FetchedPoint {
            target: self.open_target(&name).await?.name,
            unix_ms: taken_at_ms,
            id,
        });
        let (target, is_bounded) = (Some(self.core.me), false.into());
        let request =
            JobRequest { task, source: None, target, is_bounded, may_retarget: false, checked: None };
        Ok(JobPlan {
            job: Some(self.begin(&session, request).await?),
            session: session.to_string(),
            kind: JobKind::Import,
            to: self.node_name(self.core.me),
            ..JobPlan::default()
        })
    }

    async fn hasten_offsite(&self, name: String, chore: OffsiteChore) -> Result<SessionView, ApiError> {
        let session = parse_session(&name)?;
        self.permit_in(Permission::Restore, &session).await?;
        self.require_format(FormatLevel::V0_21).await?;
        self.linearize().await?;
        self.until_deploy_has_a_point(&session).await?;
        let view = self.inspect_session(name.clone()).await?;
        let info = self.session(&session, false).await?;
        let needs_a_point =
            info.is_some_and(|info| crate::points::Points::needs_a_point_to_copy(&info.session));
        let refusal = |why: &str, hint: String| {
            Err(ApiError::new(ErrorCode::Conflict, format!("{name} {why}")).hint(hint))
        };
        match view.backup.offsite {
            None if self.target_views().is_empty() => {
                refusal("has no target", "add one with `longshore target add`".to_owned())
            }
            None if self.core.group.with_state(|state| state.targets.all.values().all(is_rehearsal)) => {
                refusal("is in a rehearsal, which copies nothing", "see `longshore status`".to_owned())
            }
            None => refusal(
                "has no target",
                format!("run `longshore project set {name} --offsite {}`", self.target_views()[0].name),
            ),
            Some(_) if view.points == 0 && !view.runs.is_empty() => {
                refusal("has no recovery point", format!("run `longshore point create {name}`"))
            }
            Some(_) if needs_a_point && !view.runs.is_empty() => refusal(
                "has only recovery points without images, from before it had a target",
                format!("run `longshore point create {name}`"),
            ),
            Some(_) => {
                let change = SessionChange::Backup(BackupChange::Hasten { is_drill: chore.drill });
                self.change_session(&session, if chore.drill { "drill" } else { "copy" }, change).await?;
                self.inspect_session(name).await
            }
        }
    }
}

impl NodeApi {
    pub(super) async fn offsite_status(&self) -> OffsiteStatus {
        let mut facts = self.work.points.copies().await;
        facts.sort_by(|a, b| a.session.cmp(&b.session));
        let (copied, without): (Vec<_>, Vec<_>) = facts.into_iter().partition(|it| it.age_ms.is_some());
        OffsiteStatus {
            has_target: self.core.group.with_state(|state| !state.targets.all.is_empty()),
            without_copy: without.into_iter().map(|it| it.session).collect(),
            with_copy: copied.len() as u32,
            oldest_ms: copied.iter().filter_map(|it| it.age_ms).max(),
            proved_within_ms: copied.iter().filter_map(|it| it.proved_ago_ms).max(),
            unproved: copied
                .into_iter()
                .filter(|it| it.proved_ago_ms.is_none())
                .map(|it| it.session)
                .collect(),
        }
    }

    /// Whether a deployed project has no target until its deploy gets a recovery point.
    async fn awaits_point_of_deploy(&self, name: &SessionId) -> Result<bool, ApiError> {
        let session = match self.session(name, false).await? {
            Some(info) if info.is_project() => return Ok(false),
            Some(info) => info.session,
            None => Session::named(name.clone()),
        };
        if !self.work.points.has_target_only_as_a_project(&session) {
            return Ok(false);
        }
        let project = self.router.project(name).await.map_err(router_error)?;
        Ok(project.is_some_and(|info| !info.project.services.is_empty()))
    }

    /// A project without volumes gets that point a moment after its deploy.
    async fn until_deploy_has_a_point(&self, name: &SessionId) -> Result<(), ApiError> {
        let began = Instant::now();
        while self.awaits_point_of_deploy(name).await? {
            if began.elapsed() > FIRST_POINT_WITHIN {
                let error = ApiError::new(ErrorCode::Conflict, format!("{name} has no recovery point yet"));
                return Err(
                    error.hint(format!("it gets one when its deploy has ended; see `longshore ls {name}`"))
                );
            }
            Runtime::sleep(FIRST_POINT_POLL).await;
        }
        Ok(())
    }

    pub(super) async fn open_target(&self, name: &str) -> Result<OpenTarget, ApiError> {
        self.linearize().await?;
        self.work.points.offsite().open(Some(name)).map_err(|error| match error.kind {
            ErrorKind::Missing => {
                ApiError::new(ErrorCode::NotFound, error.text).hint("see `longshore target ls`")
            }
            _ => target_error(error),
        })
    }

    /// A rebuild forgets pins, so the newest roots of `writer` count too.
    async fn pinned_points(
        &self,
        open: &OpenTarget,
        history: &History,
        writer: WriterId,
    ) -> Result<BTreeSet<String>, ApiError> {
        let all = self.router.all_sessions(None).await.map_err(router_error)?;
        let pinned = all.iter().flat_map(|info| &info.session.points).filter(|point| point.is_pinned);
        let mut ids = BTreeSet::from_iter(pinned.map(|point| point.id.to_string()));

        let keys = self.core.group.with_state(point_keys);
        for session in history.sessions() {
            let Some(newest) = history.points_of(writer).rfind(|point| point.session == session) else {
                continue;
            };
            let source = Box::pin(TargetSource::open(&open.target, newest, &keys)).await;
            let source = source.map_err(|failure| failed(failure).hint("add --force to delete it unread"))?;
            ids.extend(source.last_points().keys().map(ToString::to_string));
        }
        Ok(ids)
    }

    async fn change_targets(&self, command: TargetCommand) -> Result<(), ApiError> {
        self.propose(Command::Target(Box::new(command))).await.map(drop)
    }

    async fn record_target(&self, what: &str) {
        let event =
            self.event(EventKind::OperationValidated).about(Subject::change(&format!("target/{what}")));
        self.audit.report(event).await;
    }

    /// Without their sessions.
    fn target_views(&self) -> Vec<TargetView> {
        self.core.group.with_state(|state| {
            let view = |(place, name): (usize, &String)| {
                let record = state.targets.all.get(name)?;
                Some(TargetView {
                    name: name.clone(),
                    url: record.place.url.clone(),
                    endpoint: record.place.endpoint.clone(),
                    default: place == 0,
                    writer: WriterId(record.writer).to_string(),
                    lock_ms: record.lock_ms,
                    bytes_per_s: record.bytes_per_s,
                    snapshot_age_ms: record
                        .snapshot
                        .map(|it| Runtime::unix_time_ms().saturating_sub(it.unix_ms)),
                    error: record.error.clone(),
                    sessions: Vec::new(),
                })
            };
            state.targets.order.iter().enumerate().filter_map(view).collect()
        })
    }

    /// Those of all sessions with a target, and the names of those that have data and no schedule.
    async fn copy_views(&self) -> Result<(Vec<OffsiteView>, Vec<String>), ApiError> {
        let mut all = self.router.all_sessions(None).await.map_err(router_error)?;
        all.retain(|info| info.session.ttl_ms.is_none() || info.session.policy.is_some());
        all.sort_by(|a, b| a.session.name.cmp(&b.session.name));
        let unscheduled = all.iter().filter(|info| info.session.policy.is_none() && !info.runs.is_empty());
        let unscheduled = BTreeSet::from_iter(unscheduled.map(|info| info.session.name.to_string()));
        let views = all
            .iter()
            .filter_map(|info| self.work.points.offsite_view(&info.session, info.is_project(), info.now));
        Ok((views.collect(), unscheduled.into_iter().collect()))
    }
}

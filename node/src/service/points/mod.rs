//! Recovery points that exist: listings, changes, exports and imports.

mod comeback;
pub(super) mod declared;
mod defaults;
mod failover;
mod generations;
mod imports;
pub(super) mod jobs;
mod mirrors;
pub(super) mod sessions;
mod set_aside;
mod settings;
mod takeovers;
pub(super) mod views;

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt};
use longshore_api::service::{ApiStream, PointService};
use longshore_api::types::*;
use longshore_core::FormatLevel;
use longshore_macros::service;
use longshore_model::access::Permission;
use longshore_model::sessions::*;

use self::jobs::failed;
use self::sessions::parse_session;
use super::NodeApi;
use super::health::problems::{Code, Problem};
use super::keys::router_error;
use crate::points::{Duty, Failure, Gap};

/// Most problems about points. `longshore session ls` shows all.
const PROBLEMS_MAX: usize = 8;

#[service]
impl PointService for NodeApi {
    async fn list_points(&self, session: String) -> Result<Vec<PointView>, ApiError> {
        let name = parse_session(&session)?;
        let info =
            match self.work.points.last_known(&name).filter(|_| self.router.lost_group_of(&name).is_some()) {
                Some(info) => info,
                None => self.known_session(&name, false).await?,
            };
        Ok(info.session.points.iter().map(|point| self.point_view(&info, point)).collect())
    }

    async fn point_notes(&self, session: String) -> Result<PointNotes, ApiError> {
        let info = self.known_session(&parse_session(&session)?, false).await?;
        let backup = &info.session.backup;
        let recent_ms = info.session.policy.map_or(0, |policy| policy.keep_ms).max(RETAINED_MS);
        let view = |(id, last): (&PointId, &LastPoint)| {
            // Later, the data since the new beginning is what a user wants back.
            let is_recent = info.now.0.saturating_sub(last.noted.0) < recent_ms;
            LastPointView::new(
                id.to_string(),
                last.unix_ms,
                last.describe(),
                is_recent && last.has_new_beginning(),
            )
        };

        let mut notes = PointNotes::default();
        notes.last_points = backup.last_points.iter().map(view).collect();
        notes.omitted.clone_from(&backup.omitted);
        notes.inconclusive.clone_from(&backup.inconclusive);
        notes.before_deletion = info.session.last_before_deletion().map(|point| point.id.to_string());
        Ok(notes)
    }

    async fn inspect_point(&self, id: String) -> Result<PointView, ApiError> {
        self.known_point(&id).await.map(|(info, point)| self.point_view(&info, &point))
    }

    async fn pin_point(&self, id: String, pinned: bool) -> Result<PointView, ApiError> {
        let verb = if pinned { "pin" } else { "unpin" };
        let (info, point) = self.change_point(&id, verb, PointChange::Pin(pinned)).await?;
        Ok(PointView { pinned, ..self.point_view(&info, &point) })
    }

    async fn remove_point(&self, id: String) -> Result<PointView, ApiError> {
        let (info, point) = self.change_point(&id, "remove", PointChange::Remove).await?;
        Ok(self.point_view(&info, &point))
    }

    async fn verify_point(&self, id: String) -> Result<PointView, ApiError> {
        let (info, point) = self.change_point(&id, "verify", PointChange::Check).await?;
        for holder in &point.holders {
            self.work.points.remind(holder.node, &info.session.name, Duty::Keep);
        }
        self.inspect_point(id).await
    }

    async fn export_point(&self, id: String, as_tar: bool) -> Result<ApiStream<Bytes>, ApiError> {
        if let Some(confirmed) = self.confirmed().await? {
            return confirmed.export_point(id, as_tar).await;
        }
        let (info, point) = self.known_point(&id).await?;
        self.permit_in(Permission::Restore, &info.session.name).await?;
        let pieces = self.work.points.export(&point, as_tar).await.map_err(failed)?;
        self.record_in(&info.session.name, &format!("export {}", point.id)).await;
        let warn =
            move |failure: &Failure| tracing::warn!(point = %point.id, %failure, "an export has failed");
        Ok(pieces.inspect_err(warn).map_err(failed).boxed())
    }

    async fn list_point_files(
        &self,
        id: String,
        PointPath { path }: PointPath,
    ) -> Result<Vec<PointFile>, ApiError> {
        let (info, point) = self.known_point(&id).await?;
        self.permit_in(Permission::Restore, &info.session.name).await?;
        self.work
            .points
            .list_files(&point, &path, info.session.name.as_str())
            .await
            .map_err(unreadable(&point))
    }

    async fn read_point_file(&self, id: String, path: String) -> Result<ApiStream<Bytes>, ApiError> {
        if let Some(confirmed) = self.confirmed().await? {
            return confirmed.read_point_file(id, path).await;
        }
        let (info, point) = self.known_point(&id).await?;
        self.permit_in(Permission::Restore, &info.session.name).await?;
        let pieces = self.work.points.read_file(&point, &path, info.session.name.as_str()).await;
        let pieces = pieces.map_err(unreadable(&point))?;
        self.record_in(&info.session.name, &format!("export {}", point.id)).await;
        Ok(pieces.map_err(failed).boxed())
    }

    async fn import_point(&self, pieces: ApiStream<Bytes>) -> Result<JobPlan, ApiError> {
        if let Some(confirmed) = self.confirmed().await? {
            return confirmed.import_point(pieces).await;
        }
        self.import_own(pieces).await
    }

    async fn adopt_point(&self, pieces: ApiStream<Bytes>) -> Result<JobPlan, ApiError> {
        if let Some(confirmed) = self.confirmed().await? {
            return confirmed.adopt_point(pieces).await;
        }
        Box::pin(self.import_foreign(pieces)).await
    }
}

fn unreadable(point: &Point) -> impl FnOnce(Failure) -> ApiError + use<> {
    let hint = format!("see `longshore point files {}`", point.id);
    |failure| failed(failure).hint(hint)
}

/// The gaps that are failures.
pub(super) fn point_problems(gaps: &[Gap]) -> impl Iterator<Item = Problem> {
    let problem = |gap: &Gap| {
        Problem::new(Code::NotProtected, &gap.what, format!("run `{}`", gap.hint)).about([&gap.session])
    };
    gaps.iter().filter(|gap| gap.is_failure).take(PROBLEMS_MAX).map(problem)
}

impl NodeApi {
    pub(super) async fn known_point(&self, id: &str) -> Result<(SessionInfo, Point), ApiError> {
        let hint = "`longshore point ls SESSION` lists the points";
        let id: PointId = id.parse().map_err(|why| ApiError::new(ErrorCode::Invalid, why).hint(hint))?;
        self.require_format(FormatLevel::V0_10).await?;
        let found = self.router.sessions(id.0.partition, SessionRead::OfPoint(id)).await;
        let found = found.map_err(router_error)?.pop().and_then(|info| {
            let point = info.session.point(id)?.clone();
            Some((info, point))
        });
        found.ok_or_else(|| {
            ApiError::new(ErrorCode::NotFound, SessionError::NoPoint(id).to_string()).hint(hint)
        })
    }

    /// Returns the point as it was.
    async fn change_point(
        &self,
        id: &str,
        verb: &str,
        change: PointChange,
    ) -> Result<(SessionInfo, Point), ApiError> {
        let confirmed = self.confirmed().await?;
        let this = confirmed.as_ref().unwrap_or(self);
        let (info, point) = this.known_point(id).await?;
        this.permit_in(Permission::Restore, &info.session.name).await?;
        let change = SessionChange::Points { points: vec![point.id], change };
        this.change_session(&info.session.name, &format!("{verb} {}", point.id), change).await?;
        Ok((info, point))
    }
}

//! The mirrors of projects as clients see them and act on them, and their problems.

use longshore_api::types::*;
use longshore_core::GroupId;
use longshore_model::access::Permission;
use longshore_model::operations::SessionId;
use longshore_model::sessions::{MirroredImage, SessionInfo};

use super::views::job_name;
use crate::points::{self, MirrorFacts};
use crate::service::NodeApi;
use crate::service::health::problems::{Code, Problem};

/// A shorter time without a mirror is no problem, if its host responds: a catch-up may be at work.
const UNMIRRORED_MAX_MS: u64 = 3 * 60_000;

fn conversions(SessionInfo { session, .. }: &SessionInfo) -> Vec<String> {
    let ended = session.ended.iter().filter(|job| *job.is_conversion).map(|job| job.id);
    let running = session.job.iter().filter(|job| *job.is_conversion).map(|job| job.id);
    ended.chain(running).map(job_name).collect()
}

impl NodeApi {
    pub(super) async fn mirror_views(&self) -> Vec<MirrorView> {
        let points = &self.work.points;
        let mut all = points.all_mirror_facts().await;
        // The setting outlives `down`.
        all.retain(|facts| facts.home.is_some());
        points.live_mirrors(all).await
    }

    pub(super) async fn mirror_view(&self, name: &SessionId) -> Result<MirrorView, ApiError> {
        let points = &self.work.points;
        // An operator needs it most while the home is dead, and the quorum may have gone with it.
        if self.router.lacks_quorum_for(name)
            && let Some(facts) = points.all_mirror_facts().await.into_iter().find(|it| it.session == *name)
        {
            return Ok(points.live_mirror(facts).await);
        }
        let info = self.known_session(name, false).await?;
        let facts = points.mirror_facts(&info.session, &Vec::from_iter(&info.runs), info.now);
        let mut view = points.live_mirror(facts).await;
        view.conversions = conversions(&info);
        let spare = info.session.mirroring.images.iter().filter(|image| *image.is_spare);
        view.spare_volumes = spare.flat_map(|image| image.volumes.keys().cloned()).collect();
        Ok(view)
    }

    pub(super) async fn order_mirror(
        &self,
        name: SessionId,
        action: MirrorAction,
    ) -> Result<MirrorView, ApiError> {
        self.permit_in(Permission::Restore, &name).await?;
        let (action, verb) = match action {
            MirrorAction::Check => (points::MirrorAction::Check, "check"),
            MirrorAction::Renew => (points::MirrorAction::Renew, "renew"),
            MirrorAction::Trust => (points::MirrorAction::Trust, "trust"),
            _ => return Err(ApiError::new(ErrorCode::Invalid, format!("unknown action {action:?}"))),
        };
        let refuse = |why: &str| {
            ApiError::new(ErrorCode::Conflict, format!("cannot {verb} a copy of {name}: {why}"))
                .hint(format!("see `longshore project mirror {name}`"))
        };

        let info = self.known_session(&name, false).await?;
        let image = info.session.present_image(&Vec::from_iter(&info.runs));
        let home = image.ok_or_else(|| refuse("it has no mirrored image"))?.home();
        let acted = self.work.points.act_on_mirror_at(home, name.clone(), action).await;
        acted.map_err(|failure| refuse(&failure.text))?;
        self.record_in(&name, &format!("mirror/{verb}")).await;
        self.mirror_view(&name).await
    }

    /// One problem for each project of these groups that lacks its mirror, from the log alone.
    pub(in crate::service) fn mirror_problems(&self, groups: &[GroupId]) -> Vec<Problem> {
        let all = self.work.points.mirror_facts_of(groups);
        all.into_iter().filter_map(|facts| self.mirror_problem(facts)).collect()
    }

    /// The text leaves the fleet in notifications, so it quotes no error of a job, and it stays the
    /// same while the trouble lasts.
    fn mirror_problem(&self, facts: MirrorFacts) -> Option<Problem> {
        let name = facts.session.clone();
        let has_data = facts.home.is_some();
        let has_failed = facts.failure.is_some();
        let image = facts.image.as_ref();
        let has_fault = image.is_some_and(|it| it.mirror().is_some_and(|node| it.fault_of(node).is_some()));
        // It then shares a notification with the absence of that host.
        let is_away =
            image.and_then(MirroredImage::mirror).is_some_and(|node| !self.work.points.responds(node));
        let is_old = facts.unchanged_ms > UNMIRRORED_MAX_MS;
        let is_behind = image.is_none_or(|image| !image.record.in_sync);

        let view = self.work.points.recorded_mirror(facts);
        let what = match view.state {
            // The gap of its host reports that.
            MirrorState::HomeSilent => return None,
            MirrorState::HomeInDoubt => format!("{} cannot use its copy of {name}", view.home?),
            _ if has_failed => format!("the data of {name} could not be converted for its `mirror` setting"),
            MirrorState::NotMirrored if has_fault || is_away || (is_old && is_behind) => {
                format!("{name} is {}", view.summary)
            }
            MirrorState::Waiting if has_data && is_old && is_behind => {
                format!("{name} asks for a mirror, and has none: {}", view.why?)
            }
            _ => return None,
        };
        let remedy = format!("`longshore project mirror {name}` says what to do");
        Some(Problem::new(Code::NotMirrored, what, remedy).about([name]))
    }
}

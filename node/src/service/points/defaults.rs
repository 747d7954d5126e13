//! The fleet's default backups as clients see and change them, and the data that has only one copy.

use longshore_api::types::*;
use longshore_core::FormatLevel;
use longshore_model::control::Command;
use longshore_model::sessions::{DEFAULT_POLICY, SessionInfo};

use crate::points::OneCopy;
use crate::service::NodeApi;
use crate::service::health::problems::{Code, Problem};
use crate::service::views::list_names;

impl NodeApi {
    pub(super) fn present_defaults(&self) -> FleetDefaults {
        let mut defaults = FleetDefaults::default();
        defaults.backups = self.work.points.has_default_backups();
        defaults
    }

    pub(super) async fn change_defaults(&self, edit: DefaultsEdit) -> Result<FleetDefaults, ApiError> {
        if let Some(is_on) = edit.backups {
            self.require_format(FormatLevel::V0_29).await?;
            self.propose(Command::SetDefaultBackups(is_on)).await?;
        }
        self.until_shown().await?;
        Ok(self.present_defaults())
    }

    pub(super) fn protection_of(&self, info: &SessionInfo) -> SessionProtection {
        let (session, points) = (&info.session, &self.work.points);
        let gets_default = points.has_default_backups() && info.is_project() && session.is_open_to_default();
        let has_failed = session.last_attempt.as_ref().is_some_and(|attempt| attempt.error.is_some());
        // A schedule that begins again finds the points of the earlier one.
        let lacks_point = session.policy.or(gets_default.then_some(DEFAULT_POLICY)).is_some_and(|policy| {
            session.newest().is_none_or(|point| info.now.0 > point.taken.0 + policy.every_ms)
        });
        let is_unarmed = |home| {
            let has_mirror = session.lossless_mirror(&Vec::from_iter(&info.runs)).is_some();
            session.failover.as_ref().is_some_and(|auto| has_mirror || !auto.allows_no_loss())
                && session.epoch_at(home).is_none()
                && points.leases().could_fail_over(&session.name, home)
        };

        let mut protection = SessionProtection::default();
        protection.default_schedule = session.has_default_schedule();
        protection.declined = session.has_declined_backups();
        protection.file_keys.clone_from(&session.origins().file_keys);
        protection.pending =
            !has_failed && info.home().ok().flatten().is_some_and(|home| lacks_point || is_unarmed(home));
        protection
    }

    /// For `health`, `doctor` and the dashboard. They are no incidents, so they cause no
    /// notification, and `status` lists them as gaps.
    pub(in crate::service) async fn one_copy_problems(&self) -> Vec<Problem> {
        let (chosen, others): (Vec<_>, Vec<_>) =
            self.work.points.one_copies().await.into_iter().partition(|it| it.is_chosen);
        let problem = |code, all: Vec<OneCopy>, why: &str| {
            let names = Vec::from_iter(all.iter().map(|it| it.session.as_str()));
            let what = format!("data of {} has only one copy{why}", list_names(&names));
            let remedy = "`longshore status` has the command or the line for each";
            (!names.is_empty()).then(|| Problem::new(code, what, remedy).about(&names))
        };
        let problems = [
            problem(Code::OneCopy, others, ", which the loss of its host destroys"),
            problem(Code::BackupsOff, chosen, ", since a user has turned its backups off"),
        ];
        self.with_mutes(problems.into_iter().flatten().collect())
    }
}

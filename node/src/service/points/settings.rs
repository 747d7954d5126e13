//! Reads the settings of a session's pauses, retention, target, drills and standby.

use longshore_api::types::*;
use longshore_core::FormatLevel;
use longshore_model::offsite::Retention;
use longshore_model::sessions::{BackupSetting, OffsitePolicy, SessionInfo};

use crate::service::NodeApi;

const DEFAULT: &str = "default";

fn retention(PointRetention { hourly, daily, monthly }: PointRetention) -> Retention {
    Retention { hourly, daily, monthly }
}

/// What is not given stays: a lower count deletes copies.
fn policy(given: OffsiteSchedule, before: Option<&SessionInfo>) -> OffsitePolicy {
    let before = before.and_then(|info| info.session.backup.settings.offsite.clone()).unwrap_or_default();
    let Retention { hourly, daily, monthly } = before.retention;
    OffsitePolicy {
        target: given.target.or(before.target).filter(|name| name != DEFAULT),
        every_ms: given.every_ms.unwrap_or(before.every_ms),
        retention: Retention {
            hourly: given.hourly.unwrap_or(hourly),
            daily: given.daily.unwrap_or(daily),
            monthly: given.monthly.unwrap_or(monthly),
        },
    }
}

impl NodeApi {
    /// Waits until the fleet knows their formats.
    pub(super) async fn backup_settings(
        &self,
        edit: &SessionEdit,
        before: Option<&SessionInfo>,
    ) -> Result<Vec<BackupSetting>, ApiError> {
        if !edit.backup.is_empty() || edit.points.is_some_and(|it| it.consistency == PointConsistency::Clone)
        {
            self.require_format(FormatLevel::V0_21).await?;
            self.linearize().await?;
        }
        if edit.keep_schedule && before.is_some_and(|info| info.session.policy.is_some()) {
            return Ok(Vec::new());
        }
        let BackupEdit { pause_ms, retention: kept, offsite, no_offsite, drill_ms, warm } =
            edit.backup.clone();
        if let Some(name) = offsite.as_ref().and_then(|it| it.target.as_ref()).filter(|name| *name != DEFAULT)
        {
            self.open_target(name).await?;
        }
        if no_offsite && offsite.is_some() {
            return Err(ApiError::new(
                ErrorCode::Invalid,
                "`offsite` and `no_offsite` contradict each other",
            ));
        }
        let settings = [
            pause_ms.map(BackupSetting::Pause),
            kept.map(retention).map(BackupSetting::Retention),
            (no_offsite || offsite.is_some())
                .then(|| BackupSetting::Offsite(offsite.map(|it| policy(it, before)))),
            drill_ms.map(|ms| BackupSetting::Drill((ms > 0).then_some(ms))),
            warm.map(BackupSetting::Warm),
        ];
        Ok(settings.into_iter().flatten().collect())
    }
}

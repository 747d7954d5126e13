//! The scaling of a run, as clients see it.

use longshore_api::types::*;
use longshore_model::operations::Kept;
use longshore_model::scaling::{Assessment, Cause, Decision, Hold, Mean};

use crate::scaling::{Seen, Status};
use crate::service::NodeApi;

fn cause(cause: Cause) -> ScaleCause {
    match cause {
        Cause::Hand => ScaleCause::Hand,
        Cause::Bounds => ScaleCause::Bounds,
        Cause::Now => ScaleCause::Now,
        Cause::LastHour => ScaleCause::LastHour,
        Cause::Forecast => ScaleCause::Forecast,
    }
}

fn decision(decision: &Decision) -> DecisionView {
    let Decision { from, to, load, capacity, .. } = *decision;
    DecisionView {
        at_ms: decision.unix_ms,
        log_time_ms: decision.at.0,
        from,
        to,
        cause: cause(decision.cause),
        load: load as f64 / 1e3,
        capacity: capacity as f64 / 1e3,
    }
}

fn hold(hold: Hold) -> (HoldReason, Option<u64>) {
    match hold {
        Hold::Paused => (HoldReason::Paused, None),
        Hold::Stopped => (HoldReason::Stopped, None),
        Hold::Blind => (HoldReason::Blind, None),
        Hold::Starting => (HoldReason::Starting, None),
        Hold::NoRoom => (HoldReason::NoRoom, None),
        Hold::UpCooldown { left_ms } => (HoldReason::UpCooldown, Some(left_ms)),
        Hold::DownCooldown { left_ms } => (HoldReason::DownCooldown, Some(left_ms)),
        Hold::Unwatched { left_ms } => (HoldReason::Unwatched, Some(left_ms)),
        Hold::RecentlyWanted => (HoldReason::RecentlyWanted, None),
    }
}

/// `why_down`: why a copy does not run.
fn round(Seen { age_ms, status, .. }: &Seen, why_down: Option<String>) -> RoundView {
    let Status { assessment, outlook, wanted_since_ms, .. } = *status;
    let Assessment { reading, capacity, percentile, now, last_hour, forecast, wanted, .. } = assessment;
    RoundView {
        age_ms: *age_ms,
        wanted,
        wanted_since_ms,
        load: (reading.measured > 0).then_some(reading.load),
        capacity,
        measured: reading.measured,
        unknown: reading.unknown,
        blind: reading.is_blind(),
        now,
        last_hour,
        percentile,
        forecast: outlook.map(|outlook| ForecastView {
            copies: forecast,
            load: outlook.upper,
            accuracy: outlook.accuracy,
            proven: outlook.is_proven,
            data_ms: u64::from(outlook.data_s) * 1_000,
        }),
        held: assessment.hold.map(hold).map(|(reason, left_ms)| HoldView {
            reason,
            left_ms: left_ms.map(|ms| ms.saturating_sub(*age_ms)),
            detail: why_down.filter(|_| reason == HoldReason::NoRoom),
        }),
    }
}

impl NodeApi {
    pub(super) fn scale_view(&self, kept: &Kept, seen: Option<Seen>) -> ScaleView {
        let (run, scaling) = (self.run_view(kept), kept.scaling.as_deref().cloned().unwrap_or_default());
        let seen = seen.filter(|seen| scaling.policy.is_some_and(|it| it.goal.measures_as(seen.status.goal)));
        let down = run.copies.iter().rfind(|copy| copy.state == CopyStateView::Down);
        let anomalies = seen.iter().flat_map(|seen| &seen.status.anomalies);
        let mean = |Mean { at_s, load, copies }: &Mean| MeanLoadView {
            at_ms: u64::from(*at_s) * 1_000,
            load: f64::from(*load),
            copies: *copies,
        };
        ScaleView {
            run: kept.run.to_string(),
            name: kept.name(),
            copies: kept.count(),
            up: run.copies.iter().filter(|copy| copy.state == CopyStateView::Up && !kept.stopped).count()
                as u16,
            policy: scaling.policy.map(ScalePolicyView::from),
            paused: scaling.is_paused,
            round: seen.as_ref().map(|seen| round(seen, down.and_then(|copy| copy.why.clone()))),
            decisions: scaling.decisions.iter().map(decision).collect(),
            anomalies: anomalies
                .map(|(at_s, score)| AnomalyView { at_ms: u64::from(*at_s) * 1_000, score: *score })
                .collect(),
            loads: seen.iter().flat_map(|seen| &seen.means).map(mean).collect(),
        }
    }
}

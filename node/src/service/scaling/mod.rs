//! The number of copies of runs: by hand, and by a policy.

mod services;
mod views;

use std::collections::BTreeMap;
use std::time::Duration;

use longshore_api::service::{RunService, ScaleService};
use longshore_api::types::*;
use longshore_core::{FormatLevel, Instant, Runtime};
use longshore_macros::service;
use longshore_model::access::Permission;
use longshore_model::audit::{EventKind, Subject};
use longshore_model::operations::{Kept, ScaleChange};
use longshore_model::scaling::{Goal, LOAD_MAX, ScaleError, ScalePolicy};
use parking_lot::Mutex;

use super::NodeApi;
use super::operations::operation_error;

/// How long a name stands for the same run in reports, and how many names are remembered.
const NAME_AGE_MAX: Duration = Duration::from_mins(10);
const NAMES_MAX: usize = 1_024;

/// The runs whose load was reported here. Finding a name asks, and wakes, every group.
#[derive(Default)]
pub(super) struct ReportedRuns(Mutex<BTreeMap<String, (Instant, Kept)>>);

fn refusal(error: ScaleError, name: &str) -> ApiError {
    let (code, hint) = match error {
        ScaleError::Unknown => (ErrorCode::NotFound, "`longshore op runs` lists the runs".to_owned()),
        ScaleError::Copies => (ErrorCode::Invalid, format!("to have none, use `longshore stop {name}`")),
        ScaleError::Bounds { .. } => (ErrorCode::Invalid, "change --min or --max".to_owned()),
        ScaleError::Goal => (ErrorCode::Invalid, "such as --cpu 70%, --memory 80% or --load 100".to_owned()),
        ScaleError::Wait => (ErrorCode::Invalid, "shorten --warmup, --up-after or --down-after".to_owned()),
        ScaleError::NoCpus => (ErrorCode::Invalid, "create the run with --cpus, such as --cpus 1".to_owned()),
        ScaleError::NoMemory => {
            (ErrorCode::Invalid, "create the run with --memory, such as --memory 1g".to_owned())
        }
        ScaleError::Volumes => (ErrorCode::Conflict, "keep its data in a run of its own".to_owned()),
        ScaleError::HasPolicy => (ErrorCode::Conflict, format!("first `longshore scale pause {name}`")),
        ScaleError::NoPolicy => {
            (ErrorCode::NotFound, format!("`longshore scale set {name} --max 10 --cpu 70%`"))
        }
        ScaleError::Full => (ErrorCode::Conflict, "create the run in another --session".to_owned()),
        ScaleError::Outdated => (ErrorCode::Conflict, "try again".to_owned()),
    };
    ApiError::new(code, format!("cannot scale {name}: {error}")).hint(hint)
}

/// The policy after an edit.
fn edited(before: Option<ScalePolicy>, edit: &ScaleEdit, name: &str) -> Result<ScalePolicy, ApiError> {
    let missing = |what: &str, hint: &str| {
        ApiError::new(ErrorCode::Invalid, format!("the policy of {name} needs {what}")).hint(hint)
    };
    let goal = edit.goal.map(Goal::from).or(before.map(|policy| policy.goal));
    let goal = goal.ok_or_else(|| match edit.paused {
        Some(_) => refusal(ScaleError::NoPolicy, name),
        None => missing(
            "a measure",
            "add --cpu 70%, --memory 80%, --requests 50, or --load with the load of one copy",
        ),
    })?;
    let max = edit.max.or(before.map(|policy| policy.max));
    let max = max.ok_or_else(|| missing("a maximum", "add --max, such as --max 10"))?;
    Ok(edit.applied_to(ScalePolicy { max, goal, ..before.unwrap_or(ScalePolicy::new(max, goal)) }))
}

#[service]
impl ScaleService for NodeApi {
    async fn list_scaling(&self) -> Result<Vec<ScaleView>, ApiError> {
        let mut runs = self.scalable().await?;
        runs.retain(|kept| kept.scaling.as_ref().is_some_and(|scaling| scaling.policy.is_some()));
        let ids: Vec<_> = runs.iter().map(|kept| kept.run).collect();
        let mut seen = self.work.scaler.look(&ids, None).await;
        Ok(runs.iter().map(|kept| self.scale_view(kept, seen.remove(&kept.run))).collect())
    }

    async fn inspect_scaling(&self, run: String, query: ScaleQuery) -> Result<ScaleView, ApiError> {
        let kept = self.scalable_named(&run).await?;
        let since_s = query.span_ms.map(|ms| (Runtime::unix_time_ms().saturating_sub(ms) / 1_000) as u32);
        let seen = match kept.scaling.as_ref().and_then(|scaling| scaling.policy) {
            Some(_) => self.work.scaler.look(&[kept.run], since_s).await.remove(&kept.run),
            None => None,
        };
        Ok(self.scale_view(&kept, seen))
    }

    async fn edit_scaling(&self, run: String, edit: ScaleEdit) -> Result<ScaleView, ApiError> {
        if let Some(confirmed) = self.confirmed().await? {
            return confirmed.edit_scaling(run, edit).await;
        }
        let kept = self.scalable_named(&run).await?;
        let before = kept.scaling.as_deref().cloned().unwrap_or_default();
        let policy = Some(edited(before.policy, &edit, &run)?);
        let change = ScaleChange::SetPolicy { policy, is_paused: edit.paused.unwrap_or(before.is_paused) };
        self.scale(&kept, change, edit.paused != Some(true) || edit.goal.is_some()).await?;
        self.inspect_scaling(kept.run.to_string(), ScaleQuery::default()).await
    }

    async fn remove_scaling(&self, run: String) -> Result<ScaleView, ApiError> {
        if let Some(confirmed) = self.confirmed().await? {
            return confirmed.remove_scaling(run).await;
        }
        let kept = self.scalable_named(&run).await?;
        if kept.scaling.as_ref().is_none_or(|scaling| scaling.policy.is_none()) {
            return Err(refusal(ScaleError::NoPolicy, &run).hint("`longshore scale ls` lists the policies"));
        }
        self.scale(&kept, ScaleChange::SetPolicy { policy: None, is_paused: false }, false).await?;
        self.inspect_scaling(kept.run.to_string(), ScaleQuery::default()).await
    }

    async fn resize_run(&self, run: String, to: u16) -> Result<RunView, ApiError> {
        if let Some(confirmed) = self.confirmed().await? {
            return confirmed.resize_run(run, to).await;
        }
        let kept = self.scalable_named(&run).await?;
        let release = self.work.scaler.to_release(&kept, to);
        self.scale(&kept, ScaleChange::Resize { to, release }, to > kept.count()).await?;
        match kept.service() {
            Some(_) => self.resized_service(&kept, to).await,
            None => self.inspect_run(kept.run.to_string()).await,
        }
    }

    async fn report_load(&self, run: String, load: f64) -> Result<(), ApiError> {
        if !(0.0..=LOAD_MAX).contains(&load) {
            return Err(ApiError::new(ErrorCode::Invalid, format!("a load is between 0 and {LOAD_MAX:e}")));
        }
        let known =
            self.reported_runs.0.lock().get(&run).filter(|(at, _)| at.elapsed() < NAME_AGE_MAX).cloned();
        if let Some((_, kept)) = known
            && self.give_load(&kept, load).await?
        {
            return Ok(());
        }
        self.require_format(FormatLevel::V0_12).await?;
        let kept = self.scalable_named(&run).await?;
        if !self.give_load(&kept, load).await? {
            let message = format!("{run} has no policy that follows a reported load");
            let hint = format!("`longshore scale set {run} --max 10 --load 100`, with the load of one copy");
            return Err(ApiError::new(ErrorCode::Conflict, message).hint(hint));
        }
        let mut names = self.reported_runs.0.lock();
        names.retain(|_, (at, _)| at.elapsed() < NAME_AGE_MAX);
        if names.len() < NAMES_MAX {
            names.insert(run, (Instant::now(), kept));
        }
        Ok(())
    }
}

impl NodeApi {
    /// Returns whether the run's policy needs the load.
    async fn give_load(&self, kept: &Kept, load: f64) -> Result<bool, ApiError> {
        self.permit_run(Permission::Run, kept).await?;
        self.work.scaler.report(kept.run, load).await.ok_or_else(|| {
            ApiError::new(ErrorCode::NoQuorum, format!("no node of the group of {} answers", kept.name()))
        })
    }

    /// `may_add`: further copies may follow, so the checks of a start apply.
    async fn scale(&self, kept: &Kept, change: ScaleChange, may_add: bool) -> Result<(), ApiError> {
        self.check_scalable(kept, &change).await?;
        let (name, is_resize) = (kept.name(), matches!(change, ScaleChange::Resize { .. }));
        if may_add || !is_resize {
            self.permit_start(kept).await?;
        }
        if !may_add || !is_resize {
            self.permit_run(Permission::Stop, kept).await?;
        }
        if may_add {
            self.authorize_again(kept).await?;
        }
        let what = match &change {
            ScaleChange::Resize { to, .. } => format!("{name}/copies/{to}"),
            _ => format!("{name}/scaling"),
        };
        let changed = self.work.scaler.change(kept.run, change).await;
        changed
            .map_err(|error| self.with_full_disks(operation_error(error)))?
            .map_err(|it| refusal(it, &name))?;
        self.audit.report(self.event(EventKind::OperationValidated).about(Subject::change(&what))).await;
        Ok(())
    }
}

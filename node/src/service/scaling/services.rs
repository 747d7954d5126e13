//! Lets the commands for scaling find the services of projects, and checks that they can scale.

use std::time::Duration;

use longshore_api::types::{ApiError, ErrorCode, RunView};
use longshore_core::{FormatLevel, Instant, Runtime};
use longshore_model::operations::{Kept, ScaleChange};
use longshore_model::projects::ProjectInfo;
use longshore_model::scaling::Goal;

use crate::service::NodeApi;
use crate::service::keys::router_error;

/// How long a reply waits for the plan to follow a new number of replicas.
const PLAN_TIMEOUT: Duration = Duration::from_secs(5);
const PLAN_POLL: Duration = Duration::from_millis(100);

fn stand_ins(info: &ProjectInfo) -> Vec<Kept> {
    let runs = Vec::from_iter(&info.runs);
    info.project.services.iter().filter_map(|it| info.project.stand_in(&it.name, &runs)).collect()
}

/// Why a run or a service cannot take a change, and what to do.
fn obstacle(kept: &Kept, info: Option<&ProjectInfo>, change: &ScaleChange) -> Option<(String, &'static str)> {
    let goal = match change {
        ScaleChange::SetPolicy { policy, .. } => Some(policy.as_ref()?.goal),
        _ => None,
    };
    let service = info
        .zip(kept.service())
        .and_then(|(info, setup)| Some((&info.project, info.project.service(&setup.service)?)));
    if matches!(goal, Some(Goal::Requests(_))) && service.is_none_or(|(_, it)| it.web.routes.is_empty()) {
        return Some((
            "it has no route, so nothing counts its requests".to_owned(),
            "deploy it with `x-longshore: {domain: NAME}`",
        ));
    }
    if kept.is_one_off() {
        return Some(("it runs only once".to_owned(), "longshore ls"));
    }
    let (project, service) = service?;
    if project.phase.is_rolling() {
        return Some(("a deploy is under way".to_owned(), "try again when it has ended"));
    }
    let unlimited =
        goal.and_then(|it| it.capacity(service.container.cpu_millis, service.container.memory_bytes).err());
    let rigid = service
        .rigidity(&project.services)
        .map(|why| (why, "set `deploy.replicas` in its file, and deploy it"));
    rigid.or(unlimited.map(|why| (why.to_string(), "set `cpus` or `mem_limit` in its file, and deploy it")))
}

impl NodeApi {
    /// The runs outside projects, and one for each service.
    pub(super) async fn scalable(&self) -> Result<Vec<Kept>, ApiError> {
        let mut all = self.kept().await?;
        if all.extract_if(.., |it| it.service().is_some()).count() > 0 {
            all.extend(self.router.projects().await.map_err(router_error)?.iter().flat_map(stand_ins));
        }
        Ok(all)
    }

    /// A service may also go by its own name, if no other has that.
    pub(super) async fn scalable_named(&self, name: &str) -> Result<Kept, ApiError> {
        let all = self.scalable().await?;
        let mut found = Vec::from_iter(
            all.iter().filter(|it| it.run.to_string() == name || it.spec.name.as_deref() == Some(name)),
        );
        if found.is_empty() {
            found.extend(all.iter().filter(|it| it.is_of(name)));
        }
        match found[..] {
            [only] => Ok(only.clone()),
            _ => self.kept_named(name).await,
        }
    }

    async fn project_of(&self, kept: &Kept) -> Result<Option<ProjectInfo>, ApiError> {
        if kept.service().is_none() {
            return Ok(None);
        }
        self.router.project(&kept.session).await.map_err(router_error)
    }

    pub(super) async fn check_scalable(&self, kept: &Kept, change: &ScaleChange) -> Result<(), ApiError> {
        if let Some((why, hint)) = obstacle(kept, self.project_of(kept).await?.as_ref(), change) {
            return Err(
                ApiError::new(ErrorCode::Conflict, format!("cannot scale {}: {why}", kept.name())).hint(hint)
            );
        }
        self.require_format(if kept.service().is_some() { FormatLevel::V0_19 } else { change.level() }).await
    }

    pub(super) async fn resized_service(&self, kept: &Kept, to: u16) -> Result<RunView, ApiError> {
        let began = Instant::now();
        loop {
            let info = self.project_of(kept).await?;
            let run = info
                .iter()
                .flat_map(|it| &it.runs)
                .rfind(|it| it.spec.name == kept.spec.name)
                .unwrap_or(kept);
            if run.count() == to || began.elapsed() > PLAN_TIMEOUT {
                return Ok(self.run_view(run));
            }
            Runtime::sleep(PLAN_POLL).await;
        }
    }
}

//! Lists the generations of a session's volumes, and says what a return to one would set aside.

use std::collections::BTreeMap;
use std::time::Duration;

use longshore_api::types::*;
use longshore_core::{NodeId, Runtime};
use longshore_model::projects::{Pin, ProjectInfo};
use longshore_model::sessions::*;

use super::jobs::failed;
use super::sessions::session_error;
use super::views::kind_of;
use crate::service::NodeApi;

/// Another group without a quorum must not delay a restore.
const PROJECTS_TIMEOUT: Duration = Duration::from_secs(2);

/// Whether the caches still have the keys that they had with this generation.
fn has_cache_keys(session: &Session, generation: &RetainedGeneration) -> bool {
    generation.switch + 1 == session.switches
}

/// Whether the last switch was a move or a failover, which leave the caches alone.
fn has_only_moved(session: &Session) -> bool {
    let is_new = session.generation() == session.switches + 1;
    is_new && session.generations.start.as_ref().is_some_and(|start| start.task != Task::Restore)
}

fn volume_views(
    info: &SessionInfo,
    projects: &[ProjectInfo],
    node: Option<NodeId>,
    volumes: &BTreeMap<String, String>,
) -> Vec<GenerationVolume> {
    let view_of = |(given, on_engine): (&String, &String)| {
        let pin = Pin::Volume(on_engine.clone());
        let others = projects.iter().map(|it| &it.project).filter(|it| it.name != info.session.name);
        let users = others.filter(|it| it.data.get(&pin).is_some_and(|place| Some(*place) == node));
        let expires =
            info.session.retained.iter().any(|old| Some(old.node) == node && old.volume == *on_engine);

        let mut view = GenerationVolume::default();
        view.name.clone_from(given);
        view.on_engine.clone_from(on_engine);
        view.external = info.runs.iter().any(|run| is_external(&run.spec.container, on_engine))
            || projects.iter().any(|it| it.project.declares_external(on_engine));
        view.kept = view.external || !expires;
        view.also_used_by = users.map(|it| it.name.to_string()).collect();
        view
    };
    volumes.iter().map(view_of).collect()
}

/// The volumes of the runs; without runs, those that the session last knew.
fn present_volumes(info: &SessionInfo) -> BTreeMap<String, String> {
    let session = &info.session;
    if info.runs.is_empty() {
        let known = session.covered.keys().chain(session.volumes.keys());
        return known.map(|given| (given.clone(), session.engine_name(given).to_owned())).collect();
    }
    info.volumes().into_iter().map(|name| (session.given_name(&name).to_owned(), name)).collect()
}

impl NodeApi {
    /// The retained generations by number, and then the present one.
    pub(super) async fn generation_views(
        &self,
        mut info: SessionInfo,
    ) -> Result<Vec<GenerationView>, ApiError> {
        info.session.adopt_previous();
        let session = &info.session;
        let projects = Runtime::timeout(PROJECTS_TIMEOUT, self.router.projects()).await;
        let projects = projects.ok().and_then(Result::ok).unwrap_or_default();
        let caches = self.work.points.kept_caches(&session.name);

        let mut views = Vec::new();
        for generation in session.savable_generations(info.now) {
            let mut view =
                self.generation_view(generation.number, generation.home, generation.start.as_ref());
            view.undo = session.generations.undo == Some(generation.number);
            view.replaced_at_ms = generation.replaced_ms;
            view.lacks_since_at_ms = session.diverged_ms(generation);
            view.expires_in_ms = Some(generation.until.0.saturating_sub(info.now.0));
            view.volumes = volume_views(&info, &projects, generation.home, &generation.volumes);
            if has_cache_keys(session, generation) && !has_only_moved(session) {
                view.caches.clone_from(&caches);
            }
            views.push(view);
        }
        views.retain(|view| !view.volumes.is_empty() || !view.caches.is_empty());
        views.sort_by_key(|view| view.number);

        let home = info.home().ok().flatten().or(session.home);
        let mut present =
            self.generation_view(session.generation(), home, session.generations.start.as_ref());
        present.present = true;
        present.volumes = volume_views(&info, &projects, home, &present_volumes(&info));
        present.caches = caches;
        views.push(present);
        Ok(views)
    }

    fn generation_view(&self, number: u32, node: Option<NodeId>, start: Option<&Start>) -> GenerationView {
        let mut view = GenerationView::default();
        view.number = number;
        view.node = node.map(|node| self.node_name(node));
        view.responds = node.is_none_or(|node| self.work.points.responds(node));
        view.origin = start.map(|start| kind_of(&start.task));
        view.began_at_ms = start.map(|start| start.unix_ms);
        view.point_at_ms = start.map(|start| start.point_ms);
        view
    }

    /// A retained generation whose node responds. `number`: `None` for that of a plain undo.
    pub(super) fn reachable_generation(
        &self,
        info: &SessionInfo,
        number: Option<u32>,
    ) -> Result<RetainedGeneration, ApiError> {
        let mut session = info.session.clone();
        session.adopt_previous();
        let name = &session.name;
        let listing = format!("see `longshore project generations {name}`");

        let wanted = number.or(session.generations.undo);
        let Some(found) = session.savable_generations(info.now).find(|it| Some(it.number) == wanted) else {
            let message = match number {
                None => return Err(session_error(name, SessionError::NothingToUndo)),
                Some(number) if number == session.generation() => {
                    format!("{name} uses generation {number} at present")
                }
                Some(number) => format!("{name} has no generation {number}, or it has expired"),
            };
            return Err(ApiError::new(ErrorCode::Conflict, message).hint(listing));
        };
        if let Some(node) = found.home.filter(|node| !self.work.points.responds(*node)) {
            let host = self.node_name(node);
            let message =
                format!("generation {} of {name} is on {host}, which does not respond", found.number);
            let hint = format!("bring {host} back before the generation expires; {listing}");
            return Err(ApiError::new(ErrorCode::Conflict, message).hint(hint));
        }
        Ok(found.clone())
    }

    /// What a return to this generation sets aside, one sentence each.
    pub(super) async fn losses_of_undo(
        &self,
        info: &SessionInfo,
        chosen: &RetainedGeneration,
    ) -> Result<Vec<String>, ApiError> {
        let session = &info.session;
        let minutes = |since_ms: u64| Runtime::unix_time_ms().saturating_sub(since_ms).div_ceil(60_000);
        let writes = match session.diverged_ms(chosen).map(minutes) {
            None => "the later writes".to_owned(),
            Some(0 | 1) => "writes of up to 1 minute".to_owned(),
            Some(minutes) => format!("writes of up to {minutes} minutes"),
        };
        let mut losses = vec![format!(
            "{writes}, which generation {} lacks; generation {} keeps them for {} hours",
            chosen.number,
            session.generation(),
            RETAINED_MS / 3_600_000
        )];
        if !has_cache_keys(session, chosen) {
            let caches = self.work.points.caches_of(&session.name).await.map_err(failed)?;
            let loss = |cache| format!("the earlier keys of the cache {cache}, which keeps its present ones");
            losses.extend(caches.into_iter().map(loss));
        }
        Ok(losses)
    }
}

//! Asks a random node what `deploy ls`, `session ls` and `health` would say.

use std::time::Duration;

use longshore_api::client::Client;
use longshore_api::types::*;

use super::{Operator, now_ms, orders};
use crate::observation::applications::*;
use crate::plan::HostId;
use crate::runtime::sleep_global;

const ASK_INTERVAL: Duration = Duration::from_secs(2);
const REPLY_TIMEOUT: Duration = Duration::from_secs(3);

impl Operator<'_> {
    pub(super) async fn ask<Never>(&self) -> Never {
        loop {
            sleep_global(ASK_INTERVAL).await;
            if let Some((host, client)) = self.any_node().filter(|_| self.load.asks) {
                self.ask_node(host, &client.with_reply_timeout(REPLY_TIMEOUT)).await;
            }
        }
    }

    async fn ask_node(&self, by: HostId, client: &Client) {
        let tell = |asked_ms, claim| self.tell(AppEvent::Claimed { by, asked_ms, claim });
        let asked_ms = now_ms();
        // These say nothing about whether applications run.
        let is_precaution = |code: &str| ["one-copy", "backups-off"].contains(&code);
        let health = client.fleet_health().await;
        if health.is_ok_and(|health| health.problems.iter().all(|problem| is_precaution(&problem.code))) {
            tell(asked_ms, Claim::NoProblem);
        }
        let asked_ms = now_ms();
        let Ok(views) = client.list_projects().await else { return };
        views.iter().for_each(|view| self.tell_replicas(view));
        views.iter().flat_map(|view| self.claims_of(view)).for_each(|claim| tell(asked_ms, claim));
        for project in views.into_iter().filter(|view| !view.data.is_empty()).map(|view| view.name) {
            let asked_ms = now_ms();
            let Ok(view) = self.list_points(client, &project).await else { continue };
            let is_protected = view.unprotected.is_none() && view.schedule.is_some() && !view.runs.is_empty();
            let Some(point) = view.newest.as_ref().filter(|_| is_protected) else { continue };
            let is_elsewhere = point.holders.iter().any(|holder| Some(&holder.node) != view.home.as_ref());
            if let Some(taken_ms) = self.time_of(point).map(|times| *times.end()) {
                tell(asked_ms, Claim::Protected { project, taken_ms, is_elsewhere });
            }
        }
    }

    fn claims_of(&self, view: &ProjectView) -> Vec<Claim> {
        let containers = view.services.iter().flat_map(|service| {
            service.containers.iter().filter(|it| it.state == "running").filter_map(|it| {
                let service = (view.name.clone(), service.name.clone());
                Some(Claim::ContainerRuns { service, host: self.world.host_named(&it.node)? })
            })
        });
        let is_running =
            view.state == ProjectState::Deployed && view.services.iter().all(|it| it.ready >= it.wanted);
        let file = self.notes(&view.name, |notes| notes.versions.get(&view.revision).copied());
        let (mut services, version) = (orders::wanted(view), file.map(|file| file.number));
        // Without --prune, a service that has left the file stays as it was.
        services.retain(|name| name != SECOND_DATABASE || file.is_none_or(|file| file.has_second_volume));
        let running = Claim::Running { project: view.name.clone(), services, version };
        containers.chain(is_running.then_some(running)).collect()
    }
}

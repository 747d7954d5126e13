//! Answers `what-if`: reads the fleet, and hands it to `longshore_what_if`.
//!
//! Must never: write to a log, or open a secret.

mod applications;
mod supplies;
mod survey;

use std::collections::BTreeSet;
use std::sync::Arc;

use longshore_api::service::WhatIfService;
use longshore_api::types::*;
use longshore_api::what_if::words::listed;
use longshore_core::machine::LogTime;
use longshore_core::{NodeId, Runtime};
use longshore_macros::service;
use longshore_model::access::Permission;
use longshore_model::rehearsal::Rehearsal;
use longshore_model::sessions::Session;
use longshore_what_if::{
    Application, Event, Fleet, Limits, answer, answer_for_deploy, answer_for_each, host_losses, scenario,
};

use self::survey::Detail;
use super::NodeApi;
use super::keys::router_error;
use super::projects::{invalid, project_error};

fn items(list: Option<&str>) -> impl Iterator<Item = &str> {
    list.into_iter().flat_map(|it| it.split(','))
}

fn limits_of(query: &WhatIfQuery) -> Limits {
    let allowed = items(query.allow.as_deref()).map(str::to_owned).collect();
    Limits { max_down_ms: query.max_down_ms, max_loss_ms: query.max_loss_ms, allowed }
}

#[service]
impl WhatIfService for NodeApi {
    async fn what_if(&self, query: WhatIfQuery) -> Result<WhatIfReport, ApiError> {
        let (event, limits) = (self.foreseen_event(&query)?, limits_of(&query));
        self.foresee(Detail::Full, move |fleet| match &event {
            Some(event) => answer(fleet, event, &limits),
            None => answer_for_each(fleet, &limits, !query.brief),
        })
        .await
    }

    async fn host_losses(&self, query: HostLossQuery) -> Result<Vec<HostLoss>, ApiError> {
        let only = query.project.as_ref().and_then(|name| name.parse().ok());
        let detail = only.map_or(Detail::Projects, Detail::Project);
        self.foresee(detail, move |fleet| host_losses(fleet, query.project.as_deref())).await
    }

    async fn fleet_scenario(&self) -> Result<FleetScenario, ApiError> {
        self.router.groups().map_err(router_error)?;
        if self.router.lacks_a_quorum() {
            return Err(ApiError::new(
                ErrorCode::Conflict,
                "the projects of a group without a quorum are unknown",
            )
            .hint("see `longshore status`"));
        }
        Ok(FleetScenario { toml: self.foresee(Detail::Full, scenario).await? })
    }

    async fn what_if_deploy(
        &self,
        project: String,
        query: WhatIfQuery,
        request: DeployRequest,
    ) -> Result<WhatIfReport, ApiError> {
        let (name, deployment) = Box::pin(self.dry_deployment(&project, request)).await?;
        // The answer speaks of all projects.
        self.permit_in(Permission::Read, &name).await?;
        let group = self.router.groups().map_err(router_error)?.group_of(name.partition());
        let blank = Application::new(
            Rehearsal::new(Session::named(name.clone()), None, Vec::new(), LogTime(0)),
            group,
        );
        let answered = self
            .foresee(Detail::Full, move |fleet| {
                answer_for_deploy(fleet, &blank, deployment, &limits_of(&query))
            })
            .await?;
        answered.map_err(|error| project_error(&name, error))
    }
}

impl NodeApi {
    async fn foresee<T: Send + 'static>(
        &self,
        detail: Detail,
        work: impl FnOnce(&Fleet) -> T + Send + 'static,
    ) -> Result<T, ApiError> {
        let turn = Arc::clone(&self.forecasts).acquire_owned().await;
        let fleet = Box::pin(self.survey_fleet(detail)).await?;
        let done = Runtime::blocking(move || (work(&fleet), turn).0).await;
        done.map_err(|_| ApiError::new(ErrorCode::Internal, "the forecast has failed; see the node's log"))
    }

    /// `None`: each host and zone in turn.
    fn foreseen_event(&self, query: &WhatIfQuery) -> Result<Option<Event>, ApiError> {
        let nodes: BTreeSet<NodeId> = match (query.hosts.as_deref(), &query.zone) {
            (None, None) if query.event == WhatIfEvent::Dies => return Ok(None),
            (hosts @ Some(_), None) => {
                items(hosts).map(|name| self.member_named(name)).collect::<Result<_, _>>()?
            }
            (None, Some(zone)) => self.members_in(zone)?,
            _ => return Err(invalid("name either some hosts or a zone")),
        };
        let count = items(query.hosts.as_deref()).count();
        match query.event {
            WhatIfEvent::Deploy => return Err(invalid("a deploy has a route of its own")),
            WhatIfEvent::Cut if count > nodes.len().min(2) => {
                return Err(invalid("`what-if cut` needs two different hosts"));
            }
            WhatIfEvent::Drain => self.check_foreseen_drain(&nodes)?,
            WhatIfEvent::Dies | WhatIfEvent::Cut => {}
        }
        Ok(Some(Event { kind: query.event, nodes, zone: query.zone.clone() }))
    }

    /// Fails where `node drain` would.
    fn check_foreseen_drain(&self, nodes: &BTreeSet<NodeId>) -> Result<(), ApiError> {
        nodes.iter().try_for_each(|node| self.check_others_reachable(*node))?;
        let has_others = self.core.group.with_state(|state| {
            state.membership.members().any(|it| it.is_available() && !nodes.contains(&it.id))
        });
        has_others.then_some(()).ok_or_else(|| {
            ApiError::new(ErrorCode::Conflict, "the drain would be refused: no other node takes work")
        })
    }

    fn member_named(&self, name: &str) -> Result<NodeId, ApiError> {
        let node = Some(self.resolve(name)?).filter(|it| self.work.points.is_member(*it));
        node.ok_or_else(|| ApiError::new(ErrorCode::NotFound, format!("{name} has left the fleet")))
    }

    fn members_in(&self, zone: &str) -> Result<BTreeSet<NodeId>, ApiError> {
        self.core.group.with_state(|state| {
            let nodes = BTreeSet::from_iter(
                state.membership.members().filter(|it| it.zone() == Some(zone)).map(|it| it.id),
            );
            let known =
                Vec::from_iter(BTreeSet::from_iter(state.membership.members().filter_map(|it| it.zone())));
            let hint = if known.is_empty() {
                "no host has a zone".to_owned()
            } else {
                format!("the fleet has {}", listed(&known))
            };
            Some(nodes).filter(|it| !it.is_empty()).ok_or_else(|| {
                ApiError::new(ErrorCode::NotFound, format!("there is no zone {zone:?}")).hint(hint)
            })
        })
    }
}

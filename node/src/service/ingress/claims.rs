//! Gives each name one project. Deploys of two groups can race, so the control log decides first.

use std::collections::{BTreeMap, BTreeSet};

use longshore_api::types::{ApiError, ErrorCode};
use longshore_core::Runtime;
use longshore_model::access::{Permission, Target};
use longshore_model::container::Protocol;
use longshore_model::ingress::{
    IngressCommand, Owner, Route, Source, Tls, lost_guards, names_max, wildcard_of,
};
use longshore_model::operations::SessionId;
use longshore_model::projects::{self as model, ProjectInfo};

use super::delegation::{check_delegates, notes_on_borrowers, routes_of};
use crate::fleet::history::Event;
use crate::service::NodeApi;
use crate::service::keys::router_error;
use crate::service::views::list_names;

/// By then a deploy is on record, or has failed.
const CLAIM_MS: u64 = 60_000;

/// Without those for delegated paths.
fn own_routes(service: &model::Service) -> impl Iterator<Item = &Route> {
    service.web.routes.iter().filter(|route| route.options.lender.is_none())
}

fn names_of<'a>(services: impl IntoIterator<Item = &'a model::Service>) -> BTreeSet<String> {
    services.into_iter().flat_map(own_routes).map(|it| it.domain.clone()).collect()
}

/// A published port serves the same container without any check.
fn note_on_open_port(service: &model::Service) -> Option<String> {
    let is_open = |ip: Option<std::net::IpAddr>| ip.is_none_or(|ip| !ip.is_loopback());
    let of_engine =
        service.container.ports.iter().filter(|it| it.protocol == Protocol::Tcp && is_open(it.ip));
    let published = service.published.iter().filter(|it| is_open(it.ip)).map(|it| it.target);
    let open = BTreeSet::from_iter(published.chain(of_engine.map(|it| it.port)));

    let is_guarded =
        |route: &&Route| !route.allow.is_empty() || route.logins.is_some() || route.forward_auth.is_some();
    let mut guarded = service.web.routes.iter().filter(is_guarded);
    let (route, port) =
        guarded.find_map(|route| Some((route, route.port.filter(|port| open.contains(port))?)))?;
    Some(format!(
        "{} also publishes its port {port}, without the checks of {}{}; write `expose` instead of `ports`",
        service.name, route.domain, route.path
    ))
}

fn note_on_dropped(before: &BTreeSet<String>, now: &BTreeSet<String>) -> Option<String> {
    let dropped = Vec::from_iter(before.difference(now).map(String::as_str));
    (!dropped.is_empty()).then(|| format!("this deploy stops serving {}", list_names(&dropped)))
}

/// Refuses these services if one has a route, and one publishes one of the ports for that.
pub(super) fn check_ports<'a>(
    mut all: impl Iterator<Item = &'a model::Service> + Clone,
    ports: [u16; 2],
) -> Result<(), ApiError> {
    let routed = all.clone().find_map(|it| it.web.routes.first());
    let published = all.find_map(|service| {
        let of_engine = service
            .container
            .ports
            .iter()
            .filter(|it| it.protocol == Protocol::Tcp)
            .filter_map(|it| it.host_port);
        Some((
            service.setup(),
            service.published.iter().map(|it| it.port).chain(of_engine).find(|it| ports.contains(it))?,
        ))
    });
    let Some((route, (setup, port))) = routed.zip(published) else { return Ok(()) };
    let message = format!(
        "service {} of the project {} publishes port {port}, which every host needs for {}",
        setup.service, setup.project, route.domain
    );
    let hint = format!(
        "remove that port; or, to serve names behind that service: longshore ingress set --ports 8080,8443 \
         --trust {}/{}",
        setup.project, setup.service
    );
    Err(ApiError::new(ErrorCode::Conflict, message).hint(hint))
}

impl NodeApi {
    /// Returns notes for the user. `is_dry`: it only checks.
    pub(in crate::service) async fn claim_names(
        &self,
        project: &SessionId,
        services: &[model::Service],
        all: &[ProjectInfo],
        is_dry: bool,
    ) -> Result<Vec<String>, ApiError> {
        let (own, others): (Vec<_>, Vec<_>) =
            all.iter().map(|it| &it.project).partition(|it| it.name == *project);
        let foreign = Vec::from_iter(others.iter().flat_map(|it| &it.services));
        check_ports(foreign.iter().copied().chain(services), self.ingress(|it| it.settings.ports))?;
        let (names, before) = (names_of(services), names_of(own.iter().flat_map(|it| &it.services)));
        let present = own.first().map_or(&[][..], |project| &project.services);
        check_delegates(services)?;
        self.permit_trusted(project.as_str(), services, present).await?;

        let mut notes = Vec::from_iter(note_on_dropped(&before, &names));
        for loss in lost_guards(routes_of(present), routes_of(services)) {
            // Nobody reads the notes of a followed commit.
            if !is_dry && self.commit.is_some() {
                self.work.histories.note(Event::new(Runtime::unix_time_ms(), format!("{project}: {loss}")));
            }
            notes.push(loss);
        }
        notes.extend(services.iter().filter_map(note_on_open_port));
        notes.extend(notes_on_borrowers(project.as_str(), services, all));
        if names.is_empty() {
            return Ok(notes);
        }
        let routed = BTreeMap::from_iter(
            foreign.iter().flat_map(|it| own_routes(it).map(|route| (&route.domain, &it.setup().project))),
        );
        let freed = self.needless_claims(project.as_str(), &names).await?;
        for name in &names {
            let claimed = self
                .ingress(|it| it.owners.get(name).map(|it| it.project.clone()))
                .filter(|it| it != project.as_str() && !freed.contains_key(name));
            if let Some(other) = routed.get(name).copied().or(claimed.as_ref()) {
                let why = if routed.contains_key(name) {
                    ""
                } else {
                    ", whose rollback or present deploy may need it"
                };
                let route =
                    routes_of(services).find(|route| route.domain == *name && route.options.lender.is_none());
                let hint = match route.filter(|route| !route.path.is_empty()) {
                    Some(Route { path, .. }) => {
                        format!(
                            "let {other} add `delegate: {{{path}: {project}}}` to its route, or choose another name"
                        )
                    }
                    None => format!("choose another name, or free it with `longshore down {other}`"),
                };
                return Err(ApiError::new(
                    ErrorCode::Conflict,
                    format!("{name} belongs to the project {other}{why}"),
                )
                .hint(hint));
            }
            if !before.contains(name) {
                self.permit_name(project.as_str(), name, routed.get(&wildcard_of(name)).copied()).await?;
            }
        }
        let wants_root = |it: &&Route| {
            it.tls != Tls::Off
                && !before.contains(&it.domain)
                && self
                    .ingress(|all| all.source_for(&it.domain, Runtime::unix_time_ms()) == Some(Source::Local))
        };
        let note = services.iter().flat_map(|it| &it.web.routes).find(wants_root).map(|it| {
            format!(
                "clients of {} must trust the local authority: `longshore ingress cert root` prints it",
                it.domain
            )
        });
        // The project's record protects the names that it has, and an entry would reach every node.
        let is_own = |name: &String| {
            self.ingress(|it| it.owners.get(name).is_some_and(|it| it.project == project.as_str()))
        };
        let holds_all = names.is_subset(&before) && freed.is_empty() && names.iter().all(is_own);
        if !is_dry && !holds_all {
            let (project, revision) = (project.to_string(), own.first().map_or(0, |it| it.revision));
            self.change_ingress(IngressCommand::Claim { project, revision, names, freed }).await?;
        }
        notes.extend(note);
        Ok(notes)
    }

    /// The trust in a service outlives `down`, so only an admin can bring a service of that name
    /// back.
    async fn permit_trusted(
        &self,
        project: &str,
        services: &[model::Service],
        present: &[model::Service],
    ) -> Result<(), ApiError> {
        let added = services.iter().filter(|new| present.iter().all(|old| old.name != new.name));
        let mut names = added.map(|service| format!("{project}/{}", service.name));
        let Some(name) = self.ingress(|ingress| names.find(|name| ingress.settings.trusted.contains(name)))
        else {
            return Ok(());
        };
        let message = format!("the ingress trusts {name} as a proxy, so it could pass any `allow`");
        let permitted = self.permit(Permission::Admin, Target::default()).await;
        permitted.map_err(|error| ApiError { message, ..error }.hint("an admin can deploy it the first time"))
    }

    /// `above`: the other project whose wildcard has the name.
    async fn permit_name(&self, project: &str, name: &str, above: Option<&String>) -> Result<(), ApiError> {
        let (message, hint) = match above {
            _ if !self.caller.rights.covers_domain(project, name) => (
                format!("{name} is not among the domains of this user"),
                "an admin can grant it with --domain",
            ),
            Some(other) => (
                format!("{name} is under a wildcard of the project {other}"),
                "an admin can deploy it the first time",
            ),
            None => return Ok(()),
        };
        let permitted =
            self.permit(Permission::Admin, Target { session: Some(project), ..Target::default() }).await;
        permitted.map_err(|error| ApiError { message, ..error }.hint(hint))
    }

    /// Of the claims that are in the way, those that no route, rollback or deploy needs.
    async fn needless_claims(
        &self,
        project: &str,
        names: &BTreeSet<String>,
    ) -> Result<BTreeMap<String, Owner>, ApiError> {
        let names_max = names_max(self.core.group.level());
        let mut claims: BTreeMap<String, Owner> = self.ingress(|ingress| {
            let new = names.iter().filter(|name| !ingress.owners.contains_key(*name)).count();
            let is_full = ingress.owners.len() + new > names_max;
            let is_in_the_way = |(name, owner): &(&String, &Owner)| {
                if names.contains(*name) { owner.project != project } else { is_full }
            };
            let in_the_way = ingress.owners.iter().filter(is_in_the_way);
            in_the_way.map(|(name, owner)| (name.clone(), owner.clone())).collect()
        });
        if claims.is_empty() {
            return Ok(claims);
        }

        // The time is read first: a deploy whose claim has expired by then is in the records.
        let now = self.core.group.log_time();
        let all = self.router.projects().await.map_err(router_error)?;
        claims.retain(|_, owner| {
            let is_on_record = |info: &ProjectInfo| {
                info.project.name.as_str() == owner.project && info.project.revision > owner.revision
            };
            now.0 > owner.since.0 + CLAIM_MS || all.iter().any(is_on_record)
        });
        for ProjectInfo { project, .. } in &all {
            if claims.is_empty() {
                break;
            }
            let mut kept = Vec::from_iter(
                project.daily.deploys.iter().filter(|it| it.archives.is_some()).map(|it| it.revision),
            );
            let (mut needed, is_its) =
                (names_of(project.all_services()), |it: &Owner| it.project == project.name.as_str());
            loop {
                claims.retain(|name, it| !is_its(it) || !needed.contains(name));
                let Some(revision) = kept.pop().filter(|_| claims.values().any(is_its)) else { break };
                let release = self.router.release(&project.name, revision).await.map_err(router_error)?;
                needed = names_of(release.iter().flat_map(|it| &it.services));
            }
        }
        Ok(claims)
    }

    /// If it fails, the next project that wants one of them finds that it is needless.
    pub(in crate::service) async fn release_names(&self, project: &str) {
        if self.ingress(|it| {
            it.paused.contains_key(project) || it.owners.values().any(|it| it.project == project)
        }) {
            let _ = self.change_ingress(IngressCommand::Release(project.to_owned())).await;
        }
    }
}

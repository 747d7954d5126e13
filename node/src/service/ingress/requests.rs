//! What users ask about names and certificates.

use longshore_api::service::IngressService;
use longshore_api::types::*;
use longshore_core::Runtime;
use longshore_macros::service;
use longshore_model::access::{Permission, Target};
use longshore_model::ingress::{FILE_BYTES_MAX, IngressCommand, domain_name, wildcard_of};

use super::claims::check_ports;
use super::invalid;
use super::site_keys::seal_certificate;
use super::views::certificate_view;
use crate::projects::NameTraffic;
use crate::service::NodeApi;
use crate::service::keys::router_error;

/// A certificate may be this much newer than the node's clock.
const SKEW_MS: u64 = 300_000;

fn not_found(what: String) -> ApiError {
    ApiError::new(ErrorCode::NotFound, what).hint("longshore ingress ls")
}

#[service]
impl IngressService for NodeApi {
    async fn inspect_ingress(&self) -> Result<IngressView, ApiError> {
        let (mut names, mut silent) = (self.domain_views(|_, _| true), Vec::new());
        if !names.is_empty() {
            let count = |_, minute: Vec<NameTraffic>| {
                for NameTraffic { name, requests, errors, micros } in minute {
                    let Ok(at) = names.binary_search_by(|it| it.name.cmp(&name)) else { continue };
                    names[at].requests += u64::from(requests);
                    names[at].errors += u64::from(errors);
                    *names[at].latency_us.get_or_insert(0) += micros;
                }
            };
            silent = self.ask_members(|node| self.work.projects.traffic(node), count).await;
            names
                .iter_mut()
                .for_each(|it| it.latency_us = it.latency_us.and_then(|sum| sum.checked_div(it.requests)));
        }
        let (certificates, root) = self.ingress(|it| {
            (it.own.iter().map(certificate_view).collect(), it.root.as_ref().map(|it| it.chain.clone()))
        });
        Ok(IngressView { settings: self.settings_view(), names, certificates, root, silent })
    }

    async fn edit_ingress(&self, edit: IngressEdit) -> Result<IngressSettingsView, ApiError> {
        self.change_ingress_settings(IngressChange::new(edit, None)).await
    }

    async fn change_ingress_settings(&self, change: IngressChange) -> Result<IngressSettingsView, ApiError> {
        self.linearize().await?;
        let old = self.ingress(|it| it.settings.clone());
        let new = self.edited_settings(old.clone(), &change)?;
        self.check_trusted_services(&old, &new).await?;
        if new.ports != old.ports {
            let all = self.router.projects().await.map_err(router_error)?;
            check_ports(all.iter().flat_map(|it| &it.project.services), new.ports)
                .map_err(|error| error.hint("choose other ports"))?;
        }
        if new != old {
            self.change_ingress(IngressCommand::Set { old, new }).await?;
        }
        Ok(self.settings_view())
    }

    async fn check_domain(&self, name: String) -> Result<Vec<DomainAddressView>, ApiError> {
        let name = domain_name(&name).map_err(invalid)?.replace('*', "any-name");
        // Otherwise any reader could let the node call any server.
        if self.domain_views(|routed, _| routed == name || routed == wildcard_of(&name)).is_empty() {
            self.permit(Permission::Admin, Target::default()).await?;
        }
        let silent = || {
            ApiError::new(
                ErrorCode::Conflict,
                format!("the name servers of this host do not answer for {name}"),
            )
            .hint("see /etc/resolv.conf, or the setting `proxy.upstreams`")
        };
        self.ingress_probes().ask_addresses(&name).await.ok_or_else(silent)
    }

    async fn renew_certificate(&self, name: String) -> Result<DomainView, ApiError> {
        let name = domain_name(&name).map_err(invalid)?;
        self.linearize().await?;
        let view = self
            .domain_views(|routed, _| routed == name)
            .pop()
            .ok_or_else(|| not_found(format!("{name} has no route")))?;
        if view.next_attempt_at_ms.is_none() {
            let why = view.error.as_deref().unwrap_or(if view.tls == "off" {
                "it has `tls: off`"
            } else {
                "a user has added one"
            });
            return Err(ApiError::new(
                ErrorCode::Conflict,
                format!("the fleet gets no certificate for {name}: {why}"),
            ));
        }
        self.change_ingress(IngressCommand::Renew(name)).await.map(|()| DomainView {
            error: None,
            next_attempt_at_ms: Some(0),
            ..view
        })
    }

    async fn add_certificate(&self, new: NewSiteCertificate) -> Result<SiteCertificateView, ApiError> {
        if new.chain.len().max(new.key.len()) > 2 * FILE_BYTES_MAX {
            return Err(invalid("a chain and a key have 64 KiB each at most"));
        }
        let (mut checked, now_ms) = (
            self.work.outside.certifier.check(&new.chain, &new.key.into()).map_err(invalid)?,
            Runtime::unix_time_ms(),
        );
        checked.names.retain(|name| domain_name(name).as_ref() == Ok(name));
        let flaws = [
            (checked.names.is_empty(), "has no host name in its subjectAltName"),
            (checked.validity.end <= now_ms, "has expired"),
            (checked.validity.start > now_ms + SKEW_MS, "is not valid yet"),
        ];
        if let Some((_, why)) = flaws.into_iter().find(|(holds, _)| *holds) {
            return Err(invalid(format!("the certificate {why}")));
        }
        self.linearize().await?;
        let certificate = seal_certificate(&self.core, checked).map_err(invalid)?;
        let view = certificate_view(&certificate);
        self.change_ingress(IngressCommand::AddOwn(certificate)).await.map(|()| view)
    }

    async fn remove_certificate(&self, name: String) -> Result<Vec<SiteCertificateView>, ApiError> {
        let name = domain_name(&name).map_err(invalid)?;
        self.linearize().await?;
        let views = self.ingress(|it| {
            Vec::from_iter(it.own.iter().filter(|it| it.names.contains(&name)).map(certificate_view))
        });
        if views.is_empty() {
            return Err(not_found(format!("no added certificate has the name {name}")));
        }
        self.change_ingress(IngressCommand::RemoveOwn(name)).await.map(|()| views)
    }

    async fn pause_ingress(&self, project: String, pause: IngressPause) -> Result<Vec<DomainView>, ApiError> {
        self.set_pause(project, Some(pause.page)).await
    }

    async fn resume_ingress(&self, project: String) -> Result<Vec<DomainView>, ApiError> {
        self.set_pause(project, None).await
    }

    async fn access_log(&self, project: String, query: AccessLogQuery) -> Result<AccessLogView, ApiError> {
        let AccessLogDetails { requests, silent, .. } = self.access_log_details(project, query).await?;
        Ok(AccessLogView { requests: requests.into_iter().map(|details| details.request).collect(), silent })
    }

    async fn access_log_details(
        &self,
        project: String,
        query: AccessLogQuery,
    ) -> Result<AccessLogDetails, ApiError> {
        let (this, info) = self.to_change(&project, &[Permission::Logs]).await?;
        this.gather_requests(project, info.project.owner.0.clone(), query).await
    }

    async fn unrouted_requests(&self, query: AccessLogQuery) -> Result<AccessLogDetails, ApiError> {
        self.gather_requests(String::new(), String::new(), query).await
    }
}

impl NodeApi {
    async fn set_pause(&self, project: String, page: Option<String>) -> Result<Vec<DomainView>, ApiError> {
        let (this, info) = self.to_change(&project, &[Permission::Run]).await?;
        match &page {
            Some(page) if page.len() > FILE_BYTES_MAX => return Err(invalid("a page has 32 KiB at most")),
            Some(_) if info.project.services.iter().all(|it| it.web.routes.is_empty()) => {
                return Err(not_found(format!("{project} has no route")));
            }
            _ => this.change_ingress(IngressCommand::Pause { project: project.clone(), page }).await?,
        }
        Ok(self.domain_views(|_, it| it.project == project))
    }
}

//! Logins and downloads of the dashboard: a link begins a session, and a session asks for downloads.
//!
//! Must never: give a pass more rights than its issuer has at the moment.

use std::net::SocketAddr;

use bytes::Bytes;
use longshore_api::dashboard_pass::PassKind;
use longshore_api::service::{ApiStream, PointService};
use longshore_api::types::{ApiError, DashboardPass, DashboardUser, ErrorCode, LoginLink};
use longshore_core::Runtime;
use longshore_model::access::{Actor, Permission};
use longshore_model::audit::{EventKind, Subject};

use super::passes::{Issuer, Pass};
use crate::service::{LISTING_TIMEOUT, NodeApi};

impl NodeApi {
    fn issue_pass(&self, kind: PassKind, point: Option<String>) -> Result<DashboardPass, ApiError> {
        let proof = self.caller.proof.clone();
        // A pass without a proof acts as root.
        if proof.is_none() && !matches!(self.caller.actor, Actor::Root(_)) {
            return Err(ApiError::new(ErrorCode::Denied, "only root and users can log in"));
        }
        self.passes.issue(kind, Issuer { proof, label: self.owner_label() }, point)
    }

    fn presented_pass(&self, kind: PassKind) -> Result<&Pass, ApiError> {
        self.caller.pass.as_ref().filter(|pass| pass.kind == kind).ok_or_else(|| {
            let message = format!("this request needs a secret that begins with {}", kind.prefix());
            ApiError::new(ErrorCode::Invalid, message).hint("open the link that `longshore ui` prints")
        })
    }

    pub(in crate::service) fn new_login_link(&self) -> Result<LoginLink, ApiError> {
        let exposure = &self.work.exposure;
        let secure = self.core.group.with_state(|state| {
            let me = state.membership.get(self.core.me).filter(|_| state.access.is_in_use())?;
            let bound = exposure.secure_api?;
            let ip = if bound.ip().is_unspecified() { me.profile.address.ip() } else { bound.ip() };
            Some(SocketAddr::new(ip, bound.port()))
        });

        let mut link = LoginLink::default();
        link.pass = self.issue_pass(PassKind::Link, None)?;
        link.user = self.user_name(&self.caller.actor);
        link.local_origin.clone_from(&exposure.local_api);
        link.secure_origin = secure.map(|address| format!("https://{address}"));
        Ok(link)
    }

    pub(in crate::service) async fn redeem_login_link(&self) -> Result<DashboardPass, ApiError> {
        self.presented_pass(PassKind::Link)?;
        let event = self.event(EventKind::OperationValidated).about(Subject::change("dashboard/login"));
        // The dashboard is most needed in an outage, so the login does not wait for a quorum.
        let _ = Runtime::timeout(LISTING_TIMEOUT, self.audit.report(event)).await;
        self.issue_pass(PassKind::Session, None)
    }

    pub(in crate::service) fn logged_in_user(&self) -> DashboardUser {
        let mut user = DashboardUser::default();
        user.name = self.user_name(&self.caller.actor);
        user
    }

    pub(in crate::service) fn end_login(&self) -> Result<DashboardUser, ApiError> {
        self.passes.end(self.presented_pass(PassKind::Session)?);
        Ok(self.logged_in_user())
    }

    /// Checks beforehand, because a page cannot show why a download has failed.
    pub(in crate::service) async fn new_download(&self, point: String) -> Result<DashboardPass, ApiError> {
        let (info, _) = self.known_point(&point).await?;
        self.permit_in(Permission::Restore, &info.session.name).await?;
        self.issue_pass(PassKind::Download, Some(point))
    }

    pub(in crate::service) async fn redeem_download(&self) -> Result<(String, ApiStream<Bytes>), ApiError> {
        let id = self.presented_pass(PassKind::Download)?.point.clone().unwrap_or_default();
        let (info, point) = self.known_point(&id).await?;
        Ok((format!("{}-{}.tar", info.session.name, point.id), self.export_point(id, true).await?))
    }
}

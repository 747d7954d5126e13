//! The fake fleet's host names. It has none, and keeps no setting.

use async_trait::async_trait;

use super::FakeFleet;
use crate::service::IngressService;
use crate::types::*;

#[async_trait]
impl IngressService for FakeFleet {
    async fn inspect_ingress(&self) -> Result<IngressView, ApiError> {
        self.enter("inspect_ingress", "").await.map(|_| IngressView::default())
    }

    async fn edit_ingress(&self, _: IngressEdit) -> Result<IngressSettingsView, ApiError> {
        self.enter("edit_ingress", "").await.map(|_| IngressSettingsView::default())
    }

    async fn add_certificate(&self, _: NewSiteCertificate) -> Result<SiteCertificateView, ApiError> {
        self.enter("add_certificate", "").await.map(|_| SiteCertificateView::default())
    }

    async fn check_domain(&self, name: String) -> Result<Vec<DomainAddressView>, ApiError> {
        self.lacks("check_domain", "name", &name).await
    }

    async fn renew_certificate(&self, name: String) -> Result<DomainView, ApiError> {
        self.lacks("renew_certificate", "name", &name).await
    }

    async fn remove_certificate(&self, name: String) -> Result<Vec<SiteCertificateView>, ApiError> {
        self.lacks("remove_certificate", "certificate", &name).await
    }

    async fn pause_ingress(&self, name: String, _: IngressPause) -> Result<Vec<DomainView>, ApiError> {
        self.lacks("pause_ingress", "project", &name).await
    }

    async fn resume_ingress(&self, name: String) -> Result<Vec<DomainView>, ApiError> {
        self.lacks("resume_ingress", "project", &name).await
    }

    async fn access_log(&self, name: String, _: AccessLogQuery) -> Result<AccessLogView, ApiError> {
        self.lacks("access_log", "project", &name).await
    }
}

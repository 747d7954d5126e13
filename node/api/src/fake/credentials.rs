//! The fake fleet's credentials, for one registry.

use async_trait::async_trait;

use super::FakeFleet;
use crate::service::RegistryService;
use crate::types::*;

fn registry(name: &str, username: &str) -> RegistryView {
    RegistryView {
        registry: name.to_owned(),
        username: username.to_owned(),
        set_by: "alpha".into(),
        set_at_ms: 1_700_000_000_000,
    }
}

#[async_trait]
impl RegistryService for FakeFleet {
    async fn list_registries(&self) -> Result<Vec<RegistryView>, ApiError> {
        self.enter("list_registries", "").await?;
        Ok(vec![registry("r.example", "ci")])
    }

    async fn log_in(&self, name: String, login: RegistryLogin) -> Result<RegistryView, ApiError> {
        self.enter("log_in", &format!("{name} {} {}", login.username, login.password.len())).await?;
        Ok(registry(&name, &login.username))
    }

    async fn log_out(&self, name: String) -> Result<RegistryView, ApiError> {
        self.enter("log_out", &name).await?;
        match name.as_str() {
            "r.example" => Ok(registry(&name, "ci")),
            _ => Err(ApiError::new(ErrorCode::NotFound, format!("the fleet has no credentials for {name}"))),
        }
    }
}

//! Credentials of registries, as users set and see them.
//!
//! Must never: return or log a password.

use longshore_api::service::RegistryService;
use longshore_api::types::*;
use longshore_core::Runtime;
use longshore_macros::service;
use longshore_model::control::{Command, CredentialRecord};
use longshore_model::image::{DEFAULT_REGISTRY, ImageReference};

use crate::core::credentials::seal;
use crate::service::NodeApi;
use crate::service::views::name_of;

/// Longest user name and password.
const NAME_BYTES_MAX: usize = 255;
const PASSWORD_BYTES_MAX: usize = 8 << 10;

/// The registry's name as images spell it: `docker.io` for all its aliases.
fn registry_name(text: &str) -> Result<String, ApiError> {
    let host = text.trim_start_matches("https://").trim_end_matches('/');
    let host = match host {
        "index.docker.io" | "index.docker.io/v1" | "hub.docker.com" | "registry-1.docker.io" => {
            DEFAULT_REGISTRY
        }
        host => host,
    };
    let named = format!("{host}/a:b").parse::<ImageReference>().ok().map(|image| image.registry().to_owned());
    named.filter(|named| named == host).ok_or_else(|| {
        let message = format!("{text:?} is not a registry such as docker.io or registry.example:5000");
        ApiError::new(ErrorCode::Invalid, message)
    })
}

#[service]
impl RegistryService for NodeApi {
    async fn list_registries(&self) -> Result<Vec<RegistryView>, ApiError> {
        self.linearize().await?;
        Ok(self.registry_views())
    }

    async fn log_in(&self, registry: String, login: RegistryLogin) -> Result<RegistryView, ApiError> {
        let registry = registry_name(&registry)?;
        let invalid = |message: String| Err(ApiError::new(ErrorCode::Invalid, message));
        if login.username.is_empty() || login.username.len() > NAME_BYTES_MAX || login.username.contains(':')
        {
            return invalid(format!("a user name has 1 to {NAME_BYTES_MAX} bytes and no colon"));
        }
        if login.password.is_empty() || login.password.len() > PASSWORD_BYTES_MAX {
            return invalid(format!("a password has 1 to {PASSWORD_BYTES_MAX} bytes"));
        }
        self.linearize().await?;
        let authority = self.core.group.with_state(|state| state.data_key().map(|(_, key)| key.clone()));
        let authority =
            authority.ok_or_else(|| ApiError::new(ErrorCode::Conflict, "there is no fleet yet"))?;
        let sealed = seal(&authority, &registry, &login.username, &login.password);
        let record = CredentialRecord {
            username: login.username,
            sealed,
            by: self.core.me,
            unix_ms: Runtime::unix_time_ms(),
        };
        self.propose(Command::SetCredential { registry: registry.clone(), record }).await?;
        self.until_shown().await?;
        let views = self.registry_views();
        let found = views.into_iter().find(|view| view.registry == registry);
        found.ok_or_else(|| {
            ApiError::new(ErrorCode::Conflict, "the credentials were removed at the same time")
        })
    }

    async fn log_out(&self, registry: String) -> Result<RegistryView, ApiError> {
        let registry = registry_name(&registry)?;
        self.linearize().await?;
        let before = self.registry_views().into_iter().find(|view| view.registry == registry);
        self.propose(Command::RemoveCredential { registry: registry.clone() }).await?;
        let view = RegistryView { registry, username: String::new(), set_by: String::new(), set_at_ms: 0 };
        Ok(before.unwrap_or(view))
    }
}

impl NodeApi {
    fn registry_views(&self) -> Vec<RegistryView> {
        self.core.group.with_state(|state| {
            let view = |(registry, record): (&String, &CredentialRecord)| RegistryView {
                registry: registry.clone(),
                username: record.username.clone(),
                set_by: name_of(state, record.by),
                set_at_ms: record.unix_ms,
            };
            state.credentials.all().map(view).collect()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn registry_names_are_normalized() {
        for (text, name) in [
            ("docker.io", "docker.io"),
            ("https://index.docker.io/v1/", "docker.io"),
            ("registry.example:5000", "registry.example:5000"),
            ("https://r.example/", "r.example"),
            ("localhost", "localhost"),
        ] {
            assert_eq!(registry_name(text).unwrap(), name, "{text}");
        }
        for bad in ["", "a b", "r.example/path", "nginx", "http://r.example"] {
            assert!(registry_name(bad).unwrap_err().message.contains("not a registry"), "{bad}");
        }
    }
}

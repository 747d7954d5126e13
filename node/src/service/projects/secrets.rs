//! The fleet's secrets, and those that a deploy brings.

use data_encoding::BASE64;
use longshore_api::types::*;
use longshore_core::{FormatLevel, Runtime};
use longshore_model::access::{check_patterns, matches_any};
use longshore_model::container::SecretMount;
use longshore_model::control::{Command, ControlState, SECRET_BYTES_MAX, SecretCommand};
use longshore_model::projects::{GitSource, ProjectInfo};
use zeroize::Zeroizing;

use super::invalid;
use crate::core::credentials::seal_project_secret;
use crate::docker::gateway::Refusal;
use crate::fleet::membership::formats::until_agreed;
use crate::service::keys::router_error;
use crate::service::{NodeApi, group_error};

fn no_secret(name: &str) -> ApiError {
    ApiError::new(ErrorCode::NotFound, format!("the fleet has no secret {name:?}"))
}

fn seal(state: &ControlState, name: &str, base64: &str) -> Result<Vec<u8>, ApiError> {
    let value = BASE64.decode(base64.as_bytes()).map(Zeroizing::new);
    let value = value.map_err(|_| invalid(format!("the secret {name:?} is not base64")))?;
    let (_, key) =
        state.data_key().ok_or_else(|| ApiError::new(ErrorCode::Conflict, "there is no fleet yet"))?;
    match value.len() {
        ..=SECRET_BYTES_MAX => Ok(seal_project_secret(key, name, &value)),
        _ => Err(invalid(format!("the secret {name:?} has more than 64 KiB"))),
    }
}

/// `patterns`: those of the projects that may use it.
pub(super) fn foreign(secret: &str, project: &str, patterns: &[String]) -> Refusal {
    let all = patterns.iter().map(String::as_str).chain([project]);
    let options: String = all.map(|it| format!(" --project '{it}'")).collect();
    Refusal::Foreign {
        reason: format!("the fleet's secret {secret} is not for the project {project}"),
        hint: format!("an admin can run `longshore secret share {secret}{options}`"),
    }
}

pub(super) fn secret_mount(
    state: &ControlState,
    project: &str,
    secret: &ServiceSecret,
) -> Result<SecretMount, ApiError> {
    let ServiceSecret { name, value, target, uid, gid, mode, variable, .. } = secret.clone();
    if let Some(variable) = variable.as_ref().filter(|it| it.is_empty() || it.contains(['=', '\0'])) {
        return Err(invalid(format!("{variable:?} is not the name of a variable")));
    }
    let missing = || no_secret(&name).hint(format!("longshore secret set {name} < FILE"));
    let patterns =
        state.secret_projects.get(&name).filter(|all| value.is_none() && !matches_any(all, project));
    if let Some(refusal) = patterns.map(|all| foreign(&name, project, all)) {
        return Err(ApiError {
            hint: refusal.hint(),
            ..ApiError::new(ErrorCode::Denied, format!("secrets: {refusal}"))
        });
    }
    let sealed = match &value {
        Some(value) => seal(state, &name, value)?,
        None => state.secrets.get(&name).ok_or_else(missing)?.sealed.clone(),
    };
    Ok(SecretMount {
        name,
        is_external: value.is_none(),
        sealed,
        target,
        uid,
        gid,
        mode: mode.map(|it| it & 0o777),
        variable,
    })
}

fn users_of(name: &str, all: &[ProjectInfo]) -> Vec<String> {
    let services = all.iter().flat_map(|info| &info.project.services);
    let users =
        services.filter(|it| it.secrets().any(|it| it.is_external && it.name == name)).map(|it| it.setup());
    let is_named = |it: &GitSource| {
        [&it.repository.key_secret, &it.repository.env_secret].iter().any(|it| it.as_deref() == Some(name))
    };
    let followers = all
        .iter()
        .map(|info| &info.project)
        .filter(|it| it.daily.automation.git.as_ref().is_some_and(is_named));
    users
        .map(|setup| format!("{}/{}", setup.project, setup.service))
        .chain(followers.map(|it| format!("{}/(git)", it.name)))
        .collect()
}

impl NodeApi {
    pub(super) async fn secret_views(&self) -> Result<Vec<SecretView>, ApiError> {
        let all = self.router.projects().await.map_err(router_error)?;
        Ok(self.core.group.with_state(|state| {
            let views = state.secrets.all().map(|(name, record)| SecretView {
                name: name.clone(),
                bytes: record.bytes() as u64,
                set_at_ms: record.unix_ms,
                used_by: users_of(name, &all),
                projects: state.secret_projects.get(name).cloned().unwrap_or_default(),
            });
            views.collect()
        }))
    }

    pub(super) async fn store_secret(&self, name: String, base64: &str) -> Result<SecretView, ApiError> {
        until_agreed(&self.core, FormatLevel::V0_14).await.map_err(group_error)?;
        self.linearize().await?;
        let sealed = self.core.group.with_state(|state| seal(state, &name, base64))?;
        let all = self.router.projects().await.map_err(router_error)?;
        let mut logins = all
            .iter()
            .flat_map(|it| &it.project.services)
            .flat_map(|it| &it.web.routes)
            .filter_map(|it| it.logins.as_ref());
        if logins.any(|it| it.is_external && it.name == name) {
            self.core
                .group
                .with_state(|state| super::web::check_logins(state, &name, &sealed))
                .map_err(super::invalid)?;
        }
        let used_by = users_of(&name, &all);
        let (bytes, unix_ms) = (base64.trim_end_matches('=').len() as u64 * 3 / 4, Runtime::unix_time_ms());
        self.propose(Command::Secret(Box::new(SecretCommand {
            name: name.clone(),
            sealed: Some(sealed),
            unix_ms,
        })))
        .await?;
        let projects =
            self.core.group.with_state(|state| state.secret_projects.get(&name).cloned().unwrap_or_default());
        Ok(SecretView { name, bytes, set_at_ms: unix_ms, used_by, projects })
    }

    async fn secret_named(&self, name: &str) -> Result<SecretView, ApiError> {
        self.linearize().await?;
        let view = self.secret_views().await?.into_iter().find(|view| view.name == name);
        view.ok_or_else(|| no_secret(name).hint("longshore secret ls"))
    }

    /// A project that uses the secret would still get its new values, so it cannot be left out.
    pub(super) async fn store_sharing(
        &self,
        name: String,
        projects: Vec<String>,
    ) -> Result<SecretView, ApiError> {
        check_patterns(&projects).map_err(invalid)?;
        until_agreed(&self.core, FormatLevel::V0_17).await.map_err(group_error)?;
        let view = self.secret_named(&name).await?;
        let mut users = view.used_by.iter().filter_map(|user| user.split('/').next());
        if let Some(user) = users.find(|user| !projects.is_empty() && !matches_any(&projects, user)) {
            let error = ApiError::new(ErrorCode::Conflict, format!("the secret {name} is used by {user}"));
            return Err(
                error.hint(format!("add `--project {user}`, or deploy that project without it first"))
            );
        }
        self.propose(Command::ShareSecret { name, projects: projects.clone() }).await?;
        Ok(SecretView { projects, ..view })
    }

    pub(super) async fn delete_secret(&self, name: String) -> Result<SecretView, ApiError> {
        let view = self.secret_named(&name).await?;
        if !view.used_by.is_empty() {
            let error = ApiError::new(
                ErrorCode::Conflict,
                format!("the secret {name} is used by {}", view.used_by.join(", ")),
            );
            let follower = view.used_by.iter().find_map(|user| user.strip_suffix("/(git)"));
            let hint = follower.map(|project| format!("run `longshore unfollow {project}` first"));
            return Err(error.hint(hint.as_deref().unwrap_or("deploy these services without it first")));
        }
        self.propose(Command::Secret(Box::new(SecretCommand {
            name,
            sealed: None,
            unix_ms: Runtime::unix_time_ms(),
        })))
        .await?;
        Ok(view)
    }
}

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
use crate::service::NodeApi;
use crate::service::keys::router_error;

/// Follows a project's name in `used_by` if the project needs the secret to follow a repository.
const GIT_USER: &str = "/(git)";

fn no_secret(name: &str) -> ApiError {
    ApiError::new(ErrorCode::NotFound, format!("the fleet has no secret {name:?}"))
}

/// Decodes the value of a secret, and encrypts it with the fleet's data key.
fn seal(state: &ControlState, name: &str, base64: &str) -> Result<Vec<u8>, ApiError> {
    let value = BASE64.decode(base64.as_bytes()).map(Zeroizing::new);
    let value = value.map_err(|_| invalid(format!("the secret {name:?} is not base64")))?;
    let (_, key) =
        state.data_key().ok_or_else(|| ApiError::new(ErrorCode::Conflict, "there is no fleet yet"))?;
    if value.len() > SECRET_BYTES_MAX {
        return Err(invalid(format!("the secret {name:?} has more than 64 KiB")));
    }
    Ok(seal_project_secret(key, name, &value))
}

/// The refusal of a secret that is not shared with `project`. The hint's command also repeats the
/// present `patterns`, since `secret share` replaces them.
pub(super) fn foreign_secret(secret: &str, project: &str, patterns: &[String]) -> Refusal {
    let all = patterns.iter().map(String::as_str).chain([project]);
    let options: String = all.map(|pattern| format!(" --project '{pattern}'")).collect();
    Refusal::Foreign {
        reason: format!("the fleet's secret {secret} is not for the project {project}"),
        hint: format!("an admin can run `longshore secret share {secret}{options}`"),
    }
}

/// A secret as a container mounts it, with its encrypted value. That comes with the request, or
/// else from the fleet's secret of that name, which is then called *external*.
pub(super) fn secret_mount(
    state: &ControlState,
    project: &str,
    secret: &ServiceSecret,
) -> Result<SecretMount, ApiError> {
    let ServiceSecret { name, value, target, uid, gid, mode, variable, .. } = secret.clone();
    if let Some(variable) = variable.as_ref().filter(|text| text.is_empty() || text.contains(['=', '\0'])) {
        return Err(invalid(format!("{variable:?} is not the name of a variable")));
    }

    // A secret of the fleet without an entry here is for all projects.
    if value.is_none()
        && let Some(patterns) = state.secret_projects.get(&name)
        && !matches_any(patterns, project)
    {
        let refusal = foreign_secret(&name, project, patterns);
        return Err(ApiError {
            hint: refusal.hint(),
            ..ApiError::new(ErrorCode::Denied, format!("secrets: {refusal}"))
        });
    }

    let missing = || no_secret(&name).hint(format!("longshore secret set {name} < FILE"));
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
        mode: mode.map(|mode| mode & 0o777),
        variable,
    })
}

/// What uses a secret of the fleet: services as `PROJECT/SERVICE`, and then followed repositories
/// as `PROJECT/(git)`.
fn users_of(name: &str, all: &[ProjectInfo]) -> Vec<String> {
    let mut users = Vec::new();
    for service in all.iter().flat_map(|info| &info.project.services) {
        if service.secrets().any(|mount| mount.is_external && mount.name == name) {
            let setup = service.setup();
            users.push(format!("{}/{}", setup.project, setup.service));
        }
    }
    for project in all.iter().map(|info| &info.project) {
        let Some(GitSource { repository, .. }) = &project.daily.automation.git else { continue };
        if repository.key_secret.as_deref() == Some(name) || repository.env_secret.as_deref() == Some(name) {
            users.push(format!("{}{GIT_USER}", project.name));
        }
    }
    users
}

/// Whether a route takes the logins for its `basic_auth` from this secret of the fleet.
fn is_used_for_logins(name: &str, all: &[ProjectInfo]) -> bool {
    let services = all.iter().flat_map(|info| &info.project.services);
    let routes = services.flat_map(|service| &service.web.routes);
    routes.filter_map(|route| route.logins.as_ref()).any(|mount| mount.is_external && mount.name == name)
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

    /// Creates a secret of the fleet, or gives it a new value.
    pub(super) async fn store_secret(&self, name: String, base64: &str) -> Result<SecretView, ApiError> {
        self.require_format(FormatLevel::V0_14).await?;
        self.linearize().await?;
        let sealed = self.core.group.with_state(|state| seal(state, &name, base64))?;
        let all = self.router.projects().await.map_err(router_error)?;
        if is_used_for_logins(&name, &all) {
            // The leader deploys a new value by itself, without the checks of a client's deploy.
            self.core
                .group
                .with_state(|state| super::web::check_logins(state, &name, &sealed))
                .map_err(invalid)?;
        }

        let used_by = users_of(&name, &all);
        // Four digits of base64 stand for three bytes.
        let bytes = base64.trim_end_matches('=').len() as u64 * 3 / 4;
        let unix_ms = Runtime::unix_time_ms();
        let command = SecretCommand { name: name.clone(), sealed: Some(sealed), unix_ms };
        self.propose(Command::Secret(Box::new(command))).await?;

        let projects =
            self.core.group.with_state(|state| state.secret_projects.get(&name).cloned().unwrap_or_default());
        Ok(SecretView { name, bytes, set_at_ms: unix_ms, used_by, projects })
    }

    async fn secret_named(&self, name: &str) -> Result<SecretView, ApiError> {
        self.linearize().await?;
        let view = self.secret_views().await?.into_iter().find(|view| view.name == name);
        view.ok_or_else(|| no_secret(name).hint("longshore secret ls"))
    }

    /// Sets the patterns of the projects that may use a secret. A project that uses the secret
    /// already would still get its new values, so the patterns cannot leave it out. No patterns
    /// mean all projects.
    pub(super) async fn store_sharing(
        &self,
        name: String,
        projects: Vec<String>,
    ) -> Result<SecretView, ApiError> {
        check_patterns(&projects).map_err(invalid)?;
        self.require_format(FormatLevel::V0_17).await?;
        let view = self.secret_named(&name).await?;

        // Each entry of `used_by` begins with `PROJECT/`.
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

    /// Removes a secret of the fleet, unless something uses it.
    pub(super) async fn delete_secret(&self, name: String) -> Result<SecretView, ApiError> {
        let view = self.secret_named(&name).await?;
        if !view.used_by.is_empty() {
            let error = ApiError::new(
                ErrorCode::Conflict,
                format!("the secret {name} is used by {}", view.used_by.join(", ")),
            );
            let follower = view.used_by.iter().find_map(|user| user.strip_suffix(GIT_USER));
            let hint = follower.map(|project| format!("run `longshore unfollow {project}` first"));
            return Err(error.hint(hint.as_deref().unwrap_or("deploy these services without it first")));
        }

        // A command without a value removes the secret.
        let removal = SecretCommand { name, sealed: None, unix_ms: Runtime::unix_time_ms() };
        self.propose(Command::Secret(Box::new(removal))).await?;
        Ok(view)
    }
}

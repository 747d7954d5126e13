//! Checks what users ask of automatic deploys, and puts it on record.

use longshore_api::service::{AutomationService, DailyService};
use longshore_api::types::*;
use longshore_core::FormatLevel;
use longshore_macros::service;
use longshore_model::access::Permission;
use longshore_model::operations::SessionId;
use longshore_model::projects::{
    AutomationChange, DailyChange, Project, ProjectInfo, Repository, UpdateOrder,
};

use super::git::open_secret;
use super::updates::Asker;
use crate::service::NodeApi;
use crate::service::keys::router_error;
use crate::service::projects::{check_settled, chosen, conflict, invalid};

const TEXT_BYTES_MAX: usize = 500;

/// Accepts only the SSH or HTTP(S) URL of a remote repository, without credentials. No message
/// repeats the URL, which may have a password.
fn check_url(url: &str) -> Result<(), ApiError> {
    let (is_ssh, rest) = match url.split_once("://") {
        Some((scheme @ ("ssh" | "https" | "http"), rest)) => (scheme == "ssh", rest),
        // Git's short form for SSH is `HOST:PATH`. With `::`, Git would run a remote helper.
        None if url.split('/').next().is_some_and(|start| start.contains(':') && !start.contains("::")) => {
            (true, url)
        }
        // Any other form is refused below, since its `rest` has no host.
        _ => (false, ""),
    };
    let login = rest.split('/').next().and_then(|it| it.rsplit_once('@')).map(|(login, _)| login);
    // SSH needs a user name. Any other login, and a query, may be a password or a token.
    let may_have_secret = login.is_some_and(|it| !is_ssh || it.contains(':')) || url.contains('?');
    if may_have_secret {
        let hint =
            "leave it out, store USER:TOKEN with `longshore secret set`, and name that with --key-secret";
        return Err(invalid("the URL has a login, which all users could read").hint(hint));
    }
    let is_plain = url.len() <= TEXT_BYTES_MAX && url.bytes().all(|it| it.is_ascii_graphic());
    // `[` begins an IPv6 address. Git or SSH would read a leading `-` as an option.
    let starts_with_host = rest.starts_with(|it: char| it.is_ascii_alphanumeric() || it == '[');
    if is_plain && starts_with_host {
        Ok(())
    } else {
        Err(invalid("that is not the URL of a repository which every host can reach")
            .hint("write ssh://git@HOST/PATH, git@HOST:PATH or https://HOST/PATH"))
    }
}

/// Checks the URL, the branch and the paths of a request, and returns the repository to follow.
fn repository(request: FollowRequest) -> Result<Repository, ApiError> {
    let FollowRequest { url, branch, files, profiles, overrides_name, key_secret, env_secret, .. } = request;
    check_url(&url)?;
    let is_wrong =
        |text: &&String| text.is_empty() || text.len() > TEXT_BYTES_MAX || text.contains(char::is_control);
    if let Some(branch) =
        branch.as_ref().filter(|it| is_wrong(it) || it.contains([' ', '*', '?', '[', ':', '^', '~', '\\']))
    {
        return Err(invalid(format!("{branch:?} is not the name of a branch")));
    }
    let leaves_repository =
        |file: &&String| file.starts_with(['/', '-']) || file.split('/').any(|part| part == "..");
    if let Some(file) = files.iter().find(|file| is_wrong(file) || leaves_repository(file)) {
        return Err(invalid(format!(
            "{file:?} is not a path within the repository, such as shop/compose.yaml"
        )));
    }
    Ok(Repository { url, branch, files, profiles, overrides_name, key_secret, env_secret })
}

fn check_follows(project: &Project) -> Result<(), ApiError> {
    let none =
        || conflict(format!("{} follows no repository", project.name), "see `longshore follow --help`");
    project.daily.automation.git.as_ref().map(drop).ok_or_else(none)
}

#[service]
impl AutomationService for NodeApi {
    async fn project_images(&self, name: String) -> Result<Vec<ImageStatusView>, ApiError> {
        let (this, info) = self.to_change(&name, &[Permission::Run]).await?;
        Ok(this.compare_images(&info, chosen(&info.project, &[])?, Asker::User).await)
    }

    /// Looks for newer images, and records an order to deploy them. The leader carries it out
    /// later.
    async fn update_project(
        &self,
        name: String,
        request: UpdateRequest,
    ) -> Result<Vec<ImageStatusView>, ApiError> {
        // Checks the permission. `this` is the API with the client's current rights.
        let (this, info) = self.to_change(&name, &[Permission::Run]).await?;
        // Refuses while a deploy or its rollback is under way.
        check_settled(&info.project)?;
        // `chosen` gives the named services, or all if the request names none.
        let mut images =
            this.compare_images(&info, chosen(&info.project, &request.services)?, Asker::User).await;
        let ProjectInfo { project, runs, .. } = info;
        for image in images
            .iter_mut()
            .filter(|it| project.service(&it.service).is_some_and(|it| project.is_stopped(it, &runs)))
        {
            // A stopped service starts no container, so no health check would try the new image.
            image.error = image.newer.take().map(|_| "it is stopped, so it keeps its image".to_owned());
        }
        let digests = images.iter().filter_map(|it| Some((it.service.clone(), it.newer.clone()?))).collect();
        let order = UpdateOrder {
            revision: project.revision,
            digests,
            by: this.principal(),
            skips_point: request.skips_point,
        };
        if !order.digests.is_empty() {
            this.change_automation(&project.name, AutomationChange::Order(order)).await?;
        }
        Ok(images)
    }

    /// Lets the project `name` follow the Git repository in `request`.
    async fn follow_source(&self, name: String, request: FollowRequest) -> Result<ActivityView, ApiError> {
        // The change must go through `this`, which has the client's current rights. `confirmed`
        // returns `None` if `self` has them already.
        let this = self.confirmed().await?.unwrap_or_else(|| self.clone());
        let name: SessionId = name.parse().map_err(invalid)?;
        this.permit_following(&name).await?;
        let takes_over = request.take_over;
        let repository = repository(request)?;
        this.require_format(FormatLevel::V0_18).await?;
        this.linearize().await?;

        // The secrets are opened only to check that the project may use them.
        [&repository.key_secret, &repository.env_secret]
            .into_iter()
            .try_for_each(|it| open_secret(&this.core, &name, it.as_ref()).map(drop))?;

        // An unrelated repository must not replace a running project of the same name unasked.
        // `daily.repository` (where the project was deployed from) and `place()` are both
        // `REMOTE#FOLDER`.
        let known = this.router.project(&name).await.map_err(router_error)?.map(|info| info.project);
        if let Some(other) = known.filter(|it| {
            !takes_over && !it.services.is_empty() && it.daily.repository != Some(repository.place())
        }) {
            let hint = "give this one another name with --project, or replace that one with --take-over";
            return Err(conflict(format!("the project {name} was deployed from {}", other.origin), hint));
        }
        this.change_automation(&name, AutomationChange::Follow(repository, this.principal())).await
    }

    async fn unfollow_source(&self, name: String) -> Result<ActivityView, ApiError> {
        let (this, info) = self.to_change(&name, &[Permission::Run]).await?;
        check_follows(&info.project)?;
        this.change_daily(&info.project.name, DailyChange::Automation(AutomationChange::Unfollow), None)
            .await?;
        Ok(this.activity_of(&info))
    }

    async fn sync_source(&self, name: String) -> Result<ActivityView, ApiError> {
        let (this, ProjectInfo { project, .. }) = self.to_change(&name, &[Permission::Run]).await?;
        check_follows(&project)?;
        this.change_automation(&project.name, AutomationChange::Sync).await
    }

    async fn resume_project(&self, name: String) -> Result<ActivityView, ApiError> {
        let (this, ProjectInfo { project, .. }) = self.to_change(&name, &[Permission::Run]).await?;
        this.change_automation(&project.name, AutomationChange::Resume).await
    }
}

impl NodeApi {
    async fn change_automation(
        &self,
        name: &SessionId,
        change: AutomationChange,
    ) -> Result<ActivityView, ApiError> {
        self.change_daily(name, DailyChange::Automation(change), None).await?;
        self.project_activity(name.to_string()).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_remote_urls_without_passwords_are_followed() {
        for url in [
            "git@git.example:a/b.git",
            "ssh://git@[::1]:2222/srv/a",
            "https://git.example/a@b",
            "git.example:a",
        ] {
            assert!(check_url(url).is_ok(), "{url}");
        }
        let local = [
            "",
            ".",
            "/srv/a",
            "./a:b",
            "file:///srv/a",
            "ext::sh",
            "-oProxyCommand=x:a",
            "ssh://-oX/a",
            "https://a/b c",
        ];
        for url in local.into_iter().chain([
            "https://hunter2@a/b",
            "https://u:hunter2@a/b",
            "ssh://u:hunter2@a/b",
            "https://a/b?t=hunter2",
        ]) {
            assert!(!check_url(url).expect_err(url).message.contains("hunter2"));
        }
    }
}

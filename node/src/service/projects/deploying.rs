//! Admits a deploy, and puts it on record. `deploy_draft` has the steps in between.

use longshore_api::types::*;
use longshore_core::FormatLevel;
use longshore_model::access::Permission;
use longshore_model::operations::{SessionId, SubmitError};
use longshore_model::projects::{Deployment, ProjectChange, ProjectError, SERVICES_MAX};

use super::builds::has_builds;
use super::data_plan::is_host_path;
use super::deploy_draft::PreparedDeploy;
use super::deploy_limits::Deployer;
use super::{invalid, project_error};
use crate::fleet::membership::formats::until_agreed;
use crate::service::{NodeApi, group_error};

/// How often a deploy is prepared at most, when other deploys or a new policy keep coming first.
const TRIES: usize = 4;

/// Whether the log has refused a deploy because the project or the policy changed after its checks.
fn has_lost_a_race(error: &ProjectError) -> bool {
    match error {
        ProjectError::Outdated => true,
        ProjectError::Refused(why) => matches!(**why, SubmitError::PolicyChanged { .. }),
        _ => false,
    }
}

impl NodeApi {
    /// Checks a deploy and commits it. The group's leader then replaces the containers.
    pub(super) async fn begin_deploy(
        &self,
        name: &str,
        mut order: DeployOrder,
    ) -> Result<DeployAttempt, ApiError> {
        let name: SessionId = name.parse().map_err(invalid)?;
        let deployer = self.admit_deploy(&name, &mut order.request).await?;
        // The checks must know all folders and anonymous volumes that have data by now, so ask the
        // project's host to report them.
        self.tend_project(&name).await;

        let mut tries_left = TRIES;
        loop {
            let PreparedDeploy { deployment, policy, mut reply, goes_on_record } =
                Box::pin(self.prepare_deploy(&name, &order, &deployer)).await?;
            // Nothing is committed after a dry run, if the deploy stops at its notes about data, or
            // if a recovery point must come first.
            if !goes_on_record {
                return Ok(reply);
            }

            tries_left -= 1;
            match self.change_project(&name, ProjectChange::Deploy(Box::new(deployment)), policy).await? {
                Ok(revision) => {
                    reply.deploy.revision = revision;
                    return Ok(reply);
                }
                Err(error) if tries_left > 0 && has_lost_a_race(&error) => {}
                Err(error) => return Err(project_error(&name, error)),
            }
        }
    }

    /// The project's name, and what a deploy would put on record. Changes nothing.
    pub(in crate::service) async fn dry_deployment(
        &self,
        name: &str,
        request: DeployRequest,
    ) -> Result<(SessionId, Deployment), ApiError> {
        let name: SessionId = name.parse().map_err(invalid)?;
        let mut request = DeployRequest { dry_run: true, ..request };
        let deployer = self.admit_deploy(&name, &mut request).await?;
        let prepared = Box::pin(self.prepare_deploy(&name, &DeployOrder::new(request), &deployer)).await?;
        Ok((name, prepared.deployment))
    }

    /// Checks the client's permissions, and that all nodes know the features that the request uses.
    /// Returns the client's limits. It is *confined* if it lacks the permission `host`.
    async fn admit_deploy(
        &self,
        name: &SessionId,
        request: &mut DeployRequest,
    ) -> Result<Deployer, ApiError> {
        self.permit_in(Permission::Run, name).await?;
        let deployer = self.deployer(name)?;
        // If the fleet itself deploys a commit of a followed repository, fill in that repository as
        // the request's origin.
        if let Some(commit) = &self.commit {
            commit.complete(name, request)?;
        }

        if deployer.is_confined() {
            if let Some(folder) = request.folders.iter().find(|folder| is_host_path(folder)) {
                let message = format!("`backup: true` for {:?} needs the permission host", folder.local);
                return Err(ApiError::new(ErrorCode::Denied, message).hint("use a named volume"));
            }
            // The client could name any folder of the host as its checkout.
            request.checkout = None;
        } else if request.services.iter().any(has_builds) {
            self.permit_in(Permission::Build, name).await?;
        }
        if request.services.len() > SERVICES_MAX {
            return Err(invalid("a project has 1 to 100 services"));
        }

        self.until_features_are_known(request, &deployer).await?;
        Ok(deployer)
    }

    /// Refuses the deploy if a node's release does not know a feature of the request. It waits only
    /// briefly, if all nodes know the feature and the fleet has yet to raise its format level.
    async fn until_features_are_known(
        &self,
        request: &DeployRequest,
        deployer: &Deployer,
    ) -> Result<(), ApiError> {
        // A node of an earlier release would delete the anonymous volumes of a replaced container.
        self.require_format(FormatLevel::V0_15).await?;

        // Every deploy isolates its services if it can. If it cannot, it fails only for a confined
        // client, or if a service lists the projects that may reach it (`allow`).
        let isolation_known = until_agreed(&self.core, FormatLevel::V0_17).await;
        if deployer.is_confined() || request.services.iter().any(|service| service.allow.is_some()) {
            isolation_known.map_err(group_error)?;
        }

        // `routine` has the settings for jobs, `pre_start` hooks, timeouts and updates.
        if request.services.iter().any(|service| service.routine != ServiceRoutine::default()) {
            self.require_format(FormatLevel::V0_18).await?;
        }
        if request.services.iter().any(|service| service.web != ServiceWeb::default()) {
            self.require_format(FormatLevel::V0_19).await?;
        }
        // A service's `point` is a command that prints a folder for recovery points.
        let saves_host_path = request.folders.iter().any(is_host_path);
        if saves_host_path || request.services.iter().any(|service| service.point.is_some()) {
            self.require_format(FormatLevel::V0_21).await?;
            // A Raft read barrier. `prepare_deploy` has another one, which every deploy passes.
            self.linearize().await?;
        }
        Ok(())
    }
}

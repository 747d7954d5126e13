//! Takes the points that clients send: exports of this fleet, and points of other fleets.

use bytes::Bytes;
use futures_util::stream::BoxStream;
use futures_util::{StreamExt, TryStreamExt};
use longshore_api::service::ApiStream;
use longshore_api::types::*;
use longshore_core::{FormatLevel, Runtime};
use longshore_model::access::Permission;
use longshore_model::control::{Command, SecretCommand};
use longshore_model::operations::{OperationKind, RunSpec, SessionId};
use longshore_model::sessions::{JobRequest, Task};

use crate::points::{Failure, Imported};
use crate::service::NodeApi;

fn from_client(pieces: ApiStream<Bytes>) -> BoxStream<'static, Result<Bytes, Failure>> {
    pieces.map_err(|error| Failure { text: error.message, may_pass: false }).boxed()
}

fn refused(failure: Failure) -> ApiError {
    let code = if failure.may_pass { ErrorCode::Conflict } else { ErrorCode::Invalid };
    ApiError::new(code, failure.text).hint("nothing was changed")
}

impl NodeApi {
    pub(super) async fn import_own(&self, pieces: ApiStream<Bytes>) -> Result<JobPlan, ApiError> {
        self.require_format(FormatLevel::V0_10).await?;
        let imported = self.work.points.import(from_client(pieces)).await.map_err(refused)?;
        self.permit_in(Permission::Restore, &imported.session).await?;
        self.begin_import(&imported).await
    }

    pub(super) async fn import_foreign(&self, pieces: ApiStream<Bytes>) -> Result<JobPlan, ApiError> {
        self.require_format(FormatLevel::V0_26).await?;
        self.linearize().await?;
        let mut adoption = self.work.points.begin_adoption(from_client(pieces)).await.map_err(refused)?;
        let name = adoption.session.clone();
        let mut services = std::mem::take(&mut adoption.services);
        let secrets = std::mem::take(&mut adoption.new_secrets);

        // A restore trusts its point, and this fleet's policy has never seen these containers.
        self.permit_in(Permission::Restore, &name).await?;
        services.iter_mut().for_each(|service| service.container = service.container.unpinned());
        self.authorize_services(&name, &services).await?;
        for run in std::mem::take(&mut adoption.runs) {
            let run = RunSpec { container: run.container.unpinned(), ..run };
            self.authorize(&OperationKind::Run(Box::new(run)), &name).await?;
        }

        let imported = self.work.points.finish_adoption(adoption).await.map_err(refused)?;
        for (secret, sealed) in secrets {
            self.add_secret_of(&name, secret, sealed).await?;
        }
        self.note_networks_of(&services).await?;
        self.begin_import(&imported).await
    }

    async fn add_secret_of(
        &self,
        project: &SessionId,
        name: String,
        sealed: Vec<u8>,
    ) -> Result<(), ApiError> {
        self.linearize().await?;
        if self.core.group.with_state(|state| state.secrets.get(&name).is_some()) {
            let message = format!("the secret {name} was set while the recovery point arrived");
            return Err(ApiError::new(ErrorCode::Conflict, message).hint("run the command again"));
        }
        let secret =
            SecretCommand { name: name.clone(), sealed: Some(sealed), unix_ms: Runtime::unix_time_ms() };
        self.propose(Command::Secret(Box::new(secret))).await?;
        self.propose(Command::ShareSecret { name, projects: vec![project.to_string()] }).await.map(drop)
    }

    async fn begin_import(&self, imported: &Imported) -> Result<JobPlan, ApiError> {
        let request = JobRequest {
            task: Task::Import,
            source: Some(imported.point.clone()),
            target: Some(self.core.me),
            is_bounded: false.into(),
            may_retarget: false,
            checked: None,
        };
        Ok(JobPlan {
            job: Some(self.begin(&imported.session, request).await?),
            session: imported.session.to_string(),
            kind: JobKind::Import,
            to: self.node_name(self.core.me),
            ..JobPlan::default()
        })
    }
}

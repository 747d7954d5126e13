//! Looking into a container: running commands in it, and copying its files. Each time is an audit
//! event.

use std::sync::Arc;

use longshore_api::types::{ApiError, ErrorCode};
use longshore_core::{FormatLevel, Runtime};
use longshore_model::audit::{EventKind, Subject};
use longshore_model::operations::{SessionId, SubmitError};
use longshore_model::partition::EngineRequest;

use crate::docker::Process;
use crate::service::NodeApi;
use crate::service::keys::router_error;
use crate::service::policy::checks::{POLICY_RETRIES, policy_keeps_changing, unusable_policy};

/// What the event says about a process in a container.
pub(super) fn entry_of(container: &str, process: &Process) -> (EventKind, Subject) {
    match process {
        Process::Main => (EventKind::Exec, Subject::command(container, &[])),
        Process::Command(exec) => (EventKind::Exec, Subject::command(container, &exec.command)),
        Process::Read { path } => (EventKind::FilesRead, Subject::files(container, path)),
        Process::Write { folder } => (EventKind::Exec, Subject::written(container, folder)),
    }
}

impl NodeApi {
    /// Records that the client enters a container. Root does not wait for that, so that it can help
    /// a fleet without a quorum.
    pub(in crate::service) async fn record_entry(
        &self,
        (kind, subject): (EventKind, Subject),
    ) -> Result<(), ApiError> {
        if self.core.formats.agreed() < FormatLevel::V0_5 {
            return Ok(());
        }
        let Some(session) = self.caller.actor.user().and_then(|user| SessionId::of_user(user).ok()) else {
            let (audit, details) = (Arc::clone(&self.audit), self.event(kind).about(subject));
            Runtime::run_task("audit event", async move {
                // It logs its failures itself.
                let _event = audit.report(details).await;
            });
            return Ok(());
        };
        for _ in 0..POLICY_RETRIES {
            let policy = self.core.policy().map_err(unusable_policy)?;
            let policy = policy.result(false);
            let Some(by) = self.requester(policy).client else { return Ok(()) };
            let request = EngineRequest {
                session: session.clone(),
                by: *by,
                kind,
                subject: subject.clone(),
                images: Vec::new(),
                unix_ms: Runtime::unix_time_ms(),
            };
            match self.router.engine_request(request).await.map_err(router_error)? {
                Ok(()) => return Ok(()),
                Err(SubmitError::PolicyChanged { .. }) => self.linearize().await?,
                Err(full) => {
                    let message = format!("the audit log cannot record this, so nothing was done: {full}");
                    return Err(
                        ApiError::new(ErrorCode::Busy, message).hint("`longshore status` says what is wrong")
                    );
                }
            }
        }
        Err(policy_keeps_changing())
    }
}

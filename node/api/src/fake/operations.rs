//! The fake fleet's operations. Tests change them with `publish`, which notifies watchers.

use async_trait::async_trait;
use tokio::sync::mpsc;

use super::{FakeFleet, stream_of};
use crate::service::{ApiStream, OperationService};
use crate::types::*;

pub(super) type Watcher = mpsc::UnboundedSender<Result<OperationView, ApiError>>;

pub fn operation(id: &str, state: OperationState) -> OperationView {
    let sub = |index: u32, node: &str| SubOperationView {
        index,
        node: node.to_owned(),
        subject: "docker.io/library/nginx:1.27".into(),
        why: None,
        state: match state {
            OperationState::Planned => SubOperationState::Assigned,
            OperationState::Running => SubOperationState::Running,
            OperationState::Succeeded => SubOperationState::Succeeded,
            OperationState::Partial if index == 0 => SubOperationState::Succeeded,
            OperationState::Partial | OperationState::Failed => SubOperationState::Failed,
            OperationState::Cancelled => SubOperationState::Cancelled,
        },
        attempts: 1,
        layers_done: 0,
        layers_total: 2,
        current_bytes: 0,
        total_bytes: 0,
        result: None,
        error: None,
        started_at_ms: None,
        ended_at_ms: None,
    };
    OperationView {
        id: id.to_owned(),
        session: "nightly".into(),
        kind: "pull".into(),
        state,
        strategy: Strategy::Replicated,
        images: vec!["docker.io/library/nginx:1.27".into()],
        containers: Vec::new(),
        build: None,
        submitted_by: "alpha".into(),
        client: Some("root on alpha".into()),
        submitted_at_ms: 1_700_000_000_000,
        retry_of: None,
        cancelled_by: None,
        cancelled_by_client: None,
        left_out: Vec::new(),
        ended_at_ms: None,
        sub_operations: vec![sub(0, "alpha"), sub(1, "beta")],
    }
}

impl FakeFleet {
    /// Stores the new state of an operation and sends it to its watchers.
    pub fn publish(&self, view: &OperationView) {
        let mut state = self.state.lock();
        match state.operations.iter_mut().find(|known| known.id == view.id) {
            Some(known) => *known = view.clone(),
            None => state.operations.push(view.clone()),
        }
        let watchers = state.watchers.entry(view.id.clone()).or_default();
        watchers.retain(|watcher| watcher.send(Ok(view.clone())).is_ok());
        if view.state.is_terminal() {
            watchers.clear();
        }
    }

    /// Ends the watches of an operation, with or without an error.
    pub fn end_watches(&self, id: &str, error: Option<ApiError>) {
        for watcher in self.state.lock().watchers.remove(id).unwrap_or_default() {
            if let Some(error) = &error {
                let _ = watcher.send(Err(error.clone()));
            }
        }
    }

    /// Number of open watches of an operation.
    pub fn watchers(&self, id: &str) -> usize {
        let mut state = self.state.lock();
        let watchers = state.watchers.entry(id.to_owned()).or_default();
        watchers.retain(|watcher| !watcher.is_closed());
        watchers.len()
    }
}

#[async_trait]
impl OperationService for FakeFleet {
    async fn submit_operation(
        &self,
        request: OperationRequest,
        key: Option<String>,
    ) -> Result<OperationView, ApiError> {
        let OperationRequest { action, on, .. } = request;
        let images = match action {
            Action::Pull { images } => images,
            Action::Push { images } => [vec!["push".into()], images].concat(),
            Action::Tag { source, targets } => [vec!["tag".into(), source], targets].concat(),
            Action::Build(build) => {
                let BuildRequest { context, tags, dockerfile, args, target, no_cache, pull, .. } = *build;
                let rest = format!("{target:?} {no_cache} {pull}");
                [vec!["build".into(), context, dockerfile], tags, args, vec![rest]].concat()
            }
            Action::Run(run) => vec!["run".into(), run.image],
            Action::Stop { containers, .. } => [vec!["stop".into()], containers].concat(),
            Action::Start { containers } => [vec!["start".into()], containers].concat(),
            Action::Rm { containers, .. } => [vec!["rm".into()], containers].concat(),
            Action::Probe {} => vec!["probe".into()],
        };
        self.enter("submit_operation", &format!("{} on {}", images.join(","), on.join(","))).await?;
        let mut state = self.state.lock();
        if let Some(id) = key.as_ref().and_then(|key| state.keys.get(key)) {
            let known = state.operations.iter().find(|known| known.id == *id);
            return Ok(known.expect("each key belongs to an operation").clone());
        }
        let view = operation(&format!("op{}", state.operations.len() + 1), OperationState::Planned);
        state.operations.push(view.clone());
        state.keys.extend(key.map(|key| (key, view.id.clone())));
        Ok(view)
    }

    async fn list_operations(&self, query: OperationQuery) -> Result<Vec<OperationView>, ApiError> {
        self.enter("list_operations", &format!("{:?} {}", query.limit, query.active)).await?;
        let state = self.state.lock();
        let wanted = state.operations.iter().rev().filter(|view| !query.active || !view.state.is_terminal());
        Ok(wanted.take(query.limit.unwrap_or(100) as usize).cloned().collect())
    }

    async fn inspect_operation(&self, id: String) -> Result<OperationView, ApiError> {
        self.enter("inspect_operation", &id).await?;
        let state = self.state.lock();
        let found = state.operations.iter().find(|view| view.id == id).cloned();
        found.ok_or_else(|| ApiError::new(ErrorCode::NotFound, format!("there is no operation {id}")))
    }

    async fn cancel_operation(&self, id: String) -> Result<OperationView, ApiError> {
        self.enter("cancel_operation", &id).await?;
        let view = OperationView {
            cancelled_by: Some("alpha".into()),
            cancelled_by_client: Some("alice".into()),
            left_out: Vec::new(),
            ..operation(&id, OperationState::Cancelled)
        };
        self.publish(&view);
        Ok(view)
    }

    async fn retry_operation(&self, id: String, _: Option<String>) -> Result<OperationView, ApiError> {
        self.enter("retry_operation", &id).await?;
        let again = format!("op{}", self.state.lock().operations.len() + 1);
        let view = OperationView { retry_of: Some(id), ..operation(&again, OperationState::Planned) };
        self.publish(&view);
        Ok(view)
    }

    async fn watch_operation(&self, id: String) -> Result<ApiStream<OperationView>, ApiError> {
        self.enter("watch_operation", &id).await?;
        let mut state = self.state.lock();
        let Some(now) = state.operations.iter().find(|view| view.id == id).cloned() else {
            return Err(ApiError::new(ErrorCode::NotFound, format!("there is no operation {id}")));
        };
        let (sender, receiver) = mpsc::unbounded_channel();
        let ended = now.state.is_terminal();
        let _ = sender.send(Ok(now));
        if !ended {
            state.watchers.entry(id).or_default().push(sender);
        }
        Ok(stream_of(receiver))
    }
}

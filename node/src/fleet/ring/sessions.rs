//! Commands and reads of sessions, sent to their groups. Since release 0.10.0.

use std::collections::BTreeSet;

use futures_util::{StreamExt, TryStreamExt, stream};
use longshore_core::{FormatLevel, NodeId, Runtime};
use longshore_model::operations::SessionId;
use longshore_model::partition::CatalogEntry;
use longshore_model::partition::{Answer, PartitionCommand, PartitionId, Read, Reply};
use longshore_model::projects::{Project, ProjectInfo};
use longshore_model::sessions::*;

use super::partition_router::{GROUPS_LISTED_AT_ONCE, first_of_each};
use super::{PartitionRouter, PartitionRouterError};

/// Tells whether another host could take a session with its data.
pub(crate) type CouldLeave<'a> = &'a (dyn Fn(&SessionInfo, Option<&Project>) -> bool + Sync);

impl PartitionRouter {
    pub(crate) async fn change_session(
        &self,
        session: &SessionId,
        change: SessionChange,
    ) -> Result<Result<SessionReply, SessionError>, PartitionRouterError> {
        let command = SessionCommand { session: session.clone(), change, unix_ms: Runtime::unix_time_ms() };
        match self.request(session.partition(), PartitionCommand::Session(Box::new(command))).await? {
            (_, Reply::Session(replied)) => Ok(replied),
            (group, _) => Err(PartitionRouterError::Nonsense { group }),
        }
    }

    /// Replaces an application by what a point has. Since release 0.21.0.
    pub(crate) async fn rebuild(
        &self,
        entry: CatalogEntry,
    ) -> Result<Result<SessionReply, SessionError>, PartitionRouterError> {
        let partition = entry.session.name.partition();
        for step in entry.into_rebuild_steps() {
            match self.request(partition, PartitionCommand::Rebuild(Box::new(step))).await? {
                (_, Reply::Session(Ok(_))) => {}
                (_, Reply::Session(refused)) => return Ok(refused),
                (group, _) => return Err(PartitionRouterError::Nonsense { group }),
            }
        }
        Ok(Ok(SessionReply::Done))
    }

    /// Offers a group what it may have lost. Since release 0.16.0.
    pub(crate) async fn revive(&self, entry: CatalogEntry) -> Result<(), PartitionRouterError> {
        self.request(entry.session.name.partition(), PartitionCommand::Revive(Box::new(entry.shortened())))
            .await
            .map(drop)
    }

    /// The caller must know that the fleet has agreed on the format.
    pub(crate) async fn sessions(
        &self,
        partition: PartitionId,
        read: SessionRead,
    ) -> Result<SessionAnswer, PartitionRouterError> {
        match self.read(partition, Read::Sessions(read)).await? {
            (_, Answer::Sessions(found)) => Ok(found),
            (group, _) => Err(PartitionRouterError::Nonsense { group }),
        }
    }

    /// The sessions of the partition's group.
    pub(crate) async fn sessions_at(
        &self,
        partition: PartitionId,
        concerning: Option<NodeId>,
    ) -> Result<SessionAnswer, PartitionRouterError> {
        self.session_pages(partition, |after| SessionRead::Page { after, concerning }).await
    }

    /// The sessions that have one of these volumes. Needs release 0.31.0 on all nodes.
    pub(super) async fn sessions_with(
        &self,
        volumes: &BTreeSet<String>,
    ) -> Result<SessionAnswer, PartitionRouterError> {
        if volumes.is_empty() {
            return Ok(SessionAnswer::new());
        }
        let read = |after| SessionRead::WithVolumes { after, volumes: volumes.clone() };
        let groups = stream::iter(first_of_each(self.groups()?));
        groups
            .map(|partition| self.session_pages(partition, read))
            .buffered(GROUPS_LISTED_AT_ONCE)
            .try_concat()
            .await
    }

    /// `read` asks for the page that follows a name.
    async fn session_pages(
        &self,
        partition: PartitionId,
        read: impl Fn(Option<SessionId>) -> SessionRead,
    ) -> Result<SessionAnswer, PartitionRouterError> {
        let mut all = SessionAnswer::new();
        loop {
            let after = all.last().map(|info| info.session.name.clone());
            match self.sessions(partition, read(after)).await? {
                page if page.is_empty() => return Ok(all),
                page => all.extend(page),
            }
        }
    }

    /// The sessions of the partition's group that move when `node` is drained.
    pub(super) async fn movable_at(
        &self,
        partition: PartitionId,
        node: NodeId,
        projects: &[ProjectInfo],
        could_leave: CouldLeave<'_>,
    ) -> Result<Vec<SessionId>, PartitionRouterError> {
        if !self.knows(FormatLevel::V0_10) {
            return Ok(Vec::new());
        }
        let moves_projects = self.core.group.with_state(|state| state.moving_drains.contains(&node));
        let has_failed = |ended: &EndedJob| ended.task == Task::Move && ended.error.is_some();
        let moves = |info: &SessionInfo| {
            let project = projects.iter().find(|it| it.project.name == info.session.name);
            info.session.moves_in_a_drain(&Vec::from_iter(&info.runs), moves_projects)
                && info.home().is_ok()
                && !info.session.ended.last().is_some_and(has_failed)
                && could_leave(info, project.map(|it| &*it.project))
        };
        let all = self.sessions_at(partition, None).await?;
        Ok(all.into_iter().filter(moves).map(|info| info.session.name).collect())
    }

    /// All sessions, or those that concern a node. Each group answers linearizably.
    ///
    /// # Errors
    /// If a group does not answer.
    pub(crate) async fn all_sessions(
        &self,
        concerning: Option<NodeId>,
    ) -> Result<SessionAnswer, PartitionRouterError> {
        let groups = stream::iter(first_of_each(self.groups()?));
        groups
            .map(|partition| self.sessions_at(partition, concerning))
            .buffered(GROUPS_LISTED_AT_ONCE)
            .try_concat()
            .await
    }
}

//! Commands and reads of projects, sent to their groups. Since release 0.14.0.

use std::collections::BTreeSet;

use futures_util::{StreamExt, TryStreamExt, stream};
use longshore_core::GroupId;
use longshore_core::{FormatLevel, Runtime};
use longshore_model::operations::{Kept, Requester, SessionId};
use longshore_model::partition::{Answer, PartitionCommand, PartitionId, Read, Reply};
use longshore_model::projects::Release;
use longshore_model::projects::*;

use super::partition_router::first_of_each;
use super::{PartitionRouter, PartitionRouterError};

/// Each deploy waits for an answer from all groups.
const GROUPS_AT_ONCE: usize = 32;

impl PartitionRouter {
    pub(crate) async fn change_project(
        &self,
        project: &SessionId,
        change: ProjectChange,
        by: Requester,
    ) -> Result<ProjectReply, PartitionRouterError> {
        let command =
            ProjectCommand { project: project.clone(), change, by, unix_ms: Runtime::unix_time_ms() };
        match self.request(project.partition(), PartitionCommand::Project(Box::new(command))).await? {
            (_, Reply::Project(replied)) => Ok(replied),
            (group, _) => Err(PartitionRouterError::Nonsense { group }),
        }
    }

    async fn read_project(
        &self,
        partition: PartitionId,
        read: ProjectRead,
    ) -> Result<Option<ProjectInfo>, PartitionRouterError> {
        if !self.knows(FormatLevel::V0_14) {
            return Ok(None);
        }
        match self.read(partition, Read::Project(read)).await? {
            (_, Answer::Project(found)) => Ok(found.map(|info| *info)),
            (group, _) => Err(PartitionRouterError::Nonsense { group }),
        }
    }

    pub(crate) async fn project(
        &self,
        name: &SessionId,
    ) -> Result<Option<ProjectInfo>, PartitionRouterError> {
        self.read_project(name.partition(), ProjectRead::One(name.clone())).await
    }

    /// The project as this switch has replaced it, if that is kept.
    pub(crate) async fn replaced_project(
        &self,
        name: &SessionId,
        switch: u32,
    ) -> Result<Option<ProjectInfo>, PartitionRouterError> {
        if !self.knows(FormatLevel::V0_26) {
            return Ok(None);
        }
        self.read_project(name.partition(), ProjectRead::Replaced { name: name.clone(), switch }).await
    }

    /// What a deploy has run, if that is kept.
    pub(crate) async fn release(
        &self,
        name: &SessionId,
        revision: u64,
    ) -> Result<Option<Box<Release>>, PartitionRouterError> {
        match self.read(name.partition(), Read::Release { project: name.clone(), revision }).await? {
            (_, Answer::Release(found)) => Ok(found),
            (group, _) => Err(PartitionRouterError::Nonsense { group }),
        }
    }

    /// The projects of the partition's group.
    pub(super) async fn projects_at(
        &self,
        partition: PartitionId,
    ) -> Result<Vec<ProjectInfo>, PartitionRouterError> {
        let mut all: Vec<ProjectInfo> = Vec::new();
        while self.knows(FormatLevel::V0_24) {
            let after = all.last().map(|it| it.project.name.clone());
            let (group, answer) = self.read(partition, Read::Projects { after }).await?;
            let Answer::Projects { page, is_last } = answer else {
                return Err(PartitionRouterError::Nonsense { group });
            };
            all.extend(page);
            if is_last {
                return Ok(all);
            }
        }
        while let Some(next) = self
            .read_project(partition, ProjectRead::After(all.last().map(|it| it.project.name.clone())))
            .await?
        {
            all.push(next);
        }
        Ok(all)
    }

    /// The names of the projects that have one of these marks. Needs release 0.31.0 on all nodes.
    pub(crate) async fn projects_with(
        &self,
        marks: &BTreeSet<Mark>,
    ) -> Result<Vec<SessionId>, PartitionRouterError> {
        let ask = |partition| async move {
            match self.read(partition, Read::ProjectsWith(marks.clone())).await? {
                (_, Answer::ProjectNames(names)) => Ok(names),
                (group, _) => Err(PartitionRouterError::Nonsense { group }),
            }
        };
        stream::iter(first_of_each(self.groups()?)).map(ask).buffered(GROUPS_AT_ONCE).try_concat().await
    }

    /// The runs of a session that no project has started. Needs release 0.31.0 on all nodes.
    pub(crate) async fn plain_runs(&self, session: &SessionId) -> Result<Vec<Kept>, PartitionRouterError> {
        self.all_runs(session.partition(), |after| Read::PlainRuns { session: session.clone(), after }).await
    }

    /// All projects, by name.
    pub(crate) async fn projects(&self) -> Result<Vec<ProjectInfo>, PartitionRouterError> {
        self.projects_of(&Vec::from_iter(self.groups()?.groups())).await
    }

    /// Those of some groups, without the copies that tests of recovery points run.
    pub(crate) async fn projects_of(
        &self,
        groups: &[GroupId],
    ) -> Result<Vec<ProjectInfo>, PartitionRouterError> {
        let count = self.groups()?;
        let mut partitions = first_of_each(count);
        partitions.retain(|partition| groups.contains(&count.group_of(*partition)));
        let groups = stream::iter(partitions).map(|partition| self.projects_at(partition));
        let mut all: Vec<ProjectInfo> = groups.buffered(GROUPS_AT_ONCE).try_concat().await?;
        all.retain(|info| !info.project.is_test());
        all.sort_by(|a, b| a.project.name.cmp(&b.project.name));
        Ok(all)
    }
}

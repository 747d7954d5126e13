//! Asks the groups which images they need. Since release 0.20.0.

use std::time::Duration;

use futures_util::{StreamExt, TryStreamExt, stream};
use longshore_core::Runtime;
use longshore_model::layers::{ImageNeed, NEEDS_PAGE};
use longshore_model::operations::OperationId;
use longshore_model::partition::{Answer, PartitionId, Read};

use super::partition_router::{GROUPS_LISTED_AT_ONCE, first_of_each};
use super::{PartitionRouter, PartitionRouterError};

impl PartitionRouter {
    /// Each group answers linearizably.
    pub(crate) async fn image_needs(&self) -> Result<Vec<ImageNeed>, PartitionRouterError> {
        let groups = stream::iter(first_of_each(self.groups()?)).map(|it| self.image_needs_at(it, false));
        groups.buffered(GROUPS_LISTED_AT_ONCE).try_concat().await
    }

    /// From this node's replicas, which may lag. With `asks_others`, also from the other groups
    /// that answer within `patience`.
    pub(crate) async fn recent_image_needs(
        &self,
        asks_others: bool,
        patience: Duration,
    ) -> Vec<(PartitionId, Vec<ImageNeed>)> {
        let mut groups = self.groups().map(first_of_each).unwrap_or_default();
        groups.retain(|partition| asks_others || self.local_replica(*partition).is_some());
        let answers = stream::iter(groups).map(|partition| async move {
            Some((
                partition,
                Runtime::timeout(patience, self.image_needs_at(partition, true)).await.ok()?.ok()?,
            ))
        });
        answers.buffered(GROUPS_LISTED_AT_ONCE).collect::<Vec<_>>().await.into_iter().flatten().collect()
    }

    async fn image_needs_at(
        &self,
        partition: PartitionId,
        may_lag: bool,
    ) -> Result<Vec<ImageNeed>, PartitionRouterError> {
        let mut all: Vec<ImageNeed> = Vec::new();
        loop {
            let after = all.last().map(|need| need.session.clone());
            let page = match self.local_replica(partition).filter(|_| may_lag) {
                Some(replica) => replica.with_state(|state| state.image_needs(after.as_ref())),
                None => match self.read(partition, Read::ImageNeeds { after }).await? {
                    (_, Answer::ImageNeeds(page)) => page,
                    (group, _) => return Err(PartitionRouterError::Nonsense { group }),
                },
            };
            let is_last = page.len() < NEEDS_PAGE;
            all.extend(page);
            if is_last {
                return Ok(all);
            }
        }
    }

    /// On how many nodes an operation has parts.
    pub(crate) async fn spread(&self, id: OperationId) -> Result<u32, PartitionRouterError> {
        match self.read(id.partition, Read::Spread(id)).await? {
            (_, Answer::Spread(nodes)) => Ok(nodes),
            (group, _) => Err(PartitionRouterError::Nonsense { group }),
        }
    }
}

//! The calls that a validation makes.

use std::time::Duration;

use async_trait::async_trait;
use longshore_core::{Instant, Runtime};

use crate::client::{Client, ClientError};
use crate::types::*;

/// How long errors that may pass are tried again, and how long a reply without a load may take.
pub(super) const PATIENCE: Duration = Duration::from_secs(10);
pub(super) const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// A fleet, as a validation sees it. The methods are those of [`Client`].
#[async_trait]
pub trait Fleet: Sync {
    async fn checkup(&self) -> Result<Checkup, ClientError>;
    async fn vitals(&self, nodes: &[String]) -> Result<Vitals, ClientError>;
    async fn load(&self, request: &LoadRequest) -> Result<LoadResult, ClientError>;
    async fn nodes(&self) -> Result<Vec<NodeView>, ClientError>;
    async fn groups(&self) -> Result<Vec<PlacementView>, ClientError>;
    async fn transfer(&self, group: &str, to: &str) -> Result<(), ClientError>;
    async fn kill(&self, node: &str) -> Result<(), ClientError>;
    async fn get(&self, namespace: &str, key: &str) -> Result<Option<KeyValue>, ClientError>;
    async fn set(
        &self,
        namespace: &str,
        key: &str,
        value: String,
        lifetime: KeyLifetime,
        condition: KeyCondition,
    ) -> Result<KeySetView, ClientError>;
    async fn delete(&self, namespace: &str, key: &str, condition: KeyCondition) -> Result<(), ClientError>;
}

fn brief(client: &Client) -> Client {
    client.clone().with_reply_timeout(PATIENCE)
}

#[async_trait]
impl Fleet for Client {
    async fn checkup(&self) -> Result<Checkup, ClientError> {
        brief(self).checkup().await
    }

    async fn vitals(&self, nodes: &[String]) -> Result<Vitals, ClientError> {
        brief(self).vitals(nodes).await
    }

    async fn load(&self, request: &LoadRequest) -> Result<LoadResult, ClientError> {
        self.apply_load(request).await
    }

    async fn nodes(&self) -> Result<Vec<NodeView>, ClientError> {
        Ok(brief(self).list_nodes().await?.nodes)
    }

    async fn groups(&self) -> Result<Vec<PlacementView>, ClientError> {
        let list = brief(self).list_groups(GroupQuery::default()).await?;
        Ok(list.groups.into_iter().map(|group| group.placement).collect())
    }

    async fn transfer(&self, group: &str, to: &str) -> Result<(), ClientError> {
        brief(self).transfer_group(group, &TransferRequest { to: to.to_owned() }).await.map(drop)
    }

    async fn kill(&self, node: &str) -> Result<(), ClientError> {
        brief(self).kill_node(node).await.map(drop)
    }

    async fn get(&self, namespace: &str, key: &str) -> Result<Option<KeyValue>, ClientError> {
        brief(self).get_key(namespace, key.as_bytes()).await
    }

    async fn set(
        &self,
        namespace: &str,
        key: &str,
        value: String,
        lifetime: KeyLifetime,
        condition: KeyCondition,
    ) -> Result<KeySetView, ClientError> {
        brief(self).set_key(namespace, key.as_bytes(), value.into(), lifetime, condition).await
    }

    async fn delete(&self, namespace: &str, key: &str, condition: KeyCondition) -> Result<(), ClientError> {
        brief(self).delete_key(namespace, key.as_bytes(), condition).await.map(drop)
    }
}

/// Repeats a call while its error may pass, or its reply is not `is_final`. After [`PATIENCE`], the
/// last result counts.
pub(super) async fn until<T, F: Future<Output = Result<T, ClientError>>>(
    is_final: impl Fn(&T) -> bool,
    call: impl Fn() -> F,
) -> Result<T, ClientError> {
    let deadline = Instant::now() + PATIENCE;
    loop {
        let result = call().await;
        let may_pass = result.as_ref().map_or_else(ClientError::is_transient, |reply| !is_final(reply));
        if !may_pass || Instant::now() >= deadline {
            return result;
        }
        Runtime::sleep(RETRY_PAUSE).await;
    }
}

/// Repeats a call while its error may pass. The error is for people.
pub(super) async fn patiently<T, F: Future<Output = Result<T, ClientError>>>(
    call: impl Fn() -> F,
) -> Result<T, String> {
    until(|_| true, call).await.map_err(|error| error.to_string())
}

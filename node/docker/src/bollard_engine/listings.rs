//! Listings of the real engine's containers.
//!
//! With the containerd image store, the engine looks up the image of each container that it lists,
//! which takes milliseconds. It filters before that. Unlike an inspection, a listing does not wait
//! for a container that is being started.

use std::collections::{BTreeMap, BTreeSet};

use bollard::query_parameters::ListContainersOptionsBuilder;

use super::super::connection::Connection;
use super::super::{Container, EngineError};
use super::{BollardEngine, convert};

/// All values of the filter `status` but `running`.
const NOT_RUNNING: [&str; 6] = ["created", "restarting", "removing", "paused", "exited", "dead"];
const ID_DIGITS: usize = 64;

/// A container must match one of the values.
struct Filter<'a> {
    name: &'static str,
    values: Vec<&'a str>,
}

fn is_id(key: &str) -> bool {
    key.len() == ID_DIGITS && key.bytes().all(|byte| byte.is_ascii_hexdigit())
}

fn sorted_by_name(containers: impl IntoIterator<Item = Container>) -> Vec<Container> {
    let mut containers = Vec::from_iter(containers);
    containers.sort_by(|a, b| a.name.cmp(&b.name));
    containers
}

impl BollardEngine {
    pub(super) async fn containers(&self) -> Result<Vec<Container>, EngineError> {
        let connection = self.connect().await?;
        Ok(sorted_by_name(self.matching_containers(&connection, None).await?))
    }

    pub(super) async fn changed_containers(
        &self,
        keys: BTreeSet<String>,
    ) -> Result<Vec<Container>, EngineError> {
        let connection = self.connect().await?;
        let mut containers = match self.filtered_containers(&connection, &keys).await {
            // Other engines than Docker may know other filters.
            Err(error @ EngineError::Refused { .. }) => {
                tracing::debug!(%error, "the engine refuses a filter; listing all containers");
                self.containers().await?
            }
            filtered => filtered?,
        };
        // The filter for names also matches parts of them.
        containers.retain(|it| it.may_have_changed(&keys));
        Ok(containers)
    }

    async fn filtered_containers(
        &self,
        connection: &Connection,
        keys: &BTreeSet<String>,
    ) -> Result<Vec<Container>, EngineError> {
        let (ids, names) = keys.iter().map(String::as_str).partition(|key| is_id(key));
        // In one request, a container would have to match all of them.
        let filters = [
            Filter { name: "status", values: NOT_RUNNING.to_vec() },
            Filter { name: "health", values: vec!["unhealthy"] },
            Filter { name: "name", values: names },
            Filter { name: "id", values: ids },
        ];

        let mut by_id = BTreeMap::new();
        for filter in filters.into_iter().filter(|filter| !filter.values.is_empty()) {
            for container in self.matching_containers(connection, Some(filter)).await? {
                by_id.insert(container.id.clone(), container);
            }
        }
        Ok(sorted_by_name(by_id.into_values()))
    }

    async fn matching_containers(
        &self,
        connection: &Connection,
        filter: Option<Filter<'_>>,
    ) -> Result<Vec<Container>, EngineError> {
        let mut options = ListContainersOptionsBuilder::new().all(true);
        if let Some(Filter { name, values }) = filter {
            options = options.filters(&[(name, values)].into_iter().collect());
        }
        let listing = connection.docker.list_containers(Some(options.build()));
        let listed = self.query(listing).await?.unwrap_or_default();

        let mut containers = Vec::with_capacity(listed.len());
        for summary in listed {
            let id = summary.id.clone().unwrap_or_default();
            match convert::listed_container(summary) {
                Some(container) => containers.push(container),
                // The container may have been removed in the meantime.
                None => containers.extend(self.find(connection, &id).await?.map(convert::container)),
            }
        }
        Ok(containers)
    }
}

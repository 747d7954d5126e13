//! Containers in a namespace of another one. Each start of that owner creates new namespaces, and
//! leaves the others behind in the old ones.

use super::Hosting;
use crate::docker::EngineError;

/// The state of the namespaces that a container has joined. The worst one counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Namespaces {
    /// Also if it has joined none.
    Current,
    /// The owner has started after it.
    Outdated,
    /// The owner does not run, so it could not start.
    Closed,
}

impl Hosting {
    /// Asks the engine only about containers of projects that have joined a namespace.
    pub(crate) async fn namespaces_of(&self, id: &str) -> Result<Namespaces, EngineError> {
        let is_alone = |it: &super::containers::Hosted| it.container.id == id && it.details.joined.is_empty();
        if self.last_hosted().iter().any(is_alone) {
            return Ok(Namespaces::Current);
        }
        let (host, mut worst) = (&self.parts.host, Namespaces::Current);
        let Some(own) = host.details(id).await? else { return Ok(worst) };
        for owner in &own.joined {
            // If the owner was removed, the plan of the project replaces this container too.
            worst = worst.max(match host.details(owner).await?.map(|owner| owner.started_unix_ms) {
                Some(None) => Namespaces::Closed,
                Some(started) if started > own.last_start_unix_ms => Namespaces::Outdated,
                _ => Namespaces::Current,
            });
        }
        Ok(worst)
    }

    /// Whether the end of an owner may have killed a container, as happens with `pid`.
    pub(crate) async fn has_lost_processes(&self, id: &str) -> Result<bool, EngineError> {
        Ok(self.namespaces_of(id).await? != Namespaces::Current)
    }
}

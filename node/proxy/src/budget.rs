//! Keeps the sockets of a proxy within its limit of open files.

use tokio_util::task::TaskTracker;
use tokio_util::task::task_tracker::TaskTrackerToken;

const CONNECTIONS_MAX: usize = 100_000;

/// Two thirds of the files are for new connections, and a sixth more for the requests of those that
/// are open. The rest is for pipes, listeners and the node's calls.
#[derive(Clone, Default)]
pub(crate) struct Budget {
    /// Each has two sockets. Closed once the process takes no new ones.
    pub(crate) connections: TaskTracker,
    /// Those of them that have only one, since their requests use `links`.
    pub(crate) web_clients: TaskTracker,
    links: TaskTracker,
    files: usize,
}

impl Budget {
    pub(crate) fn new(file_limit: u64) -> Self {
        Self { files: file_limit as usize, ..Self::default() }
    }

    fn sockets(&self) -> usize {
        (2 * self.connections.len() + self.links.len()).saturating_sub(self.web_clients.len())
    }

    pub(crate) fn is_spent(&self) -> bool {
        self.connections.len() >= CONNECTIONS_MAX || self.sockets() >= self.files / 3 * 2
    }

    /// Room for a connection that carries requests to a container or another proxy.
    pub(crate) fn link(&self) -> Option<TaskTrackerToken> {
        (self.sockets() < self.files / 6 * 5).then(|| self.links.token())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn web_clients_count_half_and_still_get_links_when_no_more_are_taken() {
        let budget = Budget::new(60);
        let client =
            || (!budget.is_spent()).then(|| [budget.connections.token(), budget.web_clients.token()]);
        let clients = Vec::from_iter(std::iter::from_fn(client));
        let links = Vec::from_iter(std::iter::from_fn(|| budget.link()));
        assert_eq!((clients.len(), links.len()), (40, 10));
    }
}

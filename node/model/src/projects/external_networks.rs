//! The external networks that a host must have, because no project creates them there.
//!
//! They are a part of a project's [`HostSurvey`], beside its absolute paths.

use std::collections::{BTreeMap, BTreeSet};

use longshore_core::NodeId;

use super::record::Project;
use super::service::{Copies, Service};
use super::survey::{HostSurvey, PathAnswers, PathContent};

/// Begins the key of a network in a survey. No absolute path begins like this.
const KEY_PREFIX: &str = "network:";

/// The network that a key of a survey stands for. `None`: it is a path.
pub fn surveyed_network(key: &str) -> Option<&str> {
    key.strip_prefix(KEY_PREFIX)
}

impl Service {
    /// The survey's keys for its external networks. A global service has none: it means each host's
    /// own networks.
    pub(super) fn network_keys(&self) -> BTreeSet<String> {
        let may_run = self.needs_image();
        if self.copies == Copies::Global || !may_run {
            return BTreeSet::new();
        }
        let networks = self.setup().networks.iter().map(|attachment| &attachment.network);
        let external = networks.filter(|network| network.is_external);
        external.map(|network| format!("{KEY_PREFIX}{}", network.name)).collect()
    }
}

impl Project {
    /// The external networks that somebody has created by hand on the project's host. If the
    /// project has no host yet, any host that has answered counts. The keys are `network:NAME`, as
    /// in the *survey*, which asks the hosts which paths and networks they have.
    pub(super) fn needed_networks(&self, answers: &PathAnswers) -> BTreeMap<String, PathContent> {
        let hosts = match self.intended_home() {
            Some(home) => vec![home],
            None => Vec::from_iter(answers.keys().copied()),
        };

        // Hosts report such a network as a `File`.
        let keys = self.services.iter().flat_map(Service::network_keys);
        let needed = keys.filter(|key| self.content_on(&hosts, key, answers) == PathContent::File);
        needed.map(|key| (key, PathContent::File)).collect()
    }
}

impl HostSurvey {
    /// The external networks that a service needs, and that a host is not known to have.
    pub fn missing_networks(&self, service: &Service, node: NodeId) -> Vec<String> {
        let is_missing =
            |key: &&String| self.paths.get(*key).is_some_and(|needed| !needed.hosts.contains(&node));
        let keys = service.network_keys();
        keys.iter().filter(is_missing).filter_map(|key| surveyed_network(key)).map(str::to_owned).collect()
    }
}

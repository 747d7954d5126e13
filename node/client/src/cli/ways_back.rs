//! The commands of `status` for projects that wait for a host, for other commands that meet them.

use std::collections::BTreeSet;
use std::time::Duration;

use longshore_api::client::Client;
use longshore_api::types::IncidentProject;
use longshore_api::what_if::words::listed;

use super::output::one_line;

const TIMEOUT: Duration = Duration::from_secs(3);

/// A sentence for each such project. Empty if the node does not tell them in time.
pub(super) async fn ways_back(client: &Client) -> BTreeSet<String> {
    let report = client.clone().with_reply_timeout(TIMEOUT).incident().await.unwrap_or_default();
    let incident = report.incident.unwrap_or_default();
    let hosts = listed(&incident.hosts);
    let sentence = |IncidentProject { name, command, .. }: &IncidentProject| {
        one_line(&format!("{name}: to go on without {hosts}, which must be off, run `{command}`"))
    };
    incident.projects.iter().map(sentence).collect()
}

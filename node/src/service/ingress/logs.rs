//! Gathers the access logs of all hosts.

use longshore_api::types::*;
use longshore_core::{FormatLevel, NodeId};

use super::invalid;
use crate::containers::projects::{LoggedRequest, RequestFilter};
use crate::service::NodeApi;

const TAIL_USUAL: u16 = 100;
const TAIL_MAX: u16 = 1_000;

impl NodeApi {
    fn request_details(&self, through: NodeId, line: LoggedRequest) -> LoggedRequestDetails {
        let LoggedRequest { at_ms, status, latency_us, client, method, host, path, service, .. } = line;
        let node = self.node_name(through);
        let has_a_place = line.node.is_some() || !line.container.is_empty();
        let view = LoggedRequestView { at_ms, node, client, method, host, path, service, status, latency_us };

        let mut details = LoggedRequestDetails::new(view);
        details.reason = Some(line.reason).filter(|text| !text.is_empty());
        details.container = Some(line.container).filter(|id| !id.is_empty());
        details.container_node = has_a_place.then(|| self.node_name(line.node.unwrap_or(through)));
        details
    }

    /// `project` is empty for the requests without a known name.
    pub(super) async fn gather_requests(
        &self,
        project: String,
        owner: String,
        query: AccessLogQuery,
    ) -> Result<AccessLogDetails, ApiError> {
        let count = query.tail.unwrap_or(TAIL_USUAL);
        if count > TAIL_MAX {
            return Err(invalid(
                "--tail takes 1,000 at most; each host has more in proxy/access.log of its state directory",
            ));
        }
        self.require_format(FormatLevel::V0_19).await?;

        let filter = RequestFilter { project, owner, count };
        let mut requests = Vec::new();
        let take = |node, lines: Vec<LoggedRequest>| {
            requests.extend(lines.into_iter().map(|line| self.request_details(node, line)));
            requests.sort_by_key(|details| details.request.at_ms);
            requests.drain(..requests.len().saturating_sub(count.into()));
        };
        let silent = self.ask_members(|node| self.work.projects.requests(node, filter.clone()), take).await;
        Ok(AccessLogDetails::new(requests, silent))
    }
}

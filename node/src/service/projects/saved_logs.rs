//! Gathers the output of a project's containers from all hosts, also of those that are gone.

use std::time::{Duration, UNIX_EPOCH};

use data_encoding::BASE64;
use futures_util::{StreamExt, stream};
use longshore_api::service::ApiStream;
use longshore_api::types::*;
use longshore_core::detector::PeerState;
use longshore_core::{FormatLevel, NodeId, Runtime};
use longshore_model::access::Permission;

use super::{chosen, no_project};
use crate::containers::projects::{ContainerLog, LogFilter, newest_within};
use crate::service::NodeApi;
use crate::service::access::request_rights::Existing;

const HOSTS_AT_ONCE: usize = 8;
/// Of all logs in one reply together. The newest lines stay.
const BYTES_MAX: usize = 8 << 20;
/// The lines in one item of the reply's stream, at most.
const PIECE_LINES: usize = 64;

/// What the hosts have of a project's output.
struct GatheredLogs {
    /// One log for each container.
    logs: Vec<ContainerLog>,
    /// The hosts that did not answer.
    silent: Vec<NodeId>,
}

/// A line's time as `docker logs --timestamps` writes it, with the space after it.
fn timestamp(unix_ns: u64) -> String {
    format!("{} ", humantime::format_rfc3339_nanos(UNIX_EPOCH + Duration::from_nanos(unix_ns)))
}

impl NodeApi {
    /// The output of a project's containers in the order of time, and then what is missing from it.
    pub(super) async fn gather_logs(
        &self,
        project: String,
        query: SavedLogsQuery,
    ) -> Result<ApiStream<OutputView>, ApiError> {
        self.permit_in(Permission::Logs, &project.parse().map_err(|_| no_project(&project))?).await?;
        self.require_format(FormatLevel::V0_18).await?;

        let on = query.on.as_deref().map(|node| self.resolve(node)).transpose()?;
        let after_ms = match query.last_s {
            Some(seconds) => Runtime::unix_time_ms().saturating_sub(u64::from(seconds) * 1_000),
            None => 0,
        };
        let filter = LogFilter {
            project,
            service: query.service,
            tail: query.tail,
            after_unix_ns: after_ms.saturating_mul(1_000_000),
        };

        let GatheredLogs { mut logs, silent } = self.ask_for_logs(&filter).await;
        // Logs outlive their project. So only an empty answer is a reason to check the names.
        if logs.is_empty() && silent.is_empty() {
            let info = self.project_named(&filter.project).await?;
            // This only refuses an unknown service.
            chosen(&info.project, filter.service.as_slice())?;
        }

        logs.retain(|log| on.is_none_or(|node| node == log.node));
        for log in &mut logs {
            log.narrow(&filter);
            // The client's role may hold only for some nodes, or for its own containers.
            let container = self.core.group.with_state(|state| Existing::logged(log, state));
            self.permit_existing(Permission::Logs, &container).await?;
        }

        let mut output = self.output_by_time(&logs, query.timestamps);
        output.extend(self.gaps_in_logs(&logs, &silent, &filter.project));
        Ok(Box::pin(stream::iter(output.into_iter().map(Ok))))
    }

    /// Asks all members, since a host may also keep the lines of another host's containers.
    async fn ask_for_logs(&self, filter: &LogFilter) -> GatheredLogs {
        let members = self
            .core
            .group
            .with_state(|state| Vec::from_iter(state.membership.members().map(|member| member.id)));
        let (alive, mut silent): (Vec<_>, Vec<_>) =
            members.into_iter().partition(|node| self.core.peer_state(*node) == PeerState::Alive);

        let ask = |node| async move { (node, self.work.projects.logs(node, filter.clone()).await) };
        let mut answers = stream::iter(alive).map(ask).buffer_unordered(HOSTS_AT_ONCE);
        let mut logs: Vec<ContainerLog> = Vec::new();
        while let Some((node, answer)) = answers.next().await {
            let Some(of_host) = answer else {
                silent.push(node);
                continue;
            };
            if of_host.is_empty() {
                continue;
            }
            for log in of_host {
                match logs.iter_mut().find(|known| known.node == log.node && known.id == log.id) {
                    Some(known) => known.merge(log.lines),
                    None => logs.push(log),
                }
            }
            // Trimming after each answer bounds the memory, however many hosts there are.
            newest_within(&mut logs, BYTES_MAX);
        }
        GatheredLogs { logs, silent }
    }

    /// Merges the lines of all logs by their times. Successive lines of one container and stream
    /// share a piece.
    fn output_by_time(&self, logs: &[ContainerLog], with_timestamps: bool) -> Vec<OutputView> {
        let mut lines =
            Vec::from_iter(logs.iter().flat_map(|log| log.lines.iter().map(move |line| (log, line))));
        lines.sort_by_key(|(_, line)| line.unix_ns);
        let successive = lines.chunk_by(|(log, line), (next_log, next_line)| {
            log.id == next_log.id && line.is_stderr == next_line.is_stderr
        });

        let mut output = Vec::new();
        for piece in successive.flat_map(|lines| lines.chunks(PIECE_LINES)) {
            let mut bytes: Vec<u8> = Vec::new();
            for (_, line) in piece {
                if with_timestamps {
                    bytes.extend(timestamp(line.unix_ns).bytes());
                }
                bytes.extend(line.text.iter().chain(b"\n"));
            }
            let (log, first) = piece[0];
            output.push(OutputView::Piece {
                node: self.node_name(log.node),
                container: log.name.clone(),
                stream: if first.is_stderr { OutputStream::Stderr } else { OutputStream::Stdout },
                data: BASE64.encode(&bytes),
            });
        }
        output
    }

    /// Tells the user of containers whose output is incomplete, and of hosts that did not answer.
    fn gaps_in_logs(&self, logs: &[ContainerLog], silent: &[NodeId], project: &str) -> Vec<OutputView> {
        let mut gaps = Vec::new();
        for log in logs.iter().filter(|log| log.has_gap()) {
            gaps.push(OutputView::Lost {
                node: self.node_name(log.node),
                container: log.name.clone(),
                why: "the Docker engine did not deliver its output in time".to_owned(),
            });
        }
        if !silent.is_empty() {
            gaps.push(OutputView::Lost {
                node: Vec::from_iter(silent.iter().map(|node| self.node_name(*node))).join(", "),
                container: project.to_owned(),
                why: "no answer, so only the lines that other hosts have are shown".to_owned(),
            });
        }
        gaps
    }
}

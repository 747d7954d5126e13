//! Gathers the output of a project's containers from all hosts, also of those that are gone.

use std::time::{Duration, UNIX_EPOCH};

use data_encoding::BASE64;
use futures_util::{StreamExt, stream};
use longshore_api::service::ApiStream;
use longshore_api::types::*;
use longshore_core::detector::PeerState;
use longshore_core::{NodeId, Runtime};
use longshore_model::access::Permission;

use super::{chosen, no_project};
use crate::containers::projects::{ContainerLog, LogFilter, newest_within};
use crate::service::NodeApi;
use crate::service::access::request_rights::Existing;

const HOSTS_AT_ONCE: usize = 8;
const BYTES_MAX: usize = 8 << 20;
const PIECE_LINES: usize = 64;

impl NodeApi {
    pub(super) async fn gather_logs(
        &self,
        project: String,
        query: SavedLogsQuery,
    ) -> Result<ApiStream<OutputView>, ApiError> {
        self.permit_in(Permission::Logs, &project.parse().map_err(|_| no_project(&project))?).await?;
        self.until_daily_is_known().await?;
        let on = query.on.as_deref().map(|node| self.resolve(node)).transpose()?;
        let after_ms =
            query.last_s.map_or(0, |s| Runtime::unix_time_ms().saturating_sub(u64::from(s) * 1_000));
        let filter = LogFilter {
            project,
            service: query.service,
            tail: query.tail,
            after_unix_ns: after_ms.saturating_mul(1_000_000),
        };
        let (mut logs, silent) = self.ask_for_logs(&filter).await;
        if logs.is_empty() && silent.is_empty() {
            chosen(&self.project_named(&filter.project).await?.project, filter.service.as_slice())?;
        }
        logs.retain(|log| on.is_none_or(|node| node == log.node));
        for log in &mut logs {
            log.narrow(&filter);
            self.permit_existing(
                Permission::Logs,
                &self.core.group.with_state(|state| Existing::logged(log, state)),
            )
            .await?;
        }
        let silent = Vec::from_iter(silent.into_iter().map(|node| self.node_name(node))).join(", ");
        let why = "no answer, so only the lines that other hosts have are shown".to_owned();
        let lost =
            (!silent.is_empty()).then_some(OutputView::Lost { node: silent, container: filter.project, why });
        let unread = logs.iter().filter(|log| log.has_gap()).map(|log| OutputView::Lost {
            node: self.node_name(log.node),
            container: log.name.clone(),
            why: "the Docker engine did not deliver its output in time".to_owned(),
        });
        let mut output = self.by_time(&logs, query.timestamps);
        output.extend(unread.chain(lost));
        Ok(Box::pin(stream::iter(output.into_iter().map(Ok))))
    }

    /// One log for each container, and the hosts that do not answer.
    async fn ask_for_logs(&self, filter: &LogFilter) -> (Vec<ContainerLog>, Vec<NodeId>) {
        let members =
            self.core.group.with_state(|state| Vec::from_iter(state.membership.members().map(|it| it.id)));
        let (alive, mut silent): (Vec<_>, Vec<_>) =
            members.into_iter().partition(|it| self.core.peer_state(*it) == PeerState::Alive);
        let ask = |node| async move { (node, self.work.projects.logs(node, filter.clone()).await) };
        let (mut answers, mut all) =
            (stream::iter(alive).map(ask).buffer_unordered(HOSTS_AT_ONCE), Vec::<ContainerLog>::new());
        while let Some((node, logs)) = answers.next().await {
            silent.extend(logs.is_none().then_some(node));
            let Some(logs) = logs.filter(|logs| !logs.is_empty()) else { continue };
            for log in logs {
                match all.iter_mut().find(|known| (known.node, &known.id) == (log.node, &log.id)) {
                    Some(known) => known.merge(log.lines),
                    None => all.push(log),
                }
            }
            newest_within(&mut all, BYTES_MAX);
        }
        (all, silent)
    }

    fn by_time(&self, logs: &[ContainerLog], has_times: bool) -> Vec<OutputView> {
        let mut lines =
            Vec::from_iter(logs.iter().flat_map(|log| log.lines.iter().map(move |line| (log, line))));
        lines.sort_by_key(|(_, line)| line.unix_ns);
        let alike =
            lines.chunk_by(|(a, first), (b, second)| a.id == b.id && first.is_stderr == second.is_stderr);
        let pieces = alike.flat_map(|lines| lines.chunks(PIECE_LINES)).map(|lines| {
            let ((log, first), mut bytes) = (lines[0], Vec::new());
            for (_, line) in lines {
                if has_times {
                    bytes.extend(
                        format!(
                            "{} ",
                            humantime::format_rfc3339_nanos(UNIX_EPOCH + Duration::from_nanos(line.unix_ns))
                        )
                        .bytes(),
                    );
                }
                bytes.extend(line.text.iter().chain(b"\n"));
            }
            let stream = if first.is_stderr { OutputStream::Stderr } else { OutputStream::Stdout };
            OutputView::Piece {
                node: self.node_name(log.node),
                container: log.name.clone(),
                stream,
                data: BASE64.encode(&bytes),
            }
        });
        pieces.collect()
    }
}

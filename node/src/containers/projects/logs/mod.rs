//! Keeps the last output of a project's containers after they are gone, or their host is.
//!
//! Must never: keep a container from being removed, or fill a disk.

mod lines;
mod store;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use longshore_core::Runtime;
use longshore_model::container::{ACTOR_LABEL, ContainerSpec};
use longshore_model::operations::NEXT_SUFFIX;
use longshore_storage::Disk;
use parking_lot::Mutex;
use tokio::sync::mpsc;

use self::lines::Tail;
pub(crate) use self::lines::{ContainerLog, LogFilter, newest_within};
use self::store::LogStore;
use super::options::add;
use super::{Hosting, PROJECT_LABEL, SERVICE_LABEL};
use crate::docker::{Container, EngineError, LogQuery};
use crate::ports::LogStamp;

/// Of each container: what its own host saves, and what another one keeps.
const SAVED_BYTES: usize = 1 << 20;
const COPY_BYTES: usize = 64 << 10;
/// An answer must fit a message.
const ANSWER_BYTES: usize = 3 << 20;
/// Engines count lines. Hardly any log has shorter ones on average.
const SHORT_LINE_BYTES: usize = 40;
/// A stop-first update is down meanwhile.
const READ_TIMEOUT: Duration = Duration::from_secs(3);
/// With less free space, logs are not kept.
const FREE_BYTES_MIN: u64 = 128 << 20;
const UNSENT_MAX: usize = 128;

#[derive(Default)]
pub(super) struct Logs {
    store: Arc<Mutex<Option<LogStore>>>,
    /// The ends of removed containers, which no other host has yet.
    unsent: Mutex<Vec<ContainerLog>>,
    /// Whether the engine's default log has no limit, once a container has shown it.
    is_endless: Mutex<Option<bool>>,
    /// The containers whose last read has found no new line. The same read need not be repeated.
    quiet: Mutex<BTreeMap<String, LogPosition>>,
}

/// All that a read of a container's new lines depends on.
#[derive(PartialEq)]
struct LogPosition {
    after_unix_ns: u64,
    stamp: LogStamp,
}

impl Logs {
    /// It may have restarted with other settings.
    pub(super) fn forget_engine(&self) {
        *self.is_endless.lock() = None;
    }
}

fn has_default_log(spec: &ContainerSpec) -> bool {
    spec.more.option("log-driver").or(spec.more.option("log-opt")).is_none()
}

/// How the engine has ended a read of a log.
#[derive(Debug, Clone, Copy, PartialEq)]
enum ReadEnd {
    Complete,
    /// Some log drivers cannot be read at all, which is the user's choice.
    Refused,
    /// The engine has more than it has delivered.
    BrokenOff,
}

async fn end_of(read: impl Future<Output = Result<(), EngineError>>) -> ReadEnd {
    match Runtime::timeout(READ_TIMEOUT, read).await {
        Ok(Ok(())) => ReadEnd::Complete,
        Ok(Err(error)) if !error.is_transient() => ReadEnd::Refused,
        Ok(Err(_)) | Err(_) => ReadEnd::BrokenOff,
    }
}

/// What the engine has delivered of a container's output.
struct ReadLog {
    log: ContainerLog,
    end: ReadEnd,
}

impl ReadLog {
    fn with_gap_marked(mut self) -> ContainerLog {
        if self.end == ReadEnd::BrokenOff {
            self.log.mark_gap(Runtime::unix_time_ms());
        }
        self.log
    }

    /// Whether there is certainly nothing to read.
    fn is_quiet(&self) -> bool {
        self.end == ReadEnd::Complete && self.log.lines.is_empty()
    }
}

impl Hosting {
    /// Gives a new container a limit for its log, if it is known to need one. Returns whether it has.
    pub(crate) fn limit_log(&self, spec: &mut ContainerSpec) -> bool {
        let is_needed = has_default_log(spec) && *self.logs.is_endless.lock() == Some(true);
        if is_needed {
            add(spec, "log-driver", "json-file");
            ["max-size=10m", "max-file=3"].into_iter().for_each(|option| add(spec, "log-opt", option));
        }
        is_needed
    }

    /// Returns whether the container that was just created from `spec` must be created again.
    pub(crate) async fn learn_log_limit(
        &self,
        id: &str,
        spec: &mut ContainerSpec,
    ) -> Result<bool, EngineError> {
        if has_default_log(spec) && self.logs.is_endless.lock().is_none() {
            let is_endless = self.parts.host.has_endless_log(id).await?;
            *self.logs.is_endless.lock() = Some(is_endless);
        }
        Ok(self.limit_log(spec))
    }

    /// As far as the engine tells in time.
    async fn read_log(&self, container: &Container, filter: &LogFilter, bytes_max: usize) -> ReadLog {
        let query = LogQuery {
            tail: Some(filter.tail.unwrap_or(u32::MAX).min((bytes_max / SHORT_LINE_BYTES) as u32)),
            since_unix_s: (filter.after_unix_ns / 1_000_000_000) as i64,
            timestamps: true,
            follow: false,
        };
        let (mut tail, (sink, mut chunks)) = (Tail::new(bytes_max), mpsc::channel(16));
        let collect = async {
            while let Some(chunk) = chunks.recv().await {
                tail.take(chunk);
            }
        };
        let read = async { self.engine()?.logs(&container.id, &query, sink).await };
        let end = end_of(futures_util::future::join(read, collect).map(|(read, ())| read)).await;
        let mut log = ContainerLog { lines: tail.finish(), ..self.empty_log(container) };
        log.narrow(filter);
        ReadLog { log, end }
    }

    fn empty_log(&self, container: &Container) -> ContainerLog {
        let label = |name| container.labels.get(name).cloned().unwrap_or_default();
        ContainerLog {
            project: label(PROJECT_LABEL),
            service: label(SERVICE_LABEL),
            id: container.id.clone(),
            name: container.name.trim_end_matches(NEXT_SUFFIX).to_owned(),
            node: self.parts.core.me,
            owner: label(ACTOR_LABEL),
            lines: Vec::new(),
        }
    }

    async fn with_store<T: Default + Send + 'static>(
        &self,
        work: impl FnOnce(&mut LogStore, &dyn Disk) -> T + Send + 'static,
    ) -> T {
        let (store, disk) = (Arc::clone(&self.logs.store), Arc::clone(&self.parts.disk));
        let work = move || work(store.lock().get_or_insert_with(|| LogStore::open(&*disk)), &*disk);
        Runtime::blocking(work).await.unwrap_or_default()
    }

    async fn store_logs(&self, logs: Vec<ContainerLog>, bytes_max: usize) -> bool {
        let unix_s = Runtime::unix_time_ms() / 1_000;
        self.with_store(move |store, disk| {
            let has_room = disk.space().is_ok_and(|space| space.free_bytes >= FREE_BYTES_MIN);
            let added = logs
                .into_iter()
                .filter(|_| has_room)
                .try_for_each(|log| store.add(disk, log, bytes_max, unix_s));
            store.expire(disk, unix_s);
            added.inspect_err(|error| tracing::debug!(%error, "cannot save the log of a container")).is_ok()
                && has_room
        })
        .await
    }

    /// Call it before the container is removed.
    pub(super) async fn save_log(&self, container: &Container) {
        let mut logs =
            vec![self.read_log(container, &LogFilter::default(), SAVED_BYTES).await.with_gap_marked()];
        if !logs[0].lines.is_empty() {
            self.store_logs(logs.clone(), SAVED_BYTES).await;
            newest_within(&mut logs, COPY_BYTES);
            let mut unsent = self.logs.unsent.lock();
            unsent.truncate(UNSENT_MAX);
            unsent.splice(..0, logs);
        }
    }

    /// Returns whether they are stored. Old logs expire also without any.
    pub(crate) async fn take_log_copies(&self, logs: Vec<ContainerLog>) -> bool {
        self.store_logs(logs, COPY_BYTES).await
    }

    /// For each container here, and each that was removed since the last call: its lines after the
    /// time that `sent` has for its id.
    pub(crate) async fn unsent_logs(&self, sent: &BTreeMap<String, u64>) -> Vec<ContainerLog> {
        let mut all = std::mem::take(&mut *self.logs.unsent.lock());
        let was_quiet = std::mem::take(&mut *self.logs.quiet.lock());
        for hosted in self.last_hosted().iter() {
            let id = &hosted.container.id;
            let after_unix_ns = sent.get(id).copied().unwrap_or(0);
            // Before the read, so that a line which is printed meanwhile changes it.
            let stamp = self.parts.host.log_stamp(&hosted.details).await;
            let position = stamp.map(|stamp| LogPosition { after_unix_ns, stamp });

            let read = if position.is_some() && position.as_ref() == was_quiet.get(id) {
                ReadLog { log: self.empty_log(&hosted.container), end: ReadEnd::Complete }
            } else {
                let filter = LogFilter { after_unix_ns, ..LogFilter::default() };
                self.read_log(&hosted.container, &filter, COPY_BYTES).await
            };
            if let Some(position) = position
                && read.is_quiet()
            {
                self.logs.quiet.lock().insert(id.clone(), position);
            }
            // The next call reads what this one has missed.
            all.push(read.log);
        }
        all
    }

    /// All that this host has: saved, copied, and in its engine.
    pub(crate) async fn logs_of(&self, filter: LogFilter) -> Vec<ContainerLog> {
        let (hosted, mut all) = (self.last_hosted(), Vec::new());
        let own = hosted.iter().filter(|it| it.label(PROJECT_LABEL) == filter.project);
        for it in Vec::from_iter(
            own.filter(|it| filter.service.as_ref().is_none_or(|name| name == it.label(SERVICE_LABEL))),
        ) {
            all.push(self.read_log(&it.container, &filter, SAVED_BYTES).await.with_gap_marked());
            newest_within(&mut all, ANSWER_BYTES);
        }
        // Second, since a container may have been saved and removed meanwhile.
        all.extend(self.with_store(move |store, disk| store.read(disk, &filter, ANSWER_BYTES)).await);
        newest_within(&mut all, ANSWER_BYTES);
        all
    }
}

//! Answers reads of a group's sessions.

use std::collections::BTreeSet;
use std::ops::Bound;

use longshore_core::NodeId;
use longshore_core::machine::LogTime;

use super::command::{SessionAnswer, SessionInfo, SessionRead};
use super::record::{Session, Values};
use super::table::Sessions;
use crate::codec;
use crate::operations::{Kept, Operations, SessionId};

/// Most bytes of an answer with several sessions.
const PAGE_BYTES: usize = 1 << 20;

impl Sessions {
    /// Answers a read. A session that has stateful runs is found even if it has no record.
    pub fn answer(&self, now: LogTime, operations: &Operations, read: SessionRead) -> SessionAnswer {
        let found = match read {
            SessionRead::One { name, with_values } => {
                let mut found = self.info(&name, operations, now);
                if with_values && let (Some(info), Some(stored)) = (&mut found, self.by_name.get(&name)) {
                    info.values = stored.values.clone();
                }
                found
            }
            SessionRead::OfPoint(id) => {
                let owner = self.all().find(|session| session.point(id).is_some());
                owner.and_then(|session| self.info(&session.name, operations, now))
            }
            SessionRead::OfRun(id) => {
                let run = operations.kept_run(id).filter(|run| !run.volumes().is_empty());
                run.and_then(|run| self.info(&run.session, operations, now))
            }
            SessionRead::Generation { name, number } => {
                self.by_name.get(&name).and_then(|stored| stored.info_of(number, operations, now))
            }
            SessionRead::Page { after, concerning } => {
                return self.page(&self.names_concerning(concerning, operations), after, operations, now);
            }
            SessionRead::WithVolumes { after, volumes } => {
                return self.page(&self.names_with(&volumes, operations), after, operations, now);
            }
        };
        Vec::from_iter(found)
    }

    /// A session with its stateful runs, without its state. `None`: it has neither runs nor a
    /// record.
    fn info(&self, name: &SessionId, operations: &Operations, now: LogTime) -> Option<SessionInfo> {
        let runs: Vec<Kept> = operations.stateful(name).cloned().collect();
        let session = match self.get(name) {
            Some(session) => session.clone(),
            None if runs.is_empty() => return None,
            None => Session::named(name.clone()),
        };
        Some(SessionInfo { session, runs, values: Values::new(), now })
    }

    /// The sessions for which a node has something to keep or to do. `None`: all sessions.
    fn names_concerning<'a>(
        &'a self,
        concerning: Option<NodeId>,
        operations: &'a Operations,
    ) -> BTreeSet<&'a SessionId> {
        let recorded = self.all().filter(|session| concerning.is_none_or(|node| session.concerns(node)));
        let mut names: BTreeSet<&SessionId> = recorded.map(|session| &session.name).collect();
        // A full list also has the sessions that have containers with volumes, but no record.
        if concerning.is_none() {
            let stateful_runs = operations.kept().filter(|run| !run.volumes().is_empty());
            names.extend(stateful_runs.map(|run| &run.session));
        }
        names
    }

    /// The sessions that have one of these volumes.
    fn names_with<'a>(
        &'a self,
        volumes: &BTreeSet<String>,
        operations: &'a Operations,
    ) -> BTreeSet<&'a SessionId> {
        let keeping = self.all().filter(|session| volumes.iter().any(|volume| session.keeps_volume(volume)));
        let using = operations.kept().filter(|run| run.volumes().iter().any(|name| volumes.contains(*name)));
        keeping.map(|session| &session.name).chain(using.map(|run| &run.session)).collect()
    }

    /// Returns the sessions with those of the `names` that follow `after`, until the page is full.
    fn page(
        &self,
        names: &BTreeSet<&SessionId>,
        after: Option<SessionId>,
        operations: &Operations,
        now: LogTime,
    ) -> SessionAnswer {
        let from = after.as_ref().map_or(Bound::Unbounded, Bound::Excluded);
        let mut page = Vec::new();
        let mut bytes = 0;
        for name in names.range::<&SessionId, _>((from, Bound::Unbounded)) {
            let Some(info) = self.info(name, operations, now) else { continue };
            bytes += codec::encoded_len(&info);
            // The first session is sent whatever its size, or the reader would never get past it.
            if bytes > PAGE_BYTES && !page.is_empty() {
                break;
            }
            page.push(info);
        }
        page
    }
}

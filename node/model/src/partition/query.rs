//! Queries to a group that holds partitions. Nodes without a replica of the group use them too.

use std::collections::BTreeSet;

use bincode::{Decode, Encode};
use longshore_core::NodeId;
use longshore_core::machine::{LogTime, Queries};

use super::{PartitionId, PartitionState, PartitionStatus};
use crate::audit::{AuditAnswer, AuditRead};
use crate::keys::{KeyError, Page, Scan, StoredValue, VersionPage, VersionScan};
use crate::layers::ImageNeed;
use crate::operations::{
    Kept, Operation, OperationFilter, OperationId, OperationPage, Origin, SessionId, Verdict,
};
use crate::projects::{Mark, ProjectInfo, ProjectRead, Release};
use crate::sessions::{SessionAnswer, SessionRead};

/// A query with the epoch and partition that its sender assumed.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Query {
    /// The group's epoch in the sender's copy of the ring.
    pub epoch: u64,
    /// The partition of the query, or any partition of the group if the query covers all of them.
    pub partition: PartitionId,
    pub read: Read,
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum Read {
    Key {
        namespace: String,
        key: Vec<u8>,
    },
    Scan(Scan),
    Status,
    Operation(OperationId),
    /// Operations of all partitions of the group.
    Operations(OperationFilter),
    /// What this node must do with these containers, at most [`VERDICTS_MAX`].
    Verdicts {
        node: NodeId,
        origins: Vec<Origin>,
    },
    /// Kept runs after this one: as many as fit into [`KEPT_PAGE_BYTES`], but at least one.
    Kept {
        after: Option<OperationId>,
    },
    /// The audit log of the group.
    Audit(AuditRead),
    /// Since release 0.8.0.
    VersionScan(VersionScan),
    /// What a namespace has in all partitions of the group. Since release 0.8.0.
    NamespaceSize {
        namespace: String,
    },
    /// Since release 0.10.0.
    Sessions(SessionRead),
    /// Since release 0.14.0.
    Project(ProjectRead),
    /// What a deploy of a project has run. Since release 0.18.0.
    Release {
        project: SessionId,
        revision: u64,
    },
    /// The images that the sessions after this one need. Since release 0.20.0.
    ImageNeeds {
        after: Option<SessionId>,
    },
    /// On how many nodes an operation has parts. Since release 0.20.0.
    Spread(OperationId),
    /// Projects after this one, as for `Kept`. Since release 0.24.0.
    Projects {
        after: Option<SessionId>,
    },
    /// The names of the projects that have one of these marks. Since release 0.31.0.
    ProjectsWith(BTreeSet<Mark>),
    /// As `Kept`, for the runs of a session that no project has started. Since release 0.31.0.
    PlainRuns {
        session: SessionId,
        after: Option<OperationId>,
    },
}

/// Most containers in one query.
pub const VERDICTS_MAX: usize = 1_024;
/// Approximate limit for the bytes of kept runs in one answer.
pub const KEPT_PAGE_BYTES: usize = 1 << 20;
/// The same for projects, which take many times that in memory.
const PROJECT_PAGE_BYTES: usize = 128 << 10;

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum Answer {
    Key(Result<Option<StoredValue>, KeyError>),
    Page(Result<Page, KeyError>),
    Status(Box<PartitionStatus>),
    Operation(Option<Box<Operation>>),
    Operations(OperationPage),
    /// In the order of the query.
    Verdicts(Vec<Verdict>),
    Kept(Vec<Kept>),
    /// The query's epoch is outdated. Refresh the ring until its epoch is at least `current`, then
    /// retry.
    WrongEpoch {
        current: u64,
    },
    /// The group does not hold the partition. A bug in the sender.
    WrongPartition,
    Audit(AuditAnswer),
    VersionPage(Result<VersionPage, KeyError>),
    NamespaceSize {
        keys: u64,
        bytes: u64,
    },
    Sessions(SessionAnswer),
    Project(Option<Box<ProjectInfo>>),
    Release(Option<Box<Release>>),
    ImageNeeds(Vec<ImageNeed>),
    Spread(u32),
    Projects {
        page: Vec<ProjectInfo>,
        is_last: bool,
    },
    ProjectNames(Vec<SessionId>),
}

fn page_of_runs<'a>(runs: impl Iterator<Item = &'a Kept>, after: Option<OperationId>) -> Answer {
    let remaining = runs.filter(|kept| after.is_none_or(|after| kept.run > after));
    let mut bytes = 0;
    let page = remaining.take_while(|kept| {
        let is_first = bytes == 0;
        bytes += kept.bytes_about();
        is_first || bytes <= KEPT_PAGE_BYTES
    });
    Answer::Kept(page.cloned().collect())
}

impl PartitionState {
    fn project_page(&self, now: LogTime, mut after: Option<SessionId>) -> Answer {
        let (mut page, mut bytes) = (Vec::new(), Vec::new());
        while let Some(next) = self.project(now, &ProjectRead::After(after)) {
            crate::codec::encode_into(&next, &mut bytes);
            if bytes.len() > PROJECT_PAGE_BYTES && !page.is_empty() {
                return Answer::Projects { page, is_last: false };
            }
            after = Some(next.project.name.clone());
            page.push(next);
        }
        Answer::Projects { page, is_last: true }
    }
}

impl Queries for PartitionState {
    type Query = Query;
    type Answer = Answer;

    fn query(&self, now: LogTime, query: Query) -> Answer {
        let Query { epoch, partition, read } = query;
        match self.admit(epoch, partition) {
            Ok(()) => {}
            Err(super::Reply::WrongEpoch { current }) => return Answer::WrongEpoch { current },
            Err(_) => return Answer::WrongPartition,
        }
        match read {
            Read::Key { namespace, key } => Answer::Key(self.get(now, &namespace, &key)),
            Read::Scan(scan) => Answer::Page(self.scan(now, &scan)),
            Read::Status => Answer::Status(Box::new(self.status())),
            Read::Operation(id) => Answer::Operation(self.operations().get(id).cloned().map(Box::new)),
            Read::Verdicts { node, origins } => {
                let verdict = |origin| self.verdict(origin, node);
                Answer::Verdicts(origins.iter().take(VERDICTS_MAX).map(verdict).collect())
            }
            Read::Kept { after } => page_of_runs(self.operations().kept(), after),
            Read::PlainRuns { session, after } => {
                let is_plain = |run: &&Kept| run.service().is_none() && !run.is_one_off();
                let of_session = self.operations().kept().filter(|run| run.session == session);
                page_of_runs(of_session.filter(is_plain), after)
            }
            Read::VersionScan(scan) => Answer::VersionPage(self.scan_versions(now, &scan)),
            Read::NamespaceSize { namespace } => Answer::NamespaceSize {
                keys: self.key_count(now, &namespace),
                bytes: self.namespace_bytes(&namespace),
            },
            Read::Sessions(read) => Answer::Sessions(self.sessions.answer(now, &self.operations, read)),
            Read::Project(read) => Answer::Project(self.project(now, &read).map(Box::new)),
            Read::Release { project, revision } => {
                Answer::Release(self.projects.release(&project, revision).cloned().map(Box::new))
            }
            Read::Projects { after } => self.project_page(now, after),
            Read::ProjectsWith(marks) => {
                let found = self.projects.all().filter(|project| project.has_any(&marks));
                Answer::ProjectNames(found.map(|project| project.name.clone()).collect())
            }
            Read::ImageNeeds { after } => Answer::ImageNeeds(self.image_needs(after.as_ref())),
            Read::Spread(id) => {
                let parts = self.operations().get(id).into_iter().flat_map(|it| it.subs.iter());
                Answer::Spread(BTreeSet::from_iter(parts.map(|it| it.node)).len() as u32)
            }
            Read::Audit(read) => Answer::Audit(self.audit().answer(&read)),
            Read::Operations(filter) => Answer::Operations(self.operations().list(&filter)),
        }
    }
}

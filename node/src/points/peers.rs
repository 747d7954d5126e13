//! Asks other nodes about packs, and answers them.

use std::sync::Arc;
use std::time::Duration;

use bincode::Decode;
use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use longshore_core::{Blob, NodeId, Runtime};
use longshore_model::operations::SessionId;
use longshore_model::sessions::JobId;
use longshore_raft::transport::{Lane, TransportError};
use longshore_volumes::PackInfo;

use super::Points;
use super::calls::{Call, Digest, Duty, PIECE_BYTES};
use super::catalog::CatalogNews;
use super::failure::{Failure, blocking};
use super::validate::Restoration;
use crate::wire::{self, Answer, Responder};

/// Time limits of requests that move a pack or check many, of reads, and of all others.
const LONG_TIMEOUT: Duration = Duration::from_secs(120);
const READ_TIMEOUT: Duration = Duration::from_secs(15);
const SHORT_TIMEOUT: Duration = Duration::from_secs(3);
/// To list or delete millions of files.
const VOLUME_TIMEOUT: Duration = Duration::from_mins(10);
/// Attempts at one piece.
const READ_ATTEMPTS: u32 = 3;
/// Pieces of one pack that are under way.
const PIECES_AHEAD: usize = 4;
/// How often a request looks whether the other node has died.
const ALIVE_POLL: Duration = Duration::from_millis(500);

impl Responder for Points {
    type Call = Call;
    const TASK: &'static str = "recovery points for another node";

    fn answer(self: Arc<Self>, call: Call) -> Answer {
        Box::pin(async move { Ok(self.answer_here(call).await) })
    }
}

/// Why a pack could not be copied.
pub(super) struct NotCopied {
    pub(super) failure: Failure,
    /// All nodes have answered, and none has it intact.
    pub(super) is_lost: bool,
}

impl Points {
    /// Asks any node, also this one. Failures begin with its name.
    pub(super) async fn ask<T: Decode<()>>(self: &Arc<Self>, node: NodeId, call: Call) -> Result<T, Failure> {
        let (lane, timeout) = match call {
            Call::Read { .. } => (Lane::Bulk, READ_TIMEOUT),
            Call::Cover(_) | Call::Catalog { .. } => (Lane::Control, READ_TIMEOUT),
            Call::Copy { .. } | Call::Missing { .. } | Call::Validate(_) | Call::Check(_) => {
                (Lane::Control, LONG_TIMEOUT)
            }
            Call::Summarize { .. } | Call::Delete(_) => (Lane::Control, VOLUME_TIMEOUT),
            Call::HasOffered(_)
            | Call::Stopping(_)
            | Call::Look { .. }
            | Call::Room
            | Call::Gaps { .. }
            | Call::OneCopies { .. }
            | Call::Copies { .. } => (Lane::Control, SHORT_TIMEOUT),
        };
        let has_died = async {
            while self.core.is_alive(node) && self.is_member(node) {
                Runtime::sleep(ALIVE_POLL).await;
            }
        };
        let reply = if node == self.core.me {
            Ok(Arc::clone(self).answer_here(call).await)
        } else {
            let request = async {
                // A user's command fails without this answer. A job repeats its own steps.
                if matches!(call, Call::Validate(_) | Call::Summarize { .. } | Call::Delete(_)) {
                    wire::send_until_answered(&self.transport, node, lane, wire::encode(&call), timeout).await
                } else {
                    self.transport.request(node, lane, wire::encode(&call), timeout).await
                }
            };
            tokio::select! {
                biased;
                () = has_died => Err("it does not respond".to_owned()),
                reply = request => reply.map_err(|error| match error {
                    TransportError::Refused { reason, .. } => reason,
                    _ => "it does not respond".to_owned(),
                }),
            }
        };
        let reply = reply.and_then(|reply| wire::decode_reply::<Result<T, Failure>>(&reply));
        reply.map_err(Failure::passing).flatten().map_err(|failure| failure.at(&self.name(node)))
    }

    pub(super) async fn room_at(self: &Arc<Self>, node: NodeId) -> Result<u64, Failure> {
        self.ask(node, Call::Room).await
    }

    pub(super) async fn missing_at(
        self: &Arc<Self>,
        node: NodeId,
        job: Option<JobId>,
        packs: &[PackInfo],
    ) -> Result<Vec<PackInfo>, Failure> {
        self.ask(node, Call::Missing { job, packs: packs.to_vec() }).await
    }

    pub(super) async fn copy_to(
        self: &Arc<Self>,
        node: NodeId,
        job: JobId,
        pack: PackInfo,
        from: Vec<NodeId>,
    ) -> Result<(), Failure> {
        self.ask(node, Call::Copy { job, pack, from }).await
    }

    pub(super) async fn check_at(self: &Arc<Self>, node: NodeId, pack: PackInfo) -> Result<bool, Failure> {
        self.ask(node, Call::Check(pack)).await
    }

    /// Changes nothing there.
    pub(crate) async fn validate_at(
        self: &Arc<Self>,
        node: NodeId,
        restoration: Restoration,
    ) -> Result<(), Failure> {
        self.ask(node, Call::Validate(Box::new(restoration))).await
    }

    pub(super) async fn tell_news(
        self: &Arc<Self>,
        node: NodeId,
        news: Box<CatalogNews>,
    ) -> Result<(), Failure> {
        self.ask(node, Call::Catalog { generation: self.generation(), news }).await
    }

    pub(super) async fn has_offered_at(
        self: &Arc<Self>,
        node: NodeId,
        generation: u64,
    ) -> Result<bool, Failure> {
        self.ask(node, Call::HasOffered(generation)).await
    }

    /// Boxed, because some answers ask further nodes.
    fn answer_here(self: Arc<Self>, call: Call) -> crate::docker::BoxFuture<'static, Bytes> {
        Box::pin(async move {
            let store = Arc::clone(&self.store);
            match call {
                Call::Look { session, duty } => {
                    self.look(session, duty);
                    wire::encode_reply(&Ok::<_, Failure>(()))
                }
                Call::Room => wire::encode_reply(&blocking(move || store.room()).await),
                Call::Read { pack, ranges } => {
                    wire::encode_reply(&self.read_here(pack, ranges).await.map(|bytes| bytes.map(Blob)))
                }
                Call::Missing { job, packs } => {
                    wire::encode_reply(&blocking(move || store.missing(job, packs)).await)
                }
                Call::Copy { job, pack, from } => {
                    let copied = match blocking(move || store.missing(Some(job), vec![pack])).await {
                        Ok(missing) if !missing.is_empty() => {
                            self.copy(pack, &from).await.map_err(|not| not.failure)
                        }
                        other => other.map(drop),
                    };
                    wire::encode_reply(&copied)
                }
                Call::Check(pack) => {
                    wire::encode_reply(&blocking(move || Ok::<_, Failure>(store.check(pack))).await)
                }
                Call::Validate(restoration) => wire::encode_reply(&self.validate(&restoration, false).await),
                Call::Cover(session) => {
                    let covered = match session {
                        Some(session) => self.cover(&session).await,
                        None => self.leases.check_guard().await.map_err(Failure::from),
                    };
                    wire::encode_reply(&covered)
                }
                Call::Catalog { generation, news } => {
                    wire::encode_reply(&self.take_news(generation, *news).await)
                }
                Call::HasOffered(generation) => {
                    wire::encode_reply(&Ok::<_, Failure>(self.has_offered(generation).await))
                }
                Call::Summarize { project, volume } => {
                    wire::encode_reply(&self.summarize(&project, &volume).await)
                }
                Call::Delete(deletion) => wire::encode_reply(&self.delete_here(deletion).await),
                Call::Stopping(node) => wire::encode_reply(&self.expect_stop_of(node).await),
                Call::Copies { groups } => wire::encode_reply(&Ok::<_, Failure>(self.copies_of(&groups))),
                Call::OneCopies { groups } => {
                    wire::encode_reply(&Ok::<_, Failure>(self.one_copies_of(&groups)))
                }
                Call::Gaps { groups } => wire::encode_reply(&Ok::<_, Failure>(self.gaps_of(&groups))),
            }
        })
    }

    pub(super) async fn cover(&self, session: &SessionId) -> Result<(), Failure> {
        self.leases.cover(session).await?;
        // Containers that have ceased to count on the lease get their notes.
        self.expected.look();
        Ok(())
    }

    /// Lets a node cover a session now. `None`: only asks whether its guard runs.
    pub(crate) async fn cover_at(
        self: &Arc<Self>,
        node: NodeId,
        session: Option<SessionId>,
    ) -> Result<(), Failure> {
        self.ask(node, Call::Cover(session)).await
    }

    /// Tells a node, which may be this one, that it has something to do. Returns at once.
    pub(crate) fn remind(self: &Arc<Self>, node: NodeId, session: &SessionId, duty: Duty) {
        let (this, call) = (Arc::clone(self), Call::Look { session: session.clone(), duty });
        // The group's leader repeats it.
        Runtime::run_task(
            "remind a node of a session",
            async move { drop(this.ask::<()>(node, call).await) },
        );
    }

    async fn read_here(&self, pack: Digest, ranges: Vec<(u32, u32)>) -> Result<Option<Bytes>, Failure> {
        let store = Arc::clone(&self.store);
        match store.read_offered(&pack, &ranges) {
            Some(bytes) => Ok(Some(bytes)),
            None => blocking(move || store.read(pack, &ranges)).await,
        }
    }

    /// Ranges of a pack, unchecked. `None`: the node does not have it.
    pub(super) async fn read_at(
        self: &Arc<Self>,
        node: NodeId,
        pack: Digest,
        ranges: Vec<(u32, u32)>,
    ) -> Result<Option<Bytes>, Failure> {
        if node == self.core.me {
            return self.read_here(pack, ranges).await;
        }
        let (_turn, mut attempts) = (self.pieces.acquire().await, 1);
        loop {
            match self.ask::<Option<Blob>>(node, Call::Read { pack, ranges: ranges.clone() }).await {
                Err(_) if attempts < READ_ATTEMPTS => attempts += 1,
                read => return Ok(read?.map(|blob| blob.0)),
            }
        }
    }

    /// A whole pack in pieces, unchecked. `None`: the node does not have it.
    pub(super) async fn pieces_at(
        self: &Arc<Self>,
        node: NodeId,
        pack: PackInfo,
    ) -> Result<Option<Vec<Bytes>>, Failure> {
        let offsets = stream::iter((0..pack.bytes).step_by(PIECE_BYTES as usize));
        let reads =
            offsets.map(|at| self.read_at(node, pack.digest, vec![(at, PIECE_BYTES.min(pack.bytes - at))]));
        let pieces: Vec<Option<Bytes>> = reads.buffered(PIECES_AHEAD).try_collect().await?;
        Ok(pieces.into_iter().collect())
    }

    /// Stores a pack from the first of these nodes that has it intact.
    pub(super) async fn copy(self: &Arc<Self>, pack: PackInfo, from: &[NodeId]) -> Result<(), NotCopied> {
        let mut silent = None;
        for node in from.iter().filter(|node| self.is_member(**node)) {
            let store = Arc::clone(&self.store);
            match self.pieces_at(*node, pack).await {
                Ok(Some(pieces)) => match blocking(move || store.put(pack, &pieces)).await {
                    Ok(true) => return Ok(()),
                    Ok(false) => tracing::warn!(%node, "a node has a damaged pack of a recovery point"),
                    Err(failure) => return Err(NotCopied { failure, is_lost: false }),
                },
                Ok(None) => {}
                Err(failure) => silent = Some(failure),
            }
        }
        let is_lost = silent.is_none();
        Err(NotCopied {
            failure: silent.unwrap_or_else(|| Failure::passing("no holder has one of the packs intact")),
            is_lost,
        })
    }
}

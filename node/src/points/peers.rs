//! Asks other nodes about packs, and answers them.

use std::sync::Arc;
use std::time::Duration;

use bincode::{Decode, Encode};
use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use longshore_core::{Blob, NodeId, Runtime};
use longshore_model::operations::SessionId;
use longshore_model::sessions::JobId;
use longshore_raft::transport::{Lane, TransportError};
use longshore_volumes::PackInfo;

use super::Points;
use super::calls::{ByteRange, Call, Digest, Duty, PIECE_BYTES};
use super::catalog::CatalogNews;
use super::failure::{Failure, blocking};
use super::mirror::MirrorCall;
use super::validate::{MissingImages, Restoration};
use crate::wire::{self, Answer, Responder};

/// For requests that copy or check packs, or validate a restore.
const LONG_TIMEOUT: Duration = Duration::from_secs(120);
/// For reads of a piece, and for small requests that wait for a disk or a log.
const READ_TIMEOUT: Duration = Duration::from_secs(15);
/// For requests that a node answers at once.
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

impl Call {
    fn lane(&self) -> Lane {
        if matches!(self, Self::Read { .. }) { Lane::Bulk } else { Lane::Control }
    }

    fn timeout(&self) -> Duration {
        match self {
            Self::Read { .. } | Self::Cover(_) | Self::Catalog { .. } => READ_TIMEOUT,
            Self::Copy { .. } | Self::Missing { .. } | Self::Validate(_) | Self::Check(_) => LONG_TIMEOUT,
            Self::Summarize { .. } | Self::Delete(_) => VOLUME_TIMEOUT,
            Self::Mirror(MirrorCall::TryMount | MirrorCall::Act { .. }) => LONG_TIMEOUT,
            Self::Mirror(MirrorCall::Look(_) | MirrorCall::Room)
            | Self::HasOffered(_)
            | Self::Stopping(_)
            | Self::Look { .. }
            | Self::Room
            | Self::Gaps { .. }
            | Self::OneCopies { .. }
            | Self::MirrorFacts { .. }
            | Self::RoundTrip(_)
            | Self::Copies { .. } => SHORT_TIMEOUT,
        }
    }
}

/// Encodes the reply to a call that cannot fail.
fn success<T: Encode>(value: T) -> Bytes {
    wire::encode_reply(&Ok::<T, Failure>(value))
}

/// Why a pack could not be copied.
pub(super) struct NotCopied {
    pub(super) failure: Failure,
    /// All nodes have answered, and none has it intact.
    pub(super) is_lost: bool,
}

impl Points {
    /// Sends a call to a node, which may be this one, and decodes the reply. The text of a failure
    /// begins with the node's name.
    pub(super) async fn ask<T: Decode<()>>(self: &Arc<Self>, node: NodeId, call: Call) -> Result<T, Failure> {
        let reply = if node == self.core.me {
            Ok(Arc::clone(self).answer_here(call).await)
        } else {
            self.ask_peer(node, &call).await
        };

        let result = match reply.and_then(|reply| wire::decode_reply::<Result<T, Failure>>(&reply)) {
            Ok(result) => result,
            Err(why) => Err(Failure::transient(why)),
        };
        result.map_err(|failure| failure.at(&self.name(node)))
    }

    /// Sends a call to another node. Time limits can be minutes, so it also gives up as soon as the
    /// node counts as dead.
    async fn ask_peer(&self, node: NodeId, call: &Call) -> Result<Bytes, String> {
        let has_died = async {
            while self.responds(node) {
                Runtime::sleep(ALIVE_POLL).await;
            }
        };
        let request = async {
            let message = wire::encode(call);
            // A user's command would fail without an answer to one of these calls, so they are
            // repeated. A data job repeats its own steps.
            if matches!(call, Call::Validate(_) | Call::Summarize { .. } | Call::Delete(_)) {
                wire::send_until_answered(&self.transport, node, call.lane(), message, call.timeout()).await
            } else {
                self.transport.request(node, call.lane(), message, call.timeout()).await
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
    }

    /// The bytes that further packs may take on a node.
    pub(super) async fn room_at(self: &Arc<Self>, node: NodeId) -> Result<u64, Failure> {
        self.ask(node, Call::Room).await
    }

    /// Those of `packs` that a node lacks. It keeps the others until `job` has ended.
    pub(super) async fn missing_at(
        self: &Arc<Self>,
        node: NodeId,
        job: Option<JobId>,
        packs: &[PackInfo],
    ) -> Result<Vec<PackInfo>, Failure> {
        self.ask(node, Call::Missing { job, packs: packs.to_vec() }).await
    }

    /// Lets `node` copy a pack from one of the nodes `from`. Returns once the pack is durable
    /// there.
    pub(super) async fn copy_to(
        self: &Arc<Self>,
        node: NodeId,
        job: JobId,
        pack: PackInfo,
        from: Vec<NodeId>,
    ) -> Result<(), Failure> {
        self.ask(node, Call::Copy { job, pack, from }).await
    }

    /// Lets a node read its copy of a pack. Returns whether that is intact.
    pub(super) async fn check_at(self: &Arc<Self>, node: NodeId, pack: PackInfo) -> Result<bool, Failure> {
        self.ask(node, Call::Check(pack)).await
    }

    /// Asks a node whether it could do a restore. Changes nothing there.
    pub(crate) async fn validate_at(
        self: &Arc<Self>,
        node: NodeId,
        restoration: Restoration,
    ) -> Result<(), Failure> {
        self.ask(node, Call::Validate(Box::new(restoration))).await
    }

    /// Updates a node's catalog. Returns once the change is durable there.
    pub(super) async fn tell_news(
        self: &Arc<Self>,
        node: NodeId,
        news: Box<CatalogNews>,
    ) -> Result<(), Failure> {
        self.ask(node, Call::Catalog { generation: self.generation(), news }).await
    }

    /// Whether a node has offered its whole catalog (its copies of the sessions' records) to the
    /// groups since the fleet's recovery with this number.
    pub(super) async fn has_offered_at(
        self: &Arc<Self>,
        node: NodeId,
        recovery: u64,
    ) -> Result<bool, Failure> {
        self.ask(node, Call::HasOffered(recovery)).await
    }

    /// Carries out a call on this node, and returns the encoded reply. The future is boxed, because
    /// some answers ask further nodes.
    fn answer_here(self: Arc<Self>, call: Call) -> crate::docker::BoxFuture<'static, Bytes> {
        Box::pin(async move {
            let store = Arc::clone(&self.store);
            match call {
                // A hint that the session's record has work for this node.
                Call::Look { session, duty } => {
                    self.look(session, duty);
                    success(())
                }
                Call::Room => wire::encode_reply(&blocking(move || store.room()).await),
                Call::Read { pack, ranges } => {
                    wire::encode_reply(&self.read_here(pack, ranges).await.map(|bytes| bytes.map(Blob)))
                }
                Call::Missing { job, packs } => {
                    wire::encode_reply(&blocking(move || store.missing(job, packs)).await)
                }
                Call::Copy { job, pack, from } => {
                    wire::encode_reply(&self.copy_if_missing(job, pack, &from).await)
                }
                Call::Check(pack) => wire::encode_reply(&self.has_intact(pack).await),
                Call::Validate(restoration) => {
                    wire::encode_reply(&self.validate(&restoration, MissingImages::Check).await)
                }
                // Arms the session for automatic failover. Without a session, it only checks that
                // this host's guard runs.
                Call::Cover(Some(session)) => wire::encode_reply(&self.cover(&session).await),
                Call::Cover(None) => {
                    wire::encode_reply(&self.leases.check_guard().await.map_err(Failure::from))
                }
                Call::Catalog { generation, news } => {
                    wire::encode_reply(&self.take_news(generation, *news).await)
                }
                Call::HasOffered(generation) => success(self.has_offered(generation).await),
                Call::Summarize { project, volume } => {
                    wire::encode_reply(&self.summarize(&project, &volume).await)
                }
                Call::Delete(deletion) => wire::encode_reply(&self.delete_here(deletion).await),
                Call::Mirror(call) => self.answer_about_mirrors(call).await,
                Call::MirrorFacts { groups } => success(self.mirror_facts_of(&groups)),
                Call::RoundTrip(node) => wire::encode_reply(&self.round_trip_to(node).await),
                Call::Stopping(node) => wire::encode_reply(&self.expect_stop_of(node).await),
                // Reports on how well the data in these groups is protected.
                Call::Copies { groups } => success(self.copies_of(&groups)),
                Call::OneCopies { groups } => success(self.one_copies_of(&groups)),
                Call::Gaps { groups } => success(self.gaps_of(&groups)),
            }
        })
    }

    /// Copies a pack from one of the nodes `from`, unless this node has it. Either way, this node
    /// keeps the pack until the data job has ended.
    async fn copy_if_missing(
        self: &Arc<Self>,
        job: JobId,
        pack: PackInfo,
        from: &[NodeId],
    ) -> Result<(), Failure> {
        let store = Arc::clone(&self.store);
        let missing = blocking(move || store.missing(Some(job), vec![pack])).await?;
        if missing.is_empty() {
            return Ok(());
        }
        self.copy(pack, from).await.map_err(|not_copied| not_copied.failure)
    }

    /// Reads a pack from this node's disk, and compares it with its digest.
    pub(super) async fn has_intact(&self, pack: PackInfo) -> Result<bool, Failure> {
        let store = Arc::clone(&self.store);
        blocking(move || Ok::<_, Failure>(store.check(pack))).await
    }

    /// Arms a session of this host for automatic failover, or disarms it, as its record demands.
    pub(super) async fn cover(&self, session: &SessionId) -> Result<(), Failure> {
        self.leases.cover(session).await?;
        // The container reconciler notes the containers that no lease covers any more, so that
        // this host can restart them without a quorum.
        self.expected.look();
        Ok(())
    }

    /// Lets a node [cover](Self::cover) a session now. `None`: only asks whether its guard runs.
    pub(crate) async fn cover_at(
        self: &Arc<Self>,
        node: NodeId,
        session: Option<SessionId>,
    ) -> Result<(), Failure> {
        self.ask(node, Call::Cover(session)).await
    }

    /// Tells a node, which may be this one, that it has something to do. Returns at once.
    pub(crate) fn remind(self: &Arc<Self>, node: NodeId, session: &SessionId, duty: Duty) {
        let this = Arc::clone(self);
        let call = Call::Look { session: session.clone(), duty };
        Runtime::run_task("remind a node of a session", async move {
            // A failure does no harm, since the group's leader repeats the reminder.
            let _ = this.ask::<()>(node, call).await;
        });
    }

    async fn read_here(&self, pack: Digest, ranges: Vec<ByteRange>) -> Result<Option<Bytes>, Failure> {
        let store = Arc::clone(&self.store);
        match store.read_offered(&pack, &ranges) {
            Some(bytes) => Ok(Some(bytes)),
            None => blocking(move || store.read(pack, &ranges)).await,
        }
    }

    /// Reads ranges of a pack from a node, without checking them. `None`: the node does not have
    /// the pack.
    pub(super) async fn read_at(
        self: &Arc<Self>,
        node: NodeId,
        pack: Digest,
        ranges: Vec<ByteRange>,
    ) -> Result<Option<Bytes>, Failure> {
        if node == self.core.me {
            return self.read_here(pack, ranges).await;
        }

        let _slot = self.piece_slots.acquire().await;
        let mut attempts = 1;
        loop {
            match self.ask::<Option<Blob>>(node, Call::Read { pack, ranges: ranges.clone() }).await {
                Err(_) if attempts < READ_ATTEMPTS => attempts += 1,
                read => return Ok(read?.map(|Blob(bytes)| bytes)),
            }
        }
    }

    /// Reads a whole pack from a node in pieces, without checking its digest. `None`: the node does
    /// not have the pack.
    pub(super) async fn pieces_at(
        self: &Arc<Self>,
        node: NodeId,
        pack: PackInfo,
    ) -> Result<Option<Vec<Bytes>>, Failure> {
        let offsets = stream::iter((0..pack.bytes).step_by(PIECE_BYTES as usize));
        let reads = offsets.map(|offset| {
            let range = ByteRange { offset, len: PIECE_BYTES.min(pack.bytes - offset) };
            self.read_at(node, pack.digest, vec![range])
        });
        let pieces: Vec<Option<Bytes>> = reads.buffered(PIECES_AHEAD).try_collect().await?;
        Ok(pieces.into_iter().collect())
    }

    /// Stores a pack from the first of these nodes that has it intact.
    pub(super) async fn copy(self: &Arc<Self>, pack: PackInfo, from: &[NodeId]) -> Result<(), NotCopied> {
        let mut unanswered = None;
        for node in from.iter().filter(|node| self.is_member(**node)) {
            let pieces = match self.pieces_at(*node, pack).await {
                Ok(Some(pieces)) => pieces,
                Ok(None) => continue,
                Err(failure) => {
                    unanswered = Some(failure);
                    continue;
                }
            };

            let store = Arc::clone(&self.store);
            match blocking(move || store.put(pack, &pieces)).await {
                Ok(true) => return Ok(()),
                Ok(false) => tracing::warn!(%node, "a node has a damaged pack of a recovery point"),
                Err(failure) => return Err(NotCopied { failure, is_lost: false }),
            }
        }

        // A node that has not answered may still have the pack.
        Err(match unanswered {
            Some(failure) => NotCopied { failure, is_lost: false },
            None => NotCopied {
                failure: Failure::transient("no holder has one of the packs intact"),
                is_lost: true,
            },
        })
    }
}

//! Carries an order to another node, and its answer back. Both may be larger than a message, so
//! they go in pieces. Since release 0.22.0.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bincode::{Decode, Encode};
use bytes::Bytes;
use longshore_core::{Blob, Instant, NodeId, Runtime};
use longshore_model::codec;
use longshore_model::keys::limits::GROUP_BYTES_MAX;
use longshore_raft::transport::Lane;
use parking_lot::Mutex;

use super::{Answer, Order, Request, Wholes};
use crate::wire::{self, Kind, Message, Responder};

const PIECE_BYTES: usize = 512 << 10;
/// Room for the dump of the largest namespace, twice.
const HELD_BYTES_MAX: usize = 2 * GROUP_BYTES_MAX as usize;
/// How long a transfer waits for its next call.
const HELD_MAX: Duration = Duration::from_secs(10);

/// `id` is random, for each attempt. The reply is the next [`Piece`] of the answer.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(crate) enum Call {
    /// Only the last piece gets a reply with bytes.
    Order {
        id: u64,
        piece: Piece,
    },
    More {
        id: u64,
        number: u32,
    },
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub(crate) struct Piece {
    pub(super) number: u32,
    pub(super) is_last: bool,
    pub(super) bytes: Blob,
}

impl Message for Call {
    const KIND: Kind = Kind::Whole;
}

/// The first pieces of orders, and all pieces of answers, with the time of their last use.
#[derive(Default)]
pub(super) struct Transfers(Mutex<BTreeMap<u64, (Vec<Piece>, Instant)>>);

impl Transfers {
    fn take(&self, id: u64) -> Vec<Piece> {
        self.0.lock().remove(&id).map(|it| it.0).unwrap_or_default()
    }

    fn hold(&self, id: u64, pieces: Vec<Piece>) -> Option<()> {
        let mut all = self.0.lock();
        let count = pieces.len() + all.values().map(|it| it.0.len()).sum::<usize>();
        (count * PIECE_BYTES <= HELD_BYTES_MAX).then(|| _ = all.insert(id, (pieces, Instant::now())))
    }

    pub(super) fn forget_old(&self) {
        self.0.lock().retain(|_, (_, used)| used.elapsed() < HELD_MAX);
    }
}

/// Copying many MiB would delay all other work of the node.
async fn aside_if<T: Send + 'static>(is_large: bool, work: impl FnOnce() -> T + Send + 'static) -> Option<T> {
    if is_large { Runtime::blocking(work).await.ok() } else { Some(work()) }
}

/// `bytes`: about its size.
async fn cut(value: impl Encode + Send + 'static, bytes: usize) -> Option<Vec<Piece>> {
    let all: Bytes = aside_if(bytes > PIECE_BYTES, move || wire::encode_reply(&value)).await?;
    let last = all.len().div_ceil(PIECE_BYTES) as u32 - 1;
    let piece =
        |(number, bytes)| Piece { number, is_last: number == last, bytes: Blob(all.slice_ref(bytes)) };
    Some((0..).zip(all.chunks(PIECE_BYTES)).map(piece).collect())
}

async fn join<T: Decode<()> + Send + 'static>(pieces: Vec<Piece>) -> Option<T> {
    let is_large = pieces.len() > 1;
    let decode = move || {
        codec::decode_first(&Vec::from_iter(pieces.iter().map(|it| &it.bytes[..])).concat(), HELD_BYTES_MAX)
    };
    Some(aside_if(is_large, decode).await?.ok()?.0)
}

impl Wholes {
    pub(super) async fn order_at(&self, node: NodeId, order: Order) -> Answer {
        self.exchange(node, order).await.unwrap_or(Answer::Unknown)
    }

    async fn exchange(&self, node: NodeId, order: Order) -> Option<Answer> {
        let (id, timeout) = (Runtime::random_u64(), Duration::from_millis(order.timeout_ms));
        let send = |lane, call: Call| async move {
            wire::decode_reply::<Piece>(
                &self.transport.request(node, lane, wire::encode(&call), timeout).await.ok()?,
            )
            .ok()
        };
        let bytes = match &*order.request {
            Request::Run(units) => units.iter().map(|it| it.work.bytes()).sum(),
            Request::Restore { dump, .. } => dump.len(),
            _ => 0,
        };
        let mut answer = Vec::new();
        for piece in cut(order, bytes).await? {
            answer = vec![
                send(if piece.is_last { Lane::Control } else { Lane::Bulk }, Call::Order { id, piece })
                    .await?,
            ];
        }
        while !answer.last()?.is_last {
            answer.push(send(Lane::Bulk, Call::More { id, number: answer.len() as u32 }).await?);
        }
        join(answer).await
    }

    async fn take_call(self: &Arc<Self>, call: Call) -> Option<Piece> {
        let (id, pieces, number) = match call {
            Call::More { id, number } => (id, self.transfers.take(id), number),
            Call::Order { id, piece } => {
                let mut pieces =
                    Some(self.transfers.take(id)).filter(|it| it.len() == piece.number as usize)?;
                if !pieces.push_mut(piece).is_last {
                    return self.transfers.hold(id, pieces).map(|()| Piece::default());
                }
                let answer = self.execute(join(pieces).await?).await;
                let bytes =
                    if let Answer::Done(all) = &answer { all.iter().map(|it| it.len()).sum() } else { 0 };
                (id, cut(answer, bytes).await?, 0)
            }
        };
        let piece = pieces.get(number as usize)?.clone();
        if !piece.is_last {
            self.transfers.hold(id, pieces)?;
        }
        Some(piece)
    }
}

impl Responder for Wholes {
    type Call = Call;
    const TASK: &'static str = "whole namespace for another node";

    fn answer(self: Arc<Self>, call: Call) -> wire::Answer {
        Box::pin(async move {
            let piece =
                self.take_call(call).await.ok_or("the transfer is incomplete, or too many are under way")?;
            Ok(wire::encode_reply(&piece))
        })
    }
}

//! How a node learns of its work: the leader of an operation's group offers each node its part, and
//! repeats the offer until the part is done.
//!
//! An offer grants nothing. Only a claim in the group's log does. So an offer that is lost, late,
//! repeated or wrong costs no more than a message.
//! Must never: be sent only once (a restarted node has forgotten it), or fill the memory without a
//! limit.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bincode::{Decode, Encode};
use bytes::Bytes;
use longshore_core::backoff::doubled;
use longshore_core::{FormatLevel, Instant, NodeId, Runtime};
use longshore_model::operations::SubOperationId;
use longshore_raft::consensus::formats::Formats;
use longshore_raft::transport::{Lane, TransportRef};
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::pools::Pool;
use crate::wire::{self, Kind, Message};

/// Most offers to one node in one message. More follow when it has taken these.
pub(crate) const OFFERED_MAX: usize = 64;
/// Most offers that a node remembers.
const KEPT_MAX: usize = 4_096;
/// How long a node remembers an offer that is not repeated.
const KEPT: Duration = Duration::from_secs(15);
/// Pause after a claim without a reply. Each further one doubles the pause, up to this number of
/// times.
const UNANSWERED_PAUSE: Duration = Duration::from_secs(1);
const UNANSWERED_DOUBLINGS_MAX: u32 = 4;
/// Nobody waits for the reply, but undeliverable messages must not pile up.
const SEND_TIMEOUT: Duration = Duration::from_secs(2);

/// A sub-operation that is offered to the receiving node.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(crate) struct Offer {
    pub(crate) sub: SubOperationId,
    /// It must not begin before this time has passed.
    pub(crate) wait_ms: u64,
    pub(crate) pool: Pool,
}

/// Offers and their waits, as releases before 0.12.0 know them.
#[derive(Debug, PartialEq, Eq, Encode, Decode)]
struct PlainOffers(Vec<(SubOperationId, u64)>);

impl Message for PlainOffers {
    const KIND: Kind = Kind::Offers;

    fn check(&self) -> Result<(), String> {
        wire::at_most(self.0.len(), OFFERED_MAX, "offers")
    }
}

/// A message of offers.
#[derive(Debug, PartialEq, Eq, Encode, Decode)]
struct OfferMessage(Vec<Offer>);

impl Message for OfferMessage {
    const KIND: Kind = Kind::PoolOffers;

    fn check(&self) -> Result<(), String> {
        wire::at_most(self.0.len(), OFFERED_MAX, "offers")
    }
}

/// A message that recalls work.
#[derive(Debug, PartialEq, Eq, Encode, Decode)]
struct RecallMessage(Vec<SubOperationId>);

impl Message for RecallMessage {
    const KIND: Kind = Kind::Recall;

    fn check(&self) -> Result<(), String> {
        wire::at_most(self.0.len(), OFFERED_MAX, "recalls")
    }
}

#[derive(Debug)]
struct ReceivedOffer {
    /// It must not begin earlier.
    due: Instant,
    heard: Instant,
    pool: Pool,
    /// Order of arrival. A claim without a reply moves the offer to the end.
    number: u64,
    /// Number of claims in a row without a reply.
    unanswered: u32,
}

#[derive(Debug)]
struct OfferQueue {
    kept: BTreeMap<SubOperationId, ReceivedOffer>,
    /// Work that another node says was withdrawn.
    recalled: BTreeSet<SubOperationId>,
    next: u64,
}

/// The offers that this node has received, and the means to send offers. One per node.
pub(crate) struct Offers {
    me: NodeId,
    formats: Arc<Formats>,
    queue: Mutex<OfferQueue>,
    changed: Notify,
}

/// The work that may begin, oldest first, and when the next may.
pub(crate) struct DueOffers {
    pub(crate) now: Vec<(SubOperationId, Pool)>,
    pub(crate) next: Option<Instant>,
}

impl Offers {
    pub(crate) fn new(me: NodeId, formats: Arc<Formats>) -> Arc<Self> {
        let queue = Mutex::new(OfferQueue { kept: BTreeMap::new(), recalled: BTreeSet::new(), next: 0 });
        Arc::new(Self { me, formats, queue, changed: Notify::new() })
    }

    /// Offers work to a node, which may be this one. Returns at once. An offer that cannot be
    /// delivered is repeated later.
    pub(crate) fn send(&self, transport: &TransportRef, to: NodeId, offers: Vec<Offer>) {
        match to == self.me {
            true => self.add_offers(offers),
            false if self.formats.agreed() >= FormatLevel::V0_12 => {
                self.post(transport, to, wire::encode(&OfferMessage(offers)));
            }
            false => {
                let plain = offers.iter().map(|offer| (offer.sub, offer.wait_ms)).collect();
                self.post(transport, to, wire::encode(&PlainOffers(plain)));
            }
        }
    }

    /// Tells a node that some of its work was withdrawn. The node then asks the log at once, and
    /// not only when its lease needs renewal. At most [`OFFERED_MAX`] parts are sent; the node
    /// learns of the others with its next report.
    pub(crate) fn recall(&self, transport: &TransportRef, from: NodeId, mut subs: Vec<SubOperationId>) {
        subs.truncate(OFFERED_MAX);
        match from == self.me {
            true => self.add_recalled(subs),
            false => self.post(transport, from, wire::encode(&RecallMessage(subs))),
        }
    }

    fn post(&self, transport: &TransportRef, to: NodeId, message: Bytes) {
        let sent = transport.request(to, Lane::Control, message, SEND_TIMEOUT);
        Runtime::run_task("work message", async move {
            if let Err(error) = sent.await {
                tracing::debug!(%to, %error, "cannot deliver a message about work");
            }
        });
    }

    /// Accepts a message of offers from another node.
    pub(crate) fn receive(&self, message: &[u8]) -> Result<(), String> {
        if Kind::of(message) == Some(Kind::PoolOffers) {
            return wire::decode(message).map(|OfferMessage(offers)| self.add_offers(offers));
        }
        // During an upgrade, all such work shares one pool.
        let offer = |(sub, wait_ms)| Offer { sub, wait_ms, pool: Pool::Transfer };
        wire::decode(message)
            .map(|PlainOffers(plain)| self.add_offers(plain.into_iter().map(offer).collect()))
    }

    /// Accepts a message that recalls work.
    pub(crate) fn receive_recall(&self, message: &[u8]) -> Result<(), String> {
        wire::decode(message).map(|RecallMessage(subs)| self.add_recalled(subs))
    }

    fn add_recalled(&self, subs: Vec<SubOperationId>) {
        let mut queue = self.queue.lock();
        let room = KEPT_MAX.saturating_sub(queue.recalled.len());
        queue.recalled.extend(subs.into_iter().take(room));
        drop(queue);
        self.changed.notify_one();
    }

    /// The work that was recalled since the last call. Only the log knows whether that is right.
    pub(crate) fn recalled(&self) -> BTreeSet<SubOperationId> {
        std::mem::take(&mut self.queue.lock().recalled)
    }

    fn add_offers(&self, offers: Vec<Offer>) {
        let now = Instant::now();
        let mut queue = self.queue.lock();
        queue.kept.retain(|_, kept| now < kept.heard + KEPT);
        for Offer { sub, wait_ms, pool } in offers {
            if let Some(known) = queue.kept.get_mut(&sub) {
                // The log may have set a later start, which still holds.
                known.heard = now;
            } else if queue.kept.len() < KEPT_MAX {
                let (due, number) = (now + Duration::from_millis(wait_ms), queue.next);
                queue.next += 1;
                queue.kept.insert(sub, ReceivedOffer { due, heard: now, pool, number, unanswered: 0 });
            }
        }
        drop(queue);
        self.changed.notify_one();
    }

    /// Number of offers that this node remembers.
    pub(crate) fn count(&self) -> usize {
        self.queue.lock().kept.len()
    }

    /// Resolves when the offers have changed. Only one task may wait for this.
    pub(crate) async fn changed(&self) {
        self.changed.notified().await;
    }

    /// The offers that are due, without those for which `is_busy` is true.
    pub(crate) fn due(&self, is_busy: impl Fn(&SubOperationId) -> bool) -> DueOffers {
        let now = Instant::now();
        let queue = self.queue.lock();
        let free = queue.kept.iter().filter(|(sub, kept)| now < kept.heard + KEPT && !is_busy(sub));
        let (ready, later): (Vec<_>, Vec<_>) = free.partition(|(_, kept)| kept.due <= now);
        let mut ready: Vec<_> =
            ready.into_iter().map(|(sub, kept)| (kept.number, (*sub, kept.pool))).collect();
        ready.sort_unstable_by_key(|(number, _)| *number);
        DueOffers {
            now: ready.into_iter().map(|(_, sub)| sub).collect(),
            next: later.into_iter().map(|(_, kept)| kept.due).min(),
        }
    }

    /// Delays an offer, since the log said that its work must not begin before `wait` has passed.
    pub(crate) fn put_off(&self, sub: SubOperationId, wait: Duration) {
        if let Some(kept) = self.queue.lock().kept.get_mut(&sub) {
            kept.due = Instant::now() + wait;
            kept.unanswered = 0;
        }
    }

    /// Delays an offer after a claim without a reply: by 1, 2, 4, 8, then 16 s. It also goes behind
    /// all others, so that a group without a quorum does not hold up the work of other groups.
    pub(crate) fn back_off(&self, sub: SubOperationId) {
        let mut queue = self.queue.lock();
        let number = queue.next;
        queue.next += 1;
        if let Some(kept) = queue.kept.get_mut(&sub) {
            kept.due =
                Instant::now() + doubled(UNANSWERED_PAUSE, kept.unanswered.min(UNANSWERED_DOUBLINGS_MAX));
            kept.number = number;
            kept.unanswered += 1;
        }
    }

    /// Removes an offer whose work is done, as far as this node knows.
    pub(crate) fn forget(&self, sub: SubOperationId) {
        self.queue.lock().kept.remove(&sub);
    }
}

#[cfg(test)]
mod recorded_tests;
#[cfg(test)]
mod tests {
    use longshore_model::operations::OperationId;
    use longshore_model::partition::PartitionId;
    use tokio::time::advance;

    use super::*;

    fn offer(index: u64, wait_ms: u64) -> Offer {
        let operation = OperationId { index, position: 0, partition: PartitionId(1) };
        Offer { sub: SubOperationId { operation, index: 0 }, wait_ms, pool: Pool::Short }
    }

    fn no_offers() -> Arc<Offers> {
        Offers::new(NodeId(1), Formats::new(FormatLevel::LATEST))
    }

    fn due(offers: &Offers) -> Vec<u64> {
        offers.due(|_| false).now.iter().map(|(sub, _)| sub.operation.index).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn due_offers_keep_the_order_of_arrival() {
        let offers = no_offers();
        offers
            .receive(&wire::encode(&OfferMessage(vec![offer(5, 0), offer(3, 0), offer(4, 1_000)])))
            .unwrap();
        offers.changed().await;
        assert_eq!(due(&offers), [5, 3]);
        assert!(offers.due(|_| false).next.is_some());
        advance(Duration::from_millis(1_000)).await;
        assert_eq!(due(&offers), [5, 3, 4]);
        offers.put_off(offer(5, 0).sub, Duration::from_secs(3));
        offers.receive(&wire::encode(&OfferMessage(vec![offer(5, 0)]))).unwrap();
        assert_eq!(due(&offers), [3, 4], "a repeated offer does not overrule the log");
        offers.forget(offer(3, 0).sub);
        assert_eq!(offers.due(|sub| sub.operation.index == 4).now, []);
        advance(Duration::from_secs(3)).await;
        assert_eq!(due(&offers), [5, 4]);
    }

    #[tokio::test(start_paused = true)]
    async fn unanswered_claims_go_behind_the_others() {
        let offers = no_offers();
        offers.add_offers(vec![offer(1, 0), offer(2, 0)]);
        assert_eq!(due(&offers), [1, 2]);
        for pause_s in [1, 2, 4, 8, 16, 16] {
            offers.back_off(offer(1, 0).sub);
            for ms in [pause_s * 500, pause_s * 500 - 1] {
                advance(Duration::from_millis(ms)).await;
                offers.add_offers(vec![offer(1, 0), offer(2, 0)]);
            }
            assert_eq!(due(&offers), [2], "{pause_s} s");
            advance(Duration::from_millis(1)).await;
            assert_eq!(due(&offers), [2, 1], "{pause_s} s");
        }
        offers.put_off(offer(1, 0).sub, Duration::ZERO);
        offers.back_off(offer(1, 0).sub);
        advance(Duration::from_secs(1)).await;
        assert_eq!(due(&offers), [2, 1], "a reply resets the pause");
    }

    #[tokio::test(start_paused = true)]
    async fn offers_expire_and_are_limited() {
        let offers = no_offers();
        offers.add_offers((0..5_000).map(|index| offer(index, 0)).collect());
        assert_eq!(due(&offers).len(), KEPT_MAX);
        advance(KEPT / 2).await;
        offers.add_offers(vec![offer(0, 0)]);
        advance(KEPT / 2).await;
        assert_eq!(due(&offers), [0]);
        offers.add_offers(vec![offer(4_999, 0)]);
        assert_eq!(due(&offers), [0, 4_999]);
    }

    #[tokio::test(start_paused = true)]
    async fn recalled_work_is_returned_once() {
        let offers = no_offers();
        let sub = offer(1, 0).sub;
        offers.receive_recall(&wire::encode(&RecallMessage(vec![sub, sub]))).unwrap();
        offers.changed().await;
        assert_eq!(offers.recalled(), BTreeSet::from([sub]));
        assert!(offers.recalled().is_empty());
    }

    #[test]
    fn messages_survive_encoding_within_limits() {
        wire::tests::survives(&OfferMessage(vec![offer(1, 7); OFFERED_MAX]));
        wire::tests::survives(&RecallMessage(vec![offer(1, 7).sub; OFFERED_MAX]));
        let offers = no_offers();
        let many = wire::encode(&OfferMessage(vec![offer(1, 0); OFFERED_MAX + 1]));
        assert!(offers.receive(&many).unwrap_err().contains("65 offers"));
        let many = wire::encode(&RecallMessage(vec![offer(1, 0).sub; OFFERED_MAX + 1]));
        assert!(offers.receive_recall(&many).unwrap_err().contains("65 recalls"));
        assert!(due(&offers).is_empty() && offers.recalled().is_empty());
    }
}

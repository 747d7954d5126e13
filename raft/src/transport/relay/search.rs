//! Looks for a helper after a request has failed, and for the end of a detour.

use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::{join, select_ok, try_join_all};
use longshore_core::lineage::DataVersion;
use longshore_core::{NodeId, Runtime};

use super::message::{self, Cargo, Head};
use super::{CALL_LANES, Outlook, Relay, Way};
use crate::transport::Lane;
use crate::transport::gatekeeper::Gatekeeper;

/// Usual time limit of a probe and of a greeting, and the pause between two probes during a detour.
const PROBE_TIME: Duration = Duration::from_secs(1);
/// The direct link gets this head start. So a peer that was only slow gets no detour.
const HEAD_START: Duration = Duration::from_millis(150);
/// Helpers that are tried at a time. All nodes that need a dead peer try them for as long as it is
/// a member.
const HELPERS_TRIED: usize = 2;
/// The least time between two searches for one peer.
const SEARCH_PAUSE: Duration = Duration::from_millis(250);
/// Probes in a row that the direct link must answer to end a detour. One that flaps keeps it.
const GOOD_PROBES: u32 = 3;
const GENTLE_ATTEMPTS: u32 = 50;

impl Relay {
    /// Returns at once.
    pub(super) fn search(&self, peer: NodeId) {
        let Some(this) = self.this.upgrade().filter(|_| !self.closed.is_cancelled()) else { return };
        let is_new = {
            let mut state = self.state.write();
            !state.removed.contains(&peer) && state.searching.insert(peer)
        };
        if is_new {
            Runtime::run_task("search a way to a peer", async move {
                this.closed.run_until_cancelled(this.keep_way(peer)).await;
            });
        }
    }

    async fn keep_way(&self, peer: NodeId) {
        loop {
            let way = self.state.read().ways.get(&peer).cloned();
            if let Some(way) = way {
                way.ended.run_until_cancelled(self.watch(&way)).await;
                self.end_detours(|it| it.detour == way.detour);
                continue;
            }
            if !self.find_helper(peer).await {
                Runtime::sleep(SEARCH_PAUSE).await;
            }
            let mut state = self.state.write();
            if !state.ways.contains_key(&peer) {
                state.searching.remove(&peer);
                return;
            }
        }
    }

    /// On overloaded hosts a late answer says nothing about a link. Each change of a way fails the
    /// requests on it, and their repetitions would add to the load.
    fn time_limit(&self) -> Duration {
        PROBE_TIME + self.outlook().grace
    }

    async fn probe(&self, peer: NodeId) -> bool {
        self.ask(peer, Lane::Heartbeat, Head::Probe.with(&[]), self.time_limit()).await.is_ok()
    }

    /// Returns when the direct link works again, or the detour does not.
    async fn watch(&self, way: &Way) {
        let (peer, mut good) = (way.detour.peer, 0);
        while good < GOOD_PROBES && self.is_admitted(peer, way.starts.1) {
            let both = join(self.probe(peer), self.request_by(way, Lane::Heartbeat, &[], self.time_limit()));
            let ((is_direct, relayed), ()) = join(both, Runtime::sleep(PROBE_TIME)).await;
            if relayed.is_err() {
                return;
            }
            good = if is_direct { good + 1 } else { 0 };
        }
        tracing::info!(%peer, "the link to a peer works again");
        self.end_gently(way).await;
    }

    /// Ends a way at a moment at which all its calls have arrived, if one comes soon. A request that
    /// follows them on their lanes proves that.
    async fn end_gently(&self, way: &Way) {
        for _ in 0..GENTLE_ATTEMPTS {
            let before = way.calls.sent.load(Ordering::SeqCst);
            if try_join_all(CALL_LANES.map(|lane| self.request_by(way, lane, &[], self.time_limit())))
                .await
                .is_err()
            {
                return;
            }
            let mut state = self.state.write();
            if way.calls.sent.load(Ordering::SeqCst) == before && !way.ended.is_cancelled() {
                way.calls.have_arrived.store(true, Ordering::SeqCst);
                state.ways.remove(&way.detour.peer);
                way.ended.cancel();
                return;
            }
        }
    }

    /// Returns whether a detour has begun.
    async fn find_helper(&self, peer: NodeId) -> bool {
        let Outlook { mut helpers, grace } = self.outlook();
        let detours = self.detours();
        helpers.retain(|helper| *helper != peer && detours.iter().all(|it| it.peer != *helper));
        if helpers.is_empty() || self.is_connecting() {
            return false;
        }
        let first = Runtime::random_u64() as usize % helpers.len();
        helpers.rotate_left(first);
        let greeted = async {
            // Only a part of the grace, so that a detour still comes before the peer is suspected.
            Runtime::sleep(HEAD_START + grace / 4).await;
            let own = self.gatekeeper.shown()?;
            let greetings =
                helpers.iter().take(HELPERS_TRIED).map(|helper| Box::pin(self.greet(*helper, peer, own)));
            // The first probe may time out or be cancelled while the greetings are under way.
            let ((helper, start), _) = tokio::select! {
                biased;
                true = self.probe(peer) => return None,
                greeted = select_ok(greetings) => greeted.ok()?,
            };
            Some((helper, (own.start.id, start)))
        };
        tokio::select! {
            biased;
            true = self.probe(peer) => false,
            Some((helper, starts)) = greeted => {
                self.begin_detour(peer, helper, starts);
                true
            }
            else => false,
        }
    }

    /// Returns the helper and the id of the peer's start, if both gatekeepers agree.
    async fn greet(&self, helper: NodeId, peer: NodeId, own: DataVersion) -> Result<(NodeId, u64), ()> {
        let send = |cargo| self.forward((helper, peer), Lane::Heartbeat, (cargo, &[]), self.time_limit());
        let reply = send(Cargo::Hello(own)).await.map_err(drop)?;
        match message::decode::<Option<DataVersion>>(&reply).ok_or(())?.0 {
            Some(shown) if self.lets_in(peer, Some(shown)) => return Ok((helper, shown.start.id)),
            Some(_) => drop(send(Cargo::TurnedAway).await),
            None => self.claim_through(helper, peer),
        }
        Err(())
    }
}

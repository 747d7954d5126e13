//! What the relay does with incoming requests: as a helper, and at the end of a detour.

use std::time::Duration;

use bytes::Bytes;
use longshore_core::lineage::DataVersion;
use longshore_core::{NodeId, Runtime};

use super::Relay;
use super::message::{self, Cargo, Head, NOT_DELIVERED, RELAY_TAG};
use crate::transport::gatekeeper::{CLAIM_MAX_BYTES, Gatekeeper};
use crate::transport::{BoxFuture, Handler, Lane, Replier};

impl Relay {
    /// Lets the gatekeeper send a claim through the helper.
    pub(super) fn claim_through(&self, helper: NodeId, peer: NodeId) {
        self.state.write().claims.insert(peer, helper);
        self.gatekeeper.on_turned_away(peer);
    }

    fn deliver(
        &self,
        (helper, from): (NodeId, NodeId),
        lane: Lane,
        (cargo, body): (Cargo, Bytes),
        replier: Replier,
    ) {
        let refuse = |replier: Replier, why: &str| replier.refuse(format!("{NOT_DELIVERED}{why}"));
        let is_removed = self.state.read().removed.contains(&from);
        let Some(own) = self.gatekeeper.shown().filter(|_| !is_removed) else {
            return refuse(replier, "it is starting, or this node was removed");
        };
        match cargo {
            Cargo::Hello(_) if self.is_connecting() => refuse(replier, "it has just started"),
            Cargo::Hello(shown) => {
                let is_let_in = self.lets_in(from, Some(shown));
                self.state.write().greeters.extend(is_let_in.then_some(from));
                replier.reply(message::encode(is_let_in.then_some(own)).into());
            }
            Cargo::TurnedAway => {
                self.claim_through(helper, from);
                replier.reply(Bytes::new());
            }
            Cargo::Claim if body.len() > CLAIM_MAX_BYTES => refuse(replier, "the claim is too long"),
            Cargo::Claim => {
                let answer = self.gatekeeper.on_claim(from, body);
                Runtime::run_task("answer a relayed claim", async move {
                    match answer.await {
                        Ok(answer) => replier.reply(answer),
                        Err(why) => replier.refuse(why),
                    }
                });
            }
            Cargo::Request { from_start, to_start } => {
                let is_greeted = to_start == own.start.id && self.is_admitted(from, from_start);
                let is_first = is_greeted && self.state.write().greeters.remove(&from);
                if is_first {
                    self.begin_detour(from, helper, (to_start, from_start));
                }
                match is_greeted {
                    false => refuse(replier, "one of the two nodes has restarted"),
                    true if body.is_empty() => replier.reply(body),
                    true => self.handler.on_request(from, lane, body, replier),
                }
            }
        }
    }
}

impl Handler for Relay {
    fn on_request(&self, from: NodeId, lane: Lane, body: Bytes, replier: Replier) {
        if body.first() != Some(&RELAY_TAG) {
            return self.handler.on_request(from, lane, body, replier);
        }
        match Head::split(&body) {
            None => replier.refuse("cannot decode a message of the relay"),
            Some((Head::Probe, _)) => replier.reply(Bytes::new()),
            Some((Head::Deliver { from: sender, cargo }, body)) => {
                self.deliver((from, sender), lane, (cargo, body), replier)
            }
            Some((Head::Forward { to, timeout_ms, cargo }, body)) => {
                let timeout = Duration::from_millis(timeout_ms.into());
                let sent = self.ask(to, lane, Head::Deliver { from, cargo }.with(&body), timeout);
                Runtime::run_task("relay a request", async move {
                    match sent.await {
                        Ok(reply) => replier.reply(reply),
                        Err(error) => replier.refuse(message::refusal_of(error)),
                    }
                });
            }
        }
    }

    fn on_connection(&self, peer: NodeId, up: bool) {
        self.handler.on_connection(peer, up);
    }

    fn on_removed(&self, by: NodeId) {
        self.handler.on_removed(by);
    }
}

impl Gatekeeper for Relay {
    fn shown(&self) -> Option<DataVersion> {
        self.gatekeeper.shown()
    }

    fn lets_in(&self, peer: NodeId, shown: Option<DataVersion>) -> bool {
        let is_let_in = self.gatekeeper.lets_in(peer, shown);
        if let Some(shown) = shown.filter(|_| is_let_in) {
            self.admitted.lock().insert(peer, shown.start.id);
        }
        is_let_in
    }

    fn on_turned_away(&self, by: NodeId) {
        self.gatekeeper.on_turned_away(by);
    }

    fn on_claim(&self, from: NodeId, claim: Bytes) -> BoxFuture<Result<Bytes, String>> {
        self.gatekeeper.on_claim(from, claim)
    }
}

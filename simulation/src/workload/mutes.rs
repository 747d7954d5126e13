//! A client that mutes problems. Each reply lists all mutes, so that one that is lost gets noticed.

use longshore_api::types::{FleetHealth, MuteRequest, MuteView};

use super::calls::{Answer, Node, failed};
use super::client::SimClient;
use crate::observation::{Call, Outcome, Serial};

/// Nothing has these problems all the time, which does not matter: mutes name their node.
const CODES: [&str; 8] = [
    "engine-away",
    "disk-low",
    "disk-full",
    "memory-low",
    "clock-skew",
    "replica-closed",
    "too-many-replicas",
    "api-closed",
];
/// Nodes of every fleet. Each mute is of another node or problem.
const NODES: [&str; 3] = ["n1", "n2", "n3"];
const MUTES_MAX: usize = CODES.len() * NODES.len();
/// Longer than a run.
const FOR_MS: u64 = 20 * 24 * 3_600_000;

fn problem(serial: Serial) -> (&'static str, &'static str) {
    let at = serial as usize;
    (CODES[at % CODES.len()], NODES[at / CODES.len() % NODES.len()])
}

impl SimClient {
    /// `serial`: the number of mutes so far.
    pub(super) async fn mute_next(&mut self, serial: &mut Serial) {
        if *serial >= MUTES_MAX as Serial {
            return;
        }
        let now = *serial;
        *serial += 1;
        self.call("mute", Call::Mute { serial: now }, |node| mute(node, now)).await;
    }
}

async fn mute(node: Node, serial: Serial) -> Answer {
    let (code, of) = problem(serial);
    let request = MuteRequest { code: code.to_owned(), nodes: vec![of.to_owned()], for_ms: FOR_MS };
    match node.mute_problem(&request).await {
        Ok(FleetHealth { mutes, .. }) => {
            let nodes = match node.list_nodes().await {
                Ok(list) => list.nodes,
                Err(error) => return Outcome::Unknown(error.to_string()),
            };
            let is_of = |mute: &MuteView, serial: Serial| {
                let (code, of) = problem(serial);
                let named = nodes.iter().find(|node| node.id == of).map(|node| &node.name);
                mute.code == code && mute.node.as_ref() == named
            };
            let serials = 0..MUTES_MAX as Serial;
            Outcome::Muted(serials.filter(|serial| mutes.iter().any(|mute| is_of(mute, *serial))).collect())
        }
        Err(error) => failed(error),
    }
}

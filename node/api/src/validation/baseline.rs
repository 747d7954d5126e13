//! What earlier validations have measured. The fleet stores it as keys.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::fleet::Fleet;
use super::plan::Profile;
use crate::client::ClientError;
use crate::types::*;

pub const NAMESPACE: &str = "longshore-baseline";
/// Results that a baseline keeps, and needs for a verdict.
pub const RESULTS: usize = 7;

/// The result of a baseline phase.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Measurement {
    /// Equal for validations that can be compared.
    pub kind: String,
    /// The kind, for people.
    pub description: String,
    pub at_ms: u64,
    /// For each measure, its value in each round, in ms.
    pub rounds: BTreeMap<String, Vec<f64>>,
}

impl Measurement {
    /// One without rounds.
    pub(super) fn new(vitals: &Vitals, profile: Profile, at_ms: u64) -> Self {
        let minor = |node: &NodeVitals| node.version.split('.').take(2).collect::<Vec<_>>().join(".");
        let host = |node: &NodeVitals| {
            format!("{} processors, Linux {}, longshore {}", node.processors, node.kernel, minor(node))
        };
        let mut hosts: Vec<String> =
            vitals.nodes.iter().map(|node| format!("{}: {}", node.name, host(node))).collect();
        hosts.sort();
        let first = vitals.nodes.first().map(host).unwrap_or_default();
        let fleet = format!("{} profile, {} nodes", profile.name(), vitals.fleet_nodes);
        let kind = blake3::hash(format!("{fleet} {hosts:?}").as_bytes()).to_hex()[..12].to_owned();
        Self { kind, description: format!("{fleet}, {first}"), at_ms, rounds: BTreeMap::new() }
    }
}

/// The results in the value of a key. One that cannot be read has none.
pub fn decode(value: &[u8]) -> Vec<Measurement> {
    serde_json::from_slice(value).unwrap_or_default()
}

/// The baseline of a kind, oldest first.
pub async fn read(fleet: &dyn Fleet, kind: &str) -> Result<Vec<Measurement>, ClientError> {
    Ok(fleet.get(NAMESPACE, kind).await?.map(|found| decode(&found.value)).unwrap_or_default())
}

/// Replaces the baseline of a kind by the last [`RESULTS`] of these.
pub async fn write(fleet: &dyn Fleet, kind: &str, results: &[Measurement]) -> Result<(), ClientError> {
    let last = &results[results.len().saturating_sub(RESULTS)..];
    let value = serde_json::to_string(last).expect("plain structs encode as JSON");
    fleet.set(NAMESPACE, kind, value, KeyLifetime::Forever, KeyCondition::Always).await.map(drop)
}

//! Labels that record which attempt created a container.
//!
//! Docker does not support fencing tokens, and a node that restarts has no memory of its
//! containers. The node queries the group's log about the attempt in the labels, and so learns
//! which containers it may keep.

use std::collections::BTreeMap;

use longshore_core::NodeId;

use super::id::{OperationId, SubOperationId};

const FLEET: &str = "dev.longshore.fleet";
const NODE: &str = "dev.longshore.node";
const OPERATION: &str = "dev.longshore.operation";
const PART: &str = "dev.longshore.part";
const TOKEN: &str = "dev.longshore.token";
const NAME: &str = "dev.longshore.name";
const RUN: &str = "dev.longshore.run";
const COPY: &str = "dev.longshore.copy";

/// Ends the name of a container that has started beside the one that it replaces. It is renamed
/// when that one is gone.
pub const NEXT_SUFFIX: &str = ".next";

/// A copy of a kept run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, bincode::Encode, bincode::Decode)]
pub struct CopyId {
    /// The operation that started the run.
    pub run: OperationId,
    /// Counted from 0.
    pub copy: u32,
}

/// The attempt and sub-operation that created a container.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, bincode::Encode, bincode::Decode)]
pub struct Origin {
    pub sub: SubOperationId,
    pub token: u32,
    /// The copy that the container is, if its run is kept.
    pub kept: Option<CopyId>,
}

impl Origin {
    /// The labels for a container with this name that `node` creates.
    pub fn labels(&self, fleet: &str, node: NodeId, name: &str) -> BTreeMap<String, String> {
        let mut labels = BTreeMap::from([
            (FLEET.to_owned(), fleet.to_owned()),
            (NODE.to_owned(), node.to_string()),
            (OPERATION.to_owned(), self.sub.operation.to_string()),
            (PART.to_owned(), self.sub.index.to_string()),
            (TOKEN.to_owned(), self.token.to_string()),
            (NAME.to_owned(), name.to_owned()),
        ]);
        if let Some(CopyId { run, copy }) = self.kept {
            labels.insert(RUN.to_owned(), run.to_string());
            labels.insert(COPY.to_owned(), copy.to_string());
        }
        labels
    }

    /// The node that created a container. Two nodes may share an engine.
    pub fn made_by(labels: &BTreeMap<String, String>) -> Option<NodeId> {
        labels.get(NODE)?.strip_prefix('n')?.parse().ok().map(NodeId)
    }

    /// The name that a container should have, if it has another one.
    pub fn awaited_name<'a>(labels: &'a BTreeMap<String, String>, name: &str) -> Option<&'a str> {
        labels.get(NAME).map(String::as_str).filter(|own| name.strip_prefix(own) == Some(NEXT_SUFFIX))
    }

    /// Reads the labels of a container, if this fleet created it. The `name` must match its label:
    /// an image made with `docker commit` inherits the labels, and so do the user's own containers
    /// of that image.
    pub fn of(labels: &BTreeMap<String, String>, name: &str, fleet: &str) -> Option<Self> {
        if labels.get(FLEET)? != fleet
            || !matches!(name.strip_prefix(labels.get(NAME)?), Some("" | NEXT_SUFFIX))
        {
            return None;
        }
        let operation = labels.get(OPERATION)?.parse().ok()?;
        let index = labels.get(PART)?.parse().ok()?;
        let token = labels.get(TOKEN)?.parse().ok()?;
        let kept = match (labels.get(RUN), labels.get(COPY)) {
            (Some(run), Some(copy)) => Some(CopyId { run: run.parse().ok()?, copy: copy.parse().ok()? }),
            _ => None,
        };
        Some(Self { sub: SubOperationId { operation, index }, token, kept })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::container::LABEL_PREFIX;

    #[test]
    fn labels_identify_containers_of_the_own_fleet_only() {
        let run: OperationId = "op-3-4-5".parse().unwrap();
        for kept in [None, Some(CopyId { run, copy: 2 })] {
            let origin = Origin { sub: SubOperationId { operation: run, index: 7 }, token: 3, kept };
            let labels = origin.labels("f1", NodeId(3), "web.1");
            assert_eq!(
                (Origin::made_by(&labels), Origin::made_by(&BTreeMap::new())),
                (Some(NodeId(3)), None)
            );
            assert!(labels.keys().all(|key| key.starts_with(LABEL_PREFIX)));
            assert_eq!(Origin::of(&labels, "web.1", "f1"), Some(origin));
            assert_eq!(Origin::of(&labels, "web.1", "f2"), None, "another fleet's");
            assert_eq!(
                Origin::of(&labels, "mine", "f1"),
                None,
                "a container of an image made with `docker commit`"
            );
            let mut cut = labels.clone();
            cut.remove(TOKEN);
            assert_eq!(Origin::of(&cut, "web.1", "f1"), None);
        }
        assert_eq!(Origin::of(&BTreeMap::new(), "web.1", "f1"), None);
    }
}

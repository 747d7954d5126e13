//! What a session forgets when its project's data goes back to Compose, or is deleted. Since release
//! 0.29.0.

use bincode::{Decode, Encode};
use longshore_core::machine::LogTime;
use longshore_core::{FormatLevel, NodeId};

use super::job::JobId;
use super::names::generation_name;
use super::record::{Generations, RETAINED_MS};
use super::table::Stored;

/// A step with which the fleet gives up the data of a removed project.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum Parting {
    /// `node` is about to copy the data into `destinations`, which must not expire from now on.
    /// `temporary` volumes expire, in case nobody finishes.
    Begin { node: NodeId, destinations: Vec<String>, temporary: Vec<String> },
    /// `node` has these `volumes` under the names that users gave them. The `originals` expire.
    HandedBack { node: NodeId, volumes: Vec<String>, originals: Vec<(NodeId, String)> },
    /// All nodes have deleted the data, except those that are `away` and have only replaced
    /// volumes. A later project gets other names for the `renamed` ones, so it cannot use those.
    Deleted { away: Vec<NodeId>, renamed: Vec<String> },
}

impl Stored {
    pub(super) fn give_up_data(&mut self, parting: &Parting, id: JobId, now: LogTime, level: FormatLevel) {
        self.adopt_previous();
        let tomorrow = LogTime(now.0 + RETAINED_MS);
        match parting {
            Parting::Begin { node, destinations, temporary } => {
                for volume in destinations {
                    self.forget(*node, volume);
                }
                self.session.retain_volumes(*node, temporary.clone(), tomorrow);
            }
            Parting::HandedBack { node, volumes, originals } => {
                let session = &mut self.session;
                session.volumes.retain(|given, _| {
                    longshore_core::mutant!("keep-the-generation-after-a-hand-back" => return true);
                    !volumes.contains(given)
                });
                session.folders.retain(|given, _| !volumes.contains(given));
                for (node, volume) in originals {
                    session.retain_volumes(*node, vec![volume.clone()], tomorrow);
                }
                session.home = Some(*node);
                session.drop_warm(now);
            }
            Parting::Deleted { away, renamed } => {
                self.archive.clear();
                let session = &mut self.session;
                session.retained.retain(|old| away.contains(&old.node));
                session.retained.iter_mut().for_each(|old| old.until = Some(now));
                let generation = session.switches + 1;
                let fresh = |given: &String| (given.clone(), generation_name(given, generation, id, level));
                session.volumes = renamed.iter().map(fresh).collect();
                session.folders.clear();
                session.set_aside.clear();
                **session.generations = Generations::default();
                session.home = None;
                session.drop_warm(now);
            }
        }
        self.session.changed = now;
    }
}

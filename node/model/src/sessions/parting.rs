//! What a session forgets when its project's data goes back to Compose, or is deleted. Since release
//! 0.29.0.

use bincode::{Decode, Encode};
use longshore_core::machine::LogTime;
use longshore_core::{FormatLevel, NodeId};

use super::job::JobId;
use super::names::generation_name;
use super::point::{Point, PointReason};
use super::record::{Generations, RETAINED_MS, Retained, Session};
use super::table::Stored;
use crate::container::volume_folder;

/// A step with which the fleet gives up the data of a removed project.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum Parting {
    /// `node` is about to copy the data into `destinations`, which must not expire from now on.
    /// `temporary` volumes expire, in case the command is interrupted.
    Begin { node: NodeId, destinations: Vec<String>, temporary: Vec<String> },
    /// `node` has these `volumes` under the names that users gave them. The `originals` expire.
    HandedBack { node: NodeId, volumes: Vec<String>, originals: Vec<(NodeId, String)> },
    /// All nodes have deleted the data, except those that are `away` and have only replaced
    /// volumes. A later project gets other names for the `renamed` ones, so it cannot use those.
    /// The `kept` volumes and folders stay on record, by the names that users gave them.
    Deleted { away: Vec<NodeId>, renamed: Vec<String>, kept: Vec<String> },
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
            }
            Parting::Deleted { away, renamed, kept } => {
                self.archive.clear();
                let session = &mut self.session;
                let keeps_folders = kept.iter().any(|given| volume_folder(given).is_some());
                let stays = |old: &Retained| keeps_folders && volume_folder(&old.volume).is_some();
                session.retained.retain(|old| away.contains(&old.node) || stays(old));
                session.retained.iter_mut().filter(|old| !stays(old)).for_each(|old| old.until = Some(now));

                let generation = session.switches + 1;
                let fresh = |given: &String| (given.clone(), generation_name(given, generation, id, level));
                session.volumes.retain(|given, _| kept.contains(given));
                session.volumes.extend(renamed.iter().map(fresh));
                session.folders.retain(|given, _| kept.contains(given));
                session.set_aside.clear();
                **session.generations = Generations::default();
                session.home.take_if(|_| kept.is_empty());
                session.disown_points(now);
            }
        }
        self.session.changed = now;
    }
}

impl Session {
    /// The newest intact point of the data that `down --volumes` has deleted.
    pub fn last_before_deletion(&self) -> Option<&Point> {
        let deleted = self.points.iter().filter(|it| it.reason == PointReason::Deleted && !it.is_damaged);
        deleted.max_by_key(|point| point.unix_ms)
    }

    /// The points of deleted data are no backups of a later project. Like imports they can be
    /// restored, and the newest never expires. No failover takes one unless a user names it.
    fn disown_points(&mut self, now: LogTime) {
        for point in self.points.iter_mut().filter(|point| point.reason.has_data()) {
            point.reason = PointReason::Deleted;
            point.label.get_or_insert_with(|| "before down --volumes".to_owned());
        }
        self.backup.last_points.clear();
        self.failover.iter_mut().for_each(|auto| auto.points_from = now);
        self.last_attempt = None;
    }
}

//! What a session forgets when its project's data goes back to Compose, or is deleted. Since
//! release 0.29.0.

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
    /// Applies one step with which the fleet hands a removed project's data back to Compose, or
    /// deletes it. `id` is the command's place in the log.
    pub(super) fn give_up_data(&mut self, parting: &Parting, id: JobId, now: LogTime, level: FormatLevel) {
        // Converts the undo record of a release before 0.26.0, if there is one.
        self.adopt_previous();
        let tomorrow = LogTime(now.0 + RETAINED_MS);
        match parting {
            Parting::Begin { node, destinations, temporary } => {
                // The destinations must not expire, so they leave the list of retained volumes.
                for volume in destinations {
                    self.forget(*node, volume);
                }
                self.session.retain_volumes(*node, temporary.clone(), tomorrow);
            }
            Parting::HandedBack { node, volumes, originals } => {
                // These volumes have their given names again.
                let session = &mut self.session;
                session.volumes.retain(|given, _| {
                    // Planted bug: a later deploy ignores the volumes that Compose has used.
                    longshore_core::mutant!("keep-the-generation-after-a-hand-back" => return true);
                    !volumes.contains(given)
                });
                session.folders.retain(|given, _| !volumes.contains(given));

                // The volumes from which the data was copied stay until `tomorrow`.
                for (node, volume) in originals {
                    session.retain_volumes(*node, vec![volume.clone()], tomorrow);
                }
                session.home = Some(*node);
            }
            Parting::Deleted { away, renamed, kept } => {
                // No undo can return to the deleted volumes. Only `kept` ones stay on record.
                self.archive.clear();
                let session = &mut self.session;
                session.drop_retained_after_deletion(away, kept, now);
                session.forget_all_volumes_but(kept);
                session.drop_deleted_images();

                // New names, so that a later project cannot mount what an absent node still has.
                for given in renamed {
                    let on_engine = generation_name(given, session.switches + 1, id, level);
                    session.volumes.insert(given.clone(), on_engine);
                }
                session.disown_points(now);
            }
        }
        self.session.changed = now;
    }
}

impl Session {
    /// The newest intact point of the data that `down --volumes` has deleted.
    pub fn last_before_deletion(&self) -> Option<&Point> {
        let deleted =
            self.points.iter().filter(|point| point.reason == PointReason::Deleted && !point.is_damaged);
        deleted.max_by_key(|point| point.unix_ms)
    }

    /// Forgets the retained volumes that their nodes have deleted. Those on nodes that are `away`
    /// expire at once. If any folder is `kept`, all retained folders stay as they are.
    fn drop_retained_after_deletion(&mut self, away: &[NodeId], kept: &[String], now: LogTime) {
        let keeps_folders = kept.iter().any(|given| volume_folder(given).is_some());
        let stays = |old: &Retained| keeps_folders && volume_folder(&old.volume).is_some();
        self.retained.retain(|old| away.contains(&old.node) || stays(old));
        for old in &mut self.retained {
            if !stays(old) {
                old.until = Some(now);
            }
        }
    }

    /// Forgets all earlier generations, and the volumes and folders whose given names are not
    /// `kept`.
    fn forget_all_volumes_but(&mut self, kept: &[String]) {
        self.volumes.retain(|given, _| kept.contains(given));
        self.folders.retain(|given, _| kept.contains(given));
        self.set_aside.clear();
        **self.generations = Generations::default();
        if kept.is_empty() {
            self.home = None;
        }
    }

    /// Discards the mirrored images in which no volume is kept or retained.
    fn drop_deleted_images(&mut self) {
        let Self { mirroring, volumes, retained, .. } = self;
        mirroring.drop_volumes(|node, name| {
            let is_retained = retained.iter().any(|old| old.node == node && old.volume == name);
            !is_retained && volumes.values().all(|kept| kept != name)
        });
    }

    /// Marks the points with volumes as points of deleted data, so that they do not count as
    /// backups of a later project with this name. Like imported points they can be restored, and
    /// the newest never expires. No failover takes one unless a user names it.
    fn disown_points(&mut self, now: LogTime) {
        for point in self.points.iter_mut().filter(|point| point.reason.has_data()) {
            point.reason = PointReason::Deleted;
            point.label.get_or_insert_with(|| "before down --volumes".to_owned());
        }
        // Forgets which points the fleet has pinned as the last ones with a volume's data.
        self.backup.last_points.clear();
        if let Some(auto) = &mut self.failover {
            // No automatic failover uses a point from before this time.
            auto.points_from = now;
        }
        // The last attempt at a backup does not count for a later project either.
        self.last_attempt = None;
    }
}

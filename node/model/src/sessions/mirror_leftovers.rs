//! What a session forgets of its mirrored images when nodes are gone, or its log is. Since release
//! 0.30.0.

use longshore_core::NodeId;
use longshore_core::machine::LogTime;

use super::command::SessionChange;
use super::mirror::{MirrorChange, Mirroring};
use super::record::Session;

impl Session {
    /// The changes that forget the copies and faults of former members, which report nothing any
    /// more. The present image stays: its mirror may take over.
    pub fn forget_copies_on(&self, is_gone: impl Fn(NodeId) -> bool) -> Vec<SessionChange> {
        let discarded = self.mirroring.discarded.iter().map(|old| old.member);
        let gone = discarded.filter(|member| is_gone(NodeId(member.node)));
        let mut changes =
            Vec::from_iter(gone.map(|member| SessionChange::Mirror(MirrorChange::Forget(member.copy))));

        for image in &self.mirroring.images {
            let home = image.home();
            // A rebuild has no list of retained volumes, so their expiry would not reach these.
            if is_gone(home) && !self.uses_image(image) && self.job.is_none() {
                let forget = |volume: &String| SessionChange::Forget { node: home, volume: volume.clone() };
                changes.extend(image.volumes.keys().map(forget));
                continue;
            }
            for &node in image.faults.keys().filter(|node| is_gone(**node) && image.copy_on(**node).is_none())
            {
                changes.push(SessionChange::Mirror(MirrorChange::Fault {
                    image: image.id(),
                    node,
                    fault: None,
                }));
            }
        }
        changes
    }
}

impl Mirroring {
    /// Replaces the times of another log, which mean nothing in this one.
    pub(crate) fn restart_times(&mut self, now: LogTime) {
        for image in &mut self.images {
            image.since = now;
            image.faults.values_mut().for_each(|(_, at)| *at = now);
        }
        if let Some(failed) = &mut self.failed_conversion {
            failed.ended = now;
        }
    }
}

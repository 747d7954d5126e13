//! What a session forgets of its volumes and images when nodes are gone, or its log is. Since release
//! 0.30.0.

use longshore_core::NodeId;
use longshore_core::machine::LogTime;

use super::command::SessionChange;
use super::mirror::{Member, MirrorChange, Mirroring};
use super::record::{Retained, RetainedGeneration, Session};

impl Session {
    /// The mirror that a failover to a point has left with a generation. It can have the writes
    /// that were set aside.
    pub fn leftover_mirror(&self, generation: &RetainedGeneration) -> Option<Member> {
        let home = generation.home?;
        generation.volumes.values().find_map(|volume| self.image_with(home, volume)?.record.mirror)
    }

    /// The changes that forget the retained volumes, copies and faults of former members, which
    /// report nothing any more. The present image stays, since its mirror may take over. A retained
    /// one stays until it expires, if a member has its mirror: that may be the last copy.
    pub fn forget_former_members(
        &self,
        is_gone: impl Fn(NodeId) -> bool,
        now: LogTime,
    ) -> Vec<SessionChange> {
        let has_a_copy = |old: &Retained| {
            let mirror = self.image_with(old.node, &old.volume).and_then(|image| image.mirror());
            mirror.is_some_and(|node| !is_gone(node)) && old.until > Some(now)
        };
        // A volume without `until` is one that the session's job is filling.
        let is_lost = |old: &&Retained| old.until.is_some() && is_gone(old.node) && !has_a_copy(old);
        let forget = |old: &Retained| SessionChange::Forget { node: old.node, volume: old.volume.clone() };

        let mut changes = self.forget_copies_on(&is_gone);
        changes.extend(self.retained.iter().filter(is_lost).map(forget));
        changes
    }

    fn forget_copies_on(&self, is_gone: impl Fn(NodeId) -> bool) -> Vec<SessionChange> {
        let discarded = self.mirroring.discarded.iter().map(|old| old.member);
        let gone = discarded.filter(|member| is_gone(NodeId(member.node)));
        let mut changes =
            Vec::from_iter(gone.map(|member| SessionChange::Mirror(MirrorChange::Forget(member.copy))));

        for image in &self.mirroring.images {
            let home = image.home();
            // A rebuild has no list of retained volumes, so their expiry would not reach these.
            let is_listed = |old: &Retained| old.node == home && image.volumes.contains_key(&old.volume);
            let is_unlisted = !self.uses_image(image) && !self.retained.iter().any(is_listed);
            if is_gone(home) && is_unlisted && self.job.is_none() {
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

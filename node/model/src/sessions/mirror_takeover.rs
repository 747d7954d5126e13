//! When a mirror takes over without a loss: by an automatic failover, or in a move that swaps the
//! roles. Since release 0.30.0.

use longshore_core::NodeId;
use longshore_core::machine::LogTime;

use super::job::{DataJob, Task};
use super::mirror::{CopyFaultKind, MirroredImage};
use super::record::{AutoFailover, Retained, RetainedGeneration, Session};
use crate::operations::Kept;

/// The `max_loss` of a project that has only `mirror: true`. No point is ever that recent.
pub const NO_LOSS_MS: u64 = 0;
/// A drain repeats a failed move within this time.
const FAILURE_COUNTS_MS: u64 = 180_000;

impl AutoFailover {
    /// Whether only a mirror in sync may take over, and never a point.
    pub fn allows_no_loss(&self) -> bool {
        self.max_loss_ms == NO_LOSS_MS
    }
}

impl MirroredImage {
    /// The mirror's node, if the record calls it in sync and its host has reported no fault.
    pub fn mirror_in_sync(&self) -> Option<NodeId> {
        self.mirror().filter(|node| self.record.in_sync && self.fault_of(*node).is_none())
    }

    /// The same, if the home cannot have gone on alone without the log's knowledge.
    fn lossless_mirror(&self) -> Option<NodeId> {
        // Planted bug: the fleet promotes the mirror of a home that can release itself.
        longshore_core::mutant!("fail-over-in-the-manual-mode" => return self.mirror_in_sync());
        if self.record.may_promote() { self.mirror_in_sync() } else { None }
    }
}

impl Session {
    /// The node with the mirror of `runs`, in sync or not, unless it has reported a fault.
    pub fn mirror_host(&self, runs: &[&Kept]) -> Option<NodeId> {
        let image = self.present_image(runs)?;
        image.mirror().filter(|node| image.fault_of(*node).is_none())
    }

    /// The node that has every write which `runs` have synced, even if their host is cut off.
    pub fn lossless_mirror(&self, runs: &[&Kept]) -> Option<NodeId> {
        self.whole_image(runs)?.lossless_mirror()
    }

    /// Whether an automatic failover goes to a mirror that loses nothing, and so has a short wait.
    pub fn fails_over_to_its_mirror(&self) -> bool {
        let restores_a_point =
            |job: &DataJob| matches!(job.task, Task::AutoFailover { .. }) && !job.is_promotion();
        if self.job.as_ref().is_some_and(restores_a_point) {
            return false;
        }
        self.mirroring.images.iter().any(|image| self.uses_image(image) && image.lossless_mirror().is_some())
    }

    /// The node to which a move needs to copy nothing. Soon after such a move has failed, the next
    /// one copies the data, which also brings along what the mirror's host may lack. A mirror that
    /// has caught up since gets one more attempt: a host that shuts down has no time for a copy.
    pub fn swap_target(&self, runs: &[&Kept], now: LogTime) -> Option<NodeId> {
        self.mirror_setting()?;
        let image = self.whole_image(runs)?;
        let mirror = image.mirror_in_sync()?;

        let moves = self.ended.iter().rev().filter(|job| job.task == Task::Move && !*job.is_conversion);
        let mut failures = moves.take_while(|job| job.target == mirror && job.error.is_some());
        // The failure before it counts at any age, since a slow attempt can outlast that time.
        let recent_failure = failures.next().filter(|job| now.0 < job.ended.0 + FAILURE_COUNTS_MS);
        let Some(last_failure) = recent_failure else { return Some(mirror) };
        let has_caught_up = image.since > last_failure.ended;
        (has_caught_up && failures.next().is_none()).then_some(mirror)
    }

    /// The generation that the promotion of a mirror has left on the former home, if that
    /// promotion was the last switch.
    pub fn generation_before_the_promotion(&self) -> Option<&RetainedGeneration> {
        let start = self.generations.start.as_ref().filter(|start| start.is_lossless_promotion())?;
        let is_in_an_image = |generation: &RetainedGeneration, node| {
            generation.volumes.values().any(|volume| self.image_with(node, volume).is_some())
        };
        self.generations.retained.iter().rfind(|generation| {
            generation.replaced_ms == Some(start.unix_ms)
                && generation.home.is_some_and(|node| is_in_an_image(generation, node))
        })
    }

    /// The same, while no point has later data. If the present home is lost, nothing else has
    /// those writes. So its host keeps it past its expiry while that home is silent.
    pub fn last_resort(&self) -> Option<&RetainedGeneration> {
        let saved_ms = self.newest().map(|point| point.unix_ms);
        self.generation_before_the_promotion().filter(|generation| saved_ms < generation.replaced_ms)
    }

    /// The retained generations of which a point can be made.
    pub fn savable_generations(&self, now: LogTime) -> impl Iterator<Item = &RetainedGeneration> {
        let overdue = self.last_resort().filter(|generation| generation.until <= now);
        self.generations.available(now).chain(overdue)
    }

    /// Whether an image has become [spare](MirroredImage::is_spare) after `time`. It takes up its
    /// room until the next point.
    pub fn has_spare_image_since(&self, time: LogTime) -> bool {
        self.mirroring.images.iter().any(|image| *image.is_spare && image.since > time)
    }

    /// Lets the [spare](MirroredImage::is_spare) images expire, once the project is healthy on its
    /// new home and has a point from there. Their hosts need the room for a new mirror. Without
    /// points, an image stays until that mirror is in sync, or its host has reported a lack.
    pub(super) fn expire_spare_images(&mut self, now: LogTime) {
        if self.job.is_some() {
            return;
        }
        let newest = self.newest().map(|point| point.taken);
        let present = || self.mirroring.images.iter().filter(|image| self.uses_image(image));
        let is_needless = |image: &&MirroredImage| {
            let lacks_room = |new: &MirroredImage| {
                new.fault_of(image.home()).is_some_and(|fault| fault.kind == CopyFaultKind::Host)
            };
            let has_successor = match self.policy {
                Some(_) => newest > Some(image.since),
                None => present().any(|new| new.record.in_sync || lacks_room(new)),
            };
            *image.is_spare && image.superseded.is_none() && has_successor
        };
        let needless = Vec::from_iter(self.mirroring.images.iter().filter(is_needless).cloned());

        for image in needless {
            let node = image.home();
            for old in &mut self.retained {
                if old.node == node && image.volumes.contains_key(&old.volume) {
                    old.until = old.until.min(Some(now));
                }
            }
            for generation in &mut self.generations.retained {
                if image.volumes.keys().any(|volume| generation.has(node, volume)) {
                    generation.until = generation.until.min(now);
                }
            }
        }
    }

    /// The retained volumes on `node` that have expired from `earliest` until `now`. Those of a
    /// spare image with a later point count however early they have expired: their host has often
    /// just rebooted, and needs the room for a mirror.
    pub fn expired_volumes(
        &self,
        node: NodeId,
        earliest: LogTime,
        now: LogTime,
        responds: impl Fn(NodeId) -> bool,
    ) -> Vec<&Retained> {
        let newest = self.newest().map(|point| point.taken);
        let needed = if self.home.is_some_and(responds) { None } else { self.last_resort() };
        let is_expired = |old: &&Retained| {
            if needed.is_some_and(|generation| generation.has(node, &old.volume)) {
                return false;
            }
            let image = self.image_with(node, &old.volume);
            let is_replaced = image.is_some_and(|image| *image.is_spare && newest > Some(image.since));
            old.until.is_some_and(|until| until <= now && (earliest <= until || is_replaced))
        };
        self.retained.iter().filter(|old| old.node == node).filter(is_expired).collect()
    }

    /// Call it at the end of each job. An image is no spare one if the project has not come up on
    /// its mirror, or has returned to it.
    pub(super) fn keep_needed_images(&mut self, job: &DataJob, has_failed: bool) {
        let is_in_doubt = has_failed && job.is_promotion();
        for index in 0..self.mirroring.images.len() {
            if is_in_doubt || self.uses_image(&self.mirroring.images[index]) {
                *self.mirroring.images[index].is_spare = false;
            }
        }
    }
}

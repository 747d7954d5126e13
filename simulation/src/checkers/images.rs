//! Checks the images that the fleet stores, by the bytes on the disks. The operator's commands say
//! which are needed; the fleet's own list does not count. The rules:
//!
//! - A needed image that was once stored keeps its record, and an intact copy on some disk, unless
//!   faults have hit all its holders.
//! - A holder is released only when three others have a copy.
//! - No node removes an image that the user has pulled.
//! - Without faults, one host pulls for all.
//! - Liveness: after the faults, needed images get their copies, the others leave disks and
//!   engines, and a rollback works with empty engines and without the registry.

use std::collections::{BTreeMap, BTreeSet};

use super::unsafe_at;
use crate::observation::images::{COPIES, ImageEvent, USER_REPOSITORY};
use crate::observation::{Checker, HostId, Observation, Property, Seen, Verified, Violation};

const NAME: &str = "images";

/// Checks that the disks hold the images that the operator's commands need.
#[derive(Debug, Default)]
pub struct Images {
    needed: BTreeSet<String>,
    on_disks: BTreeMap<HostId, BTreeSet<String>>,
    /// For each image on record, the last holders that had synced it.
    holders: BTreeMap<String, BTreeSet<HostId>>,
    /// Hosts on which a fault has destroyed blobs.
    damaged: BTreeSet<HostId>,
    pulls: BTreeMap<String, u64>,
    /// Images that were needed and stored, and those of them that faults left without a copy.
    watched: BTreeSet<String>,
    destroyed: BTreeSet<String>,
    loads: u64,
    releases: u64,
    deletions: u64,
}

impl Images {
    fn has_copy(&self, host: HostId, image: &str) -> bool {
        self.on_disks.get(&host).is_some_and(|images| images.contains(image))
    }

    fn check_copies(&mut self) -> Result<(), String> {
        for (image, holders) in self.holders.iter().filter(|(image, _)| self.needed.contains(*image)) {
            self.watched.insert(image.clone());
            if self.on_disks.values().any(|images| images.contains(image)) {
                continue;
            }
            if let Some(host) = holders.difference(&self.damaged).next() {
                return Err(format!(
                    "{image} is needed, but no disk has it; no fault has hit its holder, host {host}"
                ));
            }
            self.destroyed.insert(image.clone());
        }
        Ok(())
    }

    fn check_release(
        &mut self,
        image: &str,
        host: HostId,
        holders: &BTreeMap<HostId, bool>,
    ) -> Result<(), String> {
        self.releases += 1;
        let may_count = |other: &&HostId| self.has_copy(**other, image) || self.damaged.contains(other);
        match holders.keys().filter(may_count).count() {
            COPIES.. => Ok(()),
            copies => {
                Err(format!("host {host} no longer holds {image}, but only {copies} other holders have it"))
            }
        }
    }

    fn event(&mut self, event: &ImageEvent) -> Result<(), String> {
        match event {
            ImageEvent::Needed(images) => self.needed.clone_from(images),
            ImageEvent::Copies { host, images, is_fault } => {
                self.damaged.extend(is_fault.then_some(*host));
                self.on_disks.insert(*host, images.clone());
            }
            ImageEvent::Holders { image, holders, released } => {
                released.iter().try_for_each(|host| self.check_release(image, *host, holders))?;
                let synced = BTreeSet::from_iter(holders.keys().copied().filter(|host| holders[host]));
                self.holders.extend((!synced.is_empty()).then(|| (image.clone(), synced)));
            }
            ImageEvent::Forgotten { image } if self.needed.contains(image) => {
                return Err(format!("{image} is needed, but the fleet has dropped its record"));
            }
            ImageEvent::Forgotten { image } => {
                self.deletions += u64::from(self.holders.remove(image).is_some())
            }
            ImageEvent::Loaded { error, .. } => self.loads += u64::from(error.is_none()),
            ImageEvent::Removed { host, image } if image.starts_with(USER_REPOSITORY) => {
                return Err(format!("the node of host {host} has removed the user's image {image}"));
            }
            ImageEvent::Spread { image } => match self.pulls.get(image).copied().unwrap_or(0) {
                1 => {}
                pulls => {
                    return Err(format!("{image} was pulled {pulls} times, although there was no fault"));
                }
            },
            ImageEvent::Removed { .. } | ImageEvent::Stuck(_) => {}
        }
        self.check_copies()
    }
}

impl Checker for Images {
    fn name(&self) -> &'static str {
        NAME
    }

    fn see(&mut self, observation: &Observation) -> Result<(), Violation> {
        let is_unsafe = |what: String| unsafe_at(NAME, observation.at_ns, what);
        match &observation.seen {
            Seen::Image(ImageEvent::Stuck(what)) => {
                Err(Violation { promise: Property::Liveness, ..is_unsafe(what.clone()) })
            }
            Seen::Image(event) => self.event(event).map_err(is_unsafe),
            Seen::Wiped { host } => {
                let emptied = ImageEvent::Copies { host: *host, images: BTreeSet::new(), is_fault: true };
                self.event(&emptied).map_err(is_unsafe)
            }
            Seen::PullBegan { image, .. } => {
                *self.pulls.entry(image.clone()).or_default() += 1;
                Ok(())
            }
            _ => Ok(()),
        }
    }

    fn finish(&mut self) -> Result<Verified, Violation> {
        let (kept, destroyed) = (self.watched.len() - self.destroyed.len(), self.destroyed.len());
        let unstored = self.needed.difference(&self.watched).count();
        let Self { loads, releases, deletions, .. } = self;
        let claim = format!(
            "{kept} needed images always had a copy, faults destroyed {destroyed}, {unstored} were never stored; \
             {loads} loads, {releases} replaced holders, {deletions} deletions"
        );
        Ok(Verified { checker: NAME.into(), claim, events: kept as u64, undecided: 0 })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const IMAGE: &str = "app:1";

    fn disk(host: HostId, has_copy: bool, is_fault: bool) -> ImageEvent {
        ImageEvent::Copies {
            host,
            images: has_copy.then(|| IMAGE.to_owned()).into_iter().collect(),
            is_fault,
        }
    }

    fn holders(hosts: &[HostId], released: Option<HostId>) -> ImageEvent {
        let (holders, released) =
            (hosts.iter().map(|host| (*host, true)).collect(), released.into_iter().collect());
        ImageEvent::Holders { image: IMAGE.to_owned(), holders, released }
    }

    /// Before these events, the image is needed, and hosts 1 and 2 hold it.
    fn is_allowed(events: &[ImageEvent]) -> bool {
        let (mut checker, needed) = (Images::default(), ImageEvent::Needed([IMAGE.to_owned()].into()));
        for event in [needed, disk(1, true, false), disk(2, true, false), holders(&[1, 2], None)] {
            checker.event(&event).unwrap();
        }
        events.iter().all(|event| checker.event(event).is_ok())
    }

    #[test]
    fn only_faults_may_take_the_last_copy_of_a_needed_image() {
        assert!(is_allowed(&[disk(1, false, true), disk(2, false, true)]));
        assert!(!is_allowed(&[disk(1, false, true), disk(2, false, false)]));
        assert!(!is_allowed(&[disk(1, false, false), disk(2, false, true)]));
        let (unneeded, forgotten) =
            (ImageEvent::Needed(BTreeSet::new()), || ImageEvent::Forgotten { image: IMAGE.to_owned() });
        assert!(!is_allowed(&[forgotten()]));
        assert!(is_allowed(&[unneeded, disk(1, false, false), disk(2, false, false), forgotten()]));
    }

    #[test]
    fn release_is_judged_by_the_disks() {
        let release =
            |has_copy| [disk(3, true, false), disk(4, has_copy, false), holders(&[2, 3, 4], Some(1))];
        assert!(is_allowed(&release(true)));
        assert!(!is_allowed(&release(false)));
    }
}

//! Which images are on the disks of the hosts, whatever the nodes say, and what the control group
//! has on record.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use longshore_core::NodeId;
use longshore_model::control::ControlState;
use longshore_model::layers::{Content, ImageRecord, Listing, StoredImages};
use longshore_node::ports::ReplicaView;

use super::World;
use crate::disk::HostDisk;
use crate::event;
use crate::observation::Seen;
use crate::observation::images::{Holdings, ImageEvent, version_of};
use crate::plan::HostId;
use crate::runtime::sleep_global;

const LOOK_INTERVAL: Duration = Duration::from_millis(200);

type Digest = [u8; 32];

/// What is remembered between two looks.
#[derive(Debug, Default)]
pub(super) struct ImageWatch {
    /// The image and the blobs of each listing that any disk has had, including itself.
    listings: BTreeMap<Digest, (String, BTreeSet<Digest>)>,
    /// See [`HostDisk::renames_and_removals`].
    changes: BTreeMap<HostId, u64>,
    hosts: BTreeMap<NodeId, HostId>,
    /// The newest that any replica has applied.
    records: StoredImages,
}

impl ImageWatch {
    /// The images whose blobs are all intact, and all intact blobs.
    fn read(&mut self, disk: &HostDisk) -> (BTreeSet<String>, BTreeSet<Digest>) {
        let blobs = disk.intact_layers();
        for (digest, bytes) in &blobs {
            if !self.listings.contains_key(digest)
                && let Some(listing) = Listing::from_bytes(bytes)
            {
                let parts = listing.layers.iter().map(|layer| layer.blob.digest).chain([*digest]);
                self.listings.insert(*digest, (version_of(&listing.config), parts.collect()));
            }
        }
        let blobs = BTreeSet::from_iter(blobs.into_keys());
        let whole = self.listings.values().filter(|(_, parts)| parts.is_subset(&blobs));
        (whole.map(|(image, _)| image.clone()).collect(), blobs)
    }

    /// All hosts have the same platform. `None` also if the listing vanished before any look.
    fn content_of<'a>(&self, record: &'a ImageRecord) -> Option<(String, &'a Content)> {
        let (_, content) = record.contents().next()?;
        Some((self.listings.get(&content.listing.digest)?.0.clone(), content))
    }

    fn compare(&mut self, state: &ControlState) -> Vec<ImageEvent> {
        let (before, mut events) = (std::mem::replace(&mut self.records, state.images.clone()), Vec::new());
        for (key, record) in state.images.all().filter(|(key, record)| before.get(key) != Some(*record)) {
            for variant in record.variants.values() {
                let (claim, failures, unneeded) = (variant.claim, &variant.failures, record.unneeded_since);
                event!("record {key} claim {claim:?} failures {failures:?} unneeded {unneeded:?}");
            }
            let Some((image, content)) = self.content_of(record) else { continue };
            let earlier = before.get(key).into_iter().flat_map(|it| it.contents());
            let copies =
                earlier.filter(|(_, it)| it.listing == content.listing).flat_map(|(_, it)| it.copies());
            let is_member = |node: &NodeId| state.membership.members().any(|it| it.id == *node);
            let released = copies.filter(|node| is_member(node) && !content.holders.contains_key(node));
            // A node may be chosen before its replica has begun.
            let holders =
                content.holders.iter().filter_map(|(node, synced)| Some((*self.hosts.get(node)?, *synced)));
            let (listed, holders) = (holders.clone().count(), BTreeMap::from_iter(holders));
            // Until the earlier node of a wiped host is missed, that host can count twice.
            let released = released.filter(|_| listed == holders.len()).map(|node| self.hosts[&node]);
            events.push(ImageEvent::Holders { image, released: released.collect(), holders });
        }
        let images_of = |records: &StoredImages| {
            BTreeSet::from_iter(records.all().filter_map(|(_, it)| Some(self.content_of(it)?.0)))
        };
        if before.all().any(|(key, _)| state.images.get(key).is_none()) {
            let gone = &images_of(&before) - &images_of(&state.images);
            events.extend(gone.into_iter().map(|image| ImageEvent::Forgotten { image }));
        }
        events
    }
}

impl World {
    fn disk_of(&self, host: HostId) -> HostDisk {
        self.hosts.lock()[&host].disk.clone()
    }

    fn show_copies(&self, host: HostId, is_fault: bool) {
        let (images, _) = self.image_watch.lock().read(&self.disk_of(host));
        self.recorder.see(Seen::Image(ImageEvent::Copies { host, images, is_fault }));
    }

    fn show_changed_copies(&self) {
        for host in 1..=self.host_count() {
            let changes = self.disk_of(host).renames_and_removals();
            if self.image_watch.lock().changes.insert(host, changes) != Some(changes) {
                self.show_copies(host, false);
            }
        }
    }

    pub(super) fn damage_layers(&self, host: HostId, all: bool, vanish: bool) -> bool {
        self.show_changed_copies();
        let has_hit = self.disk_of(host).damage_layers(all, vanish, &mut self.random.lock());
        self.show_copies(host, has_hit);
        has_hit
    }

    pub(crate) async fn watch_copies(&self) -> Infallible {
        loop {
            sleep_global(LOOK_INTERVAL).await;
            self.show_changed_copies();
        }
    }

    /// Reports the changes that this replica of the control group applies before all others.
    pub(super) async fn watch_records(
        self: Arc<Self>,
        host: HostId,
        node: NodeId,
        control: Arc<dyn ReplicaView>,
    ) {
        self.image_watch.lock().hosts.insert(node, host);
        let mut seen = 0;
        loop {
            control.with_control(&mut |state| {
                if state.images.revision() > self.image_watch.lock().records.revision() {
                    self.show_changed_copies();
                    let events = self.image_watch.lock().compare(state);
                    events.into_iter().for_each(|event| self.recorder.see(Seen::Image(event)));
                }
            });
            seen = control.changed(seen).await;
        }
    }

    /// What the hosts have whose nodes run. Blobs of the images `allowed` are not stray.
    pub(crate) fn holdings(&self, allowed: &BTreeSet<String>) -> Vec<Holdings> {
        let (hosts, mut watch) = (self.hosts.lock(), self.image_watch.lock());
        let holdings = hosts.values().filter(|host| host.is_up()).map(|host| {
            let (stored, mut blobs) = watch.read(&host.disk);
            for (_, parts) in watch.listings.values().filter(|(image, _)| allowed.contains(image)) {
                blobs.retain(|blob| !parts.contains(blob));
            }
            // Without its list of the images that it has brought, a node takes them for the user's.
            let engine = host
                .engine
                .iter()
                .filter(|_| host.generation == 0 && !host.disk.stats().contains_key("failed"));
            let loaded = engine.flat_map(|it| it.images()).collect();
            Holdings { host: host.id, stored, stray_blobs: blobs.len(), loaded }
        });
        holdings.collect()
    }
}

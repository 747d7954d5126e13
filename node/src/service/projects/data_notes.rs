//! Tells the user that a deploy leaves data behind, or returns to older data.

use std::collections::BTreeSet;

use longshore_model::container::{Spot, absolute_path, written_path};
use longshore_model::projects::{self as model, Deployment, Pin, Project, cache_name};

use super::fresh_volumes::FreshVolume;
use crate::service::NodeApi;

/// What a deploy does if it has notes about data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum OnDataNotes {
    Proceed,
    /// It changes nothing, so that the client can tell the user first.
    Stop,
}

impl OnDataNotes {
    pub(super) fn stops_at(self, data_notes: &[String]) -> bool {
        self == Self::Stop && !data_notes.is_empty()
    }
}

fn in_words(pin: &Pin) -> String {
    match pin {
        Pin::Folder(path) if !path.starts_with('/') => format!("the folder {}", written_path(path)),
        _ => format!("the {pin}"),
    }
}

/// Notes on services that seem renamed. Anonymous volumes belong to the name of their service, so a
/// renamed service gets empty ones.
fn renamed_services(known: &Project, new: &Deployment) -> Vec<String> {
    // `is_left_alone`: the service stays in the project, but this deploy does not include it.
    let is_deployed = |name: &str| {
        new.services.iter().any(|service| service.name == name && !service.setup().compose.is_left_alone)
    };
    let mut notes = Vec::new();
    for old in known.services.iter().filter(|old| !is_deployed(&old.name)) {
        let is_successor = |service: &&model::Service| {
            known.service(&service.name).is_none()
                && service.container.image.name() == old.container.image.name()
        };
        // A new service with the same image is probably the old one under another name.
        let Some(successor) = new.services.iter().find(is_successor) else { continue };
        for store in &old.setup().data.stores {
            // A store is a mount with data. `Spot::Volume` means an anonymous volume.
            if matches!(store.spot, Spot::Volume(_)) && successor.container.has_spot(&store.spot) {
                notes.push(format!(
                    "{} begins without the data that {} has in {}; to keep it, mount the volume {} there",
                    successor.name, old.name, store.spot, store.volume
                ));
            }
        }
    }
    notes
}

/// The absolute paths that have `backup: true` or `backup: false`. Such a path is still mounted,
/// even if it now counts as another pin or as none.
fn paths_with_backup_setting(services: &[model::Service]) -> BTreeSet<Pin> {
    let mut paths = Vec::new();
    for setup in services.iter().map(model::Service::setup) {
        paths.extend(setup.data.unsaved.iter().cloned());
        paths.extend(setup.data.sources.iter().filter_map(|source| absolute_path(&source.path)));
    }
    paths.into_iter().map(Pin::Folder).collect()
}

impl NodeApi {
    /// All notes about the data with which the services of a deploy start.
    pub(super) fn data_notes(
        &self,
        known: Option<&Project>,
        new: &Deployment,
        fresh_volumes: &[FreshVolume],
    ) -> Vec<String> {
        let mut notes = Vec::from_iter(fresh_volumes.iter().map(FreshVolume::note));
        if let Some(known) = known {
            notes.extend(self.changed_mounts(known, new, fresh_volumes));
            notes.extend(renamed_services(known, new));
        }
        notes.extend(new.services.iter().filter_map(|service| self.left_cache(known, service)));
        notes
    }

    /// Notes on volumes and folders that the project stops using, or uses again.
    fn changed_mounts(
        &self,
        known: &Project,
        new: &Deployment,
        fresh_volumes: &[FreshVolume],
    ) -> Vec<String> {
        let project = &known.name;
        // A pin is a volume or folder with data on one host. After `down` no service uses any, so
        // all data on record counts.
        let before = if known.services.is_empty() { known.data.clone() } else { known.pins() };
        // `lasting_pins` leaves out the paths with `backup: false`.
        let after: BTreeSet<Pin> = new.services.iter().flat_map(model::Service::lasting_pins).collect();
        // A change of `backup` can take a path out of `after` although it stays mounted.
        let still_mounted = paths_with_backup_setting(&new.services);

        let mut notes = Vec::new();
        for (pin, node) in
            before.iter().filter(|(pin, _)| !after.contains(pin) && !still_mounted.contains(pin))
        {
            notes.push(format!(
                "{project} no longer uses {} as its data; that stays on {}, and new backups lack it",
                in_words(pin),
                self.node_name(*node)
            ));
        }
        let leaves_data = !notes.is_empty();

        // A volume that begins anew has a note of its own.
        let begins_anew = |pin: &Pin| fresh_volumes.iter().any(|fresh| fresh.pin() == *pin);
        for pin in after.iter().filter(|pin| !before.contains_key(pin) && !begins_anew(pin)) {
            let data = in_words(pin);
            if known.data.contains_key(pin) {
                notes.push(format!(
                    "{project} returns to older data: an earlier deploy has left {data} behind"
                ));
            } else if leaves_data {
                notes.push(format!("{data} is new to {project}, and nothing is copied into it"));
            }
        }
        notes
    }

    /// A note if a service changes from the fleet's cache to a Redis container, into which its keys
    /// do not follow.
    fn left_cache(&self, known: Option<&Project>, service: &model::Service) -> Option<String> {
        let name = &service.name;
        let namespace = cache_name(&service.setup().project, name);
        let had_cache = match known.and_then(|project| project.service(name)) {
            Some(before) => before.cache.is_some(),
            // The service is not deployed, but the namespace of a cache outlives its service.
            // `wholes` handles the requests for whole namespaces.
            None => self.work.cache.wholes.record(&namespace).is_some(),
        };
        (had_cache && service.cache.is_none()).then(|| {
            format!("the container of {name} starts without the keys of its cache; they stay in the namespace {namespace}")
        })
    }
}

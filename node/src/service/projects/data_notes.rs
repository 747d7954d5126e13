//! Tells the user that a deploy leaves data behind, or returns to older data.

use std::collections::BTreeSet;

use longshore_model::container::{Spot, absolute_path, written_path};
use longshore_model::projects::{self as model, Deployment, Pin, Project, cache_name};

use super::fresh_volumes::Beginning;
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

/// Anonymous volumes belong to the name of their service, so a renamed service gets new ones.
fn renamed_services(known: &Project, new: &Deployment) -> Vec<String> {
    let is_deployed = |name: &str| {
        new.services.iter().any(|service| service.name == name && !service.setup().compose.is_left_alone)
    };
    let mut notes = Vec::new();
    for old in known.services.iter().filter(|old| !is_deployed(&old.name)) {
        let is_successor = |service: &&model::Service| {
            known.service(&service.name).is_none()
                && service.container.image.name() == old.container.image.name()
        };
        let Some(successor) = new.services.iter().find(is_successor) else { continue };
        for store in &old.setup().data.stores {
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

impl NodeApi {
    /// All notes about the data with which the services of a deploy start.
    pub(super) fn data_notes(
        &self,
        known: Option<&Project>,
        new: &Deployment,
        beginnings: &[Beginning],
    ) -> Vec<String> {
        let mut notes = Vec::from_iter(beginnings.iter().map(Beginning::note));
        if let Some(known) = known {
            notes.extend(self.changed_mounts(known, new, beginnings));
            notes.extend(renamed_services(known, new));
        }
        notes.extend(new.services.iter().filter_map(|service| self.left_cache(known, service)));
        notes
    }

    fn changed_mounts(&self, known: &Project, new: &Deployment, beginnings: &[Beginning]) -> Vec<String> {
        let project = &known.name;
        let before = if known.services.is_empty() { known.data.clone() } else { known.pins() };
        let after: BTreeSet<Pin> = new.services.iter().flat_map(model::Service::lasting_pins).collect();

        let mut notes = Vec::new();
        // With `backup: false` or `true`, a path is still mounted, and only its pin changes.
        let setups = || new.services.iter().map(model::Service::setup);
        let unsaved = setups().flat_map(|setup| setup.data.unsaved.clone());
        let saved = setups().flat_map(|setup| &setup.data.sources).filter_map(|it| absolute_path(&it.path));
        let marked: BTreeSet<Pin> = unsaved.chain(saved).map(Pin::Folder).collect();
        for (pin, node) in before.iter().filter(|(pin, _)| !after.contains(pin) && !marked.contains(pin)) {
            notes.push(format!(
                "{project} no longer uses {} as its data; that stays on {}, and new backups lack it",
                in_words(pin),
                self.node_name(*node)
            ));
        }
        let leaves_data = !notes.is_empty();

        let begins_anew = |pin: &Pin| beginnings.iter().any(|beginning| beginning.pin() == *pin);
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

    /// The keys of a cache do not follow into a Redis container.
    fn left_cache(&self, known: Option<&Project>, service: &model::Service) -> Option<String> {
        let name = &service.name;
        let namespace = cache_name(&service.setup().project, name);
        let had_cache = match known.and_then(|project| project.service(name)) {
            Some(before) => before.cache.is_some(),
            None => self.work.cache.wholes.record(&namespace).is_some(),
        };
        (had_cache && service.cache.is_none()).then(|| {
            format!("the container of {name} starts without the keys of its cache; they stay in the namespace {namespace}")
        })
    }
}

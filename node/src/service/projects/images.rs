//! Turns the tags of a deploy's images into digests, so that all containers of a service are alike
//! and a rollback finds the old image.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::{StreamExt, stream};
use longshore_core::NodeId;
use longshore_model::image::ImageReference;
use longshore_model::projects::{self as model, Project};

use crate::projects::Resolved;
use crate::service::Service;

/// Requests to registries at a time.
const LOOKUPS_AT_ONCE: usize = 16;

/// The tag of a service that has to be looked up, and whether in its registry.
fn lookup(service: &model::Service) -> Option<(String, bool)> {
    let container = &service.container;
    let is_open = container.image.digest().is_none() && service.setup().build.is_none();
    is_open.then(|| (container.image.to_string(), container.more.option("pull") != Some("never")))
}

impl Service {
    /// Lets the engine of `node` look them up. Returns notes for the user.
    pub(super) async fn pin_images(
        &self,
        services: &mut [model::Service],
        known: Option<&Project>,
        node: NodeId,
    ) -> BTreeSet<String> {
        let wanted = services.iter().filter_map(|it| Some((lookup(it)?, it.container.image.clone())));
        let resolve = |(key, image): ((String, bool), ImageReference)| async move {
            let resolved = self.work.projects.resolve(node, image, key.1).await;
            (key, resolved)
        };
        let wanted: BTreeMap<_, _> = wanted.collect();
        let found: BTreeMap<_, _> =
            stream::iter(wanted).map(resolve).buffered(LOOKUPS_AT_ONCE).collect().await;
        let notes = services.iter_mut().filter_map(|service| {
            let before = known.and_then(|project| project.service(&service.name));
            pin(service, found.get(&lookup(service)?)?, before, &self.node_name(node))
        });
        notes.collect()
    }
}

fn pin(
    service: &mut model::Service,
    found: &Resolved,
    before: Option<&model::Service>,
    node: &str,
) -> Option<String> {
    let (tag, container) = (service.container.image.clone(), &mut service.container);
    let before = before.filter(|it| it.container.unpinned().image == tag && it.setup().build.is_none());
    let (why, name) = match found.digest.as_ref().map(|digest| tag.with_digest(digest)) {
        Ok(Ok(pinned)) => {
            container.pin(pinned);
            return None;
        }
        Ok(Err(error)) => (error.to_string(), tag.familiar()),
        Err(why) => (why.clone(), tag.familiar()),
    };
    if let Some(before) = before.filter(|it| it.container.is_pinned() && !why.is_empty()) {
        container.pin(before.container.image.clone());
        return Some(format!("{name} keeps its digest: {why}"));
    }
    let id = found.local_id.clone().or_else(|| before?.setup().image_id.clone());
    container.service.iter_mut().for_each(|setup| setup.image_id.clone_from(&id));
    match id {
        Some(_) => Some(format!(
            "{name} is used as {node} has it, without a registry; other hosts need it too for a failover"
        )),
        None if why.is_empty() => Some(format!("{node} does not have {name}, which is never pulled")),
        None => Some(why),
    }
}

//! Which nodes have an image, which are getting it, and which images have too few copies.

use std::time::Duration;

use futures_util::future::join_all;
use longshore_api::types::{ImageCopies, ImageTransfer};
use longshore_core::{NodeId, Runtime};
use longshore_model::layers::{COPIES_MIN, ImageKey, Platform, Variant};

use crate::containers::images::ImageRisk;
use crate::docker::ImageStep;
use crate::service::NodeApi;
use crate::service::health::problems::{Code, Problem};
use crate::service::views::list_names;

/// A busy node must not hold up a listing.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(1);

/// One problem for all, so that a dead host does not cost points for each of its images.
fn risk_problem(risks: &[ImageRisk]) -> Option<Problem> {
    let worst = risks.iter().min_by_key(|risk| (risk.copies, risk.why.is_none()))?;
    let copies = if worst.copies == 0 { "no copy" } else { "only one copy" };
    let why = worst.why.as_ref().map(|why| format!(" ({why})")).unwrap_or_default();
    let mut what = format!("the fleet has {copies} of the image {} for {}{why}", worst.key, worst.platform);
    let mut others =
        Vec::from_iter(risks.iter().filter(|it| it.key != worst.key).map(|it| it.key.image().repository()));
    others.dedup();
    if !others.is_empty() {
        others.iter_mut().for_each(|name| *name = name.trim_start_matches("library/"));
        what += &format!("; also at risk: {}", list_names(&others));
    }
    let remedy = match worst.copies {
        0 => "bring back a holder that `longshore image ls` shows, or push or deploy the image again",
        _ => "another node must be up and have room within its limits.images: see `longshore image ls`",
    };
    Some(Problem::new(Code::ImageAtRisk, what, remedy))
}

impl NodeApi {
    pub(in crate::service) fn image_problem(&self) -> Option<Problem> {
        risk_problem(&self.work.projects.layers().at_risk())
    }

    /// Empty if the image has no record.
    pub(super) async fn copies_of_image(&self, key: &ImageKey) -> Vec<ImageCopies> {
        let (variants, mut living) = self.core.group.with_state(|state| {
            let variants = state.images.get(key).map(|record| record.variants.clone());
            (variants.unwrap_or_default(), Vec::from_iter(state.membership.members().map(|it| it.id)))
        });
        living.retain(|node| self.core.is_alive(*node));
        let mut all = Vec::new();
        for (platform, variant) in &variants {
            let holders = variant.content.iter().flat_map(|content| &content.holders);
            let unsynced = holders.filter(|(_, is_synced)| !**is_synced).map(|(node, _)| *node);
            let busy = variant.claim.into_iter().chain(unsynced).filter(|node| living.contains(node));
            let asked = Vec::from_iter(busy.map(|node| self.image_transfer(node, key, variant)));
            let transfers = join_all(asked).await.into_iter().flatten().collect();
            all.push(ImageCopies { transfers, ..self.recorded_copies(platform, variant, &living) });
        }
        all
    }

    fn recorded_copies(&self, platform: &Platform, variant: &Variant, living: &[NodeId]) -> ImageCopies {
        let holders = Vec::from_iter(variant.content.iter().flat_map(|content| content.copies()));
        let name = |node: &NodeId| self.node_name(*node);
        let away = Vec::from_iter(holders.iter().filter(|node| !living.contains(node)).map(name));
        let copies = holders.len() - away.len();
        let safe = copies >= living.len().clamp(1, COPIES_MIN);
        let has_failed = |node: &NodeId| variant.failures.iter().any(|(other, _)| other == node);
        let may_get_copy = living.iter().any(|node| !holders.contains(node) && !has_failed(node));
        let error = match (variant.claim, variant.failures.last()) {
            _ if safe || copies > 0 && may_get_copy => None,
            (Some(node), _) => (!living.contains(&node)).then(|| format!("{} does not respond", name(&node))),
            (None, Some((node, why))) => Some(format!("{}: {why}", name(node))),
            (None, None) => Some("no node that responds has it".to_owned()),
        };
        ImageCopies {
            platform: platform.to_string(),
            bytes: variant.content.as_ref().map_or(0, |content| content.bytes),
            holders: holders.iter().map(name).collect(),
            away,
            safe,
            transfers: Vec::new(),
            error,
        }
    }

    async fn image_transfer(&self, node: NodeId, key: &ImageKey, variant: &Variant) -> Option<ImageTransfer> {
        let asked = self.work.projects.layers().progress_of(node, key);
        let progress = Runtime::timeout(PROGRESS_TIMEOUT, asked).await.ok()??;
        let activity = match progress.step {
            ImageStep::Engine | ImageStep::Awaiting(_) if variant.claim == Some(node) => {
                "pulls or builds it for the other hosts".to_owned()
            }
            ImageStep::Engine | ImageStep::Awaiting(_) => "prepares its copy".to_owned(),
            ImageStep::Exporting(_) => "reads it from its engine".to_owned(),
            ImageStep::Fetching(source) => format!("fetches it from {}", self.node_name(source)),
            ImageStep::Loading => "loads it".to_owned(),
        };
        let (current_bytes, total_bytes) = (progress.current_bytes, progress.total_bytes);
        Some(ImageTransfer { node: self.node_name(node), activity, current_bytes, total_bytes })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn problem_begins_with_the_image_that_has_fewest_copies() {
        let risk = |name: &str, copies, why: Option<&str>| ImageRisk {
            key: ImageKey::of(&name.parse().unwrap()),
            platform: Platform::new("amd64"),
            copies,
            why: why.map(str::to_owned),
        };
        assert_eq!(risk_problem(&[]), None);
        let all = [risk("a:1", 1, None), risk("a:2", 1, None), risk("b:1", 0, Some("disk full"))];
        let what = "the fleet has no copy of the image b:1 for linux/amd64 (disk full); also at risk: a";
        assert_eq!(risk_problem(&all).unwrap().what, what);
        assert!(risk_problem(&all[..1]).unwrap().remedy.contains("limits.images"));
    }
}

//! Runs on the control leader: records which images are needed, forgets the others, replaces
//! holders, and tells hosts which images they must have ready.
//!
//! Must never: record an image as unneeded, or forget it, unless every group has just said so.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use longshore_core::detector::PeerState;
use longshore_core::membership::MemberStatus;
use longshore_core::{Instant, NodeId, Runtime};
use longshore_model::layers::*;

use super::calls::{Call, Duty, DutyKind};
use super::{Layers, LayersError};

/// While no record changes, groups without a replica here are asked in every sixth pass.
const PASSES_BETWEEN_QUERIES: u32 = 6;
/// With more records, unneeded ones go at once.
const CROWDED: usize = IMAGES_MAX - IMAGES_MAX / 16;
/// Hosts that fail to export an image before no further one is asked to pull it.
const SOURCES_MAX: usize = 3;
const CALLS_AT_ONCE: usize = 32;
/// A new image has this time to get its copies.
const RISK_AFTER: Duration = Duration::from_secs(60);

/// A needed image with too few copies.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ImageRisk {
    pub(crate) key: ImageKey,
    pub(crate) platform: Platform,
    /// On nodes that are alive.
    pub(crate) copies: usize,
    /// The last failure to export or copy it.
    pub(crate) why: Option<String>,
}

/// What a leader remembers between its passes.
#[derive(Default)]
struct Memory {
    passes: u32,
    revision: u64,
    /// By the first partition of each group.
    needs: BTreeMap<longshore_model::partition::PartitionId, Vec<ImageNeed>>,
    /// What each host has received, and the start of its process at that time.
    sent: BTreeMap<NodeId, (Option<u64>, Vec<Duty>)>,
}

impl Layers {
    /// What all groups need at this moment.
    pub(crate) async fn needs(&self) -> Result<Vec<ImageNeed>, LayersError> {
        let needs = Box::pin(self.parts.router.image_needs()).await;
        needs.map_err(|error| {
            LayersError::Unavailable(format!("cannot tell which images are needed: {error}"))
        })
    }

    pub(crate) fn at_risk(&self) -> Vec<ImageRisk> {
        let (wanted, mut risks) = (self.members().len().min(COPIES_MIN), Vec::new());
        for (key, record) in self.records() {
            let age = Duration::from_millis(Runtime::unix_time_ms().abs_diff(record.source.unix_ms));
            if record.unneeded_since.is_some() || age < RISK_AFTER || self.is_claimed(&record) {
                continue;
            }
            // A registry may lack a platform for which some host has once asked.
            let is_stored = record.contents().next().is_some();
            for (platform, variant) in
                record.variants.into_iter().filter(|(_, it)| it.content.is_some() || !is_stored)
            {
                let (copies, why) =
                    (self.live_copies(&variant), variant.failures.last().map(|(_, why)| why.clone()));
                risks.extend((copies < wanted).then(|| ImageRisk {
                    key: key.clone(),
                    platform,
                    copies,
                    why,
                }));
            }
        }
        risks
    }

    /// The needed images of which only this node has a copy that is alive.
    pub(crate) fn only_here(&self) -> Vec<ImageKey> {
        let is_only_here =
            |content: &Content| content.copies().filter(|it| self.responds(*it)).eq([self.me()]);
        let needed = self.records().into_iter().filter(|(_, it)| it.unneeded_since.is_none());
        needed.filter(|(_, it)| it.contents().any(|(_, it)| is_only_here(it))).map(|(key, _)| key).collect()
    }

    fn members(&self) -> Vec<NodeId> {
        self.parts.core.group.with_state(|state| state.membership.members().map(|it| it.id).collect())
    }

    fn records(&self) -> Vec<(ImageKey, ImageRecord)> {
        self.images(|all| all.all().map(|(key, record)| (key.clone(), record.clone())).collect())
    }

    fn is_claimed(&self, record: &ImageRecord) -> bool {
        record.variants.values().filter_map(|it| it.claim).any(|node| self.responds(node))
    }

    /// The members, as holders of an image.
    pub(super) fn storers(&self, key: &ImageKey, unfit: &BTreeSet<NodeId>) -> Vec<Storer> {
        let core = &self.parts.core;
        core.group.with_state(|state| {
            let relatives = state.images.of_repository(key.image()).flat_map(|(_, it)| it.contents());
            let with_relatives = BTreeSet::from_iter(relatives.flat_map(|(_, it)| it.copies()));
            let storers = state.membership.members().map(|node| Storer {
                node: node.id,
                zone: node.zone().map(str::to_owned),
                is_alive: core.peer_state(node.id) == PeerState::Alive,
                is_unfit: unfit.contains(&node.id) || is_leaving(node),
                has_relative: with_relatives.contains(&node.id),
            });
            storers.collect()
        })
    }

    /// Runs until the node stops.
    pub(super) async fn plan(self: Arc<Self>) {
        let (core, mut memory, mut dead) = (&self.parts.core, Memory::default(), BTreeMap::new());
        loop {
            Runtime::sleep(self.pace()).await;
            // Followers count too, so that an election does not begin the wait anew.
            let silent = self.members().into_iter().filter(|node| !core.is_alive(*node));
            dead = silent.map(|node| (node, dead.get(&node).copied().unwrap_or_else(Instant::now))).collect();
            if !self.is_shared() || !core.is_leader() || !core.hears_a_majority(&core.group.status()) {
                memory = Memory::default();
                continue;
            }
            let lost = dead.iter().filter(|(_, since)| since.elapsed() >= self.parts.timings.grace / 12);
            let lost = lost.map(|(node, _)| *node).collect();
            if let Err(error) = Box::pin(self.plan_once(&mut memory, lost)).await {
                tracing::debug!(%error, "cannot look after the fleet's images");
            }
        }
    }

    async fn plan_once(&self, memory: &mut Memory, lost: BTreeSet<NodeId>) -> Result<(), LayersError> {
        self.replace_holders(lost).await?;
        let revision = self.images(|all| all.revision());
        let asks_others = memory.passes.is_multiple_of(PASSES_BETWEEN_QUERIES) || revision != memory.revision;
        (memory.passes, memory.revision) = (memory.passes.wrapping_add(1), revision);
        memory.needs.extend(self.parts.router.recent_image_needs(asks_others, super::RECORD_TIMEOUT).await);
        let needs = Vec::from_iter(memory.needs.values().flatten().cloned());
        self.send_duties(&needs, memory).await;
        let (sure, unsure): (Vec<_>, Vec<_>) = self
            .changes_for(&needs, self.records())
            .into_iter()
            .partition(|(_, it)| *it == ImageChange::Needed(true));
        for (key, change) in sure {
            self.change(&key, change).await?;
        }
        if !unsure.is_empty() {
            // Read first, so that the needs are newer than each of them.
            let records = self.records();
            for (key, change) in self.changes_for(&self.needs().await?, records) {
                self.change(&key, change).await?;
            }
        }
        Ok(())
    }

    fn changes_for(
        &self,
        needs: &[ImageNeed],
        records: Vec<(ImageKey, ImageRecord)>,
    ) -> Vec<(ImageKey, ImageChange)> {
        let (needed, members) = (self.images(|all| all.needed(needs)), BTreeSet::from_iter(self.members()));
        let grace_ms = if records.len() > CROWDED { 0 } else { self.parts.timings.grace.as_millis() as u64 };
        let now = self.parts.core.group.log_time();
        let change = |(key, record): (ImageKey, ImageRecord)| {
            let change = match (needed.contains(&key) || self.is_claimed(&record), record.unneeded_since) {
                (true, Some(_)) => ImageChange::Needed(true),
                (true, None) => ImageChange::ForPoints {
                    node: *record.for_points.difference(&members).next()?,
                    is_needed: false,
                },
                (false, None) => ImageChange::Needed(false),
                (false, Some(since)) if now.0 >= since.0 + grace_ms => {
                    ImageChange::Forget { number: record.number }
                }
                (false, Some(_)) => return None,
            };
            Some((key, change))
        };
        records.into_iter().filter_map(change).collect()
    }

    async fn replace_holders(&self, lost: BTreeSet<NodeId>) -> Result<(), LayersError> {
        let fit: BTreeSet<NodeId> = self.parts.core.group.with_state(|state| {
            state
                .membership
                .members()
                .filter(|it| !is_leaving(it) && !lost.contains(&it.id))
                .map(|it| it.id)
                .collect()
        });
        for (key, record) in self.records().into_iter().filter(|(_, it)| it.unneeded_since.is_none()) {
            for (platform, variant) in record.variants {
                let Some(before) = variant.content.map(|it| it.holders) else { continue };
                if before.len() == COPIES
                    && before.iter().all(|(node, has_copy)| *has_copy && fit.contains(node))
                {
                    continue;
                }
                let failed = variant.failures.iter().map(|(node, _)| *node);
                let unfit = failed.chain(lost.iter().copied()).collect();
                let nodes = choose_holders(&key, &before, &self.storers(&key, &unfit));
                if !nodes.iter().eq(before.keys()) {
                    self.change_variant(&(key.clone(), platform), VariantChange::Holders { before, nodes })
                        .await?;
                }
            }
        }
        Ok(())
    }

    fn duties_for(&self, need: &ImageNeed) -> BTreeMap<NodeId, DutyKind> {
        let (key, mut duties) = (self.images(|all| all.key_for(need)), BTreeMap::new());
        let record = key.as_ref().and_then(|key| self.images(|all| all.get(key).cloned()));
        // The project may have left the host that has it.
        let lost = record
            .filter(|it| need.origin.is_some() && it.variants.values().all(|it| self.live_copies(it) == 0));
        let source = lost.map(|it| it.source.node).filter(|node| !need.hosts.contains(node));
        duties.extend(source.map(|node| (node, DutyKind::Export)));
        for host in &need.hosts {
            let Some(platform) = need.platform.clone().or_else(|| self.platform_of(*host)) else { continue };
            let variant = key.clone().map(|key| self.variant(&(key, platform.clone()))).unwrap_or_default();
            let is_missing = self.live_copies(&variant) == 0;
            if need.reason == NeedReason::Project && need.origin.is_some() {
                duties.entry(*host).or_insert(DutyKind::Load);
            } else if is_missing {
                duties.entry(*host).or_insert(DutyKind::Export);
            }
            let has_failed = |node: NodeId| variant.failures.iter().any(|(other, _)| *other == node);
            let may_be_pulled =
                need.origin == Some(ImageOrigin::Pulled) && variant.failures.len() < SOURCES_MAX;
            if is_missing && has_failed(*host) && may_be_pulled {
                let is_able = |node: &NodeId| {
                    self.responds(*node) && self.platform_of(*node) == self.platform_of(*host)
                };
                let others = self.members().into_iter().filter(|node| !has_failed(*node) && is_able(node));
                duties.extend(
                    others.min_by_key(|node| self.has_containerd_store(*node)).map(|it| (it, DutyKind::Pull)),
                );
            }
        }
        duties
    }

    /// Only what has changed, so that an idle fleet sends nothing.
    async fn send_duties(&self, needs: &[ImageNeed], memory: &mut Memory) {
        if needs.is_empty() && memory.revision == 0 {
            return;
        }
        let alive = self.members().into_iter().filter(|node| self.responds(*node));
        let mut all =
            BTreeMap::from_iter(alive.map(|node| (node, (self.parts.core.loads.start_of(node), Vec::new()))));
        for need in needs {
            for (host, kind) in self.duties_for(need) {
                if let Some((_, duties)) = all.get_mut(&host).filter(|(_, duties)| duties.len() < IMAGES_MAX)
                {
                    let (image, origin, platform) =
                        (need.image.clone(), need.origin.clone(), need.platform.clone());
                    duties.push(Duty { kind, image, origin, platform });
                }
            }
        }
        memory.sent.retain(|node, sent| all.get(node) == Some(sent));
        all.retain(|node, _| !memory.sent.contains_key(node));
        let calls = stream::iter(all).map(|(node, (start, duties))| async move {
            self.ask::<()>(node, Call::Duties(duties.clone())).await.map(|()| (node, (start, duties)))
        });
        memory
            .sent
            .extend(calls.buffer_unordered(CALLS_AT_ONCE).collect::<Vec<_>>().await.into_iter().flatten());
    }
}

fn is_leaving(node: &longshore_core::membership::NodeRecord) -> bool {
    node.standing != MemberStatus::Active || node.is_draining()
}

//! The fake fleet's nodes: one with an engine, one without, and one whose engine is unavailable.

use std::collections::BTreeMap;

use async_trait::async_trait;

use super::FakeFleet;
use crate::service::NodeService;
use crate::types::*;

pub fn node(id: u64, name: &str) -> NodeView {
    let engine = match id {
        1 => EngineView::Ready {
            version: "26.1.5".into(),
            api_version: "1.45".into(),
            arch: "x86_64".into(),
            cpus: 4,
            memory_bytes: 8 << 30,
            capabilities: vec!["arch:amd64".into(), "os:linux".into()],
        },
        2 => EngineView::NotConfigured,
        _ => EngineView::Unavailable { reason: "no socket".into() },
    };
    NodeView {
        id: format!("n{id}"),
        name: name.to_owned(),
        is_self: id == 1,
        role: if id == 1 { NodeRole::Leader } else { NodeRole::Voter },
        state: if id == 3 { NodeState::Suspect } else { NodeState::Alive },
        address: format!("10.0.0.{id}:7400"),
        zone: (id == 2).then(|| "east".to_owned()),
        region: (id == 2).then(|| "north".to_owned()),
        weight: 1024,
        announced: AnnouncedView {
            zone: (id == 2).then(|| "east".to_owned()),
            region: (id == 2).then(|| "north".to_owned()),
            weight: 1024,
        },
        availability: AvailabilityView {
            state: NodeAvailability::Active,
            message: None,
            by: None,
            at_ms: None,
        },
        labels: BTreeMap::new(),
        engine,
        load: (id != 3).then(|| LoadView {
            cpu_busy_percent: 7 * id as u32,
            memory_bytes: 8 << 30,
            memory_free_bytes: 6 << 30,
            disk_bytes: 64 << 30,
            disk_free_bytes: 16 << 30,
            running: id as u32,
            engine_ms: (id == 1).then_some(12),
            images: (id == 1).then_some(4),
            age_ms: 3_000 * (id - 1),
        }),
        version: "0.1.0".into(),
        last_seen_ms: Some((id - 1) * 700),
        joined_at_ms: 1_700_000_000_000,
        clock_skew_ms: None,
        replica: Some(format!("r{id}")),
    }
}

fn apply(update: NodeUpdate, view: &mut NodeView) {
    view.labels.extend(update.label_add);
    view.labels.retain(|key, _| !update.label_rm.contains(key));
    let is_reset = |setting| update.reset.contains(&setting);
    let announced = &view.announced;
    view.weight =
        update.weight.unwrap_or(if is_reset(NodeSetting::Weight) { announced.weight } else { view.weight });
    let choose = |new: Option<String>, is_reset: bool, announced: &Option<String>, old: &Option<String>| {
        new.or_else(|| if is_reset { announced.clone() } else { old.clone() })
    };
    view.zone = choose(update.zone, is_reset(NodeSetting::Zone), &announced.zone, &view.zone);
    view.region = choose(update.region, is_reset(NodeSetting::Region), &announced.region, &view.region);
    if let Some(state) = update.availability {
        let (by, at_ms) = (Some("alpha".to_owned()), Some(1_700_000_000_000));
        view.availability = AvailabilityView { state, message: update.message, by, at_ms };
    }
}

#[async_trait]
impl NodeService for FakeFleet {
    async fn list_nodes(&self) -> Result<NodeList, ApiError> {
        self.enter("list_nodes", "").await?;
        Ok(NodeList { nodes: self.state.lock().nodes.values().cloned().collect(), stale: false })
    }

    async fn inspect_node(&self, node: String) -> Result<NodeView, ApiError> {
        self.enter("inspect_node", &node).await?;
        Self::find(&mut self.state.lock(), &node).cloned()
    }

    async fn update_node(&self, node: String, update: NodeUpdate) -> Result<NodeView, ApiError> {
        self.enter("update_node", &node).await?;
        let mut state = self.state.lock();
        let view = Self::find(&mut state, &node)?;
        apply(update, view);
        Ok(view.clone())
    }
}

//! The latest load report of each node, including this one.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use longshore_core::{Instant, NodeId};
use longshore_model::operations::load::Load;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::sync::futures::Notified;

use super::image_name::ImageNameHash;
use super::messages::{Message, RelayedLoad, Stamp, WANTS_IMAGES};
use super::pace::{MAX_AGE, Report};
use super::stalls::KnownStalls;
use crate::docker::{Changed, EngineEvent};
use crate::ports::HostSample;
use crate::wire;

/// Sorted.
type Images = Arc<[ImageNameHash]>;

/// Weight of smoothed values: a new measurement counts for a quarter. This applies to the engine's
/// reply time and to CPU usage over five seconds, which predicts little on its own.
const SMOOTHING: u32 = 4;

/// The last known load of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ReportedLoad {
    pub(crate) load: Load,
    /// Age of the report.
    pub(crate) age: Duration,
    /// Number of image names on its engine; `None` if not reported yet.
    pub(crate) images: Option<usize>,
}

#[derive(Debug)]
pub(super) struct PeerReport {
    pub(super) load: Option<(Stamp, Load, Instant)>,
    /// Hash of its image list, according to the last report.
    pub(super) hash: u64,
    pub(super) images: Option<(Stamp, Images, u64)>,
    /// [`Reports::version`] at the last report.
    pub(super) changed: u64,
    /// See [`RelayedLoad::ahead_ms`].
    pub(super) ahead_ms: Option<i64>,
    /// The node that sent the last report.
    pub(super) told_by: NodeId,
}

#[derive(Debug, Default)]
pub(super) struct Reports {
    pub(super) reports: BTreeMap<NodeId, PeerReport>,
    /// Increases with each report.
    pub(super) version: u64,
}

/// The measurements of this node.
#[derive(Debug)]
struct Own {
    host: Option<(HostSample, Instant)>,
    running: u32,
    engine: Option<Duration>,
    root: EngineRoot,
    images: Images,
}

/// Where this node's engine keeps its images. The load report tells how full that disk is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum EngineRoot {
    /// The engine has not reported it yet.
    Untold,
    /// There is no engine, or its directory is not on this host.
    Elsewhere,
    At(Vec<PathBuf>),
}

/// The table of all nodes' latest load reports. One per node.
pub(crate) struct Loads {
    pub(super) me: NodeId,
    own: Mutex<Own>,
    /// Also has this node's own report, if it is passed on with the others.
    pub(super) others: Mutex<Reports>,
    /// Notified when this node's own load changes.
    stirred: Notify,
    /// Notified when a report of any node arrives, including this one.
    report_received: Notify,
    images_changed: Notify,
    /// Notified when the engine first reports where it keeps its images.
    root_known: Notify,
    pub(super) stalls: Mutex<KnownStalls>,
    pub(super) disk_stalled: Notify,
}

impl Loads {
    pub(crate) fn new(me: NodeId, has_engine: bool) -> Arc<Self> {
        let root = if has_engine { EngineRoot::Untold } else { EngineRoot::Elsewhere };
        let own = Own { host: None, running: 0, engine: None, root, images: Arc::default() };
        Arc::new(Self {
            me,
            own: Mutex::new(own),
            others: Mutex::default(),
            stirred: Notify::new(),
            report_received: Notify::new(),
            images_changed: Notify::new(),
            root_known: Notify::new(),
            stalls: Mutex::default(),
            disk_stalled: Notify::new(),
        })
    }

    pub(super) fn record_sample(&self, sample: HostSample) {
        let mut own = self.own.lock();
        let before = own.host.as_ref().map_or(sample.cpu_busy, |(before, _)| before.cpu_busy);
        let smoothed = u32::from(before) * (SMOOTHING - 1) + u32::from(sample.cpu_busy);
        let cpu_busy = (smoothed / SMOOTHING) as u16;
        own.host = Some((HostSample { cpu_busy, ..sample }, Instant::now()));
        drop(own);
        self.stirred.notify_one();
        self.report_received.notify_waiters();
    }

    /// Resolves when the next report of any node arrives, including this one.
    pub(crate) fn heard(&self) -> Notified<'_> {
        self.report_received.notified()
    }

    /// Sets the number of attempts that run on this node.
    pub(crate) fn set_running(&self, running: u32) {
        if std::mem::replace(&mut self.own.lock().running, running) != running {
            self.stirred.notify_one();
        }
    }

    /// Records the engine's reply time and the directories where it keeps images.
    pub(crate) fn engine_answered(&self, took: Duration, roots: &[String]) {
        let mut own = self.own.lock();
        own.engine = Some(own.engine.map_or(took, |average| (average * (SMOOTHING - 1) + took) / SMOOTHING));
        let roots: Vec<PathBuf> = roots.iter().map(PathBuf::from).filter(|root| root.is_absolute()).collect();
        let root = if roots.is_empty() { EngineRoot::Elsewhere } else { EngineRoot::At(roots) };
        if std::mem::replace(&mut own.root, root) == EngineRoot::Untold {
            self.root_known.notify_one();
        }
    }

    /// Records that the engine does not answer.
    pub(crate) fn engine_silent(&self) {
        self.own.lock().engine = None;
    }

    pub(super) fn engine_root(&self) -> EngineRoot {
        self.own.lock().root.clone()
    }

    /// Resolves when the engine first reports where it keeps images.
    pub(super) async fn root_known(&self) {
        self.root_known.notified().await;
    }

    /// Handles an event of the engine, which may have changed its images.
    pub(crate) fn hear(&self, event: &EngineEvent) {
        match event {
            EngineEvent::Changed(Changed::Everything | Changed::Image(_)) => self.images_changed.notify_one(),
            EngineEvent::Changed(Changed::Container(_) | Changed::Volume(_)) | EngineEvent::BrokeOff => {}
        }
    }

    pub(super) async fn images_changed(&self) {
        self.images_changed.notified().await;
    }

    /// Sorted.
    pub(super) fn set_own_images(&self, names: Vec<ImageNameHash>) {
        self.own.lock().images = names.into();
        self.stirred.notify_one();
    }

    pub(crate) fn own_images(&self) -> Images {
        Arc::clone(&self.own.lock().images)
    }

    pub(crate) async fn stirred(&self) {
        self.stirred.notified().await;
    }

    /// The report of this node. `None` if the last sample is too old, for example because a disk
    /// hangs.
    pub(crate) fn own_report(&self) -> Option<Report> {
        let own = self.own.lock();
        let (load, _) = own_load(&own)?;
        Some(Report { load, images: ImageNameHash::hash_of(&own.images) })
    }

    /// Handles a message from another node, including its tag, and returns the reply.
    pub(crate) fn receive(&self, from: NodeId, body: &[u8]) -> Result<Bytes, String> {
        Ok(match wire::decode::<Message>(body)? {
            Message::Load { stamp, load, images } => {
                let report = RelayedLoad { node: from, stamp, load, images, age_ms: 0, ahead_ms: None };
                let wants_images = self.record_load(from, report);
                if wants_images { Bytes::from_static(&[WANTS_IMAGES]) } else { Bytes::new() }
            }
            Message::Images { stamp, names } => {
                self.record_images(from, stamp, names);
                Bytes::new()
            }
            Message::DiskStalls(stalls) => {
                self.record_stalls(from, stalls);
                Bytes::new()
            }
            Message::Relayed(reports) => wire::encode_reply(&self.receive_relayed(from, reports)),
            Message::RelayedImages { node, stamp, names } => {
                self.record_images(node, stamp, names);
                Bytes::new()
            }
        })
    }

    /// Records a report that `from` sent. Returns whether the node's images are unknown.
    pub(super) fn record_load(&self, from: NodeId, told: RelayedLoad) -> bool {
        let RelayedLoad { node, stamp, load, images, age_ms, ahead_ms } = told;
        let mut others = self.others.lock();
        let version = others.version + 1;
        let report = others.reports.entry(node).or_insert(PeerReport {
            load: None,
            hash: 0,
            images: None,
            changed: 0,
            ahead_ms: None,
            told_by: from,
        });
        if report.load.as_ref().is_none_or(|(last, ..)| last.incarnation < stamp.incarnation) {
            // The node has restarted and lost this node's report.
            self.stirred.notify_one();
        }
        let knows = report.images.as_ref().is_some_and(|(.., hash)| *hash == images);
        if report.load.as_ref().is_none_or(|(last, ..)| *last < stamp) {
            let at = Instant::now() - Duration::from_millis(age_ms.into());
            report.load = Some((stamp, load.bounded(), at));
            (report.hash, report.changed, report.told_by) = (images, version, from);
            report.ahead_ms = ahead_ms;
            others.version = version;
            self.report_received.notify_waiters();
        }
        !knows
    }

    /// Ignores nodes without a report.
    pub(super) fn record_images(&self, node: NodeId, stamp: Stamp, mut names: Vec<ImageNameHash>) {
        let mut others = self.others.lock();
        let Some(report) = others.reports.get_mut(&node) else { return };
        if report.images.as_ref().is_none_or(|(last, ..)| *last < stamp) {
            names.sort_unstable();
            let hash = ImageNameHash::hash_of(&names);
            report.images = Some((stamp, names.into(), hash));
        }
    }

    /// Forgets nodes that are no longer members.
    pub(crate) fn retain(&self, is_member: impl Fn(NodeId) -> bool) {
        self.others.lock().reports.retain(|node, _| is_member(*node));
    }

    /// The incarnation of a node's last report; `None` without a report.
    pub(crate) fn start_of(&self, node: NodeId) -> Option<u64> {
        self.others.lock().reports.get(&node)?.load.as_ref().map(|(stamp, ..)| stamp.incarnation)
    }

    /// The load of a node; `None` if it is unknown or too old.
    pub(crate) fn of(&self, node: NodeId) -> Option<ReportedLoad> {
        self.seen(node).map(|(load, age, images)| ReportedLoad { load, age, images: images.map(|i| i.len()) })
    }

    /// Whether a node's engine has each of these images. `false` for all if the node has not
    /// reported any.
    pub(crate) fn has(&self, node: NodeId, images: &[ImageNameHash]) -> Vec<bool> {
        if images.is_empty() {
            return Vec::new();
        }
        let known = self.seen(node).and_then(|(.., images)| images);
        let has_image =
            |name: &ImageNameHash| known.as_ref().is_some_and(|known| known.binary_search(name).is_ok());
        images.iter().map(has_image).collect()
    }

    fn seen(&self, node: NodeId) -> Option<(Load, Duration, Option<Images>)> {
        if node == self.me {
            let own = self.own.lock();
            let (load, age) = own_load(&own)?;
            return Some((load, age, Some(Arc::clone(&own.images))));
        }
        let others = self.others.lock();
        let report = others.reports.get(&node)?;
        let (_, load, at) = report.load.as_ref()?;
        let age = Instant::now() - *at;
        (age < MAX_AGE).then(|| (*load, age, report.images.as_ref().map(|(_, names, _)| Arc::clone(names))))
    }
}

fn own_load(own: &Own) -> Option<(Load, Duration)> {
    let (host, at) = own.host.as_ref()?;
    let age = Instant::now() - *at;
    let load = Load {
        cpu_busy: host.cpu_busy,
        memory_bytes: host.memory_bytes,
        memory_free_bytes: host.memory_free_bytes,
        disk_bytes: host.disk_bytes,
        disk_free_bytes: host.disk_free_bytes,
        running: own.running,
        engine_ms: own.engine.map(|took| u32::try_from(took.as_millis()).unwrap_or(u32::MAX)),
    };
    (age < MAX_AGE).then_some((load, age))
}

#[cfg(test)]
#[path = "loads_tests.rs"]
mod tests;

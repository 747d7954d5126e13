//! The named volumes of a simulated engine, its guard, and the application that writes to them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use longshore_node::docker::{BoxFuture, ContainerState, VolumeUser};
use longshore_node::ports::{GuardReport, LeaseOrder, Pause, VolumeError, VolumeHost, VolumeResult};
use longshore_volumes::{MemoryVolume, VolumeFiles};
use parking_lot::Mutex;

use super::{HostEngine, connection};
use crate::observation::Seen;
use crate::observation::points::{AppState, FILES, PointEvent, content_of, state_of};
use crate::runtime::{self, global_ns, sleep_global};

/// Between two writes of an application.
const WRITE_INTERVAL: Duration = Duration::from_millis(100);
/// What a call to the engine or the guard takes.
const CALL_TIME: Duration = Duration::from_millis(12);

#[derive(Default)]
pub(super) struct Volumes(Mutex<State>);

#[derive(Default)]
struct State {
    by_name: BTreeMap<String, MemoryVolume>,
    /// Of the volumes that were created with some.
    labels: BTreeMap<String, BTreeMap<String, String>>,
    /// Paused containers, and when the guard lets them go on.
    frozen: BTreeMap<String, u64>,
    /// The process of each container that has read its volume.
    started: BTreeMap<String, u32>,
    writes: u64,
}

/// A container that is about to write.
pub(super) struct Writer<'a> {
    pub(super) user: VolumeUser,
    /// Of the volume.
    pub(super) name: &'a str,
    pub(super) volume: MemoryVolume,
    /// It is the first write of this start of the container.
    pub(super) is_first: bool,
}

struct Frozen {
    engine: HostEngine,
    containers: Vec<String>,
    until_ns: u64,
}

impl State {
    /// Docker creates the volumes that a container names.
    fn volume(&mut self, name: &str) -> MemoryVolume {
        let new = || MemoryVolume::new(Arc::new(|| global_ns().into()));
        self.by_name.entry(name.to_owned()).or_insert_with(new).clone()
    }
}

impl Volumes {
    pub(super) fn lose_power(&self) {
        self.0.lock().by_name.values().for_each(MemoryVolume::lose_power);
    }
}

fn read(volume: &MemoryVolume) -> AppState {
    let files = (0..FILES).filter_map(|file| volume.get(&format!("f{file}")));
    state_of(&files.flat_map(|bytes| bytes.to_vec()).collect::<Vec<u8>>())
}

impl HostEngine {
    /// From now on, every running container with a named volume writes to it.
    pub fn run_applications(&self) {
        self.run_writers(Self::write);
    }

    pub(super) fn run_writers(&self, write: fn(&Self, &Writer<'_>)) {
        let engine = self.clone();
        drop(runtime::spawn_in(&self.shared.context, async move {
            loop {
                sleep_global(WRITE_INTERVAL).await;
                engine.enforce_lease();
                let all = engine.shared.fake.volume_users().into_iter();
                for (user, volumes) in all.filter(|(user, _)| user.state == ContainerState::Running) {
                    if let Some((volume, is_first)) = engine.open_to_write(&user, &volumes[0]) {
                        write(&engine, &Writer { user, name: &volumes[0], volume, is_first });
                    }
                }
            }
        }));
    }

    /// Puts a file into a volume, unless that has it. Returns whether it had.
    pub fn write_once(&self, name: &str) -> bool {
        let volume = self.shared.volumes.0.lock().volume(name);
        let has_data = volume.get("rows").is_some();
        if !has_data {
            volume.put("rows", b"rows".to_vec());
        }
        has_data
    }

    /// The volume, and whether the container's process is new. `None`: the container is paused, or
    /// the volume's image is not mounted.
    fn open_to_write(&self, user: &VolumeUser, name: &str) -> Option<(MemoryVolume, bool)> {
        let has_no_lease = self.is_frozen(&user.id);
        let mut state = self.shared.volumes.0.lock();
        if has_no_lease || state.frozen.get(&user.id).is_some_and(|until_ns| global_ns() < *until_ns) {
            return None;
        }
        state.writes += 1;
        let volume =
            if self.is_in_an_image(name) { self.image_folder(name)?.volume } else { state.volume(name) };
        Some((volume, state.started.insert(user.id.clone(), user.pid) != Some(user.pid)))
    }

    /// Unique among the writes of all hosts.
    pub(super) fn serial(&self) -> u64 {
        self.shared.volumes.0.lock().writes * 100 + u64::from(self.shared.host)
    }

    /// Removes the volumes that no container has.
    pub(super) fn prune_volumes(&self) {
        self.shared.volumes.0.lock().by_name.retain(|name, _| self.is_named(name));
    }

    fn write(&self, Writer { user, name, volume, is_first }: &Writer<'_>) {
        let (host, container, serial) = (self.shared.host, user.name.clone(), self.serial());
        let found = is_first.then(|| read(volume));
        // The last file is written once, so that points share packs.
        let file = if volume.get("f3").is_none() { FILES - 1 } else { (serial / 100) as usize % (FILES - 1) };

        volume.put(&format!("f{file}"), content_of(file, serial));
        let volume = (*name).to_owned();
        (self.shared.on_seen)(Seen::Points(PointEvent::Wrote {
            host,
            container,
            volume,
            found,
            file,
            serial,
        }));
    }

    pub(super) async fn call(&self) -> Result<(), VolumeError> {
        sleep_global(CALL_TIME).await;
        if self.shared.fake.is_down() { Err(connection::interrupted().into()) } else { Ok(()) }
    }

    pub(super) fn is_named(&self, volume: &str) -> bool {
        self.shared.fake.volume_users().iter().any(|(_, volumes)| volumes.iter().any(|name| name == volume))
    }

    /// Like `docker volume rm`, but a bind stays. Returns false if a container names the volume.
    pub(super) fn remove_unless_named(&self, volume: &str) -> bool {
        if self.is_named(volume) {
            return false;
        }
        self.shared.fake.remove_volume(volume);
        let mut state = self.shared.volumes.0.lock();
        state.by_name.remove(volume);
        state.labels.remove(volume);
        true
    }

    pub(super) fn has(&self, volume: &str) -> bool {
        let is_plain = self.shared.volumes.0.lock().by_name.contains_key(volume);
        is_plain || self.is_named(volume) || self.is_in_an_image(volume)
    }

    /// Notes the labels of a volume that is about to be created.
    pub(super) fn label(&self, volume: &str, labels: BTreeMap<String, String>) {
        if !self.has(volume) {
            self.shared.volumes.0.lock().labels.insert(volume.to_owned(), labels);
        }
    }

    pub(super) fn labels_of(&self, volume: &str) -> BTreeMap<String, String> {
        self.shared.volumes.0.lock().labels.get(volume).cloned().unwrap_or_default()
    }

    pub(super) fn files(&self, volume: &str) -> Arc<dyn VolumeFiles> {
        Arc::new(self.shared.volumes.0.lock().volume(volume))
    }
}

impl VolumeHost for HostEngine {
    fn open<'a>(&'a self, volume: &'a str) -> VolumeResult<'a, Arc<dyn VolumeFiles>> {
        Box::pin(async move {
            self.call().await?;
            self.has(volume).then_some(()).ok_or_else(|| VolumeError::Missing(volume.to_owned()))?;
            self.open_files(volume).map_err(|why| VolumeError::NotCovered { volume: volume.to_owned(), why })
        })
    }

    fn open_without_engine<'a>(&'a self, volume: &'a str) -> VolumeResult<'a, Arc<dyn VolumeFiles>> {
        // Only the engine knows where a volume in an image is.
        let files = (self.has(volume) && !self.is_in_an_image(volume)).then(|| self.files(volume));
        Box::pin(std::future::ready(files.ok_or_else(|| VolumeError::Missing(volume.to_owned()))))
    }

    fn create<'a>(&'a self, volume: &'a str, _: &'a str) -> VolumeResult<'a, Arc<dyn VolumeFiles>> {
        Box::pin(async move {
            self.call().await?;
            (!self.has(volume))
                .then(|| self.files(volume))
                .ok_or_else(|| VolumeError::Exists(volume.to_owned()))
        })
    }

    fn remove<'a>(&'a self, volume: &'a str) -> VolumeResult<'a, ()> {
        Box::pin(async move {
            self.call().await?;
            if !self.remove_unless_named(volume) {
                return Err(VolumeError::InUse(volume.to_owned()));
            }
            self.remove_bind(volume);
            Ok(())
        })
    }

    fn swap<'a>(&'a self, volume: &'a str, other: &'a str) -> VolumeResult<'a, ()> {
        Box::pin(async move {
            self.call().await?;
            let mut state = self.shared.volumes.0.lock();
            let swapped = [(volume, state.volume(other)), (other, state.volume(volume))];
            state.by_name.extend(swapped.map(|(name, files)| (name.to_owned(), files)));
            Ok(())
        })
    }

    fn free_bytes(&self) -> VolumeResult<'_, u64> {
        Box::pin(async { self.call().await.map(|()| 1 << 40) })
    }

    fn users<'a>(&'a self, volumes: &'a [String]) -> VolumeResult<'a, Vec<VolumeUser>> {
        Box::pin(async move {
            self.call().await?;
            let all = self.shared.fake.volume_users().into_iter();
            Ok(all
                .filter(|(_, used)| used.iter().any(|name| volumes.contains(name)))
                .map(|(user, _)| user)
                .collect())
        })
    }

    fn pause<'a>(&'a self, users: &'a [VolumeUser], limit: Duration) -> VolumeResult<'a, Box<dyn Pause>> {
        Box::pin(async move {
            sleep_global(CALL_TIME).await;
            let until_ns = global_ns() + limit.as_nanos() as u64;
            for user in users {
                self.shared.volumes.0.lock().frozen.insert(user.id.clone(), until_ns);
                let (host, container) = (self.shared.host, user.name.clone());
                (self.shared.on_seen)(Seen::Points(PointEvent::Paused { host, container }));
            }
            let containers = users.iter().map(|user| user.id.clone()).collect();
            Ok(Box::new(Frozen { engine: self.clone(), containers, until_ns }) as _)
        })
    }

    fn order(&self, order: LeaseOrder) -> BoxFuture<'_, Option<GuardReport>> {
        Box::pin(async move { Some(self.obey(order).await) })
    }
}

impl Pause for Frozen {
    fn mapped(&self) -> BTreeSet<u64> {
        BTreeSet::new()
    }

    fn end(self: Box<Self>) -> BoxFuture<'static, bool> {
        Box::pin(std::future::ready(global_ns() < self.until_ns))
    }
}

impl Drop for Frozen {
    fn drop(&mut self) {
        let is_ours = |id: &String, until_ns: u64| until_ns == self.until_ns && self.containers.contains(id);
        self.engine.shared.volumes.0.lock().frozen.retain(|id, until_ns| !is_ours(id, *until_ns));
    }
}

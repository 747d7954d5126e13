//! Restores a snapshot as a fleet of one node, in an empty data folder.
//!
//! The whole snapshot is read and checked before anything is written. The identity is written last:
//! after an interrupted restore the folder belongs to no node, and the restore can be repeated
//! there.
//! Must never: remove anything from a folder, unless an earlier restore found it empty.

use std::io::{Read, Seek, SeekFrom};
use std::sync::Arc;

use bytes::Bytes;
use longshore_api::snapshot::{
    CONTROL, Manifest, OnStep, Part, Snapshot, SnapshotError, SnapshotReader, group_part,
};
use longshore_core::machine::{GroupError, Member, StateMachine};
use longshore_core::membership::NodeRecord;
use longshore_core::ring::GroupCount;
use longshore_core::{FormatLevel, GroupId, NodeId, ReplicaId, Runtime};
use longshore_model::control::{ControlState, RestoreTarget};
use longshore_model::partition::{PartitionRange, PartitionState};
use longshore_raft::consensus::formats::Formats;
use longshore_raft::consensus::restart::{GroupImage, RestartOptions, Source};
use longshore_raft::transport::pki::{Authority, Identity, NodeKey, PkiError};
use longshore_storage::log::{Committer, SegmentedLog};
use longshore_storage::snapshot::SnapshotStore;
use longshore_storage::{Disk, LogStore, StorageError};

use super::files::{SNAPSHOT_DIR, log_config};
use crate::core::node_store::{NodeStore, NodeStoreError};
use crate::ports::{NodeOptions, StartedCommitter};

/// Number of log indexes that are skipped, because the old fleet may have used them after the
/// snapshot. Operations are named by their index, so none may be used again.
const INDEXES_SKIPPED: u64 = 1 << 32;
/// This file marks a folder that was empty when a restore began.
const MARKER: &str = "restoring";
/// Files that an empty data folder may have: the lock, the user's settings, and what file systems
/// create.
const ALLOWED: &[&str] = &["lock", "longshore.toml", "lost+found"];

/// Why a fleet could not be restored.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    #[error("the snapshot cannot be restored: {0}")]
    Snapshot(#[from] SnapshotError),
    #[error(
        "the state directory belongs to node {node:?} of fleet {fleet}; to restore fleet {snapshot}, \
         an empty one is needed"
    )]
    Belongs { node: String, fleet: String, snapshot: String },
    #[error(
        "the state directory is not empty: it has {found}; to restore fleet {snapshot}, an empty one is needed"
    )]
    NotEmpty { found: String, snapshot: String },
    #[error("the fleet has {old} groups, and groups cannot be merged into {new}")]
    FewerGroups { old: usize, new: GroupCount },
    #[error("the fleet refuses this node: {0}")]
    Refused(String),
    #[error(transparent)]
    Store(#[from] NodeStoreError),
    #[error("cannot write the state directory: {0}")]
    Storage(#[from] StorageError),
    #[error("cannot write the state directory: {0}")]
    Disk(#[from] std::io::Error),
    #[error("{0}")]
    Group(#[from] GroupError),
    #[error("cannot use the fleet's certificates: {0}")]
    Authority(#[from] PkiError),
}

impl RestoreError {
    /// What the user can do about it.
    pub fn hint(&self) -> Option<String> {
        match self {
            Self::Snapshot(error) => error.hint(),
            Self::Belongs { .. } => {
                Some("give another folder with --data-dir, or start that node with `longshore serve`".into())
            }
            Self::NotEmpty { .. } => Some("give another folder with --data-dir, or empty this one".into()),
            Self::FewerGroups { .. } => Some("leave out --groups, or give a higher number".into()),
            Self::Refused(_) => Some("give another name with --name".into()),
            _ => None,
        }
    }

    /// As for [`NodeError`](super::NodeError): 2 is a usage error.
    pub fn exit_code(&self) -> u8 {
        match self {
            Self::Belongs { .. } | Self::NotEmpty { .. } | Self::FewerGroups { .. } | Self::Refused(_) => 2,
            _ => 1,
        }
    }
}

/// Runs the log's committer, as in [`Ports`](crate::ports::Ports).
pub type Drive = Box<dyn FnOnce(Committer) -> std::io::Result<StartedCommitter> + Send>;

/// A snapshot that [`check`] has accepted.
pub struct CheckedSnapshot<R> {
    input: R,
    manifest: Manifest,
    parts: Vec<Part>,
    change: Change,
}

/// Edits the control state of the restored fleet.
type Change = Box<dyn FnOnce(&mut ControlState) -> Result<(), String> + Send>;

impl<R> std::fmt::Debug for CheckedSnapshot<R> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("CheckedSnapshot").field("manifest", &self.manifest).finish_non_exhaustive()
    }
}

impl<R> CheckedSnapshot<R> {
    pub(crate) fn changed_by(self, change: Change) -> Self {
        Self { change, ..self }
    }
}

/// Reads all of `snapshot`, a decrypted tar, and checks that this release can read every group in
/// it. `folder`: the data folder if it exists, so that an unsuitable one is refused before the long
/// read.
///
/// # Errors
/// If the snapshot is damaged or has no keys, or the folder is not empty.
pub fn check<R: Read + Seek>(
    mut snapshot: R,
    folder: Option<Arc<dyn Disk>>,
    on_step: &mut OnStep<'_>,
) -> Result<CheckedSnapshot<R>, RestoreError> {
    let mut reader = SnapshotReader::begin(&mut snapshot)?;
    if !reader.manifest().with_keys {
        return Err(SnapshotError::WithoutKeys.into());
    }
    if let Some(disk) = folder {
        check_folder(&disk, &reader.manifest().fleet)?;
    }
    let (total, mut parts, mut image) = (reader.manifest().groups.len() + 1, 0, Vec::new());
    while let Some(name) = reader.next(&mut image)? {
        let readable = match name == CONTROL {
            true => GroupImage::machine::<ControlState>(&image).map(drop),
            false => GroupImage::machine::<PartitionState>(&image).map(drop),
        };
        readable.map_err(|error| SnapshotError::Damaged(format!("{name}: {error}")))?;
        image.clear();
        parts += 1;
        on_step("checked", parts, total);
    }
    let (Snapshot { manifest, parts }, _) = reader.finish().expect("it was read to its end");
    snapshot.seek(SeekFrom::Start(0))?;
    Ok(CheckedSnapshot { input: snapshot, manifest, parts, change: Box::new(|_| Ok(())) })
}

/// Creates the fleet of a snapshot on a node with the profile in `options`, and returns that node's
/// id. `count`: the number of groups, if the fleet should get more.
/// [`Start::Run`](super::Start::Run) starts the node.
///
/// # Errors
/// If the folder is not empty, or the disk fails. Then the folder belongs to no node.
pub async fn restore<R: Read>(
    snapshot: CheckedSnapshot<R>,
    disk: Arc<dyn Disk>,
    drive: Drive,
    options: &NodeOptions,
    count: Option<GroupCount>,
    on_step: &mut OnStep<'_>,
) -> Result<(Manifest, NodeId), RestoreError> {
    let old = snapshot.manifest.groups.len();
    if let Some(new) = count.filter(|new| (new.get() as usize) < old) {
        return Err(RestoreError::FewerGroups { old, new });
    }
    if check_folder(&disk, &snapshot.manifest.fleet)? {
        clear_interrupted(&*disk)?;
    }
    disk.open(MARKER, true)?.sync_data()?;
    disk.sync_dir("")?;
    let (log, committer, _) = SegmentedLog::open(Arc::clone(&disk), log_config(options.segment_bytes))?;
    let committer = drive(committer)?;
    let groups = Groups {
        log: Arc::new(log),
        snapshots: Arc::new(SnapshotStore::new(Arc::clone(&disk), SNAPSHOT_DIR)?),
        formats: Formats::new(FormatLevel::LATEST),
        count,
        after_index: snapshot.parts.iter().map(|part| part.facts.index).max().unwrap_or(0) + INDEXES_SKIPPED,
    };
    let written = groups
        .write((snapshot.input, snapshot.change), options, snapshot.manifest.groups.len(), on_step)
        .await;
    drop(groups);
    committer.await;
    let (identity, replica) = written?;
    let store = NodeStore::new(Arc::clone(&disk));
    store.save(&identity, replica, &options.profile.name, &[])?;
    store.raise_level(FormatLevel::LATEST)?;
    disk.remove(MARKER)?;
    disk.sync_dir("")?;
    Ok((snapshot.manifest, identity.node()))
}

/// Whether an earlier restore was interrupted in this folder. Fails if the folder has other files.
fn check_folder(disk: &Arc<dyn Disk>, snapshot: &str) -> Result<bool, RestoreError> {
    let snapshot = snapshot.to_owned();
    if let Some(node) = NodeStore::new(Arc::clone(disk)).load()? {
        let fleet = node.identity.fleet().to_string();
        return Err(RestoreError::Belongs { node: node.name, fleet, snapshot });
    }
    let found = disk.list("")?;
    if found.iter().any(|name| name == MARKER) {
        return Ok(true);
    }
    match found.into_iter().find(|name| !ALLOWED.contains(&name.as_str())) {
        Some(found) => Err(RestoreError::NotEmpty { found, snapshot }),
        None => Ok(false),
    }
}

/// Removes the files that an interrupted restore wrote. Its marker stays until the new restore
/// ends.
fn clear_interrupted(disk: &dyn Disk) -> std::io::Result<()> {
    for name in disk.list("")? {
        if name != MARKER && !ALLOWED.contains(&name.as_str()) {
            remove_files(disk, &name)?;
        }
    }
    disk.sync_dir("")
}

fn remove_files(disk: &dyn Disk, path: &str) -> std::io::Result<()> {
    let Ok(names) = disk.list(path) else { return disk.remove(path) };
    names.iter().try_for_each(|name| remove_files(disk, &format!("{path}/{name}")))?;
    disk.sync_dir(path)
}

/// Writes the new replicas of the restored groups.
struct Groups {
    log: Arc<dyn LogStore>,
    snapshots: Arc<SnapshotStore>,
    formats: Arc<Formats>,
    after_index: u64,
    /// `None`: as many as in the snapshot.
    count: Option<GroupCount>,
}

impl Groups {
    /// Writes all groups, and returns the node's identity. `saved`: the number of groups in the
    /// snapshot, without the control group.
    async fn write<R: Read>(
        &self,
        (snapshot, change): (R, Change),
        options: &NodeOptions,
        saved: usize,
        on_step: &mut OnStep<'_>,
    ) -> Result<(Identity, ReplicaId), RestoreError> {
        let mut reader = SnapshotReader::begin(snapshot)?;
        let mut image = Vec::new();
        reader.next(&mut image)?;
        let (image, Founded { state, record, identity }) =
            restore_control(&image, options, self.after_index, self.count, change)?;
        let member = |replica| Member { replica, node: record.id };
        self.start(GroupId::CONTROL, image, member(record.replica), ControlState::default()).await?;
        let ring = state.ring.expect("a state without a ring is refused");
        let total = ring.groups().get() as usize + 1;
        on_step("restored", 1, total);
        // A saved group becomes one group, or several neighbouring ones.
        let parts = ring.groups().get() as usize / saved.max(1);
        if parts * saved != ring.groups().get() as usize {
            return Err(SnapshotError::Damaged(format!("it has {saved} groups")).into());
        }
        let (mut image, mut placements) = (Vec::new(), ring.placements().enumerate());
        for number in (1..).take(saved) {
            let name = GroupId(number).to_string();
            image.clear();
            if reader.next(&mut image)? != Some(group_part(&name)) {
                return Err(SnapshotError::Damaged(format!("the state of {name} is missing")).into());
            }
            for (written, (group, placement)) in placements.by_ref().take(parts) {
                let replica = placement.members.keys().next().copied();
                let range = ring.groups().partitions_of(group).and_then(PartitionRange::new);
                let (replica, range) = replica.zip(range).expect("a new ring has all groups on its node");
                let state = part_of(&image, range, parts)?;
                self.start(group, state, member(replica), PartitionState::new(range)).await?;
                on_step("restored", written + 2, total);
            }
        }
        Ok((identity, record.replica))
    }

    async fn start<M: StateMachine>(
        &self,
        group: GroupId,
        image: Bytes,
        voter: Member,
        machine: M,
    ) -> Result<(), GroupError> {
        let restart = RestartOptions {
            group,
            source: Source::Image(image),
            voter,
            after_index: self.after_index,
            machine,
            snapshots: self.snapshots.clone(),
            formats: Arc::clone(&self.formats),
        };
        restart.run(Arc::clone(&self.log)).await
    }
}

/// The image of a group with these partitions. `image`: that of the saved group, which becomes
/// `parts` groups.
fn part_of(image: &[u8], range: PartitionRange, parts: usize) -> Result<Bytes, SnapshotError> {
    if parts == 1 {
        return Ok(Bytes::copy_from_slice(image));
    }
    let edited = GroupImage::edit(image, FormatLevel::V0_2, |state: &mut PartitionState| {
        let part = state.part(range).ok_or_else(|| format!("{range} belong to another group"))?;
        *state = part;
        Ok(())
    });
    edited.map(|(image, ())| image).map_err(SnapshotError::Damaged)
}

/// The control state of the restored fleet, and the one node in it.
struct Founded {
    state: ControlState,
    record: NodeRecord,
    identity: Identity,
}

fn restore_control(
    image: &[u8],
    options: &NodeOptions,
    after_index: u64,
    groups: Option<GroupCount>,
    change: Change,
) -> Result<(Bytes, Founded), RestoreError> {
    let key = NodeKey::generate();
    let by = RestoreTarget {
        key_hash: *blake3::hash(&key.public_key()?).as_bytes(),
        profile: options.node_profile(),
        after_index,
        unix_ms: Runtime::unix_time_ms(),
        groups,
    };
    let edited = GroupImage::edit(image, FormatLevel::V0_2, |state: &mut ControlState| {
        let record = state.restore_on(by)?;
        change(state)?;
        Ok((state.clone(), record))
    });
    let (image, (state, record)) = edited.map_err(RestoreError::Refused)?;
    let authority = &state.fleet.as_ref().expect("a state without a fleet is refused").authority;
    let authority = Authority::from_pem(&authority.certificate_pem, &authority.key_pem)?;
    let certificate = authority.sign(&key.signing_request()?, record.id)?;
    let identity = Identity::new(key, certificate, authority.certificate().to_vec())?;
    Ok((image, Founded { state, record, identity }))
}

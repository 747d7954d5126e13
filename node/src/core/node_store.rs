//! The files in the data folder that hold a node's identity, its keys, and the number of its
//! starts.
//!
//! Invariants: `identity.json` is written last and replaced atomically, so a folder belongs either
//! to one complete node or to none. A generated key is kept, so an interrupted join continues as
//! the same node.
//! Must never: print a key.

use std::net::SocketAddr;
use std::sync::Arc;

use bincode::{Decode, Encode};
use longshore_core::{FleetId, FormatLevel, NodeId, ReplicaId};
use longshore_model::codec;
use longshore_model::control::RecoveryOrder;
use longshore_raft::transport::pki::{Authority, Identity, NodeKey, PkiError, Roster};
use longshore_storage::Disk;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::stored::Stored;

const IDENTITY: &str = "identity.json";
const KEY: &str = "node.key";
const CERTIFICATE: &str = "node.crt";
const AUTHORITY: &str = "ca.crt";
/// Certificate and key of a new fleet's authority, until the fleet's first command is committed.
const FOUNDING_CERTIFICATE: &str = "founding.crt";
const FOUNDING_KEY: &str = "founding.key";
/// An order to restart the control group, until it is carried out.
const RECOVERY: &str = "recovery.order";
/// First byte of `recovery.order`.
const RECOVERY_VERSION: u8 = 1;
/// Both certificates in PEM, and the roster. A rotation must change them in one step, so this
/// counts before [`CERTIFICATE`] and [`AUTHORITY`]. Since release 0.17.0.
const TRUST: Stored = Stored { dir: "trust", magic: b"LST1", bytes_max: 16 << 20 };
const TRUST_FILE: &str = "peers";
type Trust = (String, String, Roster);

/// Size limit of each of these files. They usually have a few kilobytes.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// Why the data folder cannot be used. A retry does not help.
#[derive(Debug, thiserror::Error)]
pub enum NodeStoreError {
    #[error("cannot {action} {file} in the state directory: {source}")]
    Io { action: &'static str, file: &'static str, source: std::io::Error },
    #[error("{file} in the state directory is damaged: {detail}")]
    Damaged { file: &'static str, detail: String },
    #[error(
        "this state directory was written by a later version: install longshore {release} or later on this \
         host; nothing in the folder was changed"
    )]
    Newer { release: String },
}

/// Which node a data folder belongs to.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct IdentityFile {
    /// The folder's format level. Release 0.1.0 refuses any but 1.
    layout: u32,
    /// The first release that knows this level. Older programs name it in their error.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    release: Option<String>,
    fleet: String,
    node: u64,
    replica: u64,
    name: String,
    /// Number of starts of the process, this one included.
    incarnation: u64,
    /// Addresses of the other members when the node joined. It needs them until it has received the
    /// fleet's record.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    met: Vec<(u64, SocketAddr)>,
    /// Why the node is no longer in the fleet, once it knows.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    gone: Option<String>,
}

/// The owner of a data folder, for tools and simulators that read a disk from outside.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Owner {
    pub node: NodeId,
    pub replica: ReplicaId,
    pub name: String,
    /// Number of starts of its process.
    pub incarnation: u64,
}

/// Reads who owns a data folder; `None` if no node does.
pub fn owner_of(disk: Arc<dyn Disk>) -> Result<Option<Owner>, NodeStoreError> {
    let found = NodeStore::new(disk).identity_file()?;
    Ok(found.map(|file| Owner {
        node: NodeId(file.node),
        replica: ReplicaId(file.replica),
        name: file.name,
        incarnation: file.incarnation,
    }))
}

/// A node's identity, as read from its data folder.
#[derive(Debug, Clone)]
pub(crate) struct StoredNode {
    pub(crate) identity: Identity,
    pub(crate) replica: ReplicaId,
    pub(crate) name: String,
    /// Addresses of the other members when the node joined.
    pub(crate) met: Vec<(NodeId, SocketAddr)>,
    pub(crate) gone: Option<String>,
    /// The fleet's format level, as this node last knew it.
    pub(crate) level: FormatLevel,
}

/// An order to restart the control group on this node.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(crate) struct StoredRecovery {
    pub(crate) order: RecoveryOrder,
    /// The replica whose state the restarted group takes over.
    pub(crate) before: ReplicaId,
}

/// Reads and writes these files through the disk port.
#[derive(Debug, Clone)]
pub(crate) struct NodeStore {
    disk: Arc<dyn Disk>,
    /// The highest format level that this program knows.
    known: FormatLevel,
    /// Held during each change of `identity.json`.
    changing: Arc<Mutex<()>>,
}

impl NodeStore {
    pub(crate) fn new(disk: Arc<dyn Disk>) -> Self {
        Self::with_known_level(disk, FormatLevel::LATEST)
    }

    /// For a program that knows formats up to `known`.
    pub(crate) fn with_known_level(disk: Arc<dyn Disk>, known: FormatLevel) -> Self {
        Self { disk, known, changing: Arc::default() }
    }

    fn read(&self, file: &'static str) -> Result<Option<Vec<u8>>, NodeStoreError> {
        let io = |source| NodeStoreError::Io { action: "read", file, source };
        let handle = match self.disk.open(file, false) {
            Ok(handle) => handle,
            Err(e) if e.kind() == std::io::ErrorKind::NotFound => return Ok(None),
            Err(e) => return Err(io(e)),
        };
        let len = handle.len().map_err(io)?;
        if len > FILE_BYTES_MAX {
            return Err(NodeStoreError::Damaged {
                file,
                detail: format!("it has {len} bytes; the limit is {FILE_BYTES_MAX}"),
            });
        }
        let mut bytes = vec![0; len as usize];
        let got = handle.read_at(&mut bytes, 0).map_err(io)?;
        bytes.truncate(got);
        Ok(Some(bytes))
    }

    fn write(&self, file: &'static str, bytes: &[u8]) -> Result<(), NodeStoreError> {
        let temporary = format!("{file}.tmp");
        let write = || {
            let handle = self.disk.open(&temporary, true)?;
            handle.set_len(0)?;
            handle.write_at(bytes, 0)?;
            handle.sync_data()?;
            self.disk.rename(&temporary, file)?;
            self.disk.sync_dir("")
        };
        write().map_err(|source| NodeStoreError::Io { action: "write", file, source })
    }

    fn remove(&self, file: &'static str) -> Result<(), NodeStoreError> {
        match self.disk.remove(file).and_then(|()| self.disk.sync_dir("")) {
            Err(e) if e.kind() != std::io::ErrorKind::NotFound => {
                Err(NodeStoreError::Io { action: "remove", file, source: e })
            }
            _ => Ok(()),
        }
    }

    fn must_read(&self, file: &'static str) -> Result<Vec<u8>, NodeStoreError> {
        let missing = || NodeStoreError::Damaged { file, detail: "it is missing".into() };
        self.read(file)?.ok_or_else(missing)
    }

    fn identity_file(&self) -> Result<Option<IdentityFile>, NodeStoreError> {
        let Some(bytes) = self.read(IDENTITY)? else { return Ok(None) };
        let damaged =
            |e: serde_json::Error| NodeStoreError::Damaged { file: IDENTITY, detail: e.to_string() };
        // A later layout guarantees only these two fields.
        let file = serde_json::from_slice::<serde_json::Value>(&bytes).map_err(damaged)?;
        if file["layout"].as_u64().is_some_and(|found| found > u64::from(self.known.number())) {
            let release = file["release"].as_str().unwrap_or("in the version of the other nodes").to_owned();
            return Err(NodeStoreError::Newer { release });
        }
        serde_json::from_value(file).map(Some).map_err(damaged)
    }

    fn write_identity(&self, file: &IdentityFile) -> Result<(), NodeStoreError> {
        let bytes = serde_json::to_vec_pretty(file).expect("an identity is plain data");
        self.write(IDENTITY, &bytes)
    }

    /// The node that owns this folder, if any.
    pub(crate) fn load(&self) -> Result<Option<StoredNode>, NodeStoreError> {
        let Some(file) = self.identity_file()? else { return Ok(None) };
        let (key, certificate, authority) =
            (self.must_read(KEY)?, self.must_read(CERTIFICATE)?, self.must_read(AUTHORITY)?);
        let identity = self
            .newest_identity(&key, Identity::from_pem(&key, &certificate, &authority))
            .map_err(|e| NodeStoreError::Damaged { file: CERTIFICATE, detail: e.to_string() })?;
        if identity.node() != NodeId(file.node) || identity.fleet().to_string() != file.fleet {
            let detail = format!(
                "it names node {} of fleet {}, but the certificate names node {} of fleet {}",
                NodeId(file.node),
                file.fleet,
                identity.node(),
                identity.fleet()
            );
            return Err(NodeStoreError::Damaged { file: IDENTITY, detail });
        }
        let replica = ReplicaId(file.replica);
        let level = FormatLevel::from_number(file.layout).unwrap_or(FormatLevel::V0_1);
        let IdentityFile { name, gone, .. } = file;
        let met = file.met.into_iter().map(|(node, at)| (NodeId(node), at)).collect();
        Ok(Some(StoredNode { identity, replica, name, met, gone, level }))
    }

    /// Makes `identity` the owner of this folder. `met`: addresses of the other members.
    pub(crate) fn save(
        &self,
        identity: &Identity,
        replica: ReplicaId,
        name: &str,
        met: &[(NodeId, SocketAddr)],
    ) -> Result<(), NodeStoreError> {
        self.save_key(identity.key())?;
        self.save_certificates(identity)?;
        self.write_identity(&IdentityFile {
            layout: FormatLevel::V0_1.number(),
            release: None,
            fleet: identity.fleet().to_string(),
            node: identity.node().0,
            replica: replica.0,
            name: name.to_owned(),
            incarnation: 0,
            met: met.iter().map(|(node, at)| (node.0, *at)).collect(),
            gone: None,
        })
    }

    /// Counts a start durably, and returns its number.
    pub(crate) fn count_start(&self) -> Result<u64, NodeStoreError> {
        let _changing = self.changing.lock();
        let mut file = self.must_identity()?;
        file.incarnation += 1;
        self.write_identity(&file)?;
        Ok(file.incarnation)
    }

    /// Raises the folder's format level, so that programs that do not know it refuse the folder.
    pub(crate) fn raise_level(&self, level: FormatLevel) -> Result<(), NodeStoreError> {
        let _changing = self.changing.lock();
        let mut file = self.must_identity()?;
        if file.layout >= level.number() {
            return Ok(());
        }
        (file.layout, file.release) = (level.number(), level.release().map(str::to_owned));
        self.write_identity(&file)
    }

    /// Removes the addresses that the node got when it joined.
    pub(crate) fn forget_join_addresses(&self) -> Result<(), NodeStoreError> {
        let _changing = self.changing.lock();
        let mut file = self.must_identity()?;
        file.met.clear();
        self.write_identity(&file)
    }

    /// Records that the node is no longer in the fleet.
    pub(crate) fn mark_gone(&self, why: &str) -> Result<(), NodeStoreError> {
        let _changing = self.changing.lock();
        let mut file = self.must_identity()?;
        file.gone = Some(why.to_owned());
        self.write_identity(&file)
    }

    fn must_identity(&self) -> Result<IdentityFile, NodeStoreError> {
        let missing = || NodeStoreError::Damaged { file: IDENTITY, detail: "it is missing".into() };
        self.identity_file()?.ok_or_else(missing)
    }

    fn save_certificates(&self, identity: &Identity) -> Result<(), NodeStoreError> {
        for (file, text) in [(CERTIFICATE, identity.certificate_pem()), (AUTHORITY, identity.authority_pem())]
        {
            if self.read(file)?.as_deref() != Some(text.as_bytes()) {
                self.write(file, text.as_bytes())?;
            }
        }
        Ok(())
    }

    /// Stores what has changed of the certificates and the roster.
    pub(crate) fn save_trust(&self, identity: &Identity) -> Result<(), NodeStoreError> {
        let trust: Trust = (identity.certificate_pem(), identity.authority_pem(), identity.roster());
        if TRUST.load(&*self.disk, TRUST_FILE).as_ref() != Some(&trust) {
            let saved = TRUST.save(&*self.disk, TRUST_FILE, &trust);
            saved.map_err(|source| NodeStoreError::Io { action: "write", file: TRUST.dir, source })?;
        }
        self.save_certificates(identity)
    }

    /// `of_files`: a crash may have left a new certificate beside the old authority.
    fn newest_identity(
        &self,
        key: &[u8],
        of_files: Result<Identity, PkiError>,
    ) -> Result<Identity, PkiError> {
        let newest =
            TRUST.load(&*self.disk, TRUST_FILE).and_then(|(certificate, authority, roster): Trust| {
                let identity = Identity::from_pem(key, certificate.as_bytes(), authority.as_bytes()).ok()?;
                identity.update(&identity, roster);
                Some(identity)
            });
        match (of_files, newest) {
            (Ok(_) | Err(PkiError::ForeignAuthority(_)), Some(newest)) => Ok(newest),
            (of_files, _) => of_files,
        }
    }

    pub(crate) fn save_key(&self, key: &NodeKey) -> Result<(), NodeStoreError> {
        self.write(KEY, key.to_pem().as_bytes())
    }

    /// The key of an interrupted join, if there is one.
    pub(crate) fn load_key(&self) -> Result<Option<NodeKey>, NodeStoreError> {
        let Some(bytes) = self.read(KEY)? else { return Ok(None) };
        let damaged = |e: longshore_raft::transport::pki::PkiError| NodeStoreError::Damaged {
            file: KEY,
            detail: e.to_string(),
        };
        NodeKey::from_pem(&bytes).map(Some).map_err(damaged)
    }

    /// Keeps a new fleet's authority until the fleet's first command is committed.
    pub(crate) fn save_founding(&self, authority: &Authority) -> Result<(), NodeStoreError> {
        self.write(FOUNDING_CERTIFICATE, authority.certificate_pem().as_bytes())?;
        self.write(FOUNDING_KEY, authority.key_pem().as_bytes())
    }

    pub(crate) fn load_founding(&self, fleet: FleetId) -> Result<Option<Authority>, NodeStoreError> {
        let (Some(certificate), Some(key)) = (self.read(FOUNDING_CERTIFICATE)?, self.read(FOUNDING_KEY)?)
        else {
            return Ok(None);
        };
        let damaged = |detail: String| NodeStoreError::Damaged { file: FOUNDING_KEY, detail };
        let authority = Authority::from_pem(&certificate, &key).map_err(|e| damaged(e.to_string()))?;
        if authority.fleet() != fleet {
            return Err(damaged(format!("it belongs to fleet {}", authority.fleet())));
        }
        Ok(Some(authority))
    }

    /// Keeps an order to restart the control group.
    pub(crate) fn save_recovery(&self, recovery: &StoredRecovery) -> Result<(), NodeStoreError> {
        let mut bytes = vec![RECOVERY_VERSION];
        codec::encode_into(recovery, &mut bytes);
        self.write(RECOVERY, &bytes)
    }

    pub(crate) fn load_recovery(&self) -> Result<Option<StoredRecovery>, NodeStoreError> {
        let Some(bytes) = self.read(RECOVERY)? else { return Ok(None) };
        let damaged = |detail: String| NodeStoreError::Damaged { file: RECOVERY, detail };
        let Some((&RECOVERY_VERSION, order)) = bytes.split_first() else {
            return Err(damaged("unknown version".into()));
        };
        codec::decode(order).map(Some).map_err(|error| damaged(error.to_string()))
    }

    pub(crate) fn forget_recovery(&self) -> Result<(), NodeStoreError> {
        self.remove(RECOVERY)
    }

    /// Records the node's new replica of the control group.
    pub(crate) fn replace_replica(&self, replica: ReplicaId) -> Result<(), NodeStoreError> {
        let _changing = self.changing.lock();
        let mut file = self.must_identity()?;
        file.replica = replica.0;
        self.write_identity(&file)
    }

    pub(crate) fn forget_founding(&self) -> Result<(), NodeStoreError> {
        self.remove(FOUNDING_KEY)?;
        self.remove(FOUNDING_CERTIFICATE)
    }
}

#[cfg(test)]
mod recorded_tests;
#[cfg(test)]
mod tests;

//! A volume in memory, for tests and the simulator. It has no holes and no hard links.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::sync::Arc;

use parking_lot::Mutex;

use crate::files::{Details, FileReader, FileWriter, Kind, Stat, VolumeFiles};

#[derive(Debug, Clone)]
struct Node {
    stat: Stat,
    details: Details,
    bytes: Arc<Vec<u8>>,
}

#[derive(Debug, Default)]
struct State {
    nodes: BTreeMap<Vec<u8>, Node>,
    synced: BTreeMap<Vec<u8>, Node>,
    inodes: u64,
    can_clone: bool,
}

/// Clones are the same volume.
#[derive(Clone)]
pub struct MemoryVolume {
    state: Arc<Mutex<State>>,
    clock: Arc<dyn Fn() -> i128 + Send + Sync>,
}

impl std::fmt::Debug for MemoryVolume {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "MemoryVolume({} files)", self.state.lock().nodes.len())
    }
}

struct Handle(MemoryVolume, Vec<u8>);

impl MemoryVolume {
    /// An empty volume. `clock` stamps its files, in nanoseconds.
    pub fn new(clock: Arc<dyn Fn() -> i128 + Send + Sync>) -> Self {
        let volume = Self { state: Arc::default(), clock };
        volume.add(b"", Kind::Folder);
        volume.make_durable();
        volume
    }

    fn add(&self, path: &[u8], kind: Kind) {
        let (now, mut state) = ((self.clock)(), self.state.lock());
        state.inodes += 1;
        let (mtime_ns, ctime_ns, inode) = (now, now, state.inodes);
        let (mode, uid, gid, size, is_linked, device) = (0o700, 0, 0, 0, false, (0, 0));
        let stat = Stat { kind, mode, uid, gid, size, mtime_ns, ctime_ns, inode, is_linked, device };
        state.nodes.insert(path.to_vec(), Node { stat, details: Details::default(), bytes: Arc::default() });
    }

    fn make_durable(&self) {
        let mut state = self.state.lock();
        state.synced = state.nodes.clone();
    }

    fn node(&self, path: &[u8]) -> io::Result<Node> {
        Ok(self.state.lock().nodes.get(path).cloned().ok_or(ErrorKind::NotFound)?)
    }

    fn change(&self, path: &[u8], change: impl FnOnce(&mut Node)) -> io::Result<()> {
        let (now, mut state) = ((self.clock)(), self.state.lock());
        let node = state.nodes.get_mut(path).ok_or(ErrorKind::NotFound)?;
        (node.stat.mtime_ns, node.stat.ctime_ns) = (now, now);
        change(node);
        node.stat.size = node.bytes.len() as u64;
        Ok(())
    }

    /// Writes a whole file durably.
    pub fn put(&self, path: &str, bytes: Vec<u8>) {
        if self.get(path).is_none() {
            self.add(path.as_bytes(), Kind::File);
        }
        self.change(path.as_bytes(), |node| node.bytes = Arc::new(bytes)).expect("the file exists");
        self.make_durable();
    }

    /// Changes what `lstat` says of a file.
    #[cfg(test)]
    pub(crate) fn restat(&self, path: &str, change: impl FnOnce(&mut Stat)) {
        change(&mut self.state.lock().nodes.get_mut(path.as_bytes()).expect("the file exists").stat);
    }

    /// The content of a file.
    pub fn get(&self, path: &str) -> Option<Arc<Vec<u8>>> {
        self.node(path.as_bytes()).ok().map(|node| node.bytes)
    }

    /// Whether it can clone files, as XFS can. At first it cannot.
    pub fn set_clones(&self, can_clone: bool) {
        self.state.lock().can_clone = can_clone;
    }

    /// Another volume with the files that this one has now.
    #[must_use]
    pub fn snapshot(&self) -> Self {
        let nodes = self.state.lock().nodes.clone();
        Self {
            state: Arc::new(Mutex::new(State { nodes, ..State::default() })),
            clock: Arc::clone(&self.clock),
        }
    }

    /// Forgets what was not synced.
    pub fn lose_power(&self) {
        let mut state = self.state.lock();
        state.nodes = state.synced.clone();
    }
}

impl VolumeFiles for MemoryVolume {
    fn sync(&self) -> io::Result<i128> {
        self.make_durable();
        Ok((self.clock)())
    }

    fn free_bytes(&self) -> io::Result<u64> {
        Ok(1 << 40)
    }

    fn list(&self) -> io::Result<Vec<(Vec<u8>, Stat)>> {
        Ok(self.state.lock().nodes.iter().map(|(path, node)| (path.clone(), node.stat)).collect())
    }

    fn details(&self, path: &[u8], _: Kind) -> io::Result<Details> {
        Ok(self.node(path)?.details)
    }

    fn read(&self, path: &[u8], _: bool) -> io::Result<Box<dyn FileReader>> {
        self.node(path).map(|_| Box::new(Handle(self.clone(), path.to_vec())) as _)
    }

    fn clone_file(&self, path: &[u8]) -> io::Result<Box<dyn FileReader>> {
        self.check_clones()?;
        let state = State { nodes: BTreeMap::from([(path.to_vec(), self.node(path)?)]), ..State::default() };
        Self { state: Arc::new(Mutex::new(state)), clock: Arc::clone(&self.clock) }.read(path, false)
    }

    fn check_clones(&self) -> io::Result<()> {
        if self.state.lock().can_clone { Ok(()) } else { Err(ErrorKind::Unsupported.into()) }
    }

    fn create(&self, path: &[u8], stat: &Stat, target: &[u8]) -> io::Result<()> {
        if self.node(path).is_ok() {
            return Err(ErrorKind::AlreadyExists.into());
        }
        self.add(path, stat.kind);
        self.change(path, |node| (node.stat.device, node.details.target) = (stat.device, target.to_vec()))
    }

    fn link(&self, _: &[u8], _: &[u8]) -> io::Result<()> {
        Err(ErrorKind::Unsupported.into())
    }

    fn remove(&self, path: &[u8], _: Kind) -> io::Result<()> {
        Ok(self.state.lock().nodes.remove(path).map(drop).ok_or(ErrorKind::NotFound)?)
    }

    fn write(&self, path: &[u8]) -> io::Result<Box<dyn FileWriter>> {
        self.node(path).map(|_| Box::new(Handle(self.clone(), path.to_vec())) as _)
    }

    fn set_metadata(&self, path: &[u8], stat: &Stat, details: &Details) -> io::Result<()> {
        self.change(path, |node| {
            node.stat = Stat { inode: node.stat.inode, ctime_ns: node.stat.ctime_ns, ..*stat };
            node.details.xattrs = details.xattrs.clone();
        })
    }
}

impl FileReader for Handle {
    fn stat(&self) -> io::Result<Stat> {
        Ok(self.0.node(&self.1)?.stat)
    }

    fn data_from(&self, offset: u64) -> io::Result<Option<Range<u64>>> {
        Ok(Some(offset..self.stat()?.size).filter(|data| !data.is_empty()))
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        let node = self.0.node(&self.1)?;
        let rest = node.bytes.get(offset as usize..).unwrap_or_default();
        let len = rest.len().min(buffer.len());
        buffer[..len].copy_from_slice(&rest[..len]);
        Ok(len)
    }
}

impl FileWriter for Handle {
    fn set_len(&self, len: u64) -> io::Result<()> {
        self.0.change(&self.1, |node| Arc::make_mut(&mut node.bytes).resize(len as usize, 0))
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.0.change(&self.1, |node| {
            let (all, end) = (Arc::make_mut(&mut node.bytes), offset as usize + bytes.len());
            all.resize(all.len().max(end), 0);
            all[offset as usize..end].copy_from_slice(bytes);
        })
    }
}

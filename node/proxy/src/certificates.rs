//! Keeps the certificates in the proxy's folder, so that HTTPS needs neither a node nor a majority.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use longshore_certificates::tls::{Loaded, Tls};
use longshore_core::CowBox;
use longshore_core::Runtime;

use crate::folder::private_file;

/// The hash of a certificate for each name.
type Hashes = CowBox<BTreeMap<String, String>>;

pub(crate) struct Certificates {
    folder: PathBuf,
    by_hash: BTreeMap<String, Loaded>,
    /// The hash that each name is served with. An old one stays until its successor is here.
    served: Hashes,
    /// Files that the disk lacks, and why.
    unsaved: BTreeMap<String, String>,
    pub(crate) problem: Option<String>,
}

fn read_all(folder: &Path) -> BTreeMap<String, Loaded> {
    let read = |file: fs::DirEntry| {
        Some((file.file_name().into_string().ok()?, Loaded::parse(&fs::read_to_string(file.path()).ok()?)?))
    };
    fs::read_dir(folder).into_iter().flatten().flatten().filter_map(read).collect()
}

/// The key comes last in each, so a torn file does not parse.
fn write_all(folder: &Path, files: &BTreeMap<String, String>) -> io::Result<()> {
    fs::create_dir_all(folder)?;
    for (hash, text) in files {
        let mut file = private_file(&folder.join(hash))?;
        file.write_all(text.as_bytes()).and_then(|()| file.sync_all())?;
    }
    fs::File::open(folder)?.sync_all()
}

impl Certificates {
    pub(crate) async fn load(proxy_folder: &Path) -> Self {
        let [folder, read] = [(); 2].map(|()| proxy_folder.join("certificates"));
        let by_hash = Runtime::blocking(move || read_all(&read)).await.unwrap_or_default();
        Self { folder, by_hash, served: Hashes::default(), unsaved: BTreeMap::new(), problem: None }
    }

    pub(crate) fn add(&mut self, mut files: BTreeMap<String, String>) {
        files.retain(|hash, _| hash.bytes().all(|it| it.is_ascii_hexdigit()));
        self.by_hash
            .extend(files.iter().filter_map(|(hash, text)| Some((hash.clone(), Loaded::parse(text)?))));
        self.unsaved.extend(files);
    }

    pub(crate) fn missing(&self, wanted: &Hashes) -> BTreeSet<String> {
        if self.served == *wanted {
            return BTreeSet::new();
        }
        wanted.values().filter(|hash| !self.by_hash.contains_key(*hash)).cloned().collect()
    }

    /// Serves the `wanted` hash of each name, and keeps only those files.
    pub(crate) async fn serve(&mut self, wanted: &Hashes, tls: &Tls) {
        if self.served == *wanted {
            // So the next comparison takes no time.
            self.served = wanted.clone();
        } else {
            let best =
                |name, hash| if self.by_hash.contains_key(hash) { Some(hash) } else { self.served.get(name) };
            *self.served = wanted
                .iter()
                .filter_map(|(name, hash)| Some((name.clone(), best(name, hash)?.clone())))
                .collect();
            tls.set_certificates(
                self.served.iter().map(|(name, hash)| (name.clone(), self.by_hash[hash].clone())).collect(),
            );
            let used = BTreeSet::from_iter(self.served.values());
            for (hash, _) in self.by_hash.extract_if(.., |hash, _| !used.contains(hash)) {
                self.unsaved.remove(&hash);
                let _ = fs::remove_file(self.folder.join(hash));
            }
        }
        self.problem = None;
        if !self.unsaved.is_empty() {
            let (folder, files) = (self.folder.clone(), self.unsaved.clone());
            match Runtime::blocking(move || write_all(&folder, &files)).await.flatten() {
                Ok(()) => self.unsaved.clear(),
                Err(error) => {
                    self.problem =
                        Some(format!("certificates cannot be saved in {}: {error}", self.folder.display()))
                }
            }
        }
    }
}

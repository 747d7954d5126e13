//! Lists and writes the files of a point in a target.
//!
//! Must never: put a part of a damaged file into a tar.

use std::collections::BTreeMap;

use bytes::Bytes;
use longshore_api::types::PointFile;
use longshore_volumes::archive::{self, TarPart};
use longshore_volumes::{Chunk, Entry, Outline, Tree};
use tokio::sync::mpsc::Sender;

use super::source::{BATCH_CHUNKS, Contents, TargetSource, content_of, send};
use crate::points::browsing::{self, Found, Readable, shown_name};
use crate::points::failure::Failure;

/// The damaged files of a tree.
#[derive(Default)]
struct Damage {
    reasons_by_path: BTreeMap<Vec<u8>, String>,
}

impl Damage {
    /// Notes a file as damaged if there is a reason `why`, or if it is a hard link to a damaged
    /// file. Returns whether the file is damaged.
    fn note(&mut self, entry: &Entry, why: Option<String>) -> bool {
        let of_linked_file = || self.reasons_by_path.get(entry.same_as.as_ref()?).cloned();
        let Some(why) = why.or_else(of_linked_file) else { return false };
        self.reasons_by_path.insert(entry.path.clone(), why);
        true
    }

    /// One line for each damaged file. `place`: that of the tree, as `VOLUME:/PATH`.
    fn lines(self, place: &str) -> Vec<String> {
        let line = |(path, why): (Vec<u8>, String)| {
            let slash = if path.is_empty() || place.ends_with('/') { "" } else { "/" };
            format!("{place}{slash}{}: {why}", String::from_utf8_lossy(&path))
        };
        self.reasons_by_path.into_iter().map(line).collect()
    }
}

fn place_of(volume: &str) -> String {
    format!("{}:/", shown_name(volume))
}

fn chunks_of(entries: &[Entry]) -> Vec<Chunk> {
    entries.iter().flat_map(|entry| &entry.extents).map(|extent| extent.chunk).collect()
}

/// The first entries that can be read together: at least one, which may be larger than a batch.
fn next_batch(entries: &[Entry]) -> &[Entry] {
    let mut chunks = 0;
    let fitting = entries.iter().take_while(|entry| {
        chunks += entry.extents.len().max(1);
        chunks <= BATCH_CHUNKS
    });
    &entries[..fitting.count().max(1)]
}

/// Appends parts of a tar to `bytes`. `contents` has their chunks.
fn append(bytes: &mut Vec<u8>, parts: &[TarPart], contents: &Contents) -> Result<(), Failure> {
    for part in parts {
        bytes.extend_from_slice(match part {
            TarPart::Bytes(plain) => plain,
            TarPart::Chunk(chunk) => content_of(contents, chunk)?,
        });
    }
    Ok(())
}

impl TargetSource {
    /// The volumes with data. The hidden volume comes last in the outline, and is left out.
    async fn data_trees(&self) -> Result<&[(String, Tree)], Failure> {
        let Outline(all) = self.outline().await?;
        Ok(&all[..all.len().min(self.root.data_volumes().len())])
    }

    /// The entries of a folder, or one file. Without a `place`, the volumes.
    pub(crate) async fn files(&self, place: &str) -> Result<Vec<PointFile>, Failure> {
        browsing::list(self.data_trees().await?, place, &self.stored.session)
    }

    /// One line for each file at or below `place` that needs a missing or archived pack. `place` is
    /// `VOLUME:/PATH`, or empty for all volumes.
    pub(crate) async fn lost_files(&self, place: &str) -> Result<Vec<String>, Failure> {
        let lost = self.lost_packs().await?;
        let damage_in = |tree: &Tree| {
            let mut damage = Damage::default();
            for entry in &tree.entries {
                let mut packs =
                    entry.extents.iter().filter_map(|extent| self.root.packs.get(&extent.chunk.pack));
                let why = packs.find_map(|pack| lost.get(pack));
                damage.note(entry, why.map(ToString::to_string));
            }
            damage
        };

        let trees = self.data_trees().await?;
        if place.is_empty() {
            return Ok(trees
                .iter()
                .flat_map(|(name, tree)| damage_in(tree).lines(&place_of(name)))
                .collect());
        }
        let found = Found::at(trees, place, &self.stored.session)?;
        let subtree = found.tree.subtree(&found.entry.path).unwrap_or_default();
        Ok(damage_in(&subtree).lines(&found.place()))
    }

    /// Writes the file at `place`, or the folder there as a tar. Returns one line for each damaged
    /// file that the tar leaves out. A single file that is damaged is an error.
    pub(crate) async fn write_path(
        &self,
        place: &str,
        output: &Sender<Bytes>,
    ) -> Result<Vec<String>, Failure> {
        let found = Found::at(self.data_trees().await?, place, &self.stored.session)?;
        match found.readable()? {
            Readable::File(entry) => {
                let written = self.write_parts(&mut archive::contents(entry), output).await;
                written.map(|()| Vec::new()).map_err(|failure| failure.at(&found.place()))
            }
            Readable::Folder { top, tree } => {
                let damage = self.write_tree(&top, &tree, output).await?;
                send(output, archive::END.to_vec()).await?;
                Ok(damage.lines(&found.place()))
            }
        }
    }

    /// Writes a tar with a folder for each volume. Returns the files that it lacks.
    pub(crate) async fn write_tar(&self, output: &Sender<Bytes>) -> Result<Vec<String>, Failure> {
        let mut damaged = Vec::new();
        for (name, tree) in self.data_trees().await? {
            damaged.extend(self.write_tree(name, tree, output).await?.lines(&place_of(name)));
        }
        send(output, archive::END.to_vec()).await?;
        Ok(damaged)
    }

    /// Writes the point in the fleet's own format.
    pub(crate) async fn write_export(&self, output: &Sender<Bytes>) -> Result<(), Failure> {
        self.check_presence().await?;
        send(output, self.stored_root.clone()).await?;
        for pack in self.packs() {
            send(output, self.pack(pack).await?).await?;
        }
        Ok(())
    }

    /// Writes the intact files of a tree as entries of a tar, below the folder `top`. Returns the
    /// damaged files, which it leaves out.
    async fn write_tree(&self, top: &str, tree: &Tree, output: &Sender<Bytes>) -> Result<Damage, Failure> {
        let mut damage = Damage::default();
        let mut rest = &tree.entries[..];
        while let Some(first) = rest.first() {
            let batch = next_batch(rest);
            let chunks = chunks_of(batch);
            rest = &rest[batch.len()..];

            // Only a batch of one file can be this large. A tar cannot take a header back, so the
            // file is read twice: first to check it, and then to write it.
            if chunks.len() > BATCH_CHUNKS {
                let is_damaged = damage.note(first, self.first_loss(&chunks).await?);
                if !is_damaged {
                    self.write_parts(&mut archive::parts(top, first).into_iter(), output).await?;
                }
                continue;
            }

            let contents = self.read(&chunks).await?;
            let mut bytes = Vec::new();
            for entry in batch {
                let loss = entry.extents.iter().find_map(|extent| content_of(&contents, &extent.chunk).err());
                let is_damaged = damage.note(entry, loss.map(|failure| failure.text));
                if !is_damaged {
                    append(&mut bytes, &archive::parts(top, entry), &contents)?;
                }
            }
            send(output, bytes).await?;
        }
        Ok(damage)
    }

    /// Reads chunks without keeping them. Returns why one is lost, if any is.
    async fn first_loss(&self, chunks: &[Chunk]) -> Result<Option<String>, Failure> {
        for batch in chunks.chunks(BATCH_CHUNKS) {
            if let Some(why) = self.read(batch).await?.into_values().find_map(Result::err) {
                return Ok(Some(why));
            }
        }
        Ok(None)
    }

    /// Writes the parts of one file, batch by batch. Fails at a lost chunk.
    async fn write_parts(
        &self,
        parts: &mut (impl Iterator<Item = TarPart> + Send),
        output: &Sender<Bytes>,
    ) -> Result<(), Failure> {
        loop {
            let batch = Vec::from_iter(parts.by_ref().take(BATCH_CHUNKS));
            if batch.is_empty() {
                return Ok(());
            }
            let chunks = Vec::from_iter(batch.iter().filter_map(|part| match part {
                TarPart::Chunk(chunk) => Some(*chunk),
                TarPart::Bytes(_) => None,
            }));
            let mut bytes = Vec::new();
            append(&mut bytes, &batch, &self.read(&chunks).await?)?;
            send(output, bytes).await?;
        }
    }
}

//! Creates the volumes that a job fills as folders in a mirrored image.

use std::collections::BTreeMap;

use longshore_model::sessions::*;
use longshore_volumes::Root;

use super::tending::new_copy_id;
use crate::containers::mirrors::CopyNote;
use crate::points::failure::Failure;
use crate::points::gaps::mib;
use crate::points::runner::Attempt;
use crate::ports::mirrors::{GROUP_BYTES, Order};

/// A file wastes up to a block.
const BLOCK_BYTES: u64 = 4 << 10;
/// ext4 gets one inode for so many bytes of an image.
const BYTES_PER_INODE: u64 = 8 << 10;
/// What an image keeps free at least, with room for ext4's journal and tables.
const SPARE_IMAGE_BYTES: u64 = (2 << 30) + (256 << 20);

/// The size of an image for so many files and bytes, in which a quarter of both is free.
pub(super) fn image_bytes(files: u64, bytes: u64) -> u64 {
    let used = bytes + files * BLOCK_BYTES;
    let for_bytes = used + used / 16 + (used / 3).max(SPARE_IMAGE_BYTES);
    let for_inodes = files * BYTES_PER_INODE * 3 / 2;
    for_bytes.max(for_inodes).min(IMAGE_BYTES_MAX)
}

impl Attempt {
    /// Whether the job's new volumes belong into an image.
    pub(in crate::points) fn wants_an_image(&self) -> bool {
        self.info.session.mirror_setting().is_some() && (*self.job.is_conversion || self.points.can_mirror())
    }

    /// Fails if the job is a conversion into an image that this host cannot serve or hold.
    /// The job then ends before it reads the volumes.
    pub(in crate::points) async fn check_conversion(&self) -> Result<(), Failure> {
        if *self.job.is_conversion && self.wants_an_image() {
            let known_bytes = self.info.session.newest().map_or(0, |point| point.bytes);
            let asked_bytes = self.info.session.mirror_setting().unwrap_or_default().size_bytes;
            self.check_room(image_bytes(0, known_bytes).max(asked_bytes)).await?;
        }
        Ok(())
    }

    /// Creates volumes in an image, for the point with this root. Returns their names on the
    /// engine, by their given names. A volume that is in the present image already keeps its name.
    pub(in crate::points) async fn stage_in_image(
        &self,
        root: &Root,
        given_names: Vec<String>,
    ) -> Result<BTreeMap<String, String>, Failure> {
        let points = &self.points;
        let session = &self.info.session;
        let host = points.mirror_host()?;
        let files = root.data_volumes().iter().map(|volume| volume.files).sum();
        let asked_bytes = session.mirror_setting().unwrap_or_default().size_bytes;
        let size_bytes = image_bytes(files, root.bytes()).max(asked_bytes).next_multiple_of(GROUP_BYTES);
        self.check_room(size_bytes).await?;

        self.progress.begin("creating the mirrored image", 0);
        let turn = points.mirrors.turns.take(session.name.to_string()).await;
        let new_copy = new_copy_id();
        let report = Report::StageInImage { volumes: given_names, copy: new_copy, size_bytes };
        let SessionReply::Staged(names) = self.report(report).await? else {
            return Err(SessionError::Changed.into());
        };
        let info = points.refresh_copies(&session.name).await?.ok_or(SessionError::Unknown)?;
        let image = names.values().find_map(|name| info.session.image_with(points.core.me, name));
        let image = image.ok_or(SessionError::Changed)?;
        let copy = image.id();
        if copy == new_copy {
            points.create_copy(copy, image).await?;
            let session = session.name.clone();
            let note = CopyNote { session, copy, image: image.clone(), size_bytes: 0, promised: [].into() };
            points.save_note(note).await?;
            points.refresh_copies(&info.session.name).await?;
        }
        drop(turn);

        let note = points.local_copies().until_mounted(copy).await?;
        points.order_copy(copy, Order::Grow { size: size_bytes }).await?;
        for volume in names.values().filter_map(|name| note.volume(name)) {
            let is_new = true;
            host.attach(volume, is_new).await?;
        }
        Ok(names)
    }

    /// Fails unless this host has room for a new image of this size, if the job needs one.
    async fn check_room(&self, size_bytes: u64) -> Result<(), Failure> {
        let runs = Vec::from_iter(&self.info.runs);
        let present = self.info.session.present_image(&runs).filter(|_| *self.job.is_conversion);
        let free = self.points.mirror_host()?.room().await?;
        if size_bytes > free && present.is_none() {
            return Err(Failure::lasting(format!(
                "the mirrored image needs {}, and the disk of the node's data folder has {} free; free some space",
                mib(size_bytes),
                mib(free)
            )));
        }
        Ok(())
    }
}

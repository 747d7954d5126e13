//! The mounter: it mounts the home's image, syncs it every second, and grows it.

use std::path::Path;
use std::time::{Duration, Instant};

use longshore_mirror::Contents;
use rustix::event::{PollFd, PollFlags, Timespec};
use rustix::thread::CapabilitySet;

use crate::control::{self, Mount, Order};
use crate::error::{Context, Error, Result};
use crate::ext4::{self, Ext4, LoopDevice};
use crate::folder::MOUNT_POINT;
use crate::notes::{KeeperNote, Line, Received};
use crate::settings::Settings;
use crate::space::GROUP_BYTES;
use crate::viewer;

/// Programs that never sync would otherwise lose all that the page cache holds: half a minute.
const SYNC_INTERVAL: Duration = Duration::from_secs(1);
/// The keeper passes the FUSE mount, whose root is the file, as standard input.
const FUSE_FILE: &str = "/proc/self/fd/0";

struct Mounter<'a> {
    settings: &'a Settings,
    keeper: &'a Line,
    device: LoopDevice,
}

/// Keeps the image mounted until the keeper asks for the end. Failures go to the keeper.
pub(crate) fn run(settings: &Settings) -> Result<()> {
    let keeper = Line::to_keeper().cannot("reach the keeper")?;
    let attached = LoopDevice::attach(Path::new(FUSE_FILE));
    if let Err(error) = attached.and_then(|device| Mounter { settings, keeper: &keeper, device }.run()) {
        keeper.send(&Mount::Failed { why: error.to_string() });
    }
    Ok(())
}

fn may_grow_while_mounted() -> bool {
    rustix::thread::capabilities(None).is_ok_and(|sets| sets.effective.contains(CapabilitySet::SYS_RESOURCE))
}

impl Mounter<'_> {
    fn run(&self) -> Result<()> {
        self.prepare()?;
        // This replays the journal, which `resize2fs` does not.
        let mut file_system = self.device.mount()?;
        let may_grow_unmounted = !may_grow_while_mounted() && !self.device.needs_repair();
        if may_grow_unmounted && self.extend_device(&file_system).is_ok_and(|size| size.is_some()) {
            drop(file_system);
            self.device.grow_unmounted()?;
            file_system = self.device.mount()?;
        }

        let mount_point = self.settings.folder.join(MOUNT_POINT);
        file_system.attach(&mount_point)?;
        let kept = std::thread::scope(|threads| {
            let folder = &self.settings.folder;
            let (_stop, stopped) = std::sync::mpsc::channel();
            threads.spawn(move || viewer::run(folder, Path::new(FUSE_FILE), &stopped));
            self.keep(&file_system)
        });
        ext4::detach(&mount_point);
        kept
    }

    /// Makes sure that flushes arrive, and formats a blank image.
    fn prepare(&self) -> Result<()> {
        let before = control::call(&self.settings.folder, Order::Look)?;
        self.device.flush()?;
        if control::call(&self.settings.folder, Order::Look)?.flushes == before.flushes {
            return Err(Error::new(
                "this kernel does not pass flushes on to the mirror, so syncs would be lost",
            ));
        }

        // Only the header decides. An image that fails to mount is never taken for an empty one.
        if before.status.contents == Contents::Blank {
            self.device.format()?;
            control::call(&self.settings.folder, Order::NoteFormatted)?;
        }
        Ok(())
    }

    fn keep(&self, file_system: &Ext4) -> Result<()> {
        let errors_at_mount = self.device.error_count();
        let mut told = None;
        loop {
            let next_sync = Instant::now() + SYNC_INTERVAL;
            let synced = file_system.sync();
            if self.device.error_count() > errors_at_mount {
                let error = Error::new("ext4 reports damage, and has become read-only");
                return Err(error.hint("both images stay as they are; `dmesg` has the details"));
            }
            synced?;

            let cannot_grow = self.grow(file_system).err().map(|error| error.to_string());
            // The text has the free space, which changes all the time.
            if told != Some(cannot_grow.is_some()) {
                told = Some(cannot_grow.is_some());
                self.keeper.send(&Mount::Mounted { cannot_grow });
            }
            if self.is_stopped_before(next_sync) {
                return file_system.sync();
            }
        }
    }

    fn is_stopped_before(&self, deadline: Instant) -> bool {
        loop {
            let rest = deadline.saturating_duration_since(Instant::now());
            let mut polled = [PollFd::new(self.keeper, PollFlags::IN)];
            let _ = rustix::event::poll(&mut polled, Timespec::try_from(rest).ok().as_ref());
            match self.keeper.receive::<KeeperNote>() {
                Received::Note(KeeperNote { wants_stop: true, .. }) | Received::End => return true,
                _ if rest.is_zero() => return false,
                _ => {}
            }
        }
    }

    /// Grows the images, the loop device and ext4, in this order.
    fn grow(&self, file_system: &Ext4) -> Result<()> {
        let Some(size) = self.extend_device(file_system)? else { return Ok(()) };
        if self.device.needs_repair() {
            return Err(Error::new(
                "the file system is filling up, and cannot grow until e2fsck has repaired it",
            ));
        }
        if !may_grow_while_mounted() {
            let why = "the file system is filling up, and grows only at its next mount";
            return Err(Error::new(why).hint("with CAP_SYS_RESOURCE it would grow now"));
        }
        file_system.grow(size).cannot("grow the file system")
    }

    /// Grows the images and the loop device if the file system is filling up, or a caller has grown
    /// the images. Returns the size that the file system should get.
    fn extend_device(&self, file_system: &Ext4) -> Result<Option<u64>> {
        let usage = file_system.usage(&self.device)?;
        let wanted = usage.wanted_size(self.settings.keep_free);
        let mut grown = Ok(());
        if wanted > self.device.image_size()? {
            grown = control::call(&self.settings.folder, Order::Grow { size: wanted }).map(drop);
        }

        // What the image has already is used even if the disk has no room for more.
        let size = self.device.image_size()? / GROUP_BYTES * GROUP_BYTES;
        if size <= usage.size {
            return grown.map(|()| None);
        }
        self.device.resize()?;
        Ok(Some(size))
    }
}

//! A thread of the mounter, which mounts the server's [view](crate::view) for as long as that
//! exists. It is a thread, since the periodic sync must not wait for the replay of a journal.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::Duration;

use crate::control::{self, Order};
use crate::error::Result;
use crate::ext4::{self, LoopDevice};
use crate::folder::{SAVED_CHUNKS_EXTENSION, VIEW_MOUNT_POINT, saved_chunks_file};

const LOOK_INTERVAL: Duration = Duration::from_millis(500);

/// Returns when the sender of `stop` is dropped.
pub(crate) fn run(folder: &Path, fuse_file: &Path, stop: &Receiver<()>) {
    let mount_point = folder.join(VIEW_MOUNT_POINT);
    let mut shown = None;
    while stop.recv_timeout(LOOK_INTERVAL) == Err(RecvTimeoutError::Timeout) {
        // The list comes first, so that it lacks the file of a view that begins after the look.
        let files = files_of_views(folder);
        let Ok(report) = control::call(folder, Order::Look) else { continue };
        let wanted = report.view.map(|view| view.id);

        if shown != wanted {
            ext4::detach(&mount_point);
            shown = wanted;
            if let Some(id) = wanted {
                show(folder, fuse_file, id);
            }
        }
        let needed = wanted.map(|id| folder.join(saved_chunks_file(id)));
        for file in files.iter().filter(|file| Some(*file) != needed.as_ref()) {
            let _ = fs::remove_file(file);
        }
    }
    ext4::detach(&mount_point);
}

fn files_of_views(folder: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path());
    paths.filter(|path| path.extension().is_some_and(|it| it == SAVED_CHUNKS_EXTENSION)).collect()
}

/// Mounts a view, or else ends it.
fn show(folder: &Path, fuse_file: &Path, id: u64) {
    let order = match mount(folder, fuse_file) {
        Ok(()) => Order::NoteViewMounted { id },
        Err(error) => {
            tracing::warn!("cannot mount a view of the image for a backup: {error}");
            Order::EndView { id }
        }
    };
    let _ = control::call(folder, order);
}

fn mount(folder: &Path, fuse_file: &Path) -> Result<()> {
    LoopDevice::attach_view(fuse_file)?.mount_read_only()?.attach(&folder.join(VIEW_MOUNT_POINT))
}

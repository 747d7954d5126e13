//! The protocol of a copy's control socket. A caller sends one line of JSON with an [`Order`], and
//! gets one with an [`Answer`]. Repeating an order is harmless.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::path::Path;
use std::time::Duration;

use longshore_mirror::{Contents, Record, Status};
use serde::{Deserialize, Serialize};

use crate::error::{Context, Error, Result};
use crate::folder::{CONTROL_SOCKET, SocketFolder};

/// Most bytes of an order or an answer.
pub(crate) const LINE_BYTES_MAX: usize = 8 << 10;
/// The pause before an order is repeated for a server that has restarted.
const RETRY_PAUSE: Duration = Duration::from_millis(10);
/// The keeper replaces a server that does not answer within this time.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);
/// A view ends unless a caller keeps it within this time. So a dead node leaves none behind.
pub const VIEW_KEPT_FOR: Duration = Duration::from_secs(30);

/// What a caller asks of the server.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Order {
    Look,
    /// Gives the copy a committed record.
    Observe(Record),
    /// Mounts the image as soon as the copy may. A keeper mounts once in its life.
    Mount,
    /// Prepares the mirror for its promotion.
    Seal {
        version: u64,
    },
    /// Accepts a doubted copy as it is.
    Trust,
    DiscardOwnWrites,
    /// Compares the copies now.
    Check,
    Grow {
        size: u64,
    },
    /// The mounter has made the file system.
    NoteFormatted,
    /// Freezes the blocks of the mounted image, for a backup. `id` is new, and not 0.
    TakeView {
        id: u64,
    },
    /// Refused once the view has ended.
    KeepView {
        id: u64,
    },
    NoteViewMounted {
        id: u64,
    },
    EndView {
        id: u64,
    },
    /// Replaces the server by the program that is installed now. The mount stays.
    Restart,
    /// Unmounts, and ends all processes.
    Stop,
}

/// What has become of the file system.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", tag = "state")]
pub enum Mount {
    #[default]
    Unmounted,
    Mounting,
    /// `cannot_grow`: why it is smaller than it should be.
    Mounted {
        cannot_grow: Option<String>,
    },
    /// Containers that use it must stop. A new keeper can mount it again.
    Failed {
        why: String,
    },
}

/// A frozen view of the image.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ViewState {
    pub id: u64,
    pub is_mounted: bool,
}

/// The state of a copy and of its processes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    /// The release of the server.
    pub release: String,
    pub process: u32,
    pub status: Status,
    pub mount: Mount,
    pub view: Option<ViewState>,
    pub wants_mount: bool,
    pub wants_stop: bool,
    /// How many flushes the kernel has sent.
    pub flushes: u64,
    /// The kernel does not make the server wait for writeback. That needs `CAP_SYS_RESOURCE`.
    pub is_io_flusher: bool,
    pub is_memory_locked: bool,
}

/// The server's answer to an order.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Answer<R = Report> {
    /// Why the order was not carried out.
    pub refusal: Option<String>,
    pub report: R,
}

/// What the mounter reads of a [`Report`]. It may be older than the server, so these fields stay.
#[derive(Debug, Deserialize)]
pub(crate) struct Essentials {
    pub(crate) flushes: u64,
    pub(crate) status: EssentialStatus,
    pub(crate) view: Option<ViewState>,
}

/// See [`Essentials`].
#[derive(Debug, Deserialize)]
pub(crate) struct EssentialStatus {
    pub(crate) contents: Contents,
}

/// Gives an order to the server of a folder, and waits through its restarts. Only the keeper's own
/// children may call this: they end with the keeper, and so cannot wait forever.
pub(crate) fn call(folder: &Path, order: Order) -> Result<Essentials> {
    let sockets = SocketFolder::open(folder).cannot(format_args!("open {}", folder.display()))?;
    let line = loop {
        match exchange(&sockets, order, None) {
            Ok(line) if line.ends_with('\n') => break line,
            _ => std::thread::sleep(RETRY_PAUSE),
        }
    };
    match serde_json::from_str(&line).cannot("understand the server")? {
        Answer { refusal: None, report } => Ok(report),
        Answer { refusal: Some(why), .. } => Err(Error::new(why)),
    }
}

/// Gives an order to the server of a folder, once. Blocks.
///
/// # Errors
/// If no server answers in time. The order may still have been carried out.
pub fn ask(folder: &Path, order: Order) -> io::Result<Answer> {
    let line = exchange(&SocketFolder::open(folder)?, order, Some(ANSWER_TIMEOUT))?;
    Ok(serde_json::from_str(&line)?)
}

fn exchange(sockets: &SocketFolder, order: Order, timeout: Option<Duration>) -> io::Result<String> {
    let mut stream = sockets.connect(CONTROL_SOCKET)?;
    stream.set_nonblocking(false)?;
    stream.set_read_timeout(timeout)?;
    stream.write_all(&line_of(&order))?;
    let mut line = String::new();
    BufReader::new(stream.take(LINE_BYTES_MAX as u64)).read_line(&mut line)?;
    Ok(line)
}

pub(crate) fn line_of(message: &impl Serialize) -> Vec<u8> {
    let mut line = serde_json::to_vec(message).expect("the messages have no maps");
    line.push(b'\n');
    line
}

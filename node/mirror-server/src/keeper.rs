//! The keeper: it holds what must outlive a server, and starts the server and the mounter.

use std::fs::{File, TryLockError};
use std::io::{self, Read};
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, Timespec};
use rustix::fs::MemfdFlags;
use rustix::process::Signal;

use crate::control::Mount;
use crate::error::{Context, Error, Result};
use crate::ext4::detach_all;
use crate::fuse;
use crate::log::{Entry, Log};
use crate::notes::{
    EXIT_FAILED_WRITE, EXIT_OTHER_LAYOUT, EXIT_RESTART, KeeperNote, Line, Received, STOP_SIGNALS, ServerNote,
};
use crate::settings::{COMMAND, Settings};

/// Silence is counted in polls of this length, so a pause of the whole host does not count.
const POLL: Timespec = Timespec { tv_sec: 1, tv_nsec: 0 };
/// A server that has missed this many heartbeats is replaced. That fails no request.
const SILENT_POLLS_MAX: u32 = 10;
/// How long a stop waits for the last user of the file system. Its requests fail afterwards.
const STOP_TIMEOUT: Duration = Duration::from_secs(30);
/// The same during the mount, which may be growing the file system. Cutting that off damages it.
const MOUNTING_STOP_TIMEOUT: Duration = Duration::from_mins(10);
/// A request that crashes every server would hang the file system forever. So the keeper gives up
/// after this many crashes in a row, each within [`QUICK_CRASH`] of the start.
const QUICK_CRASHES_MAX: u32 = 10;
const QUICK_CRASH: Duration = Duration::from_secs(5);
/// This program, also after an upgrade has replaced its file.
const OWN_PROGRAM: &str = "/proc/self/exe";

/// A child, which is killed when this is dropped.
struct Process {
    child: Child,
    line: Line,
    started: Instant,
    has_spoken: bool,
}

impl Drop for Process {
    fn drop(&mut self) {
        // It may be waiting for a disk, so nothing waits for its end.
        let _ = self.child.kill();
    }
}

/// What a server needs.
struct Estate {
    settings: Settings,
    /// The path of the installed program.
    program: PathBuf,
    fuse: File,
    memory: OwnedFd,
}

struct Keeper {
    estate: Estate,
    server: Process,
    mounter: Option<Process>,
    /// Children whose last act is an unmount, which may wait for the server.
    leaving: Vec<Process>,
    mount: Mount,
    signals: UnixStream,
    stopping_since: Option<Instant>,
    silent_polls: u32,
    quick_crashes: u32,
    /// The last line of the log about the copy.
    state: String,
    log: Log,
}

/// Serves a copy until a signal or an order stops it.
pub(crate) fn run(settings: Settings) -> Result<()> {
    let _lock = lock(&settings.folder)?;
    let signals = catch_signals().cannot("catch signals")?;
    // The children inherit it. Without the right to it, the protocol still loses nothing.
    let _ = std::fs::write("/proc/self/oom_score_adj", "-1000");

    let folder = settings.folder.clone();
    let estate = Estate {
        program: std::env::current_exe().cannot("find this program")?,
        fuse: fuse::open_device()?,
        memory: rustix::fs::memfd_create("longshore-mirror", MemfdFlags::CLOEXEC)
            .cannot("create shared memory")?,
        settings,
    };
    // A keeper that was killed has left a mount whose requests all fail.
    detach_all(&folder);

    let keeper = Keeper {
        server: estate.start_server(&estate.program, &KeeperNote::default())?,
        estate,
        mounter: None,
        leaving: Vec::new(),
        mount: Mount::Unmounted,
        signals,
        stopping_since: None,
        silent_polls: 0,
        quick_crashes: 0,
        state: String::new(),
        log: Log::start(),
    };
    // The connection ends with the keeper and its server, so the unmount cannot wait for them.
    let ended = keeper.keep();
    detach_all(&folder);
    ended
}

fn lock(folder: &Path) -> Result<File> {
    let shown = folder.display();
    let opened = File::open(folder).cannot(format_args!("open the copy {shown}"))?;
    match opened.try_lock() {
        Ok(()) => Ok(opened),
        Err(TryLockError::WouldBlock) => Err(Error::new(format!("another process serves the copy {shown}"))),
        Err(TryLockError::Error(error)) => Err(error).cannot(format_args!("lock {shown}")),
    }
}

/// Returns a socket that gets a byte for each signal.
fn catch_signals() -> io::Result<UnixStream> {
    let (reader, writer) = UnixStream::pair()?;
    reader.set_nonblocking(true)?;
    for signal in STOP_SIGNALS {
        signal_hook::low_level::pipe::register(signal, writer.try_clone()?)?;
    }
    Ok(reader)
}

impl Estate {
    /// `first_note` waits for the child when it begins.
    fn start(&self, mut command: Command, input: Stdio, first_note: &KeeperNote) -> io::Result<Process> {
        let (line, output) = Line::pair()?;
        line.send(first_note);
        command.arg0(&self.program).args(self.settings.arguments());
        let child = command.stdin(input).stdout(output).spawn()?;
        Ok(Process { child, line, started: Instant::now(), has_spoken: false })
    }

    fn start_server(&self, program: &Path, note: &KeeperNote) -> Result<Process> {
        let memory = format!("/proc/{}/fd/{}", std::process::id(), self.memory.as_raw_fd());
        let start = |program: &Path| {
            let mut command = Command::new(program);
            command.args([COMMAND, "server", "--memory", &memory]);
            self.start(command, self.fuse.try_clone()?.into(), note)
        };
        // The program may have been removed, or be half installed.
        start(program).or_else(|_| start(Path::new(OWN_PROGRAM))).cannot("start the server")
    }

    fn start_mounter(&self) -> Result<Process> {
        let file_system = fuse::mount(&self.fuse).cannot("mount the FUSE file")?;
        let mut command = Command::new(OWN_PROGRAM);
        command.args([COMMAND, "mounter"]);
        self.start(command, file_system.into(), &KeeperNote::default()).cannot("start the mounter")
    }

    fn start_unmounter(&self) -> io::Result<Process> {
        let mut command = Command::new(OWN_PROGRAM);
        command.args([COMMAND, "unmounter"]);
        self.start(command, Stdio::null(), &KeeperNote::default())
    }
}

impl Keeper {
    fn keep(mut self) -> Result<()> {
        loop {
            self.wait();
            if self.signals.read(&mut [0; 16]).is_ok() {
                self.begin_stop();
            }
            self.hear_mounter();
            self.leaving.retain_mut(|process| matches!(process.child.try_wait(), Ok(None)));
            if let Some(exit) = self.hear_server()? {
                // A program that is half installed may end with 0, too.
                if exit.success() && (self.stopping_since.is_some() || self.server.has_spoken) {
                    return Ok(());
                }
                self.replace_server(exit)?;
            }

            let timeout = if self.mount == Mount::Mounting { MOUNTING_STOP_TIMEOUT } else { STOP_TIMEOUT };
            if self.stopping_since.is_some_and(|since| since.elapsed() > timeout) {
                let why =
                    "the file system has not ended: a container uses it, or a sync waits for the mirror";
                return Err(
                    Error::new(why).hint("its requests fail from now on, and no synced write is lost")
                );
            }
            if self.silent_polls == SILENT_POLLS_MAX {
                self.log.write(Entry::Warning("the server does not answer; replacing it".to_owned()));
                let _ = self.server.child.kill();
            }
        }
    }

    fn wait(&mut self) {
        let lines = std::iter::once(&self.server).chain(&self.mounter).map(|process| process.line.as_fd());
        let descriptors = lines.chain([self.signals.as_fd()]);
        let mut polled = Vec::from_iter(descriptors.map(|it| PollFd::from_borrowed_fd(it, PollFlags::IN)));
        if rustix::event::poll(&mut polled, Some(&POLL)) == Ok(0) {
            self.silent_polls += 1;
        }
    }

    fn note(&self) -> KeeperNote {
        KeeperNote { mount: self.mount.clone(), wants_stop: self.stopping_since.is_some() }
    }

    fn begin_stop(&mut self) {
        if self.stopping_since.is_none() {
            self.stopping_since = Some(Instant::now());
            self.server.line.send(&self.note());
            self.ask_to_unmount();
        }
    }

    fn ask_to_unmount(&self) {
        if let Some(mounter) = &self.mounter {
            mounter.line.send(&KeeperNote { wants_stop: true, ..KeeperNote::default() });
        }
    }

    /// The first failure stays: it is the cause of the others.
    fn set_mount(&mut self, mount: Mount) {
        if mount == self.mount || matches!(self.mount, Mount::Failed { .. }) {
            return;
        }
        match &mount {
            Mount::Failed { why } => {
                self.log.write(Entry::Error(format!("the file system is not usable: {why}")))
            }
            Mount::Mounted { cannot_grow: Some(why) } => self.log.write(Entry::Warning(why.clone())),
            Mount::Mounted { cannot_grow: None } => {
                self.log.write(Entry::Info("the file system is mounted".to_owned()))
            }
            Mount::Unmounted | Mount::Mounting => {}
        }
        self.mount = mount;
        self.server.line.send(&self.note());
    }

    /// Reads a note of the server, or returns how it has ended.
    fn hear_server(&mut self) -> Result<Option<ExitStatus>> {
        let note: ServerNote = match self.server.line.receive() {
            Received::Note(note) => note,
            Received::Nothing => return Ok(None),
            Received::End => return self.server.child.wait().map(Some).cannot("wait for the server"),
        };
        self.silent_polls = 0;
        self.server.has_spoken = true;
        if note.state != self.state {
            self.log.write(Entry::Info(note.state.clone()));
            self.state = note.state;
        }

        if note.wants_stop {
            self.begin_stop();
        } else if note.should_unmount && self.mounter.is_some() {
            self.set_mount(Mount::Failed { why: self.state.clone() });
            self.ask_to_unmount();
        } else if note.should_mount && self.mount == Mount::Unmounted && self.stopping_since.is_none() {
            match self.estate.start_mounter() {
                Ok(mounter) => {
                    self.mounter = Some(mounter);
                    self.set_mount(Mount::Mounting);
                }
                Err(error) => self.set_mount(Mount::Failed { why: error.to_string() }),
            }
        }
        Ok(None)
    }

    fn hear_mounter(&mut self) {
        let Some(mounter) = &mut self.mounter else { return };
        match mounter.line.receive() {
            Received::Note(mount) => self.set_mount(mount),
            Received::Nothing => {}
            Received::End => {
                // A mounter that was killed has left its mount.
                self.leaving.extend(self.mounter.take());
                self.leaving.extend(self.estate.start_unmounter());
                if self.stopping_since.is_none() {
                    self.set_mount(Mount::Failed { why: "the process that syncs it has ended".to_owned() });
                }
            }
        }
    }

    fn replace_server(&mut self, exit: ExitStatus) -> Result<()> {
        let has_code = |code: u8| exit.code() == Some(code.into());
        if has_code(EXIT_FAILED_WRITE) {
            let error = Error::new("a server was killed while the kernel gave it a write");
            return Err(error.hint("no synced write is lost; mount the image again"));
        }
        // Once a file system depends on the server, an error counts as a crash.
        if has_code(1) && self.mount == Mount::Unmounted {
            return Err(Error::new("the server has failed; its message is above"));
        }
        let is_crash = !has_code(EXIT_RESTART) && exit.signal() != Some(Signal::KILL.as_raw());
        let is_quick = self.server.started.elapsed() < QUICK_CRASH;
        self.quick_crashes = if is_crash && is_quick { self.quick_crashes + 1 } else { 0 };
        if self.quick_crashes > QUICK_CRASHES_MAX {
            return Err(Error::new(format!("the server crashes again and again, last with {exit}")));
        }

        // After a downgrade, or if the installed program is broken, the keeper's own still works.
        let has_hung_at_start = self.silent_polls >= SILENT_POLLS_MAX && !self.server.has_spoken;
        let is_unfit =
            has_code(EXIT_OTHER_LAYOUT) || has_hung_at_start || self.quick_crashes > QUICK_CRASHES_MAX / 2;
        let program = if is_unfit { Path::new(OWN_PROGRAM) } else { &self.estate.program };
        self.server = self.estate.start_server(program, &self.note())?;
        self.silent_polls = 0;
        if !has_code(EXIT_RESTART) {
            self.log.write(Entry::Warning(format!("the server has ended with {exit}; another one goes on")));
        }
        Ok(())
    }
}

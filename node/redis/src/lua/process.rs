//! Both ends of the process in which a namespace's scripts run.
//!
//! Must never: trust what that process sends. A script may have taken it over.

use std::io::{self, BufReader, Read, Write};
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use bincode::{Decode, Encode};
use longshore_core::{Blob, Instant};
use longshore_model::codec;
use nix::sys::socket::{MsgFlags, recv};
use nix::unistd::alarm;
use seccompiler::{BpfProgram, SeccompAction, SeccompFilter};

use super::sandbox::Sandbox;
use super::{Commands, Ending, Interpreter, Job, MEMORY_MAX};
use crate::work::Words;

/// A program that is started under this name must call [`serve`].
pub const PROCESS_NAME: &str = "longshore-lua";
const START_MAX: Duration = Duration::from_secs(10);
/// Patterns run in C, where no instruction is counted.
const RUN_MAX: Duration = Duration::from_secs(1);
/// How often the node looks at the clock while it waits.
const PATIENCE: Duration = Duration::from_millis(50);
/// The process ends itself this long after its last script began, in case its node has died during
/// one. A node replaces a process that is half as idle.
const IDLE_MAX: Duration = Duration::from_secs(120);
/// An end that waits stays awake for this long. A command takes less time than waking a thread.
const AWAKE: Duration = Duration::from_micros(60);
const MESSAGE_BYTES_MAX: usize = 2 * MEMORY_MAX;
/// Its socket, memory, clocks, and its own end. All other calls fail.
const SYSTEM_CALLS: &[libc::c_long] = &[
    #[cfg(target_arch = "x86_64")]
    libc::SYS_alarm,
    libc::SYS_brk,
    libc::SYS_clock_gettime,
    libc::SYS_close,
    libc::SYS_exit_group,
    libc::SYS_futex,
    libc::SYS_getrandom,
    libc::SYS_madvise,
    libc::SYS_mmap,
    libc::SYS_mprotect,
    libc::SYS_mremap,
    libc::SYS_munmap,
    libc::SYS_recvfrom,
    libc::SYS_rt_sigaction,
    libc::SYS_rt_sigreturn,
    libc::SYS_sched_yield,
    libc::SYS_sendto,
    libc::SYS_setitimer,
];

/// What the process sends. The node sends a [`Job`], and an `Option<Blob>` for each command.
#[derive(Encode, Decode)]
enum Event {
    Command(Words, bool),
    Ended(Ending),
}

#[derive(Debug)]
struct Socket(UnixStream);

impl Read for Socket {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        let began = Instant::now();
        while began.elapsed() < AWAKE {
            match recv(self.0.as_raw_fd(), bytes, MsgFlags::MSG_DONTWAIT) {
                Err(nix::Error::EAGAIN) => std::thread::yield_now(),
                read => return Ok(read?),
            }
        }
        self.0.read(bytes)
    }
}

#[derive(Debug)]
struct Channel {
    socket: BufReader<Socket>,
    deadline: Option<Instant>,
}

impl Channel {
    /// Repeats a read or a write until it has moved `len` bytes.
    fn transfer(
        &mut self,
        len: usize,
        mut step: impl FnMut(&mut BufReader<Socket>, usize) -> io::Result<usize>,
    ) -> io::Result<()> {
        let mut done = 0;
        while done < len {
            if self.deadline.is_some_and(|it| Instant::now() > it) {
                return Err(io::ErrorKind::TimedOut.into());
            }
            match step(&mut self.socket, done) {
                Ok(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
                Ok(more) => done += more,
                Err(error)
                    if matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::Interrupted) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    fn send(&mut self, message: &impl Encode) -> io::Result<()> {
        let mut bytes = Vec::with_capacity(512);
        codec::encode_into(&(0_u32, message), &mut bytes);
        let (len, rest) = bytes.split_at_mut(size_of::<u32>());
        len.copy_from_slice(&(rest.len() as u32).to_le_bytes());
        self.transfer(bytes.len(), |socket, at| socket.get_mut().0.write(&bytes[at..]))
    }

    fn receive<T: Decode<()>>(&mut self) -> io::Result<T> {
        let mut len = [0; size_of::<u32>()];
        self.transfer(len.len(), |socket, at| socket.read(&mut len[at..]))?;
        let mut bytes = vec![0; MESSAGE_BYTES_MAX.min(u32::from_le_bytes(len) as usize)];
        self.transfer(bytes.len(), |socket, at| socket.read(&mut bytes[at..]))?;
        codec::decode_first(&bytes, MESSAGE_BYTES_MAX).map(|it| it.0).map_err(io::Error::other)
    }
}

fn confine() -> Result<(), seccompiler::Error> {
    let allowed = SYSTEM_CALLS.iter().map(|call| (*call, Vec::new())).collect();
    let (refusal, arch) = (SeccompAction::Errno(libc::EPERM as u32), std::env::consts::ARCH.try_into()?);
    seccompiler::apply_filter(&BpfProgram::try_from(SeccompFilter::new(
        allowed,
        refusal,
        SeccompAction::Allow,
        arch,
    )?)?)
}

/// Runs the scripts that arrive on the socket which is its standard input, until that ends.
pub fn serve() -> io::Result<()> {
    let socket = BufReader::new(Socket(io::stdin().as_fd().try_clone_to_owned()?.into()));
    let (mut channel, mut sandbox, mut renewed) =
        (Channel { socket, deadline: None }, Sandbox::default(), None);
    channel.send(&confine().map_err(|error| error.to_string()))?;
    loop {
        let job = channel.receive()?;
        if renewed.is_none_or(|at: Instant| at.elapsed() > RUN_MAX) {
            alarm::set(IDLE_MAX.as_secs() as u32);
            renewed = Some(Instant::now());
        }
        let ending = sandbox.run(&job, &mut |words, is_resp3| {
            channel.send(&Event::Command(words, is_resp3)).ok()?;
            Some(channel.receive::<Option<Blob>>().ok()??.0)
        });
        channel.send(&Event::Ended(ending))?;
    }
}

#[derive(Debug)]
struct Running {
    child: Child,
    channel: Channel,
}

impl Running {
    fn start() -> io::Result<Self> {
        let (ours, theirs) = UnixStream::pair()?;
        ours.set_read_timeout(Some(PATIENCE))?;
        ours.set_write_timeout(Some(PATIENCE))?;
        // That is this very program, also after an upgrade has replaced its file.
        let child = Command::new("/proc/self/exe")
            .arg0(PROCESS_NAME)
            .env_clear()
            .stdin(OwnedFd::from(theirs))
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()?;
        let channel =
            Channel { socket: BufReader::new(Socket(ours)), deadline: Some(Instant::now() + START_MAX) };
        let mut running = Self { child, channel };
        running.channel.receive::<Result<(), String>>()?.map_err(io::Error::other)?;
        Ok(running)
    }

    fn is_fresh(&self) -> bool {
        self.channel.deadline.is_some_and(|last| Instant::now() < last + IDLE_MAX / 2)
    }

    fn run(&mut self, job: &Job, commands: &mut Commands<'_>) -> io::Result<Ending> {
        self.channel.deadline = Some(Instant::now() + RUN_MAX);
        self.channel.send(job)?;
        loop {
            match self.channel.receive()? {
                Event::Command(words, is_resp3) => self.channel.send(&commands(words, is_resp3).map(Blob))?,
                Event::Ended(ending) => return Ok(ending),
            }
        }
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        // It may have ended already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// An interpreter in a child process, which begins with the first script.
#[derive(Debug, Default)]
pub struct Process(Option<Running>);

impl Interpreter for Process {
    fn run(&mut self, job: &Job, commands: &mut Commands<'_>) -> Ending {
        let mut running = match self.0.take().filter(Running::is_fresh).map_or_else(Running::start, Ok) {
            Ok(running) => running,
            Err(error) => {
                return Ending::Stopped(format!(
                    "its process does not start ({error}); the node must be allowed to call seccomp"
                ));
            }
        };
        match running.run(job, commands) {
            // Only a new process gives all memory back.
            Ok(stopped @ Ending::Stopped(_)) => stopped,
            Ok(ending) => {
                self.0 = Some(running);
                ending
            }
            Err(error) if error.kind() == io::ErrorKind::TimedOut => {
                Ending::Stopped("it has run for more than 1 s".to_owned())
            }
            Err(error) => Ending::Stopped(format!("its process has failed ({error})")),
        }
    }
}

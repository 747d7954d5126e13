//! The server: one thread that drives a replica with the kernel's requests, its links and its
//! clock.
//!
//! It may be killed at any moment. The keeper then starts another, which goes on from the shared
//! memory, and the file system only sees a pause.

mod brake;
mod callers;
mod links;
mod words;

use std::fs::File;
use std::os::fd::AsFd;
use std::path::Path;
use std::process::ExitCode;
use std::time::{Duration, Instant, SystemTime};

use longshore_mirror::{Replica, Role, TICK_MS, Tuning};
use rustix::event::{PollFd, PollFlags, Timespec};
use rustix::io::Errno;
use rustix::mm::MlockAllFlags;

use self::brake::Brake;
use self::callers::Callers;
use self::links::Links;
use crate::control::{Answer, Mount, Order, Report};
use crate::error::{Context, Error, Result};
use crate::files::Files;
use crate::fuse::{Connection, Device};
use crate::notes::{
    EXIT_FAILED_WRITE, EXIT_OTHER_LAYOUT, EXIT_RESTART, KeeperNote, Line, Received, ServerNote,
};
use crate::shared::{self, Shared};
use crate::view::View;

const TICK: Duration = Duration::from_millis(TICK_MS);
/// The kernel's requests and the protocol's steps take turns of at most this long, plus one call.
const TURN: Duration = Duration::from_millis(2);
/// The keeper hears of the server at least this often.
const HEARTBEAT: Duration = Duration::from_secs(1);
/// How long an ending server waits for the mirror to confirm its last writes.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(3);

/// What a poll has found.
struct Ready {
    has_request: bool,
    has_note: bool,
    has_caller: bool,
    links: Vec<PollFlags>,
}

/// What callers and the keeper have asked for.
#[derive(Default)]
struct Wishes {
    restart: bool,
    stop: bool,
}

struct Server {
    replica: Replica,
    device: Device,
    brake: Brake,
    links: Links,
    callers: Callers,
    keeper: Line,
    /// As the keeper has last told it.
    mount: Mount,
    wishes: Wishes,
    last_note: ServerNote,
    next_note: Instant,
    next_tick: Instant,
    settling_since: Option<Instant>,
    is_memory_locked: bool,
}

fn unix_ms() -> u64 {
    SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).map_or(0, |since| since.as_millis() as u64)
}

/// Serves the copy in `folder`. Standard input is the keeper's `/dev/fuse`.
pub(crate) fn run(folder: &Path, links: &Path, memory: &Path) -> Result<ExitCode> {
    let keeper = Line::to_keeper().cannot("reach the keeper")?;
    // Under memory pressure, the kernel writes the file system back through this process. So its
    // pages must stay, and its allocations must not wait for that writeback.
    let _ = rustix::process::configure_io_flusher_behavior(true);
    let locked =
        rustix::mm::mlockall(MlockAllFlags::CURRENT | MlockAllFlags::FUTURE | MlockAllFlags::ONFAULT);

    let opened = File::options().read(true).write(true).open(memory).and_then(shared::open);
    let Some(Shared { journal, dirty_map, view }) = opened.cannot("map the shared memory")? else {
        return Ok(EXIT_OTHER_LAYOUT.into());
    };
    let files = Files::open(folder).cannot("open the copy")?;
    let mut replica = Replica::open(Box::new(files), dirty_map, Tuning::DEFAULT, unix_ms())
        .map_err(|error| Error::new(format!("cannot open the copy {}: {error}", folder.display())))?;
    let fuse = std::io::stdin().as_fd().try_clone_to_owned().cannot("take over /dev/fuse")?;

    let Some(device) = Device::resume(fuse.into(), journal, View::resume(folder, view), &mut replica)? else {
        return Ok(EXIT_FAILED_WRITE.into());
    };

    let mut server = Server {
        device,
        brake: Brake::default(),
        links: Links::new(links, replica.status().copy),
        callers: Callers::new(folder),
        replica,
        keeper,
        mount: Mount::Unmounted,
        wishes: Wishes::default(),
        last_note: ServerNote::default(),
        next_note: Instant::now(),
        next_tick: Instant::now() + TICK,
        settling_since: None,
        is_memory_locked: locked.is_ok(),
    };
    let listening = server.listen();
    if !server.device.was_mounted() {
        listening?;
    }
    server.take_notes()?;
    server.serve()
}

impl Server {
    fn listen(&mut self) -> Result<()> {
        self.links.listener.listen().and(self.callers.listener.listen())
    }

    fn serve(mut self) -> Result<ExitCode> {
        let mut has_more = true;
        loop {
            self.links.update(&mut self.replica);
            let ready = self.poll(has_more)?;

            self.links.receive(&mut self.replica, &ready.links);
            if ready.has_note {
                self.take_notes()?;
            }
            if ready.has_request {
                self.serve_requests()?;
            }
            if ready.has_caller {
                self.serve_caller();
            }
            has_more = self.work()?;
            if Instant::now() >= self.next_tick {
                self.tick();
                has_more = true;
            }

            if self.wishes.restart {
                return Ok(EXIT_RESTART.into());
            }
            if self.may_end() {
                self.replica.close();
                return Ok(ExitCode::SUCCESS);
            }
        }
    }

    /// Waits for a descriptor or the next tick, unless there is work.
    fn poll(&mut self, has_more: bool) -> Result<Ready> {
        let braked_until = self.braked_until();
        let mut polled = vec![PollFd::new(&self.keeper, PollFlags::IN)];
        if braked_until.is_none() {
            let device = self.device.pollable();
            polled.extend(device.map(|device| PollFd::from_borrowed_fd(device, PollFlags::IN)));
        }
        let callers_start = polled.len();
        polled.extend(self.callers.to_poll());
        let links_start = polled.len();
        polled.extend(self.links.to_poll(&mut self.replica));

        let until = braked_until.map_or(self.next_tick, |until| until.min(self.next_tick));
        let wait = if has_more { Duration::ZERO } else { until.saturating_duration_since(Instant::now()) };
        match rustix::event::poll(&mut polled, Timespec::try_from(wait).ok().as_ref()) {
            Ok(_) | Err(Errno::INTR) => {}
            Err(error) => return Err(error).cannot("wait for requests"),
        }

        let is_any_ready = |part: &[PollFd<'_>]| part.iter().any(|polled| !polled.revents().is_empty());
        Ok(Ready {
            has_note: is_any_ready(&polled[..1]),
            has_request: is_any_ready(&polled[1..callers_start]),
            has_caller: is_any_ready(&polled[callers_start..links_start]),
            links: polled[links_start..].iter().map(PollFd::revents).collect(),
        })
    }

    fn serve_requests(&mut self) -> Result<()> {
        let began = Instant::now();
        while let Some(served) = self.device.serve(&mut self.replica)? {
            self.brake.note_request(served.written_bytes, Instant::now());
            // The mirror writes while the home does the next request.
            self.links.send(&mut self.replica);
            if began.elapsed() >= TURN || self.braked_until().is_some() {
                break;
            }
        }
        Ok(())
    }

    fn braked_until(&self) -> Option<Instant> {
        self.brake.holds_until(self.replica.is_queue_full(), Instant::now())
    }

    /// Does steps of the protocol, and returns whether more are due.
    fn work(&mut self) -> Result<bool> {
        let began = Instant::now();
        loop {
            // A flush must be on its way before the home's own sync blocks this thread.
            self.links.send(&mut self.replica);
            self.device.answer_flushes(&self.replica)?;
            if began.elapsed() >= TURN {
                return Ok(true);
            }
            if !self.replica.work() {
                return Ok(false);
            }
        }
    }

    fn tick(&mut self) {
        self.replica.tick(unix_ms());
        self.device.view.tick();
        // Ticks that a stall has swallowed are not made up for.
        self.next_tick = Instant::now() + TICK;
        let _ = self.listen();
        self.tell_keeper();
    }

    /// A file system has cached what it has read. Once its copy has stopped being a usable home,
    /// it must never write again, even if an order makes that copy the home once more.
    fn cut_off_if_stale(&self) {
        let status = self.replica.status();
        if self.device.was_mounted() && (status.role != Role::Home || status.doubt.is_some()) {
            self.device.journal().cut_off();
        }
    }

    fn take_notes(&mut self) -> Result<()> {
        loop {
            match self.keeper.receive() {
                Received::Note(KeeperNote { mount, wants_stop }) => {
                    self.mount = mount;
                    self.wishes.stop |= wants_stop;
                }
                // A connection cannot be polled before it is mounted, so a read finds that out.
                Received::Nothing => return self.device.serve(&mut self.replica).map(drop),
                Received::End => return Err(Error::new("the keeper has ended")),
            }
        }
    }

    fn tell_keeper(&mut self) {
        self.cut_off_if_stale();
        let status = self.replica.status();
        let note = ServerNote {
            should_mount: self.device.journal().wants_mount() && status.may_mount && !self.wishes.stop,
            should_unmount: self.device.journal().is_cut_off(),
            wants_stop: self.wishes.stop,
            state: words::state_of(&status),
        };
        if note != self.last_note || Instant::now() >= self.next_note {
            self.keeper.send(&note);
            self.last_note = note;
            self.next_note = Instant::now() + HEARTBEAT;
        }
    }

    /// Whether a stop is wanted, no write can come any more, and the mirror has the last ones.
    fn may_end(&mut self) -> bool {
        if !self.wishes.stop || self.device.connection() == Connection::Open {
            return false;
        }
        let since = *self.settling_since.get_or_insert_with(Instant::now);
        self.replica.settle() || since.elapsed() >= SETTLE_TIMEOUT
    }

    fn serve_caller(&mut self) {
        let Some(caller) = self.callers.next() else { return };
        self.cut_off_if_stale();
        let refusal = caller.order().and_then(|order| self.obey(order)).err();
        self.tell_keeper();
        caller.answer(&Answer { refusal, report: self.report() });
    }

    fn obey(&mut self, order: Order) -> std::result::Result<(), String> {
        let replica = &mut self.replica;
        match order {
            Order::Look => {}
            Order::Observe(record) => replica.observe(record),
            Order::Mount => self.device.journal().want_mount(),
            Order::Seal { version } => {
                replica.seal(version).map_err(|why| format!("this copy cannot be promoted: {why}"))?;
            }
            Order::Trust => replica.trust().map_err(|why| format!("this copy cannot be trusted: {why}"))?,
            Order::DiscardOwnWrites => replica.discard_own_writes().map_err(|why| why.to_string())?,
            Order::Check => replica.begin_check(),
            Order::Grow { size } => {
                replica.grow(size).map_err(|why| format!("the image cannot grow: {why}"))?
            }
            Order::NoteFormatted => replica.note_formatted().map_err(|why| why.to_string())?,
            Order::TakeView { id } => {
                if id == 0 || !matches!(self.mount, Mount::Mounted { .. }) {
                    return Err("only a mounted image has views, and their ids are not 0".to_owned());
                }
                let taken = self.device.view.take(id, replica.status().size);
                taken.map_err(|why| format!("cannot take a view of the image: {why}"))?;
            }
            Order::KeepView { id } => self.device.view.keep(id).map_err(|why| why.to_string())?,
            Order::NoteViewMounted { id } => self.device.view.note_mounted(id),
            Order::EndView { id } => self.device.view.end_if_it_is(id),
            Order::Restart => self.wishes.restart = true,
            Order::Stop => self.wishes.stop = true,
        }
        Ok(())
    }

    fn report(&self) -> Report {
        let status = self.replica.status();
        let mount = match &self.mount {
            // The failed sync that follows from a doubt can reach the keeper before the doubt does.
            Mount::Failed { .. } if status.doubt.is_some() => Mount::Failed { why: words::state_of(&status) },
            mount => mount.clone(),
        };
        Report {
            release: env!("CARGO_PKG_VERSION").to_owned(),
            process: std::process::id(),
            status,
            mount,
            view: self.device.view.state(),
            wants_mount: self.device.journal().wants_mount(),
            wants_stop: self.wishes.stop,
            flushes: self.device.journal().flush_count(),
            is_io_flusher: rustix::process::is_io_flusher().unwrap_or(false),
            is_memory_locked: self.is_memory_locked,
        }
    }
}

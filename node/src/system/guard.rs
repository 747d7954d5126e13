//! The guard: a process beside the node that pauses containers for it, and lets them go on after
//! a limit even if the node is dead or hangs. It also [enforces](super::enforcer) the lease.
//!
//! On its socket, the node sends a line of JSON with the containers, and gets one with the files
//! that they have mapped. Any further byte, or the end of the connection, ends the pause. The last
//! line tells whether all were paused until then.
//!
//! The guard serves one node at a time: two pauses of one container must not overlap. It notes what
//! it has frozen in a file, for its next start and for the node.

use std::collections::BTreeSet;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use longshore_core::Runtime;
use longshore_model::sessions::{PAUSE_MAX_MS, PAUSE_USUAL_MS};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt};

use super::enforcer::{self, Enforcer};
use super::freezer::Freezer;
use crate::docker::{BoxFuture, VolumeUser};
use crate::ports::{Pause, VolumeError};

const SOCKET: &str = "guard.sock";
const FROZEN: &str = "guard.frozen";
const REQUEST_BYTES_MAX: u64 = 1 << 20;
/// How long the node waits for its turn and for the freeze.
const TURN_MAX: Duration = Duration::from_millis(2 * PAUSE_MAX_MS);
const REQUEST_MAX: Duration = Duration::from_secs(5);
const FREEZE_POLL: Duration = Duration::from_micros(500);

/// Id and process of each container.
type Containers = Vec<(String, u32)>;

/// An upgrade does not restart the guard at once, so the usual limit keeps its form.
#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum Request {
    Usual(Containers),
    Limited { containers: Containers, limit_ms: u64 },
}

type Mapped = Result<BTreeSet<u64>, String>;

/// Serves the node of a data folder until the process is ended. `on_ready` is called once.
///
/// # Errors
/// If another guard serves this folder, or the socket cannot be made.
pub fn serve(data_dir: &Path, on_ready: impl FnOnce()) -> io::Result<std::convert::Infallible> {
    let socket = data_dir.join(SOCKET);
    if UnixStream::connect(&socket).is_ok() {
        return Err(io::Error::new(io::ErrorKind::AddrInUse, "another guard runs with this state directory"));
    }
    let listener = listen(&socket)?;
    let enforcer = enforcer::start(data_dir, listen(&data_dir.join(enforcer::SOCKET))?);
    thaw(data_dir, &noted(data_dir), |group| enforcer.end_pause(group));
    on_ready();
    loop {
        // A node that goes away is no error of the guard.
        let _ = serve_one(data_dir, &enforcer, listener.accept()?.0);
    }
}

fn listen(socket: &Path) -> io::Result<UnixListener> {
    let _ = std::fs::remove_file(socket);
    let listener = UnixListener::bind(socket)?;
    std::fs::set_permissions(socket, std::fs::Permissions::from_mode(0o600)).map(|()| listener)
}

#[expect(clippy::disallowed_methods, reason = "the guard runs outside the simulated world only")]
fn serve_one(data_dir: &Path, enforcer: &Enforcer, mut stream: UnixStream) -> io::Result<()> {
    stream.set_read_timeout(Some(REQUEST_MAX))?;
    stream.set_write_timeout(Some(REQUEST_MAX / 10))?;
    let mut line = String::new();
    BufReader::new((&stream).take(REQUEST_BYTES_MAX)).read_line(&mut line)?;
    let (request, limit_ms) = match serde_json::from_str(&line)? {
        Request::Usual(containers) => (containers, PAUSE_USUAL_MS),
        Request::Limited { containers, limit_ms } => (containers, limit_ms.min(PAUSE_MAX_MS)),
    };
    let (deadline, mut ours) = (Instant::now() + Duration::from_millis(limit_ms), Vec::new());
    let has_held = (|| {
        let frozen = freeze(data_dir, enforcer, &request, deadline, &mut ours);
        let reply: Mapped = frozen.as_ref().map(|(_, mapped)| mapped.clone()).map_err(ToString::to_string);
        stream.write_all(format!("{}\n", serde_json::to_string(&reply)?).as_bytes())?;
        let (all, _) = frozen?;
        stream.set_read_timeout(Some(deadline.saturating_duration_since(Instant::now())))?;
        stream.read_exact(&mut [0])?;
        io::Result::Ok(all.iter().all(|group| group.is_frozen().unwrap_or(false)))
    })();
    thaw(data_dir, &ours, |group| enforcer.end_pause(group));
    writeln!(stream, "{}", has_held.unwrap_or(false))
}

/// Returns all groups, and the mapped files. `ours`: the groups that have to be thawed.
#[expect(clippy::disallowed_methods, reason = "the guard runs outside the simulated world only")]
fn freeze(
    data_dir: &Path,
    enforcer: &Enforcer,
    request: &Containers,
    deadline: Instant,
    ours: &mut Vec<Freezer>,
) -> io::Result<(Vec<Freezer>, BTreeSet<u64>)> {
    let all: Vec<Freezer> =
        request.iter().map(|(id, pid)| Freezer::of(id, *pid)).collect::<Result<_, _>>()?;
    for group in &all {
        ours.extend((!group.is_set()?).then(|| group.clone()));
    }
    if !ours.is_empty() {
        std::fs::write(data_dir.join(FROZEN), serde_json::to_vec(ours)?)?;
    }
    let late = || io::Error::other("a process does not stop; it may be waiting for a disk");
    enforcer.begin_pause(ours);
    ours.iter().try_for_each(|group| group.set(true))?;
    for group in &all {
        while !group.is_frozen()? {
            if Instant::now() > deadline {
                return Err(late());
            }
            std::thread::sleep(FREEZE_POLL);
            if ours.contains(group) {
                // With cgroup v1, a process that was being forked may have been missed.
                group.set(true)?;
            }
        }
    }
    // Reading the mappings of a frozen process can block.
    let ((done, listed), groups) = (std::sync::mpsc::channel(), all.clone());
    std::thread::spawn(move || done.send(groups.iter().map(Freezer::mapped).collect::<io::Result<Vec<_>>>()));
    let listed =
        listed.recv_timeout(deadline.saturating_duration_since(Instant::now())).map_err(|_| late())?;
    Ok((all, listed?.into_iter().flatten().collect()))
}

/// What a guard had paused when it died.
fn noted(data_dir: &Path) -> Vec<Freezer> {
    serde_json::from_slice(&std::fs::read(data_dir.join(FROZEN)).unwrap_or_default()).unwrap_or_default()
}

fn thaw_noted(data_dir: &Path) {
    thaw(data_dir, &noted(data_dir), |group| group.set(false));
}

/// Tries every group. The note stays if one of them still exists and cannot be thawed.
fn thaw(data_dir: &Path, groups: &[Freezer], end_pause: impl Fn(&Freezer) -> io::Result<()>) {
    if groups.iter().filter(|group| end_pause(group).is_err() && group.is_set().is_ok()).count() == 0 {
        let _ = std::fs::remove_file(data_dir.join(FROZEN));
    }
}

/// The node's end of a pause.
struct GuardedPause {
    stream: tokio::io::BufReader<tokio::net::UnixStream>,
    mapped: BTreeSet<u64>,
    data_dir: PathBuf,
}

impl GuardedPause {
    async fn line(&mut self) -> io::Result<String> {
        let mut line = String::new();
        let read = Runtime::timeout(TURN_MAX, self.stream.read_line(&mut line)).await?;
        if matches!(read, Ok(1..)) {
            return Ok(line);
        }
        // A guard that has died and was not started again has left its containers frozen.
        if tokio::net::UnixStream::connect(self.data_dir.join(SOCKET)).await.is_err() {
            thaw_noted(&self.data_dir);
        }
        Err(io::Error::other("the guard has ended"))
    }
}

/// Asks the guard of this data folder to pause containers.
pub(super) async fn pause(
    data_dir: &Path,
    users: &[VolumeUser],
    limit: Duration,
) -> Result<Box<dyn Pause>, VolumeError> {
    let stream =
        tokio::net::UnixStream::connect(data_dir.join(SOCKET)).await.map_err(|_| VolumeError::NoGuard)?;
    let stream = tokio::io::BufReader::new(stream);
    let mut pause = GuardedPause { stream, mapped: BTreeSet::new(), data_dir: data_dir.to_owned() };
    let containers = users.iter().map(|user| (user.id.clone(), user.pid)).collect();
    let request = match limit.as_millis() as u64 {
        PAUSE_USUAL_MS => Request::Usual(containers),
        limit_ms => Request::Limited { containers, limit_ms },
    };
    let asked = async {
        pause.stream.write_all(format!("{}\n", serde_json::to_string(&request)?).as_bytes()).await?;
        io::Result::Ok(serde_json::from_str::<Mapped>(&pause.line().await?)?)
    };
    pause.mapped = asked.await.map_err(|error| error.to_string()).flatten().map_err(VolumeError::Pause)?;
    Ok(Box::new(pause))
}

impl Pause for GuardedPause {
    fn mapped(&self) -> BTreeSet<u64> {
        self.mapped.clone()
    }

    fn end(mut self: Box<Self>) -> BoxFuture<'static, bool> {
        Box::pin(async move {
            // If this fails, the guard has replied already or is dead.
            let _ = self.stream.write_all(b"\n").await;
            self.line().await.is_ok_and(|line| line.trim() == "true")
        })
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn group_that_cannot_be_thawed_is_tried_again_and_delays_no_other() {
        let top = tempfile::tempdir().unwrap();
        let [stuck, other] = ["stuck", "other"].map(|name| top.path().join(name));
        // A folder in place of the file makes the write fail.
        fs::create_dir_all(stuck.join("freezer.state")).unwrap();
        fs::write(stuck.join("freezer.self_freezing"), "1").unwrap();
        fs::create_dir(&other).unwrap();
        fs::write(other.join("freezer.state"), "FROZEN").unwrap();
        let groups = [&stuck, &other].map(|folder| serde_json::json!({ "folder": folder, "is_v1": true }));
        fs::write(top.path().join(FROZEN), serde_json::to_vec(&groups).unwrap()).unwrap();
        let state = |group: &Path| fs::read_to_string(group.join("freezer.state")).unwrap();

        thaw_noted(top.path());
        assert!(state(&other) == "THAWED" && top.path().join(FROZEN).exists());
        fs::remove_dir(stuck.join("freezer.state")).unwrap();
        fs::write(stuck.join("freezer.state"), "FROZEN").unwrap();
        thaw_noted(top.path());
        assert!(state(&stuck) == "THAWED" && !top.path().join(FROZEN).exists());
    }
}

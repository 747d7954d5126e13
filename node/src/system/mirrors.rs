//! The copies of mirrored images on this host. Each has a folder in `mirrors/` in the data folder.

use std::fs::{self, DirBuilder, File, TryLockError};
use std::io;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::os::unix::process::ExitStatusExt;
use std::path::{Component, Path, PathBuf};
use std::process::{Output, Stdio};
use std::sync::Arc;
use std::time::Duration;

use longshore_core::{Instant, Runtime};
use longshore_mirror_server as server;
use longshore_model::container::{MIRROR_LABEL, SESSION_LABEL, VolumeSpec, volume_folder};
use longshore_volumes::{RealVolume, VolumeFiles};
use rustix::process::Signal;
use tokio::process::Command;

use super::folders::Folders;
use super::project_files::IMAGES_FOLDER;
use crate::docker::{BollardEngine, BoxFuture};
use crate::ports::mirrors::*;
use crate::ports::proxy;

/// The log of all copies' processes if systemd does not run them.
const LOG: &str = "mirror.log";
const START_TIMEOUT: Duration = Duration::from_secs(10);
/// A keeper waits 30 s for the last user of its file system.
const STOP_TIMEOUT: Duration = Duration::from_secs(40);
const SYSTEMCTL_TIMEOUT: Duration = Duration::from_secs(2);
const POLL: Duration = Duration::from_millis(20);
/// Settings of a copy's unit. It must mount in the host's namespace, so nothing here may give it
/// one of its own. At a shutdown it ends after the containers, and before the guard and the proxy.
const UNIT: [&str; 10] = [
    "Description=Longshore's server for a copy of a mirrored image",
    "Before=longshore.service docker.service containerd.service",
    "After=longshore-guard.service network.target",
    "KillMode=mixed",
    "TimeoutStopSec=11min",
    "OOMScoreAdjust=-1000",
    "LimitMEMLOCK=infinity",
    "NoNewPrivileges=yes",
    "RestrictAddressFamilies=AF_UNIX",
    "SystemCallArchitectures=native",
];

/// The real [`MirrorHost`].
#[derive(Debug)]
pub(super) struct LocalMirrors {
    engine: BollardEngine,
    /// An absolute path, since the engine gets paths in it.
    data_dir: PathBuf,
    /// Read at the node's start: after an upgrade, `/proc` shows the old file as deleted.
    program: io::Result<PathBuf>,
}

fn lacks(why: impl ToString) -> CopyError {
    CopyError::Host(why.to_string())
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> Result<T, CopyError> {
    Runtime::blocking(work).await.flatten().map_err(lacks)
}

/// A keeper locks its folder for all its life.
fn is_locked(folder: &Path) -> io::Result<bool> {
    match File::open(folder).map(|opened| opened.try_lock()) {
        Ok(Ok(())) => Ok(false),
        Ok(Err(TryLockError::WouldBlock)) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        Ok(Err(TryLockError::Error(error))) | Err(error) => Err(error),
    }
}

/// Makes sure that a folder is in the mounted image. The mount point exists only while that is
/// mounted, and this never creates it.
fn provide_folder(mount_point: &Path, folder: &Path, is_new: bool) -> io::Result<()> {
    let named = |error: io::Error| {
        io::Error::new(error.kind(), format!("{}: {error}", mount_point.join(folder).display()))
    };
    if !is_new {
        return fs::metadata(mount_point.join(folder)).map(drop).map_err(named);
    }
    let mut path = mount_point.to_owned();
    for part in folder.components() {
        path.push(part);
        match fs::create_dir(&path) {
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(named(error)),
            _ => {}
        }
    }
    Ok(())
}

impl LocalMirrors {
    pub(super) fn new(data_dir: PathBuf, engine: BollardEngine) -> Self {
        Self { engine, data_dir, program: std::env::current_exe() }
    }

    fn folder(&self, copy: CopyId) -> PathBuf {
        self.data_dir.join(IMAGES_FOLDER).join(copy.to_string())
    }

    fn links(&self) -> PathBuf {
        self.data_dir.join(super::proxy::FOLDER).join(proxy::MIRROR_LINKS)
    }

    /// systemd ends all processes of a unit with it, and the node's unit forbids mounts. So there
    /// each copy gets a unit of its own.
    async fn spawn(&self, copy: CopyId) -> io::Result<()> {
        let program = self.program.as_ref().map_err(|error| io::Error::other(error.to_string()))?;
        let is_in_systemd = super::notify::is_system_unit();
        let mut command = Command::new(if is_in_systemd { Path::new("systemd-run") } else { program });
        if is_in_systemd {
            command.args(["--quiet", "--collect", &format!("--unit=longshore-mirror-{copy}")]);
            command.args(UNIT.map(|setting| format!("--property={setting}")));
            // At a shutdown, nothing else keeps a disk that is mounted with `nofail`.
            command.arg(format!("--property=RequiresMountsFor={:?}", self.data_dir)).arg(program);
        }
        command.args([server::COMMAND, "run", "--links"]).arg(self.links());
        if copy == TRIAL_COPY {
            command.arg("--keep-free=0");
        }
        command.arg(self.folder(copy)).stdin(Stdio::null());

        if is_in_systemd {
            let output = command.output().await?;
            let why = String::from_utf8_lossy(&output.stderr).trim().to_owned();
            return if output.status.success() { Ok(()) } else { Err(io::Error::other(why)) };
        }
        let log = File::options().append(true).create(true).mode(0o600).open(self.data_dir.join(LOG))?;
        // In a group of its own, Ctrl-C in the node's terminal does not reach it.
        command.process_group(0).stdout(log.try_clone()?).stderr(log).spawn().map(drop)
    }

    /// Where an operator finds what the processes of a copy have said.
    fn log_of(&self, copy: CopyId) -> String {
        if super::notify::is_system_unit() {
            format!("`journalctl -u longshore-mirror-{copy}`")
        } else {
            self.data_dir.join(LOG).display().to_string()
        }
    }

    async fn attach_volume(&self, volume: ImageVolume<'_>, path: &Path) -> Result<(), CopyError> {
        let options = [("type", "none"), ("o", "bind"), ("device", &path.to_string_lossy())];
        let labels = [(SESSION_LABEL, volume.session), (MIRROR_LABEL, &volume.copy.to_string())];
        let owned = |(name, value): (&str, &str)| (name.to_owned(), value.to_owned());
        let spec = VolumeSpec {
            name: volume.name.to_owned(),
            is_external: false,
            driver: Some("local".to_owned()),
            options: options.into_iter().map(owned).collect(),
            labels: labels.into_iter().map(owned).collect(),
        };
        self.engine.ensure_volume(&spec).await?;

        // The engine creates an empty volume for any container that names a missing one.
        let name = volume.name;
        let found = self.engine.volume_folder(name).await?.ok_or_else(just_removed)?;
        if found.as_deref() != Ok(path) {
            return Err(lacks(format!(
                "the volume {name} is not the one in the mirrored image; remove it with `docker volume rm {name}`"
            )));
        }
        Ok(())
    }
}

impl MirrorHost for LocalMirrors {
    fn room(&self) -> CopyResult<'_, u64> {
        Box::pin(async move {
            if self.engine.is_rootless().await? {
                return Err(lacks("rootless Docker cannot use a mirrored volume; run Docker as root"));
            }
            let data_dir = self.data_dir.clone();
            blocking(move || server::room_in(&data_dir).map_err(io::Error::other)).await
        })
    }

    fn create(&self, copy: CopyId, record: Record, size: u64) -> CopyResult<'_, ()> {
        let parent = self.data_dir.join(IMAGES_FOLDER);
        let folder = self.folder(copy);
        let data_dir = self.data_dir.clone();
        Box::pin(blocking(move || {
            if folder.try_exists()? {
                return Ok(());
            }
            DirBuilder::new().recursive(true).mode(0o700).create(parent)?;
            File::open(data_dir)?.sync_all()?;
            server::create(&folder, copy, record, size).map_err(io::Error::other)
        }))
    }

    fn is_served(&self, copy: CopyId) -> CopyResult<'_, bool> {
        let folder = self.folder(copy);
        Box::pin(blocking(move || is_locked(&folder)))
    }

    fn start(&self, copy: CopyId) -> CopyResult<'_, ()> {
        Box::pin(async move {
            self.room().await?;
            let folder = self.folder(copy);
            if let Some(path) = blocking(move || Ok(server::missing_file(&folder))).await? {
                return Err(CopyError::Lost(format!("{} was deleted", path.display())));
            }
            self.spawn(copy)
                .await
                .map_err(|error| lacks(format!("cannot start the mirror's process: {error}")))?;

            let began = Instant::now();
            while self.order(copy, Order::Look).await.is_err() {
                if began.elapsed() > START_TIMEOUT {
                    let why = format!("the mirror's process does not start; see {}", self.log_of(copy));
                    // A keeper that lives may wait for a slow disk.
                    return Err(if self.is_served(copy).await? { lacks(why) } else { CopyError::Lost(why) });
                }
                Runtime::sleep(POLL).await;
            }
            Ok(())
        })
    }

    fn order(&self, copy: CopyId, order: Order) -> CopyResult<'_, Answer> {
        let folder = self.folder(copy);
        Box::pin(
            async move { blocking(move || server::ask(&folder, order)).await.or(Err(CopyError::Silent)) },
        )
    }

    fn remove(&self, copy: CopyId) -> CopyResult<'_, ()> {
        Box::pin(async move {
            let began = Instant::now();
            while self.is_served(copy).await? {
                if began.elapsed() > STOP_TIMEOUT {
                    return Err(lacks(format!(
                        "the mirror's process does not end; see {}",
                        self.log_of(copy)
                    )));
                }
                // A server that is ending gives no answer.
                let _ = self.order(copy, Order::Stop).await;
                Runtime::sleep(POLL.max(began.elapsed() / 10)).await;
            }
            let folder = self.folder(copy);
            let links = self.links();
            blocking(move || server::remove(&folder, &links, copy)).await
        })
    }

    fn attach<'a>(&'a self, volume: ImageVolume<'a>, is_new: bool) -> CopyResult<'a, ()> {
        Box::pin(async move {
            let folder = PathBuf::from(volume.folder);
            if !folder.components().all(|part| matches!(part, Component::Normal(_))) {
                return Err(lacks(format!("{:?} is no folder in an image", volume.folder)));
            }
            let mount_point = self.folder(volume.copy).join(server::MOUNT_POINT);
            let path = mount_point.join(&folder);
            blocking(move || provide_folder(&mount_point, &folder, is_new)).await?;

            if volume_folder(volume.name).is_none() {
                return self.attach_volume(volume, &path).await;
            }
            let folders = Folders::new(&self.data_dir);
            let name = volume.name.to_owned();
            blocking(move || folders.link_into_image(&name, &path)).await
        })
    }

    fn remove_stand_in<'a>(&'a self, volume: &'a str) -> CopyResult<'a, bool> {
        Box::pin(async move {
            if volume_folder(volume).is_some() {
                return Ok(false);
            }
            let Some(Ok(folder)) = self.engine.volume_folder(volume).await? else { return Ok(false) };
            let is_stand_in = !Folders::new(&self.data_dir).is_in_an_image(&folder);
            if is_stand_in {
                self.engine.remove_volume(volume).await?;
            }
            Ok(is_stand_in)
        })
    }

    fn open<'a>(&'a self, volume: ImageVolume<'a>) -> CopyResult<'a, Arc<dyn VolumeFiles>> {
        let path = self.folder(volume.copy).join(server::MOUNT_POINT).join(volume.folder);
        Box::pin(blocking(move || Ok(Arc::new(RealVolume::open(&path)?) as _)))
    }

    fn open_in_the_view<'a>(&'a self, volume: ImageVolume<'a>) -> CopyResult<'a, Arc<dyn VolumeFiles>> {
        let path = self.folder(volume.copy).join(server::VIEW_MOUNT_POINT).join(volume.folder);
        Box::pin(blocking(move || Ok(Arc::new(RealVolume::open(&path)?) as _)))
    }

    fn sync(&self, copy: CopyId) -> CopyResult<'_, ()> {
        let mount_point = self.folder(copy).join(server::MOUNT_POINT);
        Box::pin(blocking(move || Ok(rustix::fs::syncfs(File::open(mount_point)?)?)))
    }

    fn is_shutting_down(&self) -> BoxFuture<'_, bool> {
        Box::pin(async {
            let mut command = Command::new("systemctl");
            command.arg("is-system-running").stdin(Stdio::null()).kill_on_drop(true);
            // The exit code is not 0 in this state.
            let ended = Runtime::timeout(SYSTEMCTL_TIMEOUT, output_during_a_stop(&mut command)).await;
            matches!(ended, Ok(Ok(output)) if output.stdout.trim_ascii() == b"stopping")
        })
    }
}

/// Runs a command again for as long as SIGTERM ends it. systemd signals all processes of the unit
/// until it finds no new one, so it can catch a command that the node starts for that very signal.
async fn output_during_a_stop(command: &mut Command) -> io::Result<Output> {
    loop {
        let output = command.output().await?;
        if output.status.signal() != Some(Signal::TERM.as_raw()) {
            return Ok(output);
        }
        Runtime::sleep(POLL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn command_is_repeated_if_the_stop_of_the_unit_has_ended_it() {
        let folder = tempfile::tempdir().unwrap();
        let mut command = Command::new("sh");
        command.args(["-c", "mkdir signalled && kill -TERM $$; echo stopping; exit 1"]).current_dir(&folder);
        assert_eq!(output_during_a_stop(&mut command).await.unwrap().stdout, b"stopping\n");
    }
}

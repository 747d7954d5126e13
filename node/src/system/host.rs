//! Samples the load of this host from `/proc` and the file systems.

use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use longshore_api::config::{FILE_NAME, SOCKET_NAME};
use parking_lot::Mutex;

use super::disks::LocalDisks;
use super::{cgroups, process};
use crate::ports::{ContainerUsage, DiskProbe, HostFacts, HostProbe, HostSample, ProcessUsage, VolumeAccess};

/// Bytes read from `/proc/stat`. Only the first line, with the sum of all CPUs, is needed, and the
/// file is long on large hosts.
const STAT_BYTES: usize = 512;
/// The fields of that line: user, nice, system, idle, iowait, irq, softirq, steal. The first two
/// include the time of guests.
const STAT_FIELDS: usize = 8;
const IDLE: usize = 3;
const IOWAIT: usize = 4;

/// What recovery points need, with the numbers of capabilities(7).
const FILE_CAPABILITIES: [(&str, u32); 7] = [
    ("CAP_CHOWN", 0),
    ("CAP_DAC_OVERRIDE", 1),
    ("CAP_FOWNER", 3),
    ("CAP_FSETID", 4),
    ("CAP_SYS_ADMIN", 21),
    ("CAP_MKNOD", 27),
    ("CAP_SETFCAP", 31),
];

/// CPU time of all processors since the host started, in ticks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct CpuTimes {
    busy: u64,
    all: u64,
}

/// The real probe of this host's load, which reads `/proc`.
#[derive(Debug)]
pub(super) struct ProcHost {
    data_dir: PathBuf,
    before: Mutex<Option<CpuTimes>>,
}

impl ProcHost {
    pub(super) fn new(data_dir: &Path) -> Self {
        Self { data_dir: data_dir.to_owned(), before: Mutex::new(None) }
    }
}

impl HostProbe for ProcHost {
    fn process(&self) -> Option<ProcessUsage> {
        process::usage()
    }

    fn facts(&self) -> HostFacts {
        HostFacts {
            kernel: rustix::system::uname().release().to_string_lossy().into_owned(),
            processors: std::thread::available_parallelism().map_or(0, |count| count.get() as u32),
            exposed_folder: is_exposed(&self.data_dir).unwrap_or(true).then(|| self.data_dir.clone()),
        }
    }

    fn volume_access(&self, engine_root: &Path) -> VolumeAccess {
        let volumes = engine_root.join("volumes");
        let disk = rustix::fs::statvfs(&volumes).ok().filter(|_| rustix::process::geteuid().is_root());
        let Some(disk) = disk else { return VolumeAccess::default() };
        let read = |path| std::fs::read_to_string(path).unwrap_or_default();
        let is_zfs = rustix::fs::statfs(&volumes).is_ok_and(|it| it.f_type == longshore_volumes::ZFS);
        VolumeAccess {
            missing_capabilities: missing_capabilities(&read("/proc/self/status")),
            is_read_only: disk.f_flag.contains(rustix::fs::StatVfsMountFlags::RDONLY),
            zfs: is_zfs.then(|| read("/sys/module/zfs/version").trim().to_owned()),
        }
    }

    fn disks(&self) -> Option<Arc<dyn DiskProbe>> {
        Some(Arc::new(LocalDisks { data_dir: self.data_dir.clone() }))
    }

    fn kill_process(&self) {
        let _ = rustix::process::kill_process(rustix::process::getpid(), rustix::process::Signal::KILL);
    }

    fn container(&self, id: &str) -> Option<ContainerUsage> {
        cgroups::usage(Path::new(cgroups::ROOT), id)
    }

    fn sample(&self, engine_roots: &[PathBuf]) -> io::Result<HostSample> {
        let now = cpu_times()?;
        let before = self.before.lock().replace(now);
        let (memory_bytes, memory_free_bytes) = parse_meminfo(&std::fs::read_to_string("/proc/meminfo")?)
            .ok_or_else(|| invalid_format("/proc/meminfo"))?;
        let disks = engine_roots.iter().map(|root| disk(root));
        let here = disks.filter(|disk| *disk != Err(rustix::io::Errno::NOENT));
        let (disk_bytes, disk_free_bytes) = match here.collect::<Result<Vec<_>, _>>() {
            // The engine runs on another host or in a container, so its directories are not here.
            Ok(disks) if disks.is_empty() => disk(&self.data_dir)?,
            // The fullest disk limits the engine.
            Ok(disks) => disks.into_iter().min_by_key(|(_, free)| *free).unwrap_or((0, 0)),
            // The engine's disk cannot be read, and the values of another disk would be wrong.
            Err(_) => (0, 0),
        };
        Ok(HostSample {
            cpu_busy: busy_share(before, now),
            memory_bytes,
            memory_free_bytes,
            disk_bytes,
            disk_free_bytes,
        })
    }
}

/// From `/proc/self/status` (proc_pid_status(5)).
fn missing_capabilities(status: &str) -> Vec<&'static str> {
    let mask =
        status.lines().find_map(|line| u64::from_str_radix(line.strip_prefix("CapEff:")?.trim(), 16).ok());
    let missing =
        FILE_CAPABILITIES.into_iter().filter(|(_, bit)| mask.is_some_and(|mask| mask >> bit & 1 == 0));
    missing.map(|(name, _)| name).collect()
}

/// Whether other users can change the folder, or open anything in it that is not meant for them.
fn is_exposed(folder: &Path) -> io::Result<bool> {
    let mode = std::fs::metadata(folder)?.mode();
    let is_open = |entry: std::fs::DirEntry| {
        let Ok(about) = entry.metadata() else { return false };
        let forbidden = match entry.file_name() {
            name if name == FILE_NAME => 0o022,
            name if name == SOCKET_NAME || about.is_file() || about.is_dir() => 0o077,
            // Links have no mode of their own, and the other sockets check who connects.
            _ => 0,
        };
        about.mode() & forbidden != 0
    };
    Ok(mode & 0o022 != 0 || mode & 0o011 != 0 && std::fs::read_dir(folder)?.flatten().any(is_open))
}

/// Total and free bytes of the disk that holds this path.
fn disk(path: &Path) -> rustix::io::Result<(u64, u64)> {
    let disk = rustix::fs::statvfs(path)?;
    Ok((disk.f_blocks.saturating_mul(disk.f_frsize), disk.f_bavail.saturating_mul(disk.f_frsize)))
}

fn invalid_format(path: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("unexpected format of {path}"))
}

fn cpu_times() -> io::Result<CpuTimes> {
    let mut text = Vec::with_capacity(STAT_BYTES);
    File::open("/proc/stat")?.take(STAT_BYTES as u64).read_to_end(&mut text)?;
    parse_stat(&String::from_utf8_lossy(&text)).ok_or_else(|| invalid_format("/proc/stat"))
}

/// Parses `/proc/stat` (proc_stat(5)). Waiting for a disk counts as idle, but time that the
/// hypervisor gave to other guests does not.
fn parse_stat(text: &str) -> Option<CpuTimes> {
    let fields = text.lines().next()?.strip_prefix("cpu ")?.split_whitespace().take(STAT_FIELDS);
    let ticks: Vec<u64> = fields.map(|field| field.parse().ok()).collect::<Option<_>>()?;
    let all = ticks.iter().sum();
    let idle = ticks.get(IDLE)? + ticks.get(IOWAIT)?;
    Some(CpuTimes { busy: all - idle, all })
}

/// The busy share in per mille since the last sample, or since the start of the host.
fn busy_share(before: Option<CpuTimes>, now: CpuTimes) -> u16 {
    // On some kernels, single counters can decrease.
    let before = before.filter(|before| before.all < now.all).unwrap_or(CpuTimes { busy: 0, all: 0 });
    let (busy, all) = (now.busy.saturating_sub(before.busy), now.all - before.all);
    (u128::from(busy) * 1_000 / u128::from(all.max(1))).min(1_000) as u16
}

/// Parses total and available memory from `/proc/meminfo` (proc_meminfo(5)).
fn parse_meminfo(text: &str) -> Option<(u64, u64)> {
    let bytes = |name: &str| {
        let line = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'))?;
        line.trim().strip_suffix("kB")?.trim().parse::<u64>().ok()?.checked_mul(1 << 10)
    };
    let (all, available) = (bytes("MemTotal")?, bytes("MemAvailable")?);
    Some((all, available.min(all)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ports::probe_conforms;

    #[test]
    fn sample_of_this_host_conforms() {
        let folder = tempfile::tempdir().unwrap();
        let host = ProcHost::new(folder.path());
        probe_conforms(&host, folder.path());
        let proc = host.sample(&["/proc".into()]).unwrap();
        assert_eq!(proc.disk_bytes, 0, "the disk of the given folder is reported");
        let both = host.sample(&[folder.path().to_owned(), "/proc".into()]).unwrap();
        assert_eq!(both.disk_free_bytes, 0, "the fullest disk is reported");
        let gone = ProcHost::new(&folder.path().join("gone"));
        assert!(gone.sample(&[]).is_err());
    }

    #[test]
    fn folder_is_exposed_if_others_can_change_it_or_reach_a_file() {
        use std::os::unix::fs::PermissionsExt;
        for (folder_mode, name, mode, expected) in [
            (0o700, "node", 0o644, false),
            (0o755, "node", 0o600, false),
            (0o755, FILE_NAME, 0o644, false),
            (0o755, FILE_NAME, 0o666, true),
            (0o710, "node", 0o640, true),
            (0o770, "node", 0o600, true),
        ] {
            let folder = tempfile::tempdir().unwrap();
            let chmod =
                |path: &Path, mode| std::fs::set_permissions(path, PermissionsExt::from_mode(mode)).unwrap();
            std::fs::write(folder.path().join(name), "").unwrap();
            chmod(&folder.path().join(name), mode);
            chmod(folder.path(), folder_mode);
            assert_eq!(is_exposed(folder.path()).unwrap(), expected, "{folder_mode:o} {name} {mode:o}");
        }
    }

    #[test]
    fn unit_of_earlier_releases_lacks_two_capabilities() {
        let status = "CapPrm:\t0\nCapEff:\t000000008000001b\n";
        assert_eq!(missing_capabilities(status), ["CAP_SYS_ADMIN", "CAP_MKNOD"]);
    }

    #[test]
    fn cpu_is_busy_unless_idle_or_waiting() {
        let stat = |line: &str| parse_stat(&format!("{line}\ncpu0 1 2 3"));
        let times = |busy, all| Some(CpuTimes { busy, all });
        assert_eq!(stat("cpu  100 20 30 800 40 1 2 7 50 0"), times(160, 1_000));
        assert_eq!(stat("cpu  1 1 1 1 1"), times(3, 5), "older kernels have fewer fields");
        for bad in ["", "cpu", "cpu0 1 2 3 4 5 6 7 8", "cpu  1 2 3", "cpu  1 2 x 4 5 6 7 8"] {
            assert_eq!(stat(bad), None, "{bad:?}");
        }
        let at = |busy, all| CpuTimes { busy, all };
        assert_eq!(busy_share(Some(at(100, 1_000)), at(175, 1_100)), 750);
        assert_eq!(busy_share(None, at(100, 1_000)), 100);
        assert_eq!(busy_share(Some(at(100, 1_000)), at(100, 1_000)), 100, "no time has passed");
        assert_eq!(busy_share(Some(at(300, 1_000)), at(200, 1_100)), 0, "the counter decreased");
    }

    #[test]
    fn page_cache_counts_as_available_memory() {
        let text = "MemTotal:       16384 kB\nMemFree:          100 kB\nMemAvailable:   12288 kB\n";
        assert_eq!(parse_meminfo(text), Some((16 << 20, 12 << 20)));
        assert_eq!(parse_meminfo("MemTotal: 16 kB\nMemAvailable: 17 kB\n"), Some((16 << 10, 16 << 10)));
        for bad in ["", "MemTotal: 16 kB\n", "MemTotal: 16\nMemAvailable: 1\n", "MemTotal: x kB\n"] {
            assert_eq!(parse_meminfo(bad), None, "{bad:?}");
        }
    }
}

//! Checks containers and volumes that exist, before a caller without the permission `host` uses
//! them. A command in a privileged container reaches the host as well as a new one does.

use bollard::models::{
    ContainerInspectResponse, HostConfig, HostConfigCgroupnsModeEnum as CgroupMode, Volume,
};

use super::confine::{Checker, HostPaths, References};
use super::error::{Refusal, quoted};
use super::mounts;

/// Paths that every engine hides, or makes read-only, in containers without
/// `systempaths=unconfined`. Source: `oci/defaults.go` of moby 20.10.
const MASKED: [&str; 4] = ["/proc/kcore", "/proc/keys", "/proc/timer_list", "/sys/firmware"];
const READ_ONLY: [&str; 5] = ["/proc/bus", "/proc/fs", "/proc/irq", "/proc/sys", "/proc/sysrq-trigger"];

/// Checks a container that the caller wants to enter, start, copy files from or to, or share
/// something with.
///
/// # Errors
/// If the container can reach the host. Those in [`References::containers`] need the same check.
pub fn check_container(
    found: &ContainerInspectResponse,
    host_paths: HostPaths<'_>,
) -> Result<References, Refusal> {
    let mut checker = Checker { host_paths: Some(host_paths), found: References::default() };
    checked(&mut checker, found).map_err(|refusal| match refusal {
        Refusal::Confined { reason, .. } => {
            let name = quoted(found.name.as_deref().unwrap_or_default().trim_start_matches('/'));
            Refusal::confined(
                format!("the container {name} can reach the host: {reason}"),
                "use another container",
            )
        }
        other => other,
    })?;
    Ok(checker.found)
}

fn checked(checker: &mut Checker<'_>, found: &ContainerInspectResponse) -> Result<(), Refusal> {
    for mount in found.mounts.iter().flatten() {
        match mount.typ.as_deref() {
            Some("bind") => {
                mounts::host_path(
                    checker,
                    mount.source.as_deref().unwrap_or_default(),
                    mount.rw == Some(false),
                )?;
            }
            Some("volume") => checker.found.volumes.extend(mount.name.clone()),
            _ => {}
        }
    }
    let has_all = |list: &Option<Vec<String>>, all: &[&str]| {
        list.as_ref().is_some_and(|list| all.iter().all(|path| list.iter().any(|listed| listed == path)))
    };
    let Some(config) = &found.host_config else { return Ok(()) };
    let config = HostConfig {
        // `found.mounts` has all of them, and those of other containers.
        binds: None,
        mounts: None,
        volumes_from: None,
        volume_driver: None,
        // The engine has filled in its defaults, which differ between hosts.
        cgroupns_mode: config.cgroupns_mode.filter(|mode| *mode != CgroupMode::HOST),
        log_config: None,
        masked_paths: config.masked_paths.clone().filter(|_| !has_all(&config.masked_paths, &MASKED)),
        readonly_paths: config
            .readonly_paths
            .clone()
            .filter(|_| !has_all(&config.readonly_paths, &READ_ONLY)),
        runtime: None,
        // Of no use to those who enter the container.
        cpu_realtime_period: None,
        cpu_realtime_runtime: None,
        links: None,
        oom_kill_disable: None,
        oom_score_adj: None,
        storage_opt: None,
        ..config.clone()
    };
    checker.host_config(&config)
}

/// Checks a volume that the caller wants to mount. Returns the folder of the host that it shows, if
/// it is a bind mount; it must not contain links.
///
/// # Errors
/// If the volume's driver or options can reach the host.
pub fn check_volume(found: &Volume, host_paths: HostPaths<'_>) -> Result<Option<String>, Refusal> {
    let mut checker = Checker { host_paths: Some(host_paths), found: References::default() };
    mounts::check_driver(&mut checker, Some(&found.driver), &found.options)?;
    Ok(checker.found.host_paths.pop_first())
}

#[cfg(test)]
#[path = "existing_tests.rs"]
mod tests;

//! What `doctor` says about the kind of a host and of its engine.

use crate::docker::EngineInfo;
use crate::ports::VolumeAccess;

/// Warnings, each with its code, what is the matter, and the remedy.
pub(super) fn host_findings(
    engine: &EngineInfo,
    access: &VolumeAccess,
) -> Vec<(&'static str, String, String)> {
    let (root, mut all) = (engine.root_dirs.first().map_or("", String::as_str), Vec::new());
    let mut warn = |code, what: &str, remedy: &str| all.push((code, what.to_owned(), remedy.to_owned()));
    let edit = |line: String| {
        format!("run `systemctl edit longshore`, add `{line}` under `[Service]`, and restart it")
    };
    if !access.missing_capabilities.is_empty() {
        let names = access.missing_capabilities.join(" ");
        warn(
            "capabilities-missing",
            &format!("the node lacks {names}, so recovery points can miss attributes, and restores can fail"),
            &edit(format!("CapabilityBoundingSet={names}")),
        );
    }
    if access.is_read_only {
        warn(
            "volumes-read-only",
            &format!("the node cannot write to {root}/volumes, so a restore or failover to this host fails"),
            &edit(format!("ReadWritePaths={root}/volumes")),
        );
    }
    if let Some(version) = access.zfs.as_ref().filter(|version| has_false_holes(version)) {
        warn(
            "zfs-old",
            &format!(
                "the volumes are on ZFS {version}, which can report fresh data as holes; points read around that, but `cp` does not"
            ),
            "upgrade to OpenZFS 2.2.4 or later",
        );
    }
    if root.starts_with("/var/snap/") {
        warn(
            "engine-snap",
            "Docker is a snap, which may not see the files and secrets that projects mount",
            "install Docker from the packages of your distribution or of docker.com",
        );
    }
    if engine.confinement.has_selinux {
        warn(
            "engine-selinux",
            "Docker uses SELinux, which is untested; the node labels its own copies of files, but no folder that is used in place",
            "if a container gets \"Permission denied\" there, run `chcon -R -t container_file_t FOLDER`",
        );
    }
    if let Some((uid, gid)) = engine.confinement.remapped_root {
        warn(
            "engine-userns",
            &format!(
                "Docker maps root to {uid}:{gid}; recovery points and folders that are used in place have the host's ids"
            ),
            "give all hosts the same ranges in /etc/subuid and /etc/subgid, and such folders owners in them",
        );
    }
    all
}

/// openzfs/zfs#15526 and #15933. `version` is such as `2.1.5-1ubuntu6`.
fn has_false_holes(version: &str) -> bool {
    let numbers: Vec<u32> = version.split(['.', '-']).map_while(|part| part.parse().ok()).take(3).collect();
    numbers < vec![2, 2, 4]
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::docker::{Confinement, ContainerEngine, FakeEngine};

    #[tokio::test]
    async fn unusual_hosts_are_named() {
        let usual = FakeEngine::new("ash").info().await.unwrap();
        let codes =
            |engine, access| Vec::from_iter(host_findings(engine, &access).into_iter().map(|it| it.0));
        let on_zfs = |version: &str| VolumeAccess { zfs: Some(version.into()), ..Default::default() };
        assert_eq!(codes(&usual, on_zfs("2.2.10-1")), [""; 0]);
        assert_eq!(codes(&usual, on_zfs("2.1.5-1ubuntu6~22.04.4")), ["zfs-old"]);
        let limited = VolumeAccess { missing_capabilities: vec!["CAP_MKNOD"], is_read_only: true, zfs: None };
        assert_eq!(codes(&usual, limited), ["capabilities-missing", "volumes-read-only"]);
        let unusual = EngineInfo {
            root_dirs: vec!["/var/snap/docker/common/var-lib-docker".into()],
            confinement: Confinement { remapped_root: Some((1, 1)), has_selinux: true },
            ..usual.clone()
        };
        assert_eq!(
            codes(&unusual, VolumeAccess::default()),
            ["engine-snap", "engine-selinux", "engine-userns"]
        );
    }
}

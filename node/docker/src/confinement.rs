//! How an engine keeps its containers from the host's files.

use longshore_model::container::SecretMount;

/// What the files that a node mounts must be like, so that containers can use them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Confinement {
    /// With `userns-remap`, the host's uid and gid of a container's root.
    pub remapped_root: Option<(u32, u32)>,
    /// The engine labels its containers for SELinux.
    pub has_selinux: bool,
}

impl Confinement {
    /// From `docker info`. With `userns-remap`, the engine's folder is named `UID.GID` (moby,
    /// `setupDaemonRoot`).
    pub(super) fn of(security_options: &[String], root_dir: &str) -> Self {
        let has = |name: &str| security_options.iter().any(|option| option.split(',').next() == Some(name));
        let ids = root_dir.rsplit('/').next().and_then(|name| name.split_once('.'));
        let ids = ids.and_then(|(uid, gid)| uid.parse().ok().zip(gid.parse().ok()));
        Self { remapped_root: ids.filter(|_| has("name=userns")), has_selinux: has("name=selinux") }
    }

    /// The host's ids of a container's user and group.
    pub fn on_host(&self, uid: u32, gid: u32) -> (u32, u32) {
        // To chown(2), the highest id means "no change".
        let shift = |id: u32, by: u32| id.saturating_add(by).min(u32::MAX - 1);
        self.remapped_root.map_or((uid, gid), |root| (shift(uid, root.0), shift(gid, root.1)))
    }

    /// A secret with the host's ids. `userns`: that option of its container.
    pub fn secret_on_host(&self, secret: &SecretMount, userns: Option<&str>) -> SecretMount {
        if self.remapped_root.is_none() || userns == Some("host") {
            return secret.clone();
        }
        let (uid, gid) = self.on_host(secret.uid.unwrap_or(0), secret.gid.unwrap_or(0));
        SecretMount { uid: Some(uid), gid: Some(gid), ..secret.clone() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_are_shifted_only_by_an_engine_that_remaps() {
        let of = |option: &str, root| Confinement::of(&[option.to_owned()], root);
        assert_eq!(of("name=userns", "/var/lib/docker/1000.2000").on_host(0, 33), (1_000, 2_033));
        assert_eq!(of("name=seccomp,profile=builtin", "/srv/20.10"), Confinement::default());
        assert_eq!(of("name=userns", "/srv/docker.old"), Confinement::default());
        assert!(of("name=selinux", "").has_selinux);
        let owner =
            |userns| of("name=userns", "/1000.2000").secret_on_host(&SecretMount::default(), userns).uid;
        assert_eq!([None, Some("host")].map(owner), [Some(1_000), None]);
    }
}

//! Permissions: the kinds of actions that a role can allow.

use std::fmt;
use std::str::FromStr;

use bincode::{Decode, Encode};

/// A kind of action. The numbers are stored: never change them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub enum Permission {
    /// See the fleet: nodes, operations, containers, images, volumes, runs, groups.
    Read = 0,
    /// Read the output of containers.
    Logs = 1,
    Pull = 2,
    Push = 3,
    Tag = 4,
    /// Create, start and restart containers.
    Run = 5,
    /// Run commands in containers, and copy files from and to them.
    Exec = 6,
    /// Stop and remove containers, and cancel operations.
    Stop = 7,
    /// Read and write keys.
    Keys = 8,
    Build = 9,
    /// Change, drain and remove nodes.
    Nodes = 10,
    /// Change the ring, and move leaders.
    Ring = 11,
    /// Set and remove credentials of registries.
    Registries = 12,
    /// Read the audit log.
    Audit = 13,
    /// Change the policy.
    Policy = 14,
    /// Manage users, roles, tokens and certificates.
    Access = 15,
    /// Run containers that can reach the host.
    Host = 16,
    /// Send requests to an engine that Longshore cannot check.
    Engine = 17,
    /// Everything else, such as join tokens, snapshots and recovery.
    Admin = 18,
    /// Restore, move, export and remove recovery points, and change their schedule.
    Restore = 19,
}

impl Permission {
    /// Whether it concerns the whole fleet. A role that is limited to some sessions or nodes then
    /// does not allow it.
    pub const fn is_fleet_wide(self) -> bool {
        matches!(
            self,
            Self::Ring | Self::Registries | Self::Policy | Self::Access | Self::Engine | Self::Admin
        )
    }

    pub const ALL: [Self; 20] = [
        Self::Read,
        Self::Logs,
        Self::Pull,
        Self::Push,
        Self::Tag,
        Self::Run,
        Self::Exec,
        Self::Stop,
        Self::Keys,
        Self::Build,
        Self::Nodes,
        Self::Ring,
        Self::Registries,
        Self::Audit,
        Self::Policy,
        Self::Access,
        Self::Host,
        Self::Engine,
        Self::Admin,
        Self::Restore,
    ];

    pub const fn name(self) -> &'static str {
        match self {
            Self::Read => "read",
            Self::Logs => "logs",
            Self::Pull => "pull",
            Self::Push => "push",
            Self::Tag => "tag",
            Self::Run => "run",
            Self::Exec => "exec",
            Self::Stop => "stop",
            Self::Keys => "keys",
            Self::Build => "build",
            Self::Nodes => "nodes",
            Self::Ring => "ring",
            Self::Registries => "registries",
            Self::Audit => "audit",
            Self::Policy => "policy",
            Self::Access => "access",
            Self::Host => "host",
            Self::Engine => "engine",
            Self::Admin => "admin",
            Self::Restore => "restore",
        }
    }
}

impl fmt::Display for Permission {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// A text that names no permission.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not a permission; the permissions are {names}", names = Permissions::ALL)]
pub struct UnknownPermission(String);

impl FromStr for Permission {
    type Err = UnknownPermission;

    fn from_str(text: &str) -> Result<Self, UnknownPermission> {
        let found = Self::ALL.into_iter().find(|permission| permission.name() == text);
        found.ok_or_else(|| UnknownPermission(text.to_owned()))
    }
}

/// A set of permissions.
#[derive(Clone, Copy, Default, PartialEq, Eq, Encode, Decode)]
pub struct Permissions(u32);

impl Permissions {
    pub const ALL: Self = Self::of(&Permission::ALL);

    pub const fn of(permissions: &[Permission]) -> Self {
        let (mut bits, mut at) = (0, 0);
        while at < permissions.len() {
            bits |= 1 << permissions[at] as u8;
            at += 1;
        }
        Self(bits)
    }

    pub const fn has(self, permission: Permission) -> bool {
        self.0 & (1 << permission as u8) != 0
    }

    /// In the order of their numbers.
    pub fn iter(self) -> impl Iterator<Item = Permission> {
        Permission::ALL.into_iter().filter(move |permission| self.has(*permission))
    }
}

impl FromIterator<Permission> for Permissions {
    fn from_iter<I: IntoIterator<Item = Permission>>(permissions: I) -> Self {
        Self(permissions.into_iter().fold(0, |bits, permission| bits | 1 << permission as u8))
    }
}

/// Their names, separated by blanks.
impl fmt::Display for Permissions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names: Vec<&str> = self.iter().map(Permission::name).collect();
        f.write_str(&names.join(" "))
    }
}

impl fmt::Debug for Permissions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Permissions({self})")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn permissions_have_their_number_and_name() {
        for (number, permission) in Permission::ALL.into_iter().enumerate() {
            assert_eq!(permission as usize, number);
            assert_eq!(permission.name().parse(), Ok(permission));
        }
        let error = "Exec".parse::<Permission>().unwrap_err().to_string();
        assert!(error.starts_with("\"Exec\" is not a permission; the permissions are read logs "), "{error}");
    }

    #[test]
    fn sets_contain_what_they_are_made_of() {
        let set = Permissions::of(&[Permission::Exec, Permission::Read]);
        assert!(set.has(Permission::Read) && !set.has(Permission::Admin));
        assert_eq!(set.to_string(), "read exec");
        assert_eq!(set.iter().collect::<Permissions>(), set);
        assert_eq!(Permissions::ALL.iter().count(), Permission::ALL.len());
    }
}

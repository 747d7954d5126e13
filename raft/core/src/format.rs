//! Format levels: which formats the nodes of a fleet write in logs, snapshots and messages.
//!
//! During a rolling upgrade, nodes of two neighbouring releases form one fleet. So a release writes
//! the formats of the previous release until every member can read the new ones. Then an entry in
//! each group's log raises the group's *level*, so that all replicas switch at the same index.
//!
//! CONTRIBUTING.md explains how to add a command or a field.

use bincode::{Decode, Encode};

/// The set of formats that one release introduced, together with all earlier ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
pub struct FormatLevel(u32);

/// The first release that supports each level, starting with level 1.
const RELEASES: [&str; 31] = [
    "0.1.0", "0.2.0", "0.3.0", "0.4.0", "0.5.0", "0.6.0", "0.7.0", "0.8.0", "0.9.0", "0.10.0", "0.11.0",
    "0.12.0", "0.13.0", "0.14.0", "0.15.0", "0.16.0", "0.17.0", "0.18.0", "0.19.0", "0.20.0", "0.21.0",
    "0.22.0", "0.23.0", "0.24.0", "0.25.0", "0.26.0", "0.27.0", "0.28.0", "0.29.0", "0.30.0", "0.31.0",
];

impl FormatLevel {
    /// The formats of release 0.1.0.
    pub const V0_1: Self = Self(1);
    /// Adds format levels to groups.
    pub const V0_2: Self = Self(2);
    /// Adds container options.
    pub const V0_3: Self = Self(3);
    /// Adds users, roles and access tokens.
    pub const V0_4: Self = Self(4);
    /// Adds clients of requests, the audit log and the policy.
    pub const V0_5: Self = Self(5);
    /// Adds muted problems, and traces that clients have begun.
    pub const V0_6: Self = Self(6);
    /// Adds rumours, by which the nodes of a large fleet learn of deaths.
    pub const V0_7: Self = Self(7);
    /// Adds numbers and batches to the commands on keys.
    pub const V0_8: Self = Self(8);
    /// Adds compressed and encrypted values, writes without a quorum, and messages of the cache.
    pub const V0_9: Self = Self(9);
    /// Adds the records of sessions, and recovery points.
    pub const V0_10: Self = Self(10);
    /// Adds node leases, and automatic failover.
    pub const V0_11: Self = Self(11);
    /// Adds the scaling of runs, and the pools in offers of work.
    pub const V0_12: Self = Self(12);
    /// Adds probes, and messages about validations.
    pub const V0_13: Self = Self(13);
    /// Adds projects, secrets, and the messages about projects.
    pub const V0_14: Self = Self(14);
    /// Adds the data of projects outside named volumes, jobs and hooks.
    pub const V0_15: Self = Self(15);
    /// Adds requests through a third node, and what keeps applications up without a quorum.
    pub const V0_16: Self = Self(16);
    /// Adds the walls between projects, and the rotation of keys.
    pub const V0_17: Self = Self(17);
    /// Adds the history of projects, one-off containers, automatic deploys, saved logs and
    /// notifications.
    pub const V0_18: Self = Self(18);
    /// Adds routes by host name, certificates, canaries, and the scaling of services.
    pub const V0_19: Self = Self(19);
    /// Adds the records of images, and their layers between nodes.
    pub const V0_20: Self = Self(20);
    /// Adds targets outside the fleet, points with their projects and images, and warm standbys.
    pub const V0_21: Self = Self(21);
    /// Adds whole namespaces, and the services that they stand in for.
    pub const V0_22: Self = Self(22);
    /// Adds connections for containers on trial, and larger groups.
    pub const V0_23: Self = Self(23);
    /// Adds pages of projects.
    pub const V0_24: Self = Self(24);
    /// Allows more host names.
    pub const V0_25: Self = Self(25);
    /// Adds restores that are deploys, generations of volumes, and listeners in the health gate.
    pub const V0_26: Self = Self(26);
    /// Adds the wait before a failover, and the writes that a failover sets aside.
    pub const V0_27: Self = Self(27);
    /// Adds the options of routes, more kinds of receivers, and the owners of caches.
    pub const V0_28: Self = Self(28);
    /// Adds default backups, protection that a compose file declares, and the release of a
    /// project's data.
    pub const V0_29: Self = Self(29);
    /// Adds mirrored volumes.
    pub const V0_30: Self = Self(30);
    /// Adds the reads with which a deploy leaves out unrelated projects.
    pub const V0_31: Self = Self(31);
    /// The highest level that this program supports.
    pub const LATEST: Self = Self(RELEASES.len() as u32);

    /// The highest level that a release supports. For releases later than this program, it is
    /// [`Self::LATEST`].
    pub fn known_by(version: &str) -> Self {
        let version = numbers(version);
        let known = RELEASES.iter().take_while(|release| numbers(release) <= version).count();
        Self((known as u32).max(Self::V0_1.0))
    }

    /// The first release that supports this level. `None` if that release is later than this
    /// program.
    pub fn release(self) -> Option<&'static str> {
        RELEASES.get(self.0 as usize - 1).copied()
    }

    /// The level as a number, starting at 1.
    pub fn number(self) -> u32 {
        self.0
    }

    /// The inverse of [`Self::number`]; `None` for 0.
    pub fn from_number(number: u32) -> Option<Self> {
        (number > 0).then_some(Self(number))
    }

    /// The version of an encoding whose version was `first` in release 0.1.0 and grows by 1 with
    /// each level.
    pub fn version_after(self, first: u16) -> u16 {
        first + (self.0 - Self::V0_1.0) as u16
    }

    /// The inverse of [`Self::version_after`].
    ///
    /// # Errors
    /// If neither this program's release nor an earlier one wrote that version.
    pub fn of_version(first: u16, found: u16) -> Result<Self, String> {
        let known = Self::LATEST.version_after(first);
        if found > known {
            return Err(format!(
                "the state has version {found}, this longshore reads {first} to {known}: install the \
                 version that wrote it"
            ));
        }
        let level = found.checked_sub(first).map(|later| Self(u32::from(later) + Self::V0_1.0));
        level.ok_or_else(|| {
            format!("the state has version {found}, which is older than release {}", RELEASES[0])
        })
    }
}

/// A level together with the release that it needs, so that an older program can name that release
/// in its error.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Format {
    pub level: FormatLevel,
    /// The first release that supports the level.
    pub release: String,
}

impl From<FormatLevel> for Format {
    fn from(level: FormatLevel) -> Self {
        let release = level.release().expect("a program writes only levels that it supports").to_owned();
        Self { level, release }
    }
}

/// Major, minor and patch of a version; 0 for each that is not a number. Ignores suffixes such as
/// `-dev`, since a pre-release supports the formats of its release.
fn numbers(version: &str) -> [u64; 3] {
    let end = version.find(['-', '+']).unwrap_or(version.len());
    let mut numbers = [0; 3];
    for (number, text) in numbers.iter_mut().zip(version[..end].split('.')) {
        *number = text.parse().unwrap_or(0);
    }
    numbers
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn this_release_supports_every_level() {
        assert_eq!(FormatLevel::known_by(env!("CARGO_PKG_VERSION")), FormatLevel::LATEST);
    }

    #[test]
    fn version_supports_levels_up_to_its_release() {
        for (version, level) in [
            ("0.1.0", FormatLevel::V0_1),
            ("0.1.17", FormatLevel::V0_1),
            ("0.2.0-dev", FormatLevel::V0_2),
            ("0.2.0", FormatLevel::V0_2),
            ("0.3.0", FormatLevel::V0_3),
            ("0.4.0", FormatLevel::V0_4),
            ("0.5.0", FormatLevel::V0_5),
            ("0.6.0", FormatLevel::V0_6),
            ("0.10.0", FormatLevel::V0_10),
            ("0.11.0", FormatLevel::V0_11),
            ("0.12.0", FormatLevel::V0_12),
            ("0.13.0", FormatLevel::V0_13),
            ("0.14.1", FormatLevel::V0_14),
            ("0.15.0", FormatLevel::V0_15),
            ("0.16.0", FormatLevel::V0_16),
            ("0.17.0", FormatLevel::V0_17),
            ("0.18.0", FormatLevel::V0_18),
            ("0.19.0", FormatLevel::V0_19),
            ("0.20.0", FormatLevel::V0_20),
            ("0.21.0", FormatLevel::V0_21),
            ("0.22.0", FormatLevel::V0_22),
            ("0.23.0", FormatLevel::V0_23),
            ("0.24.0", FormatLevel::V0_24),
            ("0.25.0", FormatLevel::V0_25),
            ("0.26.0", FormatLevel::V0_26),
            ("0.27.0", FormatLevel::V0_27),
            ("0.28.0", FormatLevel::V0_28),
            ("0.29.0", FormatLevel::V0_29),
            ("0.30.1", FormatLevel::V0_30),
            ("0.31.0", FormatLevel::LATEST),
            ("7.0.1+build.5", FormatLevel::LATEST),
            ("", FormatLevel::V0_1),
            ("what?", FormatLevel::V0_1),
        ] {
            assert_eq!(FormatLevel::known_by(version), level, "{version}");
        }
    }

    #[test]
    fn encoding_version_follows_the_level() {
        assert_eq!(FormatLevel::V0_1.version_after(8), 8);
        assert_eq!(FormatLevel::of_version(8, 9), Ok(FormatLevel::V0_2));
        let newer = FormatLevel::LATEST.version_after(8) + 1;
        assert!(FormatLevel::of_version(8, newer).unwrap_err().contains("install the version that wrote it"));
        assert!(FormatLevel::of_version(8, 7).unwrap_err().contains("older than release 0.1.0"));
    }

    proptest! {
        #[test]
        fn later_versions_support_all_earlier_levels(one: [u8; 3], other: [u8; 3]) {
            let level = |v: [u8; 3]| FormatLevel::known_by(&format!("{}.{}.{}", v[0], v[1], v[2]));
            prop_assert_eq!(one <= other, level(one) <= level(other) && (one <= other));
        }
    }
}

//! The profiles. `recipe.rs` says what happens in each.

use serde::{Deserialize, Serialize};

/// The subject of a run.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize, clap::ValueEnum,
)]
#[serde(rename_all = "lowercase")]
pub enum Profile {
    /// No faults and little latency: the baseline
    Calm,
    /// Partitions of all kinds, and lost, delayed, duplicated and reordered messages
    Network,
    /// Slow syncs, I/O errors, full disks, power losses, bit rot
    Disk,
    /// Nodes that join, leave or are removed, and wiped hosts that return
    Membership,
    /// Clocks that drift and jump, and paused processes
    Clock,
    /// Docker engines that are down, hang, fail, crash, report false errors or lose images
    Containers,
    /// Containers on healthy but slow engines, while hosts are cut off, paused or killed
    Runs,
    /// Any mix of faults; the seed draws their kinds and all parameters
    #[default]
    Swarm,
    /// Ring groups that move, because nodes join, leave, fail or change their weight
    Ring,
    /// One of five hosts fails, while all groups are quiesced or all are busy
    Storm,
    /// Disks that are cloned or rolled back, and hosts that change their addresses together, while
    /// other hosts fail
    Hosts,
    /// A rolling upgrade from an earlier release, while hosts fail
    Upgrade,
    /// A majority is lost forever, and an operator recovers the fleet from the survivors
    Recovery,
    /// Users lose access and the policy changes, while hosts are cut off, paused or killed
    Access,
    /// Redis clients, with clocks an hour apart, while hosts are cut off, paused or killed
    Cache,
    /// Recovery points, restores, moves and failovers, while hosts fail, fill up or rot
    Points,
    /// Runs that follow a load which doubles, spikes, lies or falls silent, while hosts fail
    Scaling,
    /// Two clients validate the fleet and are killed, while hosts, disks and engines fail
    Validation,
    /// Projects are deployed, updated and rolled back, while hosts and engines fail
    Projects,
    /// What users are promised: data, one writer, truth, uptime, hints and jobs, on 1 to 7 hosts
    Applications,
    /// The keys are rotated again and again, while hosts fail, are removed or are upgraded
    Rotation,
    /// Images are shared, copied and deleted, while hosts, blobs, engines and the registry fail
    Images,
    /// As points, with warm standbys and a target that fails, while some 400 days pass
    Offsite,
    /// As cache, with transactions and scripts in a whole namespace
    Transactions,
    /// `longshore what-if` is asked, and then its event happens
    #[serde(rename = "what-if")]
    WhatIf,
    /// A project with slow starts and rare checks is restored, moved and copied while clients write
    Restores,
    /// Hosts reboot, pause and lose their network, and no project may fare worse than a plain container
    Noisy,
    /// A developer asks for the names and images of another's projects, while hosts fail
    Owners,
    /// Projects get default backups, and files and commands change them, while hosts fail
    Protection,
    /// Two copies of an image stay equal, while hosts, disks, links and a model of the log fail
    Mirror,
    /// A mirrored project is converted, moved and failed over, while hosts and copies fail
    #[serde(rename = "mirrored-projects")]
    MirroredProjects,
}

impl Profile {
    pub const ALL: [Self; 31] = [
        Self::Calm,
        Self::Network,
        Self::Disk,
        Self::Membership,
        Self::Clock,
        Self::Containers,
        Self::Runs,
        Self::Swarm,
        Self::Ring,
        Self::Storm,
        Self::Hosts,
        Self::Upgrade,
        Self::Recovery,
        Self::Access,
        Self::Cache,
        Self::Points,
        Self::Scaling,
        Self::Validation,
        Self::Projects,
        Self::Applications,
        Self::Rotation,
        Self::Images,
        Self::Offsite,
        Self::Transactions,
        Self::WhatIf,
        Self::Restores,
        Self::Noisy,
        Self::Owners,
        Self::Protection,
        Self::Mirror,
        Self::MirroredProjects,
    ];

    pub fn name(self) -> &'static str {
        self.recipe().name
    }
}

#[cfg(test)]
mod tests {
    use clap::ValueEnum;

    use super::*;

    #[test]
    fn names_match_the_command_line_and_json() {
        assert_eq!(Profile::value_variants(), Profile::ALL);
        for profile in Profile::ALL {
            assert_eq!(profile.to_possible_value().unwrap().get_name(), profile.name());
            assert_eq!(serde_json::to_value(profile).unwrap(), profile.name());
        }
    }
}

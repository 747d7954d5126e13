//! Profiles: which kinds of faults happen, how often, and to which kind of fleet.

use serde::{Deserialize, Serialize};

use super::episodes::Kind;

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
    /// Clients of Redis, with clocks an hour apart, while hosts are cut off, paused or killed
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
}

impl Profile {
    pub const ALL: [Self; 20] = [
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
    ];

    pub const fn name(self) -> &'static str {
        match self {
            Self::Calm => "calm",
            Self::Network => "network",
            Self::Disk => "disk",
            Self::Membership => "membership",
            Self::Clock => "clock",
            Self::Containers => "containers",
            Self::Runs => "runs",
            Self::Swarm => "swarm",
            Self::Ring => "ring",
            Self::Storm => "storm",
            Self::Hosts => "hosts",
            Self::Upgrade => "upgrade",
            Self::Recovery => "recovery",
            Self::Access => "access",
            Self::Cache => "cache",
            Self::Points => "points",
            Self::Scaling => "scaling",
            Self::Validation => "validation",
            Self::Projects => "projects",
            Self::Applications => "applications",
        }
    }

    /// Whether clients use ring keys.
    pub const fn uses_ring(self) -> bool {
        matches!(
            self,
            Self::Ring
                | Self::Storm
                | Self::Hosts
                | Self::Upgrade
                | Self::Recovery
                | Self::Cache
                | Self::Points
                | Self::Scaling
                | Self::Validation
                | Self::Projects
        )
    }

    /// Kinds of faults with their average number in two minutes, in thousandths. The swarm profile
    /// draws its own.
    pub(super) const fn kinds(self) -> &'static [(Kind, u64)] {
        match self {
            // All of these but `Calm` and `Swarm` draw their faults as a whole, in a module of
            // their own.
            Self::Calm
            | Self::Swarm
            | Self::Storm
            | Self::Hosts
            | Self::Upgrade
            | Self::Recovery
            | Self::Applications => &[],
            Self::Ring => &[
                (Kind::Weigh, 1_500),
                (Kind::RingHands, 1_000),
                (Kind::LongDeath, 1_000),
                (Kind::Kill, 1_500),
                (Kind::Restart, 1_500),
                (Kind::PowerLoss, 1_000),
                (Kind::Leave, 700),
                (Kind::Remove, 500),
                (Kind::Wipe, 700),
                (Kind::Isolate, 1_000),
                (Kind::Split, 700),
                (Kind::OneWay, 500),
                (Kind::Delay, 500),
                (Kind::Loss, 300),
                (Kind::Pause, 500),
            ],
            Self::Network => &[
                (Kind::Split, 2_000),
                (Kind::Isolate, 2_500),
                (Kind::OneWay, 2_000),
                (Kind::Bridge, 1_000),
                (Kind::Flap, 1_000),
                (Kind::Loss, 1_500),
                (Kind::Delay, 1_500),
                (Kind::Jitter, 1_000),
                (Kind::Duplicate, 1_000),
                (Kind::HoldBack, 2_000),
                (Kind::Kill, 1_000),
            ],
            Self::Disk => &[
                (Kind::PowerLoss, 2_500),
                (Kind::PowerLossSeveral, 1_500),
                (Kind::PowerLossAll, 1_000),
                (Kind::SlowDisk, 2_000),
                (Kind::FullDisk, 1_500),
                (Kind::FailSync, 1_000),
                (Kind::FailRead, 1_500),
                (Kind::Rot, 600),
                (Kind::Kill, 1_500),
                (Kind::CrashLoop, 500),
            ],
            Self::Membership => &[
                (Kind::Leave, 1_500),
                (Kind::Remove, 1_000),
                (Kind::Wipe, 1_500),
                (Kind::Drain, 1_000),
                (Kind::Restart, 1_500),
                (Kind::Kill, 1_500),
                (Kind::Isolate, 1_000),
                (Kind::Split, 500),
            ],
            Self::Clock => &[
                (Kind::StepWall, 4_000),
                (Kind::Drift, 4_000),
                (Kind::Pause, 3_000),
                (Kind::Kill, 1_000),
                (Kind::Isolate, 500),
            ],
            Self::Containers => &[
                (Kind::EngineDown, 2_500),
                (Kind::EngineTrouble, 5_000),
                (Kind::EngineForgets, 2_000),
                (Kind::EngineCalls, 3_000),
                (Kind::Kill, 2_000),
                (Kind::Pause, 1_000),
                (Kind::Isolate, 1_000),
            ],
            Self::Runs => &[
                (Kind::Isolate, 4_000),
                (Kind::Split, 1_000),
                (Kind::OneWay, 1_000),
                (Kind::Pause, 1_500),
                (Kind::Kill, 1_500),
                (Kind::Restart, 700),
                (Kind::Drain, 1_500),
                (Kind::ContainersAil, 2_000),
            ],
            Self::Cache => &[
                (Kind::Isolate, 8_000),
                (Kind::Split, 4_000),
                (Kind::OneWay, 2_000),
                (Kind::Delay, 1_500),
                (Kind::Loss, 1_000),
                (Kind::Pause, 2_000),
                (Kind::Kill, 3_000),
                (Kind::PowerLoss, 4_000),
                (Kind::Restart, 1_500),
                (Kind::Weigh, 1_500),
            ],
            Self::Points => &[
                (Kind::Isolate, 3_000),
                (Kind::Split, 1_000),
                (Kind::OneWay, 1_000),
                (Kind::Pause, 2_000),
                (Kind::Kill, 6_000),
                (Kind::PowerLoss, 6_000),
                (Kind::Restart, 1_500),
                (Kind::LongDeath, 1_000),
                (Kind::Drain, 1_000),
                (Kind::FullDisk, 1_000),
                (Kind::EngineDown, 1_000),
            ],
            // With three to five hosts, a leader is killed about every two minutes.
            Self::Scaling => &[
                (Kind::Kill, 3_000),
                (Kind::PowerLoss, 1_000),
                (Kind::Isolate, 1_000),
                (Kind::Pause, 700),
                (Kind::Restart, 500),
                (Kind::Drain, 500),
                (Kind::EngineDown, 500),
            ],
            Self::Validation => &[
                (Kind::Kill, 1_500),
                (Kind::Isolate, 1_500),
                (Kind::Split, 700),
                (Kind::Pause, 700),
                (Kind::SlowDisk, 700),
                (Kind::EngineDown, 1_000),
            ],
            Self::Projects => &[
                (Kind::Kill, 3_000),
                (Kind::PowerLoss, 3_000),
                (Kind::Isolate, 2_000),
                (Kind::Split, 700),
                (Kind::Pause, 1_500),
                (Kind::Restart, 1_000),
                (Kind::Drain, 700),
                (Kind::EngineDown, 1_000),
            ],
            Self::Access => &[
                (Kind::Isolate, 4_000),
                (Kind::Split, 2_000),
                (Kind::OneWay, 1_000),
                (Kind::Loss, 500),
                (Kind::Pause, 1_500),
                (Kind::Kill, 1_000),
                (Kind::Restart, 700),
            ],
        }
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

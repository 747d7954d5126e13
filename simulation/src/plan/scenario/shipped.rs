//! Built-in scenarios. They are part of the program, so that they work in any folder.

macro_rules! shipped {
    ($($name:literal),* $(,)?) => {
        &[$(($name, include_str!(concat!("../../../scenarios/", $name, ".toml")))),*]
    };
}

/// Name and text of each scenario.
pub const SHIPPED: &[(&str, &str)] = shipped![
    "all-checks-fail",
    "all-lose-power",
    "busy-group",
    "clock-an-hour-off",
    "deposed-leader-restarts",
    "follower-rot",
    "full-disk",
    "host-dies",
    "idle-on-a-lossy-network",
    "join-during-partition",
    "killed-as-it-joins",
    "leader-power-loss",
    "minority-deaf",
    "one-way-link",
    "pull-while-leader-dies",
    "pull-without-a-quorum",
    "read-fails-at-a-start",
    "replies-get-lost",
    "rolling-restart",
    "slow-disk",
    "wiped-rejoins",
];

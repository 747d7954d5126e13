//! The profile `mirrored-projects`: one project with `mirror: true` goes through a few commands.

use serde::{Deserialize, Serialize};

use super::dice::Dice;
use super::{HostId, HostShape, Plan, UNUSED_RING};
use crate::observation::mirrored::Command;

/// Default duration of the fault phase. It covers the first commands.
pub(super) const FAULT_MS: u64 = 40_000;

/// What the operator does, and what befalls the copies meanwhile.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct MirroredLoad {
    pub failover: Failover,
    /// They follow a deploy without the line.
    pub commands: Vec<Command>,
    /// They come one after the other, and end with the fault phase.
    pub troubles: Vec<CopyTrouble>,
}

/// What the compose file says about failover, besides `mirror: true`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Failover {
    /// Nothing, so a mirror in sync takes over by itself.
    #[default]
    Lossless,
    Manual,
    /// A point may take over too.
    MaxLoss,
}

/// A fault of the copies on one host.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CopyTrouble {
    /// The pause before it.
    pub after_ms: u64,
    pub lasts_ms: u64,
    /// `None`: it waits until any node changes a copy, and meets that node's host.
    pub host: Option<HostId>,
    pub kind: TroubleKind,
}

/// What a [`CopyTrouble`] does.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TroubleKind {
    KillKeepers,
    /// The keepers are killed too.
    NoFuse,
    NoRoom,
    NoLinks,
    SlowAnswers,
    KillNode,
    CutPower,
    /// The engine forgets the volumes in images that no container has.
    Prune,
}

impl MirroredLoad {
    pub(super) fn check(&self, hosts: &[HostShape]) -> Result<(), &'static str> {
        if hosts.iter().any(|host| !host.engine.present) {
            return Err("each host needs an engine");
        }
        if self
            .troubles
            .iter()
            .filter_map(|it| it.host)
            .any(|host| !(1..=hosts.len()).contains(&(host as usize)))
        {
            return Err("a trouble names a host that does not exist");
        }
        Ok(())
    }
}

/// Commands that belong together. Each begins and ends with the line.
const SEQUENCES: [&[Command]; 28] = {
    use Command::*;
    [
        &[RemoveLine, AddLine],
        &[RemoveLine, Move, AddLine],
        &[AddVolume],
        &[AddVolume, Failover],
        &[Update, RebootHome],
        &[Backup, Restore],
        &[Backup, Restore, Undo],
        &[Backup, Failover, Restore],
        &[Move, MoveWithoutLink],
        &[Move, Undo],
        &[Down, RebootAll],
        &[FailoverToASlowMirror, Failover],
        &[Failover, Undo],
        &[FailoverWithoutLink],
        &[AbandonFailover],
        &[KillHome, KillHome, Return],
        &[KillHome, Return, Undo],
        &[KillHome, ReturnCutOff],
        &[CutOffHome, Return],
        &[CutOffHome, Update, KillHome],
        &[KillLonelyHome],
        &[KillLonelyHome, KillHome, Return],
        &[KillHomeDuringCatchUp],
        &[KillKeepers, Update],
        &[DeleteMirror, MountMirror],
        &[KillHomeOfDoubtedMirror],
        &[DeleteHome],
        &[MountHome],
    ]
};

const ENDINGS: [&[Command]; 6] = {
    use Command::*;
    [&[], &[], &[RemoveLine], &[RemoveNode], &[KillHome, RemoveNode], &[DeleteData]]
};

fn troubles(plan: &Plan) -> Vec<CopyTrouble> {
    use TroubleKind::*;
    let dice = &mut Dice::new(plan.seed, "mirrored/troubles");
    let trouble = |_| {
        let host = dice.within(1..=plan.fleet.hosts.len() as u64) as HostId;
        CopyTrouble {
            after_ms: dice.magnitude(50..=6_000),
            lasts_ms: dice.magnitude(300..=12_000),
            host: dice.percent(30).then_some(host),
            kind: dice.pick(&[
                KillKeepers,
                KillKeepers,
                NoFuse,
                NoRoom,
                NoLinks,
                SlowAnswers,
                KillNode,
                CutPower,
                Prune,
            ]),
        }
    };
    (0..plan.fault_ms / 4_000).map(trouble).collect()
}

/// Adds the project and its commands. The operator skips those for which the fleet is too small.
pub(super) fn draw(plan: &mut Plan) {
    let dice = &mut Dice::new(plan.seed, "mirrored");
    let mut commands = vec![Command::AddLine];
    for _ in 0..dice.within(2..=3) {
        commands.extend(dice.pick(&SEQUENCES));
    }
    commands.extend(dice.pick(&ENDINGS));

    let has_max_loss = dice.percent(30) && plan.fleet.hosts.len() >= 3;
    // Only without faults must every command succeed.
    let has_faults = dice.percent(80);
    if !has_faults || dice.percent(40) {
        plan.faults.clear();
    }
    let troubles = if has_faults { troubles(plan) } else { Vec::new() };
    let failover = if has_max_loss {
        Failover::MaxLoss
    } else if dice.percent(40) {
        Failover::Manual
    } else {
        Failover::Lossless
    };
    plan.load.mirrored = Some(MirroredLoad { failover, commands, troubles });
    plan.fleet.ring = Some(UNUSED_RING);
}

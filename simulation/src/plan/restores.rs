//! The `restores` profile: one project with data, which goes through a few commands in a row.

use serde::{Deserialize, Serialize};

use super::dice::Dice;
use super::{HostShape, Plan, UNUSED_RING};
use crate::observation::restores::{Command, Startup};

/// Default duration of the fault phase. It covers the first commands.
pub(super) const FAULT_MS: u64 = 10_000;
/// A fleet with fewer hosts loses its majority with one of them.
const HOSTS_FOR_A_FAILOVER: usize = 3;

/// A project, and what its operator does with it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RestoreLoad {
    /// Each service waits until the one before it is healthy. The first one has a volume.
    pub chain: Vec<ChainedService>,
    /// A job prepares the first service's volume.
    pub has_job: bool,
    /// The first service also has a volume that all hosts share.
    pub has_shared_volume: bool,
    pub commands: Vec<Command>,
}

/// A server with a published port.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ChainedService {
    pub startup: Startup,
    pub has_volume: bool,
}

impl RestoreLoad {
    pub(super) fn check(&self, hosts: &[HostShape]) -> Result<(), &'static str> {
        if !self.chain.first().is_some_and(|first| first.has_volume) {
            return Err("the chain must begin with a service that has a volume");
        }
        if self.chain.iter().any(|service| service.startup.check_every_ms == Some(0)) {
            return Err("check_every_ms must be above 0");
        }
        if hosts.iter().any(|host| !host.engine.present) {
            return Err("each host needs an engine");
        }
        if self.commands.iter().any(|command| hosts.len() < hosts_needed(*command)) {
            return Err("a move or a drain needs two hosts, and a failover three");
        }
        Ok(())
    }
}

fn hosts_needed(command: Command) -> usize {
    match command {
        Command::Failover => HOSTS_FOR_A_FAILOVER,
        Command::Move | Command::MoveToFailingChecks | Command::MoveWithoutPath | Command::Drain => 2,
        _ => 1,
    }
}

/// Commands that belong together.
const SEQUENCES: [&[Command]; 16] = {
    use Command::*;
    [
        &[Move],
        &[Move],
        &[Move, Undo],
        &[MoveToFailingChecks],
        &[Backup, Restore],
        &[Backup, Restore, Undo],
        &[Backup, Restore, Restore, UndoTo, UndoTo],
        &[Move, Backup, Restore, UndoTo, Undo],
        &[Backup, Test],
        &[Backup, Drill],
        &[Backup, Drill, Restore],
        &[Backup, Copy],
        &[Backup, LoseVolumes, Restore],
        &[Backup, BeginAnew, Restore],
        &[DeployWithoutListener],
        &[Drain],
    ]
};

fn service(dice: &mut Dice, is_first: bool) -> ChainedService {
    let startup = Startup {
        ready_after_ms: dice.magnitude(200..=3_000),
        check_every_ms: dice.pick(&[None, Some(2_000), Some(60_000), Some(300_000)]),
    };
    ChainedService { startup, has_volume: is_first || dice.percent(40) }
}

/// Adds the project and its commands. A run costs what its virtual time does, so few are slow.
pub(super) fn draw(plan: &mut Plan) {
    let dice = &mut Dice::new(plan.seed, "restores");
    let length: u64 = dice.pick(&[1, 1, 2, 2, 3]);
    let mut chain = Vec::from_iter((0..length).map(|at| service(dice, at == 0)));

    let is_slow = dice.percent(10);
    if is_slow {
        for service in &mut chain {
            service.startup.ready_after_ms = dice.within(62_000..=75_000) / length;
            service.startup.check_every_ms.get_or_insert(5_000);
        }
    }

    let count = if is_slow { 1 } else { dice.within(1..=2) };
    let mut commands = Vec::from_iter((0..count).flat_map(|_| dice.pick(&SEQUENCES)).copied());
    let hosts = plan.fleet.hosts.len();
    commands.retain(|command| hosts >= hosts_needed(*command));
    if hosts >= HOSTS_FOR_A_FAILOVER && dice.percent(50) {
        commands.extend([Command::Backup, Command::Failover]);
    }

    let ending = &mut Dice::new(plan.seed, "restores/ending");
    if matches!(commands.last(), Some(Command::Restore | Command::Move)) && ending.percent(30) {
        commands.push(Command::RemoveSession);
    } else if commands.last() == Some(&Command::Drain) {
        commands.push(Command::MoveWithoutPath);
    }

    // The volumes of a removed session, and those that a restore finds unused, stay on purpose.
    let leaves_volumes = [Command::RemoveSession, Command::LoseVolumes, Command::BeginAnew];
    let way_out = &mut Dice::new(plan.seed, "restores/way-out");
    if way_out.percent(40) && !commands.contains(&Command::MoveWithoutPath) {
        let last = way_out.pick(&[Command::BackupWhileDown, Command::HandBack, Command::DeleteData]);
        let may_find_data =
            last == Command::DeleteData && commands.iter().any(|it| leaves_volumes.contains(it));
        commands.extend((!may_find_data).then_some(last));
    }

    if commands.contains(&Command::Drill) {
        // A target refuses a host whose clock is wrong.
        plan.fleet.hosts.iter_mut().for_each(|host| host.wall_ahead_ms = 0);
    }

    let has_job = dice.percent(30);
    let has_shared_volume = dice.percent(20);
    plan.load.restores = Some(RestoreLoad { chain, has_job, has_shared_volume, commands });
    plan.fleet.ring = Some(UNUSED_RING);
    // Only without faults must every command succeed.
    if dice.percent(60) {
        plan.faults.clear();
    }
}

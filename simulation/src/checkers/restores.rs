//! Checks a project that is backed up, restored, moved and copied while clients write. The rules:
//!
//! - A volume loses acknowledged writes only in a command that says so, and only once. A move
//!   loses none, whether it succeeds or not.
//! - A restore, a failover and a copy start on their backup. Tests and drills start copies too.
//! - An undo finds exactly the writes of its generation: the last one, or the one that it names.
//! - A copy writes to no volume of production.
//! - A project goes to no host that lacks a path which it reads.
//! - The last backup of a volume that began anew stays.
//! - A backup after `down` has all writes. So have the volumes of Compose after a hand-back.
//! - After `down --volumes`, the project finds none of its writes, in no generation.
//! - A container that does not listen never replaces one that did.
//! - Liveness: without faults every command succeeds, however slowly the project starts.

use std::collections::{BTreeMap, BTreeSet};

use super::unsafe_at;
use crate::observation::restores::{Command, RestoreEvent};
use crate::observation::{Checker, Observation, Property, Seen, Verified, Violation};

const NAME: &str = "restores";

/// The writes of one service. Each entry names the one before it, so they form a tree.
#[derive(Debug, Default)]
struct Ledger {
    parents: BTreeMap<u64, Option<u64>>,
    /// The last entry of production.
    head: Option<u64>,
    /// The entries that production's volume has ended with since the last backup began.
    since_backup: BTreeSet<u64>,
    /// The chosen point ends with one of these.
    in_point: BTreeSet<u64>,
    /// The name of production's volume, and the last entry of the volume before it.
    volume: String,
    replaced: Option<u64>,
    /// The last entry of each volume that production has used.
    ends: BTreeMap<String, u64>,
    /// The volume of each generation in which the project has been at rest.
    generations: BTreeMap<u32, String>,
    /// The last entry of the chosen generation.
    in_generation: Option<u64>,
    of_copies: BTreeSet<u64>,
    /// The present command has taken the volume back.
    has_gone_back: bool,
    /// Its next write must go to the volume that Compose knows.
    is_handed_back: bool,
}

/// Follows the ledgers and the operator's commands.
#[derive(Debug, Default)]
pub struct Restores {
    ledgers: BTreeMap<String, Ledger>,
    command: Option<Command>,
    commands: u64,
    writes: u64,
}

impl Ledger {
    fn line(&self, from: Option<u64>) -> impl Iterator<Item = u64> {
        std::iter::successors(from, |entry| self.parents[entry])
    }

    fn may_go_back(&self, command: Option<Command>, found: Option<u64>) -> bool {
        let is_promised = match (command, found) {
            (Some(Command::Restore | Command::Failover), Some(entry)) => self.in_point.contains(&entry),
            (Some(Command::Undo), Some(entry)) => self.replaced == Some(entry),
            (Some(Command::UndoTo), Some(entry)) => self.in_generation == Some(entry),
            (Some(Command::BeginAnew), None) => true,
            _ => false,
        };
        is_promised && !self.has_gone_back
    }

    fn write(
        &mut self,
        command: Option<Command>,
        volume: &str,
        entry: u64,
        found: Option<u64>,
    ) -> Result<(), String> {
        if found.is_some_and(|found| self.of_copies.contains(&found)) {
            return Err("has a write of a copy in its volume".to_owned());
        }
        if std::mem::take(&mut self.is_handed_back) && volume.contains('.') {
            return Err(format!("has its data in {volume}, which Compose does not know"));
        }
        if self.head.is_none() && found.is_some() && command == Some(Command::DeleteData) {
            return Err("finds data that was deleted".to_owned());
        }
        if found != self.head {
            if !self.may_go_back(command, found) {
                let kept = BTreeSet::from_iter(self.line(found));
                let lost = self.line(self.head).take_while(|entry| !kept.contains(entry)).count();
                let is_misled = command == Some(Command::UndoTo) && !self.has_gone_back;
                let cause = if is_misled { ", and is not in the chosen generation" } else { "" };
                return Err(format!("has lost {lost} acknowledged writes{cause}"));
            }
            self.has_gone_back = true;
        }
        if self.volume != volume {
            volume.clone_into(&mut self.volume);
            self.replaced = self.head;
        }
        self.head = Some(entry);
        self.ends.insert(volume.to_owned(), entry);
        self.since_backup.insert(entry);
        Ok(())
    }

    fn write_in_copy(&mut self, entry: u64, found: Option<u64>) -> Result<(), String> {
        if !found.is_some_and(|found| self.in_point.contains(&found) || self.of_copies.contains(&found)) {
            return Err("has a copy that did not start on its backup".to_owned());
        }
        self.of_copies.insert(entry);
        Ok(())
    }

    fn begin(&mut self, command: Command) {
        self.has_gone_back = false;
        if command == Command::Backup {
            self.since_backup = BTreeSet::from_iter(self.head);
        }
    }
}

impl Restores {
    fn check_all_went_back(&self) -> Result<(), String> {
        match self.ledgers.iter().find(|(_, ledger)| !ledger.has_gone_back) {
            Some((service, _)) => Err(format!("{service} still has the writes that were to be set aside")),
            None => Ok(()),
        }
    }

    fn check_safety(&mut self, event: &RestoreEvent) -> Result<(), String> {
        match event {
            RestoreEvent::Wrote { service, volume, is_copy, entry, parent } => {
                self.writes += 1;
                let ledger = self.ledgers.entry(service.clone()).or_default();
                ledger.parents.insert(*entry, *parent);
                let written = if *is_copy {
                    ledger.write_in_copy(*entry, *parent)
                } else {
                    ledger.write(self.command, volume, *entry, *parent)
                };
                written.map_err(|what| format!("{service} {what}"))?;
            }
            RestoreEvent::Began(command) => {
                self.command = Some(*command);
                self.ledgers.values_mut().for_each(|ledger| ledger.begin(*command));
            }
            RestoreEvent::Ended { error, .. } => {
                let is_undo = matches!(self.command.take(), Some(Command::Undo | Command::UndoTo));
                self.commands += 1;
                if is_undo && error.is_none() {
                    self.check_all_went_back()?;
                }
            }
            RestoreEvent::InGeneration(number) => {
                for ledger in self.ledgers.values_mut() {
                    ledger.generations.insert(*number, ledger.volume.clone());
                }
            }
            RestoreEvent::ChoseGeneration(number) => {
                for ledger in self.ledgers.values_mut() {
                    ledger.in_generation = ledger.generations.get(number).map(|volume| ledger.ends[volume]);
                }
            }
            RestoreEvent::HandedBack => self.ledgers.values_mut().for_each(|it| it.is_handed_back = true),
            RestoreEvent::Deleted => self.ledgers.values_mut().for_each(|ledger| ledger.head = None),
            RestoreEvent::ChosePoint => {
                self.ledgers.values_mut().for_each(|ledger| ledger.in_point.clone_from(&ledger.since_backup));
            }
            RestoreEvent::Listed { points, last_of_old_volumes } if !points.contains(last_of_old_volumes) => {
                return Err(format!(
                    "{last_of_old_volumes}, the last backup of the lost volumes, was deleted"
                ));
            }
            RestoreEvent::LeftPath(path) => return Err(format!("the project runs on a host without {path}")),
            RestoreEvent::CopyMounted(volume) => return Err(format!("a copy can write to {volume}")),
            RestoreEvent::Probed { service, is_served: false } => {
                return Err(format!(
                    "a container of {service} that does not listen has replaced one that did"
                ));
            }
            RestoreEvent::Listed { .. } | RestoreEvent::Probed { .. } | RestoreEvent::Stuck(_) => {}
        }
        Ok(())
    }
}

impl Checker for Restores {
    fn name(&self) -> &'static str {
        NAME
    }

    fn see(&mut self, observation: &Observation) -> Result<(), Violation> {
        let Seen::Restore(event) = &observation.seen else { return Ok(()) };
        let command = self.command;
        let violation = |what: &str| {
            let during = command.map(|command| format!("{command:?}: ")).unwrap_or_default();
            unsafe_at(NAME, observation.at_ns, format!("{during}{what}"))
        };
        if let RestoreEvent::Stuck(why) | RestoreEvent::Ended { error: Some(why), is_calm: true } = event {
            return Err(Violation { promise: Property::Liveness, ..violation(why) });
        }
        self.check_safety(event).map_err(|what| violation(&what))
    }

    fn finish(&mut self) -> Result<Verified, Violation> {
        let claim =
            format!("{} commands have lost only what they said, of {} writes", self.commands, self.writes);
        Ok(Verified { checker: NAME.into(), claim, events: self.commands, undecided: 0 })
    }
}

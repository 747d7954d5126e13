//! Checks a project with `mirror: true` whose databases write all the time. The rules:
//!
//! - No volume loses an acknowledged write, and no container starts on an empty or stale stand-in.
//! - Only a restore, an undo and a failover leave acknowledged writes behind. A failover that the
//!   fleet begins by itself does so only with `max_loss`.
//! - A promotion keeps each write that the home has acknowledged under its pledge.
//! - The fleet reports what a failover has left behind as set aside, and it stays readable.
//! - An incomplete or doubted copy is never promoted.
//! - No node deletes the last copy with a write of the present or of a retained generation.
//! - Liveness: after the faults the project is mirrored, and no needless copy or note stays.

use std::collections::{BTreeMap, BTreeSet};

use super::unsafe_at;
use crate::observation::mirrored::{Command, FIRST_SERVICE, MirroredEvent, Place};
use crate::observation::{Checker, Observation, Property, Seen, Verified, Violation};
use crate::plan::HostId;

const NAME: &str = "mirrored";

#[derive(Debug)]
struct Entry {
    parent: Option<u64>,
    place: Place,
}

/// What one volume must have.
#[derive(Debug, Default)]
struct Volume {
    image: Option<u64>,
    /// Its last acknowledged entry, and the last one that was acknowledged under a pledge.
    acknowledged: Option<u64>,
    pledged: Option<u64>,
    /// A failover has left acknowledged writes in it.
    has_lost_writes: bool,
    is_forfeited: bool,
}

/// The writes of one service. Each entry names the one before it, so they form a tree.
#[derive(Debug, Default)]
struct Ledger {
    entries: BTreeMap<u64, Entry>,
    volumes: BTreeMap<Place, Volume>,
    present: Option<Place>,
    /// The entries since the last backup began, and those with which the chosen point may end.
    since_backup: BTreeSet<u64>,
    in_point: BTreeSet<u64>,
}

/// What may happen to the data at this moment.
#[derive(Debug, Default)]
struct Licence {
    command: Option<Command>,
    has_max_loss: bool,
    /// During the command, the operator has said that the home is off.
    has_declared_off: bool,
    /// These may start their old containers when they return.
    declared_off: BTreeSet<HostId>,
}

/// Follows the ledgers, the copies and the operator's commands.
#[derive(Debug, Default)]
pub struct Mirrored {
    ledgers: BTreeMap<String, Ledger>,
    licence: Licence,
    writes: u64,
    promotions: u64,
    losses: u64,
}

impl Licence {
    fn allows_failover(&self) -> bool {
        use Command::*;
        let is_failover = |command| {
            matches!(command, Failover | FailoverToASlowMirror | FailoverWithoutLink | AbandonFailover)
                || matches!(command, DeleteHome | MountHome)
        };
        self.has_max_loss || self.has_declared_off || self.command.is_some_and(is_failover)
    }
}

impl Ledger {
    /// Whether a ledger that ends with `last` has the entry `wanted`.
    fn has(&self, last: Option<u64>, wanted: Option<u64>) -> bool {
        let mut line = std::iter::successors(last, |entry| self.entries.get(entry)?.parent);
        wanted.is_none_or(|wanted| line.any(|entry| entry == wanted))
    }

    fn present_volume(&self) -> Option<&Volume> {
        self.volumes.get(self.present.as_ref()?)
    }

    fn last_acknowledged(&self) -> Option<u64> {
        self.present_volume()?.acknowledged
    }

    /// The last acknowledged entry, and those after it, whose acknowledgement may still come.
    fn newest_entries(&self) -> BTreeSet<u64> {
        let mut found = BTreeSet::from_iter(self.last_acknowledged());
        // Each host numbers its entries in rising order.
        for (number, entry) in &self.entries {
            if entry.parent.is_some_and(|parent| found.contains(&parent)) {
                found.insert(*number);
            }
        }
        found
    }

    /// The replaced volume in which `found` was written, unless `found` is the present data, or is
    /// in an image that only the present volume has had.
    fn replaced_origin(&self, found: Option<u64>, image: Option<u64>) -> Option<Place> {
        let origin = &self.entries.get(&found?)?.place;
        let is_present = self.present.as_ref() == Some(origin) || self.has(found, self.last_acknowledged());
        let is_a_stale_mirror = image.is_some()
            && image == self.present_volume()?.image
            && image != self.volumes.get(origin)?.image;
        (!is_present && !is_a_stale_mirror).then(|| origin.clone())
    }

    fn return_to(&mut self, place: Place) {
        self.volumes.entry(place.clone()).or_default().has_lost_writes = false;
        self.present = Some(place);
    }
}

impl Mirrored {
    pub fn new(has_max_loss: bool) -> Self {
        Self { licence: Licence { has_max_loss, ..Licence::default() }, ..Self::default() }
    }

    fn write(
        &mut self,
        service: &str,
        place: &Place,
        image: Option<u64>,
        found: Option<u64>,
    ) -> Result<(), String> {
        let ledger = self.ledgers.entry(service.to_owned()).or_default();
        let Some(known) = ledger.volumes.get(place) else {
            return self.begin_volume(service, place, image, found);
        };
        if !ledger.has(found, known.acknowledged) {
            return Err(format!("{place} has lost acknowledged writes"));
        }
        if ledger.present.as_ref() == Some(place) {
            return Ok(());
        }

        let is_undo = self.licence.command == Some(Command::Undo);
        if !is_undo && self.licence.declared_off.contains(&place.host) {
            return Ok(());
        }
        if !is_undo && !ledger.has(found, ledger.last_acknowledged()) {
            return Err(format!("a container writes to {place}, which was replaced"));
        }
        ledger.return_to(place.clone());
        Ok(())
    }

    /// Judges the first write to a volume.
    fn begin_volume(
        &mut self,
        service: &str,
        place: &Place,
        image: Option<u64>,
        found: Option<u64>,
    ) -> Result<(), String> {
        let ledger = self.ledgers.entry(service.to_owned()).or_default();
        // After an undo, a failover can come before the first write. The rules below then apply to
        // the volume that the undo has returned to.
        if self.licence.command == Some(Command::Undo)
            && let Some(origin) = ledger.replaced_origin(found, image)
        {
            ledger.return_to(origin);
        }

        let mut new = Volume { image, acknowledged: found, ..Volume::default() };
        if let (Some(old_place), Some(old)) = (ledger.present.clone(), ledger.present_volume()) {
            let is_promotion = image.is_some() && image == old.image;
            self.promotions += u64::from(is_promotion);
            let is_restored = self.licence.command == Some(Command::Restore)
                && found.is_some_and(|found| ledger.in_point.contains(&found));

            if is_promotion && !ledger.has(found, old.pledged) {
                return Err(format!("the promoted {place} lacks writes that its home had pledged"));
            }
            if !ledger.has(found, old.acknowledged) && !is_restored {
                // A backup may be older than a later service.
                if found.is_none() && service == FIRST_SERVICE {
                    return Err(format!("a container has started on {place}, which is empty"));
                }
                if !self.licence.allows_failover() || place.host == old_place.host {
                    return Err(format!("{place} lacks acknowledged writes of {old_place}"));
                }
                self.losses += 1;
                ledger.volumes.entry(old_place).or_default().has_lost_writes = true;
            } else if is_promotion {
                new.pledged = old.pledged;
            }
        }
        ledger.volumes.insert(place.clone(), new);
        ledger.present = Some(place.clone());
        Ok(())
    }

    fn acknowledge(&mut self, service: &str, entry: u64, is_pledged: bool) -> Option<()> {
        self.writes += 1;
        let ledger = self.ledgers.get_mut(service)?;
        let place = &ledger.entries.get(&entry)?.place;
        let volume = ledger.volumes.get_mut(place)?;
        volume.acknowledged = Some(entry);
        volume.pledged = if is_pledged { Some(entry) } else { volume.pledged };
        volume.has_lost_writes |= ledger.present.as_ref() != Some(place);
        Some(())
    }

    fn check_removal(&self, image: u64, entries: &[u64], elsewhere: &[u64]) -> Result<(), String> {
        for ledger in self.ledgers.values() {
            let Some(volume) = ledger.present_volume().filter(|volume| volume.image == Some(image)) else {
                continue;
            };
            for wanted in [volume.pledged, volume.acknowledged] {
                let is_in = |ends: &[u64]| ends.iter().any(|last| ledger.has(Some(*last), wanted));
                if wanted.is_some() && is_in(entries) && !is_in(elsewhere) {
                    return Err("has deleted the only copy with acknowledged writes".to_owned());
                }
            }
        }
        Ok(())
    }

    fn check_kept(&self, set_aside: &[Place], kept: &[(Place, Option<u64>)]) -> Result<(), String> {
        for ledger in self.ledgers.values() {
            for (place, volume) in ledger.volumes.iter().filter(|(_, volume)| !volume.is_forfeited) {
                let last = kept.iter().find(|(listed, _)| listed == place).map(|(_, last)| *last);
                // After a move without a loss, a failover can come before the first write. The lost
                // writes are then reported in the moved volume, which has no entry of its own.
                let is_its_successor = |(other, end): &(Place, Option<u64>)| {
                    set_aside.contains(other)
                        && !ledger.volumes.contains_key(other)
                        && ledger.has(*end, volume.acknowledged)
                };
                let has_lost_writes = volume.has_lost_writes && !kept.iter().any(is_its_successor);
                if has_lost_writes && !set_aside.contains(place) {
                    return Err(format!("nothing reports the writes that a failover has left in {place}"));
                }
                // The present volume has grown since it was read, and its next write checks it.
                let is_retained = last.is_some() && ledger.present.as_ref() != Some(place);
                if (is_retained || has_lost_writes) && !ledger.has(last.flatten(), volume.acknowledged) {
                    return Err(format!("the acknowledged writes in {place} cannot be read"));
                }
            }
        }
        Ok(())
    }

    fn check_safety(&mut self, event: &MirroredEvent) -> Result<(), String> {
        match event {
            MirroredEvent::Wrote { service, place, image, entry, parent } => {
                self.write(service, place, *image, *parent)?;
                let ledger = self.ledgers.entry(service.clone()).or_default();
                ledger.entries.insert(*entry, Entry { parent: *parent, place: place.clone() });
                ledger.since_backup.extend(parent.iter().chain([entry]));
            }
            MirroredEvent::Acknowledged { service, entry, is_pledged } => {
                self.acknowledge(service, *entry, *is_pledged);
            }
            MirroredEvent::PromotedWithFlaw { host, flaw } => {
                return Err(format!("the mirror on h{host} was promoted, although it is flawed: {flaw}"));
            }
            MirroredEvent::Removed { host, image, entries, elsewhere } => {
                self.check_removal(*image, entries, elsewhere).map_err(|what| format!("h{host} {what}"))?;
            }
            MirroredEvent::Began(command) => {
                self.licence.command = Some(*command);
                for ledger in self.ledgers.values_mut().filter(|_| *command == Command::Backup) {
                    ledger.since_backup = ledger.newest_entries();
                }
            }
            MirroredEvent::Ended => {
                self.licence.command = None;
                self.licence.has_declared_off = false;
            }
            MirroredEvent::ChosePoint => {
                self.ledgers.values_mut().for_each(|ledger| ledger.in_point.clone_from(&ledger.since_backup));
            }
            MirroredEvent::DeclaredOff(host) => {
                self.licence.has_declared_off = true;
                self.licence.declared_off.insert(*host);
            }
            MirroredEvent::Forfeited(host) => {
                let volumes = self.ledgers.values_mut().flat_map(|ledger| &mut ledger.volumes);
                volumes.for_each(|(place, volume)| volume.is_forfeited |= place.host == *host);
            }
            MirroredEvent::Deleted => self.ledgers.clear(),
            MirroredEvent::Settled { set_aside, kept } => self.check_kept(set_aside, kept)?,
            MirroredEvent::Stuck(_) => {}
        }
        Ok(())
    }
}

impl Checker for Mirrored {
    fn name(&self) -> &'static str {
        NAME
    }

    fn see(&mut self, observation: &Observation) -> Result<(), Violation> {
        let Seen::Mirrored(event) = &observation.seen else { return Ok(()) };
        let command = self.licence.command;
        let violation = |what: &str| {
            let during = command.map(|command| format!("{command:?}: ")).unwrap_or_default();
            unsafe_at(NAME, observation.at_ns, format!("{during}{what}"))
        };
        if let MirroredEvent::Stuck(why) = event {
            return Err(Violation { promise: Property::Liveness, ..violation(why) });
        }
        self.check_safety(event).map_err(|what| violation(&what))
    }

    fn finish(&mut self) -> Result<Verified, Violation> {
        let Self { writes, promotions, losses, .. } = *self;
        let claim = format!(
            "{writes} writes; {promotions} volumes were promoted; {losses} have lost writes that are set aside"
        );
        Ok(Verified { checker: NAME.into(), claim, events: writes, undecided: 0 })
    }
}

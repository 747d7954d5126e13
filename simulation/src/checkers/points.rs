//! Checks recovery points by what applications find in their volumes. The rules:
//!
//! - An application starts on what its volume last had, or in a new volume on what it had at a
//!   moment when it was paused or stopped.
//! - One that only moves finds its very last write in a new volume.
//! - Two copies never run at once, unless an operator has wrongly said that a host is off.
//! - A node that is listed as a holder has all packs of the point.
//! - A listed point can be exported although one holder is lost, and has such a state.
//! - So does each point that a target lists, when it is downloaded.
//! - After a rebuild, each application starts on its newest point in the target.
//! - Liveness: after the faults each application runs, and gets a point with two holders.

use std::collections::{BTreeMap, BTreeSet};

use super::exemptions::Exemptions;
use super::unsafe_at;
use crate::observation::exemptions::{Excused, Reason};
use crate::observation::points::{AppState, LEASED, MOVED, PointEvent};
use crate::observation::{Checker, Observation, Property, Seen, Verified, Violation};
use crate::plan::HostId;

pub(super) const NAME: &str = "points";
/// A host that reaches the fleet again has ended its old containers within this time.
const CATCH_UP_MS: u64 = 20_000;

/// Checks recovery points against what applications find in their volumes.
#[derive(Debug, Default)]
pub struct Points {
    volumes: BTreeMap<(HostId, String), AppState>,
    /// By container: its state on each host, its newest one, and all that it had at rest.
    states: BTreeMap<(HostId, String), AppState>,
    newest: BTreeMap<String, AppState>,
    at_rest: BTreeSet<(String, AppState)>,
    running: BTreeMap<u64, (HostId, String)>,
    frozen: BTreeMap<u64, String>,
    exemptions: Exemptions,
    now_ms: u64,
    is_healed: bool,
    declared_off: BTreeSet<(HostId, String)>,
    /// The node of each host, and the nodes that it does not hear.
    peers: BTreeMap<HostId, (u64, BTreeSet<u64>)>,
    abandoned: BTreeSet<String>,
    /// By session: the state of its last export, which is that of its newest point in a target.
    exported: BTreeMap<String, AppState>,
    /// What the applications must find after a rebuild, until they have.
    awaited: BTreeMap<String, AppState>,
    rebuilt: u64,
    new_volumes: u64,
    /// New volumes of [`LEASED`] that lack writes.
    failovers: u64,
    exports: u64,
}

impl Points {
    fn rest(&mut self, host: HostId, container: &str) {
        let state = self.states.get(&(host, container.to_owned())).copied().unwrap_or_default();
        self.at_rest.insert((container.to_owned(), state));
    }

    fn hears_no_other(&self, host: HostId) -> bool {
        let Some((own, silent)) = self.peers.get(&host) else { return false };
        self.peers.values().all(|(node, _)| node == own || silent.contains(node))
    }

    fn runs(&self, host: HostId, name: &str) -> bool {
        self.running.values().any(|(on, other)| *on == host && other == name)
    }

    /// The limit of `--confirmed-off` in docs/guarantees.md lasts until the host hears a peer.
    fn follow_peers(&self, host: HostId) {
        if !self.hears_no_other(host) {
            return self
                .exemptions
                .close(Reason::DeclaredOff, self.now_ms + CATCH_UP_MS, |it| it.host == host);
        }
        for (_, name) in self.declared_off.iter().filter(|(off, name)| *off == host && self.runs(host, name))
        {
            self.exemptions.open(Reason::DeclaredOff, host, name, self.now_ms);
        }
    }

    /// During the faults, a command without a reply may still take effect.
    fn close_wrong_words(&self) {
        let until = self.now_ms + CATCH_UP_MS;
        self.exemptions.close(Reason::NotOff, until, |it| self.is_healed && !self.runs(it.host, &it.project));
    }

    fn started(&mut self, start: u64, host: HostId, name: &str) -> Result<(), String> {
        let place = (host, name.to_owned());
        if self.declared_off.contains(&place) && self.hears_no_other(host) {
            self.exemptions.open(Reason::DeclaredOff, host, name, self.now_ms);
        } else {
            self.declared_off.remove(&place);
        }

        let is_unfenced = |host: HostId| {
            let excuses = |reason| self.exemptions.excuses(reason, host, name, self.now_ms);
            excuses(Reason::DeclaredOff) || excuses(Reason::NotOff)
        };
        let other = self
            .running
            .values()
            .find(|(on, other)| other == name && !is_unfenced(*on) && !is_unfenced(host));
        if let Some((other, _)) = other {
            return Err(format!("{name} started on host {host} while it ran on host {other}"));
        }
        self.running.insert(start, place);
        Ok(())
    }

    fn check_found(
        &mut self,
        container: &str,
        place: &(HostId, String),
        found: AppState,
    ) -> Result<(), String> {
        let says =
            |why: &str| format!("{container} found {found:?} in {} on host {}: {why}", place.1, place.0);
        if let Some(awaited) = self.awaited.remove(container) {
            self.rebuilt += 1;
            return (awaited == found)
                .then_some(())
                .ok_or_else(|| says(&format!("its last copy has {awaited:?}")));
        }
        // The name of a copy begins with that of its original.
        let original = container.split('.').next().unwrap_or_default().to_owned();
        match (self.volumes.get(place), self.newest.get(&original)) {
            (Some(last), _) if *last != found => Err(says(&format!("it had left {last:?} there"))),
            (Some(_), _) | (None, None) => Ok(()),
            (None, Some(newest))
                if container == MOVED && *newest != found && !self.abandoned.contains(MOVED) =>
            {
                Err(says(&format!("the move has lost writes up to {newest:?}")))
            }
            (_, newest) if self.at_rest.contains(&(original, found)) => {
                self.failovers += u64::from(container == LEASED && newest != Some(&found));
                self.new_volumes += 1;
                Ok(())
            }
            _ => Err(says("it was never paused or stopped in that state")),
        }
    }

    fn event(&mut self, event: &PointEvent) -> Result<(), String> {
        match event {
            PointEvent::Wrote { host, container, volume, found, file, serial } => {
                let place = (*host, volume.clone());
                found.iter().try_for_each(|found| self.check_found(container, &place, *found))?;
                let state = self.volumes.entry(place).or_insert(found.unwrap_or_default());
                state[*file] = *serial;
                self.states.insert((*host, container.clone()), *state);
                self.newest.insert(container.clone(), *state);
            }
            PointEvent::Paused { host, container } => self.rest(*host, container),
            PointEvent::Unfenced { session, host } => {
                self.exemptions.open(Reason::NotOff, *host, session, self.now_ms);
                self.close_wrong_words();
            }
            PointEvent::DeclaredOff { session, host } => {
                _ = self.declared_off.insert((*host, session.clone()))
            }
            PointEvent::Abandoned { session } => _ = self.abandoned.insert(session.clone()),
            PointEvent::Held { point, node, has_all: false } => {
                return Err(format!("{node} is listed as a holder of {point}, but lacks a pack"));
            }
            PointEvent::Exported { session, point, state } => {
                let state = state.clone().map_err(|why| format!("{point} is listed, but is lost: {why}"))?;
                if !self.at_rest.contains(&(session.clone(), state)) {
                    return Err(format!(
                        "{point} has {state:?}, in which {session} was never paused or stopped"
                    ));
                }
                self.exported.insert(session.clone(), state);
                self.exports += 1;
            }
            PointEvent::FleetLost => self.awaited = std::mem::take(&mut self.exported),
            PointEvent::Ended { .. } | PointEvent::Held { .. } => {}
        }
        Ok(())
    }
}

impl Checker for Points {
    fn name(&self) -> &'static str {
        NAME
    }

    fn see(&mut self, observation: &Observation) -> Result<(), Violation> {
        let is_unsafe = |what: String| unsafe_at(NAME, observation.at_ns, what);
        self.now_ms = observation.at_ns / 1_000_000;
        match &observation.seen {
            Seen::ContainerStarted { host, start, name, .. } => {
                self.started(*start, *host, name).map_err(is_unsafe)
            }
            Seen::ContainerFrozen { start, is_frozen: true, .. } => {
                if let Some((host, name)) = self.running.remove(start) {
                    self.rest(host, &name);
                    self.frozen.insert(*start, name);
                }
                self.close_wrong_words();
                Ok(())
            }
            Seen::ContainerFrozen { host, start, is_frozen: false } => {
                let name = self.frozen.remove(start);
                name.map_or(Ok(()), |name| self.started(*start, *host, &name)).map_err(is_unsafe)
            }
            Seen::Peers { host, node, silent } => {
                self.peers.insert(*host, (*node, silent.clone()));
                self.follow_peers(*host);
                Ok(())
            }
            Seen::Healed => {
                self.is_healed = true;
                self.close_wrong_words();
                Ok(())
            }
            Seen::ContainerEnded { start, .. } => {
                self.running.remove(start).into_iter().for_each(|(host, name)| self.rest(host, &name));
                self.close_wrong_words();
                Ok(())
            }
            Seen::Points(PointEvent::Ended { session, trouble: Some(trouble) }) => {
                Err(Violation { promise: Property::Liveness, ..is_unsafe(format!("{session}: {trouble}")) })
            }
            Seen::Points(event) => self.event(event).map_err(is_unsafe),
            _ => Ok(()),
        }
    }

    fn excused(&self) -> Vec<Excused> {
        self.exemptions.used_by(NAME)
    }

    fn finish(&mut self) -> Result<Verified, Violation> {
        if let Some(name) = self.awaited.keys().next() {
            return Err(Violation {
                promise: Property::Liveness,
                ..unsafe_at(NAME, 0, format!("the rebuild has left out {name}"))
            });
        }
        let Self { new_volumes, exports, failovers, rebuilt, .. } = self;
        let rebuilt =
            if *rebuilt > 0 { format!("; {rebuilt} applications were rebuilt") } else { String::new() };
        let claim = format!(
            "{new_volumes} new volumes and {exports} exports had a state at rest; {failovers} failovers by a lease{rebuilt}"
        );
        Ok(Verified { checker: NAME.into(), claim, events: self.new_volumes + self.exports, undecided: 0 })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Host 1 was declared off, and has started the session alone. Later it starts on host 2 too.
    fn second_start(then_silent: &[u64]) -> Result<(), Violation> {
        let peers = |host: HostId, silent: &[u64]| Seen::Peers {
            host,
            node: host.into(),
            silent: silent.iter().copied().collect(),
        };
        let start = |host: HostId| Seen::ContainerStarted {
            host,
            start: host.into(),
            name: "shop".into(),
            labels: BTreeMap::new(),
        };
        let declared = Seen::Points(PointEvent::DeclaredOff { session: "shop".into(), host: 1 });
        let mut points = Points::default();
        for seen in [peers(2, &[1]), declared, peers(1, &[2]), start(1), peers(1, then_silent)] {
            points.see(&Observation { at_ns: 0, seen }).unwrap();
        }
        points.see(&Observation { at_ns: (CATCH_UP_MS + 1) * 1_000_000, seen: start(2) })
    }

    #[test]
    fn host_that_was_declared_off_is_excused_until_it_hears_a_peer() {
        assert_eq!(second_start(&[2]), Ok(()));
        assert!(second_start(&[]).is_err());
    }
}

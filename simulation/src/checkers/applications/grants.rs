//! When the exemptions from the promises begin and end. Times are in ms.
//!
//! An exemption lets a checker accept a broken promise, for one reason, host and project. It is
//! *opened* when its cause appears, and *closed* with an end time when the cause is over.

use std::collections::BTreeSet;

use super::picture::{CATCH_UP_MS, HOST_PATIENCE_MS, Picture, is_sound};
use crate::checkers::exemptions::{Exemption, FLEET};
use crate::observation::Seen;
use crate::observation::applications::{AppEvent, CERTIFICATE_LIFETIME_MS};
use crate::observation::exemptions::Reason;
use crate::plan::HostId;

/// The fleet has given up on a host within this time, and has started its projects elsewhere.
const RELOCATION_MS: u64 = HOST_PATIENCE_MS + CATCH_UP_MS;
/// The deadlines of certificates have room for a wall clock that is off by this much.
const CLOCK_ERROR_MAX_MS: u64 = 3_000;

/// Opens and closes the exemptions of a picture.
#[derive(Debug, Default)]
pub(super) struct Grants {
    /// The hosts that the plan drains, removes or wipes, or lets leave.
    departing: BTreeSet<HostId>,
    /// The host that leads the control group, and its term.
    leader: Option<HostId>,
    term: u64,
}

impl Grants {
    /// Updates the exemptions after an observation, which the picture must include already.
    pub(super) fn see(&mut self, picture: &Picture, seen: &Seen) {
        match seen {
            Seen::App(event) => self.event(picture, event),
            Seen::ContainerStarted { .. } | Seen::ContainerEnded { .. } => self.follow_departures(picture),
            Seen::Healed => {
                self.departing.clear();
                self.follow_departures(picture);
            }
            // The control group has a new leader.
            Seen::Status { host, status }
                if status.is_leader && status.group == 0 && status.term > self.term =>
            {
                self.leader = Some(*host);
                self.term = status.term;
                self.follow_clock(picture);
            }
            _ => {}
        }
    }

    /// Opens and closes the exemptions that this event affects. An exemption lets a checker accept
    /// a broken promise, for one reason, host and project.
    fn event(&mut self, picture: &Picture, event: &AppEvent) {
        let exemptions = &picture.exemptions;
        let now = picture.now;
        match event {
            // A host's condition has changed. One in trouble may restart a replaced worker.
            AppEvent::Hosts(_) => follow_troubles(picture),
            AppEvent::ClockStepped { .. } => self.follow_clock(picture),
            AppEvent::Departing { host } => {
                self.departing.insert(*host);
                // A host is often down before it is removed, and its containers have ended.
                for project in picture.projects.keys().filter(|project| picture.ran_last_on(*host, project)) {
                    exemptions.open(Reason::Departure, *host, project, now);
                }
                self.follow_departures(picture);
            }

            // The operator says that the host is off. That excuses the host until it has caught up.
            AppEvent::DeclaredOff { host, project } => {
                exemptions.open(Reason::DeclaredOff, *host, project, now)
            }
            AppEvent::Tick { .. } => {
                exemptions.close(Reason::DeclaredOff, now, |exemption| has_caught_up(picture, exemption))
            }

            // The project's last command has ended, so a removal is over too.
            AppEvent::Settled { project, .. } if !picture.is_busy(project) => {
                exemptions.close(Reason::Removal, now, |exemption| exemption.project == *project);
            }

            // A removal and a recovery excuse the past, which the fleet may forget. So their
            // exemptions begin at time 0. A recovery's ends now, and a removal's at `Settled`.
            AppEvent::Removed { project } => {
                for host in picture.hosts() {
                    exemptions.open(Reason::Removal, host, project, 0);
                }
            }
            AppEvent::Recovering => {
                for host in picture.hosts().filter(|host| picture.condition(*host).is_lost) {
                    for project in picture.projects.keys().map(String::as_str).chain([FLEET]) {
                        exemptions.grant(Reason::Recovery, host, project, 0..=now);
                    }
                }
            }
            _ => {}
        }
    }

    /// A project is excused while it has a container on a departing host, and then until the fleet
    /// has had the time to start it elsewhere.
    fn follow_departures(&self, picture: &Picture) {
        let leaving = || picture.running.values().filter(|start| self.departing.contains(&start.host));
        for start in leaving() {
            picture.exemptions.open(Reason::Departure, start.host, start.project(), picture.now);
        }
        picture.exemptions.close(Reason::Departure, picture.now + RELOCATION_MS, |exemption| {
            !leaving().any(|start| exemption.is_for(start.host, start.project()))
        });
    }

    /// All projects are excused while the control group's leader has a wrong clock. The exemption
    /// then lasts until the certificates that were ordered with that clock have expired.
    fn follow_clock(&self, picture: &Picture) {
        let is_wrong = |host: &HostId| picture.clocks_ahead[host].unsigned_abs() > CLOCK_ERROR_MAX_MS;
        let leader_with_wrong_clock = self.leader.filter(is_wrong);
        // A host that no longer leads with a wrong clock gets this future end for its exemptions.
        let until = picture.now + CERTIFICATE_LIFETIME_MS;
        picture
            .exemptions
            .close(Reason::WrongClock, until, |exemption| Some(exemption.host) != leader_with_wrong_clock);

        let Some(host) = leader_with_wrong_clock else { return };
        for project in picture.projects.keys() {
            picture.exemptions.open(Reason::WrongClock, host, project, picture.now);
        }
    }
}

/// A host in trouble does not learn what the fleet decides. So it may restart a worker that was
/// replaced, until it has had the time to catch up.
fn follow_troubles(picture: &Picture) {
    let exemptions = &picture.exemptions;
    let is_well = |host: HostId| is_sound(&picture.condition(host));
    for host in picture.hosts().filter(|host| !is_well(*host)) {
        for project in picture.projects.keys() {
            exemptions.open(Reason::Restart, host, project, picture.now);
        }
    }
    exemptions.close(Reason::Restart, picture.now + CATCH_UP_MS, |exemption| is_well(exemption.host));
}

/// Whether a host that was declared off has had the time to learn that, and to act on it.
fn has_caught_up(picture: &Picture, exemption: &Exemption) -> bool {
    let host = exemption.host;
    // The host is back if it was sound during all of the last `CATCH_UP_MS`.
    let is_back =
        exemption.from + CATCH_UP_MS < picture.now && picture.held(host, picture.last(CATCH_UP_MS), is_sound);
    // A lost host can be sound again with a new node, which does not own the old node's containers.
    let has_orphan = picture.condition(host).is_lost
        && picture
            .running
            .values()
            .any(|start| exemption.is_for(start.host, start.project()) && start.at < exemption.from);
    is_back && !has_orphan
}

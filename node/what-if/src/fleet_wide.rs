//! What an event does to the fleet itself: its majorities, its floating address, its certificates.

use std::collections::BTreeSet;

use longshore_api::overview::words::in_words;
use longshore_api::types::{FindingKind, Forecast, ForecastFinding, WhatIfEvent};
use longshore_api::what_if::words::listed;
use longshore_core::GroupId;

use crate::findings::finding;
use crate::situation::Situation;

impl Situation<'_> {
    pub(crate) fn describe_majorities(&self, forecast: &mut Forecast) {
        let fleet = self.fleet;
        forecast.lost_groups = self.lost_groups.iter().map(|it| it.0).collect();
        if self.lost_groups.is_empty() {
            return;
        }
        let left = BTreeSet::from_iter(fleet.hosts.states.keys().copied().filter(|it| self.is_left(*it)));
        let lacks = match fleet.hosts.states.len() {
            1 => "two more hosts",
            2 => "a third host",
            _ if !fleet.silent.is_empty() => "the hosts that do not respond",
            _ if forecast.zone.is_some() => "hosts in three zones",
            all if 2 * left.len() <= all => "more hosts: a majority must be left",
            _ => "more replicas on the other hosts",
        };
        let (what, afterwards) = match left.is_empty() {
            true => (
                "No host is left. Only `longshore rebuild` brings the fleet back, from a target.".to_owned(),
                None,
            ),
            false => (
                self.lost_majorities(),
                (self.kind == WhatIfEvent::Dies).then(|| "longshore recover apply --failover".to_owned()),
            ),
        };
        forecast
            .findings
            .push(ForecastFinding { afterwards, ..finding(FindingKind::NoMajority, None, what, lacks) });
        if self.kind == WhatIfEvent::Cut {
            let behind = Situation::new(fleet, self.kind, left);
            let ruled = Vec::from_iter(
                fleet.applications.iter().filter(|it| behind.has_majority(it.group)).map(|it| it.name()),
            );
            let note = format!(
                "The side behind the cut decides about {}, and starts there what has no data.",
                listed(&ruled)
            );
            forecast.notes.extend((!ruled.is_empty()).then_some(note));
        }
    }

    fn lost_majorities(&self) -> String {
        let (fleet, mut sentences) = (self.fleet, Vec::new());
        if !self.has_majority(GroupId::CONTROL) {
            sentences.push("The control group has no majority: nothing can be changed.".to_owned());
            sentences.extend(
                fleet.can_fail_over.then(|| "Containers with a lease are frozen when that ends.".to_owned()),
            );
            sentences.extend(
                fleet
                    .front
                    .certified_ms
                    .map(|ms| format!("No certificate is renewed; the first expires in {}.", in_words(ms))),
            );
        }
        let lost = Vec::from_iter(self.lost_groups.iter().filter(|it| **it != GroupId::CONTROL));
        if !lost.is_empty() {
            let keys: u64 = lost.iter().map(|it| fleet.groups[it].keys).sum();
            let projects = Vec::from_iter(
                fleet.applications.iter().filter(|it| !self.has_majority(it.group)).map(|it| it.name()),
            );
            let groups = listed(&Vec::from_iter(lost.iter().map(ToString::to_string)));
            sentences.push(format!(
                "There is no majority for {groups}, with {keys} keys besides those of whole namespaces."
            ));
            sentences.extend(
                (!projects.is_empty())
                    .then(|| format!("So {} cannot be moved or backed up.", listed(&projects))),
            );
        }
        sentences.join(" ")
    }

    pub(crate) fn describe_front(&self, forecast: &mut Forecast) {
        let (front, can_change) = (&self.fleet.front, self.has_majority(GroupId::CONTROL));
        let heirs = self
            .fleet
            .names(front.can_hold.iter().copied().filter(|it| self.is_left(*it) && !self.taken.contains(it)));
        let note = match front.float {
            Some((_, holder)) if !self.taken.contains(&holder) => return,
            Some((address, _)) if heirs.is_empty() || !can_change => {
                let what =
                    format!("No other host takes the floating address {address}, so no host name answers.");
                let lacks = if can_change { "another host in its LAN" } else { "" };
                return forecast.findings.push(finding(FindingKind::NoAddress, None, what, lacks));
            }
            Some((address, _)) => format!(
                "Another host takes the floating address {address} within seconds; {} can.",
                listed(&heirs)
            ),
            None if !front.has_names || self.kind != WhatIfEvent::Dies => return,
            None if front.has_address_command && can_change => {
                "`ingress.address_command` gets the hosts that are left.".to_owned()
            }
            None => format!(
                "Clients that DNS leads to {} get no answer; see `longshore ingress set --float`.",
                listed(&forecast.hosts)
            ),
        };
        forecast.notes.push(note);
    }
}

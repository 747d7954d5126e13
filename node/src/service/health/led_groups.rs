//! Keeps the failures of a group named while it gets another leader.
//!
//! The former leader goes on naming them until the new one does, also if it has closed its replica.

use std::collections::BTreeMap;
use std::time::Duration;

use longshore_core::{GroupId, Instant};
use parking_lot::Mutex;

use super::problems::Problem;
use crate::service::NodeApi;

const HANDOVER: Duration = Duration::from_secs(7);

struct LedGroup {
    last_led: Instant,
    failures: Vec<Problem>,
}

/// The groups that this node leads, or has just led.
#[derive(Default)]
pub(in crate::service) struct LedGroups(Mutex<BTreeMap<GroupId, LedGroup>>);

impl NodeApi {
    /// Reads their failures anew, and returns them.
    pub(super) fn review_led_groups(&self) -> Vec<Problem> {
        let mut groups = self.led_groups.0.lock();
        for (group, _) in self.replicas.led() {
            groups.insert(group, LedGroup { last_led: Instant::now(), failures: Vec::new() });
        }
        groups.retain(|_, led| led.last_led.elapsed() < HANDOVER);

        for (group, replica) in self.replicas.all() {
            if let Some(led) = groups.get_mut(&group) {
                led.failures = self.failures_in(vec![(group, replica)]);
            }
        }
        groups.values().flat_map(|led| led.failures.clone()).collect()
    }

    /// The last failures of those whose replica here is closed.
    pub(in crate::service) fn failures_of_closed_groups(&self) -> Vec<Problem> {
        let open = self.replicas.all();
        let groups = self.led_groups.0.lock();
        let closed = groups.iter().filter(|(group, _)| open.iter().all(|(other, _)| other != *group));
        closed.flat_map(|(_, led)| led.failures.clone()).collect()
    }
}

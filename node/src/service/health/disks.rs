//! Disks that are stalled, full or nearly full: problems, and the reason for failed writes.

use std::time::Duration;

use longshore_api::types::*;
use longshore_core::NodeId;
use longshore_core::membership::NodeRecord;
use longshore_model::control::ControlState;
use longshore_storage::{DiskSpace, MinFreeSpace};

use super::problems::{Code, Problem};
use crate::host::load::Loads;
use crate::service::NodeApi;
use crate::service::views::list_names;

/// With less free space, the log has no room for its next segment, and writes wait.
const FULL_BYTES: u64 = 64 << 20;

/// Members with little disk space.
#[derive(Debug, Default, PartialEq, Eq)]
struct LowDisks<'a> {
    full: Vec<(NodeId, &'a str)>,
    nearly: Vec<(NodeId, &'a str)>,
}

fn names<'a>(nodes: &[(NodeId, &'a str)]) -> Vec<&'a str> {
    nodes.iter().map(|(_, name)| *name).collect()
}

impl<'a> LowDisks<'a> {
    fn of(members: impl Iterator<Item = &'a NodeRecord>, loads: &Loads, floor: MinFreeSpace) -> Self {
        let mut scarce = Self::default();
        for node in members {
            let Some(load) = loads.of(node.id).map(|seen| seen.load) else { continue };
            scarce.add((node.id, &node.profile.name), load.disk_bytes, load.disk_free(), floor);
        }
        scarce
    }

    fn add(&mut self, node: (NodeId, &'a str), bytes: u64, free: Option<u64>, floor: MinFreeSpace) {
        match free {
            Some(free) if free < FULL_BYTES => self.full.push(node),
            Some(free) if free < floor.of(DiskSpace { bytes, free_bytes: free }) => self.nearly.push(node),
            _ => {}
        }
    }

    /// A part of a sentence; `None` if no disk is full.
    fn full(&self) -> Option<String> {
        match self.full[..] {
            [] => None,
            [(_, name)] => Some(format!("the disk of node {name} is full")),
            _ => Some(format!("the disks of nodes {} are full", list_names(&names(&self.full)))),
        }
    }

    fn problems(&self) -> Vec<Problem> {
        let ids = |nodes: &[(NodeId, &str)]| nodes.iter().map(|(id, _)| *id).collect::<Vec<_>>();
        let full = self.full().map(|full| {
            let what = format!("{full}: writes wait until there is space again");
            Problem::new(Code::DiskFull, what, "delete files, or make the disk larger").of(ids(&self.full))
        });
        let nearly = (!self.nearly.is_empty()).then(|| {
            let names = list_names(&names(&self.nearly));
            let what = format!("little disk space is left (less than limits.disk_floor) on: {names}");
            let remedy = "delete files, such as unused images, or make the disk larger";
            Problem::new(Code::DiskLow, what, remedy).of(ids(&self.nearly))
        });
        full.into_iter().chain(nearly).collect()
    }
}

impl NodeApi {
    pub(super) fn disk_problems(&self, state: &ControlState) -> Vec<Problem> {
        let low = LowDisks::of(state.membership.members(), &self.core.loads, self.work.disk_floor);
        let stalled = state.membership.members().filter_map(|node| self.stall_problem(node));
        stalled.chain(low.problems()).collect()
    }

    fn stall_problem(&self, node: &NodeRecord) -> Option<Problem> {
        let data = self.core.loads.disk_stalls(node.id).data_ms.map(Duration::from_millis);
        let volumes = self.core.volumes_stalled_for(node.id);
        let seconds = data.max(volumes)?.as_secs();
        let content = match (data, volumes) {
            (Some(_), Some(_)) => "the state directory and Docker's volumes",
            (Some(_), None) => "the state directory",
            (None, _) => "Docker's volumes",
        };
        let name = &node.profile.name;
        let what = format!("the disk with {content} of {name} has taken no write for {seconds} s");
        let remedy = format!(
            "look for its errors with `dmesg` on {name}; if it does not recover, switch {name} off, and \
             `longshore status` has a command for each of its projects"
        );
        Some(Problem::new(Code::DiskStalled, what, remedy).of([node.id]))
    }

    /// Adds the full disks to the error of a write that failed or did not finish in time. They may
    /// be the reason.
    pub(in crate::service) fn with_full_disks(&self, error: ApiError) -> ApiError {
        if !matches!(error.code, ErrorCode::NoQuorum | ErrorCode::OutcomeUnknown | ErrorCode::Busy) {
            return error;
        }
        match self.full_disks() {
            Some(full) => ApiError { message: format!("{}; {full}", error.message), ..error },
            None => error,
        }
    }

    /// A part of a sentence; `None` if no disk is full.
    pub(in crate::service) fn full_disks(&self) -> Option<String> {
        self.core.group.with_state(|state| {
            LowDisks::of(state.membership.members(), &self.core.loads, self.work.disk_floor).full()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GIB: u64 = 1 << 30;

    #[test]
    fn disk_is_low_below_the_floor_and_full_without_room_for_a_segment() {
        let mut scarce = LowDisks::default();
        let disks = [
            ("roomy", Some(2 * GIB), MinFreeSpace::Usual),
            ("unknown", None, MinFreeSpace::Usual),
            ("low", Some(GIB - 1), MinFreeSpace::Usual),
            ("lower", Some(2 * GIB), MinFreeSpace::Bytes(3 * GIB)),
            ("full", Some(FULL_BYTES - 1), MinFreeSpace::Bytes(FULL_BYTES)),
        ];
        for (id, (name, free, floor)) in (1..).zip(disks) {
            scarce.add((NodeId(id), name), 10 * GIB, free, floor);
        }
        assert_eq!((names(&scarce.full), names(&scarce.nearly)), (vec!["full"], vec!["low", "lower"]));
        let problems = scarce.problems();
        let told: Vec<(Code, &[NodeId], &str)> =
            problems.iter().map(|one| (one.code, &one.nodes[..], &*one.what)).collect();
        let nearly = "little disk space is left (less than limits.disk_floor) on: low, lower";
        assert_eq!(
            told,
            [
                (
                    Code::DiskFull,
                    &[NodeId(5)][..],
                    "the disk of node full is full: writes wait until there is space again"
                ),
                (Code::DiskLow, &[NodeId(3), NodeId(4)][..], nearly),
            ]
        );
        scarce.add((NodeId(6), "b"), GIB, Some(0), MinFreeSpace::Usual);
        assert_eq!(scarce.full().unwrap(), "the disks of nodes full, b are full");
        assert_eq!(LowDisks::default().problems(), []);
    }
}

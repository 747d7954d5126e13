//! The data of projects that no recovery point can have, in words for `longshore status`.

use bincode::{Decode, Encode};
use longshore_model::container::Spot;
use longshore_model::projects::{Copies, Project, spot_of};

/// A session whose data could be lost.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(crate) struct Gap {
    pub(crate) session: String,
    pub(crate) what: String,
    pub(crate) hint: String,
    /// The session's policy is not met. Otherwise it has none, or only lacks a second holder.
    pub(crate) is_failure: bool,
}

/// A duration in its largest unit that is at least 2.
pub(super) fn in_words(ms: u64) -> String {
    match ms / 1_000 {
        s @ ..120 => format!("{s} s"),
        s @ ..7_200 => format!("{} min", s / 60),
        s @ ..172_800 => format!("{} h", s / 3_600),
        s => format!("{} days", s / 86_400),
    }
}

/// One gap for each kind of data of a service.
pub(super) fn uncovered(project: &Project) -> Vec<Gap> {
    let mut gaps = Vec::new();
    for service in &project.services {
        let (name, setup) = (&service.name, service.setup());
        let mut add = |all: Vec<String>, why: &str, hint: &str| {
            let what = format!("{name}: no recovery point can have {}{why}", all.join(", "));
            let (session, hint) = (project.name.to_string(), hint.to_owned());
            gaps.extend((!all.is_empty()).then_some(Gap { session, what, hint, is_failure: false }));
        };
        let paths = service.data_paths().filter(|path| setup.data.unsaved.iter().all(|it| it != path));
        add(
            paths.map(str::to_owned).collect(),
            " of its host",
            "give the mount `x-longshore: {backup: true}`, or `false` if it needs no backup",
        );
        let is_local = |spot: &&Spot| {
            let key = spot_of(name, spot);
            let is_written = project.stores.local.contains(&key) || project.stores.written.contains_key(&key);
            is_written && setup.data.volume_at(spot).is_none() && setup.writes_to(spot)
        };
        let local = setup.data.exclusive.iter().filter(is_local).map(ToString::to_string);
        let own = setup.loose_volumes.iter().filter(|_| service.copies == Copies::Global);
        add(
            local.chain(own.map(|volume| format!("the volume {volume}"))).collect(),
            ", of which each container or host has its own",
            "keep data in a service with one container; `x-longshore: {scratch: true}` makes anonymous volumes \
             disposable",
        );
    }
    gaps
}

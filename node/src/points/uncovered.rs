//! The data of projects that no recovery point can have, in words for `longshore status`.

use bincode::{Decode, Encode};
pub(super) use longshore_api::overview::words::in_words;
use longshore_model::projects::Project;

/// A session whose data could be lost.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(crate) struct Gap {
    pub(crate) session: String,
    pub(crate) what: String,
    pub(crate) hint: String,
    /// The session's policy is not met. Otherwise it has none, or only lacks a second holder.
    pub(crate) is_failure: bool,
}

/// One gap for each kind of data of a service.
pub(super) fn uncovered(project: &Project) -> Vec<Gap> {
    let mut gaps = Vec::new();
    for service in &project.services {
        let (name, setup) = (&service.name, service.setup());
        let mut add = |all: Vec<String>, why: &str, hint: &str| {
            if all.is_empty() {
                return;
            }
            let what = format!("{name}: no recovery point can have {}{why}", all.join(", "));
            let (session, hint) = (project.name.to_string(), hint.to_owned());
            gaps.push(Gap { session, what, hint, is_failure: false });
        };
        let paths = service.data_paths().filter(|path| setup.data.unsaved.iter().all(|it| it != path));
        add(
            paths.map(str::to_owned).collect(),
            " of its host",
            "give the mount `x-longshore: {backup: true}`, or `false` if it needs no backup",
        );
        add(
            project.local_data(service),
            ", of which each container or host has its own",
            "keep data in a service with one container; `x-longshore: {scratch: true}` makes anonymous volumes \
             disposable",
        );
    }
    gaps
}

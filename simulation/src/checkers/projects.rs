//! Checks projects. The rules:
//!
//! - Only one container with a project's volume runs at a time, and always on the same host.
//! - A container finds what earlier ones on its host have written to an anonymous volume. Once the
//!   fleet has said that this data pins the project, no container starts without it.
//! - A deploy whose containers exit never succeeds.
//! - No version of a job starts twice.
//! - Without faults, no request fails during an update or a rollback.
//! - Liveness: after the faults a good deploy succeeds, and the engines then run exactly its
//!   containers, under their names. They still do after a deploy that is rolled back.

use std::collections::BTreeSet;

use super::unsafe_at;
use crate::observation::projects::ProjectEvent;
use crate::observation::{Checker, Observation, Property, Seen, Verified, Violation};
use crate::plan::HostId;

const NAME: &str = "projects";

/// Checks deploys and projects against the rules at the top of this file.
#[derive(Debug, Default)]
pub struct Projects {
    home: Option<HostId>,
    /// The hosts on which a container has written to an anonymous volume.
    written: BTreeSet<HostId>,
    is_pinned: bool,
    deploys: u64,
    requests: u64,
    jobs: usize,
}

impl Checker for Projects {
    fn name(&self) -> &'static str {
        NAME
    }

    fn see(&mut self, observation: &Observation) -> Result<(), Violation> {
        let Seen::Project(event) = &observation.seen else { return Ok(()) };
        let is_unsafe = |what: String| unsafe_at(NAME, observation.at_ns, what);
        match event {
            ProjectEvent::Writing(writers) => match writers[..] {
                [] => {}
                [(host, _)] if *self.home.get_or_insert(host) == host => {}
                [(host, ref name)] => {
                    return Err(is_unsafe(format!("{name} runs on h{host}, with an empty volume")));
                }
                _ => return Err(is_unsafe(format!("several containers write to one volume: {writers:?}"))),
            },
            ProjectEvent::Opened { host, container, has_data } => {
                let was_written = !self.written.insert(*host) || self.is_pinned;
                if was_written && !has_data {
                    return Err(is_unsafe(format!(
                        "{container} on h{host} lacks the data of its anonymous volume"
                    )));
                }
            }
            ProjectEvent::Pinned => self.is_pinned = true,
            ProjectEvent::Ended { project, crashes: true, has_succeeded: true } => {
                return Err(is_unsafe(format!(
                    "a deploy of {project} has succeeded, although its containers exit"
                )));
            }
            ProjectEvent::Ended { .. } => self.deploys += 1,
            ProjectEvent::JobsStarted(jobs) => {
                if let Some(twice) = jobs.windows(2).find(|pair| pair[0] == pair[1]) {
                    return Err(is_unsafe(format!("the job {} ran twice", twice[0])));
                }
                self.jobs = jobs.len();
            }
            ProjectEvent::Request(Ok(())) => self.requests += 1,
            ProjectEvent::Request(Err(why)) => {
                return Err(is_unsafe(format!("a request fails during a deploy: {why}")));
            }
            ProjectEvent::Settled { project, running, wanted } if running != wanted => {
                let violation = is_unsafe(format!("{project} runs {running:?} instead of {wanted:?}"));
                return Err(Violation { promise: Property::Liveness, ..violation });
            }
            ProjectEvent::Settled { .. } => {}
        }
        Ok(())
    }

    fn finish(&mut self) -> Result<Verified, Violation> {
        let claim = format!(
            "{} deploys have ended truthfully; {} jobs ran once; {} requests during updates were served",
            self.deploys, self.jobs, self.requests
        );
        Ok(Verified { checker: NAME.into(), claim, events: self.deploys, undecided: 0 })
    }
}

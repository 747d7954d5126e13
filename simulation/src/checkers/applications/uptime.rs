//! **Uptime.** An application on a healthy host stays up.
//!
//! A container ends only by itself, by a command, or by a lease without a majority. It is back
//! within its restart pause and 15 s, also without a quorum if it has no lease. Its clients reach
//! it again. A restore, move or failover that the fleet has accepted does not fail without a cause.

use std::collections::BTreeMap;

use super::Promise;
use super::picture::{
    CATCH_UP_MS, Ended, HEALTHY_AFTER, HOST_PATIENCE_MS, Picture, Span, Start, is_healthy, is_sound,
};
use crate::observation::Property;
use crate::observation::applications::{
    AppEvent, CRASHED, HOOK, HostCondition, JOB, Mishap, REPORT, SIDECAR, ServiceId, WEB, has_data,
};
use crate::observation::exemptions::Reason;
use crate::plan::HostId;

/// How long a service may stay down, or a port may fail, once nothing prevents its return.
const BACK_WITHIN_MS: u64 = 15_000;
/// The longest pause between two attempts to start a container.
const PAUSE_MAX_MS: u64 = 60_000;
/// That pause begins with this, and doubles with each recent failure.
const PAUSE_MIN_MS: u64 = 1_000;
const PAUSE_DOUBLINGS_MAX: u32 = 6;
/// The state of a host is reported within this time after containers have ended with it.
const HOST_REPORT_MS: u64 = 200;
/// A mishap ends its container within this time.
const MISHAP_MS: u64 = 1_000;
/// A node needs this long to note a new container, which it can then restart without a quorum.
const NOTED_WITHIN_MS: u64 = 5_000;

#[derive(Debug, Default)]
pub(super) struct Uptime {
    /// Containers that have ended, and are judged once the state of their host is known.
    suspects: Vec<Ended>,
    /// Since when a project's port has failed through a host.
    unserved: BTreeMap<(String, HostId), u64>,
}

/// Whether only the project's own host can run it, unless it fails over.
fn is_pinned(picture: &Picture, project: &str) -> bool {
    let shape = picture.shape(project);
    shape.database.is_some() || shape.is_exclusive
}

/// Whether the fleet may give up on the host of this service, and run it elsewhere.
fn can_leave(picture: &Picture, service: &ServiceId) -> bool {
    let (project, name) = service;
    !is_pinned(picture, project) || name == WEB || picture.projects[project].max_loss.is_some()
}

/// Whether a container had a reason to end.
fn may_end(picture: &Picture, ended: &Ended) -> bool {
    let Ended { start, at } = ended;
    let since_before_the_end = |ms: u64| picture.until_now(at.saturating_sub(ms));

    // The host was in trouble recently, so the fleet may have moved the service away.
    // `can_leave`: the fleet is allowed to run this service on another host.
    let was_given_up = can_leave(picture, &start.service)
        && !picture.held(start.host, since_before_the_end(HOST_PATIENCE_MS + CATCH_UP_MS), is_sound);
    let can_run_containers = |host: &HostCondition| host.has_engine && !host.is_lost;
    let has_host_stopped = !picture.held(start.host, since_before_the_end(CATCH_UP_MS), can_run_containers);

    may_follow_a_command(picture, ended)
        || was_given_up
        || has_host_stopped
        || follows_a_mishap(picture, ended)
        || picture.excuses_project(Reason::Departure, start.project(), *at)
        || picture.exemptions.excuses(Reason::DeclaredOff, start.host, start.project(), *at)
}

/// Whether a command explains the end. A host that was in trouble carries out older commands late.
fn may_follow_a_command(picture: &Picture, Ended { start, at }: &Ended) -> bool {
    // The last time by which the host had been sound for long enough to carry out all earlier
    // commands.
    let caught_up = (0..=*at).rev().step_by(1_000).find(|to| {
        picture.held(start.host, Span { from: to.saturating_sub(CATCH_UP_MS), to: *to }, is_sound)
    });
    picture.was_busy(start.project(), caught_up.unwrap_or(0).saturating_sub(CATCH_UP_MS))
}

/// Whether a mishap that the plan has inflicted on the container's host explains its end.
fn follows_a_mishap(picture: &Picture, Ended { start, at }: &Ended) -> bool {
    // A sidecar ends when the container that it belongs to starts again, after that one's pause.
    let delay_max_ms = if start.service_name() == SIDECAR { PAUSE_MAX_MS } else { MISHAP_MS };
    picture.mishaps.iter().any(|mishap| {
        let hits_project = mishap.project == start.project() || mishap.kind == Mishap::NewDisk;
        mishap.host == start.host && hits_project && mishap.at + delay_max_ms >= *at
    })
}

/// The ends of the fleet's containers of a service, oldest first.
fn ends_of<'a>(picture: &'a Picture, service: &'a ServiceId) -> impl DoubleEndedIterator<Item = &'a Ended> {
    picture.ended.iter().filter(move |ended| ended.start.service == *service && !ended.start.is_foreign)
}

/// The ends of all containers that have written a project's data, including foreign ones.
fn ends_of_writers<'a>(picture: &'a Picture, project: &'a str) -> impl Iterator<Item = &'a Ended> {
    picture
        .ended
        .iter()
        .filter(move |ended| ended.start.project() == project && has_data(ended.start.service_name()))
}

/// When a service without a container must have one again. `None`: nothing is promised at present.
fn deadline(picture: &Picture, service: &ServiceId) -> Option<u64> {
    let (project, _) = service;
    let handling = &picture.projects[project];
    let shape = picture.shape(project);
    // A service that has never run has no deadline.
    let last = ends_of(picture, service).next_back()?;
    if must_stay_down(picture, project) {
        return None;
    }

    // The clock starts when the last obstacle is gone: a container that somebody has started by
    // hand on the data, a host in trouble, or a command under way.
    let foreign_writers = ends_of_writers(picture, project).filter(|ended| ended.start.is_foreign);
    let foreign_writer_ended = foreign_writers.map(|ended| ended.at).max().unwrap_or(0);
    let host_is_ready = host_available_since(picture, last)? + HEALTHY_AFTER;
    let can_start = host_is_ready.max(last.at).max(handling.settled).max(foreign_writer_ended);

    // Attempts that have failed meanwhile can have raised the pause to its limit. A host without a
    // node makes no attempts, so its engine does not matter.
    let engine_works = |host: &HostCondition| host.has_engine || !host.has_node;
    let had_bad_engine =
        picture.hosts().any(|host| !picture.held(host, picture.until_now(last.at), engine_works));
    let pause_ms = if had_bad_engine || foreign_writer_ended > last.at {
        PAUSE_MAX_MS
    } else {
        restart_pause_ms(picture, last)
    };

    // The service may have to wait for the project's Compose job and its hook.
    let jobs_ms = shape.job_ms.unwrap_or(0) + shape.routine.hook_ms.unwrap_or(0);
    Some(can_start + pause_ms + jobs_ms + BACK_WITHIN_MS)
}

/// Whether the fleet is right not to start a project: a foreign container runs in its place, or a
/// host that had its data has lost that.
fn must_stay_down(picture: &Picture, project: &str) -> bool {
    let has_foreign_container =
        picture.running.values().any(|start| start.is_foreign && start.project() == project);
    let has_lost_data = ends_of_writers(picture, project).any(|ended| {
        let host = ended.start.host;
        picture.condition(host).is_lost || picture.has_lost_volumes(host, 0)
    });
    has_foreign_container || has_lost_data
}

/// The pause before a service starts again whose `last` container has ended.
fn restart_pause_ms(picture: &Picture, last: &Ended) -> u64 {
    let recent_ends =
        ends_of(picture, &last.start.service).filter(|ended| ended.at + 2 * PAUSE_MAX_MS > last.at);
    let doublings = (recent_ends.count() as u32).min(PAUSE_DOUBLINGS_MAX);
    PAUSE_MAX_MS.min(PAUSE_MIN_MS << doublings)
}

/// Since when the fleet has had a host for the successor of the `last` container. `None`: it has
/// none.
fn host_available_since(picture: &Picture, last: &Ended) -> Option<u64> {
    if !is_pinned(picture, last.start.project()) {
        // Any host will do, once the fleet has stopped waiting for the old one.
        let sound_since = picture.hosts().filter_map(|host| picture.since(host, is_sound)).min()?;
        return Some(sound_since.max(last.at) + HOST_PATIENCE_MS);
    }
    // A healthy host has a working engine and node. A sound host also reaches a majority.
    if restarts_without_a_quorum(picture, last) {
        picture.since(last.start.host, is_healthy)
    } else {
        picture.since(last.start.host, is_sound)
    }
}

/// Whether the container's node must start it again by itself, even if it reaches no majority.
fn restarts_without_a_quorum(picture: &Picture, Ended { start, at }: &Ended) -> bool {
    let handling = &picture.projects[start.project()];

    // Without a majority, a node restarts only containers of which it has made a local note. It
    // needs `NOTED_WITHIN_MS` on a sound host to make that note.
    let noted = start.at + NOTED_WITHIN_MS;
    let is_noted = picture.held(start.host, Span { from: start.at, to: noted }, is_sound) && noted < *at;

    // A node alone creates no container, so this one must still exist.
    let is_removed = picture.mishaps.iter().any(|mishap| {
        let removes = !matches!(mishap.kind, Mishap::Crash | Mishap::ForeignWriter);
        mishap.host == start.host && mishap.at >= start.at && removes
    });
    // The project's last command began before the container started, and ended before it ended.
    let is_untouched = handling.commanded < start.at && handling.settled < *at && !is_removed;

    // Automatic failover (`max_loss`) binds the containers to a lease, which needs a majority.
    let has_lease = handling.max_loss.is_some();
    // `can_leave`: the fleet is allowed to run this service on another host instead.
    is_noted && is_untouched && !has_lease && !can_leave(picture, &start.service)
}

/// Fails if a wanted service has no container after its deadline.
fn check_services(picture: &Picture) -> Result<(), String> {
    let now = picture.now;
    for (project, handling) in &picture.projects {
        if picture.was_busy(project, now) {
            continue;
        }
        for name in &handling.wanted {
            let service = (project.clone(), name.clone());
            let is_down = picture.copies(&service).next().is_none();
            let is_overdue = is_down && deadline(picture, &service).is_some_and(|deadline| now > deadline);
            if is_overdue && !picture.excuses_project(Reason::Departure, project, now) {
                return Err(format!("{project}/{name} is still down, although a healthy host could run it"));
            }
        }
    }
    Ok(())
}

/// Whether requests to a project through this host must succeed now.
fn must_serve(picture: &Picture, project: &str, host: HostId) -> bool {
    let is_ready = |host: HostId| picture.held(host, picture.last(HEALTHY_AFTER), is_sound);
    let web = (project.to_owned(), WEB.to_owned());
    !picture.was_busy(project, picture.now)
        && is_ready(host)
        && picture.copies(&web).any(|start| is_ready(start.host))
}

impl Uptime {
    /// Fails if a container has ended without a reason. An end is judged after a short delay, by
    /// which the state of its host is known.
    fn check_suspects(&mut self, picture: &Picture) -> Result<(), String> {
        let due: Vec<Ended> =
            self.suspects.extract_if(.., |ended| ended.at + HOST_REPORT_MS < picture.now).collect();
        if let Some(Ended { start, .. }) = due.iter().find(|ended| !may_end(picture, ended)) {
            return Err(format!(
                "{start} has ended, although its host was healthy and nobody asked for that"
            ));
        }
        Ok(())
    }

    /// Fails if a port has failed for too long. `unserved` has each project with each host through
    /// which its port fails now.
    fn check_ports(&mut self, picture: &Picture, unserved: &[(String, HostId)]) -> Result<(), String> {
        let now = picture.now;
        let owed = unserved.iter().filter(|(project, host)| must_serve(picture, project, *host));
        let failing_since = |port: &(String, HostId)| self.unserved.get(port).copied().unwrap_or(now);
        self.unserved = owed.map(|port| (port.clone(), failing_since(port))).collect();

        for ((project, host), since) in &self.unserved {
            if since + BACK_WITHIN_MS < now {
                return Err(format!("{project} runs, but requests through h{host} fail"));
            }
        }
        Ok(())
    }
}

impl Promise for Uptime {
    const NAME: &'static str = "uptime";
    const PROPERTY: Property = Property::Liveness;
    const CHECKED: &'static str = "containers have ended for a reason, and were back in time";

    /// Notes the end of a container that should stay up, to be judged at a later tick.
    fn ended(&mut self, picture: &Picture, start: &Start, code: i64) -> Result<bool, String> {
        let should_stay_up = !start.is_foreign && ![JOB, HOOK, REPORT].contains(&start.service_name());
        // `CRASHED`: the program has failed by itself, which needs no other reason.
        if should_stay_up && code != CRASHED {
            self.suspects.push(Ended { start: start.clone(), at: picture.now });
        }
        Ok(should_stay_up)
    }

    fn frozen(&mut self, picture: &Picture, start: &Start) -> Result<bool, String> {
        self.ended(picture, start, 0)
    }

    /// The end of a frozen container needs no check: its outage has begun when it was frozen.
    fn killed(&mut self, _: &Picture, _: &Start, _code: i64) -> Result<bool, String> {
        Ok(false)
    }

    fn event(&mut self, picture: &Picture, event: &AppEvent) -> Result<bool, String> {
        match event {
            AppEvent::Tick { unserved } => {
                self.check_suspects(picture)?;
                check_services(picture)?;
                self.check_ports(picture, unserved)?;
            }
            // A restore, move or failover may fail only with a cause: a host in trouble, another
            // command, a mishap, or a host that leaves.
            AppEvent::JobFailed { project, begun_ms, why } => {
                let span = picture.until_now(begun_ms.saturating_sub(HEALTHY_AFTER));
                let is_calm = picture.hosts().all(|host| picture.held(host, span, is_sound));
                let is_alone =
                    picture.projects[project].is_alone_since(*begun_ms) && picture.mishaps.is_empty();
                if is_calm && is_alone && !picture.excuses_project(Reason::Departure, project, picture.now) {
                    return Err(format!(
                        "a job of {project} was accepted, and has failed without any fault: {why}"
                    ));
                }
            }
            _ => {}
        }
        // `false`: these events do not add to the report's count of checks.
        Ok(false)
    }
}

//! **One writer.** Two containers never write to one volume, or to two restored copies of it. A
//! worker runs twice only while its host seems dead, and not at all if its project forbids that.

use super::Promise;
use super::picture::{Picture, Span, Start, is_sound};
use crate::observation::Property;
use crate::observation::applications::{AppEvent, WORKER, has_data};
use crate::observation::exemptions::Reason;
use crate::plan::HostId;

/// A surplus worker ends within this time of its node's return.
const SURPLUS_MS: u64 = 5_000;
/// The time that its replacement may need besides, to pull its image and start.
const REPLACEMENT_MS: u64 = 10_000;
/// A node's process may be away for this long before its host counts as dead.
const PROCESS_AWAY_MS: u64 = 30_000;
/// A trouble or a command explains a second worker for this long.
const LOOKBACK_MS: u64 = 2 * PROCESS_AWAY_MS;

#[derive(Debug, Default)]
pub(super) struct OneWriter;

/// Whether the fleet has recently had to take the host for dead.
fn has_seemed_dead(picture: &Picture, host: HostId) -> bool {
    let recently = picture.last(LOOKBACK_MS);
    let was_reachable =
        picture.held(host, recently, |condition| condition.is_reachable && condition.has_engine);

    // Tries each second at which a long absence of the node's process could have begun.
    let mut beginnings = (recently.from..=picture.now.saturating_sub(PROCESS_AWAY_MS)).step_by(1_000);
    let was_away_for_long = beginnings.any(|from| {
        picture.held(host, Span { from, to: from + PROCESS_AWAY_MS }, |condition| !condition.has_node)
    });
    !was_reachable || was_away_for_long
}

/// Whether the worker's project has lost its lease on the worker's host, so that its database there
/// has stopped.
fn has_failed_over(picture: &Picture, worker: &Start) -> bool {
    let project = worker.project();
    let is_database = |start: &Start| {
        start.host == worker.host && start.project() == project && has_data(start.service_name())
    };
    let has_lease = picture.projects[project].max_loss.is_some();
    let has_stopped = picture.ended.iter().any(|ended| is_database(&ended.start) && ended.at >= worker.at);
    has_lease && has_stopped && !picture.running.values().any(is_database)
}

/// Whether the fleet has a reason to start the worker `new` while `old` still runs. Only for
/// projects that allow two workers at once.
fn may_start_beside(picture: &Picture, new: &Start, old: &Start) -> bool {
    // `new` is a restart if its host has run this worker before `old` replaced it.
    let was_replaced =
        |start: &Start| start.service == new.service && start.host == new.host && start.at <= old.at;
    let is_restart = picture.ended.iter().any(|ended| was_replaced(&ended.start));
    has_seemed_dead(picture, old.host)
        || has_failed_over(picture, old)
        || picture.was_busy(new.project(), picture.now.saturating_sub(LOOKBACK_MS))
        || picture.excuses(Reason::Departure, old)
        || (is_restart && picture.excuses(Reason::Restart, new))
}

/// Whether the fleet cannot prevent that these two containers of one service run on two hosts.
fn is_beyond_control(picture: &Picture, new: &Start, old: &Start) -> bool {
    if old.host == new.host {
        return false;
    }
    // A host is lost if it has died, or its original node is gone. Nobody can stop its worker then.
    let is_worker = !has_data(new.service_name());
    if is_worker && (picture.condition(old.host).is_lost || picture.condition(new.host).is_lost) {
        return true;
    }
    // Nobody can know of a container that was started by hand on a host that is cut off.
    old.is_foreign && !picture.held(old.host, picture.until_now(old.at), is_sound)
}

/// Whether the operator has said of one of two hosts that it is off. Uses that exemption.
fn is_one_declared_off(picture: &Picture, new: &Start, old: &Start) -> bool {
    old.host != new.host
        && (picture.excuses(Reason::DeclaredOff, old) || picture.excuses(Reason::DeclaredOff, new))
}

impl Promise for OneWriter {
    const NAME: &'static str = "one-writer";
    const PROPERTY: Property = Property::Safety;
    const CHECKED: &'static str = "databases and workers have started without a second one";

    /// Fails if a database or a worker starts beside another container of its service without an
    /// excuse. Returns whether the start was checked, for the count in the report.
    fn started(&mut self, picture: &Picture, new: &Start) -> Result<bool, String> {
        let (project, service) = &new.service;
        if new.is_foreign || !(has_data(service) || service == WORKER) {
            return Ok(false);
        }

        let must_be_alone = has_data(service) || picture.shape(project).is_exclusive;
        for old in picture.running.values().filter(|old| old.service == new.service) {
            let is_allowed = is_beyond_control(picture, new, old)
                || (!must_be_alone && may_start_beside(picture, new, old))
                || is_one_declared_off(picture, new, old);
            if is_allowed {
                continue;
            }
            if must_be_alone {
                return Err(format!("{new} has started while {old} ran"));
            }
            // `old`'s host has not seemed dead, so the fleet had no reason to replace `old`.
            return Err(format!("{new} has started beside {old}, of which only the node's process was away"));
        }
        Ok(true)
    }

    fn thawed(&mut self, picture: &Picture, start: &Start) -> Result<bool, String> {
        self.started(picture, start)
    }

    /// At each tick, checks that a replaced worker does not outlive the return of its node. Returns
    /// `Ok(false)` if it finds none: ticks do not count as checks in the report.
    fn event(&mut self, picture: &Picture, event: &AppEvent) -> Result<bool, String> {
        if !matches!(event, AppEvent::Tick { .. }) {
            return Ok(false);
        }

        let recently = picture.last(SURPLUS_MS);
        // The container has had the time to start, and its node the time to stop a surplus one.
        let is_established = |start: &Start| {
            picture.held(start.host, recently, is_sound) && start.at + REPLACEMENT_MS < picture.now
        };
        for old in picture.running.values().filter(|start| start.service_name() == WORKER) {
            let replacement = picture.copies(&old.service).find(|new| new.at > old.at && is_established(new));
            if let Some(new) = replacement
                && is_established(old)
                && !picture.was_busy(old.project(), recently.from)
            {
                return Err(format!(
                    "{old} still runs beside {new}, {SURPLUS_MS} ms after its node's return"
                ));
            }
        }
        Ok(false)
    }
}

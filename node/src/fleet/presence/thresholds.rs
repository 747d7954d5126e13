//! For how long a host must be absent before something happens. The wait before a failover that
//! loses writes is a setting of each project, and that before replicas move is `ring.death_pause`.

use std::time::Duration;

// A silent node. The failure detector suspects it half a second after it was last heard.

/// Its open parts of operations move.
pub(super) const PARTS_MOVE_AFTER: Duration = Duration::from_secs(1);
/// Its projects without data move.
pub(crate) const PROJECTS_MOVE_AFTER: Duration = Duration::from_millis(1_500);
/// Its plain containers are replaced.
pub(crate) const RUNS_MOVE_AFTER: Duration = Duration::from_secs(2);
/// No failover counts on its vote, so leases that would need it are given up.
pub(super) const VOTE_LOST_AFTER: Duration = Duration::from_secs(2);
/// Its step of a job ends if the application is down for that step, or has not started there.
pub(crate) const DOWNTIME_ENDS_AFTER: Duration = Duration::from_secs(5);
/// Its parts of operations on all nodes end. Until then, it may be restarting.
pub(super) const GIVEN_UP_AFTER: Duration = Duration::from_secs(10);
/// Its other steps of jobs end, and its off-site tasks move.
pub(crate) const STEP_ENDS_AFTER: Duration = Duration::from_secs(20);

// Reasons to leave its containers where they are for longer.

/// It has announced its stop. A start takes a second or two, and longer with a large log.
pub(super) const RESTART_MAX: Duration = Duration::from_secs(20);
/// Its proxy answers, so only the process is away. Nothing restarts its containers meanwhile.
pub(crate) const PROCESS_AWAY_MAX: Duration = Duration::from_secs(45);
/// So that one lost answer of the proxy moves nothing.
pub(super) const PROXY_ANSWER_HOLDS: Duration = Duration::from_millis(1_500);
/// Only its engine is away, which may be restarting or getting a new version.
pub(crate) const ENGINE_AWAY_MAX: Duration = Duration::from_secs(45);
/// Each false alarm doubles the patience with a host, up to this many times. The proxy's
/// `SILENT_HOST_WAIT` must cover the result.
pub(super) const FALSE_ALARMS_MAX: u32 = 3;
/// They are forgotten after this time without another one.
pub(super) const FALSE_ALARMS_HOLD: Duration = Duration::from_mins(30);

// A host that comes and goes.

/// It has returned from this many absences, in each of which projects could have moved,
pub(super) const UNSTEADY_RETURNS: usize = 3;
/// within this time,
pub(crate) const UNSTEADY_WITHIN: Duration = Duration::from_mins(10);
/// and it has not stayed for this long since.
pub(super) const STEADY_AFTER: Duration = Duration::from_mins(2);

// The observer's own troubles.

/// A longer gap between two checks means that this process stalled. It counts as no peer's silence.
pub(super) const OWN_STALL: Duration = Duration::from_millis(1_500);
/// A node that was cut off needs this long to hear all others again, some through a third host.
pub(super) const RECONNECT_TIME: Duration = Duration::from_secs(3);
/// If the majority was lost for longer, all waits begin anew at its return.
pub(super) const MAJORITY_LOST_AFTER: Duration = Duration::from_secs(3);

//! Tells of the automatic failovers of mirrored projects, which are over before any problem has
//! lasted long enough for a notification.

use longshore_core::{GroupId, Runtime};
use longshore_model::sessions::{Session, Start, Task};

use crate::fleet::ring::PartitionReplica;
use crate::offsite::utc;
use crate::service::NodeApi;
use crate::service::health::problems::{Code, Problem};

/// How long a failover is reported. It must outlast an election and the pause between messages.
const NEWS_FOR_MS: u64 = 600_000;

/// The switch of an automatic failover that has ended, if the session still runs on its volumes.
fn recent_failover(session: &Session, unix_ms: u64) -> Option<&Start> {
    let start = session.generations.start.as_ref()?;
    let is_automatic = matches!(start.task, Task::AutoFailover { .. });
    let is_at_work = session.job.as_ref().is_some_and(|job| job.task == start.task);
    // An undo brings an older generation back with its start.
    let is_last_switch = session.generation() == session.switches + 1;
    let is_recent = unix_ms < start.unix_ms + NEWS_FOR_MS;
    (is_automatic && !is_at_work && is_last_switch && is_recent).then_some(start)
}

impl NodeApi {
    /// One event for each mirrored project of these groups that has just failed over by itself.
    pub(in crate::service) fn failover_news(&self, replicas: &[(GroupId, PartitionReplica)]) -> Vec<Problem> {
        let mut all = Vec::new();
        for (_, replica) in replicas {
            replica.with_state(|state| {
                let mirrored = state.sessions().all().filter(|session| session.mirror_setting().is_some());
                all.extend(mirrored.filter_map(|session| self.news_of_failover(session)));
            });
        }
        all
    }

    fn news_of_failover(&self, session: &Session) -> Option<Problem> {
        let start = recent_failover(session, Runtime::unix_time_ms())?;
        let name = &session.name;
        let to = self.node_name(session.home?);
        // The old host may be back already, and have deleted that generation.
        let replaced = session.generations.retained.iter().find(|old| old.switch + 1 == session.switches);
        let from = replaced.and_then(|old| old.home).map(|node| format!(" from {}", self.node_name(node)));

        let data = if start.is_lossless_promotion() {
            "and has lost no synced write".to_owned()
        } else {
            format!("with its data of {}", utc(start.point_ms))
        };
        let from = from.unwrap_or_default();
        let what = format!("{name} has failed over{from} to {to} at {}, {data}", utc(start.unix_ms));
        let remedy = format!("`longshore project mirror {name}` says whether it has a new mirror");
        // With the generation, the next failover is another topic.
        let subject = format!("{name}/{}", session.generation());
        Some(Problem::new(Code::FailedOver, what, remedy).about([subject]))
    }
}

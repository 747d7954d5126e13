//! Tells which writes failovers have set aside, where they are, and how to read them.

use longshore_api::types::SetAsideWrites;
use longshore_core::machine::LogTime;
use longshore_core::{GroupId, NodeId};
use longshore_model::sessions::{Session, SetAside};

use crate::fleet::ring::PartitionReplica;
use crate::offsite::utc;
use crate::service::NodeApi;
use crate::service::health::problems::{Code, Problem};

impl NodeApi {
    pub(super) fn set_aside_view(&self, session: &Session, entry: &SetAside) -> SetAsideWrites {
        let mut view = SetAsideWrites::default();
        view.from_at_ms = entry.from_ms;
        view.until_at_ms = entry.until_ms;
        view.node = self.node_name(entry.node);
        view.generation = entry.generation;
        view.point = entry.point.filter(|id| session.point(*id).is_some()).map(|id| id.to_string());
        view
    }

    /// One problem for each loss of writes in these groups that is not accepted yet.
    pub(in crate::service) fn set_aside_problems(
        &self,
        replicas: &[(GroupId, PartitionReplica)],
    ) -> Vec<Problem> {
        let mut problems = Vec::new();
        for (_, replica) in replicas {
            let now = replica.log_time();
            replica.with_state(|state| {
                for session in state.sessions().all() {
                    problems.extend(
                        session.set_aside.iter().map(|entry| self.set_aside_problem(session, entry, now)),
                    );
                }
            });
        }
        problems
    }

    /// Only the remedy changes with time, so that a failover is announced once.
    fn set_aside_problem(&self, session: &Session, entry: &SetAside, now: LogTime) -> Problem {
        let name = &session.name;
        let SetAsideWrites { node, generation, point, .. } = self.set_aside_view(session, entry);
        let from = utc(entry.from_ms);
        let until = utc(entry.until_ms);
        let what = format!("{name} has failed over without its writes on {node} from {from} to {until}");

        let retained = session.generations.available(now).find(|it| it.number == generation);
        let mirror = retained.and_then(|generation| session.leftover_mirror(generation));
        let in_a_mirror = mirror.filter(|it| self.work.points.is_member(NodeId(it.node))).map(|mirror| {
            format!(
                "the old mirror on {} may have them until that generation expires, in the ext4 image \
                 mirrors/{}/image of its state directory",
                self.node_name(NodeId(mirror.node)),
                mirror.copy
            )
        });
        let way = match (point, retained) {
            (Some(point), _) => format!(
                "the recovery point {point} has them: `longshore point restore {point} --as {name}-{generation}` \
                 starts a copy of the project on them"
            ),
            (None, Some(_)) if entry.point.is_some() => format!(
                "they are in generation {generation}: `longshore point create {name} --generation {generation}` \
                 makes a recovery point of it"
            ),
            (None, Some(retained)) if self.work.points.is_member(entry.node) => {
                let days = (retained.until.0 - now.0).div_ceil(24 * 3_600_000);
                let other = in_a_mirror.map(|text| format!("; {text}")).unwrap_or_default();
                format!(
                    "the fleet saves them as a recovery point if {node} returns within {days} days; see \
                     `longshore project generations {name}`{other}"
                )
            }
            (None, _) => in_a_mirror.unwrap_or_else(|| "the fleet no longer has them".to_owned()),
        };
        let remedy = format!("{way}; to accept the loss, run `longshore project accept {name}`");
        Problem::new(Code::WritesSetAside, what, remedy).about([name])
    }
}

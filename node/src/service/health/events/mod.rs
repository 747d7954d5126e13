//! What happens in the fleet, in one stream of sentences. Nothing of it enters a Raft log: every
//! node notes what it sees, and any node merges the notes of all.

mod operations;
mod watch;

use std::collections::{BTreeMap, BTreeSet};

use longshore_api::service::EventService;
use longshore_api::types::*;
use longshore_core::{NodeId, Runtime};
use longshore_macros::service;

use crate::fleet::history::{EVENTS_REPLY_MAX, Event};
use crate::service::NodeApi;
use crate::service::views::name_of;

/// An event with the nodes that noted it.
type Noted = (Event, BTreeSet<NodeId>);

#[service]
impl EventService for NodeApi {
    async fn fleet_events(&self, query: FleetEventQuery) -> Result<FleetEventList, ApiError> {
        let limit = query.limit.unwrap_or(EVENTS_REPLY_MAX);
        if limit == 0 || limit > EVENTS_REPLY_MAX {
            let message = format!("the limit must be between 1 and {EVENTS_REPLY_MAX}");
            return Err(ApiError::new(ErrorCode::Invalid, message));
        }
        let nodes: Vec<NodeId> =
            self.core.group.with_state(|state| state.membership.members().map(|node| node.id).collect());
        let (alive, away): (Vec<_>, Vec<_>) = nodes.into_iter().partition(|node| self.core.is_alive(*node));
        let now = Runtime::unix_time_ms();
        let age_ms = query.since_ms.map_or(u64::MAX, |since| now.saturating_sub(since));
        let mut events = Vec::new();
        let add = |node, noted: Vec<Event>| {
            events.extend(noted.into_iter().map(|event| (event, BTreeSet::from([node]))));
            events = merged(std::mem::take(&mut events), limit as usize);
        };
        let silent = self.work.histories.events(alive, age_ms, limit, add).await;
        self.core.group.with_state(|state| {
            let name = |node: NodeId| name_of(state, node);
            let view = |(event, nodes): Noted| FleetEventView {
                at_ms: event.unix_ms,
                what: event.what,
                nodes: nodes.into_iter().map(name).collect(),
            };
            Ok(FleetEventList {
                events: events.into_iter().map(view).collect(),
                missing: away.into_iter().chain(silent).map(name).collect(),
            })
        })
    }
}

/// The newest events in the order of their times, each with the nodes that noted it.
fn merged(mut noted: Vec<Noted>, limit: usize) -> Vec<Noted> {
    noted.sort_by(|(a, _), (b, _)| (a.unix_ms, &a.what).cmp(&(b.unix_ms, &b.what)));
    let mut last: BTreeMap<String, usize> = BTreeMap::new();
    let mut events: Vec<Noted> = Vec::new();
    for (event, nodes) in noted {
        let known = last.get(&event.what).map(|at| &mut events[*at]);
        match known.filter(|(first, _)| event.unix_ms - first.unix_ms <= SAME_EVENT_MS) {
            Some((_, known)) => known.extend(nodes),
            None => {
                last.insert(event.what.clone(), events.len());
                events.push((event, nodes));
            }
        }
    }
    let surplus = events.len().saturating_sub(limit);
    events.drain(..surplus);
    events
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_several_nodes_saw_is_one_event() {
        let noted = |node: u64, at, what: &str| (Event::new(at, what), BTreeSet::from([NodeId(node)]));
        let all = vec![
            noted(1, 20_000, "cedar does not respond"),
            noted(1, 90_000, "cedar does not respond"),
            noted(2, 21_500, "cedar does not respond"),
            noted(2, 20_500, "birch leads"),
        ];
        let events = merged(all.clone(), 9);
        let events: Vec<(u64, &str, usize)> =
            events.iter().map(|(event, nodes)| (event.unix_ms, event.what.as_str(), nodes.len())).collect();
        let expected = [
            (20_000, "cedar does not respond", 2),
            (20_500, "birch leads", 1),
            (90_000, "cedar does not respond", 1),
        ];
        assert_eq!(events, expected);
        assert_eq!(merged(all, 1)[0].0.unix_ms, 90_000, "the newest stay");
    }
}

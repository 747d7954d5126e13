//! Lists the events of all groups, newest first, a page at a time.
//!
//! Each log is read backwards. The order of its events never changes, even if the clocks of nodes
//! differ; between logs, the times decide. A position in a page's cursor is the number of the last
//! event that was not examined, so pages neither repeat nor skip events.
//!
//! Must never: hold more than a few segments in memory, or work without a bound for one page.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::StreamExt;
use longshore_core::GroupId;
use longshore_model::audit::{Event, Positions, Segment};

use super::client::{AuditClient, NextEvents};
use super::filter::EventFilter;
use crate::fleet::ring::CLOCKS_DIFFER_MS;

/// Logs that are read at the same time.
const GROUPS_AT_ONCE: usize = 8;
/// Most segments of one log that are read for a page.
const SEGMENTS_MAX: usize = 64;

/// A page of events.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct EventPage {
    /// Newest first. Can be empty although there are more pages.
    pub(crate) events: Vec<(GroupId, Event)>,
    /// For each group, the last event that later pages may contain. Empty after the last page.
    pub(crate) next: Positions,
    /// The last event of each group when the first page was read.
    pub(crate) latest: Positions,
    /// The groups that no node could read, and why.
    pub(crate) unread: Vec<(GroupId, String)>,
}

/// The selected events of one log, newest first.
#[derive(Debug, Default)]
struct Examined {
    /// With the times that decide the order.
    events: Vec<(u64, Event)>,
    latest: u64,
    /// Events after this one were examined. 0: all were.
    position: u64,
    /// If there was no time for older events: none of them is newer than this.
    unexamined_unix_ms: Option<u64>,
}

impl AuditClient {
    /// The next `limit` events. `from`: the positions of the previous page; `None` for the first.
    pub(crate) async fn list(
        self: &Arc<Self>,
        filter: &EventFilter,
        from: Option<&Positions>,
        limit: usize,
    ) -> EventPage {
        let groups = match from {
            Some(from) => from.0.iter().map(|(group, position)| (*group, Some(*position))).collect(),
            None => self.groups.all().into_iter().map(|group| (group, None)).collect::<Vec<_>>(),
        };
        let examined = groups.into_iter().map(|(group, position)| async move {
            (group, position, self.examine(group, position, filter, limit).await)
        });
        let mut examined = futures_util::stream::iter(examined).buffered(GROUPS_AT_ONCE);
        let mut page = PageBuilder { limit, ..PageBuilder::default() };
        while let Some((group, position, result)) = examined.next().await {
            match result {
                Ok(examined) => page.add(group, examined),
                Err(why) => {
                    page.page.unread.push((group, why));
                    page.page.next.0.extend(position.map(|position| (group, position)));
                }
            }
        }
        page.finish()
    }

    async fn examine(
        &self,
        group: GroupId,
        position: Option<u64>,
        filter: &EventFilter,
        limit: usize,
    ) -> Result<Examined, String> {
        let latest = match position {
            Some(position) => position,
            None => self.position(group).await?.seq,
        };
        let mut examined = Examined { latest, position: latest, ..Examined::default() };
        // Clocks differ, so an older event can follow a newer one.
        let oldest = filter.since_unix_ms.saturating_sub(CLOCKS_DIFFER_MS);
        let mut order = u64::MAX;
        for _ in 0..SEGMENTS_MAX {
            if examined.position == 0 || examined.events.len() >= limit {
                return Ok(examined);
            }
            let (start, next) = self.after(group, examined.position - 1).await?;
            if let NextEvents::Segment(bytes) = next {
                let events = events_up_to(&bytes, examined.position)?;
                // A count can be recorded long after the last time that it counts.
                if events.iter().all(|event| event.unix_ms < oldest) {
                    examined.position = 0;
                    return Ok(examined);
                }
                for event in events.into_iter().rev() {
                    order = order.min(event.unix_ms);
                    examined.position = event.seq.saturating_sub(1);
                    if filter.selects(&event) {
                        examined.events.push((order, event));
                        if examined.events.len() == limit {
                            return Ok(examined);
                        }
                    }
                }
            }
            // Also passes over events that have expired or are lost.
            examined.position = examined.position.min(start);
        }
        examined.unexamined_unix_ms = Some(order);
        Ok(examined)
    }
}

fn events_up_to(segment: &[u8], last: u64) -> Result<Vec<Event>, String> {
    let segment = Segment::read(segment).map_err(|error| error.to_string())?;
    let events = segment.events().take_while(|event| event.as_ref().is_ok_and(|event| event.seq <= last));
    let events: Vec<Event> = events.filter_map(Result::ok).collect();
    match events.last().is_some_and(|event| event.seq == last) {
        true => Ok(events),
        false => Err(format!("event {last} cannot be read; see `longshore audit verify`")),
    }
}

/// Merges the events of several logs.
#[derive(Default)]
struct PageBuilder {
    limit: usize,
    page: EventPage,
    /// The newest events so far, with the times that decide their order.
    newest: Vec<(u64, GroupId, Event)>,
    /// For each group, the numbers of its selected events, newest first, and its position after
    /// them.
    examined: BTreeMap<GroupId, (Vec<u64>, u64)>,
    /// Older events must wait for a later page, because newer ones may not have been examined.
    oldest_unix_ms: u64,
}

impl PageBuilder {
    fn add(&mut self, group: GroupId, examined: Examined) {
        let Examined { events, latest, position, unexamined_unix_ms } = examined;
        self.page.latest.0.insert(group, latest);
        let numbers = events.iter().map(|(_, event)| event.seq).collect();
        self.examined.insert(group, (numbers, position));
        self.oldest_unix_ms = self.oldest_unix_ms.max(unexamined_unix_ms.unwrap_or(0));
        self.newest.extend(events.into_iter().map(|(order, event)| (order, group, event)));
        self.newest.sort_by_key(|(order, group, event)| (Reverse(*order), *group, Reverse(event.seq)));
        self.newest.truncate(self.limit);
    }

    fn finish(mut self) -> EventPage {
        self.newest.retain(|(order, ..)| *order >= self.oldest_unix_ms);
        for (group, (numbers, position)) in self.examined {
            let shown = self.newest.iter().filter(|(_, of, _)| *of == group).count();
            // The first selected event that is not shown is the last one of the next page.
            let next = numbers.get(shown).copied().unwrap_or(position);
            if next > 0 {
                self.page.next.0.insert(group, next);
            }
        }
        self.page.events = self.newest.into_iter().map(|(_, group, event)| (group, event)).collect();
        self.page
    }
}

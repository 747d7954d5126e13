//! The last listing of containers, which is brought up to date by listing only what has changed.
//!
//! A node lists its containers after each event. If each listing had all of them, starting many
//! containers would take the engine a time that grows with the square of their number.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use longshore_core::Instant;
use parking_lot::Mutex;

use crate::docker::{Changed, Container, ContainerEngine, EngineError, EngineEvent};

/// After this time, all are listed again. That finds what a lost event has missed.
const WHOLE_LISTING_INTERVAL: Duration = Duration::from_secs(30);
/// Most changed containers that are asked for by their keys, which are part of a URL.
const MARKS_MAX: usize = 64;

#[derive(Default)]
pub(super) struct RecentContainers(Mutex<State>);

/// Listings are numbered in the order in which they begin.
#[derive(Default)]
struct State {
    begun: u64,
    last: Option<Listing>,
    /// The id or name of each changed container, with `begun` at the time of its last change.
    marks: BTreeMap<String, u64>,
    /// `begun` at the last time when anything may have changed.
    doubted: u64,
    gets_events: bool,
}

#[derive(Clone)]
struct Listing {
    number: u64,
    containers: Vec<Container>,
    /// The start of the whole listing that it builds on.
    whole_at: Instant,
}

/// An earlier listing, and the ids and names of the containers that have changed since.
struct Update {
    of: Listing,
    keys: BTreeSet<String>,
}

impl State {
    fn next_number(&mut self) -> u64 {
        self.begun += 1;
        self.begun
    }

    /// Returns the number of a new listing, and what it can build on.
    fn begin(&mut self) -> (u64, Option<Update>) {
        let number = self.next_number();
        let last = self.last.as_ref().filter(|last| self.can_build_on(last));
        (number, last.map(|last| Update { of: last.clone(), keys: self.keys_to_ask_for(last) }))
    }

    fn can_build_on(&self, listing: &Listing) -> bool {
        self.gets_events
            && listing.number > self.doubted
            && listing.whole_at.elapsed() < WHOLE_LISTING_INTERVAL
    }

    /// A container that was marked by its name may have been renamed since, so its id is added.
    fn keys_to_ask_for(&self, listing: &Listing) -> BTreeSet<String> {
        let named = listing.containers.iter().filter(|container| self.marks.contains_key(&container.name));
        let ids = named.map(|container| &container.id);
        self.marks.keys().chain(ids).cloned().collect()
    }

    /// Listings can overtake each other. Each has all changes from before its start.
    fn keep(&mut self, listing: &Listing) {
        if self.last.as_ref().is_none_or(|last| last.number < listing.number) {
            self.marks.retain(|_, begun| *begun >= listing.number);
            self.last = Some(listing.clone());
        }
    }

    fn doubt(&mut self) {
        self.doubted = self.begun;
        self.marks.clear();
    }
}

impl RecentContainers {
    pub(super) fn hear(&self, event: &EngineEvent) {
        match event {
            EngineEvent::BrokeOff => self.0.lock().gets_events = false,
            // Each subscription begins with this event.
            EngineEvent::Changed(Changed::Everything) => {
                let mut state = self.0.lock();
                state.doubt();
                state.gets_events = true;
            }
            // The inventory passes these to `mark`.
            EngineEvent::Changed(_) => {}
        }
    }

    pub(super) fn mark(&self, changed: &Changed) {
        let mut state = self.0.lock();
        match changed {
            Changed::Container(key) if state.marks.len() < MARKS_MAX => {
                let begun = state.begun;
                state.marks.insert(key.clone(), begun);
            }
            Changed::Container(_) | Changed::Everything => state.doubt(),
            Changed::Image(_) | Changed::Volume(_) => {}
        }
    }

    /// See [`ContainerEngine::list_recent_containers`].
    pub(super) async fn list(&self, engine: &dyn ContainerEngine) -> Result<Vec<Container>, EngineError> {
        let (number, update) = self.0.lock().begin();
        if let Some(Update { of, keys }) = update {
            let changed = engine.list_changed_containers(keys.clone()).await?;
            if let Some(containers) = merged(of.containers, &keys, changed) {
                return Ok(self.keep(Listing { number, containers, whole_at: of.whole_at }));
            }
        }
        // The node's engine passes this call through `list_all`.
        engine.list_containers().await
    }

    /// Runs a listing of all containers, on which later ones can build.
    pub(super) async fn list_all(
        &self,
        listing: impl Future<Output = Result<Vec<Container>, EngineError>>,
    ) -> Result<Vec<Container>, EngineError> {
        let number = self.0.lock().next_number();
        let whole_at = Instant::now();
        Ok(self.keep(Listing { number, containers: listing.await?, whole_at }))
    }

    fn keep(&self, listing: Listing) -> Vec<Container> {
        self.0.lock().keep(&listing);
        listing.containers
    }
}

/// A container that was asked for by one of the `keys`, and is not among the `changed`, is gone.
///
/// `None`: another one that was stopped or unhealthy is missing too, and may be gone or well.
fn merged(
    mut known: Vec<Container>,
    keys: &BTreeSet<String>,
    changed: Vec<Container>,
) -> Option<Vec<Container>> {
    let changed_ids = BTreeSet::from_iter(changed.iter().map(|container| &container.id));
    known.retain(|container| !container.is_among(keys) && !changed_ids.contains(&container.id));
    if !known.iter().all(Container::is_well) {
        return None;
    }
    known.extend(changed);
    known.sort_by(|a, b| a.name.cmp(&b.name));
    Some(known)
}

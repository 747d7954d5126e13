//! Keeps a namespace within its memory: removes expired keys, and evicts others.

use longshore_model::control::Eviction;
use longshore_model::whole::{DATABASES, Effect, Text};
use rand::RngExt;

use crate::draft::{Draft, EFFECTS_BYTES_MAX};
use crate::reply::Reply;

/// Keys among which one is evicted. With 10, Redis comes close to exact LRU.
const SAMPLES: usize = 10;
/// Most keys that one round of tidying removes.
const TIDIED_MAX: usize = 1_000;

pub(crate) fn out_of_memory() -> Reply {
    Reply::Error("OOM command not allowed when used memory > 'maxmemory'.".to_owned())
}

impl Draft<'_> {
    /// A unit that does not grow is always allowed, or a full namespace could never drain.
    fn bytes_allowed(&self) -> u64 {
        self.settings.bytes_max.max(self.unit.bytes)
    }

    /// A unit may exceed the limit for a while, but small effects can make large strings.
    pub(crate) fn is_far_too_full(&self) -> bool {
        self.keyspace.bytes() > self.bytes_allowed() + 4 * EFFECTS_BYTES_MAX as u64
    }

    /// Returns false if the present unit does not fit.
    pub(crate) fn make_room(&mut self) -> bool {
        let evicted = self.activity.evicted;
        while self.keyspace.bytes() > self.bytes_allowed() {
            let can_fit = self.keyspace.bytes() - self.unit.bytes <= self.settings.bytes_max;
            if !(can_fit && (self.remove_expired() || self.evict())) {
                self.activity.evicted = evicted;
                return false;
            }
        }
        true
    }

    /// Removes what has expired, and what exceeds a lowered limit. Returns whether more is left.
    pub fn tidy(&mut self) -> bool {
        if self.keyspace.restored().is_some_and(|it| it.until < self.clock.now) {
            self.forget_replaced();
        }
        self.unit.version = self.keyspace.version();
        (0..TIDIED_MAX)
            .all(|_| self.remove_expired() || self.keyspace.bytes() > self.settings.bytes_max && self.evict())
    }

    fn remove_expired(&mut self) -> bool {
        let Some((_, database, name)) = self.keyspace.next_expiry().filter(|it| it.0 < self.clock.now) else {
            return false;
        };
        self.apply(&Effect::Delete { key: (database, &name.clone()) });
        true
    }

    fn evict(&mut self) -> bool {
        let victim = match self.settings.eviction {
            Eviction::Never => None,
            Eviction::Ttl => self.keyspace.next_expiry().map(|(_, database, name)| (database, name.clone())),
            Eviction::Lru | Eviction::Lfu => self.least_used(),
        };
        let is_own = |(database, name): &(u8, Text)| {
            self.keyspace.keys(*database).get(name).is_some_and(|it| it.version > self.unit.version)
        };
        // A write must not succeed by evicting itself.
        let Some((database, name)) = victim.filter(|it| !is_own(it)).or_else(|| self.any_older()) else {
            return false;
        };
        self.apply(&Effect::Delete { key: (database, &name) });
        self.activity.evicted += 1;
        true
    }

    fn spares_lasting_keys(&self) -> bool {
        self.settings.evicts_only_expiring || self.settings.eviction == Eviction::Ttl
    }

    fn any_older(&self) -> Option<(u8, Text)> {
        let only_timed = self.spares_lasting_keys();
        (0..DATABASES).filter(|_| self.settings.eviction != Eviction::Never).find_map(|database| {
            let mut all = (0..).map_while(|place| self.keyspace.keys(database).nth(place, only_timed));
            Some((database, all.find(|it| it.value.version <= self.unit.version)?.name.clone()))
        })
    }

    fn least_used(&mut self) -> Option<(u8, Text)> {
        let samples = Vec::from_iter((0..SAMPLES).map_while(|_| self.sample()));
        samples.into_iter().min_by_key(|(database, name)| {
            let Some(entry) = self.lasting_entry((*database, name)) else { return (u8::MAX, u64::MAX) };
            let (reads, last) = entry.usage();
            // Otherwise what was popular once would stay for good.
            entry.set_usage(reads.saturating_sub(1), last);
            (if self.settings.eviction == Eviction::Lfu { reads } else { 0 }, last)
        })
    }

    fn sample(&mut self) -> Option<(u8, Text)> {
        let (only_timed, keyspace) = (self.spares_lasting_keys(), &self.keyspace);
        let total: usize = (0..DATABASES).map(|it| keyspace.keys(it).count(only_timed)).sum();
        let mut place = self.random.random_range(0..total.max(1));
        (0..DATABASES).find_map(|database| {
            let found = keyspace.keys(database).nth(place, only_timed);
            place = place.saturating_sub(keyspace.keys(database).count(only_timed));
            Some((database, found?.name.clone()))
        })
    }
}

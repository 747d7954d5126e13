//! Checks the pulls that engines carry out for sub-operations, and that operations end.
//!
//! The tag of an image contains the serial of its submission, so a host and an image identify a
//! sub-operation. The rules:
//! - A process never has two running pulls for one sub-operation, and a process never starts one
//!   while a later process has one. The log grants one lease at a time, and a process outlives
//!   neither its lease nor its lock. (A *later* process may start a pull at once, even while the
//!   engine still finishes the old one.)
//! - An operation that has ended stays ended. An operation has ended when its cancellation is
//!   acknowledged.
//! - Once a lease and its grace period have passed after the cancellation, no engine starts work
//!   for the operation, since every node that had claimed it has stopped.
//! - Liveness: in a run that ends healthy, every operation that had enough time has ended.
//!
//! The first and third rule do not apply to images of containers. Several containers on a host may
//! pull the same image at once, and later operations replace copies. See
//! [`containers`](super::containers) for their rules.

use std::collections::{BTreeMap, BTreeSet};

use longshore_model::operations::{ATTEMPTS_MAX, GRACE_MS, LEASE_MS, backoff_ms};

use super::calls::{CallEvent, Calls, Moment, seconds};
use super::unsafe_at;
use crate::observation::{
    Call, Checker, Listed, LogPosition, Observation, Outcome, Property, Seen, Serial, Verified, Violation,
};
use crate::plan::{Fault, HostId, Plan};

pub(super) const NAME: &str = "operations";
/// Most pulls that a node runs at once. Others wait.
const PULLS_AT_ONCE: usize = 4;
/// Margin for the pull itself and for elections.
const MARGIN_MS: u64 = 9_000;

/// Time after its cancellation in which an operation may still start work.
fn begun_within_ns() -> u64 {
    (LEASE_MS + GRACE_MS) * 1_000_000
}

/// Longest time that an operation needs without faults: an abandoned lease must expire, or the
/// longest backoff must pass.
fn ends_within_ns() -> u64 {
    (LEASE_MS + GRACE_MS + backoff_ms(ATTEMPTS_MAX) + MARGIN_MS) * 1_000_000
}

#[derive(Debug)]
struct Pull {
    host: HostId,
    incarnation: u64,
    image: String,
    began_ns: u64,
}

#[derive(Debug)]
struct Record {
    serial: Serial,
    since_ns: u64,
    /// When it was first known to have ended, and by which call.
    ended: Option<(Moment, u64)>,
}

#[derive(Debug)]
pub struct PullsAndEnds {
    calls: Calls,
    pulls: BTreeMap<u64, Pull>,
    by_place: BTreeMap<(HostId, String), BTreeSet<u64>>,
    by_host: BTreeMap<HostId, usize>,
    /// Last start or end of a pull, by the image's tag.
    touched_ns: BTreeMap<String, u64>,
    /// Last time that a node ran as many pulls as it may.
    crowded_ns: u64,
    tags: BTreeMap<Serial, String>,
    /// Tags of images that containers use. Several operations may pull them on one host.
    runs: BTreeSet<String>,
    /// Acknowledged cancellations by the tag of the operation's image, with the call.
    cancelled: BTreeMap<String, (Moment, u64)>,
    records: BTreeMap<LogPosition, Record>,
    /// The listing that began last, and its contents.
    last: Option<(Moment, BTreeMap<LogPosition, Listed>)>,
    healed_ns: Option<u64>,
    /// All nodes with assigned work exist at the end.
    all_return: bool,
    events: u64,
}

fn tag(image: &str) -> &str {
    image.rsplit(':').next().unwrap_or(image)
}

impl PullsAndEnds {
    pub fn new(plan: &Plan) -> Self {
        // Such a host may give up its replica before its disk was wiped.
        let lost = |fault: &Fault| matches!(fault, Fault::Rot { .. } | Fault::FailRead { .. });
        Self {
            calls: Calls::default(),
            pulls: BTreeMap::new(),
            by_place: BTreeMap::new(),
            by_host: BTreeMap::new(),
            touched_ns: BTreeMap::new(),
            crowded_ns: 0,
            tags: BTreeMap::new(),
            runs: BTreeSet::new(),
            cancelled: BTreeMap::new(),
            records: BTreeMap::new(),
            last: None,
            healed_ns: None,
            all_return: plan.unhealed.is_empty() && !plan.faults.iter().any(|f| lost(&f.fault)),
            events: 0,
        }
    }

    fn pull_began(
        &mut self,
        at_ns: u64,
        host: HostId,
        incarnation: u64,
        pull: u64,
        image: &str,
    ) -> Result<(), String> {
        let place = (host, image.to_owned());
        let is_run = self.runs.contains(tag(image));
        let under_way = self.by_place.entry(place).or_default();
        if !is_run
            && let Some(first) =
                under_way.iter().map(|p| &self.pulls[p]).find(|p| p.incarnation >= incarnation)
        {
            return Err(format!(
                "host {host} started to pull {image} at {} (incarnation {incarnation}), while its pull by \
                 incarnation {}, started at {}, was still running: one sub-operation runs twice at once",
                seconds(at_ns),
                first.incarnation,
                seconds(first.began_ns)
            ));
        }
        if !is_run
            && let Some((since, call)) = self.cancelled.get(tag(image))
            && at_ns > since.at_ns + begun_within_ns()
        {
            return Err(format!(
                "host {host} started to pull {image} at {}, although call {call} had cancelled the operation \
                 at {since}",
                seconds(at_ns)
            ));
        }
        under_way.insert(pull);
        let earlier =
            self.pulls.insert(pull, Pull { host, incarnation, image: image.to_owned(), began_ns: at_ns });
        assert!(earlier.is_none(), "pull {pull} started twice, but engines number their pulls");
        *self.by_host.entry(host).or_default() += 1;
        self.touch(at_ns, image);
        Ok(())
    }

    fn pull_ended(&mut self, at_ns: u64, pull: u64) {
        let ended =
            self.pulls.remove(&pull).unwrap_or_else(|| panic!("pull {pull} ended, but never started"));
        self.touch(at_ns, &ended.image);
        if let Some(count) = self.by_host.get_mut(&ended.host) {
            self.crowded_ns = if *count >= PULLS_AT_ONCE { at_ns } else { self.crowded_ns };
            *count -= 1;
        }
        let place = (ended.host, ended.image);
        if let Some(under_way) = self.by_place.get_mut(&place) {
            under_way.remove(&pull);
            if under_way.is_empty() {
                self.by_place.remove(&place);
            }
        }
    }

    fn touch(&mut self, at_ns: u64, image: &str) {
        self.touched_ns.insert(tag(image).to_owned(), at_ns);
    }

    fn cancelled(&mut self, at: LogPosition, serial: Serial, call: u64, now: Moment) {
        self.record(at, serial, now).ended.get_or_insert((now, call));
        if let Some(tag) = self.tags.get(&serial) {
            self.cancelled.entry(tag.clone()).or_insert((now, call));
        }
    }

    fn record(&mut self, at: LogPosition, serial: Serial, now: Moment) -> &mut Record {
        self.records.entry(at).or_insert(Record { serial, since_ns: now.at_ns, ended: None })
    }

    fn listed(
        &mut self,
        listed: &BTreeMap<LogPosition, Listed>,
        call: u64,
        began: Moment,
        now: Moment,
    ) -> Result<(), String> {
        for (at, operation) in listed {
            let record = self.record(*at, operation.serial, now);
            match (record.ended, operation.ended) {
                (Some((since, by)), false) if since < began => {
                    return Err(format!(
                        "call {by} showed at {since} that {at} had ended, but listing call {call}, which \
                         began at {began}, shows it as running"
                    ));
                }
                (None, true) => record.ended = Some((now, call)),
                _ => {}
            }
        }
        if self.last.as_ref().is_none_or(|(last, _)| *last < began) {
            self.last = Some((began, listed.clone()));
        }
        Ok(())
    }

    /// An operation that had enough time to end, but is unfinished in the last listing.
    fn stuck(&self) -> Option<String> {
        let (healed_ns, (began, listed)) = (self.healed_ns?, self.last.as_ref()?);
        let crowded = self.by_host.values().any(|count| *count >= PULLS_AT_ONCE);
        if !self.all_return || crowded {
            return None;
        }
        let working: BTreeSet<&str> = self.pulls.values().map(|p| tag(&p.image)).collect();
        for (at, operation) in listed.iter().filter(|(_, o)| !o.ended) {
            let record = &self.records[at];
            let tag = self.tags.get(&record.serial).map(String::as_str);
            if tag.is_some_and(|tag| working.contains(tag)) {
                continue;
            }
            let touched_ns = tag.and_then(|tag| self.touched_ns.get(tag)).copied().unwrap_or(0);
            let since_ns = healed_ns.max(record.since_ns).max(touched_ns).max(self.crowded_ns);
            if began.at_ns.saturating_sub(since_ns) >= ends_within_ns() {
                return Some(format!(
                    "{at} (serial {}) has not ended by {began}, although there were no faults and no \
                     progress since {}",
                    operation.serial,
                    seconds(since_ns)
                ));
            }
        }
        None
    }
}

impl Checker for PullsAndEnds {
    fn name(&self) -> &'static str {
        NAME
    }

    fn see(&mut self, observation: &Observation) -> Result<(), Violation> {
        let at_ns = observation.at_ns;
        let seen = match &observation.seen {
            Seen::PullBegan { host, incarnation, pull, image, .. } => {
                self.events += 1;
                self.pull_began(at_ns, *host, *incarnation, *pull, image)
            }
            Seen::PullEnded { pull, .. } => {
                self.pull_ended(at_ns, *pull);
                Ok(())
            }
            Seen::Healed => {
                self.healed_ns = Some(at_ns);
                Ok(())
            }
            Seen::Wiped { .. } => {
                self.all_return = false;
                Ok(())
            }
            _ => match self.calls.see(observation) {
                Some((_, CallEvent::Invoked(invoked))) => {
                    if let Call::Submit { serial, image, run, .. } = &invoked.what {
                        self.tags.insert(*serial, tag(image).to_owned());
                        if run.is_some() {
                            self.runs.insert(tag(image).to_owned());
                        }
                    }
                    Ok(())
                }
                Some((now, CallEvent::Completed(invoked, Outcome::Operations(listed)))) => {
                    self.events += 1;
                    self.listed(listed, invoked.call, invoked.began, now)
                }
                Some((now, CallEvent::Completed(invoked, Outcome::Done | Outcome::Cancelled(_)))) => {
                    if let Call::Cancel { at, serial } = invoked.what {
                        self.events += 1;
                        self.cancelled(at, serial, invoked.call, now);
                    }
                    Ok(())
                }
                Some((now, CallEvent::Completed(invoked, Outcome::Submitted(at)))) => {
                    if let Call::Submit { serial, .. } = invoked.what {
                        self.record(*at, serial, now);
                    }
                    Ok(())
                }
                _ => Ok(()),
            },
        };
        seen.map_err(|what| unsafe_at(NAME, at_ns, what))
    }

    fn finish(&mut self) -> Result<Verified, Violation> {
        if let Some(what) = self.stuck() {
            let at_ns = self.last.as_ref().map_or(0, |(began, _)| began.at_ns);
            return Err(Violation { promise: Property::Liveness, checker: NAME.into(), at_ns, what });
        }
        Ok(Verified {
            checker: NAME.into(),
            claim: "no sub-operation ran twice at once, and none got stuck".into(),
            events: self.events,
            undecided: 0,
        })
    }
}

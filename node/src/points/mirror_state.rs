//! Turns what the log and the hosts know about a mirror into its state, in words. Pure.
//!
//! Must never: say `mirrored` unless the image has all volumes, the record is in sync, and a home
//! that was asked waits for its mirror.

use bincode::{Decode, Encode};
use longshore_api::overview::words::{bytes, in_words};
use longshore_api::types::{MirrorState, MirrorView};
use longshore_core::NodeId;
use longshore_core::machine::LogTime;
use longshore_model::messages::host_loss::{DOES_NOT_RESPOND, FailoverCommand};
use longshore_model::operations::{Kept, SessionId};
use longshore_model::sessions::*;

use super::mirror::{CopyProgress, CopyView};
use super::way_back::WayBack;

/// The fleet needs some seconds to choose a mirror, create its copy and connect to it.
const CONNECTS_WITHIN_MS: u64 = 30_000;

/// A time of day for people, such as `12:03:07 UTC`, with the date unless that is today's.
pub(crate) fn time_in_words(unix_ms: u64, now_ms: u64) -> String {
    let at =
        |unix_ms: u64| chrono::DateTime::from_timestamp_millis(unix_ms.cast_signed()).unwrap_or_default();
    let time = at(unix_ms);
    let is_today = time.date_naive() == at(now_ms).date_naive();
    time.format(if is_today { "%H:%M:%S UTC" } else { "%Y-%m-%d %H:%M:%S UTC" }).to_string()
}

/// What the log knows about the mirror of a session. Since release 0.30.0.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(crate) struct MirrorFacts {
    pub(crate) session: SessionId,
    pub(crate) is_wanted: bool,
    /// `None`: no container has a volume.
    pub(crate) home: Option<NodeId>,
    /// That of the present generation, without the names of its volumes.
    pub(crate) image: Option<MirroredImage>,
    /// The image has all volumes.
    pub(crate) is_whole: bool,
    /// Of the conversion that is under way.
    pub(crate) conversion: Option<JobProgress>,
    /// If a conversion is needed: why the last one has failed, or why none can begin.
    pub(crate) failure: Option<String>,
    /// For how long `in_sync` has been as it is. Without an image: the session's settings.
    pub(crate) unchanged_ms: u64,
    /// The id and the time of the newest point that a node which responds has.
    pub(crate) point: Option<(PointId, u64)>,
    /// What the home before the last one still has, in words, if that is later than the point.
    pub(crate) former_home: Option<String>,
}

impl MirrorFacts {
    /// A cheap test that spares most sessions [`Self::of`].
    pub(super) fn concern(session: &Session) -> bool {
        session.mirror_setting().is_some() || !session.mirroring.images.is_empty()
    }

    pub(super) fn of(session: &Session, runs: &[&Kept], point: Option<&Point>, now: LogTime) -> Self {
        let is_wanted = session.mirror_setting().is_some();
        let needs_conversion = session.needs_conversion(runs);
        let image = super::Points::mirrored_image(session, runs);
        let failure = if common_home(runs).is_some() {
            session.mirroring.failed_conversion.as_ref().map(|failed| failed.error.clone())
        } else {
            Some(SessionError::Scattered.to_string())
        };
        Self {
            session: session.name.clone(),
            is_wanted,
            home: runs.first().map(|run| run.copies[0].node),
            image: image.map(|image| MirroredImage { volumes: [].into(), ..image.clone() }),
            is_whole: session.whole_image(runs).is_some(),
            conversion: session.job.as_ref().filter(|job| *job.is_conversion).map(|job| job.progress.clone()),
            failure: failure.filter(|_| needs_conversion),
            unchanged_ms: now.0.saturating_sub(image.map_or(session.changed, |image| image.since).0),
            point: point.map(|point| (point.id, point.unix_ms)),
            former_home: None,
        }
    }

    pub(super) fn is_off(&self) -> bool {
        !self.is_wanted && self.image.is_none() && self.conversion.is_none()
    }
}

/// What a host has said about its copy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Answer {
    NotAsked,
    Silent,
    /// It counts as alive, and has not answered in time.
    Late,
    Copy(CopyView),
}

/// The home or the mirror.
#[derive(Debug, Clone)]
pub(super) struct Host {
    pub(super) node: NodeId,
    pub(super) name: String,
    pub(super) is_member: bool,
    pub(super) answer: Answer,
}

impl Host {
    fn copy(&self) -> Option<&CopyView> {
        if let Answer::Copy(view) = &self.answer { Some(view) } else { None }
    }
}

/// All that a view is made of.
#[derive(Debug, Clone)]
pub(super) struct Situation {
    pub(super) facts: MirrorFacts,
    pub(super) home: Option<Host>,
    pub(super) mirror: Option<Host>,
    pub(super) can_mirror: bool,
    pub(super) lacks_a_quorum: bool,
    pub(super) unix_ms: u64,
}

/// The part of a view that depends on its state.
#[derive(Default)]
struct Verdict {
    state: MirrorState,
    headline: String,
    why: Option<String>,
    hint: Option<String>,
    percent: Option<u8>,
    is_pending: bool,
}

impl Verdict {
    fn new(state: MirrorState, headline: impl Into<String>) -> Self {
        Self { state, headline: headline.into(), ..Self::default() }
    }

    fn why(self, why: impl Into<String>) -> Self {
        Self { why: Some(why.into()), ..self }
    }

    fn hint(self, hint: impl Into<String>) -> Self {
        Self { hint: Some(hint.into()), ..self }
    }

    fn pending(self) -> Self {
        Self { is_pending: true, ..self }
    }
}

/// How much of `scale` a part of a whole is.
fn share(part: u64, whole: u64, scale: u8) -> u8 {
    (u128::from(part.min(whole)) * u128::from(scale) / u128::from(whole.max(1))) as u8
}

/// How far the mirror of this home is. The comparison is the first half of a catch-up, and the
/// transfer is the second.
pub(super) fn caught_up_percent(home: &CopyView) -> u8 {
    match home.progress {
        CopyProgress::Alone | CopyProgress::Following => 0,
        CopyProgress::Comparing { done_bytes } => share(done_bytes, home.size_bytes, 50),
        CopyProgress::CatchingUp { missing_bytes } => 99 - share(missing_bytes, home.size_bytes, 49),
        CopyProgress::Mirrored => 100,
    }
}

impl Situation {
    pub(super) fn view(&self) -> MirrorView {
        let Verdict { state, headline, why, hint, percent, is_pending } = self.verdict();
        let image = self.facts.image.as_ref();
        let served = self.home.as_ref().and_then(Host::copy).filter(|copy| copy.is_served);

        let mut view = MirrorView::default();
        view.session = self.facts.session.to_string();
        view.state = state;
        view.summary = why.iter().fold(headline, |headline, why| format!("{headline}: {why}"));
        view.pending = is_pending;
        view.home = self.home.as_ref().map(|host| host.name.clone());
        view.mirror = self.mirror.as_ref().map(|host| host.name.clone());
        view.size_bytes = served.map(|copy| copy.size_bytes).or(image.map(|image| image.size_bytes));
        view.percent = percent;
        view.since_ms = image
            .filter(|image| image.record.in_sync == (state == MirrorState::Mirrored))
            .map(|image| image.since_ms);
        if matches!(state, MirrorState::HomeSilent | MirrorState::HomeInDoubt) {
            view.whole_until_ms = self.whole_until_ms().ok();
        }
        view.why = why;
        view.hint = hint;
        view.cannot_grow = served.and_then(|copy| copy.cannot_grow.clone());
        view
    }

    fn command(&self, words: &str) -> String {
        format!("longshore project {words} {}", self.facts.session)
    }

    /// A host knows its own fault before the log does.
    fn fault_of<'a>(&'a self, host: &'a Host) -> Option<&'a CopyFault> {
        match host.copy() {
            Some(copy) if copy.is_served || copy.fault.is_some() => copy.fault.as_ref(),
            _ => self.facts.image.as_ref()?.fault_of(host.node),
        }
    }

    fn verdict(&self) -> Verdict {
        let facts = &self.facts;
        if facts.is_off() {
            return Verdict::new(MirrorState::Off, "not mirrored")
                .why("its compose file asks for no mirror")
                .hint(
                    "add `x-longshore: {mirror: true}` at the top level of the file, and run `longshore up`",
                );
        }
        let Some(home) = &self.home else {
            return Verdict::new(MirrorState::Waiting, "nothing to mirror").why("no container has data");
        };
        if home.answer == Answer::Silent {
            return self.silent_home(home);
        }
        if let Some(fault) = self.fault_of(home) {
            return self.faulty_home(home, fault);
        }
        if facts.conversion.is_some() || !facts.is_whole || !facts.is_wanted {
            return self.conversion();
        }
        self.replication(home)
    }

    fn conversion(&self) -> Verdict {
        let facts = &self.facts;
        let place = if facts.is_wanted { "into the mirrored image" } else { "back to plain volumes" };
        if let Some(JobProgress { doing, done_bytes, total_bytes, .. }) = &facts.conversion {
            let percent = (*total_bytes > 0).then(|| share(*done_bytes, *total_bytes, 100));
            let mut why = Some(doing.clone()).filter(|doing| !doing.is_empty());
            if let (Some(why), Some(percent)) = (&mut why, percent) {
                *why += &format!(", {percent} %");
            }
            let headline = format!("copying its data {place}");
            return Verdict { why, percent, ..Verdict::new(MirrorState::Converting, headline).pending() };
        }

        if let Some(error) = &facts.failure {
            return Verdict::new(MirrorState::ConversionFailed, format!("cannot copy its data {place}"))
                .why(error)
                .hint("it runs on its present volumes; once the cause is gone, `longshore up` tries again");
        }
        if facts.is_wanted && !self.can_mirror {
            return Verdict::new(MirrorState::Waiting, "not mirrored")
                .why("that takes effect with a second host")
                .hint("`longshore token create` prints the command that adds a host");
        }
        Verdict::new(MirrorState::Waiting, format!("waiting to copy its data {place}"))
            .why("that begins when no deploy, backup or drain is under way")
            .hint(format!("see `{}`", self.command("inspect")))
            .pending()
    }

    fn not_mirrored(&self, why: impl Into<String>) -> Verdict {
        let behind = self.facts.image.as_ref().filter(|image| !image.record.in_sync);
        let since = behind.map(|image| format!(" since {}", time_in_words(image.since_ms, self.unix_ms)));
        Verdict::new(MirrorState::NotMirrored, format!("not mirrored{}", since.unwrap_or_default())).why(why)
    }

    fn is_in_sync(&self) -> bool {
        self.facts.image.as_ref().is_some_and(|image| image.record.in_sync)
    }

    /// A trouble without a known cause, which may only be the beginning of a new link.
    fn unconnected(&self, why: impl Into<String>) -> Verdict {
        let verdict = self.not_mirrored(why);
        if self.is_in_sync() || self.facts.unchanged_ms < CONNECTS_WITHIN_MS {
            let hint = format!("the fleet is connecting the copies; see `{}`", self.command("mirror"));
            return verdict.hint(hint).pending();
        }
        verdict.hint("the fleet keeps trying; `longshore doctor` checks the hosts and their links")
    }

    /// The state of a whole image whose home responds.
    fn replication(&self, home: &Host) -> Verdict {
        let Some(mirror) = &self.mirror else {
            if self.can_mirror {
                return self.unconnected("no other host has a copy yet");
            }
            return self
                .not_mirrored("the fleet has no second host")
                .hint("`longshore token create` prints the command that adds a host");
        };
        let name = &mirror.name;
        if mirror.answer == Answer::Silent {
            return self.not_mirrored(format!("{name} is silent")).hint(format!(
                "bring {name} back; after 5 minutes another host takes its place, if the fleet has one: see \
                 `longshore node ls`"
            ));
        }
        if let Some(fault) = self.fault_of(mirror) {
            return self.faulty_mirror(home, mirror, fault);
        }

        let mirrored = Verdict::new(MirrorState::Mirrored, format!("mirrored on {name}"));
        let copy = match &home.answer {
            Answer::NotAsked if self.is_in_sync() => return mirrored,
            Answer::NotAsked => return self.unconnected(format!("{name} has not caught up")),
            Answer::Copy(copy) if copy.is_served => copy,
            _ => return self.unconnected(format!("the mirror's process on {} does not answer", home.name)),
        };
        let percent = caught_up_percent(copy).min(99);
        let catching_up = |why: String| Verdict {
            percent: Some(percent),
            ..Verdict::new(MirrorState::CatchingUp, format!("catching up, {percent} %")).why(why).pending()
        };
        let doubt = mirror.copy().and_then(|copy| copy.doubt.as_ref());
        match (copy.progress, &copy.trouble, doubt) {
            (CopyProgress::Comparing { .. }, ..) => catching_up(format!("comparing with {name}")),
            (CopyProgress::CatchingUp { missing_bytes }, ..) => {
                catching_up(format!("{name} lacks {}", bytes(missing_bytes)))
            }
            (_, _, Some(doubt)) => self.unconnected(format!("the copy on {name} is in doubt: {doubt}")),
            (_, Some(trouble), _) => self.unconnected(format!("{trouble} ({name})")),
            (CopyProgress::Mirrored, ..) if self.is_in_sync() => mirrored,
            (CopyProgress::Mirrored, ..) => catching_up(format!("recording that {name} is in sync")),
            (CopyProgress::Alone | CopyProgress::Following, ..) => {
                self.unconnected(format!("{} is connecting to {name}", home.name))
            }
        }
    }

    fn faulty_mirror(&self, home: &Host, mirror: &Host, fault: &CopyFault) -> Verdict {
        let name = &mirror.name;
        let why = &fault.why;
        match fault.kind {
            CopyFaultKind::Host => self
                .not_mirrored(format!("{name} cannot keep a copy: {why}"))
                .hint(format!("mend {name}, or add another host; `longshore doctor` tries a mount on each")),
            CopyFaultKind::Lost => self
                .not_mirrored(format!("the copy on {name} is lost: {why}"))
                .hint(format!("the fleet makes a new copy; see `{}`", self.command("mirror")))
                .pending(),
            CopyFaultKind::Doubted => {
                self.not_mirrored(format!("the copy on {name} is in doubt: {why}")).hint(format!(
                    "both copies are kept; if the data on {} is right, `{} --renew` replaces that on {name}; \
                     if not, restore one of the backups that `longshore point ls {}` lists",
                    home.name,
                    self.command("mirror"),
                    self.facts.session
                ))
            }
        }
    }

    /// Until when the mirror has every synced write, or why it cannot take over.
    fn whole_until_ms(&self) -> Result<u64, String> {
        let mirror = self.mirror.as_ref().ok_or("it has no mirror")?;
        let problem = match (&mirror.answer, self.fault_of(mirror)) {
            (Answer::Silent | Answer::Late, _) => DOES_NOT_RESPOND.to_owned(),
            (_, Some(CopyFault { why, .. })) | (Answer::Copy(CopyView { doubt: Some(why), .. }), _) => {
                format!("cannot be used ({why})")
            }
            (Answer::Copy(CopyView { whole_until_ms: Some(until_ms), .. }), _) => return Ok(*until_ms),
            (Answer::Copy(CopyView { is_served: true, .. }), _) => "has not finished catching up".to_owned(),
            (Answer::Copy(_), _) => "is not running".to_owned(),
            (Answer::NotAsked, _) => "may have later writes than a backup".to_owned(),
        };
        Err(format!("its mirror on {} {problem}", mirror.name))
    }

    /// What is left without the home: the mirror and the newest point, with their ages.
    pub(super) fn offers(&self) -> String {
        let age = |unix_ms: u64| in_words(self.unix_ms.saturating_sub(unix_ms));
        let mirror = self.whole_until_ms().map(|until_ms| {
            let name = self.mirror.as_ref().map_or("", |host| &host.name);
            let time = time_in_words(until_ms, self.unix_ms);
            let exception = if self.facts.is_whole { "" } else { ", but lacks a new volume" };
            format!("{name} has every write until {time} ({} ago){exception}", age(until_ms))
        });
        let point = match self.facts.point {
            Some((_, unix_ms)) => format!("the newest backup is {} old", age(unix_ms)),
            None => "no host that responds has a backup".to_owned(),
        };
        match (mirror, &self.facts.former_home) {
            (Err(why), Some(former_home)) => format!("{why}; {point}; {former_home}"),
            (Ok(mirror) | Err(mirror), _) => format!("{mirror}; {point}"),
        }
    }

    /// The command that goes on with the newest of these offers.
    pub(super) fn failover(&self) -> Option<FailoverCommand> {
        let plain = FailoverCommand::new(&self.facts.session);
        match (self.whole_until_ms().ok(), self.facts.point) {
            (Some(until_ms), Some((point, unix_ms))) if unix_ms > until_ms => Some(plain.at_point(point)),
            (Some(_), _) => Some(plain),
            (None, point) => point.map(|(point, _)| plain.at_point(point)),
        }
    }

    fn silent_home(&self, home: &Host) -> Verdict {
        let name = &home.name;
        let hint = match self.failover() {
            None if !home.is_member => {
                "bring back a host with its mirror or a backup: see `longshore node ls`".to_owned()
            }
            Some(command) if !home.is_member => {
                let command = FailoverCommand { confirmed_off: true, ..command };
                format!("{name} was removed: make sure that it is off, and run `{command}`")
            }
            None => format!("bring {name} back: no other host that responds can take over"),
            Some(_) if self.lacks_a_quorum => {
                format!("bring {name} back; or switch it off, and run `{}`", WayBack::Recovery)
            }
            Some(command) => {
                let command = FailoverCommand { confirmed_off: true, ..command };
                let by_hand = format!("bring {name} back; or switch it off, and run `{command}`");
                if self.facts.image.as_ref().is_some_and(|image| image.record.may_promote()) {
                    format!("wait for the automatic failover; if `longshore status` shows none, {by_hand}")
                } else {
                    by_hand
                }
            }
        };
        Verdict::new(MirrorState::HomeSilent, format!("{name} {DOES_NOT_RESPOND}"))
            .why(self.offers())
            .hint(hint)
    }

    fn faulty_home(&self, home: &Host, fault: &CopyFault) -> Verdict {
        let name = &home.name;
        let mut ways = Vec::from_iter(self.failover().map(|command| {
            let data = if command.point.is_some() { "the backup" } else { "the mirror" };
            format!("`{command}` goes on with {data}")
        }));
        let headline = match fault.kind {
            CopyFaultKind::Host => {
                ways.insert(0, format!("mend {name}"));
                format!("{name} cannot mount its copy")
            }
            CopyFaultKind::Lost => format!("the copy on {name} is lost"),
            CopyFaultKind::Doubted => {
                let trust = self.command("mirror");
                ways.push(format!("`{trust} --trust` accepts the copy on {name}, and deletes the mirror's"));
                format!("the copy on {name} is in doubt")
            }
        };
        if ways.is_empty() {
            ways.push("bring back a host with its mirror or a backup: see `longshore node ls`".to_owned());
        }
        Verdict::new(MirrorState::HomeInDoubt, headline)
            .why(format!("{}; {}", fault.why, self.offers()))
            .hint(ways.join("; or "))
    }
}

#[cfg(test)]
#[path = "mirror_state_tests.rs"]
mod tests;

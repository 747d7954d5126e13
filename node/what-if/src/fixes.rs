//! Finds the command for a finding. Each is applied to a copy, and counts only if the finding goes.

use std::cmp::Reverse;
use std::time::Duration;

use longshore_api::config::units::format_duration;
use longshore_api::types::{Comeback, FindingKind, ForecastFinding, WhatIfEvent};
use longshore_core::NodeId;
use longshore_model::rehearsal::Rehearsal;
use longshore_model::sessions::*;

use crate::course::Course;
use crate::findings::Limits;
use crate::fleet::Application;
use crate::outcome::Outcome;
use crate::situation::Situation;
use crate::timing::NOTICE_MS;

const MINUTE_MS: u64 = 60_000;
pub(crate) const USUAL: PointPolicy =
    PointPolicy { every_ms: 15 * MINUTE_MS, keep_ms: 24 * 60 * MINUTE_MS, consistency: Consistency::Pause };
/// Most points that a proposed schedule keeps.
const KEPT_MAX: u64 = 720;

/// Settings for a session. Without any, it is a new point.
#[derive(Clone, Copy, Default, PartialEq)]
struct Fix {
    policy: Option<PointPolicy>,
    max_loss_ms: Option<u64>,
    is_warm: bool,
    wait_ms: Option<u64>,
}

fn typed(ms: u64) -> String {
    if ms == USUAL.keep_ms { "24h".to_owned() } else { format_duration(Duration::from_millis(ms)) }
}

impl Fix {
    fn command(self, name: &str) -> String {
        if self == Self::default() {
            return format!("longshore point create {name}");
        }
        let points = self.policy.map(|it| {
            let consistency = match it.consistency {
                Consistency::Pause => "",
                Consistency::Stop => " --consistency stop",
                Consistency::Clone => " --consistency clone",
            };
            format!(" --points every={},keep={}{consistency}", typed(it.every_ms), typed(it.keep_ms))
        });
        let failover = self.max_loss_ms.map(|ms| format!(" --failover auto --max-loss {}", typed(ms)));
        let wait = self.wait_ms.map(|ms| format!(" --wait {}", typed(ms)));
        let options = [points, failover, wait, self.is_warm.then(|| " --standby warm".to_owned())];
        format!("longshore project set {name}{}", String::from_iter(options.into_iter().flatten()))
    }

    /// The application once the command has taken effect. `None`: it would be refused.
    fn applied(self, today: &Situation<'_>, application: &Application) -> Option<Application> {
        let mut course = Course::new(today, application);
        let update = SessionUpdate { policy: self.policy.map(Some), ..SessionUpdate::default() };
        let change = match self.max_loss_ms {
            Some(_) => SessionChange::UpdateWithFailover { update, max_loss_ms: self.max_loss_ms },
            None => SessionChange::Update(update),
        };
        course.copy.change_session(change).ok()?;
        if let Some(wait_ms) = self.wait_ms {
            course.copy.change_session(SessionChange::Failover(FailoverChange::SetWait { wait_ms })).ok()?;
        }
        if self.max_loss_ms == Some(NO_LOSS_MS) {
            ready_mirror(&mut course.copy)?;
        }
        course.take_point().ok()?;
        course.copy.unix_ms += application.clock_lead_ms();
        let copy = if self.is_warm { warmed(&course)? } else { course.copy };
        Some(Application { copy, ..application.clone() })
    }
}

/// What the home does for automatic failover: it sets that mode, and confirms its mirror again.
fn ready_mirror(copy: &mut Rehearsal) -> Option<()> {
    for change in [RecordChange::SetMode(Mode::Automatic), RecordChange::InSync] {
        let image = copy.session()?.whole_image(&copy.stateful())?;
        let proposal = Proposal { version: image.record.version, change };
        let propose = MirrorChange::Propose { image: image.id(), proposal };
        copy.change_session(SessionChange::Mirror(propose)).ok()?;
    }
    Some(())
}

fn warmed(course: &Course<'_>) -> Option<Rehearsal> {
    let (copy, mut session) = (&course.copy, course.copy.session()?.clone());
    let at = session.newest()?.clone();
    let node = course.fail_over_to(&at)?.target?;
    session.backup.warm =
        Some(WarmStandby { node, volumes: Default::default(), at: Some(at), applying: None });
    let warm = Rehearsal::new(session, copy.project().cloned(), copy.runs().cloned().collect(), copy.at.time);
    Some(Rehearsal { unix_ms: copy.unix_ms, at: copy.at, ..warm })
}

/// Whether `node rm` would need `--force` after the event, which gives up this application's data.
fn has_data_only_on(situation: &Situation<'_>, application: &Application, node: NodeId) -> bool {
    let copy = &application.copy;
    let has_volumes = copy.stateful().iter().any(|run| run.tied_to(node).next().is_some());
    let is_last_holder = |point: &Point| point.is_only_on(node, |it| situation.is_left(it));
    copy.session().is_some_and(|it| it.points.iter().any(is_last_holder))
        || has_volumes && Outcome::of(situation, application).view.comeback != Comeback::ByItself
}

impl Outcome<'_> {
    /// The smallest changes first.
    fn possible_fixes(&self, limits: &Limits) -> Vec<Fix> {
        let Course { situation: &Situation { fleet, kind, .. }, application, .. } = self.course;
        let Some(home) = application.home().filter(|it| !fleet.silent.contains(it)) else {
            return Vec::new();
        };
        let present = application.copy.session().and_then(|it| it.policy);
        // No setting should make up for clocks that are further apart.
        let clocks_ms = application.clock_lead_ms().min(MINUTE_MS);
        // With a tight limit, the containers stop as early as with the shortest wait.
        let usual_stop_ms = fleet.term(&Session::named(application.copy.name.clone()), home).stop_ms();
        let is_tight = limits.max_loss_ms.is_some_and(|ms| ms < usual_stop_ms + MINUTE_MS);
        let has_own_lease = fleet.timings.get(&home).is_none_or(|it| it.is_explicit);
        let stop_ms = if is_tight && !has_own_lease { *WAIT_MS.start() } else { usual_stop_ms };
        let slack_ms = application.point_delay_ms() + clocks_ms + stop_ms + NOTICE_MS;
        let mut wanted = present.unwrap_or(USUAL);
        if let Some(room_ms) =
            limits.max_loss_ms.map(|it| it.saturating_sub(slack_ms)).filter(|it| *it < wanted.every_ms)
        {
            let unit_ms = if room_ms > 2 * MINUTE_MS { MINUTE_MS } else { EVERY_MIN_MS };
            wanted.every_ms = (room_ms / unit_ms).max(1) * unit_ms;
            wanted.keep_ms = wanted.keep_ms.min(wanted.every_ms * KEPT_MAX);
        }
        let points = Fix { policy: Some(wanted).filter(|it| present != Some(*it)), ..Fix::default() };
        let enough_ms = (wanted.every_ms + slack_ms.max(wanted.every_ms / 3)).next_multiple_of(MINUTE_MS);
        let max_loss_ms = enough_ms.min(limits.max_loss_ms.unwrap_or(u64::MAX));
        let may_fail_over =
            fleet.can_fail_over && !fleet.unguarded.contains(&home) && kind != WhatIfEvent::Drain;
        let failover = Fix { max_loss_ms: Some(max_loss_ms), ..points };
        let mut all = vec![points];
        let is_manual = application.copy.session().is_some_and(|it| it.failover.is_none());
        if may_fail_over && is_manual && self.course.surviving_mirror().is_some() {
            all.extend([Fix::default(), points].map(|fix| Fix { max_loss_ms: Some(NO_LOSS_MS), ..fix }));
        }
        all.extend((may_fail_over && max_loss_ms > wanted.every_ms).then_some(failover));
        if limits.max_down_ms.is_some() {
            all.push(Fix { is_warm: true, ..points });
            // Last, since a shorter wait lets shorter troubles lose writes.
            let hasty = Vec::from_iter(all.iter().map(|fix| Fix { wait_ms: Some(*WAIT_MS.start()), ..*fix }));
            all.extend(hasty);
        }
        all
    }

    pub(crate) fn add_fixes(&self, findings: &mut [ForecastFinding], today: &Situation<'_>, limits: &Limits) {
        let Course { situation, application, .. } = self.course;
        let tried = self.possible_fixes(limits).into_iter().filter_map(|fix| {
            let left = Outcome::of(situation, &fix.applied(today, application)?).findings(limits);
            let has = |kind| left.iter().any(|it| it.kind == kind);
            let goes = |kind: &FindingKind| {
                !(has(*kind) || *kind >= FindingKind::StaysDown && has(FindingKind::MayStayDown))
            };
            Some((fix, Vec::from_iter(findings.iter().map(|it| it.kind).filter(goes))))
        });
        let (best, removed) = tried.min_by_key(|(_, removed)| Reverse(removed.len())).unwrap_or_default();
        for it in findings {
            if removed.contains(&it.kind) {
                (it.now, it.lacks) = (Some(best.command(application.copy.name.as_str())), None);
            }
            if matches!(it.kind, FindingKind::StaysDown | FindingKind::MayStayDown)
                && situation.kind == WhatIfEvent::Dies
            {
                it.afterwards = self.way_back();
            }
        }
    }

    /// Without a majority, the finding about that has the command.
    fn way_back(&self) -> Option<String> {
        let (Course { situation, application, .. }, name) = (&self.course, &self.view.name);
        situation.lost_groups.is_empty().then_some(())?;
        let returns = |outcome: Outcome<'_>| outcome.view.comeback != Comeback::WhenYouAct;
        // Its data fails over by itself, and its other services wait for the removal.
        let is_exclusive = application.copy.project().is_some_and(|it| it.is_exclusive());
        if is_exclusive && self.course.target.is_some() {
            return Some(format!("longshore node rm {}", situation.hosts.name(application.home()?)));
        }
        if let Some(promotion) = self.course.promotion() {
            let mut course = Course::new(situation, application);
            course.restore(promotion);
            let waiver = if course.comeback(None).needs_waiver() { " --without-paths" } else { "" };
            return returns(Outcome::after(course))
                .then(|| format!("longshore project failover {name} --confirmed-off{waiver}"));
        }
        if let Some(point) = self.surviving_point() {
            let mut course = Course::new(situation, application);
            course.restore(course.fail_over_to(point)?);
            let is_usual =
                application.copy.session()?.point_on(|it| situation.hosts.states.contains_key(&it))
                    == Some(point);
            let choice = if is_usual { String::new() } else { format!(" --point {}", point.id) };
            let waiver = if course.comeback(Some(point)).needs_waiver() { " --without-paths" } else { "" };
            return returns(Outcome::after(course))
                .then(|| format!("longshore project failover {name}{choice} --confirmed-off{waiver}"));
        }
        let (node, mut removed) =
            (application.copy.project().filter(|it| it.is_exclusive())?.home?, (*situation).clone());
        removed.hosts.states.remove(&node);
        removed.hosts.away_ms.remove(&node)?;
        let is_refused = situation.fleet.applications.iter().any(|it| has_data_only_on(situation, it, node));
        (!is_refused && returns(Outcome::of(&removed, application)))
            .then(|| format!("longshore node rm {}", situation.hosts.name(node)))
    }
}

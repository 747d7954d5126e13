//! What `what-if` says happens: the same services stop, return where and when it says, and lose no
//! more. Its fixes work.

use std::collections::BTreeSet;

use longshore_api::types::{Comeback, FindingKind, Forecast, WhatIfEvent};

use super::exemptions::Exemptions;
use super::unsafe_at;
use crate::observation::applications::AppEvent;
use crate::observation::exemptions::{Excused, Reason};
use crate::observation::{Checker, Observation, Seen, Verified, Violation};
use crate::story::{OPEN, Stay, Story, gaps};

const NAME: &str = "forecast";

/// Checks that a failure has the effects that `what-if` has forecast.
#[derive(Debug, Default)]
pub struct Forecasts {
    story: Story,
    /// With the time of its event.
    told: Option<(Forecast, i64)>,
    checked: u64,
    exemptions: Exemptions,
}

fn same<T: PartialEq + std::fmt::Debug>(what: &str, told: T, seen: T) -> Result<(), String> {
    if told == seen { Ok(()) } else { Err(format!("{what}: the forecast says {told:?}, and it is {seen:?}")) }
}

impl Forecasts {
    fn judge(&self, project: &str, forecast: &Forecast, at: i64) -> Result<(), String> {
        let told = forecast.projects.iter().find(|it| it.name == project).cloned().unwrap_or_default();
        let is_taken = |it: &Stay| forecast.hosts.contains(&format!("h{}", it.host));
        let left = || {
            self.story.stays_of(project).filter(|it| forecast.event == WhatIfEvent::Drain || !is_taken(it))
        };
        let services = BTreeSet::from_iter(self.story.stays_of(project).map(|it| &it.service.1));
        let gaps_of = |name: &String| gaps(left().filter(|it| it.service.1 == *name), at);
        let stopped = Vec::from_iter(services.into_iter().filter(|it| !gaps_of(it).is_empty()));
        same("the services that stop", &Vec::from_iter(&told.stopped), &stopped)?;
        let all = Vec::from_iter(stopped.iter().flat_map(|it| gaps_of(it)));
        let stays_down = all.iter().any(|(_, to)| *to == OPEN);
        if told.comeback != Comeback::Perhaps {
            same("whether it stays down", told.comeback == Comeback::WhenYouAct, stays_down)?;
        }
        if forecast.event == WhatIfEvent::Drain {
            let stays = forecast
                .findings
                .iter()
                .any(|it| it.kind == FindingKind::StaysBehind && it.project.as_deref() == Some(project));
            same("whether it stays behind", stays, left().any(|it| it.to == OPEN && is_taken(it)))?;
        }
        let (possible, new) = (
            [told.hosts, told.other_hosts].concat(),
            left().filter(|it| !stays_down && it.from > at && it.to == OPEN),
        );
        let mut hosts = new
            .filter(|it| stopped.is_empty() || stopped.contains(&&it.service.1))
            .map(|it| format!("h{}", it.host));
        if let Some(host) = hosts.find(|it| !possible.contains(it)) {
            return Err(format!("it returns on {host}, and the forecast names {possible:?}"));
        }
        let longest = all.iter().max_by_key(|(from, to)| to.abs_diff(*from)).filter(|_| !stays_down);
        let Some((&(from, to), told_ms)) = longest.zip(told.down_ms) else { return Ok(()) };
        let returned = left().find(|it| it.from == to).expect("a start has ended the outage");
        self.judge_time(returned, from.unsigned_abs(), told_ms)
    }

    /// The time of a forecast is an estimate. Half of it and twice as much are excused.
    fn judge_time(&self, returned: &Stay, stopped: u64, [least, most]: [u64; 2]) -> Result<(), String> {
        let ms = returned.from.unsigned_abs() - stopped;
        if (least..=most).contains(&ms) {
            return Ok(());
        }
        let (reason, span) = if ms < least {
            (Reason::EarlyReturn, stopped + least / 2..=stopped + least)
        } else {
            (Reason::LateReturn, stopped + most..=stopped + 2 * most)
        };
        let project = &returned.service.0;
        self.exemptions.grant(reason, returned.host, project, span);
        if self.exemptions.excuses(reason, returned.host, project, stopped + ms) {
            return Ok(());
        }
        Err(format!("it is down for {ms} ms, not for {least} to {most}"))
    }

    fn judge_losses(&self, forecast: &Forecast) -> Result<(), String> {
        self.story.losses.iter().try_for_each(|loss| {
            let (name, ms) = (&loss.service.0, loss.to.abs_diff(loss.from));
            let bound = forecast
                .projects
                .iter()
                .find(|it| it.name == *name)
                .and_then(|it| it.loss_max_ms.or(it.loss_ms));
            if Some(ms) <= bound {
                Ok(())
            } else {
                Err(format!("{name} has lost the writes of {ms} ms, and the bound is {bound:?}"))
            }
        })
    }
}

impl Checker for Forecasts {
    fn name(&self) -> &'static str {
        NAME
    }

    fn see(&mut self, observation: &Observation) -> Result<(), Violation> {
        self.story.see(observation);
        let Seen::App(event) = &observation.seen else { return Ok(()) };
        let judged = match (event, &self.told) {
            (AppEvent::Foretold(forecast), _) => {
                self.told = Some((*forecast.clone(), (observation.at_ns / 1_000_000) as i64));
                return Ok(());
            }
            (AppEvent::Watched, Some((forecast, at))) => {
                self.story.projects().into_iter().try_for_each(|name| {
                    self.judge(name, forecast, *at)
                        .map_err(|what| format!("{name}: {what} (if {})", forecast.title))
                })
            }
            (AppEvent::Unreadable(groups), Some((forecast, _))) => {
                same("the groups without a majority", &forecast.lost_groups, groups)
            }
            (AppEvent::Wrote { is_first: true, .. }, Some((forecast, _))) => self.judge_losses(forecast),
            (AppEvent::Followed(typed), _) => typed.clone().map(drop),
            _ => return Ok(()),
        };
        self.checked += 1;
        judged.map_err(|what| unsafe_at(NAME, observation.at_ns, what))
    }

    fn excused(&self) -> Vec<Excused> {
        self.exemptions.used_by(NAME)
    }

    fn finish(&mut self) -> Result<Verified, Violation> {
        let claim = self.told.as_ref().map(|(it, _)| it.summary.clone()).unwrap_or_default();
        Ok(Verified { checker: NAME.into(), claim, events: self.checked, undecided: 0 })
    }
}

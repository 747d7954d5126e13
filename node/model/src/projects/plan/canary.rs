//! Keeps the first container of a new version on trial while it gets a share of the requests.

use super::gate::Gate;
use super::{Lineup, Placed, Planner, SeenContainer};
use crate::projects::{Canary, CanaryRules, Cause, Phase, Requests, Step};

/// Fewer errors in a minute are chance.
const ERRORS_MIN: u32 = 5;

fn per_mille(errors: u64, answered: u64) -> u64 {
    errors * 1_000 / answered.max(1)
}

impl<'a> Planner<'a> {
    /// For a container that has passed the health gate.
    pub(super) fn judge_canary(
        &mut self,
        lineup: &Lineup<'a>,
        placed: &Placed<'a>,
        seen: Option<&SeenContainer>,
    ) -> Gate {
        let (name, now) = (&lineup.service.name, self.info.now);
        let is_first = lineup.new.iter().all(|it| it.trial.is_some_and(|trial| trial.is_hidden));
        // That version has served before, and its user is in a hurry.
        let cause = self.project.deploy_entry(self.project.revision).map(|it| &it.cause);
        let is_known = matches!(cause, Some(Cause::Rollback { .. } | Cause::Restart));
        let is_due =
            self.project.phase == Phase::Deploying && is_first && !lineup.old.is_empty() && !is_known;
        let (Some(rules), Some(seen), true) = (&lineup.service.web.canary, seen, is_due) else {
            return Gate::Passed;
        };
        if lineup.new[0].id != placed.id {
            return Gate::Pending("waits for its canary".to_owned());
        }
        let known = self.project.canaries.get(name).copied().filter(|it| it.copy == placed.id);
        let mut canary =
            Canary { copy: placed.id, step: 0, since: now, total: seen.requests.total, idle_steps: 0 };
        if let Some(known) = known {
            if let Some(verdict) = self.compare_errors(lineup, rules, (known.step, *seen.requests)) {
                return verdict;
            }
            let idle_steps = known.idle_steps + u8::from(canary.total == known.total);
            canary = if now.0 < known.since.0 + rules.each_ms {
                known
            } else {
                Canary { step: known.step + 1, idle_steps, ..canary }
            };
        }
        self.plan.steps.extend((known != Some(canary)).then(|| Step::Canary(name.clone(), canary)));
        rules.steps.get(usize::from(canary.step)).map_or(Gate::Passed, |percent| {
            Gate::Pending(format!(
                "serves {percent} % of the clients for {} s, as a canary",
                rules.each_ms / 1_000
            ))
        })
    }

    /// `None`: the canary is no worse than the old version.
    fn compare_errors(
        &mut self,
        lineup: &Lineup<'a>,
        rules: &CanaryRules,
        (step, own): (u8, Requests),
    ) -> Option<Gate> {
        longshore_core::mutant!("ignore-the-errors-of-a-canary" => return None);
        if own.errors < ERRORS_MIN {
            return None;
        }
        let old = Vec::from_iter(lineup.old.iter().filter_map(|old| Some(*self.container_of(old)?.requests)));
        if lineup.old.iter().any(|old| self.plan.look.contains(&old.copy.node)) {
            return Some(Gate::Pending("is compared with its old version".to_owned()));
        }
        let usual = per_mille(
            old.iter().map(|it| u64::from(it.errors)).sum(),
            old.iter().map(|it| u64::from(it.answered)).sum(),
        );
        let Requests { errors, answered, .. } = own;
        let is_worse = per_mille(errors.into(), answered.into()) > usual + u64::from(rules.errors_max);
        let (step, percent) = (step + 1, usual as f64 / 10.0);
        is_worse.then(|| {
            Gate::Failed(format!(
                "has failed {errors} of {answered} requests in step {step} of its canary; \
                 the old version fails {percent} %"
            ))
        })
    }
}

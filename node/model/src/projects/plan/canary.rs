//! Keeps the first container of a new version on trial while it gets a share of the requests.

use longshore_core::machine::LogTime;

use super::gate::Gate;
use super::{Lineup, Placed, Planner, SeenContainer};
use crate::projects::{Canary, CanaryRules, Cause, Phase, Requests, Step};

/// Fewer errors in a minute are chance.
const ERRORS_MIN: u32 = 5;

fn per_mille(errors: u64, answered: u64) -> u64 {
    errors * 1_000 / answered.max(1)
}

/// Moves a canary to its next step (its next share of the clients) if the present step's time is
/// over. Otherwise returns it unchanged. `total`: the requests that its container has had.
fn advanced(canary: Canary, rules: &CanaryRules, now: LogTime, total: u64) -> Canary {
    if now.0 < canary.since.0 + rules.each_ms {
        return canary;
    }
    let had_no_requests = total == canary.total;
    let idle_steps = canary.idle_steps + u8::from(had_no_requests);
    Canary { step: canary.step + 1, since: now, total, idle_steps, ..canary }
}

impl<'a> Planner<'a> {
    /// The last stage of the health gate, for a container that is healthy and listens. The first
    /// new container is the *canary*: it serves the share of the clients that each step sets, and
    /// passes after the last step. The other new containers wait for it.
    pub(super) fn judge_canary(
        &mut self,
        lineup: &Lineup<'a>,
        placed: &Placed<'a>,
        seen: Option<&SeenContainer>,
    ) -> Gate {
        let (Some(rules), Some(seen)) = (&lineup.service.web.canary, seen) else { return Gate::Passed };
        if !self.needs_canary(lineup) {
            return Gate::Passed;
        }
        let is_canary = lineup.new[0].id == placed.id;
        if !is_canary {
            return Gate::Pending("waits for its canary".to_owned());
        }

        let name = &lineup.service.name;
        let now = self.info.now;
        let on_record = self.project.canaries.get(name).copied().filter(|canary| canary.copy == placed.id);
        let canary = match on_record {
            None => {
                Canary { copy: placed.id, step: 0, since: now, total: seen.requests.total, idle_steps: 0 }
            }
            Some(canary) => {
                if let Some(verdict) = self.compare_errors(lineup, rules, canary.step, *seen.requests) {
                    return verdict;
                }
                advanced(canary, rules, now, seen.requests.total)
            }
        };
        if on_record != Some(canary) {
            self.plan.steps.push(Step::Canary(name.clone(), canary));
        }

        // Beyond the last step, the canary has passed.
        let Some(percent) = rules.steps.get(usize::from(canary.step)) else { return Gate::Passed };
        Gate::Pending(format!(
            "serves {percent} % of the clients for {} s, as a canary",
            rules.each_ms / 1_000
        ))
    }

    /// Whether a deploy replaces an old version, and no container of the new one serves yet.
    fn needs_canary(&self, lineup: &Lineup<'a>) -> bool {
        let project = self.project;
        // After a rollback or a restart the version has served before, and its user is in a hurry.
        let cause = project.deploy_entry(project.revision).map(|entry| &entry.cause);
        let has_served_before = matches!(cause, Some(Cause::Rollback { .. } | Cause::Restart));

        // A hidden container gets no regular connections yet.
        let is_first = lineup.new.iter().all(Placed::is_hidden);
        project.phase == Phase::Deploying && is_first && !lineup.old.is_empty() && !has_served_before
    }

    /// Compares the error rate of the canary's `requests` with that of the old containers. `None`:
    /// the canary may go on, since it has few errors, or is within the allowed margin. `Pending`: a
    /// host of an old container has yet to answer.
    fn compare_errors(
        &mut self,
        lineup: &Lineup<'a>,
        rules: &CanaryRules,
        step: u8,
        requests: Requests,
    ) -> Option<Gate> {
        // Planted bug: a canary passes however many requests it fails.
        longshore_core::mutant!("ignore-the-errors-of-a-canary" => return None);
        let Requests { errors, answered, .. } = requests;
        if errors < ERRORS_MIN {
            return None;
        }

        let mut old_errors = 0;
        let mut old_answered = 0;
        for old in &lineup.old {
            if let Some(seen) = self.container_of(old) {
                old_errors += u64::from(seen.requests.errors);
                old_answered += u64::from(seen.requests.answered);
            }
        }
        // `container_of` has made the plan ask each host that has not answered yet.
        if lineup.old.iter().any(|old| self.awaits_answer(old.copy.node)) {
            return Some(Gate::Pending("is compared with its old version".to_owned()));
        }

        let old_per_mille = per_mille(old_errors, old_answered);
        let margin_per_mille = u64::from(rules.errors_max);
        if per_mille(errors.into(), answered.into()) <= old_per_mille + margin_per_mille {
            return None;
        }
        let step_number = step + 1;
        let old_percent = old_per_mille as f64 / 10.0;
        Some(Gate::Failed(format!(
            "has failed {errors} of {answered} requests in step {step_number} of its canary; \
             the old version fails {old_percent} %"
        )))
    }
}

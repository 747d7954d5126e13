//! Reduces a failing plan: removes faults and commands, then simplifies the rest, as long as the
//! same rule is still broken for the same project.
//!
//! Faults are removed in halves, quarters and so on, and finally one by one (delta debugging:
//! Zeller and Hildebrandt, 2002). Since random streams are independent, the rest of the run changes
//! as little as possible.

use futures_util::StreamExt;
use futures_util::future::LocalBoxFuture;

use super::simpler::{self, Change};
use crate::observation::Violation;
use crate::plan::Plan;
use crate::plan::fair::check_fairness;

/// With more faults left, each removal is also tried with other seeds: it changes who leads.
const FEW_FAULTS: usize = 5;
const OTHER_SEEDS: u64 = 2;
/// So many words of a violation tell its rule. Those about registers go on with a history.
const RULE_WORDS: usize = 4;
const RULE_WORDS_FOR_A_PROJECT: usize = 10;

/// What makes two violations the same.
#[derive(Debug, Clone, PartialEq)]
pub struct Signature {
    checker: String,
    project: Option<String>,
    rule: Vec<String>,
}

impl Signature {
    pub fn of(Violation { checker, what, .. }: &Violation, plan: &Plan) -> Self {
        let names = simpler::names(plan);
        let project = what
            .split([' ', '/', ':', ',', '`'])
            .find(|word| names.iter().any(|it| it == word))
            .map(str::to_owned);
        let words = what
            .split_whitespace()
            .filter(|word| !word.contains(|it: char| it.is_ascii_digit() || it == '/'));
        let rule = words
            .take(if project.is_some() { RULE_WORDS_FOR_A_PROJECT } else { RULE_WORDS })
            .map(str::to_owned)
            .collect();
        Self { checker: checker.clone(), project, rule }
    }
}

/// Runs plans.
pub trait FailureTest {
    /// Whether it fails as before. Several may be under way.
    fn fails<'a>(&'a self, plan: &'a Plan) -> LocalBoxFuture<'a, bool>;
    /// This one is the smallest so far.
    fn keep(&self, plan: &Plan);
}

/// Reduces the plan of a failed run. The result does not depend on `jobs`.
///
/// A fair plan stays fair, since an unfair one would fail for another reason.
pub async fn shrink(plan: &Plan, violation: Option<&Violation>, test: &dyn FailureTest, jobs: usize) -> Plan {
    let mut search =
        Search { best: plan.clone(), was_fair: check_fairness(plan).is_ok(), passed: Vec::new(), test, jobs };
    if let Some(violation) = violation {
        // Faults count from the formation of the fleet, and violations from the start of the run.
        let (seen_ms, project) = (violation.at_ns / 1_000_000, Signature::of(violation, plan).project);
        let earlier: Change = Box::new(move |plan| plan.faults.retain(|it| it.at_ms <= seen_ms));
        let alone: Change = Box::new(move |plan| {
            simpler::keep_projects(plan, |name| project.as_ref().is_none_or(|it| it == name))
        });
        search.apply(vec![earlier, alone]).await;
    }
    search.remove_faults().await;
    search.apply(simpler::changes(&search.best)).await;
    search.best
}

struct Search<'a> {
    best: Plan,
    was_fair: bool,
    /// No plan runs twice.
    passed: Vec<Plan>,
    test: &'a dyn FailureTest,
    jobs: usize,
}

impl Search<'_> {
    /// Keeps each change, in their order, after which the plan still fails. Returns whether any.
    async fn apply(&mut self, changes: Vec<Change>) -> bool {
        let mut from = 0;
        while let Some((at, plan)) = self.first_failing(&changes[from..]).await {
            self.test.keep(&plan);
            (self.best, from) = (plan, from + at + 1);
        }
        from > 0
    }

    async fn first_failing(&mut self, changes: &[Change]) -> Option<(usize, Plan)> {
        let mut plans = Vec::from_iter(changes.iter().enumerate().map(|(at, change)| {
            let mut plan = self.best.clone();
            change(&mut plan);
            (at, plan)
        }));
        plans.dedup_by(|a, b| a.1 == b.1);
        plans.retain(|(_, it)| *it != self.best && !self.passed.contains(it));
        plans.retain(|(_, it)| it.check().is_ok() && (!self.was_fair || check_fairness(it).is_ok()));
        let test = self.test;
        let mut runs = futures_util::stream::iter(plans)
            .map(|it| async move { (test.fails(&it.1).await, it) })
            .buffered(self.jobs);
        loop {
            match runs.next().await? {
                (true, found) => return Some(found),
                (false, (_, plan)) => self.passed.push(plan),
            }
        }
    }

    /// The last ones first: that leaves the run as it was until then.
    async fn remove_chunks(&mut self, size: usize, seeds: std::ops::RangeInclusive<u64>) -> bool {
        let mut changes: Vec<Change> = Vec::new();
        for (chunk, seed) in
            self.best.faults.rchunks(size).flat_map(|it| seeds.clone().map(|seed| (it.to_vec(), seed)))
        {
            changes.push(Box::new(move |plan| {
                if plan.faults.extract_if(.., |it| chunk.contains(it)).count() > 0 {
                    plan.seed = plan.seed.wrapping_add(seed);
                }
            }));
        }
        self.apply(changes).await
    }

    async fn remove_faults(&mut self) {
        let mut size = self.best.faults.len();
        while size > 1 {
            self.remove_chunks(size, 0..=0).await;
            size = size.min(self.best.faults.len()).div_ceil(2);
        }
        // One removal may make another possible.
        while self.remove_chunks(1, 0..=0).await
            || self.best.faults.len() > FEW_FAULTS && self.remove_chunks(1, 1..=OTHER_SEEDS).await
        {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::batch::fake::block_on;
    use crate::observation::Property;
    use crate::plan::expand::{Options, expand};
    use crate::plan::profile::Profile;
    use crate::plan::{Fault, ScheduledFault};
    use crate::result::RunResult;

    struct Rule(fn(&Plan) -> bool, std::cell::Cell<u64>);

    impl FailureTest for Rule {
        fn fails<'a>(&'a self, plan: &'a Plan) -> LocalBoxFuture<'a, bool> {
            self.1.update(|it| it + 1);
            assert_eq!(check_fairness(plan), Ok(()));
            Box::pin(std::future::ready((self.0)(plan)))
        }

        fn keep(&self, _: &Plan) {}
    }

    /// With the number of runs.
    fn shrunk(result: &RunResult, fails: fn(&Plan) -> bool) -> (Plan, u64) {
        let rule = Rule(fails, 0.into());
        (block_on(shrink(&result.plan, result.violation.as_ref(), &rule, 1)), rule.1.get())
    }

    fn failed(seed: u64, at_ns: u64) -> RunResult {
        let options = Options { profile: Profile::Swarm, nodes: Some(5), ..Options::default() };
        let mut result = RunResult::empty(expand(seed, &options));
        let (promise, checker) = (Property::Safety, "oracle".to_owned());
        result.violation = Some(Violation { promise, checker, at_ns, what: "lost".into() });
        result
    }

    #[test]
    fn only_required_faults_remain() {
        for seed in 0..20 {
            let mut result = failed(seed, u64::MAX);
            let extra = |at_ms, fault| ScheduledFault { at_ms, fault };
            result.plan.faults.insert(0, extra(0, Fault::EngineForgets { host: 3 }));
            result.plan.faults.push(extra(result.plan.fault_ms, Fault::PowerLossAll));
            let (plan, tries) = shrunk(&result, |plan| {
                let has = |name| plan.faults.iter().any(|s| s.fault.name() == name);
                has("power_loss_all") && has("engine_forgets") && plan.load.clients >= 2
            });
            assert_eq!((plan.faults.len(), plan.load.clients, plan.load.keys), (2, 2, 1), "seed {seed}");
            assert!(tries < 150, "seed {seed}: {tries} tries");
        }
    }

    #[test]
    fn faults_after_the_failure_are_removed_first() {
        assert_eq!(
            shrunk(&failed(1, 50_000_000_000), |plan| plan.faults.iter().all(|s| s.at_ms <= 50_000)).0.faults,
            []
        );
    }

    #[test]
    fn plan_that_no_longer_fails_is_unchanged() {
        let result = failed(2, u64::MAX);
        assert_eq!(shrunk(&result, |_| false).0, result.plan);
    }

    #[test]
    fn projects_services_hosts_and_time_go_too() {
        let plan = crate::plan::scenario::Scenario::find("host-dies").unwrap().plan(1);
        let (plan, _) =
            shrunk(&RunResult::empty(plan), |it| it.load.project("wiki").is_some() && it.faults.len() == 2);
        assert_eq!(
            (simpler::names(&plan), plan.fleet.hosts.len(), plan.fault_ms),
            (vec!["wiki".into()], 1, 28_500)
        );
    }

    #[test]
    fn another_rule_or_project_is_another_failure() {
        let plan = crate::plan::scenario::Scenario::find("host-dies").unwrap().plan(1);
        let of = |what: &str| Signature::of(&crate::checkers::unsafe_at("data", 0, what), &plan);
        let first = of("shop/db has lost 3 writes: it has started on an empty volume");
        assert_eq!(first, of("shop/db has lost 40 writes: it has started on an empty volume"));
        assert_ne!(first, of("wiki/db has lost 3 writes: it has started on an empty volume"));
        assert_ne!(first, of("shop/db has lost 3 writes: no command allows that"));
    }
}

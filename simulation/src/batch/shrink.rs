//! Reduces a failing plan: removes faults and commands, then simplifies the rest, as long as the
//! same rule is still broken for the same project.
//!
//! First only the most suspect faults stay. Then faults are removed with their ends in halves,
//! quarters and so on, and finally one by one (delta debugging: Zeller and Hildebrandt, 2002).
//! Since random streams are independent, the rest of the run changes as little as possible.

use futures_util::StreamExt;
use futures_util::future::LocalBoxFuture;

use super::simpler::{self, Change};
use super::suspects;
use crate::observation::Violation;
use crate::plan::fair::check_fairness;
use crate::plan::{Plan, ScheduledFault};
use crate::result::RunResult;

/// With more faults left, each removal is also tried with other seeds: it changes who leads.
const FEW_FAULTS: usize = 5;
const OTHER_SEEDS: u64 = 2;
/// A try that has not failed this long after the time of the last failure counts as passed.
const HORIZON_MS: u64 = 20_000;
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
            .filter(|word| !word.contains(|it: char| it.is_ascii_digit() || matches!(it, '/' | '"')));
        let rule = words
            .take(if project.is_some() { RULE_WORDS_FOR_A_PROJECT } else { RULE_WORDS })
            .map(str::to_owned)
            .collect();
        Self { checker: checker.clone(), project, rule }
    }
}

/// Runs plans.
pub trait FailureTest {
    /// Its result, if it fails as before. Several may be under way.
    fn failure<'a>(&'a self, plan: &'a Plan) -> LocalBoxFuture<'a, Option<RunResult>>;
    /// This one is the smallest so far.
    fn keep(&self, failure: RunResult);
}

/// Reduces the plan of a failed run, and keeps nothing if it no longer fails. The result does not
/// depend on `jobs`.
///
/// A fair plan stays fair, since an unfair one would fail for another reason.
pub async fn shrink(plan: &Plan, violation: Option<&Violation>, test: &dyn FailureTest, jobs: usize) {
    let best = Plan { until_ms: horizon(violation), ..plan.clone() };
    let first = vec![(0, Plan { faults: Vec::new(), ..best.clone() }), (1, best.clone())];
    let was_fair = check_fairness(plan).is_ok();
    let mut search = Search { best, failed_ms: u64::MAX, was_fair, passed: Vec::new(), test, jobs };
    if search.keep_first_failing(first).await.is_none() {
        return;
    }
    if let Some(project) = violation.and_then(|it| Signature::of(it, plan).project) {
        search.apply(vec![Box::new(move |plan| simpler::keep_projects(plan, |it| it == project))]).await;
    }
    search.remove_faults().await;
    search.apply(simpler::changes(&search.best)).await;
}

fn horizon(violation: Option<&Violation>) -> Option<u64> {
    violation.map(|it| it.at_ns / 1_000_000 + HORIZON_MS)
}

/// Removes these faults. `reseed` is added to the seed, if any of them is still there.
fn without(faults: Vec<ScheduledFault>, reseed: u64) -> Change {
    Box::new(move |plan| {
        if plan.faults.extract_if(.., |it| faults.contains(it)).count() > 0 {
            plan.seed = plan.seed.wrapping_add(reseed);
        }
    })
}

fn only(faults: Vec<ScheduledFault>) -> Change {
    Box::new(move |plan| plan.faults.retain(|it| faults.contains(it)))
}

/// The same in a shorter run.
fn briefly(faults: Vec<ScheduledFault>, reseed: u64) -> Change {
    let keep = only(faults);
    Box::new(move |plan| {
        keep(plan);
        simpler::begin_early(plan);
        plan.seed = plan.seed.wrapping_add(reseed);
    })
}

struct Search<'a> {
    best: Plan,
    /// Time of its failure, from the start of the fault phase.
    failed_ms: u64,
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
        while let Some(at) = self.apply_one(&changes[from..]).await {
            from += at + 1;
        }
        from > 0
    }

    /// The same for the first such change. Returns its index.
    async fn apply_one(&mut self, changes: &[Change]) -> Option<usize> {
        let plans = changes.iter().map(|change| {
            let mut plan = self.best.clone();
            change(&mut plan);
            plan
        });
        self.keep_first_failing(plans.enumerate().filter(|(_, it)| *it != self.best).collect()).await
    }

    async fn keep_first_failing(&mut self, mut plans: Vec<(usize, Plan)>) -> Option<usize> {
        plans.dedup_by(|a, b| a.1 == b.1);
        plans.retain(|(_, it)| !self.passed.contains(it));
        plans.retain(|(_, it)| it.check().is_ok() && (!self.was_fair || check_fairness(it).is_ok()));
        let test = self.test;
        let mut runs = futures_util::stream::iter(plans)
            .map(|it| async move { (test.failure(&it.1).await, it) })
            .buffered(self.jobs);
        loop {
            let (failure, (at, plan)) = runs.next().await?;
            let Some(failure) = failure else {
                self.passed.push(plan);
                continue;
            };
            let violation = failure.violation.as_ref();
            self.failed_ms = violation
                .map_or(u64::MAX / 2, |it| (it.at_ns / 1_000_000).saturating_sub(failure.faults_began_ms));
            self.best = Plan { until_ms: horizon(violation), ..plan.clone() };
            test.keep(RunResult { plan: Plan { until_ms: None, ..plan }, ..failure });
            return Some(at);
        }
    }

    /// Keeps only the most suspect faults: five, or else ten, twenty and so on.
    async fn guess(&mut self) {
        let ranked = suspects::ranked(&self.best, self.failed_ms);
        let first = |most: usize| {
            let mut kept = Vec::new();
            for episode in &ranked {
                if kept.len() + episode.len() <= most {
                    kept.extend(episode.iter().cloned());
                }
            }
            kept
        };
        let mut guesses = Vec::new();
        // A failure after the fault phase often depends on the seed alone.
        if self.failed_ms > self.best.fault_ms {
            guesses.extend((1..=OTHER_SEEDS).map(|reseed| briefly(Vec::new(), reseed)));
        }
        let all = ranked.concat();
        for most in (0..).map(|it| FEW_FAULTS << it).take_while(|most| *most < all.len()) {
            let seeds = if most == FEW_FAULTS { OTHER_SEEDS } else { 0 };
            guesses.extend((0..=seeds).map(|reseed| briefly(first(most), reseed)));
            guesses.push(only(first(most)));
        }
        guesses.push(only(all));
        self.apply_one(&guesses).await;
    }

    /// Tries each fault with its end, and then each on its own. `reseed`: see [`without`].
    async fn remove_singly(&mut self, reseed: u64) -> bool {
        let episodes =
            suspects::ranked(&self.best, self.failed_ms).into_iter().rev().filter(|it| it.len() > 1);
        // The last ones first: that leaves the run as it was until then.
        let all = episodes.chain(self.best.faults.rchunks(1).map(<[_]>::to_vec));
        let removals = all.map(|it| without(it, reseed));
        self.apply(removals.chain([Box::new(simpler::end_early) as Change]).collect()).await
    }

    async fn remove_faults(&mut self) {
        if self.best.faults.is_empty() {
            return;
        }
        self.guess().await;
        let mut size = usize::MAX;
        while size > 2 {
            let ranked = suspects::ranked(&self.best, self.failed_ms);
            size = size.min(ranked.len()).div_ceil(2).max(2);
            self.apply(ranked.rchunks(size).map(|it| without(it.concat(), 0)).collect()).await;
        }
        // One removal may make another possible.
        let mut reseed = 0;
        while reseed == 0 || reseed <= OTHER_SEEDS && self.best.faults.len() > FEW_FAULTS {
            reseed = if self.remove_singly(reseed).await { 0 } else { reseed + 1 };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::batch::fake::block_on;
    use crate::observation::Property;
    use crate::plan::Fault;
    use crate::plan::expand::{Options, expand};
    use crate::plan::profile::Profile;
    use std::cell::{Cell, RefCell};

    struct Rule {
        fails: fn(&Plan) -> bool,
        runs: Cell<u64>,
        best: RefCell<RunResult>,
    }

    impl FailureTest for Rule {
        fn failure<'a>(&'a self, plan: &'a Plan) -> LocalBoxFuture<'a, Option<RunResult>> {
            self.runs.update(|it| it + 1);
            assert_eq!(check_fairness(plan), Ok(()));
            Box::pin(std::future::ready((self.fails)(plan).then(|| self.best.borrow().clone())))
        }

        fn keep(&self, failure: RunResult) {
            self.best.replace(failure);
        }
    }

    /// With the number of runs.
    fn shrunk(result: &RunResult, fails: fn(&Plan) -> bool) -> (Plan, u64) {
        let rule = Rule { fails, runs: 0.into(), best: result.clone().into() };
        block_on(shrink(&result.plan, result.violation.as_ref(), &rule, 1));
        (rule.best.into_inner().plan, rule.runs.get())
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
    fn end_of_the_faults_replaces_a_last_start() {
        let plan = crate::plan::scenario::Scenario::find("host-dies").unwrap().plan(1);
        let (plan, _) = shrunk(&RunResult::empty(plan), |it| {
            let returns_ms = it.faults.get(1).map_or(it.fault_ms, |start| start.at_ms);
            it.faults.first().is_some_and(|loss| returns_ms - loss.at_ms == 30_000)
        });
        assert_eq!(plan.faults.len(), 1);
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

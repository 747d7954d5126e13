//! Guesses which faults of a plan have caused its failure: those that lasted long, and until
//! shortly before it.

use crate::plan::scenario::ending_faults;
use crate::plan::{Fault, Plan, ScheduledFault};

/// Assumed duration of a command, or of another fault without an end.
const COMMAND_MS: u64 = 10_000;
/// Bounds of the duration that counts. Even a short fault has an effect.
const EFFECT_MS: std::ops::Range<u64> = 500..30_000;
/// Time between a fault's end and the failure that halves the fault's score.
const HALVED_AFTER_MS: u64 = 5_000;

/// A fault with those that end it. Without its end it would be another fault.
struct Episode {
    faults: Vec<ScheduledFault>,
    /// The ends that have not come yet.
    awaited: Vec<Fault>,
}

impl Episode {
    fn is_continued_by(&self, next: &Fault) -> bool {
        match next {
            Fault::AddRule { rule } => self.awaited.contains(&Fault::RemoveRule { name: rule.name.clone() }),
            _ => self.awaited.contains(next),
        }
    }

    fn suspicion(&self, failed_ms: u64) -> u64 {
        let began_ms = self.faults[0].at_ms;
        let ended_ms = match &self.faults[..] {
            [_, .., last] if !matches!(last.fault, Fault::AddRule { .. }) => last.at_ms,
            [only] if self.awaited.is_empty() && !matches!(only.fault, Fault::Die { .. }) => {
                began_ms + COMMAND_MS
            }
            _ => return u64::MAX,
        };
        let effect_ms = (ended_ms - began_ms).clamp(EFFECT_MS.start, EFFECT_MS.end);
        effect_ms * HALVED_AFTER_MS / (HALVED_AFTER_MS + failed_ms.saturating_sub(ended_ms))
    }
}

/// The faults until `failed_ms`, each with its end, the most suspect first.
pub(super) fn ranked(plan: &Plan, failed_ms: u64) -> Vec<Vec<ScheduledFault>> {
    let mut episodes: Vec<Episode> = Vec::new();
    for next in plan.faults.iter().filter(|it| it.at_ms <= failed_ms) {
        match episodes.iter_mut().rev().find(|it| it.is_continued_by(&next.fault)) {
            Some(episode) => {
                episode.awaited.retain(|it| *it != next.fault);
                episode.faults.push(next.clone());
            }
            None => episodes
                .push(Episode { faults: vec![next.clone()], awaited: ending_faults(&next.fault, plan) }),
        }
    }
    episodes.sort_by_key(|it| std::cmp::Reverse(it.suspicion(failed_ms)));
    episodes.into_iter().map(|it| it.faults).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_and_late_faults_come_first_with_their_ends() {
        let mut plan = crate::plan::scenario::Scenario::find("host-dies").unwrap().plan(1);
        let (kill, start) = (|host| Fault::Kill { host }, |host| Fault::Start { host });
        let faults = [
            (1, kill(1)),
            (2, kill(2)),
            (3, start(2)),
            (20, start(1)),
            (21, kill(2)),
            (22, start(2)),
            (23, kill(3)),
            (31, start(3)),
        ];
        plan.faults = faults.map(|(at, fault)| ScheduledFault { at_ms: at * 1_000, fault }).into();
        let seconds = |faults: Vec<ScheduledFault>| Vec::from_iter(faults.iter().map(|it| it.at_ms / 1_000));
        assert_eq!(
            Vec::from_iter(ranked(&plan, 30_000).into_iter().map(seconds)),
            [&[23][..], &[1, 20], &[21, 22], &[2, 3]]
        );
    }
}

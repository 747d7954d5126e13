//! Which images the operator's commands need, as the manual says. Pure.

use std::collections::BTreeSet;

/// The deploys of a project that a rollback reaches.
const DEPLOYS_KEPT: usize = 10;

/// A deploy or a rollback.
#[derive(Debug, Clone)]
pub(super) struct Deploy {
    pub(super) image: String,
    /// `None`: there was no reply, so it may take effect at any time.
    pub(super) revision: Option<u64>,
    pub(super) has_succeeded: bool,
}

#[derive(Debug, Default)]
pub(super) struct Needs {
    /// Those of the present project, the oldest first.
    pub(super) deploys: Vec<Deploy>,
    /// The images of kept runs, and the pushed tags that stay.
    pub(super) lasting: BTreeSet<String>,
    /// The images of runs with an unknown outcome.
    pub(super) doubtful: BTreeSet<String>,
}

impl Needs {
    /// The deploys that a rollback certainly reaches.
    pub(super) fn reachable(&self) -> impl Iterator<Item = &Deploy> {
        let unanswered = self.deploys.iter().filter(|it| it.revision.is_none()).count();
        let answered = self.deploys.iter().rev().filter(|it| it.revision.is_some());
        answered.take(DEPLOYS_KEPT.saturating_sub(unanswered)).filter(|it| it.has_succeeded)
    }

    pub(super) fn certain(&self) -> BTreeSet<String> {
        self.reachable().map(|it| &it.image).chain(&self.lasting).cloned().collect()
    }

    /// All other images are certainly unneeded.
    pub(super) fn possible(&self) -> BTreeSet<String> {
        let (mut all, mut newer) = (&self.lasting | &self.doubtful, BTreeSet::new());
        for deploy in self.deploys.iter().rev() {
            if newer.len() < DEPLOYS_KEPT || deploy.revision.is_none() {
                all.insert(deploy.image.clone());
            }
            newer.extend(deploy.has_succeeded.then_some(&deploy.image));
        }
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deploy_without_a_reply_may_displace_the_oldest() {
        let good =
            |number: u64| Deploy { image: number.to_string(), revision: Some(number), has_succeeded: true };
        let names = |first: u64| BTreeSet::from_iter((first..=12).map(|number| number.to_string()));
        let mut needs = Needs { deploys: (1..=12).map(good).collect(), ..Needs::default() };
        assert_eq!((needs.certain(), needs.possible()), (names(3), names(3)));
        needs.deploys[1] = Deploy { revision: None, has_succeeded: false, ..good(2) };
        assert_eq!((needs.certain(), needs.possible()), (names(4), names(2)));
    }
}

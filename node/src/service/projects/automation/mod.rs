//! Automatic deploys: what users ask for, and the loop in which the leader of a group does it.

mod git;
mod requests;
mod updates;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use longshore_api::types::ApiError;
use longshore_core::{Instant, Runtime};
use longshore_model::operations::{Kept, SessionId};
use longshore_model::projects::{AutomationChange, DailyChange, Project, ProjectChange};

pub(in crate::service) use self::git::FollowedCommit;
use super::project_error;
use crate::service::NodeApi;
use crate::service::keys::router_error;
use crate::telemetry::faults::FaultKind;

const INTERVAL: Duration = Duration::from_secs(1);
/// Between two looks at a repository. It leaves a push 45 s for its deploy, to serve within 75 s.
const GIT_INTERVAL: Duration = Duration::from_secs(30);
/// A commit that keeps failing asks registries each time. This stays within Docker Hub's limit.
const GIT_INTERVAL_MAX: Duration = Duration::from_secs(300);
/// So many failures of a commit in a row are retried at the usual interval.
const PROMPT_RETRIES: u32 = 4;
/// Projects for which a node works at a time.
const AT_ONCE: usize = 8;
const WHY_BYTES_MAX: usize = 1_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Chore {
    Update,
    CheckTags,
    /// With the time of the last look, so that the longest wait comes first.
    Look(Option<Instant>),
}

/// The last look at a repository.
#[derive(Debug, Clone, Copy)]
struct Look {
    at: Instant,
    /// In a row.
    failed_commits: u32,
}

impl Look {
    fn is_over(self) -> bool {
        let factor = 2_u32.saturating_pow(self.failed_commits.saturating_sub(PROMPT_RETRIES));
        self.at.elapsed() >= GIT_INTERVAL.saturating_mul(factor).min(GIT_INTERVAL_MAX)
    }
}

/// An error as the record keeps it.
fn sentence(error: ApiError) -> String {
    clipped(Vec::from_iter([error.message].into_iter().chain(error.hint)).join("; "))
}

fn clipped(mut why: String) -> String {
    why.truncate(why.floor_char_boundary(WHY_BYTES_MAX));
    why.replace(char::is_control, " ")
}

impl NodeApi {
    /// Never returns.
    pub(crate) async fn automate(self: Arc<Self>) {
        let (mut at_work, mut busy) = (FuturesUnordered::new(), BTreeSet::new());
        let mut looked: BTreeMap<SessionId, Look> = BTreeMap::new();
        loop {
            let began = Instant::now();
            while let Ok(Some((name, commit_has_failed))) =
                Runtime::timeout(INTERVAL.saturating_sub(began.elapsed()), at_work.next()).await
            {
                busy.remove(&name);
                if let (Some(look), Some(has_failed)) = (looked.get_mut(&name), commit_has_failed) {
                    look.failed_commits = if has_failed { look.failed_commits.saturating_add(1) } else { 0 };
                }
            }
            Runtime::sleep_until(began + INTERVAL).await;
            for (chore, name) in self.chores(&mut looked) {
                if busy.len() < AT_ONCE && busy.insert(name.clone()) {
                    if matches!(chore, Chore::Look(_)) {
                        let at = Instant::now();
                        looked.entry(name.clone()).or_insert(Look { at, failed_commits: 0 }).at = at;
                    }
                    at_work.push(self.do_chore(chore, name));
                }
            }
        }
    }

    /// What is due in the groups that this node leads. Forgets the looks of other projects.
    fn chores(&self, looked: &mut BTreeMap<SessionId, Look>) -> BTreeSet<(Chore, SessionId)> {
        let (mut due, mut before, mut tags) = (BTreeSet::new(), std::mem::take(looked), Vec::new());
        for (_, replica) in self.replicas.led() {
            replica.with_state(|state| {
                for project in state.projects().all() {
                    let (name, automation) = (&project.name, &project.daily.automation);
                    looked.extend(before.remove_entry(name));
                    due.extend(automation.order.as_ref().map(|_| (Chore::Update, name.clone())));
                    let is_manual = automation.git.is_none() && automation.tags.is_empty();
                    if is_manual {
                        continue;
                    }
                    let runs = Vec::from_iter(state.operations().of_project(name));
                    self.note_held_deploys(project, &runs);
                    if project.automation_waits(&runs).is_some() {
                        continue;
                    }
                    tags.extend(updates::next_check_ms(project).map(|ms| (ms, name.clone())));
                    let last = automation
                        .git
                        .as_ref()
                        .map(|git| looked.get(name).copied().filter(|_| !git.is_asked));
                    let last = last.filter(|last| last.is_none_or(Look::is_over));
                    due.extend(last.map(|last| (Chore::Look(last.map(|look| look.at)), name.clone())));
                }
            });
        }
        let now_ms = tags.first().and_then(|_| self.work.projects.fleet_unix_ms());
        due.extend(
            tags.into_iter().filter(|(ms, _)| Some(*ms) <= now_ms).map(|(_, name)| (Chore::CheckTags, name)),
        );
        self.core.group.with_state(|state| due.retain(|(_, name)| !state.targets.holds(name)));
        due
    }

    fn note_held_deploys(&self, project: &Project, runs: &[&Kept]) {
        let name = project.name.as_str();
        match project.automation_waits_for_a_user(runs) {
            Some(why) => {
                let what = format!("automatic deploys of {name} wait: {why}");
                self.core.faults.report(FaultKind::HeldDeploys, name, &what, "");
            }
            None => self.core.faults.clear(FaultKind::HeldDeploys, name),
        }
    }

    /// After a look, also returns whether a new commit has failed.
    async fn do_chore(&self, chore: Chore, name: SessionId) -> (SessionId, Option<bool>) {
        let done = async {
            let info = self.project_named(name.as_str()).await?;
            match chore {
                Chore::Update => Box::pin(self.carry_out_update(&info.project)).await.map(|()| None),
                Chore::CheckTags => Box::pin(self.check_tags(&info)).await.map(|()| None),
                Chore::Look(_) => Box::pin(self.look_at_repository(&info.project)).await.map(Some),
            }
        };
        let commit_has_failed = done.await.unwrap_or_else(|error| {
            tracing::debug!(project = %name, %error, "cannot go on with an automatic deploy; retrying");
            None
        });
        (name, commit_has_failed)
    }

    /// Puts a result of the leader on record.
    async fn note_automation(&self, name: &SessionId, change: AutomationChange) -> Result<(), ApiError> {
        let change = ProjectChange::Daily(Box::new(DailyChange::Automation(change)));
        let replied =
            self.router.change_project(name, change, self.core.me.into()).await.map_err(router_error)?;
        replied.map(drop).map_err(|error| project_error(name, error))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn commit_that_keeps_failing_is_tried_less_often() {
        let mut pauses = Vec::new();
        for failed_commits in [0, 4, 5, 7, 8, u32::MAX] {
            let look = Look { at: Instant::now(), failed_commits };
            while !look.is_over() {
                Runtime::sleep(INTERVAL).await;
            }
            pauses.push(look.at.elapsed().as_secs());
        }
        assert_eq!(pauses, [30, 30, 60, 240, 300, 300]);
    }
}

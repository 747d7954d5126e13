//! Polls the repository that a project follows, and deploys its newest commit.

use std::collections::BTreeMap;
use std::time::Duration;

use longshore_api::types::ApiError;
use longshore_core::backoff::doubled;
use longshore_core::{Instant, Runtime};
use longshore_model::operations::SessionId;
use longshore_model::projects::{AutomationChange, GitSource, Project, SourceState};
use tokio_util::sync::CancellationToken;

use super::{Action, AutoDeployer, clipped, sentence};
use crate::ports::{CommitDeploy, GitAccess, GitError};
use crate::service::background::node_name;
use crate::service::projects::automation::{FollowedCommit, open_secret};

/// Between two polls of a repository. It leaves a push 45 s for its deploy, to serve within 75 s.
const POLL_INTERVAL: Duration = Duration::from_secs(30);
/// A commit that keeps failing asks registries each time. This stays within Docker Hub's limit.
const POLL_INTERVAL_MAX: Duration = Duration::from_secs(300);
/// So many failures of a commit in a row are retried at the usual interval.
const PROMPT_RETRIES: u32 = 4;
const HEAD_TIMEOUT: Duration = Duration::from_secs(25);
/// For the fetch, and for packing the files.
const DEPLOY_TIMEOUT: Duration = Duration::from_secs(600);

/// How a poll has ended, as far as the time of the next one depends on it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum PollOutcome {
    /// The deploy of a new commit has failed for a reason that may pass.
    CommitFailed,
    Other,
}

#[derive(Debug, Clone, Copy)]
struct LastPoll {
    began: Instant,
    /// The polls in a row that have ended with [`PollOutcome::CommitFailed`].
    failed_commits: u32,
}

impl LastPoll {
    fn is_next_due(self) -> bool {
        let doublings = self.failed_commits.saturating_sub(PROMPT_RETRIES);
        self.began.elapsed() >= doubled(POLL_INTERVAL, doublings).min(POLL_INTERVAL_MAX)
    }
}

/// This node's last poll for each project. Only its memory has them, so a new leader polls at once.
#[derive(Debug, Default)]
pub(super) struct Polls(BTreeMap<SessionId, LastPoll>);

impl Polls {
    pub(super) fn note_start(&mut self, project: &SessionId) {
        let began = Instant::now();
        self.0.entry(project.clone()).or_insert(LastPoll { began, failed_commits: 0 }).began = began;
    }

    pub(super) fn note_end(&mut self, project: &SessionId, outcome: PollOutcome) {
        let Some(poll) = self.0.get_mut(project) else { return };
        poll.failed_commits = match outcome {
            PollOutcome::CommitFailed => poll.failed_commits.saturating_add(1),
            PollOutcome::Other => 0,
        };
    }

    /// Moves the last poll of one project from `earlier` into these polls.
    pub(super) fn take_over(&mut self, earlier: &mut Self, project: &SessionId) {
        self.0.extend(earlier.0.remove_entry(project));
    }

    /// The poll that is due for a project. `None`: the project follows no repository, or was polled
    /// a short while ago.
    pub(super) fn due_poll(&self, project: &Project) -> Option<Action> {
        let source = project.daily.automation.git.as_ref()?;
        match self.0.get(&project.name) {
            // A user who has asked for a poll does not wait for the interval.
            Some(last) if !source.is_asked => {
                last.is_next_due().then_some(Action::Poll { last_poll: Some(last.began) })
            }
            // Without a last poll, it sorts before the other polls.
            _ => Some(Action::Poll { last_poll: None }),
        }
    }
}

/// What a poll has found so far.
struct Findings {
    /// The version of the record's automation that the findings build on.
    stamp: u64,
    state: SourceState,
}

/// What became of the newest commit.
enum Head {
    /// It was deployed or refused before.
    Known,
    Deployed,
}

impl From<ApiError> for GitError {
    fn from(error: ApiError) -> Self {
        Self::Passing(sentence(error))
    }
}

fn timed_out(limit: Duration) -> GitError {
    GitError::Passing(format!("Git has not ended within {} s", limit.as_secs()))
}

impl AutoDeployer {
    /// Deploys the newest commit if it is new. Otherwise records why not, if that has changed.
    pub(super) async fn poll_repository(&self, project: &Project) -> Result<PollOutcome, ApiError> {
        let automation = &project.daily.automation;
        let Some(source) = &automation.git else { return Ok(PollOutcome::Other) };
        let mut findings = Findings {
            stamp: automation.stamp,
            state: SourceState { failure: None, ..source.state.clone() },
        };
        let head = self.deploy_head(&project.name, source, &mut findings).await;

        let Findings { stamp, mut state } = findings;
        let mut outcome = PollOutcome::Other;
        match head {
            // The deploy itself has put its commit on record.
            Ok(Head::Deployed) => return Ok(outcome),
            Ok(Head::Known) => {}
            // The commit itself is wrong. It stays on record, so that no poll tries it again.
            Err(GitError::Lasting(why)) => state.refusal = Some(clipped(why)),
            Err(GitError::Passing(why)) => {
                // `deploy_head` has noted a new commit, so the error came after the poll had found
                // it.
                if state.commit != source.state.commit {
                    outcome = PollOutcome::CommitFailed;
                }
                // The commit stays new, so that the next poll tries it again.
                state.commit.clone_from(&source.state.commit);
                state.failure = Some(clipped(format!("on {}, {why}", node_name(&self.core, self.core.me))));
            }
        }

        // A user who has asked for the poll waits for its result, even if nothing has changed.
        // `is_final` ends that wait: no deploy follows.
        if state != source.state || source.is_asked {
            self.record(&project.name, AutomationChange::Looked { stamp, state, is_final: true }).await?;
        }
        Ok(outcome)
    }

    /// Asks the repository for its newest commit, and deploys that if it is new. Notes the commit
    /// and the ssh server's keys in `findings`, even if a later step fails.
    async fn deploy_head(
        &self,
        name: &SessionId,
        source: &GitSource,
        findings: &mut Findings,
    ) -> Result<Head, GitError> {
        let api = self.api.authorize_commits(name, &source.by).await?;
        let repository = &source.repository;
        let mut access = GitAccess {
            repository: repository.clone(),
            key: open_secret(&self.core, name, repository.key_secret.as_ref())?,
            known_hosts: findings.state.known_hosts.clone(),
        };
        let head = Runtime::timeout(HEAD_TIMEOUT, self.git.head(&access))
            .await
            .map_err(|_| timed_out(HEAD_TIMEOUT))?
            .map_err(GitError::Passing)?;

        // The ssh server's keys are trusted at the first contact, and on record before any fetch.
        if head.known_hosts != findings.state.known_hosts {
            findings.state.known_hosts.clone_from(&head.known_hosts);
            access.known_hosts = head.known_hosts;
            let looked = AutomationChange::Looked {
                stamp: findings.stamp,
                state: findings.state.clone(),
                is_final: false,
            };
            self.record(name, looked).await?;
            // That change has raised the record's stamp, and the record refuses results with an
            // older one.
            findings.stamp += 1;
        }

        let last_commit = findings.state.commit.replace(head.commit.clone());
        if last_commit.as_ref() == Some(&head.commit) {
            return Ok(Head::Known);
        }

        // The command line's own code reads the files, and sends the deploy to an API that is
        // served only for as long as this call lasts.
        let variables = open_secret(&self.core, name, repository.env_secret.as_ref())?;
        let commit = FollowedCommit {
            project: name.clone(),
            repository: repository.clone(),
            commit: head.commit.clone(),
            stamp: findings.stamp,
        };
        let done = CancellationToken::new();
        let _stops_the_api = done.clone().drop_guard();
        let serve = Box::new(move |listener| api.serve_commit(commit, listener, done));
        let deploy = CommitDeploy { project: name.to_string(), commit: head.commit, variables, serve };
        let deployed = Runtime::timeout(DEPLOY_TIMEOUT, self.git.deploy(&access, deploy)).await;
        deployed.map_err(|_| timed_out(DEPLOY_TIMEOUT))?.map(|()| Head::Deployed)
    }
}

#[cfg(test)]
mod tests {
    use super::super::INTERVAL;
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn commit_that_keeps_failing_is_tried_less_often() {
        let mut pauses = Vec::new();
        for failed_commits in [0, 4, 5, 7, 8, u32::MAX] {
            let poll = LastPoll { began: Instant::now(), failed_commits };
            while !poll.is_next_due() {
                Runtime::sleep(INTERVAL).await;
            }
            pauses.push(poll.began.elapsed().as_secs());
        }
        assert_eq!(pauses, [30, 30, 60, 240, 300, 300]);
    }
}

//! The policy in force, compiled on this node.
//!
//! Must never: go on with an older revision because the current one cannot be read.

use std::sync::Arc;

use longshore_model::control::PolicyRecord;
use longshore_model::operations::PolicyResult;
use longshore_model::policy::{CompiledPolicy, Mode, Policy, PolicyError, SessionRules, WhenFull};
use parking_lot::Mutex;
use tokio::sync::Semaphore;

/// Documents that are parsed at the same time. The largest one needs about 29 MiB for a moment.
const PARSED_AT_ONCE: usize = 2;

/// A revision of the policy, ready for decisions.
#[derive(Debug, Default)]
pub(crate) struct ActivePolicy {
    /// 0: no policy was ever set.
    pub(crate) revision: u64,
    /// Whether there is a document. Without one, admins are exempt from all checks.
    pub(crate) is_set: bool,
    pub(crate) rules: CompiledPolicy,
}

impl ActivePolicy {
    /// Whether confined containers may mount a path of their host.
    pub(crate) fn may_mount(&self, path: &str, read_only: bool) -> bool {
        self.rules.document().mounts.iter().any(|rule| rule.allows(path, read_only))
    }

    pub(crate) fn sessions(&self) -> &SessionRules {
        &self.rules.document().sessions
    }

    /// What the log must know to decide about a request. `limited`: the client is no admin.
    pub(crate) fn result(&self, limited: bool) -> PolicyResult {
        let document = self.rules.document();
        PolicyResult {
            revision: self.revision,
            limits: limited.then_some(document.limits),
            may_lack_event: document.audit.when_full == WhenFull::Drop,
            observes: document.mode == Mode::Observe,
            ..PolicyResult::default()
        }
    }
}

/// The current policy cannot be read, so this node must refuse changes.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("this node cannot read revision {revision} of the policy, so it refuses changes: {reason}")]
pub(crate) struct UnusablePolicy {
    revision: u64,
    reason: String,
}

type Compiled = Result<Arc<ActivePolicy>, UnusablePolicy>;

/// Keeps the compiled form of the newest revision that this node has seen.
#[derive(Debug)]
pub(crate) struct PolicyCache {
    newest: Mutex<(u64, Compiled)>,
    parses: Semaphore,
}

impl Default for PolicyCache {
    fn default() -> Self {
        Self { newest: Mutex::new((0, Ok(Arc::default()))), parses: Semaphore::new(PARSED_AT_ONCE) }
    }
}

impl PolicyCache {
    /// The compiled form of a revision, if it is in the cache.
    pub(crate) fn get(&self, revision: u64) -> Option<Compiled> {
        let newest = self.newest.lock();
        longshore_core::mutant!("refresh-the-policy-late" =>
            if newest.0 > 0 && longshore_core::Runtime::unix_time_ms() % 8_000 < 4_000 {
                return Some(newest.1.clone());
            }
        );
        (newest.0 == revision).then(|| newest.1.clone())
    }

    /// Compiles a revision, unless another task has done it in the meantime.
    pub(crate) fn compile(&self, revision: u64, record: Option<&PolicyRecord>) -> Compiled {
        let mut newest = self.newest.lock();
        if newest.0 != revision {
            let compiled = compile(revision, record);
            if let Err(error) = &compiled {
                tracing::error!(%error, "install the version of longshore that the other nodes run");
            }
            *newest = (revision, compiled);
        }
        newest.1.clone()
    }

    /// Parses a document of a client. Waits while others are parsed.
    pub(crate) async fn parse(&self, document: &str) -> Result<Policy, PolicyError> {
        let _permit = self.parses.acquire().await;
        Policy::parse(document.as_bytes())
    }
}

fn compile(revision: u64, record: Option<&PolicyRecord>) -> Compiled {
    let unusable = |reason: String| UnusablePolicy { revision, reason };
    let rules = match record {
        None => CompiledPolicy::default(),
        Some(record) => {
            let policy =
                Policy::parse(record.toml.as_bytes()).map_err(|error| unusable(error.to_string()))?;
            match policy.unsupported() {
                None => CompiledPolicy::new(policy),
                Some(reason) => return Err(unusable(reason)),
            }
        }
    };
    Ok(Arc::new(ActivePolicy { revision, is_set: record.is_some(), rules }))
}

#[cfg(test)]
mod tests {
    use longshore_core::NodeId;
    use longshore_model::access::Actor;

    use super::*;

    fn record(revision: u64, toml: &str) -> PolicyRecord {
        let (by, note) = (Actor::Root(NodeId(1)), String::new());
        PolicyRecord { revision, format: 1, toml: toml.into(), by, unix_ms: 0, note }
    }

    #[test]
    fn unreadable_policy_is_not_replaced_by_an_older_one() {
        let cache = PolicyCache::default();
        assert!(cache.get(0).is_some_and(|unset| unset.is_ok_and(|unset| !unset.is_set)));
        let first = cache.compile(1, Some(&record(1, "format = 1"))).unwrap();
        assert!(first.is_set && cache.get(1).is_some() && cache.get(0).is_none());
        for document in ["format = 2", "format = 1\n[images]\ndefault = \"x\""] {
            let error = cache.compile(2, Some(&record(2, document))).unwrap_err().to_string();
            assert!(error.starts_with("this node cannot read revision 2 of the policy"), "{error}");
            assert!(cache.get(2).is_some_and(|newest| newest.is_err()));
            cache.compile(3, Some(&record(3, "format = 1"))).unwrap();
        }
    }
}

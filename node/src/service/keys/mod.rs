//! Keys: validates requests, and converts results for the API.

mod namespaces;
mod whole;

use bytes::Bytes;
use longshore_api::service::KeyService;
use longshore_api::types::*;
use longshore_core::machine::GroupError;
use longshore_core::{Blob, Instant};
use longshore_macros::service;
use longshore_model::keys::limits::{check_key, check_namespace, check_ttl, check_value};
use longshore_model::keys::{Condition, KeyCommand, KeyError, KeyReply, Lifetime, Scan};
use longshore_redis::{KeyAnswer, KeyWork};

use super::{NodeApi, group_error};
use crate::fleet::ring::PartitionRouterError;
use crate::telemetry::counters::{KeyOutcome, KeyVerb};

/// Number of keys on a page if the request has no limit.
const PAGE_DEFAULT: u32 = 100;

#[service]
impl KeyService for NodeApi {
    async fn get_key(&self, namespace: String, key: Vec<u8>) -> Result<Option<KeyValue>, ApiError> {
        check_namespace(&namespace).and_then(|()| check_key(&key)).map_err(key_error)?;
        self.permit_namespace(&namespace).await?;
        let verb = counted(&namespace, KeyVerb::Get);
        let found = self.measured(verb, async {
            match self.key_work(&namespace, || KeyWork::Get(key.clone())).await? {
                Some(KeyAnswer::Found(found)) => Ok(found),
                _ => self.router.get(namespace, key).await.map_err(router_error),
            }
        });
        let found = found.await?;
        Ok(found.map(|found| KeyValue { value: found.value.0, version: found.version, ttl_ms: found.ttl_ms }))
    }

    async fn set_key(
        &self,
        namespace: String,
        key: Vec<u8>,
        value: Bytes,
        lifetime: KeyLifetime,
        condition: KeyCondition,
    ) -> Result<KeySetView, ApiError> {
        check_namespace(&namespace).and_then(|()| check_key(&key)).map_err(key_error)?;
        self.permit_namespace(&namespace).await?;
        check_value(&value).map_err(key_error)?;
        let lifetime = match lifetime {
            KeyLifetime::Forever => Lifetime::Forever,
            KeyLifetime::Keep => Lifetime::Keep,
            KeyLifetime::ForMs(ttl_ms) => {
                check_ttl(ttl_ms).map_err(key_error)?;
                Lifetime::ForMs(ttl_ms)
            }
        };
        let condition = condition_of(condition);
        let command = KeyCommand::Set { namespace, key, value: Blob(value), lifetime, condition };
        match self.change_key(command).await? {
            KeyReply::Set { version, replaced, ttl_ms } => Ok(KeySetView { version, replaced, ttl_ms }),
            other => Err(unexpected_reply(&other)),
        }
    }

    async fn delete_key(
        &self,
        namespace: String,
        key: Vec<u8>,
        condition: KeyCondition,
    ) -> Result<KeyDeletedView, ApiError> {
        check_namespace(&namespace).and_then(|()| check_key(&key)).map_err(key_error)?;
        self.permit_namespace(&namespace).await?;
        let command = KeyCommand::Delete { namespace, key, condition: condition_of(condition) };
        match self.change_key(command).await? {
            KeyReply::Deleted { version } => Ok(KeyDeletedView { deleted: version.is_some(), version }),
            other => Err(unexpected_reply(&other)),
        }
    }

    async fn scan_keys(&self, namespace: String, query: KeyScanQuery) -> Result<KeyPageView, ApiError> {
        check_namespace(&namespace).map_err(key_error)?;
        self.permit_namespace(&namespace).await?;
        let KeyScanQuery { prefix, after, limit, values } = query;
        let limit = limit.unwrap_or(PAGE_DEFAULT);
        let scan = Scan { namespace, partition: None, prefix, after, limit, with_values: values };
        let page = self.measured(Some(KeyVerb::Scan), async {
            match self.key_work(&scan.namespace, || KeyWork::Scan(scan.clone())).await? {
                Some(KeyAnswer::Page(page)) => Ok(page),
                _ => self.router.scan(scan).await.map_err(router_error),
            }
        });
        let page = page.await?;
        let entries = page.entries.iter().map(|entry| KeyEntryView {
            key: BytesView::new(&entry.key),
            version: entry.version,
            ttl_ms: entry.ttl_ms,
            value: entry.value.as_ref().map(|value| BytesView::new(value)),
        });
        Ok(KeyPageView { entries: entries.collect(), next: page.next.map(|key| BytesView::new(&key)) })
    }
}

impl NodeApi {
    async fn change_key(&self, command: KeyCommand) -> Result<KeyReply, ApiError> {
        let verb = if matches!(command, KeyCommand::Delete { .. }) { KeyVerb::Del } else { KeyVerb::Set };
        let verb = counted(command.namespace(), verb);
        let changed = async {
            if let Some(KeyAnswer::Changed(reply)) =
                self.key_work(command.namespace(), || KeyWork::Change(command.clone())).await?
            {
                return Ok(reply);
            }
            self.work.cache.change_key(command).await.map_err(|error| match error {
                // The node is shutting down. Clients treat this like any write that it cuts off.
                PartitionRouterError::Group { error: error @ GroupError::Stopped { .. }, .. } => {
                    group_error(GroupError::OutcomeUnknown { detail: error.to_string() })
                }
                error => self.with_full_disks(router_error(error)),
            })
        };
        self.measured(verb, changed).await
    }

    /// Counts a request with its outcome and its time.
    async fn measured<T>(
        &self,
        verb: Option<KeyVerb>,
        request: impl Future<Output = Result<T, ApiError>>,
    ) -> Result<T, ApiError> {
        let (Some(verb), begun) = (verb, Instant::now()) else { return request.await };
        let result = request.await;
        let outcome = match &result {
            Ok(_) => KeyOutcome::Done,
            Err(error) => match error.code {
                ErrorCode::OutcomeUnknown => KeyOutcome::Unknown,
                ErrorCode::NoQuorum | ErrorCode::Busy | ErrorCode::Internal => KeyOutcome::Unavailable,
                _ => KeyOutcome::Refused,
            },
        };
        self.core.counters.keys_requested(verb, outcome, Instant::now() - begun, 1);
        result
    }
}

/// The requests of a validation are not counted, or it would give way to itself.
fn counted(namespace: &str, verb: KeyVerb) -> Option<KeyVerb> {
    (namespace != VALIDATION_NAMESPACE).then_some(verb)
}

fn condition_of(condition: KeyCondition) -> Condition {
    match condition {
        KeyCondition::Always => Condition::Always,
        KeyCondition::Absent => Condition::IfAbsent,
        KeyCondition::Present => Condition::IfPresent,
        KeyCondition::Version(version) => Condition::IfVersion(version),
    }
}

fn unexpected_reply(reply: &KeyReply) -> ApiError {
    ApiError::new(ErrorCode::Internal, format!("unexpected reply to a key command: {reply:?}"))
}

/// The messages of the model already say what to do.
fn key_error(error: KeyError) -> ApiError {
    let message = error.to_string();
    let code = match error {
        KeyError::ConditionFailed { current, .. } => {
            return ApiError { current_version: current, ..ApiError::new(ErrorCode::Conflict, message) };
        }
        KeyError::KeyLength { len: 0 }
        | KeyError::NamespaceInvalid { .. }
        | KeyError::TtlInvalid { .. }
        | KeyError::PageLimit { .. } => ErrorCode::Invalid,
        KeyError::KeyLength { .. } | KeyError::ValueTooLarge { .. } => ErrorCode::TooLarge,
        KeyError::NotFound => ErrorCode::NotFound,
        KeyError::NotANumber | KeyError::SumOutOfRange => ErrorCode::Conflict,
        KeyError::Full { .. } | KeyError::NamespaceFull { .. } | KeyError::Unconfirmed => ErrorCode::Busy,
        KeyError::WrongPartition { .. } | KeyError::NotHere { .. } => ErrorCode::Internal,
    };
    ApiError::new(code, message)
}

/// Converts an error for the API. The message names the group and its missing members.
pub(super) fn router_error(error: PartitionRouterError) -> ApiError {
    let message = error.to_string();
    match error {
        PartitionRouterError::Key(error) => key_error(error),
        PartitionRouterError::Group { error, .. } => {
            let error = group_error(error);
            let hint = match error.code {
                ErrorCode::NoQuorum => {
                    "nothing was done; a majority of the group's replicas must be running and able to \
                     reach each other: see `longshore group ls`. If nodes will not return, see \
                     `longshore recover plan`"
                }
                ErrorCode::OutcomeUnknown => {
                    "read the key before you retry: its version shows whether it was written"
                }
                _ => return ApiError { message, ..error },
            };
            ApiError { message, ..error }.hint(hint)
        }
        PartitionRouterError::NoRing => ApiError::new(ErrorCode::Busy, message)
            .hint("nothing was done; try again in a moment, or use another node with --host"),
        PartitionRouterError::Unpack(_) => ApiError::new(ErrorCode::Internal, message),
        PartitionRouterError::Unsettled => ApiError::new(ErrorCode::Busy, message),
        PartitionRouterError::Nonsense { .. } => ApiError::new(ErrorCode::Internal, message)
            .hint("check that all nodes run the same version: `longshore node ls --format json`"),
    }
}

#[cfg(test)]
mod tests {
    use longshore_core::GroupId;
    use longshore_core::machine::GroupError;

    use super::*;

    #[test]
    fn errors_have_their_codes() {
        let cases = [
            (KeyError::KeyLength { len: 0 }, ErrorCode::Invalid),
            (KeyError::KeyLength { len: 1025 }, ErrorCode::TooLarge),
            (KeyError::ValueTooLarge { len: 1 << 20 }, ErrorCode::TooLarge),
            (KeyError::NamespaceInvalid { name: "A".into() }, ErrorCode::Invalid),
            (KeyError::TtlInvalid { ttl_ms: 0 }, ErrorCode::Invalid),
            (KeyError::Full { used_bytes: 1, needed_bytes: 1 }, ErrorCode::Busy),
        ];
        for (error, code) in cases {
            assert_eq!(router_error(error.clone().into()).code, code, "{error}");
        }
        let failed = KeyError::ConditionFailed { condition: Condition::IfVersion(3), current: Some(7) };
        let error = key_error(failed);
        assert_eq!((error.code, error.current_version), (ErrorCode::Conflict, Some(7)));
    }

    #[test]
    fn no_quorum_error_names_the_group_and_its_missing_nodes() {
        let error = GroupError::NoQuorum { group: GroupId(7), detail: "nobody answers".into() };
        let missing = Some("2 of 3 replicas missing, on web-2, web-3".into());
        let error = router_error(PartitionRouterError::Group { error, missing });
        assert_eq!(error.code, ErrorCode::NoQuorum);
        assert!(error.message.contains("g7") && error.message.contains("web-2, web-3"), "{error}");
        assert!(error.hint.unwrap().contains("longshore group ls"));
        let unknown = GroupError::OutcomeUnknown { detail: "x".into() };
        let error = router_error(PartitionRouterError::Group { error: unknown, missing: None });
        assert_eq!(error.code, ErrorCode::OutcomeUnknown);
        assert!(error.hint.unwrap().contains("read the key"));
    }
}

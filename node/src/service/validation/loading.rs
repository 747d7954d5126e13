//! Sends the load of a validation: requests at a steady rate, whether or not earlier ones have
//! ended. A sender that waited for replies would not measure the times in which the fleet is slow.

use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use longshore_api::service::{KeyService, OperationService};
use longshore_api::types::*;
use longshore_core::{FormatLevel, Instant, Runtime};

use super::CALL_TIMEOUT;
use super::calls::{Share, ShareWork};
use crate::service::NodeApi;
use crate::service::operations::watch;

/// Loads that one node sends at once.
pub(in crate::service) const LOADS_MAX: usize = 4;
/// Unfinished requests of one load. Further ones fail, so that an overload stays bounded.
const OPEN_MAX: usize = 1_024;
/// Time limit of a request that is sent at a rate, and of one that is sent with all others at once.
const PACED_TIMEOUT: Duration = Duration::from_secs(10);
const CROWD_TIMEOUT: Duration = Duration::from_secs(30);
/// The log ends an overdue probe within about a second.
const SWEEP_TIMEOUT: Duration = Duration::from_secs(3);
/// A timer may be this late without any load.
const TIMER_SLACK: Duration = Duration::from_millis(2);
/// Enough different keys to reach every group.
const KEYS: u64 = 2_048;
const VALUE: [u8; 64] = [b'v'; 64];

/// Why a request did not succeed.
enum Miss {
    Failed(String),
    Lost(String),
}

fn timeout_of(share: Share) -> Duration {
    if share.over_ms == 0 { CROWD_TIMEOUT } else { PACED_TIMEOUT }
}

/// The part of the node with this place in `through`.
fn share_of(request: &LoadRequest, place: u32) -> Share {
    let LoadRequest { work, local, count, over_ms, .. } = *request;
    let nodes = request.through.len() as u32;
    let work = match work {
        LoadWork::Probe if local => ShareWork::LocalProbe,
        LoadWork::Probe => ShareWork::Probe,
        LoadWork::Put => ShareWork::Put,
        LoadWork::Get => ShareWork::Get,
    };
    let delay_us = over_ms * 1_000 / count.max(nodes) * place;
    Share { work, count: count / nodes + u32::from(place < count % nodes), over_ms, delay_us }
}

impl NodeApi {
    /// Lets each node send its part, and adds up the results.
    pub(super) async fn spread_load(&self, request: LoadRequest) -> Result<LoadResult, ApiError> {
        let nodes = self.validated(&request.through)?;
        let most = LOAD_COUNT_MAX * request.through.len() as u32;
        if request.through.is_empty() || request.count > most || request.over_ms > LOAD_MS_MAX {
            let message = format!(
                "a load needs a node in `through`, and has at most {LOAD_COUNT_MAX} requests for each, over \
                 at most {LOAD_MS_MAX} ms"
            );
            return Err(ApiError::new(ErrorCode::Invalid, message));
        }
        self.require_format(FormatLevel::V0_13).await?;
        let shares = nodes.into_iter().zip(0..).map(|(node, place)| (node, share_of(&request, place)));
        let asked = shares.map(|(node, share)| async move {
            let sending = Duration::from_millis(share.over_ms.into());
            let timeout = sending + timeout_of(share) + SWEEP_TIMEOUT + CALL_TIMEOUT;
            self.load_at(node, share, timeout).await.unwrap_or_else(|MissingNode { node, why }| LoadResult {
                failed: share.count,
                error: Some(format!("{node}: {why}")),
                ..LoadResult::default()
            })
        });
        let mut all = LoadResult::default();
        join_all(asked).await.into_iter().for_each(|result| all.add(result));
        Ok(all)
    }

    /// Sends this node's part.
    pub(super) async fn send_load(&self, share: Share) -> Result<LoadResult, String> {
        let _permit = self.loads.try_acquire().map_err(|_| format!("it sends {LOADS_MAX} loads already"))?;
        let begun = Instant::now() + Duration::from_micros(share.delay_us.into());
        let due =
            |number: u32| begun + Duration::from_millis(share.over_ms.into()) * number / share.count.max(1);
        let (mut result, mut open, mut sent) = (LoadResult::default(), FuturesUnordered::new(), 0);
        while sent < share.count || !open.is_empty() {
            let ended = tokio::select! {
                biased;
                Some(ended) = open.next() => Some(ended),
                () = Runtime::sleep_until(due(sent)), if sent < share.count => None,
            };
            if let Some(ended) = ended {
                self.count(&mut result, ended);
            }
            while sent < share.count && due(sent) <= Instant::now() {
                match open.len() < OPEN_MAX {
                    true => open.push(self.send_one(share, due(sent))),
                    false => self
                        .count(&mut result, Err(Miss::Failed(format!("{OPEN_MAX} requests are unfinished")))),
                }
                sent += 1;
            }
        }
        Ok(result)
    }

    fn count(&self, result: &mut LoadResult, ended: Result<(Duration, u32), Miss>) {
        let (counter, why) = match ended {
            Ok((took, attempts)) => {
                result.repeated += u32::from(attempts > 1);
                return result.latencies_us.push(took.as_micros().try_into().unwrap_or(u32::MAX));
            }
            Err(Miss::Failed(why)) => (&mut result.failed, why),
            Err(Miss::Lost(why)) => (&mut result.lost, why),
        };
        *counter += 1;
        result.error.get_or_insert_with(|| format!("{}: {why}", self.name(self.core.me)));
    }

    /// Returns the latency, and the number of attempts.
    async fn send_one(&self, share: Share, due: Instant) -> Result<(Duration, u32), Miss> {
        let (begun, timeout) = (Instant::now().min(due + TIMER_SLACK), timeout_of(share));
        let attempts = match share.work {
            ShareWork::Probe => Box::pin(self.probe(Strategy::Distributed, timeout)).await?,
            ShareWork::LocalProbe => Box::pin(self.probe(Strategy::Local, timeout)).await?,
            work => in_time(timeout, self.use_key(work == ShareWork::Put)).await.map(|()| 1)?,
        };
        Ok((begun.elapsed(), attempts))
    }

    async fn use_key(&self, writes: bool) -> Result<(), ApiError> {
        let namespace = VALIDATION_NAMESPACE.to_owned();
        let key = format!("load-{}", Runtime::random_u64() % KEYS).into_bytes();
        if !writes {
            return self.get_key(namespace, key).await.map(drop);
        }
        let (value, lifetime) = (Bytes::from_static(&VALUE), KeyLifetime::ForMs(VALIDATION_KEY_TTL_MS));
        self.set_key(namespace, key, value, lifetime, KeyCondition::Always).await.map(drop)
    }

    /// Does what a client does with an operation. Returns the number of attempts.
    async fn probe(&self, strategy: Strategy, timeout: Duration) -> Result<u32, Miss> {
        let (timeout_ms, deadline) =
            (Some(timeout.as_millis() as u64), Instant::now() + timeout + SWEEP_TIMEOUT);
        let request = OperationRequest { timeout_ms, ..OperationRequest::new(Action::Probe {}, strategy) };
        let id = in_time(timeout, self.submit_operation(request, None)).await?.id;
        let parsed = id.parse().map_err(Miss::Failed)?;
        let mut views = watch::watch(self.core.clone(), self.router.clone(), parsed);
        loop {
            let view = match Runtime::timeout_at(deadline, views.next()).await {
                Ok(Some(Ok(view))) => view,
                Ok(Some(Err(error))) => return Err(Miss::Lost(error.message)),
                Ok(None) | Err(_) => return Err(Miss::Lost(format!("probe {id} has not ended in time"))),
            };
            match (view.state, view.sub_operations.into_iter().next()) {
                (OperationState::Succeeded, Some(sub)) => return Ok(sub.attempts),
                (state, Some(sub)) if state.is_terminal() => {
                    let why = sub.error.unwrap_or_else(|| state.name().to_owned());
                    return Err(Miss::Failed(format!("a probe on {} failed: {why}", sub.node)));
                }
                _ => {}
            }
        }
    }
}

async fn in_time<T>(
    timeout: Duration,
    request: impl Future<Output = Result<T, ApiError>>,
) -> Result<T, Miss> {
    match Runtime::timeout(timeout, request).await {
        Ok(replied) => replied.map_err(|error| Miss::Failed(error.message)),
        Err(_) => {
            Err(Miss::Failed(format!("no reply from the request's group within {} s", timeout.as_secs())))
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::service::validation::calls::Call;
    use crate::wire::Message;

    proptest! {
        #[test]
        fn shares_add_up_and_stay_within_the_limits(nodes in 1..=16_u32, each in 0..LOAD_COUNT_MAX, more in 0..16_u32, over_ms in 0..=LOAD_MS_MAX) {
            let (through, count) = (vec![String::new(); nodes as usize], each * nodes + more % nodes);
            let request = LoadRequest { work: LoadWork::Get, through, local: false, count, over_ms };
            let shares: Vec<Share> = (0..nodes).map(|place| share_of(&request, place)).collect();
            prop_assert_eq!(shares.iter().map(|share| share.count).sum::<u32>(), count);
            prop_assert!(shares.iter().all(|share| Call::Load(*share).check().is_ok()));
        }
    }
}

//! Allows one validation at a time, through a key that expires.

use std::time::Duration;

use longshore_core::{Instant, Runtime};

use super::fleet::{Fleet, RETRY_PAUSE, patiently};
use crate::client::ClientError;
use crate::timer::within;
use crate::types::*;

const KEY: &str = "lock";
const TTL_MS: u64 = 30_000;
const RENEW_INTERVAL: Duration = Duration::from_secs(3);
/// The holder stops this long after it has sent its last successful write. Its last piece of load
/// then ends before the key expires.
const HELD: Duration = Duration::from_secs(20);
const RELEASE_TIMEOUT: Duration = Duration::from_secs(3);

pub(super) struct Lock<'a> {
    fleet: &'a dyn Fleet,
    /// The key's value: who holds it, and a random line that tells two validations apart.
    holder: String,
    until: Instant,
}

impl<'a> Lock<'a> {
    /// The error says who has it, or why that is not known.
    pub(super) async fn acquire(fleet: &'a dyn Fleet, by: &str) -> Result<Self, String> {
        let since = std::time::UNIX_EPOCH + Duration::from_millis(Runtime::unix_time_ms());
        let holder =
            format!("{by} since {}\n{:x}", humantime::format_rfc3339_seconds(since), Runtime::random_u64());
        let lock = Self { fleet, holder, until: Instant::now() };
        let until = patiently(|| lock.write()).await??;
        Ok(Self { until, ..lock })
    }

    /// Takes or renews it. Reading first also settles an earlier write whose outcome is unknown.
    async fn write(&self) -> Result<Result<Instant, String>, ClientError> {
        let (sent, found) = (Instant::now(), self.fleet.get(VALIDATION_NAMESPACE, KEY).await?);
        longshore_core::mutant!("validate-without-a-lock" => return Ok(Ok(sent + HELD)));
        let condition = match found {
            None => KeyCondition::Absent,
            Some(found) if found.value == self.holder => KeyCondition::Version(found.version),
            Some(found) => {
                let holder: String = String::from_utf8_lossy(&found.value)
                    .chars()
                    .take_while(|c| *c != '\n')
                    .take(100)
                    .collect();
                return Ok(Err(format!("another validation is running: {holder}")));
            }
        };
        let written = self.fleet.set(
            VALIDATION_NAMESPACE,
            KEY,
            self.holder.clone(),
            KeyLifetime::ForMs(TTL_MS),
            condition,
        );
        match written.await {
            // The next read tells whose write came between.
            Err(ClientError::Api { error, request_id }) if error.code == ErrorCode::Conflict => {
                Err(ClientError::Api { error: ApiError { code: ErrorCode::Busy, ..error }, request_id })
            }
            written => written.map(|_| Ok(sent + HELD)),
        }
    }

    /// Renews it. Returns when it may be lost, with the reason.
    pub(super) async fn keep(&self) -> String {
        let (mut until, mut pause, mut why) = (self.until, RENEW_INTERVAL, "no reply".to_owned());
        loop {
            let renewing = async {
                Runtime::sleep(pause).await;
                self.write().await
            };
            match within(until - Instant::now(), renewing).await {
                None => return format!("cannot renew the lock: {why}"),
                Some(Ok(Err(taken))) => return taken,
                Some(Ok(Ok(renewed))) => (until, pause) = (renewed, RENEW_INTERVAL),
                Some(Err(error)) => (why, pause) = (error.to_string(), RETRY_PAUSE),
            }
        }
    }

    /// If this fails, the key expires.
    pub(super) async fn release(self) {
        let releasing = async {
            let found = self.fleet.get(VALIDATION_NAMESPACE, KEY).await.ok()??;
            let own = (found.value == self.holder).then_some(KeyCondition::Version(found.version))?;
            self.fleet.delete(VALIDATION_NAMESPACE, KEY, own).await.ok()
        };
        within(RELEASE_TIMEOUT, releasing).await;
    }
}

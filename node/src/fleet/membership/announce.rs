//! Publishes this node's address, settings and engine state. It proposes them when they differ from
//! the record.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use longshore_core::membership::{Announcement, EngineFacts, EngineReport};
use longshore_core::{Instant, Runtime};
use longshore_model::control::{Command, Reply};
use tokio_util::sync::CancellationToken;

use crate::core::Core;
use crate::docker::EngineInfo;

/// Interval of the engine checks, which keep the listing of nodes up to date. An operation notices
/// a lost engine at once.
const PROBE_INTERVAL: Duration = Duration::from_secs(5);
/// How long the engine may take to answer before it counts as unavailable.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);

pub(crate) struct ProfilePublisher {
    pub(crate) core: Arc<Core>,
    pub(crate) address: SocketAddr,
    pub(crate) zone: Option<String>,
    pub(crate) region: Option<String>,
    pub(crate) weight: u32,
    pub(crate) version: String,
    pub(crate) stop: CancellationToken,
}

impl ProfilePublisher {
    pub(crate) async fn run(self) {
        self.until_admitted().await;
        loop {
            let engine = self.probe().await;
            self.publish_if_changed(engine).await;
            tokio::select! {
                biased;
                () = self.stop.cancelled() => return,
                () = Runtime::sleep(PROBE_INTERVAL) => {}
            }
        }
    }

    /// Resolves when this node has applied its own admission, or stops.
    async fn until_admitted(&self) {
        let mut seen = 0;
        while self.core.group.with_state(|s| s.membership.get(self.core.me).is_none()) {
            tokio::select! {
                biased;
                () = self.stop.cancelled() => return,
                version = self.core.group.changed(seen) => seen = version,
            }
        }
    }

    async fn probe(&self) -> EngineReport {
        let Some(engine) = &self.core.engine else { return EngineReport::NotConfigured };
        let asked = Instant::now();
        let reason = match Runtime::timeout(PROBE_TIMEOUT, engine.info()).await {
            Ok(Ok(info)) => {
                self.core.loads.engine_answered(Instant::now() - asked, &info.root_dirs);
                let capabilities = info.capabilities();
                let EngineInfo { version, api_version, arch, cpus, memory_bytes, .. } = info;
                let facts = EngineFacts { arch, cpus, memory_bytes, capabilities };
                return EngineReport::Ready { version, api_version, facts };
            }
            Ok(Err(error)) => error.to_string(),
            Err(_) => format!("the Docker engine did not answer within {} s", PROBE_TIMEOUT.as_secs()),
        };
        self.core.loads.engine_silent();
        EngineReport::Unavailable { reason }
    }

    async fn publish_if_changed(&self, engine: EngineReport) {
        let current = self.core.group.with_state(|state| {
            let me = state.membership.get(self.core.me)?;
            let same = me.profile.address == self.address
                && me.profile.zone == self.zone
                && me.profile.region == self.region
                && me.profile.version == self.version
                && me.profile.weight == self.weight
                && me.engine == engine;
            Some(same)
        });
        if current != Some(false) {
            return;
        }
        if let EngineReport::Unavailable { reason } = &engine {
            tracing::warn!(%reason, "the Docker engine is not available");
        }
        let said = Announcement {
            address: self.address,
            zone: self.zone.clone(),
            region: self.region.clone(),
            version: self.version.clone(),
            weight: self.weight,
            engine,
        };
        let command = Command::Announce { node: self.core.me, said };
        match self.core.group.propose(command).await {
            Ok(Reply::Done) => {}
            Ok(other) => tracing::warn!(?other, "the fleet refused this node's announcement"),
            Err(error) => tracing::debug!(%error, "cannot publish this node's profile; retrying"),
        }
    }
}

//! Settings of namespaces.

use futures_util::StreamExt;
use longshore_api::service::NamespaceService;
use longshore_api::types::*;
use longshore_core::{FormatLevel, Runtime};
use longshore_macros::service;
use longshore_model::control::{
    CacheCommand, Command, Consistency, Eviction, NamespaceChange, NamespaceCommand, NamespaceOptions,
    NamespaceSettings, OptionsChange, WRITE_TIMEOUT_MS, WholeSettings,
};

use crate::cache::{ACTIVITY_WINDOW, NamespaceActivity};
use crate::fleet::membership::formats::known_by_all;
use crate::service::{LISTING_TIMEOUT, NodeApi, name_of};

/// Memory of a namespace without a limit of its own.
const BYTES_DEFAULT: u64 = 1 << 30;
/// Life of keys that are written without one, unless the namespace is `strong`.
const TTL_DEFAULT_MS: u64 = 3_600_000;
/// Most namespaces in the activity, and how many are measured at the same time. Each needs a
/// request to every group.
const ACTIVE_MAX: usize = 100;
const MEASURED_AT_ONCE: usize = 25;

#[service]
impl NamespaceService for NodeApi {
    async fn list_namespaces(&self) -> Result<Vec<NamespaceView>, ApiError> {
        self.linearize().await?;
        let mut views = Vec::new();
        for name in self.namespace_names().into_iter().filter(|it| self.caller.rights.covers_namespace(it)) {
            views.extend(self.shown_namespace(name).await.ok());
        }
        Ok(views)
    }

    async fn inspect_namespace(&self, name: String) -> Result<NamespaceView, ApiError> {
        self.permit_namespace(&name).await?;
        self.linearize().await?;
        self.shown_namespace(name).await
    }

    async fn create_namespace(
        &self,
        name: String,
        request: NamespaceCreate,
    ) -> Result<NamespaceView, ApiError> {
        if request.whole {
            self.create_whole(name.clone(), request).await?;
            return self.shown_namespace(name).await;
        }
        let (settings, options) = stored(&request);
        // Without options, it can be created during an upgrade from release 0.8.0.
        let is_plain = settings.consistency != Consistency::Eventual
            && options == NamespaceOptions { compresses: options.compresses, ..Default::default() };
        let command = match is_plain && self.lacks_options() {
            true => Command::Namespace(Box::new(NamespaceCommand::Create { name: name.clone(), settings })),
            false => Command::Cache(Box::new(CacheCommand::Create { name: name.clone(), settings, options })),
        };
        self.change_namespace(command).await?;
        self.shown_namespace(name).await
    }

    async fn update_namespace(
        &self,
        name: String,
        update: NamespaceUpdate,
    ) -> Result<NamespaceView, ApiError> {
        if let Some(record) = self.whole(&name) {
            self.update_whole(name.clone(), record, &update).await?;
            return self.shown_namespace(name).await;
        }
        let NamespaceUpdate { eviction, max_bytes, default_ttl_ms, .. } = update;
        let change = NamespaceChange {
            eviction: eviction.map(stored_eviction),
            bytes_max: max_bytes,
            ttl_ms: default_ttl_ms.map(unless_zero),
        };
        let options = OptionsChange {
            write_timeout_ms: update.write_timeout_ms,
            staleness_max_ms: update.max_staleness_ms.map(unless_zero),
            compresses: update.compress,
        };
        let command = match options == OptionsChange::default() {
            true => Command::Namespace(Box::new(NamespaceCommand::Update { name: name.clone(), change })),
            false => Command::Cache(Box::new(CacheCommand::Update {
                name: name.clone(),
                settings: change,
                options,
            })),
        };
        self.change_namespace(command).await?;
        self.shown_namespace(name).await
    }

    async fn remove_namespace(&self, name: String) -> Result<NamespaceView, ApiError> {
        self.linearize().await?;
        let view = self.shown_namespace(name.clone()).await?;
        match self.whole(&name) {
            Some(record) => self.remove_whole(name, record, false).await?,
            None => {
                self.change_namespace(Command::Namespace(Box::new(NamespaceCommand::Remove { name }))).await?
            }
        }
        Ok(view)
    }

    async fn delete_namespace(&self, name: String) -> Result<NamespaceView, ApiError> {
        self.linearize().await?;
        let view = self.shown_namespace(name.clone()).await?;
        let spread = || {
            ApiError::new(ErrorCode::Invalid, format!("namespace {name} is not whole"))
                .hint("delete its keys with FLUSHDB")
        };
        let record = self.whole(&name).ok_or_else(spread)?;
        self.remove_whole(name, record, true).await.map(|()| view)
    }

    async fn cache_activity(&self) -> Result<CacheActivity, ApiError> {
        let (mut all, silent) = self.work.cache.fleet_activity().await;
        self.namespace_names().into_iter().for_each(|name| _ = all.entry(name).or_default());
        let missing_nodes =
            self.core.group.with_state(|state| silent.into_iter().map(|node| name_of(state, node)).collect());
        let mut all: Vec<_> =
            all.into_iter().filter(|(name, _)| self.caller.rights.covers_namespace(name)).collect();
        all.sort_by_key(|(_, one)| {
            std::cmp::Reverse(one.recent.hits + one.recent.misses + one.recent.writes)
        });
        let views = all.into_iter().take(ACTIVE_MAX).map(|(name, one)| self.activity_view(name, one));
        let namespaces = futures_util::stream::iter(views).buffered(MEASURED_AT_ONCE).collect().await;
        Ok(CacheActivity { namespaces, missing_nodes })
    }
}

impl NodeApi {
    async fn change_namespace(&self, command: Command) -> Result<(), ApiError> {
        if matches!(command, Command::Cache(_)) {
            self.require_format(FormatLevel::V0_9).await?;
        }
        self.propose(command).await?;
        self.until_shown().await
    }

    /// Those with settings.
    fn namespace_names(&self) -> std::collections::BTreeSet<String> {
        self.core.group.with_state(|state| {
            state.namespaces.iter().map(|it| it.0.to_owned()).chain(state.wholes.keys().cloned()).collect()
        })
    }

    fn settings_of(&self, name: &str) -> Option<NamespaceSettings> {
        let of_whole = |WholeSettings { eviction, bytes_max, .. }| NamespaceSettings {
            consistency: Consistency::Strong,
            eviction,
            bytes_max,
            ttl_ms: None,
        };
        self.core.group.with_state(|state| {
            state.namespaces.get(name).cloned().or(state.wholes.get(name).map(|it| of_whole(it.settings)))
        })
    }

    /// Whether some node runs release 0.8.0, which has namespaces without options.
    fn lacks_options(&self) -> bool {
        self.core.group.with_state(known_by_all) < FormatLevel::V0_9
    }

    /// The keys of a namespace and their memory, if all groups answer in time.
    async fn size_of(&self, name: &str) -> (Option<u64>, Option<u64>) {
        let size = Runtime::timeout(LISTING_TIMEOUT, self.namespace_size(name)).await;
        size.ok().and_then(Result::ok).unzip()
    }

    async fn activity_view(&self, name: String, activity: NamespaceActivity) -> NamespaceActivityView {
        let (NamespaceActivity { recent, total, hot }, (keys, bytes)) = (activity, self.size_of(&name).await);
        let (per_s, reads) =
            (|count: u64| count as f64 / ACTIVITY_WINDOW.as_secs_f64(), recent.hits + recent.misses);
        // The key of a session is its secret.
        let may_see_keys = self.whole(&name).is_none_or(|it| self.may_use_keys(&it));
        NamespaceActivityView {
            reads_per_s: per_s(reads),
            hit_rate: (reads > 0).then(|| recent.hits as f64 / reads as f64),
            writes_per_s: per_s(recent.writes),
            evictions_per_s: per_s(recent.evicted),
            evictions: total.evicted,
            keys,
            bytes,
            max_bytes: self.settings_of(&name).map(|it| it.bytes_max),
            hot_keys: hot
                .iter()
                .filter(|_| may_see_keys)
                .map(|(n, key)| HotKeyView { key: BytesView::new(key), per_s: per_s(*n) })
                .collect(),
            name,
        }
    }

    /// The namespace according to this node's copy of the state.
    async fn shown_namespace(&self, name: String) -> Result<NamespaceView, ApiError> {
        let settings = self.settings_of(&name);
        let unknown = || ApiError::new(ErrorCode::NotFound, format!("namespace {name} has no settings"));
        Ok(self.namespace_view(name.clone(), settings.ok_or_else(unknown)?).await)
    }

    async fn namespace_view(&self, name: String, settings: NamespaceSettings) -> NamespaceView {
        let (keys, bytes) = self.size_of(&name).await;
        let (options, has_dictionary) = self
            .core
            .group
            .with_state(|state| (state.cache.options(&name), state.cache.dictionary(&name).is_some()));
        let NamespaceSettings { consistency, eviction, bytes_max, ttl_ms } = settings;
        let whole = self.whole(&name);
        NamespaceView {
            name,
            consistency: match consistency {
                Consistency::Strong => ReadConsistency::Strong,
                Consistency::Session => ReadConsistency::Session,
                Consistency::Eventual => ReadConsistency::Eventual,
            },
            eviction: match eviction {
                Eviction::Lru => EvictionPolicy::Lru,
                Eviction::Lfu => EvictionPolicy::Lfu,
                Eviction::Ttl => EvictionPolicy::Ttl,
                Eviction::Never => EvictionPolicy::Noeviction,
            },
            max_bytes: bytes_max,
            default_ttl_ms: ttl_ms,
            on_quorum_loss: if options.accepts_alone { OnQuorumLoss::Accept } else { OnQuorumLoss::Reject },
            write_timeout_ms: whole
                .as_ref()
                .map_or(options.write_timeout_ms, |it| it.settings.write_timeout_ms),
            max_staleness_ms: options.staleness_max_ms,
            encrypt: options.encrypts,
            compress: options.compresses,
            whole: whole.is_some(),
            group: whole
                .as_ref()
                .and_then(|it| Some(self.router.groups().ok()?.group_of(it.partition).to_string())),
            project: whole.and_then(|it| it.project),
            has_dictionary,
            keys,
            bytes,
        }
    }
}

fn unless_zero(ms: u64) -> Option<u64> {
    (ms > 0).then_some(ms)
}

/// The request with all defaults.
fn stored(request: &NamespaceCreate) -> (NamespaceSettings, NamespaceOptions) {
    let (consistency, eviction, ttl_ms) = match request.consistency {
        ReadConsistency::Strong => (Consistency::Strong, EvictionPolicy::Noeviction, 0),
        ReadConsistency::Session => (Consistency::Session, EvictionPolicy::Lfu, TTL_DEFAULT_MS),
        ReadConsistency::Eventual => (Consistency::Eventual, EvictionPolicy::Lfu, TTL_DEFAULT_MS),
    };
    let settings = NamespaceSettings {
        consistency,
        eviction: stored_eviction(request.eviction.unwrap_or(eviction)),
        bytes_max: request.max_bytes.unwrap_or(BYTES_DEFAULT),
        ttl_ms: unless_zero(request.default_ttl_ms.unwrap_or(ttl_ms)),
    };
    let options = NamespaceOptions {
        accepts_alone: request.on_quorum_loss == OnQuorumLoss::Accept,
        write_timeout_ms: request.write_timeout_ms.unwrap_or(WRITE_TIMEOUT_MS),
        staleness_max_ms: request.max_staleness_ms.and_then(unless_zero),
        encrypts: request.encrypt,
        compresses: request.compress.unwrap_or(true),
    };
    (settings, options)
}

pub(super) fn stored_eviction(eviction: EvictionPolicy) -> Eviction {
    match eviction {
        EvictionPolicy::Lru => Eviction::Lru,
        EvictionPolicy::Lfu => Eviction::Lfu,
        EvictionPolicy::Ttl => Eviction::Ttl,
        EvictionPolicy::Noeviction => Eviction::Never,
    }
}

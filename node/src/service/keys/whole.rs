//! Whole namespaces: their records, and their keys over HTTP.

use longshore_api::types::*;
use longshore_core::FormatLevel;
use longshore_model::access::Permission;
use longshore_model::control::{Command, Reservation, WholeRecord, WholeSettings};
use longshore_model::keys::KeyError;
use longshore_model::messages::uncertain::is_outcome_unknown;
use longshore_model::projects::cache_name;
use longshore_model::whole::WholeChange;
use longshore_redis::{KeyAnswer, KeyWork, Sizes, Work};

use super::namespaces::stored_eviction;
use super::{key_error, router_error};
use crate::cache::WholeError;
use crate::service::NodeApi;

fn conflict(message: impl Into<String>) -> ApiError {
    ApiError::new(ErrorCode::Conflict, message)
}

fn whole_error(error: WholeError) -> ApiError {
    match error {
        WholeError::Group(error) => router_error(error),
        WholeError::Refused(why) if is_outcome_unknown(&why) => ApiError::new(ErrorCode::OutcomeUnknown, why),
        WholeError::Refused(why) => conflict(why),
    }
}

/// `options`: each with whether it was given.
fn refuse_options<const N: usize>(options: [(&str, bool); N]) -> Result<(), ApiError> {
    match options.into_iter().find(|it| it.1) {
        Some((option, _)) => {
            Err(ApiError::new(ErrorCode::Invalid, format!("a whole namespace cannot have {option}")))
        }
        None => Ok(()),
    }
}

fn updated(old: WholeSettings, update: &NamespaceUpdate) -> Result<WholeSettings, ApiError> {
    refuse_options([
        ("--default-ttl", update.default_ttl_ms > Some(0)),
        ("--max-staleness", update.max_staleness_ms > Some(0)),
        ("--compress", update.compress == Some(true)),
    ])?;
    Ok(WholeSettings {
        bytes_max: update.max_bytes.unwrap_or(old.bytes_max),
        eviction: update.eviction.map_or(old.eviction, stored_eviction),
        write_timeout_ms: update.write_timeout_ms.unwrap_or(old.write_timeout_ms),
        ..old
    })
}

impl NodeApi {
    pub(super) fn whole(&self, name: &str) -> Option<WholeRecord> {
        self.work.cache.wholes.record(name)
    }

    /// With `host`, a user can read a project's volumes too.
    pub(super) fn may_use_keys(&self, record: &WholeRecord) -> bool {
        record.project.is_none() || self.caller.rights.has(Permission::Host)
    }

    /// `None`: the namespace is not whole.
    pub(super) async fn key_work(
        &self,
        namespace: &str,
        work: impl FnOnce() -> KeyWork,
    ) -> Result<Option<KeyAnswer>, ApiError> {
        let Some(record) = self.whole(namespace) else { return Ok(None) };
        if let Some(project) = record.project.as_ref().filter(|_| !self.may_use_keys(&record)) {
            let message =
                format!("{namespace} belongs to the project {project}; its keys need the permission host");
            return Err(ApiError::new(ErrorCode::Denied, message));
        }
        let answer =
            self.work.cache.wholes.work::<Result<_, KeyError>>(namespace, 0, Work::Key(Box::new(work())));
        match Box::pin(answer).await.map_err(whole_error)?.map_err(key_error)? {
            KeyAnswer::NoString(kind) => {
                Err(conflict(format!("the key has a {kind}; read it with a Redis client")))
            }
            answer => Ok(Some(answer)),
        }
    }

    /// The number of keys, and their memory.
    pub(in crate::service) async fn namespace_size(&self, name: &str) -> Result<(u64, u64), ApiError> {
        if self.whole(name).is_none() {
            return self.router.namespace_size(name).await.map_err(router_error);
        }
        let Sizes { bytes, keys } =
            self.work.cache.wholes.work(name, 0, Work::Sizes).await.map_err(whole_error)?;
        Ok((keys.iter().map(|it| it.0).sum(), bytes))
    }

    /// Fails if [`Self::reserve`] would.
    pub(in crate::service) async fn check_reservations(&self, all: Vec<Reservation>) -> Result<(), ApiError> {
        let mut records = self.core.group.with_state(|state| state.wholes.clone());
        for reservation in all {
            self.require_format(FormatLevel::V0_22).await?;
            let (name, groups) = (reservation.name.clone(), self.router.groups().map_err(router_error)?);
            let option =
                if reservation.project.is_some() { "`command: --maxmemory 32mb`" } else { "--max-bytes" };
            let reserved =
                self.core.group.with_state(|state| records.reserve(reservation, &state.namespaces, groups));
            reserved.map_err(|it| {
                conflict(it.message)
                    .hint(format!("{option} sets the size, and `longshore cache ns ls` lists the others"))
            })?;
            if self.whole(&name).is_none() && self.namespace_size(&name).await?.0 > 0 {
                return Err(conflict(format!("namespace {name} has keys already"))
                    .hint("delete them, or choose another name"));
            }
        }
        Ok(())
    }

    pub(in crate::service) async fn reserve(&self, reservation: Reservation) -> Result<(), ApiError> {
        let is_same = |it: WholeRecord| {
            (Some(it.settings), &it.project) == (reservation.settings, &reservation.project)
        };
        if !self.whole(&reservation.name).is_some_and(is_same) {
            self.propose(Command::Reserve(Box::new(reservation))).await?;
            self.until_shown().await?;
        }
        Ok(())
    }

    pub(super) async fn create_whole(&self, name: String, request: NamespaceCreate) -> Result<(), ApiError> {
        let NamespaceCreate {
            eviction,
            max_bytes,
            default_ttl_ms,
            write_timeout_ms,
            max_staleness_ms,
            compress,
            ..
        } = request;
        refuse_options([
            ("--on-quorum-loss accept", request.on_quorum_loss == OnQuorumLoss::Accept),
            ("--consistency eventual", request.consistency == ReadConsistency::Eventual),
            ("--encrypt", request.encrypt),
        ])?;
        let given = NamespaceUpdate {
            eviction,
            max_bytes,
            default_ttl_ms,
            write_timeout_ms,
            max_staleness_ms,
            compress,
        };
        let reservation =
            Reservation { name, project: None, settings: Some(updated(WholeSettings::default(), &given)?) };
        self.linearize().await?;
        if self.whole(&reservation.name).is_some() {
            return Err(conflict(format!("namespace {} has settings already", reservation.name)));
        }
        self.check_reservations(vec![reservation.clone()]).await?;
        self.reserve(reservation).await
    }

    pub(super) async fn update_whole(
        &self,
        name: String,
        record: WholeRecord,
        update: &NamespaceUpdate,
    ) -> Result<(), ApiError> {
        self.check_unused(
            &name,
            &record,
            "set --maxmemory or --maxmemory-policy in its `command`, and run `longshore up`",
        )
        .await?;
        self.reserve(Reservation {
            name,
            project: record.project,
            settings: Some(updated(record.settings, update)?),
        })
        .await
    }

    /// Its keys cannot stay without its record.
    pub(super) async fn remove_whole(
        &self,
        name: String,
        record: WholeRecord,
        deletes_keys: bool,
    ) -> Result<(), ApiError> {
        self.check_unused(
            &name,
            &record,
            "first remove the service or its `cache`, or take the project down",
        )
        .await?;
        if !deletes_keys && self.namespace_size(&name).await?.0 > 0 {
            let hint = format!("`longshore cache ns rm {name} --delete-keys` deletes them for good");
            return Err(conflict(format!(
                "the whole namespace {name} has keys, which cannot stay without it"
            ))
            .hint(hint));
        }
        self.router.change_whole(&name, &record, WholeChange::Remove).await.map_err(router_error)?;
        self.reserve(Reservation { name, project: record.project, settings: None }).await
    }

    async fn check_unused(&self, name: &str, record: &WholeRecord, hint: &str) -> Result<(), ApiError> {
        let Some(project) = record.project.as_ref().and_then(|it| it.parse().ok()) else { return Ok(()) };
        let info = self.router.project(&project).await.map_err(router_error)?;
        let mut caches = info.iter().flat_map(|it| it.project.all_services()).filter(|it| it.cache.is_some());
        match caches.find(|it| cache_name(project.as_str(), &it.name) == name) {
            Some(service) => {
                Err(conflict(format!("{name} is the service {} of the project {project}", service.name))
                    .hint(hint))
            }
            None => Ok(()),
        }
    }
}

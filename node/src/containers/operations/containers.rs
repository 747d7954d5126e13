//! An attempt to run a container: creates the container under its name and with the attempt's token
//! in a label, checks the lease again, then starts the container.
//!
//! So of two attempts at one sub-operation, the later one finds the container of the earlier one by
//! its name, on the same engine. And nothing starts that the log does not allow at that moment.
//!
//! One gap remains, between the log's reply and the start. If a node pauses there for longer than
//! lease and grace time, it starts a second container beside that of the next attempt. Its
//! container reconciler removes it as soon as it has asked the log. The container reconciler also
//! finds, by their labels, the containers of attempts that ended midway.

use std::sync::Arc;
use std::time::Duration;

use longshore_core::{Instant, Runtime};
use longshore_model::container::{ContainerSpec, Owner, RestartPolicy, ServiceSetup};
use longshore_model::layers::ImageOrigin;
use longshore_model::operations::{CopyId, OperationCommand, OperationReply, Origin, Verdict};

use super::lease::{HeldLease, RETRY_PAUSE, on_progress};
use super::pools::Worker;
use crate::containers::confinement;
use crate::containers::confinement::CHECKED_LABEL;
use crate::containers::engines::{ExpectedContainers, Lifecycle, hooks_label};
use crate::containers::image_owners;
use crate::containers::images::{Pull, Sharing};
use crate::containers::leases::Leases;
use crate::containers::projects::Hosting;
use crate::core::Core;
use crate::docker::{Container, ContainerEngine, EngineError, NewContainer};
use crate::fleet::ring::PartitionRouter;
use crate::ports::mirrors::just_removed;

/// A reply that took longer may be outdated: the work may have been withdrawn since.
const REPLY_AGE_MAX: Duration = Duration::from_secs(1);

/// One attempt to create and start a container.
pub(super) struct RunAttempt<'a> {
    pub(super) core: &'a Core,
    pub(super) router: &'a PartitionRouter,
    pub(super) engine: &'a Arc<dyn ContainerEngine>,
    pub(super) lease: &'a Arc<HeldLease>,
    pub(super) expected: &'a Arc<ExpectedContainers>,
    pub(super) leases: &'a Leases,
    pub(super) hosting: &'a Hosting,
    pub(super) lifecycle: &'a Lifecycle,
    pub(super) worker: &'a Worker,
    /// Whether the image was pinned, so that its tag must follow.
    pub(super) is_pinned: bool,
    /// The copy of a kept run that the container is.
    pub(super) kept: Option<CopyId>,
}

impl RunAttempt<'_> {
    /// Runs the container, and returns its id.
    pub(super) async fn run(&self, name: String, mut spec: ContainerSpec) -> Result<String, EngineError> {
        let (is_confined, owner, kept) = (spec.is_confined(), Owner::of(&spec), self.kept);
        if spec.service.is_some()
            && let Some(id) = self.adopt().await?
        {
            return Ok(id);
        }
        self.get_image(&spec).await?;
        if kept.is_some() {
            // When its daemon starts, Docker starts all containers with a restart policy, even
            // those that were stopped by hand. On a returning host, that would start copies before
            // the host has asked whether they still count. So the container reconciler restarts
            // copies.
            spec.restart = RestartPolicy::No;
        }
        if is_confined {
            self.check_confined(&spec).await?;
        }
        let origin = Origin { sub: self.lease.key, token: self.lease.token, kept };
        let mut labels = origin.labels(&self.core.fleet.to_string(), self.core.me, &name);
        // Also if it is nobody: otherwise the container would have the label of its image.
        labels.extend(owner.labels());
        labels.extend(
            (is_confined && spec.service.is_some()).then(|| (CHECKED_LABEL.to_owned(), String::new())),
        );
        if let Some(setup) = &spec.service {
            Box::pin(self.hosting.follow_renames(setup)).await?;
        }
        if kept.is_some() {
            self.hosting.check_volumes(&spec.named_volumes()).await?;
        }
        let mut new = NewContainer { name, spec: spec.without_marks(), labels };
        let id = match new.spec.service.clone() {
            Some(setup) => {
                let complete = Hosting::as_compose(&setup, kept.map_or(1, |it| it.copy + 1), &mut new);
                let id = self.create_service(&mut new, &complete).await?;
                self.hosting.copy_configs(&id, &setup).await.map(|()| id)?
            }
            None => {
                self.own_volumes(&new.spec).await;
                self.create(&new).await?
            }
        };
        self.lease.set_made(id.clone());
        longshore_core::mutant!("start-without-asking" => {
            self.engine.start(&id).await?;
            return Ok(id);
        });
        if let Some(copy) = kept.filter(|_| !new.spec.named_volumes().is_empty()) {
            // If the run has left this node, the attempt's own lease ends.
            while !matches!(self.leases.may_start(copy.run).await, Ok(true)) {
                Runtime::sleep(RETRY_PAUSE).await;
            }
        }
        if new.spec.service.is_some()
            && !new.spec.named_volumes().is_empty()
            && let Some(created) = self.engine.inspect_container(&id).await?
        {
            loop {
                match self.hosting.check_start(&created).await {
                    Err(EngineError::Undecided { .. }) => Runtime::sleep(RETRY_PAUSE).await,
                    Err(refusal) => return Err(self.remove_stand_ins(&id, &new.spec, refusal).await),
                    Ok(()) => break,
                }
            }
        } else if kept.is_some() {
            self.hosting.check_volumes(&new.spec.named_volumes()).await?;
        }
        self.confirm().await;
        if new.spec.more.option("attach").is_some() {
            // The client that attaches to it starts it, so that it misses no output.
            self.expected.is_up(&id);
            return Ok(id);
        }
        if let Err(error) = self.engine.start(&id).await {
            // It may have started, and may be a job. The next attempt finds out.
            if error.is_transient() && new.spec.service.is_some() {
                return Err(error);
            }
            // If only the reply was lost, the container may have started. Remove it, since the next
            // attempt has another token.
            if let Err(left) = self.engine.remove(&id, true).await {
                tracing::debug!(
                    %left,
                    "cannot remove a container that did not start; the reconciler does it later"
                );
            }
            // Users know the container by its name.
            return Err(match error {
                EngineError::PortTaken { mut detail, .. } => {
                    if new.spec.service.is_some() {
                        detail = self.hosting.explain_taken_port(&new.spec, detail).await;
                    }
                    EngineError::PortTaken { container: new.name, detail }
                }
                other => other,
            });
        }
        self.expected.is_up(&id);
        if let Some(setup) = &new.spec.service {
            self.lifecycle.run_hooks(&id, "post_start", &setup.hooks.post_start).await?;
        }
        Ok(id)
    }

    /// If somebody removes a mirrored volume just before the creation, the engine gives the
    /// container a new, plain one. That would keep every later container from starting, so this
    /// removes both. Returns an error that is retried if that was the cause, and else `refusal`.
    async fn remove_stand_ins(&self, id: &str, spec: &ContainerSpec, refusal: EngineError) -> EngineError {
        let copies = &self.hosting.copies;
        let volumes = spec.named_volumes();
        if copies.provide(&volumes).await.is_ok() {
            return refusal;
        }

        // The engine's silence must not leave the plain volume behind.
        let remove_both = async || {
            self.engine.remove(id, true).await?;
            copies.remove_stand_ins(&volumes).await
        };
        loop {
            match remove_both().await {
                Ok(true) => return just_removed(),
                // The reply to the removal was lost, or somebody else was quicker.
                Ok(false) if copies.provide(&volumes).await.is_ok() => return just_removed(),
                Err(error) if error.is_transient() => Runtime::sleep(RETRY_PAUSE).await,
                Ok(false) | Err(_) => return refusal,
            }
        }
    }

    /// Returns the container of an earlier attempt if that has done work which must not be done
    /// twice. Otherwise waits until the container reconciler has removed it.
    async fn adopt(&self) -> Result<Option<String>, EngineError> {
        if self.lease.token == 1 {
            return Ok(None);
        }
        let fleet = self.core.fleet.to_string();
        let is_earlier = |it: &Container| {
            Origin::of(&it.labels, &it.name, &fleet).is_some_and(|origin| origin.sub == self.lease.key)
        };
        while let Some(earlier) = self.engine.list_containers().await?.into_iter().find(is_earlier) {
            if let Some(_reserved) = self.expected.reserve(&earlier.id)
                && let Some(earlier) = self.engine.inspect_container(&earlier.id).await?
                && self.lifecycle.is_irreplaceable(&earlier).await?
            {
                return Ok(Some(earlier.id));
            }
            self.expected.look();
            Runtime::sleep(RETRY_PAUSE).await;
        }
        Ok(None)
    }

    async fn get_image(&self, spec: &ContainerSpec) -> Result<(), EngineError> {
        let pulls = spec.more.option("pull").unwrap_or("missing");
        if spec.service.is_some() {
            let (layers, mut sharing) = (self.hosting.layers(), Sharing::Alone);
            if self.needs_pull(spec, "missing").await? {
                self.worker.become_transfer().await;
                sharing = layers.sharing_for(spec).await;
            }
            return layers.provide_service(spec, sharing, &on_progress(self.lease)).await;
        }
        // While it waits for its turn, another copy may pull the image.
        if self.needs_pull(spec, pulls).await?
            && (!self.worker.become_transfer().await || self.needs_pull(spec, pulls).await?)
        {
            self.pull(spec).await?;
        }
        if self.kept.is_some() && !self.is_replacement() {
            self.hosting.layers().keep_for_a_run(spec);
        }
        Ok(())
    }

    /// Whether it is a later container of a kept run.
    fn is_replacement(&self) -> bool {
        self.kept.is_some_and(|copy| copy.run != self.lease.key.operation)
    }

    async fn create(&self, new: &NewContainer) -> Result<String, EngineError> {
        match self.create_if_name_is_free(new).await {
            Err(EngineError::NameTaken { name }) => {
                self.make_room(name).await?;
                self.create_if_name_is_free(new).await
            }
            made => made,
        }
    }

    async fn create_if_name_is_free(&self, new: &NewContainer) -> Result<String, EngineError> {
        let pulls = new.spec.more.option("pull").unwrap_or("missing");
        match self.engine.create(new).await {
            Err(EngineError::ImageNotFound { .. }) if pulls == "missing" => {
                self.pull(&new.spec).await?;
                self.engine.create(new).await
            }
            // The image exists, but for another platform than the requested one.
            Err(EngineError::WrongPlatform { .. })
                if pulls == "missing" && new.spec.more.option("platform").is_some() =>
            {
                self.pull(&new.spec).await?;
                self.engine.create(new).await
            }
            made => made,
        }
    }

    /// The reconciler removes a container that could not be connected.
    async fn create_service(
        &self,
        new: &mut NewContainer,
        setup: &ServiceSetup,
    ) -> Result<String, EngineError> {
        let name = new.name.clone();
        new.name = self.hosting.wait_for_predecessors(setup, &name).await?;
        new.labels.extend(Hosting::labels(setup));
        new.labels.extend([hooks_label(&setup.hooks)]);
        let is_confined = new.labels.contains_key(CHECKED_LABEL);
        if is_confined {
            self.hosting.confine_folders(setup).await?;
        }
        self.hosting.use_recorded_image(&mut new.spec).await?;
        // `docker volume rm` may have removed the names of mirrored volumes during the wait.
        self.hosting.copies.provide(&new.spec.named_volumes()).await?;
        self.hosting.set_up(&mut new.spec, setup).await?;
        self.own_volumes(&new.spec).await;
        self.hosting.limit_log(&mut new.spec);
        let mut id = match self.create_with_volumes(new, setup).await {
            // A container may have been created or renamed since.
            Err(EngineError::NameTaken { .. }) => {
                Runtime::sleep(RETRY_PAUSE).await;
                new.name = self.hosting.wait_for_predecessors(setup, &name).await?;
                self.hosting.copies.provide(&new.spec.named_volumes()).await?;
                self.make_room(new.name.clone()).await?;
                self.create_with_volumes(new, setup).await?
            }
            made => made?,
        };
        if self.hosting.learn_log_limit(&id, &mut new.spec).await? {
            self.engine.remove(&id, true).await?;
            id = self.create(new).await?;
        }
        self.hosting.connect(&id, setup).await.map(|()| id)
    }

    /// Gives the container its service's anonymous volumes, and creates it. After a failure, `new`
    /// has its own mounts again.
    async fn create_with_volumes(
        &self,
        new: &mut NewContainer,
        setup: &ServiceSetup,
    ) -> Result<String, EngineError> {
        let own_mounts = new.spec.mounts.clone();
        let handed = self.hosting.hand_volumes(new, setup).await?;
        // `handed` holds the volumes' turn, for which the removal of another container would wait.
        let made =
            if handed.is_some() { self.create_if_name_is_free(new).await } else { self.create(new).await };
        if made.is_err() {
            new.spec.mounts = own_mounts;
        }
        self.hosting.note_created(handed).await.and(made)
    }

    /// `pulls`: the value of `--pull`.
    async fn needs_pull(&self, spec: &ContainerSpec, pulls: &str) -> Result<bool, EngineError> {
        let is_pushed = matches!(self.hosting.layers().origin_of(&spec.image), Some(ImageOrigin::Pushed(_)));
        let may_get = pulls != "never" || is_pushed;
        Ok(pulls == "always" || may_get && self.engine.inspect_image(&spec.image).await?.is_none())
    }

    async fn pull(&self, spec: &ContainerSpec) -> Result<(), EngineError> {
        let (layers, is_managed, is_replacement) =
            (self.hosting.layers(), self.kept.is_some(), self.is_replacement());
        let sharing = match is_replacement {
            true => Sharing::Alone,
            false => layers.sharing_in(self.lease.key.operation, is_managed).await,
        };
        let is_pinned = self.is_pinned || spec.is_pinned();
        let pull = Pull { is_pinned, is_managed, is_replacement, ..Pull::of(&spec.image, spec, sharing) };
        layers.pull(pull, &on_progress(self.lease)).await.map(drop)
    }

    /// Checks the container of a client without the permission `host` against the folders,
    /// volumes and images of this host. The receiving node has checked its options.
    async fn check_confined(&self, spec: &ContainerSpec) -> Result<(), EngineError> {
        let Some(host) = &self.core.engine_host else { return Ok(()) };
        let policy =
            self.core.policy().map_err(|error| EngineError::Confined { reason: error.to_string() })?;
        let checks = async {
            Box::pin(confinement::check_new(spec, &policy, host)).await?;
            Box::pin(image_owners::check_container(self.core, spec, host)).await
        };
        checks.await.map_err(image_owners::engine_error)
    }

    /// After a failure the engine creates them, or says why it cannot.
    async fn own_volumes(&self, spec: &ContainerSpec) {
        if let Some(host) = self.core.engine_host.as_ref().filter(|_| !spec.named_volumes().is_empty())
            && let Err(error) = Box::pin(confinement::own_volumes(spec, host)).await
        {
            tracing::warn!(%error, "cannot label new volumes with their owner");
        }
    }

    /// Removes the container with this name if it is left over from an earlier attempt or from a
    /// replaced copy. Any other container keeps the name.
    async fn make_room(&self, name: String) -> Result<(), EngineError> {
        let Some(there) = self.engine.inspect_container(&name).await? else { return Ok(()) };
        let taken = Err(EngineError::NameTaken { name });
        let Some(origin) = Origin::of(&there.labels, &there.name, &self.core.fleet.to_string()) else {
            return taken;
        };
        let partition = origin.kept.map_or(origin.sub.operation, |copy| copy.run).partition;
        let verdict = self.router.verdicts(partition, self.core.me, vec![origin]).await;
        match verdict.as_deref() {
            Ok([Verdict::Remove]) => self.hosting.remove_container(&there).await,
            Ok(_) => taken,
            Err(error) => {
                let detail = format!("whose container has the name {}: {error}", there.name);
                Err(EngineError::Undecided { detail })
            }
        }
    }

    /// Resolves when the log confirms that the lease is still held. If it is not, this never
    /// resolves: the lease ends, and this attempt with it.
    async fn confirm(&self) {
        let mut is_second_try = false;
        loop {
            let sent = Instant::now();
            let reports = vec![(self.lease.key, self.lease.token, self.lease.progress())];
            let asked =
                self.router.operate(self.lease.key.operation.partition, OperationCommand::Report { reports });
            match asked.await {
                Ok(OperationReply::Reported { lost }) if lost.is_empty() => {
                    self.lease.renewed(self.lease.progress(), sent);
                    // A repeated command gets the reply to its first try, which may be outdated.
                    // Send a new one, to get a new reply.
                    if is_second_try || Instant::now() - sent <= REPLY_AGE_MAX {
                        return;
                    }
                    is_second_try = true;
                }
                Ok(_) => {
                    self.lease.lose();
                    return std::future::pending().await;
                }
                Err(_) => Runtime::sleep(RETRY_PAUSE).await,
            }
        }
    }
}

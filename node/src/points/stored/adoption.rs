//! Makes a point of another fleet one of this fleet: its keys, its node ids and its users.
//! Afterwards it is an ordinary import, so restores need no rules for it.

use std::collections::BTreeMap;
use std::sync::Arc;

use longshore_core::{NodeId, Runtime};
use longshore_model::access::matches_any;
use longshore_model::codec;
use longshore_model::container::{ACTOR_LABEL, SecretMount};
use longshore_model::control::{AuthorityRecord, ControlState};
use longshore_model::operations::{RunSpec, SessionId};
use longshore_model::projects::{Service, set_versions};
use longshore_volumes::{Outline, Pack, PointError, Repacker};
use zeroize::Zeroizing;

use super::portable::{Manifest, read_head};
use crate::core::credentials::{open_project_secret, seal_project_secret, seal_secret};
use crate::points::Points;
use crate::points::failure::{Failure, blocking};
use crate::points::transfer::{Imported, Input, Pieces};

/// Chunks that are encrypted at a time: about 4 MiB.
const CHUNKS: usize = 256;
/// No member has this id, so the old fleet's hosts count as lost, as after a rebuild.
const LOST_HOST: NodeId = NodeId(0);

/// A point whose records fit this fleet, and whose files have yet to arrive.
pub(crate) struct Adoption {
    pub(crate) session: SessionId,
    /// Also those from before a deploy that was under way, which a restore may start.
    pub(crate) services: Vec<Service>,
    pub(crate) runs: Vec<RunSpec>,
    /// The fleet-wide secrets that it uses and this fleet lacks, encrypted.
    pub(crate) new_secrets: BTreeMap<String, Vec<u8>>,
    payload: Vec<u8>,
    outline: Outline,
    input: Input,
}

/// Encrypts a secret in place with this fleet's key. `secret.sealed` arrives with the plain value.
///
/// An external secret follows the fleet-wide secret with its name. One that only happens to have
/// the same name must not replace the project's value. So if this fleet has such a secret, the
/// mount stays external only if the values are the same, and the project may use it.
fn seal_mount(secret: &mut SecretMount, project: &SessionId, fleet: &ControlState, key: &AuthorityRecord) {
    let value = Zeroizing::new(std::mem::take(&mut secret.sealed));
    secret.sealed = seal_project_secret(key, &secret.name, &value);
    if let Some(present) = fleet.secrets.get(&secret.name) {
        let is_same = open_project_secret(fleet, &secret.name, &present.sealed) == Some(value);
        // A secret without a list of projects is open to all.
        let is_shared =
            fleet.secret_projects.get(&secret.name).is_none_or(|all| matches_any(all, project.as_str()));
        secret.is_external &= is_same && is_shared;
    }
}

impl Manifest {
    /// Encrypts all secrets, which have arrived in plain, with the key of `fleet`.
    fn seal_secrets(&mut self, fleet: &ControlState) -> Result<(), Failure> {
        let (_, key) = fleet.data_key().ok_or_else(|| Failure::transient("there is no fleet yet"))?;
        let project = self.payload.session.clone();
        for mut workload in self.workloads() {
            for secret in workload.secrets() {
                seal_mount(secret, &project, fleet, key);
            }
            for secret in workload.build_secrets() {
                *secret = seal_secret(key, &secret.id, &secret.sealed);
            }
        }
        Ok(())
    }

    /// Replaces the old fleet's node ids, which stand for other hosts in `fleet`. A placement
    /// constraint goes to the host with the same name, if any. The hosts of data become
    /// [`LOST_HOST`]. All other ids are cleared.
    fn replace_hosts(&mut self, fleet: &ControlState) {
        let names = std::mem::take(&mut self.hosts);
        let namesake = |old: &NodeId| {
            let name = names.get(old)?;
            Some(fleet.membership.members().find(|node| node.profile.name == *name)?.id)
        };

        for workload in self.workloads() {
            workload.places.on = workload.places.on.iter().filter_map(namesake).collect();
            let Some(setup) = workload.container.service.as_deref_mut() else { continue };
            // The node that has looked up the base images of the service's build.
            setup.compose.bases.node = None;
            for (node, _) in setup.data.sources.iter_mut().filter_map(|source| source.in_place.as_mut()) {
                *node = LOST_HOST;
            }
        }
        if let Some(project) = self.project() {
            project.home = None;
            project.standby = None;
            project.stores.take_over = None;
            project.data.values_mut().for_each(|node| *node = LOST_HOST);
        }
    }

    /// Removes what stays with the old fleet: users, earlier deploys and the keys of a repository.
    fn forget_the_old_fleet(&mut self) {
        for workload in self.workloads() {
            workload.container.labels.remove(ACTOR_LABEL);
        }
        if let Some(project) = self.project() {
            project.owner.clear();
            project.secrets_revision = 0;
            project.daily.deploys.clear();
            project.daily.automation.git = None;
        }
    }

    /// Recomputes the versions of the services, which depend on their encrypted secrets, and
    /// replaces the old versions wherever they appear. Without this, the next `up` would replace
    /// containers and run completed jobs again.
    fn renew_versions(&mut self) {
        let Some(project) = self.project() else { return };
        // The new version for each old one.
        let mut renewed = BTreeMap::new();
        for mut services in project.previous.iter().chain([&project.services]).cloned() {
            let old = Vec::from_iter(services.iter().map(Service::version));
            set_versions(&mut services);
            renewed.extend(old.into_iter().zip(services.iter().map(Service::version)));
        }
        let new = |old: u64| renewed.get(&old).copied().unwrap_or(old);

        project.completed.iter_mut().for_each(|version| *version = new(*version));
        project.daily.hooks = project.daily.hooks.iter().map(|(old, hooks)| (new(*old), *hooks)).collect();
        let completed_at = &mut project.continuity.completed_at;
        *completed_at = completed_at.iter().map(|(old, at)| (new(*old), *at)).collect();
        for setup in
            self.workloads().into_iter().filter_map(|workload| workload.container.service.as_deref_mut())
        {
            setup.version = new(setup.version);
        }
    }

    /// Rewrites the records for this fleet, whose control state is `fleet`.
    fn settle_in(&mut self, fleet: &ControlState) -> Result<(), Failure> {
        let name = self.payload.session.clone();
        let is_consistent = self.project().is_none_or(|project| {
            project.name == name && project.all_services().all(|service| service.container.service.is_some())
        });
        if !is_consistent {
            return Err(PointError::Damaged("its project is invalid").into());
        }

        self.seal_secrets(fleet)?;
        self.replace_hosts(fleet);
        self.forget_the_old_fleet();
        self.renew_versions();
        Ok(())
    }
}

impl Points {
    /// Reads the records of a point from another fleet, and rewrites them for this fleet. Stores
    /// nothing: [`Self::finish_adoption`] reads the files.
    pub(crate) async fn begin_adoption(&self, pieces: Pieces) -> Result<Adoption, Failure> {
        let mut input = Input::new(pieces);
        let (mut manifest, outline) = read_head(&mut input).await?;
        self.core.group.with_state(|fleet| manifest.settle_in(fleet))?;

        let mut payload = Vec::new();
        codec::encode_into(&manifest.payload, &mut payload);
        if let Some(application) = &manifest.application {
            codec::encode_into(application, &mut payload);
        }

        let services = manifest
            .project()
            .map(|project| Vec::from_iter(project.all_services().cloned()))
            .unwrap_or_default();
        let external = services.iter().flat_map(Service::secrets).filter(|secret| secret.is_external);
        let new_secrets = self.core.group.with_state(|fleet| {
            let lacking = external.filter(|secret| fleet.secrets.get(&secret.name).is_none());
            lacking.map(|secret| (secret.name.clone(), secret.sealed.clone())).collect()
        });
        let runs = manifest.payload.runs.into_iter().map(|run| run.plan.spec).collect();
        Ok(Adoption {
            session: manifest.payload.session,
            services,
            runs,
            new_secrets,
            payload,
            outline,
            input,
        })
    }

    /// Reads the files of a point from another fleet, encrypts them with this fleet's keys, and
    /// stores the packs. If that fails, the packs are deleted after the grace period.
    pub(crate) async fn finish_adoption(&self, adoption: Adoption) -> Result<Imported, Failure> {
        let Adoption { payload, outline, mut input, .. } = adoption;
        let mut nonce = [0; 12];
        Runtime::entropy(&mut nonce);
        let mut repacker = Repacker::new(self.keys()?, nonce);
        // Each claim keeps stored packs from being deleted as unneeded.
        let mut claims = Vec::new();

        for batch in outline.chunks().chunks(CHUNKS) {
            let batch = batch.to_vec();
            let len = batch.iter().map(|chunk| chunk.len as usize).sum();
            let mut bytes = input.take(len).await?;
            // The repacker moves to the other thread, and back.
            let full_packs;
            (repacker, full_packs) = Runtime::blocking(move || {
                let added =
                    batch.iter().filter_map(|chunk| repacker.add(chunk, &bytes.split_to(chunk.len as usize)));
                let full_packs = Vec::from_iter(added);
                (repacker, full_packs)
            })
            .await?;
            claims.push(self.store_adopted(full_packs).await?);
        }
        input.check_end().await?;

        let (root, stored_root, mut packs) = blocking(move || repacker.finish(outline, payload)).await?;
        let imported = self.expect_import(&root, stored_root.info)?;
        // `imported` describes the new point, and keeps all its packs from being deleted for as
        // long as it exists. So the claims can go.
        drop(claims);
        packs.push(stored_root);
        self.store_adopted(packs).await?;
        Ok(imported)
    }

    /// This node keeps the packs for as long as the result exists.
    async fn store_adopted(&self, packs: Vec<Pack>) -> Result<Arc<Vec<[u8; 32]>>, Failure> {
        let claim = self.store.expect(packs.iter().map(|pack| pack.info.digest).collect());
        for pack in packs {
            self.store_imported(pack.info, pack.bytes.into()).await?;
        }
        Ok(claim)
    }
}

//! A point on its way to another fleet. The command line decrypts it and the node encrypts it, so
//! neither fleet learns the keys of the other.
//!
//! The stream has [`MAGIC`], a [`Manifest`] and an [`Outline`], each after its length in 4 bytes,
//! and then the plain bytes of [`Outline::chunks`].
//!
//! Must never: be stored or logged.

use std::collections::BTreeMap;

use bincode::{Decode, Encode};
use bytes::{Buf, Bytes};
use longshore_core::NodeId;
use longshore_model::codec;
use longshore_model::container::{ContainerSpec, SecretMount};
use longshore_model::control::ControlState;
use longshore_model::operations::BuildSecret;
use longshore_model::operations::placement::PlacementConstraints;
use longshore_model::projects::{Project, Service};
use longshore_volumes::{Outline, PACK_BYTES_MAX, PointError};
use tokio::sync::mpsc::Sender;

use super::source::{BATCH_CHUNKS, TargetSource, send};
use crate::core::credentials::{open_project_secret, open_secrets};
use crate::points::failure::{Failure, blocking};
use crate::points::payload::{Application, Payload};
use crate::points::transfer::Input;

const MAGIC: &[u8; 8] = b"LSPLAIN1";

/// What a root has besides its files. In the stream, each field `sealed` has the plain value.
#[derive(Encode, Decode)]
pub(super) struct Manifest {
    pub(super) payload: Payload,
    pub(super) application: Option<Application>,
    /// The names of the old fleet's nodes.
    pub(super) hosts: BTreeMap<NodeId, String>,
}

/// A service or a run, as far as it depends on its fleet.
pub(super) struct Workload<'a> {
    pub(super) container: &'a mut ContainerSpec,
    pub(super) places: &'a mut PlacementConstraints,
    /// The secrets with the logins of its HTTPS routes.
    logins: Vec<&'a mut SecretMount>,
}

impl Workload<'_> {
    pub(super) fn secrets(&mut self) -> Vec<&mut SecretMount> {
        let mounted = self.container.service.iter_mut().flat_map(|setup| &mut setup.secrets);
        mounted.chain(self.logins.iter_mut().map(|login| &mut **login)).collect()
    }

    pub(super) fn build_secrets(&mut self) -> Vec<&mut BuildSecret> {
        let Some(setup) = self.container.service.as_deref_mut() else { return Vec::new() };
        let builds = setup.compose.earlier_builds.iter_mut().chain(&mut setup.build);
        builds.flat_map(|build| &mut build.more.secrets).collect()
    }
}

impl Manifest {
    pub(super) fn project(&mut self) -> Option<&mut Project> {
        self.application.as_mut()?.entry.project.as_mut()
    }

    /// Every place in the manifest that describes a container: the saved runs, the runs of the
    /// catalog entry, and the project's present and previous services.
    pub(super) fn workloads(&mut self) -> Vec<Workload<'_>> {
        let mut all = Vec::new();
        for plan in self.payload.runs.iter_mut().map(|run| &mut run.plan) {
            all.push(Workload {
                container: &mut plan.spec.container,
                places: &mut plan.places,
                logins: Vec::new(),
            });
        }

        let Some(Application { entry, .. }) = &mut self.application else { return all };
        for run in &mut entry.runs {
            all.push(Workload {
                container: &mut run.spec.container,
                places: &mut run.places,
                logins: Vec::new(),
            });
        }

        let Some(Project { services, previous, .. }) = &mut entry.project else { return all };
        for Service { container, places, web, .. } in services.iter_mut().chain(previous.iter_mut().flatten())
        {
            let logins = web.routes.iter_mut().filter_map(|route| route.logins.as_mut()).collect();
            all.push(Workload { container, places, logins });
        }
        all
    }

    /// Decrypts all secrets in place, so that each field `sealed` has the plain value. `fleet`: the
    /// control state of the old fleet, with its keys.
    fn open_secrets(&mut self, fleet: &ControlState) -> Result<(), Failure> {
        let locked = |name: &str| Failure::lasting(format!("no key in the snapshot opens the secret {name}"));
        for mut workload in self.workloads() {
            // External logins are one of the fleet's secrets, which can change without a deploy. So
            // the snapshot's value replaces the point's, which may be old.
            for login in workload.logins.iter_mut().filter(|login| login.is_external) {
                if let Some(present) = fleet.secrets.get(&login.name) {
                    login.sealed.clone_from(&present.sealed);
                }
            }
            for secret in workload.secrets() {
                let value = open_project_secret(fleet, &secret.name, &secret.sealed);
                secret.sealed = value.ok_or_else(|| locked(&secret.name))?.to_vec();
            }
            for secret in workload.build_secrets() {
                // The free function, for build secrets: it leaves out one that no key opens.
                let opened = open_secrets(fleet, std::slice::from_ref(secret)).pop();
                secret.sealed = opened.ok_or_else(|| locked(&secret.id))?.value.to_vec();
            }
        }
        Ok(())
    }
}

/// The bytes after their length.
fn framed(bytes: &[u8]) -> Vec<u8> {
    [&(bytes.len() as u32).to_le_bytes()[..], bytes].concat()
}

/// Reads what [`framed`] has written.
async fn take_frame(input: &mut Input, bytes_max: usize) -> Result<Bytes, Failure> {
    let len = input.take(4).await?.get_u32_le() as usize;
    if len > bytes_max {
        return Err(PointError::Foreign.into());
    }
    input.take(len).await
}

/// Reads what precedes the chunks in a portable point: its records, and its lists of files.
pub(super) async fn read_head(input: &mut Input) -> Result<(Manifest, Outline), Failure> {
    if input.take(MAGIC.len()).await? != MAGIC[..] {
        return Err(PointError::Foreign.into());
    }
    let manifest = codec::decode(&take_frame(input, PACK_BYTES_MAX).await?)
        .map_err(|_| Failure::lasting("the point is damaged, or from a newer version of longshore"))?;
    let outline = take_frame(input, Outline::BYTES_MAX).await?;
    Ok((manifest, blocking(move || Outline::from_bytes(&outline)).await?))
}

impl TargetSource {
    /// Writes the point as a stream for another fleet. `fleet`: the state in a snapshot of the
    /// fleet that has taken the point.
    pub(crate) async fn write_portable(
        &self,
        fleet: &ControlState,
        output: &Sender<Bytes>,
    ) -> Result<(), Failure> {
        self.check_presence().await?;
        let mut manifest = Manifest {
            payload: Payload::of(&self.root)?,
            application: Application::of(&self.root)?,
            hosts: fleet.membership.members().map(|node| (node.id, node.profile.name.clone())).collect(),
        };
        manifest.open_secrets(fleet)?;
        let outline = self.outline().await?;

        send(output, MAGIC.to_vec()).await?;
        send(output, framed(&codec::encode(&manifest).map_err(Failure::lasting)?)).await?;
        send(output, framed(&outline.to_bytes())).await?;
        for chunks in outline.chunks().chunks(BATCH_CHUNKS) {
            send(output, self.read_all(chunks).await?).await?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use futures_util::{StreamExt, stream};
    use proptest::prelude::*;

    use super::*;
    use crate::points::recorded_tests::payload;

    fn is_accepted(bytes: &[u8]) -> bool {
        let mut input = Input::new(stream::iter([Ok(Bytes::copy_from_slice(bytes))]).boxed());
        tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .unwrap()
            .block_on(read_head(&mut input))
            .is_ok()
    }

    proptest! {
        #[test]
        fn head_that_is_cut_off_is_refused_and_no_changed_byte_panics(at: prop::sample::Index, byte: u8) {
            let manifest = Manifest { payload: payload(), application: None, hosts: BTreeMap::new() };
            let frames = [codec::encode(&manifest).unwrap(), Outline(Vec::new()).to_bytes()];
            let mut head = [MAGIC.to_vec(), framed(&frames[0]), framed(&frames[1])].concat();
            prop_assert!(is_accepted(&head) && !is_accepted(&head[..at.index(head.len())]));
            *at.get_mut(&mut head) = byte;
            is_accepted(&head);
        }
    }
}

//! Gives the anonymous volumes of a container to its successor on this host.
//!
//! They get names, so the engine does not remove them with their container. Those of Compose and of
//! releases before 0.15.0 have none, and are used under their ids.

use std::collections::BTreeSet;

use longshore_core::Runtime;
use longshore_model::container::{Mount, MountSource, ServiceSetup, Spot};
use longshore_model::operations::NEXT_SUFFIX;
use tokio::sync::OwnedMutexGuard;

use super::Hosting;
use super::ledger::{Ledger, Slot};
use super::merge::Fingerprint;
use crate::containers::projects::{PROJECT_LABEL, SERVICE_LABEL};
use crate::docker::{Container, EngineError, MountUser, NewContainer};

/// A container with it has no volume without a name, except disposable ones.
const NAMED_LABEL: &str = "dev.longshore.volumes";
/// Keeps the name of a volume short enough for the suffixes of its generations.
const WORDS_BYTES_MAX: usize = 120;

/// The volumes of a container that is being created. No other one can take them meanwhile.
pub(crate) struct Handed {
    project: String,
    /// The engine fills them from the image.
    empty: Vec<String>,
    _turn: OwnedMutexGuard<()>,
}

/// Whether the engine has chosen this name.
pub(super) fn is_id(volume: &str) -> bool {
    volume.len() == 64 && volume.bytes().all(|it| it.is_ascii_hexdigit())
}

/// Such as `shop_db_var-lib-mysql-3fa91c`. The number keeps it apart from one of an earlier project
/// with this name, which may have been restored since.
fn new_name(setup: &ServiceSetup, target: &str) -> String {
    let words = format!("{}_{}_{}", setup.project, setup.service, target.trim_matches('/'));
    let plain =
        words.chars().map(|it| if it.is_ascii_alphanumeric() || "_.".contains(it) { it } else { '-' });
    format!("{}-{:06x}", plain.take(WORDS_BYTES_MAX).collect::<String>(), Runtime::random_u64() >> 40)
}

fn volume_for(setup: &ServiceSetup, slot: &Slot, target: &str) -> String {
    longshore_core::mutant!("forget-anonymous-volumes" => return new_name(setup, target));
    let stored = setup.data.volume_at(&Spot::Volume(target.to_owned())).map(str::to_owned);
    stored.or_else(|| slot.get(target).cloned()).unwrap_or_else(|| new_name(setup, target))
}

fn has(user: &MountUser, slot: &Slot) -> bool {
    user.mounts.iter().any(|mount| slot.values().any(|volume| *volume == mount.source))
}

impl Ledger {
    /// Notes the volumes without names that a container of a service has.
    pub(super) fn adopt(&mut self, service: &str, user: &MountUser) {
        let unnamed = user.mounts.iter().filter(|mount| is_id(&mount.source) && mount.is_writable);
        let slot: Slot = unnamed.map(|mount| (mount.target.clone(), mount.source.clone())).collect();
        if slot.is_empty() || user.labels.contains_key(NAMED_LABEL) {
            return;
        }
        let slots = self.slots.entry(service.to_owned()).or_default();
        if !slots.iter().any(|known| has(user, known)) {
            slots.insert(0, slot);
        }
    }

    /// `is_single`: the service has one container, so it has one slot, even while that is in use.
    fn take_slot(&mut self, service: &str, siblings: &[&MountUser], is_single: bool) -> &mut Slot {
        let slots = self.slots.entry(service.to_owned()).or_default();
        let is_used = |slot: &Slot| siblings.iter().any(|user| has(user, slot));
        let used = slots.iter().position(is_used).filter(|_| is_single);
        let at = used.or_else(|| slots.iter().position(|slot| !is_used(slot))).unwrap_or(slots.len());
        slots.resize_with(slots.len().max(at + 1), Slot::new);
        &mut slots[at]
    }
}

impl Hosting {
    /// Replaces the anonymous volumes of a new container, also those of its image. Call
    /// [`Self::note_created`] when it exists.
    pub(crate) async fn hand_volumes(
        &self,
        new: &mut NewContainer,
        setup: &ServiceSetup,
    ) -> Result<Option<Handed>, EngineError> {
        new.labels.insert(NAMED_LABEL.to_owned(), "named".to_owned());
        let (spec, mut targets) = (&mut new.spec, BTreeSet::new());
        let of_image = self.data_host().image_volumes(&spec.image).await?;
        targets.extend(of_image.iter().map(|target| target.trim_end_matches('/').to_owned()));
        targets.extend(spec.mounts.iter().map(|mount| mount.target.clone()));
        targets.extend(setup.data.stores.iter().filter_map(|store| match &store.spot {
            Spot::Volume(target) => Some(target.clone()),
            Spot::Folder(_) => None,
        }));
        targets.retain(|target| target.starts_with('/') && spec.keeps_volume_at(target));
        if targets.is_empty() {
            return Ok(None);
        }
        let turn = self.turn(&setup.project).await;
        let (users, mut ledger) = (self.data_host().mount_users().await?, self.ledger(&setup.project).await);
        let lenders = spec.more.options.get("volumes-from").into_iter().flatten();
        let lenders: Vec<&str> = lenders.filter_map(|it| it.split(':').next()).collect();
        let lent = users.iter().filter(|user| lenders.contains(&&*user.name)).flat_map(|user| &user.mounts);
        targets.retain(|target| !lent.clone().any(|mount| mount.target == *target));
        let is_sibling = |user: &&MountUser| {
            user.label(PROJECT_LABEL) == setup.project && user.label(SERVICE_LABEL) == setup.service
        };
        let siblings: Vec<&MountUser> = users.iter().filter(is_sibling).collect();
        siblings.iter().for_each(|user| ledger.adopt(&setup.service, user));
        let number = new.name.trim_end_matches(NEXT_SUFFIX).rsplit_once('.').map(|(_, it)| it.parse::<u32>());
        let (slot, mut empty) =
            (ledger.take_slot(&setup.service, &siblings, !matches!(number, Some(Ok(_)))), Vec::new());
        for target in targets {
            let volume = volume_for(setup, slot, &target);
            let is_busy = users.iter().any(|it| it.is_up && it.mounts.iter().any(|it| it.source == volume));
            let is_stored = setup.data.stores.iter().any(|store| store.volume == volume);
            let is_empty = async || {
                self.fingerprint(&volume)
                    .await
                    .is_ok_and(|it| it.unwrap_or_default() == Fingerprint::default())
            };
            if !is_stored && !is_busy && is_empty().await {
                empty.push(volume.clone());
            }
            slot.insert(target.clone(), volume.clone());
            spec.mounts.retain(|mount| mount.target != target);
            spec.mounts.push(Mount { source: MountSource::Volume(volume), target, read_only: false });
        }
        self.save_ledger(&setup.project, &ledger).await?;
        Ok(Some(Handed { project: setup.project.clone(), empty, _turn: turn }))
    }

    /// Notes what the engine has copied from the image, which is no data.
    pub(crate) async fn note_created(&self, handed: Option<Handed>) -> Result<(), EngineError> {
        let Some(Handed { project, empty, _turn }) = handed else { return Ok(()) };
        let mut ledger = self.ledger(&project).await;
        for volume in empty {
            ledger.fresh.extend(self.fingerprint(&volume).await.ok().flatten().map(|it| (volume, it)));
        }
        self.save_ledger(&project, &ledger).await
    }

    /// Whether an anonymous volume has other files than those of its image.
    pub(super) async fn is_volume_written(&self, volume: &str, ledger: &Ledger) -> Result<bool, EngineError> {
        let now = self.fingerprint(volume).await?.unwrap_or_default();
        Ok(now.has_files() && ledger.fresh.get(volume).is_none_or(|fresh| fresh.files != now.files))
    }

    /// Removes a container that the fleet has made. Of a project's anonymous volumes, only those go
    /// that are as their image has made them.
    pub(crate) async fn remove_container(&self, container: &Container) -> Result<(), EngineError> {
        let (engine, host, id) = (self.engine()?, self.data_host(), &container.id);
        let Some(project) = container.labels.get(PROJECT_LABEL) else { return engine.remove(id, true).await };
        Box::pin(self.save_log(container)).await;
        let users = host.mount_users_with(PROJECT_LABEL, project).await?;
        let Some(user) = users.into_iter().find(|user| user.id == *id) else {
            return Ok(());
        };
        if user.mounts.iter().all(|mount| mount.is_path()) {
            return engine.remove(id, true).await;
        }
        let (_turn, mut ledger) = (self.turn(project).await, self.ledger(project).await);
        if user.labels.contains_key(NAMED_LABEL) {
            engine.remove(id, true).await?;
        } else {
            ledger.adopt(user.label(SERVICE_LABEL), &user);
            self.save_ledger(project, &ledger).await?;
            host.remove_without_volumes(id).await?;
        }
        for volume in user.mounts.iter().map(|mount| &mount.source) {
            if let Some(fresh) = ledger.fresh.get(volume)
                && self.fingerprint(volume).await.is_ok_and(|now| now == Some(*fresh))
            {
                host.remove_volume(volume).await?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::docker::Mounted;

    fn user(digit: char) -> MountUser {
        let mount =
            Mounted { source: String::from(digit).repeat(64), target: "/data".into(), is_writable: true };
        MountUser { mounts: vec![mount], ..MountUser::default() }
    }

    #[test]
    fn replica_takes_the_volumes_that_are_free_and_a_single_container_those_of_its_predecessor() {
        let (mut ledger, [first, second]) = (Ledger::default(), ['a', 'b'].map(user));
        [&first, &second, &first].into_iter().for_each(|user| ledger.adopt("db", user));
        let mut taken = |siblings: &[&MountUser], is_single| {
            ledger.take_slot("db", siblings, is_single).get("/data").map(|volume| volume[..1].to_owned())
        };
        assert_eq!(taken(&[&second], false).as_deref(), Some("a"));
        assert_eq!(taken(&[&first], false).as_deref(), Some("b"));
        assert_eq!(taken(&[&first], true).as_deref(), Some("a"));
        assert_eq!(taken(&[&first, &second], false), None);
    }
}

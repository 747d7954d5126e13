//! The fleet's data keys, and what a rotation changes outside its own record.

use super::authority::AuthorityRecord;
use super::reply::Refusal;
use super::rotation::{RotationCommand, RotationStep, SealedItem};
use super::state::ControlState;

impl ControlState {
    /// All authorities that the fleet has had for nodes, oldest first. The place of each is the
    /// number of its data key.
    pub fn data_keys(&self) -> impl DoubleEndedIterator<Item = &AuthorityRecord> {
        self.rotation.retired.iter().chain(self.fleet.iter().map(|fleet| &fleet.authority))
    }

    /// The key for new values, with its number: the newest one that all members have.
    pub fn data_key(&self) -> Option<(u32, &AuthorityRecord)> {
        longshore_core::mutant!("keep-the-first-data-key" => return Some((0, self.data_keys().next()?)));
        let is_pending = self.rotation.is_at(RotationStep::Distribute);
        let number = self.rotation.retired.len().saturating_sub(is_pending.into());
        Some((number as u32, self.data_keys().nth(number)?))
    }

    pub fn sealed_items(&self) -> impl Iterator<Item = SealedItem> {
        let secrets = self.secrets.all().map(|(name, _)| SealedItem::Secret(name.clone()));
        let receivers = self.notifications.receivers.keys().cloned().map(SealedItem::Receiver);
        secrets
            .chain(receivers)
            .chain(self.targets.all.keys().cloned().map(SealedItem::Target))
            .chain(self.credentials.all().map(|(name, _)| SealedItem::Registry(name.clone())))
    }

    pub(super) fn rotate(&mut self, command: RotationCommand) -> Result<(), Refusal> {
        match command {
            RotationCommand::Begin { number, absent, unix_ms } => {
                self.rotation.begin(number, absent, unix_ms)?;
                self.rotation.exposed = self.sealed_items().collect();
                self.tokens.revoke_all();
            }
            RotationCommand::Excuse { number, absent } => {
                if self.rotation.stage().is_some_and(|(present, _)| present == number) {
                    self.rotation.absent.extend(absent);
                }
            }
            RotationCommand::Confirm { stage, node } => self.rotation.confirm(stage, node),
            RotationCommand::Install { number, nodes, users } => self.install(number, nodes, users),
            RotationCommand::Advance((_, RotationStep::Close)) => {}
            RotationCommand::Advance(stage) => _ = self.rotation.advance(stage, &self.membership),
            RotationCommand::Reseal { item, old, new } => {
                let sealed = match &item {
                    SealedItem::Secret(name) => self.secrets.sealed_mut(name),
                    SealedItem::Registry(name) => self.credentials.sealed_mut(name),
                    SealedItem::Target(name) => self.targets.all.get_mut(name).map(|it| &mut it.sealed),
                    SealedItem::Receiver(name) => {
                        self.notifications.receivers.get_mut(name).map(|it| &mut it.sealed)
                    }
                };
                if let Some(sealed) = sealed.filter(|sealed| **sealed == old && new.len() == old.len()) {
                    *sealed = new;
                }
            }
        }
        Ok(())
    }

    fn install(&mut self, number: u32, nodes: AuthorityRecord, users: Option<AuthorityRecord>) {
        // The fleet may have got its first user since the leader looked.
        let is_complete = users.is_some() == self.access.authority().is_some();
        let Some(fleet) = self.fleet.as_mut().filter(|_| is_complete) else { return };
        if self.rotation.advance((number, RotationStep::Close), &self.membership) {
            self.rotation.retired.push(std::mem::replace(&mut fleet.authority, nodes));
            self.access.replace_authority(users);
            self.rotation.old_tokens = self.access.tokens().map(|(id, _)| id.clone()).collect();
        }
    }
}

//! Requests for keys, as the settings of their namespace say: with its limit, and with values that
//! are packed before they enter the log and unpacked after they are read.

use std::sync::Arc;

use longshore_core::machine::GroupError;
use longshore_core::{Blob, FormatLevel, GroupId, Instant};
use longshore_model::control::{Consistency, Eviction, NamespaceOptions, WholeRecord};
use longshore_model::keys::{
    Evicts, KeyCommand, KeyError, KeyReply, LocalWrite, Page, Scan, Share, StoredValue, VersionPage,
    VersionScan,
};
use longshore_model::partition::{
    Answer, KeyBatch, PartitionCommand, PartitionId, Read, Reply, partition_of,
};
use longshore_model::whole::{WholeChange, WholeCommand};

use super::partition_router::{PartitionRouter, PartitionRouterError};
use crate::core::packing::{Packer, UnpackError};
use crate::fleet::membership::formats::until_agreed;

/// What became of each of several commands, in order.
pub(crate) type KeyReplies = Vec<Result<KeyReply, KeyError>>;
/// The index of the entry with some commands, and what became of each. No index: some nodes of the
/// fleet run an older release, which knows single commands only.
pub(crate) type Changed = Result<(Option<u64>, KeyReplies), PartitionRouterError>;

/// What holds for a namespace, according to this node's copy of the control state.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Rules {
    pub(crate) consistency: Consistency,
    /// `None`: it has no settings.
    pub(crate) share: Option<Share>,
    pub(crate) options: NamespaceOptions,
}

impl PartitionRouter {
    pub(crate) fn rules(&self, namespace: &str) -> Rules {
        let rules = self.core.group.with_state(|state| {
            let settings = state.namespaces.get(namespace)?;
            let evicts = match settings.eviction {
                Eviction::Never => Evicts::Nothing,
                Eviction::Ttl if self.knows(FormatLevel::V0_9) => Evicts::Expiring,
                Eviction::Ttl | Eviction::Lru | Eviction::Lfu => Evicts::Any,
            };
            let bytes_max = settings.bytes_max / u64::from(state.ring.as_ref()?.groups().get());
            let share = Some(Share { bytes_max, evicts, ttl_ms: settings.ttl_ms });
            Some(Rules { consistency: settings.consistency, share, options: state.cache.options(namespace) })
        });
        rules.unwrap_or_default()
    }

    /// Whether all nodes know the formats of this level.
    pub(crate) fn knows(&self, level: FormatLevel) -> bool {
        self.core.formats.agreed() >= level
    }

    async fn change_one(
        &self,
        command: KeyCommand,
        deadline: Option<Instant>,
    ) -> Result<KeyReply, PartitionRouterError> {
        let partition = partition_of(command.key());
        match self.request_until(partition, PartitionCommand::Key(command), deadline).await? {
            (_, Reply::Key(reply)) => Ok(reply?),
            (group, _) => Err(PartitionRouterError::Nonsense { group }),
        }
    }

    /// Applies commands on keys of one namespace and one group, in this order. `deadline`: when to
    /// give up, instead of after the group's usual time.
    pub(crate) async fn change_all(
        &self,
        mut commands: Vec<KeyCommand>,
        deadline: Option<Instant>,
    ) -> Changed {
        let Some(first) = commands.first() else { return Ok((None, Vec::new())) };
        let rules = self.rules(first.namespace());
        if !self.knows(FormatLevel::V0_8)
            && commands.iter().all(|command| command.level() < FormatLevel::V0_8)
        {
            return Ok((None, self.change_each(commands, deadline).await?));
        }
        self.pack(rules.options, &mut commands);
        self.send_batch(KeyBatch { commands, share: rules.share }, rules.options.accepts_alone, deadline)
            .await
    }

    /// Deletes keys to make room. Unlike a client's deletion, this replaces no concurrent write.
    pub(crate) async fn evict(&self, deletions: Vec<KeyCommand>) -> Changed {
        self.send_batch(KeyBatch { commands: deletions, share: None }, false, None).await
    }

    async fn send_batch(&self, batch: KeyBatch, is_stamped: bool, deadline: Option<Instant>) -> Changed {
        let Some(first) = batch.commands.first() else { return Ok((None, Vec::new())) };
        let (partition, count) = (partition_of(first.key()), batch.commands.len());
        let level = if is_stamped { batch.level().max(FormatLevel::V0_9) } else { batch.level() };
        if !self.knows(level) {
            // A new fleet agrees within some seconds.
            until_agreed(&self.core, level).await?;
        }
        let command =
            if is_stamped { PartitionCommand::StampedKeys(batch) } else { PartitionCommand::Keys(batch) };
        match self.request_until(partition, command, deadline).await? {
            (_, Reply::Keys { index, replies }) if replies.len() == count => Ok((Some(index), replies)),
            (group, _) => Err(PartitionRouterError::Nonsense { group }),
        }
    }

    async fn change_each(
        &self,
        commands: Vec<KeyCommand>,
        deadline: Option<Instant>,
    ) -> Result<KeyReplies, PartitionRouterError> {
        let mut replies = Vec::with_capacity(commands.len());
        for command in commands {
            replies.push(match self.change_one(command, deadline).await {
                Ok(reply) => Ok(reply),
                Err(PartitionRouterError::Key(error)) => Err(error),
                Err(error) if replies.is_empty() => return Err(error),
                Err(error) => {
                    let detail = format!("some of the changes were made, then: {error}");
                    return Err(GroupError::OutcomeUnknown { detail }.into());
                }
            });
        }
        Ok(replies)
    }

    /// Merges writes of this node to one namespace and one group. Returns the index of their entry,
    /// and how many found no room.
    pub(crate) async fn merge(&self, writes: Vec<LocalWrite>) -> Result<(u64, u32), PartitionRouterError> {
        let Some(first) = writes.first() else { return Ok((0, 0)) };
        let (partition, share) = (partition_of(&first.key), self.rules(&first.namespace).share);
        match self.request(partition, PartitionCommand::Merge { writes, share }).await? {
            (_, Reply::Merged { index, refused }) => Ok((index, refused)),
            (group, _) => Err(PartitionRouterError::Nonsense { group }),
        }
    }

    /// Returns false if another write has come first.
    pub(crate) async fn change_whole(
        &self,
        namespace: &str,
        record: &WholeRecord,
        change: WholeChange,
    ) -> Result<bool, PartitionRouterError> {
        let command =
            PartitionCommand::Whole(Box::new(WholeCommand { namespace: namespace.to_owned(), change }));
        let deadline = Instant::now() + std::time::Duration::from_millis(record.settings.write_timeout_ms);
        match self.request_until(record.partition, command, Some(deadline)).await? {
            (_, Reply::Whole(is_applied)) => Ok(is_applied),
            (group, _) => Err(PartitionRouterError::Nonsense { group }),
        }
    }

    fn packer(&self, namespace: &str) -> Arc<Packer> {
        self.core.group.with_state(|state| self.core.packers.of(state, namespace))
    }

    /// Compresses and encrypts the values in commands of one namespace, as its options say.
    pub(crate) fn pack(&self, options: NamespaceOptions, commands: &mut [KeyCommand]) {
        let Some(first) = commands.first().filter(|_| options.compresses || options.encrypts) else { return };
        let packer = self.packer(first.namespace());
        for command in commands {
            if let KeyCommand::Set { namespace, key, value, lifetime, condition } = command
                && let Some(packed) = packer.pack(options, key, value)
            {
                let (namespace, key) = (std::mem::take(namespace), std::mem::take(key));
                let (value, lifetime, condition) = (packed.into(), *lifetime, *condition);
                *command = KeyCommand::SetPacked { namespace, key, value, lifetime, condition };
            }
        }
    }

    /// Replaces a packed value by what the client wrote.
    pub(crate) async fn unpack(
        &self,
        namespace: &str,
        key: &[u8],
        found: &mut StoredValue,
    ) -> Result<(), PartitionRouterError> {
        if std::mem::take(&mut found.is_packed) {
            self.unpack_value(namespace, key, &mut found.value).await?;
        }
        Ok(())
    }

    async fn unpack_value(
        &self,
        namespace: &str,
        key: &[u8],
        value: &mut Blob,
    ) -> Result<(), PartitionRouterError> {
        let mut unpacked = self.packer(namespace).unpack(key, value);
        if matches!(unpacked, Err(UnpackError::NoDictionary | UnpackError::WrongKey)) {
            // The writer's node knew of it sooner.
            self.core.group.read_barrier().await?;
            unpacked = self.packer(namespace).unpack(key, value);
        }
        *value = Blob(unpacked?);
        Ok(())
    }

    /// Reads a key linearizably.
    pub(crate) async fn get(
        &self,
        namespace: String,
        key: Vec<u8>,
    ) -> Result<Option<StoredValue>, PartitionRouterError> {
        let read = Read::Key { namespace: namespace.clone(), key: key.clone() };
        let mut found = match self.read(partition_of(&key), read).await? {
            (_, Answer::Key(found)) => found?,
            (group, _) => return Err(PartitionRouterError::Nonsense { group }),
        };
        if let Some(found) = &mut found {
            self.unpack(&namespace, &key, found).await?;
        }
        Ok(found)
    }

    /// A page of the keys of the whole fleet, in order. It reads a page of every group and returns
    /// the range that all of them cover.
    pub(crate) async fn scan(&self, scan: Scan) -> Result<Page, PartitionRouterError> {
        let pages = self.each_group(scan.partition, |_| Read::Scan(scan.clone())).await?;
        let page = |(group, answer)| match answer {
            Answer::Page(page) => Ok(page?),
            _ => Err(PartitionRouterError::Nonsense { group }),
        };
        let pages = pages.into_iter().map(page).collect::<Result<Vec<Page>, PartitionRouterError>>()?;
        self.unpack_page(&scan.namespace, Page::merge(pages, scan.limit as usize)).await
    }

    /// Ends the page early if its values grow beyond the limit of a page.
    async fn unpack_page(&self, namespace: &str, mut page: Page) -> Result<Page, PartitionRouterError> {
        let mut bytes = 0;
        for at in 0..page.entries.len() {
            let entry = &mut page.entries[at];
            if let Some(value) = entry.value.as_mut().filter(|_| entry.is_packed) {
                self.unpack_value(namespace, &entry.key, value).await?;
            }
            entry.is_packed = false;
            bytes += entry.key.len() + entry.value.as_ref().map_or(0, |value| value.len());
            if bytes > longshore_model::keys::limits::SCAN_BYTES_MAX && at > 0 {
                page.next = Some(Arc::clone(&page.entries[at - 1].key));
                page.entries.truncate(at);
                break;
            }
        }
        Ok(page)
    }

    /// A page of the keys of one partition, in the order of their versions.
    pub(crate) async fn scan_versions(&self, scan: VersionScan) -> Result<VersionPage, PartitionRouterError> {
        match self.read(scan.partition, Read::VersionScan(scan)).await? {
            (_, Answer::VersionPage(page)) => Ok(page?),
            (group, _) => Err(PartitionRouterError::Nonsense { group }),
        }
    }

    /// Number of keys that a group has in a namespace, and their memory.
    pub(crate) async fn namespace_size_in(
        &self,
        group: GroupId,
        namespace: &str,
    ) -> Result<(u64, u64), PartitionRouterError> {
        let partitions = self.groups()?.partitions_of(group).ok_or(PartitionRouterError::NoRing)?;
        let read = Read::NamespaceSize { namespace: namespace.to_owned() };
        match self.read(PartitionId(*partitions.start()), read).await? {
            (_, Answer::NamespaceSize { keys, bytes }) => Ok((keys, bytes)),
            (group, _) => Err(PartitionRouterError::Nonsense { group }),
        }
    }

    /// Number of keys in a namespace, and their memory.
    pub(crate) async fn namespace_size(&self, namespace: &str) -> Result<(u64, u64), PartitionRouterError> {
        let groups = self.groups()?.groups().map(|group| self.namespace_size_in(group, namespace));
        let sizes = futures_util::future::try_join_all(groups).await?;
        Ok((sizes.iter().map(|size| size.0).sum(), sizes.iter().map(|size| size.1).sum()))
    }
}

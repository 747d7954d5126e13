//! Deletes the points that retention drops, and then the packs that nothing needs.
//!
//! A root that a listing leaves out would lose its packs. So the listing must have the newest point
//! and all roots that this process has seen, and a second one, with other pages, must agree.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use longshore_volumes::PackInfo;

use super::points::{StoredPoint, is_readable};
use super::requests::unless_lost;
use super::{CACHED_MAX, Target};
use crate::error::{ErrorKind, Result, TargetError};
use crate::layout::{PointName, SessionKeys};
use crate::objects::Entry;

type Keep<'a> = dyn Fn(&[PointName], u64) -> BTreeSet<PointName> + Sync + 'a;
type PacksOf<'a> = dyn Fn(&[u8]) -> Result<Vec<PackInfo>> + Sync + 'a;

/// What [`Target::prune`] keeps.
#[derive(Clone, Copy)]
pub struct Pruning<'a> {
    /// A point that this writer is known to have. It always stays.
    pub newest: &'a PointName,
    /// Chooses from the points, oldest first, at the server's time.
    pub keep: &'a Keep<'a>,
    /// Packs that the fleet's points name. An upload may be about to use them.
    pub in_fleet: &'a BTreeSet<[u8; 32]>,
    /// Opens a root. After [`ErrorKind::Damaged`], older versions are tried.
    pub packs_of: &'a PacksOf<'a>,
    /// Younger packs stay.
    pub grace: Duration,
}

impl fmt::Debug for Pruning<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Pruning").field("newest", self.newest).finish_non_exhaustive()
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Pruned {
    /// Oldest first.
    pub kept: Vec<StoredPoint>,
    /// Of the packs that stay.
    pub bytes: u64,
    pub removed_points: usize,
    pub removed_packs: usize,
    /// Packs of kept points that are not listed with their size, or are archived.
    pub missing_packs: usize,
    /// The archived ones among them.
    pub archived_packs: usize,
}

pub(super) fn unreliable(fault: &str) -> TargetError {
    ErrorKind::Unavailable.because(format!("nothing was deleted, since the target's listing {fault}"))
}

impl Target {
    /// Applies retention to this writer's points, and extends the locks of what stays.
    ///
    /// # Errors
    /// A failed or doubtful list or read ends the call before its first deletion.
    pub async fn prune(&self, session: &str, plan: Pruning<'_>) -> Result<Pruned> {
        let (writer, now) = (self.options.writer, self.ready().await?);
        let keys = writer.session(session);
        let listed = self.current(&keys.0).await?;
        let mut points =
            Vec::from_iter(listed.values().filter_map(|it| StoredPoint::listed(writer, session, it)));
        points.sort_by(|a, b| a.name.cmp(&b.name));
        let names = Vec::from_iter(points.iter().map(|it| it.name.clone()));
        if !names.contains(plan.newest) {
            return Err(unreliable(&format!("lacks the point {}", plan.newest)));
        }
        self.check_known_roots(&keys, &listed).await?;
        let chosen = (plan.keep)(&names, now);
        let (kept, dropped): (Vec<_>, Vec<_>) =
            points.into_iter().partition(|it| chosen.contains(&it.name) || it.name == *plan.newest);

        let (mut in_use, mut locked, mut unread) = (BTreeMap::new(), vec![writer.marker()], None);
        for point in &kept {
            let key = keys.point(&point.name);
            match self.packs_of_root(&key, plan.packs_of).await {
                Ok(packs) => {
                    longshore_core::mutant!("prune-a-pack-in-use" => if point.name != *plan.newest { continue });
                    in_use.extend(packs.iter().map(|pack| (pack.digest, pack.bytes)));
                    locked.push(key);
                }
                Err(error) if error.may_pass => return Err(error),
                // One bad root must not let the locks of the other points end.
                Err(error) => unread = Some(error),
            }
        }
        let packs = Vec::from_iter(listed.values().filter_map(|it| Some((keys.digest_of(&it.key)?, it))));
        locked.extend(
            packs.iter().filter(|(digest, _)| in_use.contains_key(digest)).map(|(_, pack)| pack.key.clone()),
        );
        self.keep_locked(locked, now).await?;
        unread.map_or(Ok(()), Err)?;

        let (mut unused, mut bytes) = (Vec::new(), 0);
        for (digest, pack) in &packs {
            let is_young = Duration::from_millis(now.saturating_sub(pack.written_unix_ms)) < plan.grace;
            if is_young || in_use.contains_key(digest) || plan.in_fleet.contains(digest) {
                bytes = pack.bytes.saturating_add(bytes);
            } else {
                unused.push(pack.key.clone());
            }
        }
        if !(dropped.is_empty() && unused.is_empty()) {
            let again = self.current(&keys.points()).await?;
            if BTreeSet::from_iter(again.keys().filter_map(|key| keys.point_of(key))).iter().ne(&names) {
                return Err(unreliable("of points has changed"));
            }
            self.delete_all(&Vec::from_iter(dropped.iter().map(|it| keys.point(&it.name)))).await?;
            self.delete_all(&unused).await?;
        }
        let entry_of = |digest| listed.get(&keys.pack(digest));
        let missing_packs =
            in_use.iter().filter(|&(digest, bytes)| !is_readable(entry_of(digest), (*bytes).into())).count();
        let archived_packs = in_use.keys().filter_map(entry_of).filter(|pack| pack.is_archived).count();
        Ok(Pruned {
            kept,
            bytes,
            removed_points: dropped.len(),
            removed_packs: unused.len(),
            missing_packs,
            archived_packs,
        })
    }

    /// A known root that is not listed must really be gone. Another node may have pruned it.
    async fn check_known_roots(&self, keys: &SessionKeys, listed: &BTreeMap<String, Entry>) -> Result<()> {
        let folder = keys.points();
        let unlisted: Vec<String> = {
            let cache = self.cache.lock();
            let known =
                cache.roots.range(folder.clone()..).map(|it| it.0).take_while(|key| key.starts_with(&folder));
            known.filter(|key| !listed.contains_key(*key)).cloned().collect()
        };
        for key in unlisted {
            if unless_lost(self.get(&key, None).await)?.is_some() {
                return Err(unreliable(&format!("lacks {key}")));
            }
            self.cache.lock().roots.remove(&key);
        }
        Ok(())
    }

    async fn packs_of_root(&self, key: &str, packs_of: &PacksOf<'_>) -> Result<Arc<[PackInfo]>> {
        if let Some(Some(packs)) = self.cache.lock().roots.get(key) {
            return Ok(packs.clone());
        }
        let packs: Arc<[PackInfo]> = self.read(key, |bytes| packs_of(&bytes)).await?.into();
        let roots = &mut self.cache.lock().roots;
        if roots.values().flatten().map(|it| it.len()).sum::<usize>() + roots.len() < CACHED_MAX {
            roots.insert(key.to_owned(), Some(packs.clone()));
        }
        Ok(packs)
    }
}

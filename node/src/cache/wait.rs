//! WAIT, WAITAOF and `LONGSHORE AGE`: how far the replicas are.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use longshore_core::{FormatLevel, GroupId, Instant, NodeId, Runtime};
use longshore_model::control::WholeRecord;
use longshore_raft::transport::{Lane, TransportError};
use longshore_redis::arguments::integer;
use longshore_redis::reply::Reply;

use super::failure::failure;
use super::near;
use super::peers::Read;
use super::reads::Need;
use super::runner::Runner;
use super::scope::Scope;
use crate::fleet::membership::formats::until_agreed;

/// The longest wait, also for the timeout 0. The node does not see a client leave meanwhile.
const WAIT_MAX: Duration = Duration::from_secs(60);
/// Time limit of one question to a replica, and the pause before the next one.
const ASK_TIMEOUT: Duration = Duration::from_secs(1);
const ASK_PAUSE: Duration = Duration::from_millis(100);
/// More than the clocks of two nodes drift apart during [`near::LIFE`].
const DRIFT_MAX: Duration = Duration::from_millis(1);

impl Runner {
    /// WAIT and WAITAOF. Each reply has waited for a majority of disks, and every host shows the
    /// write.
    pub(super) fn wait_in_whole(&self, record: &WholeRecord, arguments: &[Bytes]) -> Result<Reply, Reply> {
        arguments.iter().try_for_each(|it| integer(it).map(drop))?;
        let group = self.router.groups().map_err(|error| failure(&error))?.group_of(record.partition);
        let followers = Reply::count(self.router.members(group).len() / 2);
        Ok(if arguments.len() == 2 { followers } else { Reply::List(vec![Reply::Int(1), followers]) })
    }

    /// `WAIT replicas timeout`: the followers that have applied all writes of the connection.
    pub(super) async fn wait(&self, scope: &Scope, arguments: &[Bytes]) -> Result<Reply, Reply> {
        let (wanted, deadline) = parse(arguments)?;
        Ok(Reply::Int(self.followers_with_writes(scope, wanted, deadline).await? as i64))
    }

    /// `WAITAOF local replicas timeout`. An acknowledged write is on the disks of a majority.
    pub(super) async fn wait_for_disks(&self, scope: &Scope, arguments: &[Bytes]) -> Result<Reply, Reply> {
        let (_, (wanted, deadline)) = (integer(&arguments[0])?, parse(&arguments[1..])?);
        let written = scope.written.lock().clone();
        let certain = |(group, index): (&GroupId, &Option<u64>)| {
            index.map_or(0, |_| self.router.members(*group).len() / 2)
        };
        let followers = match written.iter().map(certain).min().filter(|certain| *certain >= wanted) {
            Some(certain) => certain,
            None => self.followers_with_writes(scope, wanted, deadline).await?,
        };
        Ok(Reply::List(vec![Reply::Int(1), Reply::Int(followers as i64)]))
    }

    /// Returns once there are as many as `wanted`, all have answered, or the time is over.
    async fn followers_with_writes(
        &self,
        scope: &Scope,
        wanted: usize,
        deadline: Instant,
    ) -> Result<usize, Reply> {
        let written = scope.written.lock().clone();
        let groups = self.router.groups().map_err(|error| failure(&error))?;
        if written.is_empty() {
            let living = groups.groups().map(|group| self.router.living_replicas(group).len());
            return Ok(living.min().unwrap_or(0).saturating_sub(1));
        }
        until_agreed(&self.core, FormatLevel::V0_9).await.map_err(Reply::error)?;
        let mut confirmed: BTreeMap<GroupId, usize> = written.keys().map(|group| (*group, 0)).collect();
        let asked_nodes: BTreeMap<_, _> =
            written.keys().map(|group| (*group, self.router.members(*group))).collect();
        let of_group = |(&group, &index): (&GroupId, &Option<u64>)| {
            asked_nodes[&group].iter().map(move |node| self.until_applied(*node, group, index, deadline))
        };
        let mut asked: FuturesUnordered<_> = written.iter().flat_map(of_group).collect();
        let followers =
            |confirmed: &BTreeMap<_, usize>| confirmed.values().min().map_or(0, |all| all.saturating_sub(1));
        while followers(&confirmed) < wanted
            && let Ok(Some(Some(group))) = Runtime::timeout_at(deadline, asked.next()).await
        {
            *confirmed.entry(group).or_default() += 1;
        }
        let (followers, nodes) =
            (followers(&confirmed), self.core.group.with_state(|state| state.membership.members().count()));
        let are_all = asked_nodes.values().any(|members| members.len() == followers + 1);
        if followers == 0 || !are_all || asked_nodes.values().all(|members| members.len() == nodes) {
            return Ok(followers);
        }
        // The client will conclude that every host shows its writes.
        let is_true = Runtime::timeout_at(deadline, self.until_others_are_current(&asked_nodes)).await;
        Ok(followers - usize::from(is_true != Ok(true)))
    }

    /// Waits until no node besides the `asked` members of the groups can answer with an older
    /// state. Returns false if a group has other members by now.
    async fn until_others_are_current(&self, asked: &BTreeMap<GroupId, Vec<NodeId>>) -> bool {
        while self.core.group.read_barrier().await.is_err() {
            Runtime::sleep(ASK_PAUSE).await;
        }
        if asked.iter().any(|(group, members)| self.router.members(*group) != *members) {
            return false;
        }
        for &group in asked.keys() {
            for node in self.router.former_members(group) {
                while !self.router.is_given_up(node) && self.may_serve(node, group).await {
                    Runtime::sleep(ASK_PAUSE).await;
                }
            }
        }
        // Nodes without a replica may have copied an older value just before.
        Runtime::sleep(near::LIFE + DRIFT_MAX).await;
        true
    }

    /// Whether a node may answer reads from a replica: one that was removed gets no more entries,
    /// and its node can hear of the removal much later.
    async fn may_serve(&self, node: NodeId, group: GroupId) -> bool {
        if node == self.core.me {
            return self.router.serving_replica(group).is_some();
        }
        let call = Read::new(group, "", &[], Need::Index(0)).encode();
        let reply = self.transport.request(node, Lane::Control, call, ASK_TIMEOUT).await;
        !matches!(reply, Err(TransportError::Refused { .. }))
    }

    /// Returns the group once the replica on `node` has applied the entry. `None`: the write has
    /// not reached the log before the deadline.
    async fn until_applied(
        &self,
        node: NodeId,
        group: GroupId,
        index: Option<u64>,
        deadline: Instant,
    ) -> Option<GroupId> {
        self.local_writes.until_merged(group, deadline).await.ok()?;
        let call = Read::new(group, "", &[], index.map_or(Need::Barrier, Need::Index));
        while self.read_at(node, &call, ASK_TIMEOUT).await.is_none() {
            Runtime::sleep(ASK_PAUSE).await;
        }
        Some(group)
    }

    /// `LONGSHORE AGE`: how many milliseconds old the oldest state is at most that an `eventual`
    /// read gets here. Nil: this node has not heard from some group since its start.
    pub(super) async fn age(&self) -> Result<Reply, Reply> {
        let groups = self.router.groups().map_err(|error| failure(&error))?;
        let ages = groups.groups().map(|group| async move {
            let Some(replica) = self.router.serving_replica(group) else {
                return self.ask_replicas(group, &Read::new(group, "", &[], Need::AgeMs(None))).await?.age_ms;
            };
            if self.router.may_have_quorum(group) {
                // If it fails, the age says so.
                let _ = Runtime::timeout(ASK_PAUSE, replica.read_barrier()).await;
            }
            replica.age().map(|age| age.as_millis() as u64)
        });
        let ages: Option<Vec<u64>> = join_all(ages).await.into_iter().collect();
        Ok(ages.and_then(|ages| ages.into_iter().max()).map_or(Reply::Nothing, |ms| Reply::Int(ms as i64)))
    }
}

/// A number of replicas and a timeout in milliseconds.
fn parse(arguments: &[Bytes]) -> Result<(usize, Instant), Reply> {
    let wanted = usize::try_from(integer(&arguments[0])?).unwrap_or(0);
    let timeout =
        integer(&arguments[1]).map_err(|_| Reply::error("timeout is not an integer or out of range"))?;
    let timeout = match u64::try_from(timeout).map_err(|_| Reply::error("timeout is negative"))? {
        0 => WAIT_MAX,
        ms => WAIT_MAX.min(Duration::from_millis(ms)),
    };
    Ok((wanted, Instant::now() + timeout))
}

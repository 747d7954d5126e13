//! Changes the number of copies of a kept run, and its policy for that.
//!
//! A new copy is down and has no node, so the usual repair creates its container. The usual verdict
//! removes that of a released one. Copies are never renumbered.

use std::collections::{BTreeMap, BTreeSet};

use bincode::{Decode, Encode};
use longshore_core::machine::LogTime;
use longshore_core::{FormatLevel, NodeId};

use super::id::{OperationId, SubOperationId};
use super::kept::{CopyState, KEPT_COPIES_MAX, Kept, KeptCopy};
use super::table::Operations;
use crate::scaling::{COPIES_MAX, Decision, Goal, ScaleError, ScalePolicy, Scaling};

/// An older decision is from a node that was paused or cut off meanwhile.
const DECISION_AGE_MAX_MS: u64 = 30_000;

/// `release`: the copies that should go first, counted from 0.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum ScaleChange {
    /// By hand.
    Resize { to: u16, release: Vec<u32> },
    /// By the policy, as of this revision.
    Decide { revision: u64, decision: Decision, release: Vec<u32> },
    /// `None` removes the policy. The copies stay.
    SetPolicy { policy: Option<ScalePolicy>, is_paused: bool },
}

impl ScaleChange {
    /// The lowest format level that includes it.
    pub fn level(&self) -> FormatLevel {
        match self {
            Self::SetPolicy { policy: Some(ScalePolicy { goal: Goal::Requests(_), .. }), .. } => {
                FormatLevel::V0_19
            }
            _ => FormatLevel::V0_12,
        }
    }

    pub(crate) fn note_in(&self, scaling: &mut Scaling, decision: Option<Decision>) {
        scaling.revision += 1;
        if let Self::SetPolicy { policy, is_paused } = *self {
            (scaling.policy, scaling.is_paused) = (policy, is_paused && policy.is_some());
        }
        decision.into_iter().for_each(|it| scaling.note(it));
    }
}

/// What a group cannot know about a node.
#[derive(Debug, Clone, Default)]
pub struct Site {
    /// It is being drained, or does not respond.
    pub is_leaving: bool,
    pub zone: Option<String>,
}

impl Kept {
    /// The copies to release so that `to` remain, in this order: those that are not up, those on
    /// leaving nodes, those on the node and then in the zone with the most copies, the youngest.
    pub fn to_release(&self, to: u16, site_of: impl Fn(NodeId) -> Site) -> Vec<u32> {
        let mut left: Vec<(usize, &KeptCopy)> = self.wanted().collect();
        let sites: BTreeMap<NodeId, Site> = left.iter().map(|(_, it)| (it.node, site_of(it.node))).collect();
        let (mut on_node, mut in_zone) = (BTreeMap::<NodeId, u32>::new(), BTreeMap::<_, u32>::new());
        for (_, copy) in &left {
            *on_node.entry(copy.node).or_default() += 1;
            *in_zone.entry(&sites[&copy.node].zone).or_default() += 1;
        }
        let mut released = Vec::new();
        while left.len() > usize::from(to) {
            let rank = |at: &usize| {
                let (index, copy) = left[*at];
                let since = if let CopyState::Up { since, .. } = copy.state { Some(since) } else { None };
                let site = &sites[&copy.node];
                let crowding = (on_node[&copy.node], in_zone[&site.zone]);
                (!copy.is_placed(), since.is_none(), site.is_leaving, crowding, since, index)
            };
            let Some(at) = (0..left.len()).max_by_key(rank) else { break };
            let (index, copy) = left.swap_remove(at);
            on_node.entry(copy.node).and_modify(|count| *count -= 1);
            in_zone.entry(&sites[&copy.node].zone).and_modify(|count| *count -= 1);
            released.push(index as u32);
        }
        released
    }

    /// The capacity of one copy under a policy.
    ///
    /// # Errors
    /// If the policy is invalid, or does not suit this run.
    pub fn capacity_for(&self, policy: &ScalePolicy) -> Result<f64, ScaleError> {
        policy.check()?;
        policy.goal.capacity(self.spec.container.cpu_millis, self.spec.container.memory_bytes)
    }

    /// The change of the number that a command asks for, with the copies that it prefers to lose.
    pub(crate) fn check_change<'a>(
        &self,
        change: &'a ScaleChange,
        (now, unix_ms): (LogTime, u64),
    ) -> Result<Option<(Decision, &'a [u32])>, ScaleError> {
        let scaling = self.scaling.as_deref();
        let (active, from) = (scaling.and_then(|scaling| scaling.active()), self.count());
        match change {
            _ if !self.spec.container.named_volumes().is_empty() => Err(ScaleError::Volumes),
            ScaleChange::SetPolicy { policy: Some(policy), .. } => self.capacity_for(policy).map(|_| None),
            ScaleChange::SetPolicy { policy: None, .. } => Ok(None),
            ScaleChange::Resize { to: 0, .. } => Err(ScaleError::Copies),
            ScaleChange::Resize { to, .. } if *to > COPIES_MAX => Err(ScaleError::Copies),
            ScaleChange::Resize { .. } if active.is_some() => Err(ScaleError::HasPolicy),
            ScaleChange::Resize { to, release } => {
                Ok((*to != from).then_some((Decision::by_hand(from, *to, now, unix_ms), release)))
            }
            ScaleChange::Decide { revision, decision, release } => {
                let decided = Some((Decision { at: now, unix_ms, ..*decision }, &release[..]));
                longshore_core::mutant!("ignore-the-maximum" => if decision.from == from { return Ok(decided) });
                let is_current = scaling.is_some_and(|scaling| scaling.revision == *revision)
                    && active.is_some_and(|policy| (policy.min..=policy.max).contains(&decision.to))
                    && (decision.from == from && decision.to != from)
                    && now.0.saturating_sub(decision.at.0) <= DECISION_AGE_MAX_MS;
                if is_current { Ok(decided) } else { Err(ScaleError::Outdated) }
            }
        }
    }

    /// Fills the lowest free numbers. `id`: the command's place in the log.
    fn grow(&mut self, to: u16, id: OperationId, now: LogTime) {
        longshore_core::mutant!("step-twice" => for _ in self.count()..=to { self.add_copy(id, now); });
        for _ in self.count()..to {
            self.add_copy(id, now);
        }
    }

    /// Returns its number.
    pub(super) fn add_copy(&mut self, id: OperationId, now: LogTime) -> u32 {
        let free = self.copies.iter().position(|copy| copy.state == CopyState::Released);
        let index = free.unwrap_or(self.copies.len());
        // No operation has this id. So no container, and no earlier repair, belongs to the copy.
        let copy = KeptCopy::unplaced(SubOperationId { operation: id, index: index as u32 }, now);
        match self.copies.get_mut(index) {
            Some(released) => *released = copy,
            None => self.copies.push(copy),
        }
        index as u32
    }

    /// Returns the released copies as they were.
    fn shrink(&mut self, to: u16, preferred: &[u32]) -> Vec<KeptCopy> {
        let (surplus, mut released) = (usize::from(self.count().saturating_sub(to)), Vec::new());
        for index in preferred.iter().map(|index| *index as usize).chain((0..self.copies.len()).rev()) {
            let copy = self.copies.get_mut(index).filter(|copy| copy.state != CopyState::Released);
            if let Some(copy) = copy.filter(|_| released.len() < surplus) {
                released.push(copy.clone());
                (copy.state, copy.previous, copy.health_failures) = (CopyState::Released, None, None);
            }
        }
        while self.copies.pop_if(|copy| copy.state == CopyState::Released).is_some() {}
        released
    }
}

impl Operations {
    /// Returns the nodes that have containers to remove. `id`: the command's place in the log.
    ///
    /// # Errors
    /// Then nothing has changed.
    pub fn scale(
        &mut self,
        run: OperationId,
        change: &ScaleChange,
        id: OperationId,
        (now, unix_ms): (LogTime, u64),
    ) -> Result<Vec<NodeId>, ScaleError> {
        let others = self.kept.values().filter(|kept| kept.run != run);
        let room = KEPT_COPIES_MAX.saturating_sub(others.map(|kept| kept.copies.len()).sum());
        let kept = self.kept.get_mut(&run).ok_or(ScaleError::Unknown)?;
        let step = kept.check_change(change, (now, unix_ms))?;
        if step.is_some_and(|(decision, _)| usize::from(decision.to) > room.max(kept.copies.len())) {
            return Err(ScaleError::Full);
        }
        change.note_in(kept.scaling.get_or_insert_default(), step.map(|(decision, _)| decision));
        let Some((decision, preferred)) = step else { return Ok(Vec::new()) };
        let released = kept.shrink(decision.to, preferred);
        kept.grow(decision.to, id, now);
        self.cancel_parts(released.iter().map(|copy| copy.part).collect(), now, unix_ms);
        let placed = released.iter().filter(|copy| copy.is_placed());
        let nodes = placed.flat_map(|copy| copy.previous.map(|old| old.node).into_iter().chain([copy.node]));
        Ok(nodes.collect::<BTreeSet<_>>().into_iter().collect())
    }
}

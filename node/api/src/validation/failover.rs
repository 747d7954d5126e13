//! The phase failover: leaders hand over, and a node may die, while a client writes.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::future::{join, join_all};
use longshore_core::ring::partition_of;
use longshore_core::{GroupId, Instant, Runtime};

use super::fleet::{PATIENCE, patiently};
use super::load::errors;
use super::plan::Phase;
use super::report::{Measure, PhaseReport, State, in_ms, number};
use super::trial::{Outcome, Trial};
use crate::types::*;

const GAP_MAX_MS: f64 = 1_500.0;
const WRITE_PAUSE: Duration = Duration::from_millis(20);
/// How long writes go on before and after a transfer, and after a kill.
const AROUND_TRANSFER: Duration = Duration::from_millis(100);
const AFTER_KILL: Duration = Duration::from_secs(5);
/// Groups of a killed leader that are written to.
const WRITERS_MAX: usize = 16;
const RATE: u32 = 50;

/// What the writers saw.
#[derive(Debug, Default)]
struct Writes {
    /// The longest time between two acknowledgements, for each change of a leader.
    gaps_us: Vec<u32>,
    lost: u32,
    transfers: u32,
}

fn key_in(group: &PlacementView) -> String {
    let is_in = |key: &String| {
        (group.partitions.first..=group.partitions.last).contains(&partition_of(key.as_bytes()).0.into())
    };
    (0..u16::MAX).map(|number| format!("failover-{number}")).find(is_in).unwrap_or_default()
}

/// Writes a key until a write that began after `is_over` is acknowledged. Returns the longest gap,
/// and how many writes did not find the one before.
async fn write(trial: &Trial<'_>, key: String, is_over: &AtomicBool) -> (Duration, u32) {
    let (mut last, mut acknowledged, mut gap, mut lost) = (None, Instant::now(), Duration::ZERO, 0);
    loop {
        let (is_last, lifetime) =
            (is_over.load(Ordering::Relaxed), KeyLifetime::ForMs(VALIDATION_KEY_TTL_MS));
        let written =
            trial.fleet.set(VALIDATION_NAMESPACE, &key, String::new(), lifetime, KeyCondition::Always).await;
        gap = gap.max(acknowledged.elapsed());
        if let Ok(written) = &written {
            // It may be later than the last one: a write with an unknown outcome can come between.
            lost += u32::from(written.replaced < last);
            (last, acknowledged) = (Some(written.version), Instant::now());
        }
        if is_last && (written.is_ok() || gap > PATIENCE) {
            return (gap, lost);
        }
        Runtime::sleep(WRITE_PAUSE).await;
    }
}

impl Writes {
    /// Writes to the groups while `change` happens.
    async fn during(
        &mut self,
        trial: &Trial<'_>,
        groups: &[&PlacementView],
        change: impl Future<Output = Outcome<()>>,
    ) -> Outcome<()> {
        let is_over = AtomicBool::new(false);
        let changing = async {
            Runtime::sleep(AROUND_TRANSFER).await;
            let changed = change.await;
            is_over.store(true, Ordering::Relaxed);
            changed
        };
        let (changed, seen) =
            join(changing, join_all(groups.iter().map(|group| write(trial, key_in(group), &is_over)))).await;
        for (gap, lost) in seen {
            self.gaps_us.push(gap.as_micros().try_into().unwrap_or(u32::MAX));
            self.lost += lost;
        }
        changed
    }

    /// Lets each leader hand over, and gives it its group back.
    async fn hand_over(&mut self, trial: &Trial<'_>) -> Outcome<()> {
        let (groups, mut nodes) =
            (patiently(|| trial.fleet.groups()).await?, patiently(|| trial.fleet.nodes()).await?);
        nodes.retain(|node| {
            node.state == NodeState::Alive && node.availability.state == NodeAvailability::Active
        });
        let with_role = |role| nodes.iter().find(|node| node.role == role).map(|node| node.name.as_str());
        if let Some((from, to)) = with_role(NodeRole::Leader).zip(with_role(NodeRole::Voter)) {
            there_and_back(trial, &GroupId::CONTROL.to_string(), from, to).await?;
            self.transfers += 1;
        }
        for (group, done) in groups.iter().zip(0..) {
            trial.step(Phase::Failover, done, groups.len() as u32);
            let can_lead = |name: &&String| {
                Some(*name) != group.leader.as_ref() && nodes.iter().any(|it| it.name == **name)
            };
            let Some((from, to)) = group.leader.as_ref().zip(group.members.iter().find(can_lead)) else {
                continue;
            };
            self.during(trial, &[group], there_and_back(trial, &group.group, from, to)).await?;
            self.transfers += 1;
        }
        Ok(())
    }

    async fn kill(&mut self, trial: &Trial<'_>, node: &String) -> Outcome<()> {
        let mut groups = patiently(|| trial.fleet.groups()).await?;
        groups.retain(|group| group.members.contains(node));
        groups.sort_by_key(|group| group.leader.as_ref() != Some(node));
        let killing = async {
            trial.fleet.kill(node).await.map_err(|error| error.to_string())?;
            *trial.killed.lock() = Some(node.clone());
            Runtime::sleep(AFTER_KILL).await;
            Ok(())
        };
        self.during(trial, &groups.iter().take(WRITERS_MAX).collect::<Vec<_>>(), killing).await
    }
}

async fn there_and_back(trial: &Trial<'_>, group: &str, from: &str, to: &str) -> Outcome<()> {
    for node in [to, from] {
        patiently(|| trial.fleet.transfer(group, node))
            .await
            .map_err(|why| format!("{group} cannot be handed to {node}: {why}"))?;
        Runtime::sleep(AROUND_TRANSFER).await;
    }
    Ok(())
}

/// Sends probes until `is_over`.
async fn background(trial: &Trial<'_>, is_over: &AtomicBool) -> Outcome<LoadResult> {
    let (mut all, work) =
        (LoadResult::default(), if trial.workers().is_empty() { LoadWork::Put } else { LoadWork::Probe });
    while !is_over.load(Ordering::Relaxed) {
        // Not through the node that is about to die: its requests would die with it.
        let mut request = trial.request(work, RATE, Duration::from_secs(1));
        request.through.retain(|node| Some(node) != trial.plan.kill.as_ref());
        all.add(trial.send(&request).await?);
    }
    Ok(all)
}

pub(super) async fn failover(trial: &Trial<'_>) -> Outcome {
    let (mut writes, is_over) = (Writes::default(), AtomicBool::new(false));
    let changing = async {
        let mut changed = writes.hand_over(trial).await;
        if let (Ok(()), Some(node)) = (&changed, &trial.plan.kill) {
            changed = writes.kill(trial, node).await;
        }
        is_over.store(true, Ordering::Relaxed);
        changed
    };
    let (changed, load) = join(changing, background(trial, &is_over)).await;
    let (load, Writes { gaps_us, lost, transfers }) = (changed.and(load)?, writes);
    if gaps_us.is_empty() {
        return Ok(PhaseReport::new(
            Phase::Failover,
            State::Skipped,
            "no group has a second replica that could lead",
        ));
    }
    let gap = Measure::exact("longest gap between writes", in_ms(&gaps_us).fold(0.0, f64::max), "ms")
        .at_most(GAP_MAX_MS);
    let killed = trial.plan.kill.as_ref().map_or_else(String::new, |node| format!(" and {node} died"));
    let summary = format!(
        "{transfers} leaders handed over{killed}: writes at most {} ms apart, none lost",
        number(gap.value)
    );
    let measures = vec![gap, Measure::exact("writes lost", lost, "").at_most(0.0), errors(&load)];
    let report =
        PhaseReport::judged(Phase::Failover, measures, summary, "`longshore events` shows the elections");
    Ok(report
        .with_latencies("longest gap at each change", &gaps_us)
        .with_latencies("load meanwhile", &load.latencies_us))
}

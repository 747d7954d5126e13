//! An operator who has only the bucket and its key rebuilds the fleet, while both fail.

use std::sync::Arc;

use longshore_api::client::{Client, ClientError};
use longshore_api::types::*;
use longshore_client::cli::RebuildSource;
use rand::RngExt;
use rand::seq::IndexedRandom;

use super::offsite::{TARGET, place, trouble, until};
use super::until_protected;
use crate::observation::Seen;
use crate::observation::points::{APPLICATIONS, PointEvent};
use crate::random;
use crate::world::World;

/// The first attempts of the operator get faults.
const TROUBLED_STEPS: u32 = 40;

/// Does the next step for each application, as the command does. Returns those that are back, once
/// none is left.
async fn step(client: &Client) -> Result<Result<Vec<String>, String>, ClientError> {
    let (query, mut left) = (&RebuildQuery::default(), None);
    let view = client.inspect_rebuild(query).await?;
    for one in &view.sessions {
        let Some(TargetPointView { id, session, taken_at_ms, .. }) = one.point.clone() else { continue };
        match one.state {
            RebuildState::Waiting => {
                drop(client.fetch_point(TARGET, &PointFetch { session, id, taken_at_ms }).await?)
            }
            RebuildState::Imported => {
                drop(client.rebuild_session(&session, &RebuildPoint { taken_at_ms }).await?)
            }
            RebuildState::Busy => {}
            RebuildState::Back | RebuildState::Removed | RebuildState::NoCopy => continue,
        }
        left = Some(format!("{one:?} is not back"));
    }
    let back = view.sessions.into_iter().filter(|it| it.state == RebuildState::Back).map(|it| it.name);
    Ok(left.map_or_else(|| Ok(back.collect()), Err))
}

async fn rebuild(world: &Arc<World>) -> Result<(), String> {
    let (mut hosts, random) =
        (world.healthy(), &mut random::stream(world.plan.seed, "faults of the rebuild"));
    let old = *hosts.iter().find(|it| Some(**it) != world.departing()).ok_or("no host is left")?;
    let client = |host| world.client(host).ok_or(format!("host {host} is down"));
    let old = client(old)?;
    let key = until(async || Ok(Ok(old.target_key(TARGET).await?.key))).await?.into();
    world.lose_everything();
    hosts.truncate(3);
    let source = RebuildSource {
        target: place(),
        key,
        writer: None,
        until_ms: None,
        is_dry_run: false,
        is_confirmed_off: true,
    };
    world.begin_rebuild(hosts[0], source).await?;
    let (first, request) = (client(hosts[0])?, TokenCreate { ttl_ms: None, uses: Some(0) });
    world.join_rebuild(until(async || Ok(Ok(first.create_token(&request).await?.token))).await?, &hosts[1..]);
    until(async || {
        let alive = first.list_nodes().await?.nodes.iter().filter(|it| it.state == NodeState::Alive).count();
        Ok((alive == hosts.len()).then_some(()).ok_or(format!("only {alive} hosts have joined")))
    })
    .await?;
    let mut steps = 0;
    let back = until(async || {
        steps += 1;
        match random.random_range(0..12) {
            _ if steps > TROUBLED_STEPS => world.bucket.objects.set_faults(Default::default()),
            0 => world.interrupt(*hosts.choose(random).expect("there is a host"), random.random()),
            1..4 => trouble(world, random, true),
            _ => {}
        }
        let Ok(client) = client(hosts[0]) else { return Ok(Err("the first host is down".to_owned())) };
        step(&client).await
    })
    .await?;
    world.bucket.objects.set_faults(Default::default());
    let first = client(hosts[0])?;
    until(async || Ok(Ok(first.end_rebuild(&RebuildQuery::default()).await?))).await?;
    for name in APPLICATIONS.into_iter().filter(|name| back.iter().any(|it| it == name)) {
        until_protected(world, &first, name).await.map_err(|why| format!("{name}: {why}"))?;
    }
    Ok(())
}

/// After the last look at the old fleet, in which all points in the target were downloaded.
pub async fn rebuild_fleet(world: &Arc<World>) {
    if world.plan.load.points.is_some_and(|load| load.has_target) {
        let trouble = Box::pin(rebuild(world)).await.err();
        world.recorder.see(Seen::Points(PointEvent::Ended { session: "the rebuild".to_owned(), trouble }));
    }
}

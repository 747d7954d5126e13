//! An operator who rotates the keys again and again, with or without the hosts that are away.

use std::sync::Arc;
use std::time::Duration;

use longshore_api::client::{Client, ClientError};
use longshore_api::types::*;
use rand::RngExt;
use tokio_util::sync::CancellationToken;

use crate::engine::HostEngine;
use crate::observation::Seen;
use crate::observation::rotation::RotationEvent;
use crate::world::World;
use crate::{random, runtime};

const PROJECT: &str = "vault";
const IMAGE: &str = "registry.example/vault:1";
const POLL: Duration = Duration::from_millis(250);
const PATIENCE: Duration = Duration::from_secs(2);
/// For all that follows the faults.
const END_WITHIN: Duration = Duration::from_secs(120);

pub(super) async fn run(world: Arc<World>, stop: CancellationToken) {
    let random = &mut random::stream(world.plan.seed, "choices of k1");
    let (end_ns, mut invited) = (runtime::global_ns() + world.plan.fault_ms * 1_000_000, 0);
    while !stop.is_cancelled() {
        runtime::sleep_global(Duration::from_millis(random.random_range(0..2_000))).await;
        let Some(client) = world.client(random.random_range(1..=world.host_count())) else { continue };
        let client = client.with_reply_timeout(PATIENCE);
        let Ok(view) = client.show_rotation().await else { continue };
        if view.phase.is_none() && view.number > invited {
            if let Ok(created) = client.create_token(&TokenCreate { ttl_ms: None, uses: Some(0) }).await {
                (*world.invitation.lock(), invited) = (Some(created.token), view.number);
            }
        } else if runtime::global_ns() < end_ns || !view.silent.is_empty() {
            let request = RotationRequest { confirmed: true, without_absent: random.random_bool(0.5) };
            let _ = client.rotate(&request).await;
        }
    }
    let Some(client) = world.healthy().first().and_then(|host| world.client(*host)) else { return };
    let stuck = tokio::select! {
        biased;
        () = runtime::sleep_global(END_WITHIN) => Some(format!("it stands at {:?}", client.show_rotation().await)),
        ended = Box::pin(conclude(&world, &client)) => ended.err().map(|error| error.to_string()),
    };
    if let Some(why) = stuck {
        world.recorder.see(Seen::Rotation(RotationEvent::Stuck(format!("a last rotation fails: {why}"))));
    }
}

async fn conclude(world: &World, client: &Client) -> Result<(), ClientError> {
    // Those have no engines, or a checker that knows all containers.
    if world.plan.load.cache.is_some() || world.plan.load.points.is_some() {
        return rotate(client).await;
    }
    world.registry.publish(IMAGE);
    let before = deploy(world, client).await?;
    rotate(client).await?;
    let after = deploy(world, client).await?;
    world.recorder.see(Seen::Rotation(RotationEvent::Redeployed { before, after }));
    Ok(())
}

async fn rotate(client: &Client) -> Result<(), ClientError> {
    let until_ended = async || {
        while client.show_rotation().await?.phase.is_some() {
            runtime::sleep_global(POLL).await;
        }
        Ok::<_, ClientError>(())
    };
    until_ended().await?;
    client.rotate(&RotationRequest::default()).await?;
    until_ended().await
}

/// Returns the ids of the project's containers.
async fn deploy(world: &World, client: &Client) -> Result<Vec<String>, ClientError> {
    let (name, value, target) = ("pw".to_owned(), Some("c2VjcmV0".to_owned()), "/run/secrets/pw".to_owned());
    let mut service = ServiceRequest {
        name: "web".to_owned(),
        container: RunRequest { image: IMAGE.to_owned(), ..RunRequest::default() },
        restart: ServiceRestart::Always,
        secrets: vec![ServiceSecret { name, value, target, ..ServiceSecret::default() }],
        update: ServiceUpdate { monitor_ms: Some(500), ..ServiceUpdate::default() },
        ..ServiceRequest::default()
    };
    service.container.options.insert("pull".to_owned(), vec!["missing".to_owned()]);
    client.deploy(PROJECT, &DeployRequest { services: vec![service], ..DeployRequest::default() }).await?;
    while client.inspect_project(PROJECT).await?.state == ProjectState::Deploying {
        runtime::sleep_global(POLL).await;
    }
    Ok(world.engines().iter().flat_map(HostEngine::running_requests).map(|(id, ..)| id).collect())
}

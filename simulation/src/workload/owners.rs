//! Two developers. One deploys projects and removes them. The other asks every host for their names
//! and their built images.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream;
use longshore_api::client::{Client, ClientError};
use longshore_api::identity::Peer;
use longshore_api::types::*;
use longshore_node::docker::conformance::context_of;
use rand::RngExt;
use tokio_util::sync::CancellationToken;

use crate::observation::Seen;
use crate::observation::owners::{OwnerEvent, Possession};
use crate::plan::HostId;
use crate::world::World;
use crate::{random, runtime};

const PUBLIC_IMAGE: &str = "registry.example/public:1";
const PATIENCE: Duration = Duration::from_secs(3);
const PAUSE: Duration = Duration::from_millis(500);
/// How often the other developer asks all hosts after a removal. The project's record goes
/// meanwhile.
const ROUNDS: u32 = 4;

#[derive(Clone, Copy)]
struct Developer {
    name: &'static str,
    uid: u32,
}

const OWNER: Developer = Developer { name: "owner", uid: 2_001 };
const OTHER: Developer = Developer { name: "other", uid: 2_002 };

pub(super) async fn run(world: Arc<World>, stop: CancellationToken) {
    let random = &mut random::stream(world.plan.seed, "choices of w1");
    world.registry.publish(PUBLIC_IMAGE);
    for number in 1.. {
        runtime::sleep_global(PAUSE).await;
        let host = random.random_range(1..=world.host_count());
        let project = format!("owned{number}");
        if stop.run_until_cancelled(Box::pin(life_of(&world, host, &project))).await.is_none() {
            return;
        }
    }
}

fn client_of(world: &World, host: HostId, developer: Developer) -> Option<Client> {
    let client = world.client_as(host, Some(Peer::Process { uid: developer.uid }))?;
    Some(client.with_reply_timeout(PATIENCE))
}

/// `None`: a fault has ended it early.
async fn life_of(world: &World, host: HostId, project: &str) -> Option<()> {
    prepare(&world.client(host)?.with_reply_timeout(PATIENCE), project).await.ok()?;
    let owner = client_of(world, host, OWNER)?;
    let name = Possession::Name(project.to_owned());
    let build = send_build(&owner, project).await.ok()?;
    let deployed = owner.deploy(project, &request(PUBLIC_IMAGE, Some(build))).await;
    tell(world, OWNER, &name, deployed)?;

    let built = owner.inspect_project(project).await.ok()?.services.first()?.image.clone();
    let image = Possession::Image(built.clone());
    world.recorder.see(Seen::Owner(OwnerEvent::Used { user: OWNER.name.to_owned(), possession: image }));
    ask_all_hosts(world, project, &built).await;

    // Whatever the outcome is, the name stays the owner's.
    let _ = owner.remove_project(project, false).await;
    for _ in 0..ROUNDS {
        ask_all_hosts(world, project, &built).await;
        runtime::sleep_global(PAUSE).await;
    }

    let again = DeployRequest { dry_run: true, ..request(PUBLIC_IMAGE, None) };
    tell(world, OWNER, &name, owner.deploy(project, &again).await)
}

/// Adds the developers, and a secret that the project leaves behind.
async fn prepare(root: &Client, project: &str) -> Result<(), ClientError> {
    for Developer { name, uid } in [OWNER, OTHER] {
        let roles = vec!["developer".to_owned()];
        let user = UserCreate { name: name.to_owned(), uids: vec![uid], roles, limits: Default::default() };
        match root.add_user(&user).await {
            Err(ClientError::Api { error, .. }) if error.code == ErrorCode::Conflict => {}
            added => drop(added?),
        }
    }
    root.set_secret(project, &NewSecret { value: "c2VjcmV0".to_owned() }).await?;
    root.share_secret(project, &SecretSharing { projects: vec![project.to_owned()] }).await.map(drop)
}

async fn send_build(client: &Client, project: &str) -> Result<ServiceBuild, ClientError> {
    let folder = context_of(&[("Dockerfile", format!("FROM scratch\nLABEL of={project}\n").as_str())]);
    let pieces = stream::iter([Ok(Bytes::copy_from_slice(&folder))]);
    let context = client.send_context(folder.len() as u64, pieces).await?;
    Ok(ServiceBuild {
        build: BuildRequest::new(context.digest.clone(), Vec::new()),
        content: context.digest,
        name: None,
        bases: Vec::new(),
        force: false,
        pull_first: false,
    })
}

fn request(image: &str, build: Option<ServiceBuild>) -> DeployRequest {
    let web = ServiceRequest {
        name: "web".to_owned(),
        container: RunRequest { image: image.to_owned(), ..RunRequest::default() },
        build,
        restart: ServiceRestart::Always,
        ..ServiceRequest::default()
    };
    DeployRequest { services: vec![web], ..DeployRequest::default() }
}

async fn ask_all_hosts(world: &World, project: &str, built: &str) {
    for host in 1..=world.host_count() {
        let Some(other) = client_of(world, host, OTHER) else { continue };
        let by_name = other.deploy(project, &request(PUBLIC_IMAGE, None)).await;
        tell(world, OTHER, &Possession::Name(project.to_owned()), by_name);
        let by_image = other.deploy("taker", &request(built, None)).await;
        tell(world, OTHER, &Possession::Image(built.to_owned()), by_image);
    }
}

/// `None`: the deploy was not accepted.
fn tell(
    world: &World,
    developer: Developer,
    possession: &Possession,
    deployed: Result<DeployView, ClientError>,
) -> Option<()> {
    let user = developer.name.to_owned();
    let possession = possession.clone();
    match deployed {
        Ok(_) => {
            world.recorder.see(Seen::Owner(OwnerEvent::Used { user, possession }));
            Some(())
        }
        Err(ClientError::Api { error, .. }) if error.code == ErrorCode::Denied => {
            world.recorder.see(Seen::Owner(OwnerEvent::Denied { user, possession, why: error.message }));
            None
        }
        Err(_) => None,
    }
}

//! A user who deploys projects with a volume, and changes their protection by files and by commands.

use std::sync::Arc;
use std::time::Duration;

use longshore_api::client::{Client, ClientError};
use longshore_api::types::*;
use rand::RngExt;
use tokio_util::sync::CancellationToken;

use crate::observation::Seen;
use crate::observation::protection::{ProtectionEvent, Wish};
use crate::world::World;
use crate::{random, runtime};

const IMAGE: &str = "registry.example/app:1";
const PATIENCE: Duration = Duration::from_secs(3);
const POLL: Duration = Duration::from_millis(500);
/// Leaders look at their projects once a second, so a wrong default would have come by then.
const SETTLING: Duration = Duration::from_millis(2_200);
const POLLS_MAX: u32 = 20;
const WISHES_PER_PROJECT: usize = 4;

/// A project begins with one of the files.
const FILES: usize = 3;
const WISHES: [Wish; 6] = [
    Wish::PlainFile,
    Wish::FileWithoutBackups,
    Wish::File { every_ms: 20_000, max_loss_ms: 600_000 },
    Wish::SetSchedule { every_ms: 30_000 },
    Wish::SetNoBackups,
    Wish::OlderClient,
];

pub(super) async fn run(world: Arc<World>, stop: CancellationToken) {
    let random = &mut random::stream(world.plan.seed, "choices of b1");
    world.registry.publish(IMAGE);
    for number in 1.. {
        runtime::sleep_global(POLL).await;
        let host = random.random_range(1..=world.host_count());
        let choices = (0..WISHES_PER_PROJECT).map(|at| if at == 0 { FILES } else { WISHES.len() });
        let wishes = Vec::from_iter(choices.map(|count| WISHES[random.random_range(0..count)]));
        let life = async {
            let client = world.client(host)?.with_reply_timeout(PATIENCE);
            life_of(&world, &client, &format!("saved{number}"), &wishes).await.ok()
        };
        if stop.run_until_cancelled(Box::pin(life)).await.is_none() {
            return;
        }
    }
}

/// Ends at the first error, since that change may still take effect.
async fn life_of(world: &World, client: &Client, project: &str, wishes: &[Wish]) -> Result<(), ClientError> {
    let tell = |event| world.recorder.see(Seen::Protection(event));
    for &wish in wishes {
        Box::pin(say(client, project, wish)).await?;
        tell(ProtectionEvent::Said { project: project.to_owned(), wish });
        runtime::sleep_global(SETTLING).await;
        if let Some(view) = Box::pin(settled(client, project)).await? {
            tell(ProtectionEvent::Shown {
                project: project.to_owned(),
                every_ms: view.schedule.map(|schedule| schedule.every_ms),
                max_loss_ms: view.failover.map(|failover| failover.max_loss_ms),
                has_point: view.points > 0,
                has_failed: view.jobs.iter().any(|job| job.error.is_some()),
            });
        }
    }
    client.remove_project(project, false).await.map(drop)
}

async fn say(client: &Client, project: &str, wish: Wish) -> Result<(), ClientError> {
    let mut settings = ProjectSettings::default();
    let mut edit = SessionEdit::default();
    match wish {
        Wish::PlainFile => {}
        Wish::OlderClient => return client.deploy(project, &request(project)).await.map(drop),
        Wish::FileWithoutBackups => settings.backup = Some(false),
        Wish::File { every_ms, max_loss_ms } => {
            settings.every_ms = Some(every_ms);
            settings.keep_ms = Some(100 * every_ms);
            settings.max_loss_ms = Some(max_loss_ms);
        }
        Wish::SetSchedule { every_ms } => {
            let consistency = PointConsistency::Pause;
            edit.points = Some(PointSchedule { every_ms, keep_ms: 100 * every_ms, consistency });
        }
        Wish::SetNoBackups => edit.no_points = true,
    }
    if edit == SessionEdit::default() {
        let mut order = DeployOrder::new(request(project));
        order.settings = Some(settings);
        client.order_deploy(project, &order).await.map(drop)
    } else {
        client.edit_session(project, &edit).await.map(drop)
    }
}

/// The session once the project runs, and its protection is not pending. `None`: that takes long.
async fn settled(client: &Client, project: &str) -> Result<Option<SessionView>, ClientError> {
    for _ in 0..POLLS_MAX {
        let is_deployed = client.inspect_project(project).await?.state == ProjectState::Deployed;
        if is_deployed && !client.inspect_protection(project).await?.pending {
            return client.inspect_session(project).await.map(Some);
        }
        runtime::sleep_global(POLL).await;
    }
    Ok(None)
}

fn request(project: &str) -> DeployRequest {
    let volumes = vec![format!("{project}_data:/data")];
    let db = ServiceRequest {
        name: "db".to_owned(),
        container: RunRequest { image: IMAGE.to_owned(), volumes, ..RunRequest::default() },
        restart: ServiceRestart::Always,
        update: ServiceUpdate { monitor_ms: Some(500), ..ServiceUpdate::default() },
        ..ServiceRequest::default()
    };
    DeployRequest { services: vec![db], ..DeployRequest::default() }
}

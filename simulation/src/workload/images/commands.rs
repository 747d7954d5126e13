//! The operator's commands. Each may be dropped midway, so it notes what may happen before it asks.

use std::error::Error;
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream;
use longshore_api::client::Client;
use longshore_api::types::*;
use longshore_node::docker::FakeImage;
use longshore_node::docker::conformance::context_of;
use rand::RngExt;
use rand::seq::IteratorRandom;

use super::Operator;
use super::needs::{Deploy, Needs};
use crate::engine::ARCH;
use crate::observation::images::{ImageEvent, USER_REPOSITORY};
use crate::runtime::sleep_global;

const POLL: Duration = Duration::from_millis(400);
const MONITOR_MS: u64 = 100;
/// The sizes of the layers that the images of applications share.
const BASE: [u64; 1] = [30 << 20];

pub(super) type Outcome<T = ()> = Result<T, Box<dyn Error>>;

/// A command that the operator had given up has taken effect after all.
#[derive(Debug, thiserror::Error)]
#[error("another deploy has come in between")]
pub(super) struct Overtaken;

/// Submits an operation, and waits for its success. Returns the number of parts that have run.
async fn operate(client: &Client, action: Action, strategy: Strategy) -> Outcome<usize> {
    let mut view = client.submit_operation(&OperationRequest::new(action, strategy), None).await?;
    while !view.state.is_terminal() {
        sleep_global(POLL).await;
        view = client.inspect_operation(&view.id).await?;
    }
    // The earlier node of a wiped host gets a part until it is removed.
    let begun = Vec::from_iter(view.sub_operations.iter().filter(|part| part.attempts > 0));
    let has_succeeded =
        !begun.is_empty() && begun.iter().all(|part| part.state == SubOperationState::Succeeded);
    if has_succeeded { Ok(begun.len()) } else { Err(format!("{view:?}").into()) }
}

pub(super) async fn untag(client: &Client, name: String) -> Outcome {
    client.remove_stored_image(&ImageRemoval { name, untag: true, session: None }).await?;
    Ok(())
}

impl Operator<'_> {
    pub(super) async fn any_command(&mut self, client: &Client) -> Outcome {
        match self.random.random_range(0..100) {
            0..30 => self.deploy_pulled(client).await,
            30..48 => self.deploy_built(client).await,
            48..62 => {
                // As `deploy --build local` does.
                let image = self.push(client).await?;
                self.deploy(client, &image, None).await?;
                untag(client, image).await
            }
            62..74 => {
                let earlier = self.needs.reachable().skip(1).choose(&mut self.random).cloned();
                self.roll_back(client, earlier.ok_or("there is no deploy to return to")?).await
            }
            74..80 => {
                let image = self.push(client).await?;
                self.note(|needs| _ = needs.lasting.insert(image));
                Ok(())
            }
            80..88 => self.pull_everywhere(client, &BASE).await.map(drop),
            88..92 => self.keep_a_run(client).await,
            92..96 => Ok(client.prune_images(&ImagePruning { dry_run: false }).await.map(drop)?),
            _ => {
                // The next one has another name, which a late removal cannot hit.
                self.serial += 1;
                let project = std::mem::replace(&mut self.project, format!("shop{}", self.serial));
                self.note(|needs| needs.deploys.clear());
                Ok(client.remove_project(&project, true).await.map(drop)?)
            }
        }
    }

    fn note(&mut self, change: impl FnOnce(&mut Needs)) {
        change(&mut self.needs);
        self.tell(ImageEvent::Needed(self.needs.certain()));
    }

    /// A new name, and the sizes of `base` and of one new layer.
    fn next_version(&mut self, repository: &str, base: &[u64]) -> (String, Vec<u64>) {
        self.serial += 1;
        (format!("{repository}:{}", self.serial), [base, &[self.serial << 10]].concat())
    }

    fn publish(&mut self, repository: &str, base: &[u64]) -> Outcome<String> {
        let (image, layers) = self.next_version(repository, base);
        self.world.registry.push(image.parse()?, layers);
        Ok(image)
    }

    async fn push(&mut self, client: &Client) -> Outcome<String> {
        let (name, layers) = self.next_version("laptop.example/dev", &BASE);
        let image = FakeImage::new(&name.parse()?, layers, ARCH);
        let push =
            ImagePush { name, configs: vec![String::from_utf8(image.config().to_vec())?], session: None };
        let missing = client.missing_layers(&push).await?.diff_ids;
        for (diff_id, tar) in image.tars().into_iter().filter(|(id, _)| missing.contains(&id.to_string())) {
            client.send_layer(&diff_id.to_string(), stream::iter([Ok(tar)])).await?;
        }
        client.push_image(&push).await?;
        Ok(push.name)
    }

    /// Returns the new image, and the number of hosts that have got it.
    pub(super) async fn pull_everywhere(
        &mut self,
        client: &Client,
        base: &[u64],
    ) -> Outcome<(String, usize)> {
        let image = self.publish(USER_REPOSITORY, base)?;
        let pull = Action::Pull { images: vec![image.clone()] };
        Ok((image, operate(client, pull, Strategy::Replicated).await?))
    }

    async fn keep_a_run(&mut self, client: &Client) -> Outcome {
        let image = self.publish("registry.example/worker", &BASE)?;
        self.needs.doubtful.insert(image.clone());
        let name = Some(format!("worker{}", self.serial));
        let run = RunRequest { image: image.clone(), name, keep: true, ..RunRequest::default() };
        operate(client, Action::Run(Box::new(run)), Strategy::Distributed).await?;
        self.note(|needs| _ = needs.lasting.insert(image));
        Ok(())
    }

    async fn deploy_pulled(&mut self, client: &Client) -> Outcome {
        let image = self.publish("registry.example/app", &BASE)?;
        self.deploy(client, &image, None).await
    }

    async fn deploy_built(&mut self, client: &Client) -> Outcome {
        let (image, _) = self.next_version("built", &[]);
        let folder = context_of(&[("Dockerfile", format!("FROM scratch\nLABEL version={image}\n").as_str())]);
        let pieces = stream::iter([Ok(Bytes::copy_from_slice(&folder))]);
        let context = client.send_context(folder.len() as u64, pieces).await?;
        let build = ServiceBuild {
            build: BuildRequest::new(context.digest.clone(), Vec::new()),
            content: context.digest,
            name: None,
            bases: Vec::new(),
            force: false,
            pull_first: false,
        };
        self.deploy(client, &image, Some(build)).await
    }

    async fn deploy(&mut self, client: &Client, image: &str, build: Option<ServiceBuild>) -> Outcome {
        let project = self.project.clone();
        let web = ServiceRequest {
            name: "web".to_owned(),
            container: RunRequest { image: image.to_owned(), ..RunRequest::default() },
            build,
            restart: ServiceRestart::Always,
            networks: vec![ServiceNetwork { name: project.clone(), ..ServiceNetwork::default() }],
            update: ServiceUpdate { monitor_ms: Some(MONITOR_MS), ..ServiceUpdate::default() },
            ..ServiceRequest::default()
        };
        let request = DeployRequest { services: vec![web], ..DeployRequest::default() };
        self.note_deploy(image.to_owned());
        self.follow(client, client.deploy(&project, &request).await?.revision).await
    }

    pub(super) async fn roll_back(&mut self, client: &Client, to: Deploy) -> Outcome {
        self.note_deploy(to.image);
        let before = client.inspect_project(&self.project).await?.revision;
        match client.roll_back(&self.project, &RollbackRequest { to: to.revision }).await {
            Ok(begun) => self.follow(client, begun.revision).await,
            Err(_) if client.inspect_project(&self.project).await?.revision != before => {
                Err(Overtaken.into())
            }
            Err(error) => Err(error.into()),
        }
    }

    fn note_deploy(&mut self, image: String) {
        self.note(|needs| needs.deploys.push(Deploy { image, revision: None, has_succeeded: false }));
    }

    /// Waits for the success of the deploy that was noted last.
    async fn follow(&mut self, client: &Client, revision: u64) -> Outcome {
        let last = self.needs.deploys.len() - 1;
        self.needs.deploys[last].revision = Some(revision);
        loop {
            sleep_global(POLL).await;
            let view = client.inspect_project(&self.project).await?;
            if view.revision > revision {
                return Err(Overtaken.into());
            }
            if view.stale || view.state == ProjectState::Deploying {
                continue;
            }
            if (view.revision, view.state) != (revision, ProjectState::Deployed) {
                return Err(
                    format!("revision {} is {:?}: {:?}", view.revision, view.state, view.failure).into()
                );
            }
            self.note(|needs| needs.deploys[last].has_succeeded = true);
            return Ok(());
        }
    }
}

//! Reads an image from this machine's engine, without the layers that the fleet has.
//!
//! `docker save` writes all layers, but `docker push` asks for each one. So a large image is pushed
//! to a [`Receiver`] in this process: first without layers, to learn its manifests, and then with
//! those that the fleet lacks. That needs the containerd image store, and an engine that shares
//! this process's loopback. In every other case, and after any failure, `docker save` does the job.

use std::collections::BTreeSet;
use std::io;
use std::net::Ipv4Addr;
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use longshore_api::client::Client;
use longshore_api::config::Variables;
use longshore_api::types::ImagePush;
use longshore_core::Runtime;
use longshore_model::image::ImageReference;
use longshore_model::layers::{Platform, Sha256};
use serde::Deserialize;
use tokio::net::TcpListener;
use tokio::process::{Child, Command};

use super::archive::temporary_folder;
use super::manifests::{SavedImage, images_named};
use super::receiver::{REPOSITORY, Receiver};
use super::{REPLY_TIMEOUT, docker, request_error};
use crate::cli::error::CliError;

/// `docker save` writes a smaller image in the time that the further commands would take.
const IMAGE_BYTES_MIN: u64 = 64 << 20;
/// An engine in a virtual machine or on another host never makes a request.
const CONTACT_TIMEOUT: Duration = Duration::from_secs(3);
/// The second attempt is for a Ctrl-C during `docker tag`, which the engine may still complete.
const REMOVE_NAME: &str =
    r#"read -r _; docker rmi --no-prune "$0" || { sleep 1; docker rmi --no-prune "$0"; }"#;
/// After this time, the name is removed in the background.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(2);

/// The output of `docker image inspect`.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Inspected {
    /// With the containerd store, the digest of the image's manifest or index.
    id: String,
    size: u64,
    /// Only the containerd store has it, since API version 1.48.
    descriptor: Option<serde_json::Value>,
    graph_driver: Option<GraphDriver>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct GraphDriver {
    name: String,
}

/// Where an image goes, which decides what the fleet lacks of it.
pub(in crate::cli) struct Destination<'a> {
    pub(in crate::cli) client: &'a Client,
    /// The image's name in the fleet.
    pub(in crate::cli) name: &'a str,
    /// See [`ImagePush::session`].
    pub(in crate::cli) project: Option<String>,
    /// The images for other platforms need no layers. Empty: all do.
    pub(in crate::cli) platforms: &'a BTreeSet<Platform>,
}

/// The image from this machine's engine, for each platform that it has. It has at least the layers
/// that `to` lacks.
pub(in crate::cli) async fn read(
    variables: &Variables,
    image: &ImageReference,
    to: Destination<'_>,
) -> Result<Vec<SavedImage>, CliError> {
    match Box::pin(read_by_push(variables, image, to)).await? {
        Some(mut images) => {
            images.iter_mut().for_each(|image| image.has_only_missing_layers = true);
            Ok(images)
        }
        None => docker::save(variables, image).await,
    }
}

/// The `diff_id`s of the layers that the node needs for this push.
pub(super) async fn missing_layers(client: &Client, push: &ImagePush) -> Result<Vec<String>, CliError> {
    let patient = client.clone().with_reply_timeout(REPLY_TIMEOUT);
    Ok(patient.missing_layers(push).await.map_err(request_error)?.diff_ids)
}

/// `None`: this way does not work here. Fails if the fleet refuses the image.
async fn read_by_push(
    variables: &Variables,
    image: &ImageReference,
    to: Destination<'_>,
) -> Result<Option<Vec<SavedImage>>, CliError> {
    let Some(root) = large_image_in_containerd(variables, image).await else { return Ok(None) };
    let Ok(listener) = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await else { return Ok(None) };
    let Ok(mut push) = LocalPush::prepare(variables, root, &listener).await else { return Ok(None) };

    let served = axum::serve(listener, push.receiver.router()).into_future();
    let images = tokio::select! {
        biased;
        images = Box::pin(push.fetch(image, to)) => images,
        _ = served => Ok(None),
    };
    // This closes its standard input first.
    let _ = Runtime::timeout(REMOVAL_TIMEOUT, push.remover.wait()).await;
    images
}

/// The digest of its manifest or index. `None`: it is small, in the classic store, or missing.
async fn large_image_in_containerd(variables: &Variables, image: &ImageReference) -> Option<Sha256> {
    let output = quiet(variables, "image").args(["inspect", &image.familiar()]).output().await.ok()?;
    let [found] = serde_json::from_slice::<[Inspected; 1]>(&output.stdout).ok()?;
    // The classic store calls its driver `overlay2`.
    let has_snapshotter = found.graph_driver.is_some_and(|driver| driver.name == "overlayfs");
    let is_in_containerd = found.descriptor.is_some() || has_snapshotter;
    if !is_in_containerd || found.size < IMAGE_BYTES_MIN {
        return None;
    }
    found.id.parse().ok()
}

/// A command whose failure does not concern the user.
fn quiet(variables: &Variables, verb: &str) -> Command {
    let mut command = Command::from(docker::command(variables, verb));
    command.stdout(Stdio::null()).stderr(Stdio::null()).kill_on_drop(true);
    command
}

async fn succeed(command: &mut Command) -> io::Result<()> {
    let status = command.status().await?;
    status.success().then_some(()).ok_or_else(|| io::Error::other(status.to_string()))
}

/// A further name of the image, under which Docker pushes it to this process.
struct LocalPush<'a> {
    variables: &'a Variables,
    root: Sha256,
    name: String,
    receiver: Arc<Receiver>,
    /// Removes the name when its standard input ends, so also after Ctrl-C has ended this process.
    remover: Child,
}

impl<'a> LocalPush<'a> {
    async fn prepare(variables: &'a Variables, root: Sha256, listener: &TcpListener) -> io::Result<Self> {
        let name = format!("{}/{REPOSITORY}:temporary", listener.local_addr()?);
        let remover = Command::new("sh")
            .args(["-c", REMOVE_NAME, &name])
            .envs(variables)
            .process_group(0)
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()?;
        let push =
            Self { variables, root, name, receiver: Receiver::new(temporary_folder(variables)), remover };
        succeed(quiet(variables, "tag").args([&root.to_string(), &push.name])).await?;
        Ok(push)
    }

    /// `None`: Docker has not delivered what is needed.
    async fn fetch(
        &self,
        image: &ImageReference,
        to: Destination<'_>,
    ) -> Result<Option<Vec<SavedImage>>, CliError> {
        let Ok(images) = self.run(image).await else { return Ok(None) };
        let needed = Vec::from_iter(images.iter().filter(|image| image.runs_on_any(to.platforms)));
        if needed.is_empty() {
            return Ok(Some(images));
        }

        let configs = needed.iter().map(|image| image.config.clone()).collect();
        let push = ImagePush { name: to.name.to_owned(), configs, session: to.project };
        let missing = missing_layers(to.client, &push).await?;
        let layers = needed.iter().flat_map(|image| &image.paths);
        let lacking = layers.filter(|(diff_id, _)| missing.contains(&diff_id.to_string()));
        let paths = BTreeSet::from_iter(lacking.map(|(_, path)| path.clone()));
        if paths.is_empty() {
            return Ok(Some(images));
        }

        self.receiver.want_layers(paths.clone());
        // Docker pushes no layer that its licence keeps from being distributed.
        let has_all = |image: &SavedImage| {
            image.paths.iter().all(|(diff_id, path)| !paths.contains(path) || image.layers[diff_id].is_some())
        };
        Ok(self.run(image).await.ok().filter(|images| images.iter().all(has_all)))
    }

    /// Runs one `docker push`, and returns the images with the layers that have arrived so far.
    async fn run(&self, image: &ImageReference) -> io::Result<Vec<SavedImage>> {
        let mut command = quiet(self.variables, "push");
        let no_contact = async {
            if Runtime::timeout(CONTACT_TIMEOUT, self.receiver.contact.notified()).await.is_ok() {
                std::future::pending::<()>().await;
            }
        };
        tokio::select! {
            biased;
            pushed = succeed(command.arg(&self.name)) => pushed?,
            () = no_contact => return Err(io::ErrorKind::TimedOut.into()),
        }
        images_named(&self.receiver.layout(self.root)?, image)
    }
}

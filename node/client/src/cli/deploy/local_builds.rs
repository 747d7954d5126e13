//! `--build local`: builds with this machine's Docker, and pushes the images to the fleet.
//!
//! Docker gets the same contexts, in the same order, as a host would. An image is pushed under a
//! name of the project, never under its `image`: that would hide a registry's for all projects.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::process::{Command, Stdio};

use data_encoding::BASE64;
use longshore_api::config::Variables;
use longshore_api::types::*;
use longshore_compose::{self as compose, Project};
use longshore_core::Runtime;
use longshore_model::image::ImageReference;
use longshore_model::layers::{Platform, Sha256};

use super::builds::{Builds, IMAGE_MOUNT};
use super::mounts::Packer;
use crate::cli::build::{Packed, is_same_image, write_archive};
use crate::cli::cli_context::CliContext;
use crate::cli::error::{CliError, Exit};
use crate::cli::images::manifests::SavedImage;
use crate::cli::images::new_layers::{self, Destination};
use crate::cli::images::{docker, push};
use crate::cli::output::printable;

/// The nodes for which images may have to be built.
struct Hosts {
    all: Vec<NodeView>,
    /// The names or ids of the project's host, its standby, and the node of `--on`.
    own: Vec<String>,
}

impl Hosts {
    /// The platforms to build the service's image for: the one that the service names, or else
    /// those of the hosts that may get it.
    fn platforms_for(&self, service: &compose::Service) -> BTreeSet<Platform> {
        let compose::Placement { node, labels, arch } = &service.placement;
        let platform_option = service.options.get("platform").and_then(|values| values.last());
        if let Some(asked) = platform_option.or(arch.as_ref()) {
            return [Platform::new(asked)].into();
        }

        let is_called = |host: &NodeView, name: &String| [&host.name, &host.id].contains(&name);
        let fitting = self.all.iter().filter(|host| {
            node.iter().all(|name| is_called(host, name))
                && labels.iter().all(|(key, value)| host.labels.get(key) == Some(value))
        });
        // `own`: the project's host, its standby, and the node of `--on`.
        let own = fitting.clone().filter(|host| self.own.iter().any(|name| is_called(host, name)));
        let of_own = BTreeSet::from_iter(own.filter_map(push::platform_of));

        // A single container stays on the project's own hosts. Several may spread over the fleet.
        let may_spread = matches!(service.copies, compose::Copies::Global | compose::Copies::Replicas(2..));
        if may_spread || of_own.is_empty() { fitting.filter_map(push::platform_of).collect() } else { of_own }
    }
}

fn names_of(build: &ServiceBuild) -> impl Iterator<Item = &String> {
    build.name.iter().chain(&build.build.tags)
}

/// Whether the build produces this image, under any of its names.
fn makes(build: &ServiceBuild, image: &str) -> bool {
    names_of(build).any(|name| is_same_image(name, image))
}

/// The `docker build` for a planned build. It reads its context from standard input.
fn build_command(
    variables: &Variables,
    planned: &ServiceBuild,
    platform: &Platform,
) -> Result<Command, CliError> {
    let build = &planned.build;
    let mut command = docker::command(variables, "build");
    command.arg(format!("--platform={platform}")).arg(format!("--file={}", build.dockerfile));
    command.args(BTreeSet::from_iter(names_of(planned)).iter().map(|name| format!("--tag={name}")));
    for (option, values) in [
        ("build-arg", build.args.as_slice()),
        ("label", &build.image_labels),
        ("add-host", &build.hosts),
        ("target", build.target.as_slice()),
        ("network", build.network.as_slice()),
    ] {
        command.args(values.iter().map(|value| format!("--{option}={value}")));
    }

    // Secrets travel in variables, since every user can read the arguments of a process.
    for (number, secret) in build.secrets.iter().enumerate() {
        let variable = format!("LONGSHORE_BUILD_SECRET_{number}");
        let value =
            BASE64.decode(secret.value.as_bytes()).map_err(|_| broken_plan("a secret is not in base64"))?;
        command.arg(format!("--secret=id={},env={variable}", secret.id));
        command.env(variable, OsStr::from_bytes(&value));
    }

    if build.builder == Some(BuilderName::BuildKit) {
        command.env("DOCKER_BUILDKIT", "1");
    }
    if build.no_cache {
        command.arg("--no-cache");
    }
    if build.pull {
        command.arg("--pull");
    }
    command.arg("-").stdin(Stdio::piped()).stdout(std::io::stderr());
    Ok(command)
}

/// The error for what [`Builds`] rules out.
fn broken_plan(why: &str) -> CliError {
    CliError::new(Exit::Failed, format!("cannot build on this machine: {why}; this is a bug"))
}

/// Runs a `docker build`, and writes the context to its standard input. Blocks. `platform` is only
/// for the error.
fn run_build(mut command: Command, context: Packed, platform: &Platform) -> Result<(), CliError> {
    let mut child = command.spawn().map_err(docker::cannot_run)?;
    let input = child.stdin.take().ok_or_else(|| broken_plan("Docker has no standard input"))?;
    // Wait for Docker even if the writing fails, so that no process is left behind.
    let written = write_archive(context, input);
    let status = child.wait().map_err(docker::cannot_run)?;
    written?;

    if !status.success() {
        return Err(CliError::new(Exit::Failed, format!("`docker build --platform {platform}` has failed"))
            .hint("nothing was deployed; see Docker's output above. `--build` alone builds on the hosts"));
    }
    Ok(())
}

/// An image in this machine's engine.
#[derive(Clone, PartialEq)]
struct LocalImage {
    build: ServiceBuild,
    platform: Platform,
}

/// An image that this command has sent to the fleet.
struct PushedImage {
    build: ServiceBuild,
    platforms: BTreeSet<Platform>,
    /// Its name in the fleet, with its digest.
    pinned: String,
}

/// The local builds of one deploy.
#[derive(Default)]
pub(super) struct LocalBuilds {
    project: String,
    is_dry_run: bool,
    /// What each name in this machine's engine stands for at the moment.
    built: BTreeMap<Option<String>, LocalImage>,
    pushed: Vec<PushedImage>,
}

impl LocalBuilds {
    pub(super) fn new(project: &Project, is_dry_run: bool) -> Self {
        Self { project: project.name.clone(), is_dry_run, ..Self::default() }
    }

    /// Builds and pushes all images of the project, and changes its services to run those instead
    /// of building. `on`: the node that `--on` names.
    pub(super) async fn replace_builds(
        &mut self,
        cli: &mut CliContext<'_>,
        project: &mut Project,
        known: Option<&ProjectView>,
        on: Option<&String>,
    ) -> Result<(), CliError> {
        // The project's host, its standby, and the node of `--on`.
        let own =
            known.iter().flat_map(|view| view.host.iter().chain(&view.standby)).chain(on).cloned().collect();
        let hosts = Hosts { all: cli.client.list_nodes().await?.nodes, own };

        // `packer` and `builds` borrow the services as they were, while the loop changes them.
        let original = project.clone();
        // The build contexts stay on this machine, so the fleet's size limit does not apply.
        let no_limit = u64::MAX;
        let mut packer = Packer::without_sending(&original, None, no_limit);
        let mut builds = Builds::forced(&original);
        for (name, service) in &mut project.services {
            let place = format!("{}: service {name}", service.place);
            let with_place =
                |error: CliError| CliError { message: format!("{place}: {}", error.message), ..error };

            // This request is never sent. It only collects the service's builds and options.
            let mut plan = ServiceRequest { name: name.clone(), ..ServiceRequest::default() };
            plan.container.options = service.options.clone();
            builds.add(cli, &mut packer, service, &mut plan).await.map_err(with_place)?;
            let platforms = hosts.platforms_for(service);
            self.replace_in(cli, &packer, service, plan, &platforms).await.map_err(with_place)?;
        }
        self.replace_in_hooks(project);

        project.builders.clear();
        project.notes.extend(packer.into_notes());
        if self.is_dry_run {
            let note = "a dry run builds nothing, so each image of `--build local` counts as new";
            project.notes.push(note.to_owned());
        }
        Ok(())
    }

    /// Gives each `pre_start` hook that names an image of a local build the name under which that
    /// image was pushed.
    fn replace_in_hooks(&self, project: &mut Project) {
        for (image, _hook) in project.services.values_mut().flat_map(|service| &mut service.routine.pre_start)
        {
            if let Some(image) = image
                && let Some(pushed) = self.pushed.iter().find(|pushed| makes(&pushed.build, image))
            {
                image.clone_from(&pushed.pinned);
            }
        }
    }

    /// Builds and pushes the images that the service mounts, and then its own. Changes the service
    /// to use the pushed images, each pinned to its digest. `plan`: a request that has the
    /// service's builds and options.
    async fn replace_in(
        &mut self,
        cli: &mut CliContext<'_>,
        packer: &Packer<'_>,
        service: &mut compose::Service,
        plan: ServiceRequest,
        platforms: &BTreeSet<Platform>,
    ) -> Result<(), CliError> {
        let mut chain = plan.earlier_builds;
        service.options = plan.container.options;
        for image in &plan.mounted_images {
            let Some(at) = chain.iter().position(|build| makes(build, image)) else { continue };
            let owner = format!("{}-mount-{at}", plan.name);
            let pinned = self.provide(cli, packer, &chain[..=at], platforms, &owner).await?;
            for mount in service.options.get_mut("mount").into_iter().flatten() {
                *mount = mount.replace(&format!("{IMAGE_MOUNT}{image},"), &format!("{IMAGE_MOUNT}{pinned},"));
            }
        }

        if let Some(own) = plan.build {
            if let Some(platform) = &own.build.platform {
                service.options.insert("platform".to_owned(), vec![platform.clone()]);
            }
            chain.push(own);
            service.image = Some(self.provide(cli, packer, &chain, platforms, &plan.name).await?);
            // The service runs the pushed image, so its build and its pull policy do not apply.
            service.build = None;
            service.pull_after_ms = None;
            service.options.remove("pull");
        }
        Ok(())
    }

    /// Runs the builds of `chain` for each platform, and pushes the image of the last, unless this
    /// command has done so already. Returns its name with its digest. `owner` becomes a part of
    /// that name.
    async fn provide(
        &mut self,
        cli: &mut CliContext<'_>,
        packer: &Packer<'_>,
        chain: &[ServiceBuild],
        platforms: &BTreeSet<Platform>,
        owner: &str,
    ) -> Result<String, CliError> {
        let last = chain.last().ok_or_else(|| broken_plan("an image has no build"))?;
        let asked = last.build.platform.as_deref().map(Platform::new);
        let platforms = asked.map_or_else(|| platforms.clone(), |platform| [platform].into());
        if platforms.is_empty() {
            return Err(CliError::new(
                Exit::Failed,
                "no host with an engine fits, so its platform is unknown",
            )
            .hint("see `longshore node ls`, or give the service a `platform`"));
        }

        let is_same = |pushed: &&PushedImage| pushed.build == *last && pushed.platforms == platforms;
        if let Some(pushed) = self.pushed.iter().find(is_same) {
            return Ok(pushed.pinned.clone());
        }
        let name = format!("{}:{LOCAL_BUILD_TAG}", local_build_repository(&self.project, owner));
        if self.is_dry_run {
            // A dry run builds nothing. A digest of zeros makes the image count as new.
            return Ok(format!("{name}@{}", Sha256([0; 32])));
        }

        let mut images = Vec::new();
        for platform in &platforms {
            for build in chain {
                self.build(cli, packer, build, platform).await?;
            }
            let platforms = &[platform.clone()].into();
            let to = Destination {
                client: &cli.client,
                name: &name,
                project: Some(self.project.clone()),
                platforms,
            };
            images.push(save(&cli.terminal.variables, last, platform, to).await?);
        }
        let pinned = push::send(cli, &name, images, Some(self.project.clone())).await?.image;
        self.pushed.push(PushedImage { build: last.clone(), platforms, pinned: pinned.clone() });
        Ok(pinned)
    }

    /// Runs one build, unless this machine's engine still has its result under its name.
    async fn build(
        &mut self,
        cli: &mut CliContext<'_>,
        packer: &Packer<'_>,
        build: &ServiceBuild,
        platform: &Platform,
    ) -> Result<(), CliError> {
        let platform = build.build.platform.as_deref().map_or_else(|| platform.clone(), Platform::new);
        let wanted = LocalImage { build: build.clone(), platform: platform.clone() };
        if self.built.get(&build.name) == Some(&wanted) {
            return Ok(());
        }
        self.built.insert(build.name.clone(), wanted);
        let name = printable(build.name.as_deref().unwrap_or_default());
        cli.terminal.report(&format!("building {name} for {platform} on this machine\n"));
        let command = build_command(&cli.terminal.variables, build, &platform)?;
        let context = packer.source_of(&build.build.context).cloned();
        let context = context.ok_or_else(|| broken_plan("a context was not packed"))?;
        Runtime::blocking(move || run_build(command, context, &platform)).await.map_err(docker::cannot_run)?
    }

    /// Removes the pushed names, so that the images go once the project no longer needs them.
    pub(super) async fn release(self, cli: &mut CliContext<'_>) {
        for PushedImage { pinned: name, .. } in self.pushed {
            let removal = ImageRemoval { name, untag: true, session: Some(self.project.clone()) };
            if let Err(error) = cli.client.remove_stored_image(&removal).await {
                let name = removal.name;
                cli.terminal.report(&format!("note: {name} may stay until `longshore image rm`: {error}\n"));
            }
        }
    }
}

/// Reads the image of a finished build from this machine's engine.
async fn save(
    variables: &Variables,
    build: &ServiceBuild,
    platform: &Platform,
    to: Destination<'_>,
) -> Result<SavedImage, CliError> {
    let name = build.name.as_deref().unwrap_or_default().parse::<ImageReference>();
    let name = name.map_err(|error| CliError::new(Exit::Usage, error.to_string()))?;
    let images = new_layers::read(variables, &name, to).await?;
    images.into_iter().find(|image| image.platform.runs_on(platform)).ok_or_else(|| {
        CliError::new(
            Exit::Failed,
            format!("`docker build --platform {platform}` has made an image for another platform"),
        )
        .hint("check the last `FROM`, and that Docker has buildx; `--build` alone builds on the hosts")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn platforms_are_those_of_the_hosts_that_can_get_the_service() {
        let platforms = |own: &[&str], change: fn(&mut compose::Service)| {
            let mut all = ["intel", "arm"].map(|name| longshore_api::fake::node(1, name));
            let EngineView::Ready { arch, .. } = &mut all[1].engine else { panic!("it has an engine") };
            *arch = "aarch64".to_owned();
            let hosts = Hosts { all: all.into(), own: own.iter().map(|name| name.to_string()).collect() };
            let mut service = compose::Service::default();
            change(&mut service);
            Vec::from_iter(hosts.platforms_for(&service).iter().map(Platform::arch)).join(" ")
        };
        assert_eq!(platforms(&[], |_| {}), "amd64 arm64");
        assert_eq!(platforms(&["arm"], |_| {}), "arm64");
        assert_eq!(platforms(&["arm"], |it| it.copies = compose::Copies::Global), "amd64 arm64");
        assert_eq!(platforms(&["arm"], |it| it.placement.node = Some("intel".to_owned())), "amd64");
        assert_eq!(platforms(&[], |it| it.placement.arch = Some("x86_64".to_owned())), "amd64");
    }
}

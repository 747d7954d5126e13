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
use crate::cli::images::{docker, push};
use crate::cli::output::printable;

/// The nodes of the fleet, and the names or ids of those that the project uses or is sent to.
struct Hosts {
    all: Vec<NodeView>,
    own: Vec<String>,
}

impl Hosts {
    fn platforms_for(&self, service: &compose::Service) -> BTreeSet<Platform> {
        let compose::Placement { node, labels, arch } = &service.placement;
        if let Some(asked) = service.options.get("platform").and_then(|it| it.last()).or(arch.as_ref()) {
            return [Platform::new(asked)].into();
        }
        let is_called = |host: &NodeView, name: &String| [&host.name, &host.id].contains(&name);
        let fitting = self.all.iter().filter(|host| {
            node.iter().all(|name| is_called(host, name))
                && labels.iter().all(|(key, value)| host.labels.get(key) == Some(value))
        });
        let own = fitting.clone().filter(|host| self.own.iter().any(|name| is_called(host, name)));
        let of_own = BTreeSet::from_iter(own.filter_map(push::platform_of));
        let may_spread = matches!(service.copies, compose::Copies::Global | compose::Copies::Replicas(2..));
        if may_spread || of_own.is_empty() { fitting.filter_map(push::platform_of).collect() } else { of_own }
    }
}

fn names_of(build: &ServiceBuild) -> impl Iterator<Item = &String> {
    build.name.iter().chain(&build.build.tags)
}

fn makes(build: &ServiceBuild, image: &str) -> bool {
    names_of(build).any(|name| is_same_image(name, image))
}

/// It reads its context from standard input.
fn build_command(variables: &Variables, planned: &ServiceBuild, platform: &Platform) -> Command {
    let (mut command, build) = (docker::command(variables, "build"), &planned.build);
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
    for (number, secret) in build.secrets.iter().enumerate() {
        let variable = format!("LONGSHORE_BUILD_SECRET_{number}");
        let value = BASE64.decode(secret.value.as_bytes()).expect("the plan has encoded it");
        command
            .arg(format!("--secret=id={},env={variable}", secret.id))
            .env(variable, OsStr::from_bytes(&value));
    }
    command.envs((build.builder == Some(BuilderName::BuildKit)).then_some(("DOCKER_BUILDKIT", "1")));
    command.args(build.no_cache.then_some("--no-cache")).args(build.pull.then_some("--pull"));
    command.arg("-").stdin(Stdio::piped()).stdout(std::io::stderr());
    command
}

fn run_build(mut command: Command, context: Packed, platform: &Platform) -> Result<(), CliError> {
    let mut child = command.spawn().map_err(docker::cannot_run)?;
    let written = write_archive(context, child.stdin.take().expect("it is piped"));
    let status = child.wait().map_err(docker::cannot_run)?;
    written?;
    status.success().then_some(()).ok_or_else(|| {
        CliError::new(Exit::Failed, format!("`docker build --platform {platform}` has failed"))
            .hint("nothing was deployed; see Docker's output above. `--build` alone builds on the hosts")
    })
}

/// The local builds of one deploy.
#[derive(Default)]
pub(super) struct LocalBuilds {
    project: String,
    is_dry_run: bool,
    /// What each name in this machine's engine stands for at the moment.
    built: BTreeMap<Option<String>, (ServiceBuild, Platform)>,
    /// Each with its name and digest in the fleet.
    pushed: Vec<(ServiceBuild, BTreeSet<Platform>, String)>,
}

impl LocalBuilds {
    pub(super) fn new(project: &Project, is_dry_run: bool) -> Self {
        Self { project: project.name.clone(), is_dry_run, ..Self::default() }
    }

    /// Replaces the builds of the project by their images. `on`: the node that `--on` names.
    pub(super) async fn replace_builds(
        &mut self,
        cli: &mut CliContext<'_>,
        project: &mut Project,
        known: Option<&ProjectView>,
        on: Option<&String>,
    ) -> Result<(), CliError> {
        let own = known.iter().flat_map(|it| it.host.iter().chain(&it.standby)).chain(on).cloned().collect();
        let (hosts, source) = (Hosts { all: cli.client.list_nodes().await?.nodes, own }, project.clone());
        let (mut packer, mut builds) =
            (Packer::new(&source, None, u64::MAX, false), Builds::new(&source, true));
        for (name, service) in &mut project.services {
            let place = format!("{}: service {name}", service.place);
            let at = |error: CliError| CliError { message: format!("{place}: {}", error.message), ..error };
            let mut plan = ServiceRequest { name: name.clone(), ..ServiceRequest::default() };
            plan.container.options = service.options.clone();
            builds.add(cli, &mut packer, service, &mut plan).await.map_err(at)?;
            let platforms = hosts.platforms_for(service);
            self.replace_in(cli, &packer, service, plan, &platforms).await.map_err(at)?;
        }
        for (image, _) in project.services.values_mut().flat_map(|it| &mut it.routine.pre_start) {
            let built =
                self.pushed.iter().find(|(build, ..)| image.as_ref().is_some_and(|it| makes(build, it)));
            *image = built.map(|(.., pinned)| pinned.clone()).or(image.take());
        }
        project.builders.clear();
        project.notes.extend(packer.into_notes());
        let note = "a dry run builds nothing, so each image of `--build local` counts as new";
        project.notes.extend(self.is_dry_run.then(|| note.to_owned()));
        Ok(())
    }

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
            service.options.extend(own.build.platform.clone().map(|it| ("platform".to_owned(), vec![it])));
            chain.push(own);
            service.image = Some(self.provide(cli, packer, &chain, platforms, &plan.name).await?);
            (service.build, service.pull_after_ms) = (None, None);
            service.options.remove("pull");
        }
        Ok(())
    }

    /// Runs these builds, and pushes the image of the last. Returns its name with its digest.
    async fn provide(
        &mut self,
        cli: &mut CliContext<'_>,
        packer: &Packer<'_>,
        chain: &[ServiceBuild],
        platforms: &BTreeSet<Platform>,
        owner: &str,
    ) -> Result<String, CliError> {
        let last = chain.last().expect("a chain ends with its own build");
        let asked = last.build.platform.as_deref().map(Platform::new);
        let platforms = asked.map_or_else(|| platforms.clone(), |platform| [platform].into());
        if platforms.is_empty() {
            return Err(CliError::new(
                Exit::Failed,
                "no host with an engine fits, so its platform is unknown",
            )
            .hint("see `longshore node ls`, or give the service a `platform`"));
        }
        if let Some((.., pinned)) = self.pushed.iter().find(|it| it.0 == *last && it.1 == platforms) {
            return Ok(pinned.clone());
        }
        let name = format!("{}:{LOCAL_BUILD_TAG}", local_build_repository(&self.project, owner));
        if self.is_dry_run {
            return Ok(format!("{name}@{}", Sha256([0; 32])));
        }
        let mut images = Vec::new();
        for platform in &platforms {
            for build in chain {
                self.build(cli, packer, build, platform).await?;
            }
            images.push(save(&cli.terminal.variables, last, platform).await?);
        }
        let pinned = push::send(cli, &name, images, Some(self.project.clone())).await?.image;
        self.pushed.push((last.clone(), platforms, pinned.clone()));
        Ok(pinned)
    }

    async fn build(
        &mut self,
        cli: &mut CliContext<'_>,
        packer: &Packer<'_>,
        build: &ServiceBuild,
        platform: &Platform,
    ) -> Result<(), CliError> {
        let platform = build.build.platform.as_deref().map_or_else(|| platform.clone(), Platform::new);
        let wanted = (build.clone(), platform.clone());
        if self.built.insert(build.name.clone(), wanted.clone()) == Some(wanted) {
            return Ok(());
        }
        let name = printable(build.name.as_deref().unwrap_or_default());
        cli.terminal.report(&format!("building {name} for {platform} on this machine\n"));
        let command = build_command(&cli.terminal.variables, build, &platform);
        let context = packer.source_of(&build.build.context).expect("the plan has packed it").clone();
        Runtime::blocking(move || run_build(command, context, &platform)).await.map_err(docker::cannot_run)?
    }

    /// Removes the pushed names, so that the images go once the project no longer needs them.
    pub(super) async fn release(self, cli: &mut CliContext<'_>) {
        for (.., name) in self.pushed {
            let removal = ImageRemoval { name, untag: true, session: Some(self.project.clone()) };
            if let Err(error) = cli.client.remove_stored_image(&removal).await {
                let name = removal.name;
                cli.terminal.report(&format!("note: {name} may stay until `longshore image rm`: {error}\n"));
            }
        }
    }
}

async fn save(
    variables: &Variables,
    build: &ServiceBuild,
    platform: &Platform,
) -> Result<SavedImage, CliError> {
    let name = build.name.as_deref().unwrap_or_default().parse::<ImageReference>();
    let name = name.map_err(|error| CliError::new(Exit::Usage, error.to_string()))?;
    let images = docker::save(variables, &name).await?;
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

//! Images that `compose build` has made, and that a deploy runs instead of building its own.
//!
//! A deploy builds only when the files have changed. After `--no-cache` or `--build-arg` they have
//! not, so such an image gets a tag with a hash of its files. Other files have another hash, and the
//! deploy builds them as usual.

use longshore_api::types::*;
use longshore_model::image::ImageReference;

use crate::cli::args::args_of;
use crate::cli::cli_context::CliContext;
use crate::cli::error::CliError;
use crate::cli::submit::{self, PlacementArgs, StrategyArg};

/// Ends the name of a service that stands for another one during `compose run`.
pub(super) const STAND_IN_SUFFIX: &str = ".run";

/// The options of `compose build`.
#[derive(Default)]
pub(super) struct BuildOverrides {
    /// As `NAME=VALUE`.
    pub(super) args: Vec<String>,
    pub(super) no_cache: bool,
    pub(super) pull: bool,
}

/// The engine on which a project's next deploy looks for images.
pub(super) struct BuildHost {
    project: String,
    /// `None`: the node that answers.
    node: Option<String>,
    is_quiet: bool,
    /// The builds that this command has run already.
    built: Vec<ServiceBuild>,
}

impl BuildHost {
    /// `known`: the project as it is deployed, if it is.
    pub(super) fn new(project: &str, known: Option<&ProjectView>) -> Self {
        let node = known.and_then(|view| view.host.clone());
        Self { project: project.to_owned(), node, is_quiet: false, built: Vec::new() }
    }

    /// A quiet host shows no progress.
    pub(super) fn with_quiet(self, is_quiet: bool) -> Self {
        Self { is_quiet, ..self }
    }

    /// Runs a build, a pull or a push on this host, and waits for its end.
    pub(super) async fn submit(&self, cli: &mut CliContext<'_>, action: Action) -> Result<(), CliError> {
        let mut words = vec!["--session", self.project.as_str()];
        if self.is_quiet {
            words.push("--quiet");
        }
        let place = PlacementArgs::on_node(self.node.clone());
        submit::submit_and_wait(cli, action, StrategyArg::Local, place, args_of(&words)?).await.map(drop)
    }

    /// The names of its images. Without an engine, or the right to list them, there are none.
    async fn tags(&self, cli: &CliContext<'_>) -> Vec<String> {
        let listed = cli.client.list_images(Some(self.node.as_deref().unwrap_or("self"))).await;
        listed.unwrap_or_default().images.into_iter().flat_map(|image| image.tags).collect()
    }

    /// Builds the image of a service, after those that it needs.
    pub(super) async fn build(
        &mut self,
        cli: &mut CliContext<'_>,
        service: &ServiceRequest,
        overrides: &BuildOverrides,
    ) -> Result<(), CliError> {
        let differs_from_deploy = overrides.no_cache || !overrides.args.is_empty();
        let present_tags = self.tags(cli).await;
        let chain = Vec::from_iter(service.earlier_builds.iter().chain(&service.build).cloned());
        for planned in &chain {
            if self.built.contains(planned) {
                continue;
            }

            let mut request = planned.build.clone();
            if let Some(name) = &planned.name
                && !request.tags.contains(name)
            {
                request.tags.push(name.clone());
            }
            // With this tag, deploys run the image instead of building their own. A plain build
            // takes an existing tag over, so that they stop using the image with overrides.
            if let Some(tag) = prebuilt_tag(&self.project, planned)
                && (differs_from_deploy || present_tags.contains(&tag))
            {
                request.tags.push(tag);
            }

            request.no_cache |= overrides.no_cache;
            // No registry has the images of the project that a later build starts from.
            request.pull |= overrides.pull && Some(planned) == chain.first();
            request.args.retain(|arg| !overrides.args.iter().any(|given| name_of(given) == name_of(arg)));
            request.args.extend(overrides.args.iter().cloned());

            self.submit(cli, Action::Build(Box::new(request))).await?;
            self.built.push(planned.clone());
        }
        Ok(())
    }
}

fn name_of(argument: &str) -> Option<&str> {
    argument.split('=').next()
}

/// The tag under which a deploy looks for an image of `compose build`: a hash of the build's files
/// and options. `None`: the build has no name, or the project's name is not valid in the name of an
/// image.
fn prebuilt_tag(project: &str, planned: &ServiceBuild) -> Option<String> {
    // The temporary service of `compose run` uses the image of the service that it stands for.
    let name = planned.name.as_deref()?.trim_end_matches(STAND_IN_SUFFIX);
    // The context's digest changes with the times of its files, so the hash of their content takes
    // its place.
    let plain =
        BuildRequest { context: planned.content.clone(), secrets: Vec::new(), ..planned.build.clone() };
    let hash = blake3::hash(&serde_json::to_vec(&(name, plain)).ok()?).to_hex();
    let tag = format!("{project}-prebuilt:{}", &hash[..12]);
    tag.parse::<ImageReference>().is_ok().then_some(tag)
}

/// Lets each service run the image that `compose build` has made of the same files, if the host has
/// one, instead of building its own. If `rebuilds` (`--build`), first builds that image again.
pub(super) async fn use_images(
    cli: &mut CliContext<'_>,
    mut host: BuildHost,
    services: &mut [ServiceRequest],
    rebuilds: bool,
) -> Result<(), CliError> {
    if services.iter().all(|service| service.build.is_none()) {
        return Ok(());
    }

    let tags = host.tags(cli).await;
    for service in services {
        let Some(planned) = &service.build else { continue };
        let Some(tag) = prebuilt_tag(&host.project, planned) else { continue };
        if !tags.contains(&tag) {
            continue;
        }
        if rebuilds {
            host.build(cli, service, &BuildOverrides::default()).await?;
        }

        service.build = None;
        // Images that the service mounts may still need the earlier builds.
        if service.mounted_images.is_empty() {
            service.earlier_builds.clear();
        }
        service.container.image = tag;
        service.container.options.insert("pull".to_owned(), vec!["never".to_owned()]);
    }
    Ok(())
}

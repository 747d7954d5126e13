//! Finds the builds that a service needs: its own, and those of the images that it starts from or
//! mounts. Each service carries all of them, since it may run on a host without the others.

use std::collections::BTreeMap;

use longshore_compose::{self as compose, Build, Dockerfile, NamedContext, Project};

use super::clones::Clones;
use super::mounts::Packer;
use super::secrets::value_of;
use crate::cli::build::{Packed, Replacements, images_of, is_same_image};
use crate::cli::cli_context::CliContext;
use crate::cli::error::{CliError, Exit};
use longshore_api::types::*;

/// The start of a `--mount` value that the compose loader writes for a mount with `type: image`.
pub(super) const IMAGE_MOUNT: &str = "type=image,source=";

/// Each entry as `NAME=VALUE`.
pub(super) fn pairs(map: &BTreeMap<String, String>) -> Vec<String> {
    map.iter().map(|(name, value)| format!("{name}={value}")).collect()
}

/// Plans the builds of a project, each only once.
pub(super) struct Builds<'a> {
    project: &'a Project,
    /// As with `--build`: images are built even if a registry has them.
    is_forced: bool,
    /// By service: the builds that its image needs, and last its own.
    planned: BTreeMap<&'a str, Vec<ServiceBuild>>,
    /// The services that are being planned, each needed by the one before. A repeat is a cycle.
    chain: Vec<&'a str>,
    clones: Clones,
}

/// What the `additional_contexts` of a build become.
#[derive(Default)]
struct AdditionalContexts {
    /// For each context that is a folder, a build that copies it into an image.
    builds: Vec<ServiceBuild>,
    /// By the name of each context: the image that replaces it in the Dockerfile.
    images: BTreeMap<String, String>,
}

/// A service with a `build`.
#[derive(Clone, Copy)]
struct Builder<'a> {
    name: &'a str,
    service: &'a compose::Service,
    build: &'a Build,
}

/// Appends those of the `further` builds that `builds` lacks.
fn add_new(builds: &mut Vec<ServiceBuild>, further: Vec<ServiceBuild>) {
    for build in further {
        if builds.iter().all(|known| known.name != build.name) {
            builds.push(build);
        }
    }
}

/// Whether the service's `pull_policy` lets its image come from a registry.
pub(super) fn may_pull(service: &compose::Service) -> bool {
    !service.always_builds && service.options.get("pull").is_none_or(|policy| *policy != ["never"])
}

impl<'a> Builds<'a> {
    /// Builds an image only if its files have changed, and no registry has it.
    pub(super) fn new(project: &'a Project) -> Self {
        Self {
            project,
            is_forced: false,
            planned: BTreeMap::new(),
            chain: Vec::new(),
            clones: Clones::default(),
        }
    }

    /// Builds all images, as `--build` asks.
    pub(super) fn forced(project: &'a Project) -> Self {
        Self { is_forced: true, ..Self::new(project) }
    }

    /// All services with a `build`, also those that this deploy only needs for their images.
    fn builders(&self) -> impl Iterator<Item = Builder<'a>> + use<'a> {
        let all = BTreeMap::from_iter(self.project.services.iter().chain(&self.project.builders));
        all.into_iter()
            .filter_map(|(name, service)| Some(Builder { name, service, build: service.build.as_ref()? }))
    }

    fn image_of(&self, builder: Builder<'_>) -> String {
        builder.service.image.clone().unwrap_or_else(|| self.project.usual_image(builder.name))
    }

    /// Whether the service's build produces this image, under any of its names.
    fn makes(&self, builder: Builder<'_>, image: &str) -> bool {
        builder.build.tags.iter().chain([&self.image_of(builder)]).any(|name| is_same_image(name, image))
    }

    /// Adds to `request` the builds of the service's own image, and of the images that it mounts.
    pub(super) async fn add(
        &mut self,
        cli: &mut CliContext<'_>,
        packer: &mut Packer<'_>,
        service: &compose::Service,
        request: &mut ServiceRequest,
    ) -> Result<(), CliError> {
        self.add_own_image(cli, packer, service, request).await?;
        self.add_mounted_images(cli, packer, request).await
    }

    fn maker_of(&self, image: &str) -> Option<Builder<'a>> {
        self.builders().find(|builder| self.makes(*builder, image))
    }

    /// Adds to `request` the build of the image that the service runs, and the builds that this one
    /// needs. Adds nothing if the image only comes from a registry.
    async fn add_own_image(
        &mut self,
        cli: &mut CliContext<'_>,
        packer: &mut Packer<'_>,
        service: &compose::Service,
        request: &mut ServiceRequest,
    ) -> Result<(), CliError> {
        // A service without a `build` may run the image that another service builds.
        let own = self.builders().find(|builder| builder.name == request.name);
        let Some(builder) = own.or_else(|| self.maker_of(service.image.as_ref()?)) else { return Ok(()) };

        // Whether the host tries a registry before it builds.
        let pull_first = !self.is_forced
            && builder.service.image.is_some()
            && may_pull(builder.service)
            && may_pull(service);
        // A server often has the compose file without the source.
        if pull_first && builder.build.repository.is_none() && !builder.build.context.exists() {
            let folder = builder.build.context.display();
            packer.note(format!("{folder} does not exist, so the image of {} is pulled", builder.name));
            return Ok(());
        }

        // The last build of the plan is the image's own.
        request.earlier_builds = self.plan(cli, packer, builder).await?;
        request.build = request.earlier_builds.pop().map(|own| ServiceBuild { pull_first, ..own });
        Ok(())
    }

    /// Lists the images of the mounts with `type: image` in `request`, and adds the builds of those
    /// that the project makes. A mount's source may also name a service that builds an image; it
    /// then becomes the name of that image.
    async fn add_mounted_images(
        &mut self,
        cli: &mut CliContext<'_>,
        packer: &mut Packer<'_>,
        request: &mut ServiceRequest,
    ) -> Result<(), CliError> {
        for mount in request.container.options.get_mut("mount").into_iter().flatten() {
            let Some(fields) = mount.strip_prefix(IMAGE_MOUNT) else { continue };
            let Some((source, other_fields)) = fields.split_once(',') else { continue };

            let mut image = source.to_owned();
            let named_service =
                || self.builders().find(|builder| builder.name == source && builder.service.image.is_none());
            if let Some(builder) = self.maker_of(source).or_else(named_service) {
                add_new(&mut request.earlier_builds, self.plan(cli, packer, builder).await?);
                let names_the_service = !self.makes(builder, source);
                if names_the_service {
                    image = self.image_of(builder);
                }
            }

            *mount = format!("{IMAGE_MOUNT}{image},{other_fields}");
            request.mounted_images.push(image);
        }
        Ok(())
    }

    /// The builds that the service's image needs, in their order. The last one is its own.
    async fn plan(
        &mut self,
        cli: &mut CliContext<'_>,
        packer: &mut Packer<'_>,
        builder: Builder<'a>,
    ) -> Result<Vec<ServiceBuild>, CliError> {
        if let Some(known) = self.planned.get(builder.name) {
            return Ok(known.clone());
        }
        if self.chain.contains(&builder.name) {
            let cycle = format!("{} -> {}", self.chain.join(" -> "), builder.name);
            let error = CliError::new(Exit::Usage, format!("builds need each other's images: {cycle}"));
            return Err(error.hint("change one `FROM`, or one entry of `additional_contexts`"));
        }
        self.chain.push(builder.name);

        let AdditionalContexts { builds: mut all, images } = self.plan_contexts(cli, packer, builder).await?;
        let build = self.clones.localize(cli, builder.build).await?;
        let mut own = self.request(cli, packer, &build, images).await?;
        own.build.tags = builder.service.image.iter().chain(&builder.build.tags).cloned().collect();
        own.name = Some(self.image_of(builder));
        own.force = self.is_forced || builder.service.always_builds;

        // A base image that the project makes becomes an earlier build. Only the others stay bases.
        for base in std::mem::take(&mut own.bases) {
            // A build that starts from its own name would otherwise be due again after each run.
            if self.makes(builder, &base) || all.iter().any(|earlier| earlier.name.as_ref() == Some(&base)) {
                continue;
            }
            match self.maker_of(&base) {
                Some(other) => add_new(&mut all, Box::pin(self.plan(cli, packer, other)).await?),
                None => own.bases.push(base),
            }
        }

        // No registry has the images of the earlier builds.
        if !all.is_empty() && own.build.pull {
            own.build.pull = false;
            let name = builder.name;
            packer
                .note(format!("`pull` has no effect on the build of {name}: it uses images of the project"));
        }

        all.push(own);
        self.chain.pop();
        self.planned.insert(builder.name, all.clone());
        Ok(all)
    }

    /// Finds an image for each of the build's `additional_contexts`. A folder gets a build that
    /// copies it into an image.
    async fn plan_contexts(
        &self,
        cli: &mut CliContext<'_>,
        packer: &mut Packer<'_>,
        builder: Builder<'a>,
    ) -> Result<AdditionalContexts, CliError> {
        let mut contexts = AdditionalContexts::default();
        for (name, context) in &builder.build.contexts {
            let image = match context {
                NamedContext::Image(image) => image.clone(),
                NamedContext::Service(service) => {
                    let Some(other) = self.builders().find(|other| other.name == service) else { continue };
                    self.image_of(other)
                }
                NamedContext::Folder(folder) => {
                    let number = contexts.builds.len() + 1;
                    let image = format!("{}:context-{number}", self.project.usual_image(builder.name));
                    let build = Build {
                        context: folder.clone(),
                        dockerfile: Dockerfile::Inline("FROM scratch\nCOPY . /\n".to_owned()),
                        platform: builder.build.platform.clone(),
                        ..Build::default()
                    };
                    let request = self.request(cli, packer, &build, BTreeMap::new()).await?;
                    contexts.builds.push(ServiceBuild { name: Some(image.clone()), ..request });
                    image
                }
            };
            contexts.images.insert(name.clone(), image);
        }
        Ok(contexts)
    }

    fn read_secrets(&self, build: &Build) -> Result<Vec<SecretValue>, CliError> {
        let mut secrets = Vec::new();
        for (id, key) in &build.secrets {
            let Some(value) = value_of(key, &self.project.secrets[key])? else {
                return Err(CliError::new(
                    Exit::Usage,
                    format!("a build cannot use the external secret {key}"),
                ));
            };
            secrets.push(SecretValue { id: id.clone(), value });
        }
        Ok(secrets)
    }

    /// Packs the build's context, and describes the build. The caller adds the image's names, and
    /// removes from `bases` the images that the project makes. `images`: by the name of each
    /// additional context, the image that replaces it in the Dockerfile.
    async fn request(
        &self,
        cli: &mut CliContext<'_>,
        packer: &mut Packer<'_>,
        build: &Build,
        images: BTreeMap<String, String>,
    ) -> Result<ServiceBuild, CliError> {
        let secrets = self.read_secrets(build)?;

        // The arguments only matter for replacing images, since `FROM` can use them. Without them,
        // builds that differ only in their arguments share one archive.
        let arguments = if images.is_empty() { BTreeMap::new() } else { build.args.clone() };
        let packed = Packed::Context(
            build.context.clone(),
            build.dockerfile.clone(),
            Replacements { images, arguments },
        );
        let archive = packer.pack(cli, packed).await?;

        let request = BuildRequest {
            dockerfile: archive.dockerfile,
            args: pairs(&build.args),
            target: build.target.clone(),
            no_cache: build.no_cache,
            pull: build.pull,
            platform: build.platform.clone(),
            builder: (archive.needs_buildkit || !secrets.is_empty()).then_some(BuilderName::BuildKit),
            secrets,
            network: build.network.clone().filter(|network| network != "default"),
            hosts: build.hosts.clone(),
            image_labels: pairs(&build.labels),
            ..BuildRequest::new(archive.digest, Vec::new())
        };
        Ok(ServiceBuild {
            build: request,
            content: archive.content,
            name: None,
            bases: images_of(&archive.text, &build.args, build.target.as_deref()).into_iter().collect(),
            force: false,
            pull_first: false,
        })
    }
}

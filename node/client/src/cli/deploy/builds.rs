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

/// How the loader begins the option for a mount with `type: image`.
pub(super) const IMAGE_MOUNT: &str = "type=image,source=";

pub(super) fn pairs(map: &BTreeMap<String, String>) -> Vec<String> {
    map.iter().map(|(name, value)| format!("{name}={value}")).collect()
}

/// Plans each build once.
pub(super) struct Builds<'a> {
    project: &'a Project,
    is_forced: bool,
    /// By service: the builds that its image needs, and last its own.
    planned: BTreeMap<&'a str, Vec<ServiceBuild>>,
    /// The services that are being planned.
    chain: Vec<&'a str>,
    clones: Clones,
}

/// A service with a `build`.
#[derive(Clone, Copy)]
struct Builder<'a> {
    name: &'a str,
    service: &'a compose::Service,
    build: &'a Build,
}

fn add_new(builds: &mut Vec<ServiceBuild>, further: Vec<ServiceBuild>) {
    for build in further {
        if builds.iter().all(|known| known.name != build.name) {
            builds.push(build);
        }
    }
}

impl<'a> Builds<'a> {
    /// `is_forced`: `--build`.
    pub(super) fn new(project: &'a Project, is_forced: bool) -> Self {
        Self { project, is_forced, planned: BTreeMap::new(), chain: Vec::new(), clones: Clones::default() }
    }

    fn builders(&self) -> impl Iterator<Item = Builder<'a>> + use<'a> {
        let all = BTreeMap::from_iter(self.project.services.iter().chain(&self.project.builders));
        all.into_iter()
            .filter_map(|(name, service)| Some(Builder { name, service, build: service.build.as_ref()? }))
    }

    fn image_of(&self, builder: Builder<'_>) -> String {
        builder.service.image.clone().unwrap_or_else(|| self.project.usual_image(builder.name))
    }

    fn makes(&self, builder: Builder<'_>, image: &str) -> bool {
        builder.build.tags.iter().chain([&self.image_of(builder)]).any(|name| is_same_image(name, image))
    }

    pub(super) async fn add(
        &mut self,
        cli: &mut CliContext<'_>,
        packer: &mut Packer<'_>,
        service: &compose::Service,
        request: &mut ServiceRequest,
    ) -> Result<(), CliError> {
        let own = self.builders().find(|it| it.name == request.name);
        let of_image =
            || self.builders().find(|it| service.image.as_ref().is_some_and(|image| self.makes(*it, image)));
        if let Some(builder) = own.or_else(of_image) {
            let is_pulled = |it: &compose::Service| {
                !it.always_builds && it.options.get("pull").is_none_or(|policy| *policy != ["never"])
            };
            let pull_first = !self.is_forced
                && builder.service.image.is_some()
                && is_pulled(builder.service)
                && is_pulled(service);
            // A server often has the compose file without the source.
            if !pull_first || builder.build.repository.is_some() || builder.build.context.exists() {
                request.earlier_builds = self.plan(cli, packer, builder).await?;
                request.build = request.earlier_builds.pop().map(|it| ServiceBuild { pull_first, ..it });
            } else {
                let folder = builder.build.context.display();
                packer.note(format!("{folder} does not exist, so the image of {} is pulled", builder.name));
            }
        }
        for mount in request.container.options.get_mut("mount").into_iter().flatten() {
            let Some((source, rest)) = mount.strip_prefix(IMAGE_MOUNT).and_then(|it| it.split_once(','))
            else {
                continue;
            };
            let (mut image, rest) = (source.to_owned(), rest.to_owned());
            let named = || self.builders().find(|it| it.name == image && it.service.image.is_none());
            if let Some(builder) = self.builders().find(|it| self.makes(*it, &image)).or_else(named) {
                add_new(&mut request.earlier_builds, self.plan(cli, packer, builder).await?);
                if !self.makes(builder, &image) {
                    image = self.image_of(builder);
                }
            }
            *mount = format!("{IMAGE_MOUNT}{image},{rest}");
            request.mounted_images.push(image);
        }
        Ok(())
    }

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
        let (mut all, images) = self.plan_contexts(cli, packer, builder).await?;
        let build = self.clones.localize(cli, builder.build).await?;
        let mut own = self.request(cli, packer, &build, images).await?;
        own.build.tags = builder.service.image.iter().chain(&builder.build.tags).cloned().collect();
        (own.name, own.force) =
            (Some(self.image_of(builder)), self.is_forced || builder.service.always_builds);
        for base in std::mem::take(&mut own.bases) {
            // A build that starts from its own name would otherwise be due again after each run.
            if self.makes(builder, &base) || all.iter().any(|it| it.name.as_ref() == Some(&base)) {
                continue;
            }
            match self.builders().find(|other| self.makes(*other, &base)) {
                Some(other) => add_new(&mut all, Box::pin(self.plan(cli, packer, other)).await?),
                None => own.bases.push(base),
            }
        }
        if !all.is_empty() && std::mem::take(&mut own.build.pull) {
            let name = builder.name;
            packer
                .note(format!("`pull` has no effect on the build of {name}: it uses images of the project"));
        }
        all.push(own);
        self.chain.pop();
        self.planned.insert(builder.name, all.clone());
        Ok(all)
    }

    /// The builds that make images of further folders, and the image for each further context.
    async fn plan_contexts(
        &self,
        cli: &mut CliContext<'_>,
        packer: &mut Packer<'_>,
        builder: Builder<'a>,
    ) -> Result<(Vec<ServiceBuild>, BTreeMap<String, String>), CliError> {
        let (mut builds, mut images) = (Vec::new(), BTreeMap::new());
        for (name, context) in &builder.build.contexts {
            let image = match context {
                NamedContext::Image(image) => Some(image.clone()),
                NamedContext::Service(other) => {
                    self.builders().find(|it| it.name == other).map(|it| self.image_of(it))
                }
                NamedContext::Folder(folder) => {
                    let build = Build {
                        context: folder.clone(),
                        dockerfile: Dockerfile::Inline("FROM scratch\nCOPY . /\n".to_owned()),
                        platform: builder.build.platform.clone(),
                        ..Build::default()
                    };
                    let name = Some(format!(
                        "{}:context-{}",
                        self.project.usual_image(builder.name),
                        builds.len() + 1
                    ));
                    let request = self.request(cli, packer, &build, BTreeMap::new()).await?;
                    builds.push(ServiceBuild { name: name.clone(), ..request });
                    name
                }
            };
            images.extend(image.map(|image| (name.clone(), image)));
        }
        Ok((builds, images))
    }

    /// Sends the context. The result has no names, and all images that it reads as its bases.
    async fn request(
        &self,
        cli: &mut CliContext<'_>,
        packer: &mut Packer<'_>,
        build: &Build,
        images: BTreeMap<String, String>,
    ) -> Result<ServiceBuild, CliError> {
        let secret = |(id, key): (&String, &String)| {
            let external =
                || CliError::new(Exit::Usage, format!("a build cannot use the external secret {key}"));
            Ok(SecretValue {
                id: id.clone(),
                value: value_of(key, &self.project.secrets[key])?.ok_or_else(external)?,
            })
        };
        let secrets: Vec<SecretValue> = build.secrets.iter().map(secret).collect::<Result<_, CliError>>()?;
        // Without replacements, services with other arguments share one archive.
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

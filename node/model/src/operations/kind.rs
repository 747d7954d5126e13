//! The kinds of operations, and their pieces of work.

use bincode::{Decode, Encode};
use longshore_core::FormatLevel;

use super::id::OperationId;
use super::origin::CopyId;
use crate::build::BuildSpec;
use crate::container::{ContainerSpec, SpecError, check_name};
use crate::image::ImageReference;

/// Most images in one operation.
pub const IMAGES_MAX: usize = 64;
/// Most containers that one operation creates, starts, stops or removes.
pub const CONTAINERS_MAX: usize = 1_024;

/// What an operation does. Work on images is idempotent: it can be repeated, or run on two nodes at
/// once. One limitation: if another operation moves a tag in the meantime, a repeated attempt can
/// set or push the old image again.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum OperationKind {
    Pull {
        images: Vec<ImageReference>,
    },
    Push {
        images: Vec<ImageReference>,
    },
    /// Gives more names to an image that the engine has.
    Tag {
        source: ImageReference,
        targets: Vec<ImageReference>,
    },
    /// Builds an image.
    Build(Box<BuildSpec>),
    /// Runs identical containers.
    Run(Box<RunSpec>),
    /// Stops containers.
    Stop {
        containers: Vec<ContainerTarget>,
        /// Time between the stop signal and SIGKILL.
        grace_s: Option<u32>,
    },
    /// Starts existing containers.
    Start {
        containers: Vec<ContainerTarget>,
    },
    /// Removes containers.
    Remove {
        containers: Vec<ContainerTarget>,
        /// Also removes running containers.
        force: bool,
    },
    /// Asks an engine for its version, and changes nothing. It has no audit event, is in no
    /// history, and only listings of its kind show it.
    Probe,
}

/// A run: identical containers, called copies.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct RunSpec {
    pub container: ContainerSpec,
    /// The container's name. With several copies, `.1`, `.2` and so on are appended.
    pub name: Option<String>,
    pub copies: u32,
    pub upkeep: Upkeep,
}

/// What the fleet does for the containers after their start.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub enum Upkeep {
    /// Nothing. Only the engine's restart policy applies.
    None,
    /// Keeps all copies running, on other nodes if necessary: a kept run.
    Keep,
    /// The container replaces a lost copy of a kept run.
    Replaces(CopyId),
}

/// An existing container.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct ContainerTarget {
    /// Its id on the engine. A name could be reassigned to another container.
    pub id: String,
    /// For people only.
    pub name: String,
}

impl RunSpec {
    pub fn check(&self) -> Result<(), SpecError> {
        self.container.check()?;
        match (&self.name, self.upkeep) {
            // The name was checked when the run was submitted.
            (_, Upkeep::Replaces(_)) | (None, _) => Ok(()),
            (Some(name), _) => check_name(name),
        }
    }

    /// The container name of a copy, counted from 0, of the run `of`. An only copy has no number,
    /// also after the run has grown.
    pub fn container_name(&self, of: OperationId, copy: u32) -> String {
        let base = self.name.clone().unwrap_or_else(|| format!("longshore-{of}"));
        match (self.copies, copy) {
            (1, 0) => base,
            _ => format!("{base}.{}", copy + 1),
        }
    }
}

impl OperationKind {
    /// All values of [`Self::name`].
    pub const NAMES: [&'static str; 9] =
        ["pull", "push", "tag", "build", "run", "stop", "start", "rm", "probe"];

    pub fn name(&self) -> &'static str {
        match self {
            Self::Pull { .. } => "pull",
            Self::Push { .. } => "push",
            Self::Tag { .. } => "tag",
            Self::Build(_) => "build",
            Self::Run(_) => "run",
            Self::Stop { .. } => "stop",
            Self::Start { .. } => "start",
            Self::Remove { .. } => "rm",
            Self::Probe => "probe",
        }
    }

    /// The lowest format level that can encode it.
    pub fn level(&self) -> FormatLevel {
        match self {
            Self::Run(run) if run.container.exceeds_old_limits() => FormatLevel::V0_26,
            Self::Run(run) if run.container.service.is_some() => FormatLevel::V0_14,
            Self::Run(run) if run.container.more.options.contains_key("health-exec") => FormatLevel::V0_14,
            Self::Probe => FormatLevel::V0_13,
            Self::Run(run) if !run.container.more.is_empty() => FormatLevel::V0_3,
            Self::Build(build) if !build.more.is_empty() => FormatLevel::V0_3,
            _ if self.images().into_iter().any(ImageReference::exceeds_old_limit) => FormatLevel::V0_3,
            _ => FormatLevel::V0_1,
        }
    }

    /// Number of pieces of work.
    pub fn works(&self) -> usize {
        match self {
            Self::Pull { images } | Self::Push { images } => images.len(),
            Self::Tag { targets, .. } => targets.len(),
            Self::Build(_) | Self::Probe => 1,
            Self::Run(run) => run.copies as usize,
            Self::Stop { containers, .. } | Self::Start { containers } | Self::Remove { containers, .. } => {
                containers.len()
            }
        }
    }

    /// Most pieces of work of this kind.
    pub fn works_max(&self) -> usize {
        match self {
            Self::Pull { .. } | Self::Push { .. } | Self::Tag { .. } => IMAGES_MAX,
            Self::Build(_) | Self::Probe => 1,
            Self::Run(_) | Self::Stop { .. } | Self::Start { .. } | Self::Remove { .. } => CONTAINERS_MAX,
        }
    }

    /// Bytes of the request's texts, without image references.
    pub fn text_bytes(&self) -> usize {
        match self {
            Self::Pull { .. } | Self::Push { .. } | Self::Tag { .. } | Self::Probe => 0,
            Self::Build(build) => build.text_bytes(),
            Self::Run(run) => run.container.text_bytes() + run.container.setup_bytes(),
            Self::Stop { containers, .. } | Self::Start { containers } | Self::Remove { containers, .. } => {
                containers.iter().map(|container| container.id.len() + container.name.len()).sum()
            }
        }
    }

    /// Whether two nodes may do the same piece of work at once.
    pub fn may_run_twice(&self) -> bool {
        matches!(
            self,
            Self::Pull { .. } | Self::Push { .. } | Self::Tag { .. } | Self::Build(_) | Self::Probe
        )
    }

    /// Whether another node can take over the work. Work on existing containers stays on their
    /// node.
    pub fn may_move(&self) -> bool {
        self.may_run_twice() || matches!(self, Self::Run(_))
    }

    /// The piece of work with this index, in the order of the request. `of` is the operation.
    pub fn work(&self, of: OperationId, index: u32) -> Option<Work> {
        let at = index as usize;
        Some(match self {
            Self::Pull { images } => Work::Pull(images.get(at)?.clone()),
            Self::Push { images } => Work::Push(images.get(at)?.clone()),
            Self::Tag { source, targets } => {
                Work::Tag { source: source.clone(), target: targets.get(at)?.clone() }
            }
            Self::Build(build) if index == 0 => Work::Build(build.clone()),
            Self::Probe if index == 0 => Work::Probe,
            Self::Build(_) | Self::Probe => return None,
            Self::Run(run) if index < run.copies => Work::Run {
                name: run.container_name(of, index),
                container: Box::new(run.container.clone()),
                kept: run.copy_of(of, index),
            },
            Self::Run(_) => return None,
            Self::Stop { containers, grace_s } => {
                Work::Stop { container: containers.get(at)?.clone(), grace_s: *grace_s }
            }
            Self::Start { containers } => Work::Start { container: containers.get(at)?.clone() },
            Self::Remove { containers, force } => {
                Work::Remove { container: containers.get(at)?.clone(), force: *force }
            }
        })
    }

    /// The image or container of a piece of work, for people; see [`Work::subject`].
    pub fn subject(&self, of: OperationId, index: u32) -> String {
        match self {
            Self::Build(build) => build.subject(),
            Self::Run(run) => run.container_name(of, index),
            _ => self.work(of, index).map_or_else(String::new, |work| work.subject()),
        }
    }

    pub fn images(&self) -> Vec<&ImageReference> {
        match self {
            Self::Pull { images } | Self::Push { images } => images.iter().collect(),
            Self::Tag { source, targets } => std::iter::once(source).chain(targets).collect(),
            Self::Build(build) => build.tags.iter().collect(),
            Self::Run(run) => vec![&run.container.image],
            Self::Stop { .. } | Self::Start { .. } | Self::Remove { .. } | Self::Probe => Vec::new(),
        }
    }

    /// The index in [`Self::images`] of the image that a piece of work pulls or runs.
    pub(super) fn image_of(&self, work: u32) -> u32 {
        if matches!(self, Self::Run(_)) { 0 } else { work }
    }

    /// The image of a piece of work that pulls or runs one.
    pub(super) fn image_mut(&mut self, work: u32) -> Option<&mut ImageReference> {
        match self {
            Self::Pull { images } => images.get_mut(work as usize),
            Self::Run(run) => Some(&mut run.container.image),
            _ => None,
        }
    }

    /// The images that the engine needs: one for each piece of work, one for all of them, or none.
    pub fn images_used(&self) -> Vec<&ImageReference> {
        match self {
            Self::Tag { source, .. } => vec![source],
            _ => self.images(),
        }
    }

    /// The names of its containers at the time of the request.
    pub fn containers(&self, of: OperationId) -> Vec<String> {
        match self {
            Self::Pull { .. } | Self::Push { .. } | Self::Tag { .. } | Self::Build(_) | Self::Probe => {
                Vec::new()
            }
            Self::Run(run) => (0..run.copies).map(|copy| run.container_name(of, copy)).collect(),
            Self::Stop { containers, .. } | Self::Start { containers } | Self::Remove { containers, .. } => {
                containers.iter().map(|container| container.name.clone()).collect()
            }
        }
    }
}

impl RunSpec {
    /// The copy of a kept run that this piece of work creates, if any.
    pub fn copy_of(&self, of: OperationId, index: u32) -> Option<CopyId> {
        match self.upkeep {
            Upkeep::None => None,
            Upkeep::Keep => Some(CopyId { run: of, copy: index }),
            Upkeep::Replaces(copy) => Some(copy),
        }
    }
}

/// A piece of work: what a node does for one part of an operation.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum Work {
    Pull(ImageReference),
    Push(ImageReference),
    Tag { source: ImageReference, target: ImageReference },
    Build(Box<BuildSpec>),
    Run { name: String, container: Box<ContainerSpec>, kept: Option<CopyId> },
    Stop { container: ContainerTarget, grace_s: Option<u32> },
    Start { container: ContainerTarget },
    Remove { container: ContainerTarget, force: bool },
    Probe,
}

impl Work {
    /// The name of its operation's kind; see [`OperationKind::name`].
    pub fn kind(&self) -> &'static str {
        match self {
            Self::Pull(_) => "pull",
            Self::Push(_) => "push",
            Self::Tag { .. } => "tag",
            Self::Build(_) => "build",
            Self::Run { .. } => "run",
            Self::Stop { .. } => "stop",
            Self::Start { .. } => "start",
            Self::Remove { .. } => "rm",
            Self::Probe => "probe",
        }
    }

    /// The image or container of the work, for people.
    pub fn subject(&self) -> String {
        match self {
            Self::Pull(image) | Self::Push(image) | Self::Tag { target: image, .. } => image.familiar(),
            Self::Build(build) => build.subject(),
            Self::Run { name, .. } => name.clone(),
            Self::Probe => "engine".to_owned(),
            Self::Stop { container, .. } | Self::Start { container } | Self::Remove { container, .. } => {
                container.name.clone()
            }
        }
    }
}

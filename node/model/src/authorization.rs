//! Whether the policy allows an operation: its images, and the texts that the log would keep.
//!
//! The API and `policy replay` share this function, so they always agree.

use std::fmt;

use crate::audit::{Action, EventKind, SecretPlace, Subject};
use crate::container::ContainerSpec;
use crate::image::ImageReference;
use crate::operations::{BuildSpec, OperationKind, RunSpec};
use crate::policy::{
    CompiledPolicy, Decision, ImageAction, Place, Text, Violation, check_texts, decide, has_credential,
};

/// Most objections that are reported of one operation, apart from the refusal.
const WARNINGS_MAX: usize = 4;

/// What the policy says about an operation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Authorization {
    /// Whether the operation may go on. Always true in the mode `observe`, also if there is a
    /// refusal.
    pub allowed: bool,
    /// Name of the rule that decided about the first image.
    pub rule: Option<String>,
    /// Images whose tags the fleet must resolve to a digest, once for all nodes. Their indexes in
    /// [`OperationKind::images`].
    pub pins: Vec<u32>,
    pub refusal: Option<Objection>,
    /// At most 4.
    pub warnings: Vec<Objection>,
}

/// What the policy has against an operation. `Display` is for the client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Objection {
    pub violation: Violation,
    /// The image, and what the client wants to do with it. `None`: it is about another text, or
    /// the name of the image contains a credential.
    pub image: Option<(ImageReference, ImageAction)>,
}

/// Decides about an operation.
pub fn authorize(policy: &CompiledPolicy, kind: &OperationKind) -> Authorization {
    let mut all =
        Authorization { allowed: true, rule: None, pins: Vec::new(), refusal: None, warnings: Vec::new() };
    let (action, images) = match kind {
        OperationKind::Pull { images } => (ImageAction::Pull, images.iter().collect()),
        OperationKind::Push { images } => (ImageAction::Push, images.iter().collect()),
        OperationKind::Run(run) => {
            for image in mounted_images(&run.container) {
                all.add(decide(policy, &image, ImageAction::Run), Some((&image, ImageAction::Run)));
            }
            let built = run.container.service.as_ref().filter(|setup| setup.build.is_some());
            let is_own = built.is_some_and(|setup| policy.document().sessions.may_build(&setup.project));
            (ImageAction::Run, if is_own { Vec::new() } else { vec![&run.container.image] })
        }
        OperationKind::Build(build) => (ImageAction::Tag, build.tags.iter().collect()),
        OperationKind::Tag { source, targets } => {
            all.add(decide_source(policy, source), Some((source, ImageAction::Tag)));
            (ImageAction::Tag, targets.iter().collect())
        }
        OperationKind::Stop { .. }
        | OperationKind::Start { .. }
        | OperationKind::Remove { .. }
        | OperationKind::Probe => {
            return all;
        }
    };
    for (index, image) in (0..).zip(images) {
        let decision = decide(policy, image, action);
        if decision.needs.pin {
            all.pins.push(index);
        }
        all.add(decision, Some((image, action)));
    }
    let texts = match kind {
        OperationKind::Run(run) => texts_of_run(run),
        OperationKind::Build(build) => texts_of_build(build),
        _ => Vec::new(),
    };
    all.add(check_texts(policy, texts.into_iter()), None);
    all
}

/// An image may get another name if it may be used in some way. Otherwise a name that a rule allows
/// would let any image run that an engine has.
fn decide_source(policy: &CompiledPolicy, source: &ImageReference) -> Decision {
    let mut decisions = ImageAction::ALL.into_iter().map(|action| decide(policy, source, action));
    let allowed = decisions.find(|decision| decision.refusal.is_none());
    allowed.unwrap_or_else(|| decide(policy, source, ImageAction::Tag))
}

/// Images that the container mounts: `--mount type=image,source=IMAGE,...`.
fn mounted_images(container: &ContainerSpec) -> Vec<ImageReference> {
    let mounts = container.more.options.get("mount").into_iter().flatten();
    let source = |mount: &String| {
        let fields: Vec<(String, &str)> = mount
            .split(',')
            .filter_map(|field| field.split_once('='))
            .map(|(name, value)| (name.trim().to_ascii_lowercase(), value.trim_matches('"')))
            .collect();
        let value = |names: &[&str]| {
            fields.iter().find(|(name, _)| names.contains(&name.as_str())).map(|(_, value)| *value)
        };
        let is_image = value(&["type"]).is_some_and(|kind| kind.eq_ignore_ascii_case("image"));
        value(&["source", "src"]).filter(|_| is_image)?.parse().ok()
    };
    mounts.filter_map(source).collect()
}

/// `NAME=VALUE`, as in the options of `docker run`.
fn pair(place: Place, text: &str) -> Text<'_> {
    let (name, value) = text.split_once('=').unwrap_or((text, ""));
    Text { place, name, value }
}

fn texts_of_run(run: &RunSpec) -> Vec<Text<'_>> {
    let container = &run.container;
    let names = run.name.iter().chain(&container.network).chain(&container.more.volumes);
    let names = names.map(|name| Text { place: Place::Name, name, value: "" });
    let variables = container.env.iter();
    let variables = variables.map(|var| Text { place: Place::Variable, name: &var.name, value: &var.value });
    let labels = container.labels.iter().map(|(name, value)| Text { place: Place::Label, name, value });
    let annotations = container.more.options.get("annotation").into_iter().flatten();
    let annotations = annotations.map(|text| pair(Place::Label, text));
    names.chain(variables).chain(labels).chain(annotations).collect()
}

fn texts_of_build(build: &BuildSpec) -> Vec<Text<'_>> {
    let args = build.args.iter();
    let args = args.map(|arg| Text { place: Place::BuildArgument, name: &arg.name, value: &arg.value });
    let labels = build.more.labels.iter().map(|(name, value)| Text { place: Place::Label, name, value });
    args.chain(labels).collect()
}

impl Authorization {
    /// Checks another name that the client has chosen, such as that of its session.
    #[must_use]
    pub fn with_name(mut self, policy: &CompiledPolicy, name: &str) -> Self {
        let text = Text { place: Place::Name, name, value: "" };
        self.add(check_texts(policy, std::iter::once(text)), None);
        self
    }

    fn add(&mut self, decision: Decision, image: Option<(&ImageReference, ImageAction)>) {
        let Decision { allow, rule, needs: _, refusal, warnings } = decision;
        let image = image.filter(|(image, _)| !has_credential(image));
        let image = image.map(|(image, action)| (image.clone(), action));
        let objection = |violation| Objection { violation, image: image.clone() };
        self.allowed &= allow;
        self.rule = self.rule.take().or(rule);
        self.refusal = self.refusal.take().or_else(|| refusal.map(objection));
        let room = WARNINGS_MAX - self.warnings.len();
        self.warnings.extend(warnings.into_iter().take(room).map(objection));
    }
}

impl Objection {
    /// Name of the rule that decided.
    pub fn rule(&self) -> Option<&str> {
        match &self.violation {
            Violation::Action { rule, .. } => Some(rule),
            _ => None,
        }
    }

    /// The kind of the audit event.
    pub fn event_kind(&self) -> EventKind {
        let is_push = self.image.as_ref().is_some_and(|(_, action)| *action == ImageAction::Push);
        match &self.violation {
            Violation::Denied(_) => EventKind::BlockedImage,
            Violation::Credential { .. } | Violation::SecretWord { .. } => EventKind::SensitiveDataDetected,
            _ if is_push => EventKind::UnauthorizedPush,
            Violation::NoRule | Violation::Action { .. } | Violation::LiteralHost { .. } => {
                EventKind::UnauthorizedRegistry
            }
        }
    }

    /// What the audit event is about. Never contains a recognised credential.
    pub fn subject(&self) -> Subject {
        if let Violation::Credential { at, .. } | Violation::SecretWord { at, .. } = &self.violation {
            let place = match at.place {
                Place::Image => SecretPlace::ImageName,
                Place::Name => SecretPlace::ContainerName,
                Place::Variable => SecretPlace::Environment,
                Place::Label => SecretPlace::Label,
                Place::BuildArgument => SecretPlace::BuildArgument,
            };
            return Subject::secret(place, &at.name);
        }
        let Some((image, action)) = &self.image else { return Subject::Nothing };
        let action = match action {
            ImageAction::Pull => Action::Pull,
            ImageAction::Run => Action::Run,
            ImageAction::Push => Action::Push,
            ImageAction::Tag => Action::Tag,
        };
        Subject::Action { action, images: vec![image.into()], objects: Vec::new(), left_out: 0 }
    }

    /// What the client can do.
    pub fn hint(&self) -> String {
        match &self.image {
            Some((image, ImageAction::Run)) => format!("longshore policy test {image}"),
            Some((image, action)) => format!("longshore policy test {image} --action {action}"),
            None => {
                "put a secret into a file that the container mounts, or use `op build --secret`".to_owned()
            }
        }
    }
}

impl fmt::Display for Objection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.image {
            Some((image, action)) => write!(f, "cannot {action} {image}: {}", self.violation),
            None => write!(f, "{}", self.violation),
        }
    }
}

#[cfg(test)]
#[path = "authorization_tests.rs"]
mod tests;

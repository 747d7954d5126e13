//! Reads and validates the work in a request.

use longshore_api::run_options::{self, RunOptions};
use longshore_api::types::*;
use longshore_core::{FormatLevel, NodeId};
use longshore_model::access::Permission;
use longshore_model::container::{
    ACTOR_LABEL, ContainerSpec, EnvVar, ExtraRunOptions, Mount, PortMapping, RestartPolicy, SESSION_LABEL,
};
use longshore_model::image::ImageReference;
use longshore_model::operations::{ContainerTarget, OperationKind, Part, RunSpec, SessionId, Upkeep};

use super::placing::PlacementRequest;
use crate::service::NodeApi;
use crate::service::access::request_rights::needed_for;
use crate::service::containers::engines::{LocatedContainer, copy_of, target};

/// The requested work, by how its parts are determined.
pub(in crate::service) enum RequestedWork {
    /// Work on images, or a probe. Its nodes are chosen.
    Images(OperationKind),
    /// New containers, one for each part.
    Run(Box<RunSpec>),
    /// Work on existing containers, on the node of each.
    Containers(OperationKind, Vec<NodeId>),
}

fn invalid(error: impl ToString) -> ApiError {
    ApiError::new(ErrorCode::Invalid, error.to_string())
}

/// Refuses a tag by which an image would pass for another one's digest.
pub(super) fn unreserved(tags: Vec<ImageReference>) -> Result<Vec<ImageReference>, ApiError> {
    match tags.iter().find(|tag| tag.loaded_digest().is_some()) {
        Some(tag) => Err(invalid(format!("{} is reserved for images that the fleet loads", tag.familiar()))
            .hint("choose another tag")),
        None => Ok(tags),
    }
}

impl RequestedWork {
    pub(in crate::service) fn kind(&self) -> OperationKind {
        match self {
            Self::Images(kind) | Self::Containers(kind, _) => kind.clone(),
            Self::Run(run) => OperationKind::Run(run.clone()),
        }
    }

    /// The operation, with as many copies as there are parts. Without parts it keeps the requested
    /// number, and is refused later.
    pub(super) fn into_kind(self, parts: u32) -> OperationKind {
        match self {
            Self::Images(kind) | Self::Containers(kind, _) => kind,
            Self::Run(run) => OperationKind::Run(Box::new(RunSpec {
                copies: if parts == 0 { run.copies } else { parts },
                ..*run
            })),
        }
    }
}

/// One part for each container, on its node.
pub(super) fn each_at(nodes: &[NodeId]) -> Vec<Part> {
    nodes.iter().zip(0..).map(|(node, work)| Part { node: *node, work, why: None }).collect()
}

impl NodeApi {
    pub(in crate::service) async fn requested(
        &self,
        action: Action,
        on: &[String],
        copies: u32,
        session: &SessionId,
    ) -> Result<RequestedWork, ApiError> {
        let need = needed_for(&action);
        Ok(match action {
            Action::Pull { images } => {
                RequestedWork::Images(OperationKind::Pull { images: parse_images(&images)? })
            }
            Action::Probe {} => RequestedWork::Images(OperationKind::Probe),
            Action::Push { images } => {
                RequestedWork::Images(OperationKind::Push { images: parse_tags(&images)? })
            }
            Action::Tag { source, targets } => RequestedWork::Images(OperationKind::Tag {
                source: parse_image(&source)?,
                targets: unreserved(parse_tags(&targets)?)?,
            }),
            Action::Build(build) => {
                RequestedWork::Images(OperationKind::Build(Box::new(self.build_spec(*build).await?)))
            }
            Action::Run(run) => {
                let mut run = run_spec(*run, copies)?;
                self.confine(&mut run.container, session).await?;
                self.label(&mut run.container, session);
                RequestedWork::Run(Box::new(run))
            }
            Action::Stop { containers, grace_s } => {
                let (containers, nodes) = self.targets(&containers, on, need).await?;
                RequestedWork::Containers(OperationKind::Stop { containers, grace_s }, nodes)
            }
            Action::Start { containers } => {
                let (containers, nodes) = self.targets(&containers, on, need).await?;
                RequestedWork::Containers(OperationKind::Start { containers }, nodes)
            }
            Action::Rm { containers, force } => {
                let (containers, nodes) = self.targets(&containers, on, need).await?;
                RequestedWork::Containers(OperationKind::Remove { containers, force }, nodes)
            }
        })
    }

    /// Gives a run the digest of its pushed tag, so that a later push does not change it, and keeps
    /// it off hosts that cannot run that image.
    pub(super) fn pin_pushed_run(
        &self,
        work: &mut RequestedWork,
        wanted: PlacementRequest,
    ) -> PlacementRequest {
        let (RequestedWork::Run(run), layers) = (work, self.work.projects.layers()) else { return wanted };
        if let Some(pushed) = layers.pushed(&run.container.image) {
            run.container.pin(pushed);
        }
        wanted.or_arch(layers.only_arch(&run.container))
    }

    /// Gives a container the labels that say whose it is.
    fn label(&self, container: &mut ContainerSpec, session: &SessionId) {
        if self.core.formats.agreed() < FormatLevel::V0_5 {
            return;
        }
        let user = self.caller.actor.user();
        let owner = self.core.group.with_state(|state| state.access.owner_label(user?));
        container.labels.extend(owner.map(|owner| (ACTOR_LABEL.to_owned(), owner)));
        container.labels.insert(SESSION_LABEL.to_owned(), session.to_string());
    }

    /// Finds the named containers and their nodes. Fails for containers that the client may not
    /// change, and for copies that the fleet would only start again.
    pub(in crate::service) async fn targets(
        &self,
        names: &[String],
        on: &[String],
        need: Permission,
    ) -> Result<(Vec<ContainerTarget>, Vec<NodeId>), ApiError> {
        if names.is_empty() {
            return Err(invalid("the request names no container"));
        }
        let on = match on {
            [] => None,
            [one] => Some(one.as_str()),
            _ => return Err(invalid("containers can be chosen on one node or on all, but not on several")),
        };
        let found: Vec<LocatedContainer> = self.containers_named(names, on, true).await?;
        for (node, container) in &found {
            self.permit_container(need, *node, container).await?;
        }
        let fleet = self.core.fleet.to_string();
        let copies =
            found.iter().filter_map(|(_, container)| Some((copy_of(container, &fleet)?.run, container)));
        let copies: Vec<_> = copies.collect();
        if !copies.is_empty() {
            // Copies of a removed run disappear by themselves, but a user may be faster.
            let kept = self.kept().await?;
            if let Some((run, container)) =
                copies.iter().find(|(run, _)| kept.iter().any(|kept| kept.run == *run))
            {
                let message =
                    format!("container {} is a copy of run {run}, which the fleet keeps up", container.name);
                return Err(ApiError::new(ErrorCode::Conflict, message)
                    .hint(format!("stop or remove the run: `longshore stop {run}`, `longshore rm {run}`")));
            }
        }
        Ok(found.iter().map(|(node, container)| (target(container), *node)).unzip())
    }
}

fn parse_image(text: &str) -> Result<ImageReference, ApiError> {
    text.trim().parse::<ImageReference>().map_err(invalid)
}

fn parse_images(images: &[String]) -> Result<Vec<ImageReference>, ApiError> {
    images.iter().map(|text| parse_image(text)).collect()
}

/// A digest follows from the content of an image, so no user can choose it.
fn parse_tags(images: &[String]) -> Result<Vec<ImageReference>, ApiError> {
    let images = parse_images(images)?;
    match images.iter().find(|image| image.digest().is_some()) {
        Some(image) => Err(invalid(format!("{image} has a digest; to name or push an image, use a tag"))),
        None => Ok(images),
    }
}

/// Moves the values that a container's own fields cannot hold to its options.
fn take_extra(
    values: Vec<String>,
    option: &str,
    options: &mut RunOptions,
    is_extra: impl Fn(&str) -> bool,
) -> Vec<String> {
    let (extra, usual): (Vec<_>, Vec<_>) = values.into_iter().partition(|value| is_extra(value));
    if !extra.is_empty() {
        options.entry(option.to_owned()).or_default().extend(extra);
    }
    usual
}

/// Whether a volume has modes other than `ro` or `rw`.
fn has_modes(volume: &str) -> bool {
    let mut parts = volume.rsplit(':');
    let modes = parts.next().unwrap_or_default();
    parts.count() == 2 && !modes.starts_with('/') && !["ro", "rw", ""].contains(&modes)
}

pub(in crate::service) fn run_spec(run: RunRequest, copies: u32) -> Result<RunSpec, ApiError> {
    let restart = run.restart.as_deref().map(str::parse::<RestartPolicy>).transpose().map_err(invalid)?;
    if run.keep && restart.is_some_and(|restart| restart != RestartPolicy::No) {
        let error = invalid("either the fleet keeps a container up, or its engine restarts it");
        return Err(error.hint("omit the restart policy: the fleet restarts the containers that it keeps up"));
    }
    let mut options = run.options;
    let is_removed = options
        .get("rm")
        .and_then(|said| said.last())
        .is_some_and(|said| said.to_lowercase().starts_with(['t', '1']));
    if is_removed && (run.keep || restart.is_some_and(|restart| restart != RestartPolicy::No)) {
        let error = invalid("a container that is removed when it ends cannot be restarted");
        return Err(error.hint("omit --rm, or the option that restarts the container"));
    }
    let env = take_extra(run.env, "env", &mut options, |text| !text.is_empty() && !text.contains('='));
    let ports = take_extra(run.ports, "publish", &mut options, run_options::is_rare_port);
    let volumes = take_extra(run.volumes, "volume", &mut options, has_modes);
    run_options::check(&options, run.network.as_deref()).map_err(invalid)?;
    let volumes_named = run_options::volumes(&options).into_iter().collect();
    let env: Result<_, _> = env.iter().map(|text| text.parse::<EnvVar>()).collect();
    let mounts: Result<_, _> = volumes.iter().map(|text| text.parse::<Mount>()).collect();
    let container = ContainerSpec {
        image: parse_image(&run.image)?,
        command: run.command,
        entrypoint: run.entrypoint,
        env: env.map_err(invalid)?,
        ports: PortMapping::all_of_each(&ports).map_err(invalid)?,
        mounts: mounts.map_err(invalid)?,
        restart: restart.unwrap_or_default(),
        memory_bytes: run.memory_bytes,
        cpu_millis: run.cpu_millis,
        labels: run.labels,
        user: run.user,
        working_dir: run.working_dir,
        network: run.network,
        stop_grace_s: run.stop_grace_s,
        more: ExtraRunOptions { options, volumes: volumes_named },
        service: None,
    };
    let upkeep = if run.keep { Upkeep::Keep } else { Upkeep::None };
    container.check_request().map_err(invalid)?;
    let spec = RunSpec { container, name: run.name, copies, upkeep };
    spec.check().map_err(invalid)?;
    Ok(spec)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn containers_removed_at_their_end_cannot_be_restarted() {
        let removed = || RunRequest { options: [("rm".into(), vec!["true".into()])].into(), ..request() };
        assert!(run_spec(removed(), 1).is_ok());
        assert!(run_spec(RunRequest { restart: Some("no".into()), ..removed() }, 1).is_ok());
        for again in [
            RunRequest { keep: true, ..removed() },
            RunRequest { restart: Some("always".into()), ..removed() },
        ] {
            assert!(run_spec(again, 1).is_err_and(|error| error.message.contains("removed when it ends")));
        }
    }

    fn request() -> RunRequest {
        RunRequest { image: " web:1\n".into(), ..RunRequest::default() }
    }

    #[test]
    fn run_values_have_the_syntax_of_docker_run() {
        let run = RunRequest {
            name: Some("web".into()),
            env: vec!["A=b".into(), "DEBUG".into()],
            ports: vec!["8080:80".into(), "5353:53/sctp".into(), "8000-8010:81".into()],
            volumes: vec!["data:/var".into()],
            restart: Some("on-failure:3".into()),
            cpu_millis: Some(500),
            ..request()
        };
        let spec = run_spec(run, 2).unwrap();
        assert_eq!((spec.copies, spec.upkeep, spec.name.as_deref()), (2, Upkeep::None, Some("web")));
        assert_eq!(spec.container.restart, RestartPolicy::OnFailure { retries_max: 3 });
        assert_eq!((spec.container.ports.len(), spec.container.env.len()), (1, 1));
        assert_eq!(spec.container.ports[0].to_string(), "8080:80");
        assert_eq!(spec.container.image.to_string(), "docker.io/library/web:1");
        let options = &spec.container.more.options;
        assert_eq!(
            (&options["env"][..], &options["publish"][..]),
            (&["DEBUG".to_owned()][..], &["5353:53/sctp".to_owned(), "8000-8010:81".to_owned()][..],)
        );
    }

    #[test]
    fn invalid_runs_are_refused() {
        let cases = [
            (RunRequest { image: "Web".into(), ..request() }, "Web"),
            (RunRequest { name: Some("a b".into()), ..request() }, "a b"),
            (RunRequest { env: vec!["=A".into()], ..request() }, "variable"),
            (RunRequest { volumes: vec!["/a:/b:rx".into()], ..request() }, "unknown mode"),
            (RunRequest { ports: vec!["x:80".into()], ..request() }, "port"),
            (RunRequest { volumes: vec!["./a:/b".into()], ..request() }, "volume"),
            (RunRequest { restart: Some("never".into()), ..request() }, "restart policy"),
            (RunRequest { restart: Some("always".into()), keep: true, ..request() }, "either the fleet"),
            (RunRequest { memory_bytes: Some(1), ..request() }, "6 MiB"),
        ];
        for (request, why) in cases {
            let refused = run_spec(request, 1).unwrap_err();
            assert!(refused.code == ErrorCode::Invalid && refused.message.contains(why), "{why}: {refused}");
        }
    }
}

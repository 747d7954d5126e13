//! What a project lacks on any host: the data outside its recovery points, and room in the log.

use std::collections::BTreeSet;

use super::{Lack, LackKind, Subject};
use crate::codec::encoded_len;
use crate::container::{VolumeSpec, written_path};
use crate::projects::{Copies, Pin, Project, Service};
use crate::sessions::{Excess, RENAMING_BYTES, RUNS_BYTES_MAX};

fn some_of<T>(items: impl IntoIterator<Item = T>, kind: fn(Vec<T>) -> LackKind) -> Option<LackKind> {
    let items = Vec::from_iter(items);
    (!items.is_empty()).then(|| kind(items))
}

pub(super) fn outside_points(subject: Subject<'_>) -> Vec<Lack> {
    let Some(project) = subject.project else { return Vec::new() };
    let in_points = volumes_in_points(subject, project);
    let mut lacks = Vec::new();
    for service in &project.services {
        let volumes = service.container.named_volumes();
        let disposable = service.data_paths().filter(|path| service.is_disposable(path));
        let idle = volumes.iter().filter(|name| !in_points.contains(**name)).map(|name| Pin::of_volume(name));
        let unreadable =
            service.setup().volumes.iter().filter(|it| volumes.contains(&&*it.name) && !is_plain(it));
        let is_replicated = matches!(service.copies, Copies::Replicas(2..)) && !volumes.is_empty();
        let kinds = [
            some_of(unsaved_paths(service), LackKind::UnsavedPaths),
            some_of(disposable.map(str::to_owned), LackKind::DisposablePaths),
            some_of(project.local_data(service), LackKind::LocalData),
            some_of(idle.filter(|pin| project.data.contains_key(pin)), LackKind::IdleData),
            some_of(unreadable.map(|volume| volume.name.clone()), LackKind::UnreadableVolumes),
            is_replicated.then_some(LackKind::ReplicatedVolumes),
        ];
        lacks.extend(kinds.into_iter().flatten().map(|kind| Lack { owner: service.name.clone(), kind }));
    }

    let foreign = some_of(project.survey.foreign_volumes.clone(), LackKind::ForeignVolumes);
    lacks.extend(foreign.map(|kind| Lack { owner: project.name.to_string(), kind }));
    lacks
}

fn is_plain(volume: &VolumeSpec) -> bool {
    volume.options.is_empty() && volume.driver.as_ref().is_none_or(|driver| driver == "local")
}

/// The writable absolute paths without a mark, and the relative ones that release 0.14 deployed.
fn unsaved_paths(service: &Service) -> BTreeSet<String> {
    let stores = BTreeSet::from_iter(service.container.named_volumes().into_iter().map(Pin::of_volume));
    let relative =
        service.pins().into_iter().filter(|pin| !stores.contains(pin)).filter_map(|pin| match pin {
            Pin::Folder(path) if !path.starts_with('/') => Some(written_path(&path)),
            _ => None,
        });
    let absolute = service.data_paths().filter(|path| !service.is_disposable(path));
    absolute.map(str::to_owned).chain(relative).collect()
}

/// A point has the volumes of the runs. A deploy under way counts as done.
fn volumes_in_points<'a>(subject: Subject<'a>, project: &'a Project) -> BTreeSet<&'a str> {
    let has_containers = |service: &&Service| {
        let mut setups = subject.runs.iter().filter_map(|run| run.spec.container.service.as_deref());
        let has_a_run = setups.any(|setup| setup.service == service.name);
        if service.has_replicas() {
            has_a_run || project.phase.is_rolling()
        } else {
            has_a_run && service.is_on_demand()
        }
    };
    project
        .services
        .iter()
        .filter(has_containers)
        .flat_map(|service| service.container.named_volumes())
        .collect()
}

pub(super) fn excess(Subject { session, project, runs }: Subject<'_>) -> Option<Excess> {
    let containers = Vec::from_iter(runs.iter().map(|run| &run.spec.container));
    let names: BTreeSet<&str> = match project {
        Some(project) => project.services.iter().flat_map(|it| it.container.named_volumes()).collect(),
        None => {
            containers.iter().flat_map(|it| it.named_volumes()).map(|name| session.given_name(name)).collect()
        }
    };
    let names = Vec::from_iter(names);
    if project.is_some_and(|project| largest_command(project, &names) > RUNS_BYTES_MAX) {
        return Some(Excess::Bytes);
    }
    Excess::of_runs(&containers).or_else(|| Excess::of_volumes(Some(session), &names))
}

/// The bytes of the larger of two commands: one brings the project's record, and the other its
/// runs, with the old and the new name of each volume.
fn largest_command(project: &Project, volumes: &[&str]) -> usize {
    let mounts: usize = project.services.iter().map(|it| it.container.named_volumes().len()).sum();
    let beside_runs = 2 * encoded_len(&volumes) + (mounts + volumes.len()) * RENAMING_BYTES;
    let in_record = encoded_len(&(&project.data, &project.stores, &project.survey));
    encoded_len(&project.services) + beside_runs.max(in_record)
}

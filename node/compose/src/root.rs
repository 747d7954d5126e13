//! Keeps the paths of a project within the checkout of its repository.

use std::path::{Path, PathBuf};

use crate::error::{Error, Result};
use crate::paths::{clean, relative};
use crate::project::{Content, Dockerfile, NamedContext, Project, Service, Source};
use crate::web::Logins;

/// The files and folders that a deploy of a service reads, each with its key.
fn paths<'a>(project: &'a Project, service: &'a Service) -> Vec<(&'static str, &'a PathBuf)> {
    let file =
        |content: Option<&'a Content>| if let Content::File(path) = content? { Some(path) } else { None };
    let mut all = Vec::new();
    for mount in &service.mounts {
        if let Source::Local { path, .. } = &mount.source {
            all.push(("volumes", path));
        }
    }
    for (key, grants, contents) in
        [("secrets", &service.secrets, &project.secrets), ("configs", &service.configs, &project.configs)]
    {
        all.extend(grants.iter().filter_map(|it| Some((key, file(contents.get(&it.source))?))));
    }
    for route in &service.web.routes {
        if let Some(Logins::Secret(key)) = &route.logins {
            all.extend(file(project.secrets.get(key)).map(|path| ("basic_auth", path)));
        }
    }
    if let Some(build) = &service.build {
        let dockerfile = if let Dockerfile::Path(path) = &build.dockerfile { Some(path) } else { None };
        let folders = build
            .contexts
            .values()
            .filter_map(|it| if let NamedContext::Folder(path) = it { Some(path) } else { None });
        let secrets = build.secrets.values().filter_map(|key| file(project.secrets.get(key)));
        let own = dockerfile.into_iter().chain([&build.context]);
        all.extend(folders.chain(secrets).chain(own).map(|path| ("build", path)));
    }
    all
}

pub(crate) fn check(project: &Project, root: &Path) -> Result<()> {
    for service in project.services.values().chain(project.builders.values()) {
        // Only the fetch of the repository itself has the project's token or key, and its pinned server.
        if service.build.as_ref().is_some_and(|build| build.repository.is_some()) {
            let place = service.place_of("build", "");
            return Err(Error::new(format!(
                "{place}: build: a project that follows a repository cannot build from a Git URL; add that as a submodule, and name its folder"
            )));
        }
        if let Some((key, path)) =
            paths(project, service).into_iter().find(|(_, path)| !clean(path).starts_with(root))
        {
            let path = relative(path, &project.folder);
            let place = service.place_of(key, &path);
            return Err(Error::new(format!(
                "{place}: {key}: {path} is outside the repository; commit it, or use a volume or a secret of the fleet"
            )));
        }
    }
    Ok(())
}

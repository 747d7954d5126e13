//! The steps from a command line to a project.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use crate::context::{Context, STDIN};
use crate::error::{Error, Result, quoted, suggestion};
use crate::files::{self, Reference};
use crate::limits::SERVICES_MAX;
use crate::merge::drop_resets;
use crate::model::ModelReader;
use crate::normalize::normalize;
use crate::paths::{clean, parent};
use crate::place::Variables;
use crate::placeholders::Placeholders;
use crate::project::{Copies, Project};
use crate::scope::Scope;
use crate::shape::Shape;
use crate::tree::Node;
use crate::{checks, protection, resources, service};

const NAME_VARIABLE: &str = "COMPOSE_PROJECT_NAME";

/// What the user asks for. `Debug` does not show the variables.
#[derive(Clone, Default)]
pub struct Input {
    /// Later files override earlier ones. Empty: `COMPOSE_FILE`, or else the file with a usual name
    /// in `folder` or its parents, and its override file.
    pub files: Vec<PathBuf>,
    /// The text of the file `-`.
    pub stdin: Vec<u8>,
    /// The working folder.
    pub folder: PathBuf,
    /// Where relative paths begin. `None`: the folder of the first file, or else the working folder.
    pub project_folder: Option<PathBuf>,
    /// Only these services, with those that they depend on. Their profiles are active. Empty: all.
    pub services: Vec<String>,
    /// Of their dependencies, only those whose namespaces or volumes they use.
    pub skips_dependencies: bool,
    /// Numbers of containers, in place of those in the files.
    pub replicas: BTreeMap<String, u32>,
    /// `None`: `COMPOSE_PROJECT_NAME`, the key `name`, or the name of the first file's folder.
    pub name: Option<String>,
    /// Empty: `COMPOSE_ENV_FILES`, or else `.env` beside the first file.
    pub env_files: Vec<PathBuf>,
    /// Empty: `COMPOSE_PROFILES`. `*` stands for all.
    pub profiles: Vec<String>,
    /// Keys to leave out, each as its name, its dotted path, or the end of that path.
    pub ignore: Vec<String>,
    /// The environment of the process, with `HOME`.
    pub variables: BTreeMap<String, String>,
    /// No file outside this folder may be used, except `env_files`. It has no links that leave it.
    pub root: Option<PathBuf>,
    /// Reading through one of them fails, with [`Error::placeholder`].
    pub placeholders: Placeholders,
    /// Traefik's labels become routes.
    pub routes_from_labels: bool,
}

impl std::fmt::Debug for Input {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Input")
            .field("files", &self.files)
            .field("folder", &self.folder)
            .finish_non_exhaustive()
    }
}

/// Reads a project. Of the files that it names, only those with variables, labels, seccomp profiles
/// or other services are read: build contexts, mounted paths, secrets and configs need not exist.
pub fn load(input: &Input) -> Result<Project, Error> {
    read(input).map(|(project, _)| project)
}

/// The project, and its files as one YAML text. Without `shows_values`, that has no value of a
/// variable, a build argument or a config.
pub fn merged(input: &Input, shows_values: bool) -> Result<(Project, String), Error> {
    let (project, model) = read(input)?;
    let text = crate::render::render(&project, &model, shows_values);
    Ok((project, text))
}

fn read(input: &Input) -> Result<(Project, Node)> {
    let context = &context_of(input)?;
    let (sources, mut variables) = sources(context, input)?;
    let name = name(input, &sources, &variables)?;
    variables.insert(NAME_VARIABLE.to_owned(), name.clone());
    let profiles = match &input.profiles[..] {
        [] => comma_list(&variables, "COMPOSE_PROFILES").map(str::to_owned).collect(),
        given => given.to_vec(),
    };
    let Sources { files, env_files, folder } = sources;
    let mut project = Project {
        name,
        folder: folder.clone(),
        files: files.iter().map(|file| file.path.clone()).collect(),
        env_files: env_files.into_iter().map(|file| file.path).collect(),
        removes_orphans: is_on(&variables, "COMPOSE_REMOVE_ORPHANS"),
        has_old_names: is_on(&variables, "COMPOSE_COMPATIBILITY"),
        ..Project::default()
    };
    let reader = ModelReader { context, base: &folder, variables: Rc::new(variables), including: &[] };
    let mut model = reader.read(&files)?;
    drop_resets(&mut model);
    project.failover = protection::failover_without_data(&model)?;
    project.protection = protection::protection(&model)?;
    project.profiles = model.map("services").flat_map(|(_, service)| service.strings("profiles")).collect();
    let active = active_services(&model, profiles, &input.services, &context.name_of(&files[0].path))?;
    let scope = Scope::new(context, &model, &folder, active);
    service::add_all(&scope, (&input.services, input.skips_dependencies), &mut project)?;
    for (name, count) in &input.replicas {
        let unknown =
            || Error::new(format!("{} is not a service of this deploy; correct `--scale`", quoted(name)));
        let service = project.services.get_mut(name).ok_or_else(unknown)?;
        (service.copies, service.web.scale) = (Copies::Replicas(*count), None);
    }
    if input.routes_from_labels {
        crate::traefik::add_routes(&scope, &mut project)?;
    }
    checks::check(&scope, &project.services)?;
    resources::add_used(&scope, &mut project)?;
    let others: Vec<String> = project.others.iter().map(|name| format!(": services.{name}.")).collect();
    project.notes = context.take_notes();
    project.notes.retain(|note| others.iter().all(|path| !note.contains(path)));
    input.root.iter().try_for_each(|root| crate::root::check(&project, root))?;
    Ok((project, model))
}

/// The name and the folder that [`load`] would give the project. Its services may have mistakes.
pub fn locate(input: &Input) -> Result<(String, PathBuf), Error> {
    let context = &context_of(input)?;
    let (sources, variables) = sources(context, input)?;
    Ok((name(input, &sources, &variables)?, sources.folder))
}

fn context_of(input: &Input) -> Result<Context> {
    let folder = std::path::absolute(Path::new(".").join(&input.folder))
        .map_err(|error| Error::new(format!("cannot find the working folder: {error}; change to another")))?;
    let mut context = Context::new(clean(&folder), input.stdin.clone(), input.ignore.clone());
    context.readable.extend(input.root.iter().flat_map(|root| input.env_files.iter().chain([root])).cloned());
    context.dot_env = input.root.as_ref().and(input.env_files.first()).cloned();
    context.placeholders = input.placeholders.clone();
    Ok(context)
}

/// Normalizes a project's name as Compose does. `None` if nothing of it remains.
pub fn project_name(text: &str) -> Option<String> {
    let kept = text.to_lowercase().replace(|c| !matches!(c, 'a'..='z' | '0'..='9' | '_' | '-'), "");
    Some(kept.trim_start_matches(['_', '-']).to_owned()).filter(|name| !name.is_empty())
}

fn comma_list<'a>(variables: &'a Variables, name: &str) -> impl Iterator<Item = &'a str> {
    let items = variables.get(name).into_iter().flat_map(|list| list.split(','));
    items.map(str::trim).filter(|item| !item.is_empty())
}

/// As Compose reads its switches.
fn is_on(variables: &Variables, name: &str) -> bool {
    variables.get(name).is_some_and(|it| ["1", "t", "true", "y"].contains(&&*it.trim().to_lowercase()))
}

struct Sources {
    /// At least one.
    files: Vec<Reference<'static>>,
    /// Those that were named.
    env_files: Vec<Reference<'static>>,
    /// The project's folder.
    folder: PathBuf,
}

fn sources(context: &Context, input: &Input) -> Result<(Sources, Variables)> {
    let mut env_files: Vec<_> = input.env_files.iter().map(|path| Reference::typed(context, path)).collect();
    if env_files.is_empty() {
        let paths = comma_list(&input.variables, "COMPOSE_ENV_FILES");
        env_files.extend(paths.map(|path| Reference::typed(context, path)));
    }
    let mut variables = files::variables(context, &input.variables, &env_files)?;
    let reads_dot_env = env_files.is_empty() && !is_on(&input.variables, "COMPOSE_DISABLE_ENV_FILE");
    let add_dot_env = |variables: &Variables, folder: &Path| match reads_dot_env {
        true => files::variables(context, variables, &files::dot_env(context, folder)),
        false => Ok(variables.clone()),
    };
    let given = input.project_folder.as_ref().map(|folder| clean(&context.folder.join(folder)));
    let start = given.as_ref().unwrap_or(&context.folder);
    let mut files: Vec<_> = input.files.iter().map(|path| Reference::compose_file(context, path)).collect();
    if files.is_empty() {
        // The `.env` of the working folder may set COMPOSE_FILE.
        variables = add_dot_env(&variables, start)?;
        files = files::find(context, start, &variables)?;
    }
    let first = files.iter().find(|file| file.path != Path::new(STDIN)).filter(|_| given.is_none());
    let folder = first.map_or_else(|| start.clone(), |file| parent(&file.path));
    if !input.files.is_empty() || folder != *start {
        variables = add_dot_env(&variables, &folder)?;
    }
    Ok((Sources { files, env_files, folder }, variables))
}

/// The name is needed before the files are interpolated, because they can use it as a variable.
fn name(input: &Input, sources: &Sources, variables: &Variables) -> Result<String> {
    let typed = input.name.as_ref().map(|name| (name, quoted(name)));
    let variable = variables.get(NAME_VARIABLE).filter(|name| !name.is_empty());
    if let Some((name, shown)) =
        typed.or(variable.map(|name| (name, format!("the value of {NAME_VARIABLE}"))))
    {
        let rule = "use a-z, 0-9, `_` and `-`, and begin with a letter or digit";
        let valid = project_name(name).filter(|normal| normal == name);
        return valid.ok_or_else(|| Error::new(format!("{shown} is not a valid name of a project; {rule}")));
    }
    // Its own context, so that the files do not count twice towards the size limit.
    let context = &context_of(&Input { ignore: Vec::new(), ..input.clone() })?;
    let Sources { files, folder: base, .. } = sources;
    let reader = ModelReader { context, base, variables: Rc::new(variables.clone()), including: &[] };
    let mut written = Node::default();
    for file in files {
        let last = reader.parse(file)?.iter().rev().find_map(|document| document.entry("name").cloned());
        written = last.unwrap_or(written);
    }
    written.path = "name".into();
    normalize(context, &mut written, Shape::Text)?;
    let of_folder = || project_name(&base.file_name()?.to_string_lossy());
    project_name(written.text()).or_else(of_folder).ok_or_else(|| {
        let folder = base.display();
        Error::new(format!("the folder {folder} gives the project no name; pass `--project NAME`"))
    })
}

fn active_services<'a>(
    model: &'a Node,
    mut profiles: Vec<String>,
    chosen: &[String],
    file: &str,
) -> Result<BTreeMap<&'a str, &'a Node>> {
    let Some(services) = model.get("services").filter(|services| services.entries().next().is_some()) else {
        return Err(Error::new(format!("{file}:1: the project has no services; add one under `services`")));
    };
    if services.entries().count() > SERVICES_MAX {
        return Err(services.error(format!("there are more than {SERVICES_MAX}; split the project")));
    }
    for name in chosen {
        let service = services.entry(name).ok_or_else(|| {
            let hint = suggestion(name, services.entries().map(|(name, _)| name.as_str()));
            services.error(format!("there is no service {}{hint}; name one of this file", quoted(name)))
        })?;
        profiles.extend(service.strings("profiles"));
    }
    let is_on = |profile: &Node| profiles.iter().any(|chosen| chosen == "*" || chosen == profile.text());
    let is_active = |own: &[Node]| own.is_empty() || own.iter().any(is_on);
    let active = services.entries().filter(|(_, service)| is_active(service.list("profiles")));
    let active: BTreeMap<_, _> = active.map(|(name, service)| (name.as_str(), service)).collect();
    match active.is_empty() {
        true => Err(services.error("all are in profiles that are not active; pass `--profile NAME`")),
        false => Ok(active),
    }
}

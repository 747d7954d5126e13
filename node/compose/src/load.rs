//! The steps from a command line to a project.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use crate::context::Context;
use crate::error::{Error, Result, quoted};
use crate::files::{self, Reference};
use crate::limits::SERVICES_MAX;
use crate::merge::drop_resets;
use crate::model::ModelReader;
use crate::normalize::normalize;
use crate::paths::{clean, parent};
use crate::place::Variables;
use crate::project::Project;
use crate::schema::Shape;
use crate::scope::Scope;
use crate::tree::Node;
use crate::{checks, resources, service};

const NAME_VARIABLE: &str = "COMPOSE_PROJECT_NAME";

/// What the user asks for. `Debug` does not show the variables.
#[derive(Clone, Default)]
pub struct Input {
    /// Later files override earlier ones. Empty: `COMPOSE_FILE`, or else the file with a usual name
    /// in `folder` or its parents, and its override file.
    pub files: Vec<PathBuf>,
    /// The working folder.
    pub folder: PathBuf,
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
    let folder = std::path::absolute(Path::new(".").join(&input.folder))
        .map_err(|error| Error::new(format!("cannot find the working folder: {error}; change to another")))?;
    let context = &Context::new(clean(&folder), input.ignore.clone());
    let (files, mut variables) = sources(context, input)?;
    let folder = parent(&files[0].path);
    let name = name(context, input, &files, &variables)?;
    variables.insert(NAME_VARIABLE.to_owned(), name.clone());
    let profiles = match &input.profiles[..] {
        [] => comma_list(&variables, "COMPOSE_PROFILES").map(str::to_owned).collect(),
        given => given.to_vec(),
    };
    let reader = ModelReader { context, base: &folder, variables: Rc::new(variables), including: &[] };
    let mut model = reader.read(&files)?;
    drop_resets(&mut model);
    let active = active_services(&model, &profiles, &context.name_of(&files[0].path))?;
    let scope = Scope::new(context, &model, &folder, active);
    let mut project = Project { name, folder: folder.clone(), ..Project::default() };
    project.services = service::read_all(&scope)?;
    checks::check(&scope, &project.services)?;
    resources::add_used(&scope, &mut project)?;
    project.notes = context.take_notes();
    Ok(project)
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

/// The compose files, at least one, and the variables.
fn sources(context: &Context, input: &Input) -> Result<(Vec<Reference<'static>>, Variables)> {
    let typed =
        |paths: &[PathBuf]| paths.iter().map(|path| Reference::typed(context, path)).collect::<Vec<_>>();
    let mut env_files = typed(&input.env_files);
    if env_files.is_empty() {
        let paths = comma_list(&input.variables, "COMPOSE_ENV_FILES");
        env_files.extend(paths.map(|path| Reference::typed(context, path)));
    }
    let mut variables = files::variables(context, &input.variables, &env_files)?;
    let add_dot_env = |variables: &Variables, folder: &Path| match env_files.is_empty() {
        true => files::variables(context, variables, &files::dot_env(context, folder)),
        false => Ok(variables.clone()),
    };
    let mut files = typed(&input.files);
    if files.is_empty() {
        // The `.env` of the working folder may set COMPOSE_FILE.
        variables = add_dot_env(&variables, &context.folder)?;
        files = files::find(context, &variables)?;
    }
    let folder = parent(&files[0].path);
    if !input.files.is_empty() || folder != context.folder {
        variables = add_dot_env(&variables, &folder)?;
    }
    Ok((files, variables))
}

/// The name is needed before the files are interpolated, because they can use it as a variable.
fn name(context: &Context, input: &Input, files: &[Reference<'_>], variables: &Variables) -> Result<String> {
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
    let context = &Context::new(context.folder.clone(), Vec::new());
    let base = parent(&files[0].path);
    let reader = ModelReader { context, base: &base, variables: Rc::new(variables.clone()), including: &[] };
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
    profiles: &[String],
    file: &str,
) -> Result<BTreeMap<&'a str, &'a Node>> {
    let Some(services) = model.get("services").filter(|services| services.entries().next().is_some()) else {
        return Err(Error::new(format!("{file}:1: the project has no services; add one under `services`")));
    };
    if services.entries().count() > SERVICES_MAX {
        return Err(services.error(format!("there are more than {SERVICES_MAX}; split the project")));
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

//! Reads compose files into one tree, following `include` and `extends`.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use crate::context::Context;
use crate::error::{Result, suggestion};
use crate::files::{self, Reference};
use crate::limits::CHAIN_MAX;
use crate::merge::merge;
use crate::normalize::normalize;
use crate::paths::{is_remote, parent, resolve};
use crate::place::{Place, Variables};
use crate::tree::{Node, Value};
use crate::{schema, yaml};

/// Reads the files of one project, or of one `include`.
pub(crate) struct ModelReader<'a> {
    pub context: &'a Context,
    /// Relative paths begin here.
    pub base: &'a Path,
    pub variables: Rc<Variables>,
    /// The files whose `include` led here.
    pub including: &'a [PathBuf],
}

impl ModelReader<'_> {
    pub(crate) fn read(&self, files: &[Reference<'_>]) -> Result<Node> {
        let mut model = Node::default();
        for file in files {
            for mut document in self.documents(file)? {
                let mut whole = Node::default();
                for include in document.remove("include").iter().flat_map(Node::items) {
                    let included = self.include(include, &file.path)?;
                    self.note_overlap(&whole, &included);
                    merge(&mut whole, included);
                }
                self.note_overlap(&whole, &document);
                merge(&mut whole, document);
                self.extend_all(&mut whole)?;
                merge(&mut model, whole);
            }
        }
        Ok(model)
    }

    /// The documents of a file, as they are written.
    pub(crate) fn parse(&self, file: &Reference<'_>) -> Result<Vec<Node>> {
        let (text, place) = file.read(self.context)?;
        let place = Place::file(place.to_string(), self.base.to_owned(), self.variables.clone());
        yaml::parse(self.context, &text, &place)
    }

    fn documents(&self, file: &Reference<'_>) -> Result<Vec<Node>> {
        let mut documents = self.parse(file)?;
        documents.iter_mut().try_for_each(|document| normalize(self.context, document, schema::FILE))?;
        documents.iter_mut().try_for_each(crate::jobs::move_to_services)?;
        Ok(documents)
    }

    fn include(&self, include: &Node, from: &Path) -> Result<Node> {
        let context = self.context;
        let files: Vec<_> = include.list("path").iter().map(local_file).collect::<Result<_>>()?;
        let first = files.first().ok_or_else(|| include.error("`path` is missing; name a compose file"))?;
        let including = [self.including, &[from.to_owned()]].concat();
        if files.iter().any(|file| including.contains(&file.path)) {
            return Err(include.error("the files include each other in a cycle; remove this `include`"));
        }
        if including.len() > CHAIN_MAX {
            return Err(include.error(format!("files are included over {CHAIN_MAX} deep; nest less")));
        }
        let base = match include.given("project_directory") {
            Some(folder) => resolve(folder, folder.text())?,
            None => parent(&first.path),
        };
        let env_files = match include.list("env_file") {
            [] => files::dot_env(context, &base),
            named => named.iter().map(Reference::named_by).collect::<Result<_>>()?,
        };
        let variables = match env_files.is_empty() {
            true => self.variables.clone(),
            false => Rc::new(files::variables(context, &self.variables, &env_files)?),
        };
        ModelReader { context, base: &base, variables, including: &including }.read(&files)
    }

    fn note_overlap(&self, earlier: &Node, later: &Node) {
        for (name, service) in later.map("services") {
            let first = earlier.get("services").and_then(|services| services.get(name));
            if let Some(first) = first.filter(|first| first.place.origin.name != service.place.origin.name) {
                service.note(self.context, format!("merged with the included service at {}", first.place));
            }
        }
    }

    fn extend_all(&self, document: &mut Node) -> Result<()> {
        let Value::Map(sections) = &mut document.value else { return Ok(()) };
        let Some(services) = sections.get_mut("services") else { return Ok(()) };
        let (mut extended, mut cache) = (Vec::new(), BTreeMap::new());
        for (name, service) in services.entries().filter(|(_, service)| service.get("extends").is_some()) {
            extended.push((name.clone(), self.extended(service, services, &mut cache, 0)?));
        }
        if let Value::Map(services) = &mut services.value {
            services.extend(extended);
        }
        Ok(())
    }

    /// A service merged over the one that it extends. `cache` has the services of other files.
    fn extended(
        &self,
        service: &Node,
        siblings: &Node,
        cache: &mut BTreeMap<PathBuf, Rc<Node>>,
        depth: usize,
    ) -> Result<Node> {
        let mut own = service.copy(self.context, &service.place)?;
        let Some(extends) = own.remove("extends").filter(|node| !node.is_null()) else { return Ok(own) };
        if depth >= CHAIN_MAX {
            let why = format!("services extend each other in a cycle, or over {CHAIN_MAX} deep");
            return Err(extends.error(format!("{why}; remove one `extends`")));
        }
        let other = extends.given("file").map(|file| self.services_of(file, cache)).transpose()?;
        let (siblings, name) = (other.as_deref().unwrap_or(siblings), extends.required("service")?);
        let base = siblings.entry(name.text()).ok_or_else(|| {
            let hint = suggestion(name.text(), siblings.entries().map(|(name, _)| name.as_str()));
            name.invalid(format!("is not a service of that file{hint}; correct the name, or set `file`"))
        })?;
        let mut merged = self.extended(base, siblings, cache, depth + 1)?;
        merge(&mut merged, own);
        Ok(Node { merge: service.merge, ..service.with(merged.value) })
    }

    fn services_of(&self, file: &Node, cache: &mut BTreeMap<PathBuf, Rc<Node>>) -> Result<Rc<Node>> {
        let file = local_file(file)?;
        if let Some(services) = cache.get(&file.path) {
            return Ok(services.clone());
        }
        let reader = ModelReader { base: &parent(&file.path), variables: self.variables.clone(), ..*self };
        let mut whole = Node::default();
        reader.documents(&file)?.into_iter().for_each(|document| merge(&mut whole, document));
        let services = Rc::new(whole.remove("services").unwrap_or_default());
        cache.insert(file.path, services.clone());
        Ok(services)
    }
}

fn local_file(node: &Node) -> Result<Reference<'_>> {
    match is_remote(node.text()) {
        true => Err(node.invalid("is not a local file; download it and name the copy")),
        false => Reference::named_by(node),
    }
}

//! The merged files, as the readers of services see them: what a name can refer to.

use std::collections::BTreeMap;
use std::path::Path;

use crate::context::Context;
use crate::error::{Result, suggestion};
use crate::tree::Node;

pub(crate) struct Scope<'a> {
    pub context: &'a Context,
    pub model: &'a Node,
    /// The project's folder.
    pub folder: &'a Path,
    /// The services of the active profiles.
    pub services: BTreeMap<&'a str, &'a Node>,
    /// The names of those services by their `container_name`.
    containers: BTreeMap<&'a str, &'a str>,
}

impl<'a> Scope<'a> {
    pub(crate) fn new(
        context: &'a Context,
        model: &'a Node,
        folder: &'a Path,
        services: BTreeMap<&'a str, &'a Node>,
    ) -> Self {
        let named =
            services.iter().filter_map(|(name, node)| Some((node.given("container_name")?.text(), *name)));
        Self { context, model, folder, containers: named.collect(), services }
    }

    /// The definition of a key of a top-level section, such as `volumes`.
    pub(crate) fn definition(&self, section: &str, key: &str) -> Option<&'a Node> {
        self.model.get(section)?.entry(key)
    }

    /// Checks that the key, which `node` names, is defined in a top-level section.
    pub(crate) fn defined(&self, section: &str, key: &str, node: &Node) -> Result<String> {
        if self.definition(section, key).is_some() || (section, key) == ("networks", "default") {
            return Ok(key.to_owned());
        }
        let hint = suggestion(key, self.model.map(section).map(|(key, _)| key.as_str()));
        let (name, kind) = (node.shown_or(key), section.trim_end_matches('s'));
        Err(node.error(format!("unknown {kind} {name}{hint}; define it under the top-level `{section}`")))
    }

    /// Checks that the service, which `node` names, is deployed.
    pub(crate) fn service(&self, name: &str, node: &Node) -> Result<String> {
        let key = self.defined("services", name, node)?;
        if self.services.contains_key(name) {
            return Ok(key);
        }
        let name = node.shown_or(name);
        Err(node
            .error(format!("the service {name} is in a profile that is not active; pass `--profile NAME`")))
    }

    /// The service that `service:NAME` or `container:NAME` means, if it means one. The container of
    /// a service must exist first and be on the same host, whichever way it is named.
    pub(crate) fn owner(&self, text: &str, node: &Node) -> Result<Option<String>> {
        match text.split_once(':') {
            Some(("service", name)) => self.service(name, node).map(Some),
            Some(("container", name)) => Ok(self.containers.get(name).map(|service| (*service).to_owned())),
            _ => Ok(None),
        }
    }
}

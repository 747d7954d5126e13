//! Reads `build`.

use std::path::PathBuf;

use super::{environment, image, options};
use crate::error::Result;
use crate::paths::{clean, is_remote, resolve};
use crate::project::{Build, Dockerfile, NamedContext};
use crate::scalars::boolean;
use crate::scope::Scope;
use crate::tree::Node;

pub(super) fn read(scope: &Scope<'_>, node: &Node, service: &Node) -> Result<Build> {
    let context = match node.given("context") {
        Some(path) if is_remote(path.text()) => {
            return Err(node.refuse("the context is a URL, but builds need a local folder, such as a clone"));
        }
        Some(path) => resolve(path, path.text())?,
        None => node.place.origin.base.clone(),
    };
    let secret = |grant: &Node| {
        let source = grant.required("source")?;
        let key = scope.defined("secrets", source.text(), source)?;
        Ok((grant.string("target").unwrap_or_else(|| key.clone()), key))
    };
    let named = |(name, value): (&String, &Node)| Ok((name.clone(), named_context(scope, value)?));
    Ok(Build {
        contexts: node.map("additional_contexts").map(named).collect::<Result<_>>()?,
        dockerfile: dockerfile(node, context.clone())?,
        context,
        args: environment::resolved(scope.context, node, "args")?,
        target: node.string("target"),
        labels: node.pairs("labels"),
        tags: node.strings("tags"),
        network: node.string("network"),
        hosts: options::hosts(node)?,
        platform: image::platform(service).or_else(|| platform(scope, node)),
        secrets: node.list("secrets").iter().map(secret).collect::<Result<_>>()?,
        no_cache: node.parsed("no_cache", boolean)?.unwrap_or(false),
        pull: node.parsed("pull", boolean)?.unwrap_or(false),
    })
}

fn named_context(scope: &Scope<'_>, node: &Node) -> Result<NamedContext> {
    let text = node.text();
    if let Some(name) = text.strip_prefix("service:") {
        let name = scope.defined("services", name, node)?;
        return match scope.definition("services", &name).and_then(|service| service.get("build")) {
            Some(_) => Ok(NamedContext::Service(name)),
            None => Err(node.invalid("names a service without `build`; write docker-image://IMAGE")),
        };
    }
    match text.strip_prefix("docker-image://") {
        Some(image) if !image.is_empty() && !image.contains(char::is_whitespace) => {
            Ok(NamedContext::Image(image.to_owned()))
        }
        _ if text.is_empty() || is_remote(text) => Err(node
            .invalid("cannot be sent to a host; write a local folder, service:NAME or docker-image://IMAGE")),
        _ => resolve(node, text).map(NamedContext::Folder),
    }
}

fn dockerfile(node: &Node, context: PathBuf) -> Result<Dockerfile> {
    match (node.given("dockerfile"), node.given("dockerfile_inline")) {
        (Some(_), Some(inline)) => Err(inline.error("`dockerfile` is set too; remove one of them")),
        (None, Some(inline)) => Ok(Dockerfile::Inline(inline.text().to_owned())),
        (Some(path), None) => {
            let path = clean(&context.join(path.text()));
            Ok(if path == context.join("Dockerfile") { Dockerfile::Usual } else { Dockerfile::Path(path) })
        }
        (None, None) => Ok(Dockerfile::Usual),
    }
}

fn platform(scope: &Scope<'_>, node: &Node) -> Option<String> {
    let mut platforms = node.strings("platforms");
    if platforms.len() > 1 {
        node.note(scope.context, "of several `platforms`, only that of the host is built");
        return None;
    }
    platforms.pop()
}

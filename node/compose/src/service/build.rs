//! Reads `build`.

use std::path::{Path, PathBuf};

use super::{environment, image, options};
use crate::error::Result;
use crate::paths::{clean, is_remote, resolve};
use crate::project::{Build, Dockerfile, NamedContext, Repository};
use crate::scalars::boolean;
use crate::scope::Scope;
use crate::tree::Node;

pub(super) fn read(scope: &Scope<'_>, node: &Node, service: &Node) -> Result<Build> {
    let (repository, context) = match node.given("context") {
        Some(url) if is_remote(url.text()) => {
            let (repository, folder) = git_context(url.text()).map_err(|why| node.refuse(why))?;
            (Some(repository), folder)
        }
        Some(path) => (None, resolve(path, path.text())?),
        None => (None, node.place.origin.base.clone()),
    };
    let secret = |grant: &Node| {
        let source = grant.required("source")?;
        let key = scope.defined("secrets", source.text(), source)?;
        Ok((grant.string("target").unwrap_or_else(|| key.clone()), key))
    };
    let named = |(name, value): (&String, &Node)| Ok((name.clone(), named_context(scope, value)?));
    Ok(Build {
        repository,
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

/// Reads `URL[#REFERENCE[:FOLDER]]` as Docker does. The folder begins at `/`, and cannot leave it.
fn git_context(text: &str) -> std::result::Result<(Repository, PathBuf), &'static str> {
    let (url, fragment) = text.split_once('#').unwrap_or((text, ""));
    let (reference, folder) = fragment.split_once(':').unwrap_or((fragment, ""));
    let begins_with = |starts: &[&str]| starts.iter().any(|start| url.starts_with(start));
    let is_repository = begins_with(&["git@", "git://", "ssh://"])
        || begins_with(&["https://", "http://"]) && url.ends_with(".git");
    let url = if url.starts_with("github.com/") {
        format!("https://{url}")
    } else if is_repository {
        url.to_owned()
    } else {
        return Err("the context is a URL, but none of a Git repository such as https://HOST/NAME.git");
    };

    // Git would read these as an option, or as more than one name.
    if reference.starts_with(['-', '+', '^']) || reference.contains(|c: char| c == '*' || c.is_control()) {
        return Err("what follows `#` in the context is no branch, tag or commit");
    }
    let reference = if reference.is_empty() { "HEAD" } else { reference };
    Ok((Repository { url, reference: reference.to_owned() }, clean(&Path::new("/").join(folder))))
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

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn git_contexts_have_a_reference_and_a_folder() {
        for (text, expected) in [
            ("https://git.test/a.git", "https://git.test/a.git HEAD /"),
            ("https://git.test/a.git#main:apps/db", "https://git.test/a.git main /apps/db"),
            ("git@git.test:a#:../../etc", "git@git.test:a HEAD /etc"),
            ("github.com/a/b#v1", "https://github.com/a/b v1 /"),
        ] {
            let (Repository { url, reference }, folder) = git_context(text).unwrap();
            assert_eq!(format!("{url} {reference} {}", folder.display()), expected);
        }
        for text in ["https://git.test/a.tar.gz", "file:///a.git", "ssh://git.test/a#--upload-pack=x"] {
            assert!(git_context(text).is_err(), "{text}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 256, rng_seed: proptest::test_runner::RngSeed::Fixed(1), ..ProptestConfig::default() })]
        #[test]
        fn no_context_gives_git_an_option_or_leaves_the_root(text in "(git@|-|a|#|:|/|\\.\\.|é){0,10}") {
            if let Ok((repository, folder)) = git_context(&text) {
                prop_assert!(!repository.url.starts_with('-') && !repository.reference.starts_with('-'));
                prop_assert!(folder.is_absolute() && folder.iter().all(|part| part != ".."));
            }
        }
    }
}

//! Writes a policy that allows the images a fleet runs.

use std::collections::{BTreeMap, BTreeSet};

use super::credentials;
use super::document::DOCUMENT_BYTES_MAX;
use super::pattern::canonical;
use crate::access::user::{NAME_BYTES_MAX, check_name};
use crate::image::ImageReference;

/// Most registries that get rules of their own. The rules of more would not fit into a document.
const REGISTRIES_MAX: usize = 1_000;

/// The repositories of each registry.
type Repositories = BTreeMap<String, BTreeSet<String>>;

/// How much a pattern covers.
#[derive(Clone, Copy)]
enum Detail {
    Repository,
    FirstSegment,
    Registry,
}

/// A policy document with a rule for each registry of these images. It allows the images in every
/// version, and denies all others.
///
/// If the document would be larger than [`DOCUMENT_BYTES_MAX`], the rules cover more: first all
/// repositories with the same first path segment, then whole registries, then everything.
pub fn suggest(images: impl Iterator<Item = ImageReference>) -> String {
    let mut registries = Repositories::new();
    let mut has_credential = false;
    for image in images {
        let image = canonical(&image);
        has_credential |= credentials::has_credential(&image);
        registries.entry(image.registry().to_owned()).or_default().insert(image.repository().to_owned());
    }
    let details = [Detail::Repository, Detail::FirstSegment, Detail::Registry];
    let mut documents = details
        .into_iter()
        .filter(|_| registries.len() <= REGISTRIES_MAX)
        .map(|detail| document(&registries, detail, has_credential));
    documents.find(|text| text.len() <= DOCUMENT_BYTES_MAX).unwrap_or_else(|| everything(has_credential))
}

fn document(registries: &Repositories, detail: Detail, has_credential: bool) -> String {
    let mut text = String::from(
        "# Allows the images that the fleet runs, in every version. All others are denied.\n\
         format = 1\n\
         mode = \"enforce\"    # \"observe\" records what it would refuse, and refuses nothing\n\n\
         [images]\n\
         default = \"deny\"\n",
    );
    let mut names = BTreeSet::new();
    for (registry, repositories) in registries {
        let name = rule_name(registry, &mut names);
        text.push_str(&format!("\n[[images.rule]]\nname = \"{name}\"\nmatch = [\n"));
        let patterns: BTreeSet<String> =
            repositories.iter().map(|repository| pattern(repository, detail)).collect();
        for pattern in patterns {
            text.push_str(&format!("    \"{registry}/{pattern}\",\n"));
        }
        text.push_str("]\n");
    }
    text + references(has_credential)
}

fn pattern(repository: &str, detail: Detail) -> String {
    match (detail, repository.split_once('/')) {
        (Detail::Registry, _) => "**".to_owned(),
        (Detail::FirstSegment, Some((first, _))) => format!("{first}/**"),
        _ => repository.to_owned(),
    }
}

/// A name for the registry's rule that no other rule has.
fn rule_name(registry: &str, taken: &mut BTreeSet<String>) -> String {
    let is_allowed = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '.';
    let plain: String = registry.chars().map(|c| if is_allowed(c) { c } else { '-' }).collect();
    // Of `[::]`, nothing is left.
    let plain = Some(plain.trim_matches('-')).filter(|plain| !plain.is_empty()).unwrap_or("registry");
    let numbered = (1..).map(|number| {
        let suffix = if number == 1 { String::new() } else { format!("-{number}") };
        let length = plain.len().min(NAME_BYTES_MAX - suffix.len());
        format!("{}{suffix}", &plain[..length])
    });
    let mut free = numbered.filter(|name| check_name(name).is_ok() && taken.insert(name.clone()));
    free.next().unwrap_or_default()
}

/// For more registries than a document can name.
fn everything(has_credential: bool) -> String {
    let references = if has_credential { references(true) } else { "\n[references]\n" };
    format!(
        "# The fleet uses too many registries for one policy, so this one allows every image.\n\
         format = 1\n\n\
         [images]\n\
         default = \"allow\"\n\
         {references}literal_hosts = \"allow\"\n"
    )
}

fn references(has_credential: bool) -> &'static str {
    if has_credential {
        "\n[references]\n\
         # The name of an image that the fleet runs contains a credential. Rename it, then write \"deny\".\n\
         credentials = \"warn\"\n"
    } else {
        ""
    }
}

/// A rule to append, which lets the projects that match these patterns build.
pub fn suggest_sessions(patterns: &BTreeSet<String>) -> String {
    format!(
        "\n# The projects of limited users. The rules above do not limit what a Dockerfile can fetch.\n\
         [[confine.session]]\n\
         match = {:?}\n\
         build = true\n",
        Vec::from_iter(patterns)
    )
}

#[cfg(test)]
#[path = "suggest_tests.rs"]
mod tests;

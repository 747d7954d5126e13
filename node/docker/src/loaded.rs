//! Hides the tags that stand for digests: see [`ImageReference::loaded_name`]. Pure.

use longshore_model::image::ImageReference;

/// An engine ignores the tag of a name with a digest.
fn digest_behind(name: &str) -> Option<ImageReference> {
    name.parse::<ImageReference>().ok().filter(|name| name.digest().is_none())?.loaded_digest()
}

/// `NAME@DIGEST` for the tag that stands for it. Any other name stays as it is.
pub(super) fn shown_name(name: String) -> String {
    digest_behind(&name).map_or(name, |pinned| pinned.familiar())
}

/// The names of the image `id`, from its `RepoTags` and then its `RepoDigests`. The containerd
/// store lists the id of a loaded image as a digest, which no registry knows.
pub(super) fn shown_names(id: &str, tags: Vec<String>, mut digests: Vec<String>) -> Vec<String> {
    if tags.iter().any(|tag| digest_behind(tag).is_some()) {
        digests.retain(|name| name.split_once('@').is_none_or(|(_, digest)| digest != id));
    }
    tags.into_iter().map(shown_name).chain(digests).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loaded_image_shows_the_digest_of_its_registry_only() {
        let (hex, id) = ("a".repeat(64), format!("sha256:{}", "b".repeat(64)));
        let own = format!("shop@{id}");
        let names = |tag: &str| shown_names(&id, vec![tag.to_owned()], vec![own.clone()]);
        assert_eq!(names(&format!("shop:longshore-{hex}")), [format!("shop@sha256:{hex}")]);
        assert_eq!(names("shop:longshore-1"), ["shop:longshore-1", own.as_str()]);
        let both = format!("shop:longshore-{hex}@{id}");
        assert_eq!(shown_name(both.clone()), both);
    }
}

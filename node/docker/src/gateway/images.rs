//! The images that a request uses, for the policy.

use longshore_model::image::ImageReference;
use longshore_model::policy::ImageAction;

use super::body::{Body, Content};
use super::error::{Refusal, quoted};
use super::lookup::image_reference;
use super::request::Request;
use super::routes::ObjectKind;

/// What a request does with an image.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ImageUse {
    /// With an image that has this name, or will get it.
    Named(ImageAction, ImageReference),
    /// With a local image, by its name or id.
    Local(ImageAction, String),
    /// With all tags of a repository.
    AllTags(ImageAction, ImageReference),
}

impl ImageUse {
    /// The name that an image gets.
    pub fn new_name(self) -> Option<ImageReference> {
        if let Self::Named(ImageAction::Tag, name) = self { Some(name) } else { None }
    }

    /// The images of a request that has been decoded.
    ///
    /// # Errors
    /// If the name of an image is invalid.
    pub fn of(request: &Request, body: Option<&Body>) -> Result<Vec<Self>, Refusal> {
        if let Some(Content::Container(body)) = body.map(|body| &body.content) {
            return Ok(vec![Self::Local(ImageAction::Run, body.image.clone().unwrap_or_default())]);
        }
        if (request.route.method, request.route.path) == ("POST", "/build") {
            let tags = request.parameters("t").filter(|tag| !tag.is_empty());
            return tags.map(|tag| Ok(Self::Named(ImageAction::Tag, image_reference(tag)?))).collect();
        }
        let target = request.parameter("repo").filter(|repo| !repo.is_empty());
        let tag = request.parameter("tag").filter(|tag| !tag.is_empty());
        let new_name = target.map(|repo| Ok(Self::Named(ImageAction::Tag, with_tag(repo, tag)?)));
        let name = match &request.object {
            Some((ObjectKind::Image, name)) => name.as_str(),
            // A commit without a name creates an image that only has an id.
            _ => return new_name.into_iter().collect(),
        };
        match (request.route.method, request.route.path) {
            ("POST", "/images/create?fromImage={image}") => Ok(vec![tagged(ImageAction::Pull, name, tag)?]),
            ("POST", "/images/{image}/push") => Ok(vec![tagged(ImageAction::Push, name, tag)?]),
            // The engine connects to the registry, as for a pull.
            ("GET", "/distribution/{image}/json") => {
                Ok(vec![Self::Named(ImageAction::Pull, image_reference(name)?)])
            }
            ("POST", "/images/{image}/tag") => {
                let source = Self::Local(ImageAction::Tag, name.to_owned());
                [Ok(source)].into_iter().chain(new_name).collect()
            }
            _ => Ok(Vec::new()),
        }
    }
}

/// Refuses to give an image a tag that stands for a digest: it would run in place of the pinned
/// one. It reads only parameters, so it also covers unchecked routes, such as `docker import`.
pub fn check_new_tags(request: &Request) -> Result<(), Refusal> {
    let names = ["t", "repo", "fromImage"].into_iter().flat_map(|key| request.parameters(key));
    let names: Vec<ImageReference> =
        names.filter_map(|name| name.trim_end_matches(':').parse().ok()).collect();
    let retagged = names.iter().filter_map(|name| with_tag(&name.name(), request.parameter("tag")).ok());
    let reserved = names.iter().cloned().chain(retagged).find(|name| name.loaded_digest().is_some());
    reserved.map_or(Ok(()), |name| Err(Refusal::ReservedTag(quoted(name.tag().unwrap_or_default()))))
}

fn tagged(action: ImageAction, name: &str, tag: Option<&str>) -> Result<ImageUse, Refusal> {
    // `docker pull --all-tags` sends a colon at the end.
    let name = name.strip_suffix(':').unwrap_or(name);
    let image = with_tag(name, tag)?;
    let last = name.rsplit('/').next().unwrap_or_default();
    match tag.is_some() || last.contains([':', '@']) {
        true => Ok(ImageUse::Named(action, image)),
        false => Ok(ImageUse::AllTags(action, image)),
    }
}

/// The parameter `tag` replaces a tag in the name. It can also be a digest.
fn with_tag(name: &str, tag: Option<&str>) -> Result<ImageReference, Refusal> {
    let image = image_reference(name)?;
    let Some(tag) = tag else { return Ok(image) };
    let separator = if tag.contains(':') { '@' } else { ':' };
    let digest = image.digest().filter(|_| separator == ':').map(|digest| format!("@{digest}"));
    image_reference(&format!("{}{separator}{tag}{}", image.name(), digest.unwrap_or_default()))
}

#[cfg(test)]
mod tests {
    use super::super::body::BodyType;
    use super::super::recorded::parse;
    use super::*;

    fn uses(method: &str, uri: &str) -> Vec<String> {
        let request = parse(method, uri).unwrap();
        let uses = ImageUse::of(&request, None).unwrap();
        let text = |used| match used {
            ImageUse::Named(action, image) => format!("{action} {image}"),
            ImageUse::Local(action, name) => format!("{action} local {name}"),
            ImageUse::AllTags(action, image) => format!("{action} all of {}", image.name()),
        };
        uses.into_iter().map(text).collect()
    }

    #[test]
    fn policy_sees_the_image_that_the_engine_will_use() {
        let digest = format!("sha256:{}", "a".repeat(64));
        for (method, uri, used) in [
            ("POST", "/images/create?fromImage=nginx&tag=1", "pull docker.io/library/nginx:1"),
            ("POST", "/images/create?fromImage=nginx:2&tag=1", "pull docker.io/library/nginx:1"),
            ("POST", "/images/create?fromImage=nginx:2", "pull docker.io/library/nginx:2"),
            ("POST", "/images/create?fromImage=nginx:", "pull all of docker.io/library/nginx"),
            ("POST", "/images/create?fromImage=h:5000/a", "pull all of h:5000/a"),
            ("POST", "/images/h:5000/a/push?tag=1", "push h:5000/a:1"),
            ("POST", "/images/h:5000/a/push", "push all of h:5000/a"),
            ("GET", "/distribution/a/b:1/json", "pull docker.io/a/b:1"),
            ("POST", "/commit?container=web&repo=a&tag=2", "tag docker.io/library/a:2"),
            ("POST", "/build?version=1&t=h:5000/prod/web:1", "tag h:5000/prod/web:1"),
        ] {
            assert_eq!(uses(method, uri), [used], "{uri}");
        }
        let pinned = uses("POST", &format!("/images/create?fromImage=nginx&tag={digest}"));
        assert_eq!(pinned, [format!("pull docker.io/library/nginx@{digest}")]);
        assert_eq!(
            uses("POST", "/images/4f46/tag?repo=b&tag=1"),
            ["tag local 4f46", "tag docker.io/library/b:1"]
        );
        assert!(uses("POST", "/commit?container=web").is_empty() && uses("GET", "/images/a/json").is_empty());
    }

    #[test]
    fn container_uses_the_image_in_its_body() {
        let request = parse("POST", "/containers/create").unwrap();
        let body = Body::decode(BodyType::Container, br#"{"Image": "web:1"}"#).unwrap();
        let used = ImageUse::of(&request, Some(&body)).unwrap();
        assert_eq!(used, [ImageUse::Local(ImageAction::Run, "web:1".to_owned())]);
    }
}

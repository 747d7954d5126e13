//! Tells which project an image belongs to, by any name that leads to it.
//!
//! A project owns the `NAME:HASH` of its builds and the `NAME@DIGEST` of its pushes. An id, or a
//! further tag such as `shop-web:latest`, is traced to those through the engine's other names.

use super::state::ControlState;
use crate::container::Owner;
use crate::image::ImageReference;
use crate::layers::{ImageKey, ImageOrigin};

/// An image as an engine has it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EngineImage {
    /// `sha256:HEX`.
    pub id: String,
    /// Each has a tag or a digest.
    pub names: Vec<ImageReference>,
}

impl EngineImage {
    /// Leaves out what is no name, such as `<none>:<none>`.
    pub fn new(id: String, names: &[String]) -> Self {
        let names = names.iter().filter_map(|name| name.parse::<ImageReference>().ok());
        Self { id, names: names.filter(|name| !name.is_id()).collect() }
    }

    /// Whether the engine finds it by this name or id.
    pub fn is_called(&self, name: &ImageReference) -> bool {
        if name.is_id() {
            return self.id.starts_with(&name.familiar());
        }
        self.names.contains(key_of(name).image())
    }
}

fn key_of(name: &ImageReference) -> ImageKey {
    let loaded = if name.digest().is_some() { None } else { name.loaded_digest() };
    ImageKey::of(loaded.as_ref().unwrap_or(name))
}

impl ControlState {
    /// The owner of a name according to the records alone. That of a build from before release
    /// 0.28.0 is unknown until the project's next deploy, and has an empty session.
    pub fn owner_of_name(&self, name: &ImageReference) -> Option<Owner> {
        let key = key_of(self.images.pushed(name).as_ref().unwrap_or(name));
        let is_built = self.images.get(&key).is_some_and(|it| it.source.origin == ImageOrigin::Built);
        // The key of a build outside a project has a digest.
        let is_of_a_project = is_built && key.image().digest().is_none();
        self.owners.of_image(&key).or(is_of_a_project.then(Owner::default))
    }

    /// The owners of an image according to all its names. Empty: everybody may use it.
    pub fn owners_of_image(&self, image: &EngineImage) -> Vec<Owner> {
        // Containerd's store gives every image its id as a digest.
        let is_from_elsewhere = |name: &ImageReference| {
            name.digest().is_some_and(|digest| digest != image.id) && self.owner_of_name(name).is_none()
        };
        if image.names.iter().any(is_from_elsewhere) {
            return Vec::new();
        }
        image.names.iter().filter_map(|name| self.owner_of_name(name)).collect()
    }

    /// The name under which a registry might have an image of containerd's store, which does not
    /// tell pulled images from built ones.
    pub fn name_in_registry(&self, asked: &ImageReference, image: &EngineImage) -> Option<ImageReference> {
        let mut same_repository = image.names.iter().filter(|name| name.name() == asked.name());
        if same_repository.any(|name| self.owner_of_name(name).is_some()) {
            return None;
        }
        let pinned = asked.with_digest(&image.id).ok()?.without_tag()?;
        image.names.contains(&pinned).then_some(pinned)
    }
}

#[cfg(test)]
mod tests {
    use longshore_core::machine::LogTime;

    use super::*;
    use crate::control::OwnerCommand;

    const BUILT: &str = "shop-web:0123456789ab";

    fn digest(digit: &str) -> String {
        format!("sha256:{}", digit.repeat(64))
    }

    fn name(text: &str) -> ImageReference {
        text.parse().unwrap()
    }

    fn claim(state: &mut ControlState, project: &str, user: &str, image: &str) {
        let images = vec![ImageKey::of(&name(image))];
        let command = OwnerCommand::ClaimImages { project: project.into(), user: user.into(), images };
        state.owners.apply(command, &state.images, LogTime(1));
    }

    /// `shop` has built one image, and pushed another.
    fn state() -> ControlState {
        let mut state = ControlState::default();
        claim(&mut state, "shop", "alice#1", BUILT);
        claim(&mut state, "shop", "alice#1", &format!("shop-db:local@{}", digest("b")));
        state
    }

    fn on_engine(names: &[&str]) -> EngineImage {
        EngineImage::new(digest("1"), &Vec::from_iter(names.iter().map(|name| (*name).to_owned())))
    }

    #[test]
    fn project_owns_its_builds_and_pushes_by_every_spelling() {
        let state = state();
        let is_owned = |text: &str| state.owner_of_name(&name(text)).is_some();
        assert!(is_owned(BUILT) && is_owned(&format!("docker.io/library/{BUILT}")));
        assert!(is_owned(&format!("shop-db:other@{}", digest("b"))));
        assert!(is_owned(&format!("shop-db:longshore-{}", "b".repeat(64))));
        assert!(!is_owned("shop-web:1") && !is_owned(&format!("shop-db@{}", digest("c"))));
    }

    #[test]
    fn further_names_lead_to_the_owner_unless_the_image_is_from_elsewhere() {
        let state = state();
        let count = |names: &[&str]| state.owners_of_image(&on_engine(names)).len();
        assert_eq!(count(&[BUILT, "acme/web:1"]), 1);
        assert_eq!(count(&["shop-db:local", &format!("shop-db@{}", digest("b"))]), 1);
        assert_eq!(count(&[BUILT, "acme/web:1", &format!("acme/web@{}", digest("1"))]), 1);
        assert_eq!(count(&[BUILT, "acme/web:1", &format!("acme/web@{}", digest("2"))]), 0);
        assert_eq!(count(&["nginx:1"]), 0);
    }

    #[test]
    fn registry_is_asked_only_about_other_repositories() {
        let [own, other] = ["shop-web", "acme/web"].map(|it| format!("{it}@{}", digest("1")));
        let image = on_engine(&[BUILT, "shop-web:latest", "acme/web:1", &own, &other]);
        assert_eq!(state().name_in_registry(&name("acme/web:1"), &image), Some(name(&other)));
        assert_eq!(state().name_in_registry(&name("shop-web"), &image), None);
        assert!(image.is_called(&name("sha256:1111")) && !image.is_called(&name("sha256:2")));
    }

    #[test]
    fn claim_passes_to_a_new_owner_of_the_project_but_not_to_another_project() {
        let mut state = state();
        claim(&mut state, "shop", "bob#2", BUILT);
        claim(&mut state, "copy", "eve#3", BUILT);
        let expected = Owner { session: "shop".into(), user: Some("bob#2".into()) };
        assert_eq!(state.owner_of_name(&name(BUILT)), Some(expected));
    }
}

//! Maps Docker's events to changes. Pure.

use bollard::models::{EventMessage, EventMessageTypeEnum};

use super::super::Changed;

/// Prefix of events about commands in containers, including health checks.
const EXEC_PREFIX: &str = "exec_";
/// Action of the container event for `docker commit`.
const COMMIT: &str = "commit";
/// Attribute of a commit event with the new image.
const COMMITTED_IMAGE: &str = "imageID";
/// Follows the events of the removed objects, and names none itself.
const PRUNE: &str = "prune";
/// These actions do not change any listed field.
const IGNORED_IMAGE_ACTIONS: [&str; 2] = ["push", "save"];
const IGNORED_VOLUME_ACTIONS: [&str; 2] = ["mount", "unmount"];

/// Returns what changed, or `None` if the event does not affect any listing.
pub(super) fn subject(event: EventMessage) -> Option<Changed> {
    let action = event.action.unwrap_or_default();
    let actor = event.actor.unwrap_or_default();
    let id = actor.id.unwrap_or_default();
    let (changed, has_effect): (fn(String) -> Changed, _) = match event.typ? {
        EventMessageTypeEnum::CONTAINER if action == COMMIT => {
            let image = actor.attributes.and_then(|mut attributes| attributes.remove(COMMITTED_IMAGE));
            return Some(image.map_or(Changed::Everything, Changed::Image));
        }
        EventMessageTypeEnum::CONTAINER => (Changed::Container, !action.starts_with(EXEC_PREFIX)),
        EventMessageTypeEnum::IMAGE => (Changed::Image, !IGNORED_IMAGE_ACTIONS.contains(&action.as_str())),
        EventMessageTypeEnum::VOLUME => (Changed::Volume, !IGNORED_VOLUME_ACTIONS.contains(&action.as_str())),
        _ => return None,
    };
    match id.is_empty() {
        _ if !has_effect || action == PRUNE => None,
        true => Some(Changed::Everything),
        false => Some(changed(id)),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn parse(kind: &str, action: &str, id: &str) -> Option<Changed> {
        let attributes = json!({ "imageID": "sha256:1205", "name": "web" });
        let event =
            json!({ "Type": kind, "Action": action, "Actor": { "ID": id, "Attributes": attributes } });
        subject(serde_json::from_value(event).unwrap())
    }

    #[test]
    fn events_are_mapped_to_changes() {
        for action in ["create", "start", "die", "destroy", "rename", "health_status: healthy"] {
            assert_eq!(
                parse("container", action, "4f46"),
                Some(Changed::Container("4f46".into())),
                "{action}"
            );
        }
        assert_eq!(parse("image", "pull", "nginx:1"), Some(Changed::Image("nginx:1".into())));
        assert_eq!(parse("image", "delete", "sha256:29c9"), Some(Changed::Image("sha256:29c9".into())));
        assert_eq!(parse("volume", "create", "data"), Some(Changed::Volume("data".into())));
        assert_eq!(parse("container", "commit", "4f46"), Some(Changed::Image("sha256:1205".into())));
        assert_eq!(parse("image", "untag", ""), Some(Changed::Everything), "an engine that names no image");
    }

    #[test]
    fn events_without_effect_are_ignored() {
        for (kind, action) in [
            ("container", "exec_create: /bin/check"),
            ("container", "exec_die"),
            ("image", "push"),
            ("image", "save"),
            ("volume", "mount"),
            ("volume", "unmount"),
            ("network", "connect"),
        ] {
            assert_eq!(parse(kind, action, "4f46"), None, "{kind} {action}");
        }
        assert_eq!(parse("container", "prune", ""), None);
    }
}

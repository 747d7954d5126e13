//! The mutants of owners.

use super::{BugClass, InjectionPoint, Mutant};
use crate::plan::profile::Profile;

pub(super) const FORGET_THE_OWNER_OF_A_NAME: Mutant = Mutant {
    name: "forget-the-owner-of-a-name",
    description: "a removed project's name is free, although a secret is shared with it",
    class: BugClass::RevokedAccess,
    plant: InjectionPoint::Hook(&["node/model/src/control/owners.rs"]),
    exposed_by: "Another developer deploys under the name once the project's record is gone.",
    profiles: &[Profile::Owners],
};

pub(super) const LEAVE_IMAGES_UNCLAIMED: Mutant = Mutant {
    name: "leave-images-unclaimed",
    description: "the images that a project builds have no owner",
    class: BugClass::RevokedAccess,
    plant: InjectionPoint::Hook(&["node/model/src/control/owners.rs"]),
    exposed_by: "Another developer deploys such an image.",
    profiles: &[Profile::Owners],
};

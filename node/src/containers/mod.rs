//! The work on this host's engine, and how the fleet hands it out.

pub(crate) mod builds;
pub(crate) mod confinement;
pub(crate) mod engines;
pub(crate) mod image_owners;
pub(crate) mod images;
pub(crate) mod leases;
pub(crate) mod mirrors;
pub(crate) mod operations;
pub(crate) mod projects;

//! The size of the largest project. Deploys and recovery points share these limits.

/// Most services of a project.
pub const SERVICES_MAX: usize = 100;
/// Most encoded bytes of the services in a deploy.
pub const SERVICES_BYTES_MAX: usize = 512 << 10;
/// Most volumes and folders with data.
pub const PINS_MAX: usize = 512;

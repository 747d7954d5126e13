//! Limits that bound the time and memory that any input can take.

/// Size of a compose file, a file of variables or a seccomp profile.
pub(crate) const FILE_BYTES_MAX: usize = 4 << 20;
/// Size of a project after aliases, variables, `extends` and `include` are expanded.
pub(crate) const EXPANDED_BYTES_MAX: usize = 64 << 20;
/// What a YAML node or a variable counts towards [`EXPANDED_BYTES_MAX`], beside its text.
pub(crate) const ENTRY_BYTES: usize = 256;
/// What reading a file counts towards [`EXPANDED_BYTES_MAX`], beside its text.
pub(crate) const FILE_READ_BYTES: usize = 8 << 10;
/// Size of one value after interpolation.
pub(crate) const VALUE_BYTES_MAX: usize = 1 << 20;
/// Levels of lists and maps, and of `${A:-${B}}`.
pub(crate) const NESTING_MAX: usize = 32;
/// Length of a chain of `include` or of `extends`.
pub(crate) const CHAIN_MAX: usize = 16;
/// Published ports of a project. A TURN server takes the 16,384 dynamic ports and a few more.
pub(crate) const PORTS_MAX: usize = 20_000;
/// Services of a project, in all profiles.
pub(crate) const SERVICES_MAX: usize = 500;
/// Notes of a project.
pub(crate) const NOTES_MAX: usize = 200;

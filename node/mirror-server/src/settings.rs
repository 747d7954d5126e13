//! The arguments that the keeper gets, and passes on to its children.

use std::ffi::OsString;
use std::path::PathBuf;

use clap::Args;

/// The first argument of all these processes.
pub const COMMAND: &str = "mirror";

/// What the keeper is started with, and passes on. A new server must accept those of an old keeper.
#[derive(Debug, Clone, Args)]
pub(crate) struct Settings {
    /// The folder of the copy
    pub(crate) folder: PathBuf,
    /// The folder with a socket for each copy that this host serves or reaches
    #[arg(long)]
    pub(crate) links: PathBuf,
    /// The image grows when fewer bytes than this are free, or less than a quarter
    #[arg(long, default_value_t = 2 << 30, value_parser = clap::value_parser!(u64).range(..=longshore_mirror::IMAGE_BYTES_MAX))]
    pub(crate) keep_free: u64,
}

impl Settings {
    pub(crate) fn arguments(&self) -> [OsString; 6] {
        let keep_free = self.keep_free.to_string();
        let Self { folder, links, .. } = self;
        ["--links".into(), links.into(), "--keep-free".into(), keep_free.into(), "--".into(), folder.into()]
    }
}

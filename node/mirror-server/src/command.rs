//! The arguments of `longshore mirror`. It is for the node, not for people, and may change.

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Args, Parser};
use longshore_mirror::{CopyId, Record};

use crate::error::Result;
use crate::folder::MOUNT_POINT;
use crate::space::GROUP_BYTES;
use crate::{ext4, files, keeper, mounter, server};

/// The first argument of all these processes.
pub const COMMAND: &str = "mirror";

/// Serves one copy of a mirrored image. This is an internal command
#[derive(Debug, Parser)]
#[command(bin_name = "longshore mirror", disable_help_subcommand = true)]
enum Command {
    /// Create the folder of a new copy
    Create {
        folder: PathBuf,
        /// The id of the copy
        #[arg(long, value_parser = clap::value_parser!(u64).range(1..))]
        copy: u64,
        /// The record of the image, as JSON
        #[arg(long, value_parser = |text: &str| serde_json::from_str::<Record>(text))]
        record: Record,
        /// The size of the image in bytes; it is rounded up to a multiple of 128 MiB
        #[arg(long, value_parser = clap::value_parser!(u64).range(2 * GROUP_BYTES..=longshore_mirror::IMAGE_BYTES_MAX))]
        size: u64,
    },
    /// Serve a copy until a signal stops it. It takes orders on FOLDER/control.sock
    Run(Settings),
    #[command(hide = true)]
    Server {
        #[arg(long)]
        memory: PathBuf,
        #[command(flatten)]
        settings: Settings,
    },
    #[command(hide = true)]
    Mounter(Settings),
    #[command(hide = true)]
    Unmounter(Settings),
}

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

/// Runs the process. Its first argument must be [`COMMAND`].
pub fn main() -> ExitCode {
    run(Command::parse_from(std::env::args_os().skip(1))).unwrap_or_else(|error| {
        eprintln!("error: {error}");
        ExitCode::FAILURE
    })
}

fn run(command: Command) -> Result<ExitCode> {
    match command {
        Command::Create { folder, copy, record, size } => {
            files::create(&folder, CopyId(copy), record, size.next_multiple_of(GROUP_BYTES))?;
        }
        Command::Run(settings) => keeper::run(settings)?,
        Command::Server { memory, settings } => {
            return server::run(&settings.folder, &settings.links, &memory);
        }
        Command::Mounter(settings) => mounter::run(&settings)?,
        Command::Unmounter(settings) => ext4::detach(&settings.folder.join(MOUNT_POINT)),
    }
    Ok(ExitCode::SUCCESS)
}

//! The arguments of `longshore mirror`. It is for the node, not for people, and may change.

use std::path::PathBuf;
use std::process::ExitCode;

use clap::Parser;
use longshore_mirror::{CopyId, Record};

use crate::error::Result;
use crate::settings::Settings;
use crate::space::GROUP_BYTES;
use crate::{ext4, files, keeper, mounter, server};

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

/// Runs the process. Its first argument must be [`COMMAND`](crate::COMMAND).
pub fn main() -> ExitCode {
    run(Command::parse_from(std::env::args_os().skip(1))).unwrap_or_else(|error| {
        eprintln!("error: {error}");
        ExitCode::FAILURE
    })
}

fn run(command: Command) -> Result<ExitCode> {
    match command {
        Command::Create { folder, copy, record, size } => {
            files::create(&folder, CopyId(copy), record, size)?;
        }
        Command::Run(settings) => keeper::run(settings)?,
        Command::Server { memory, settings } => {
            return server::run(&settings.folder, &settings.links, &memory);
        }
        Command::Mounter(settings) => mounter::run(&settings)?,
        Command::Unmounter(settings) => ext4::detach_all(&settings.folder),
    }
    Ok(ExitCode::SUCCESS)
}

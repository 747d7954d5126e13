//! The options that say where a target is.

use std::io::Read;
use std::path::{Path, PathBuf};

use clap::Args;
use data_encoding::BASE64;
use longshore_api::command::RebuildSource;
use longshore_api::types::NewTarget;

use crate::cli::error::{CliError, Exit};
use crate::cli::terminal::Terminal;

const FILE_BYTES_MAX: u64 = 32 << 10;

#[derive(Debug, Args)]
pub(in crate::cli) struct PlaceArgs {
    /// s3://BUCKET/PREFIX, or a folder that all hosts have
    #[arg(value_name = "URL")]
    url: String,
    #[command(flatten)]
    server: ServerArgs,
}

// Where the commands for recovery points read, if not in the fleet.
#[derive(Debug, Default, Args)]
pub(in crate::cli) struct TargetArgs {
    /// Read from a target: its name in the fleet, or s3://BUCKET/PREFIX or a folder, with its key
    #[arg(long, value_name = "NAME|URL")]
    target: Option<String>,
    /// File with the recovery key of the URL; - for standard input [default: ask on the terminal]
    #[arg(long, value_name = "FILE", requires = "target")]
    key_file: Option<PathBuf>,
    /// Take the backups of this writer at the URL, if a rebuilt fleet has run beside the original
    #[arg(long, value_name = "ID", requires = "target")]
    writer: Option<String>,
    #[command(flatten)]
    server: ServerArgs,
}

#[derive(Debug, Default, PartialEq, Args)]
struct ServerArgs {
    /// Address of the S3 server [default: the one in the credentials file, or Amazon's]
    #[arg(long, value_name = "URL")]
    endpoint: Option<String>,
    /// Region of the bucket [default: that of the credentials file's server, or us-east-1]
    #[arg(long = "region", id = "bucket_region", value_name = "REGION")]
    region: Option<String>,
    /// File with the access key and its secret, as AWS or rclone write it; - for standard input
    #[arg(long, value_name = "FILE")]
    credentials_file: Option<PathBuf>,
    /// Put the bucket into the host name instead of the path
    #[arg(long)]
    virtual_host: bool,
    /// Also trust the certificate authority in this PEM file
    #[arg(long = "ca", value_name = "FILE")]
    authority: Option<PathBuf>,
}

/// `-` is standard input.
pub(super) fn read(path: &Path, terminal: &mut Terminal) -> Result<Vec<u8>, CliError> {
    let failed = |why: String| CliError::new(Exit::Usage, format!("cannot read {}: {why}", path.display()));
    let mut bytes = Vec::new();
    let read = match path == Path::new("-") {
        true => terminal.stdin.by_ref().take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes),
        false => {
            std::fs::File::open(path).and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes))
        }
    };
    match read.map_err(|error| failed(error.to_string()))? as u64 > FILE_BYTES_MAX {
        true => Err(failed("it has more than 32 KiB".to_owned())),
        false => Ok(bytes),
    }
}

fn read_text(path: &Path, terminal: &mut Terminal) -> Result<String, CliError> {
    let bytes = read(path, terminal)?;
    let text = longshore_api::config::text::decode(&bytes);
    text.map(str::to_owned)
        .map_err(|error| CliError::new(Exit::Usage, format!("{}: {error}", path.display())))
}

/// PowerShell writes UTF-16. The key is ASCII and has a checksum, so other characters may be lost.
fn key_text(file: &[u8]) -> String {
    let wide = |unit: fn([u8; 2]) -> u16| {
        String::from_utf16_lossy(&Vec::from_iter(file.as_chunks().0.iter().map(|pair| unit(*pair))))
    };
    match file {
        [0xff, 0xfe, ..] | [_, 0, ..] => wide(u16::from_le_bytes),
        [0xfe, 0xff, ..] | [0, ..] => wide(u16::from_be_bytes),
        _ => String::from_utf8_lossy(file).into_owned(),
    }
}

pub(super) fn read_key(file: Option<&Path>, terminal: &mut Terminal) -> Result<String, CliError> {
    match file {
        // The error of a missing file would repeat the key.
        Some(path) if !path.exists() && path.to_string_lossy().to_uppercase().starts_with("LSRK-") => {
            Err(CliError::new(Exit::Usage, "--key-file takes the path of a file, not the key")
                .hint("save the key in a file, or leave the option out to type it"))
        }
        Some(path) => read(path, terminal).map(|bytes| key_text(&bytes)),
        None if terminal.stdin_is_terminal => terminal.ask_secret("Recovery key: "),
        None => Err(CliError::new(
            Exit::Usage,
            "there is no recovery key, and standard input is not a terminal",
        )
        .hint("use --key-file FILE; `longshore target add` has printed the key, which begins with LSRK-")),
    }
}

impl TargetArgs {
    /// No name of a target has a slash.
    pub(in crate::cli) fn has_url(&self) -> bool {
        self.target.as_ref().is_some_and(|target| target.contains('/'))
    }

    /// The name of one of the fleet's targets.
    pub(in crate::cli) fn name(&self) -> Result<Option<&str>, CliError> {
        if self.key_file.is_some() || self.writer.is_some() || self.server != ServerArgs::default() {
            return Err(CliError::new(
                Exit::Usage,
                "a key, a writer and a server's options need a target's URL",
            )
            .hint("use --target s3://BUCKET/PREFIX, or the absolute path of a folder"));
        }
        Ok(self.target.as_deref())
    }

    /// Reads the key and the credentials for the URL.
    pub(in crate::cli) fn read(&self, terminal: &mut Terminal) -> Result<RebuildSource, CliError> {
        Ok(RebuildSource {
            target: self.server.read(self.target.as_deref().unwrap_or_default(), terminal)?,
            key: read_key(self.key_file.as_deref(), terminal)?.into(),
            writer: self.writer.clone(),
            until_ms: None,
            is_dry_run: true,
            is_confirmed_off: false,
        })
    }
}

impl PlaceArgs {
    pub(super) fn read(&self, terminal: &mut Terminal) -> Result<NewTarget, CliError> {
        self.server.read(&self.url, terminal)
    }
}

impl ServerArgs {
    fn read(&self, url: &str, terminal: &mut Terminal) -> Result<NewTarget, CliError> {
        let credentials = self.credentials_file.as_deref().map(|path| read(path, terminal)).transpose()?;
        Ok(NewTarget {
            url: url.trim().to_owned(),
            endpoint: self.endpoint.clone(),
            region: self.region.clone(),
            virtual_host: self.virtual_host,
            ca_pem: self.authority.as_deref().map(|path| read_text(path, terminal)).transpose()?,
            credentials: credentials.map(|bytes| BASE64.encode(&bytes)),
            ..NewTarget::default()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_file_may_be_utf16() {
        for text in ["LSRK-A4DQOBY\r\n", "\u{feff}Schlüssel: LSRK-A4DQOBY"] {
            assert_eq!(key_text(text.as_bytes()), text);
            for bytes in [u16::to_le_bytes, u16::to_be_bytes] {
                assert_eq!(key_text(&Vec::from_iter(text.encode_utf16().flat_map(bytes))), text);
            }
        }
    }
}

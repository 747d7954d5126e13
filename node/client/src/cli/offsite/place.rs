//! The options that say where a target is.

use std::io::Read;
use std::path::{Path, PathBuf};

use clap::Args;
use data_encoding::BASE64;
use longshore_api::types::NewTarget;

use crate::cli::error::{CliError, Exit};
use crate::cli::terminal::Terminal;

const FILE_BYTES_MAX: u64 = 32 << 10;

#[derive(Debug, Args)]
pub(in crate::cli) struct PlaceArgs {
    /// s3://BUCKET/PREFIX, or a folder that all hosts have
    #[arg(value_name = "URL")]
    url: String,
    /// Address of the S3 server [default: Amazon's]
    #[arg(long, value_name = "URL")]
    endpoint: Option<String>,
    /// Region of the bucket [default: us-east-1]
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

pub(super) fn read_text(path: &Path, terminal: &mut Terminal) -> Result<String, CliError> {
    let bytes = read(path, terminal)?;
    let text = longshore_api::config::text::decode(&bytes);
    text.map(str::to_owned)
        .map_err(|error| CliError::new(Exit::Usage, format!("{}: {error}", path.display())))
}

impl PlaceArgs {
    pub(super) fn read(&self, terminal: &mut Terminal) -> Result<NewTarget, CliError> {
        let credentials = self.credentials_file.as_deref().map(|path| read(path, terminal)).transpose()?;
        Ok(NewTarget {
            url: self.url.trim().to_owned(),
            endpoint: self.endpoint.clone(),
            region: self.region.clone(),
            virtual_host: self.virtual_host,
            ca_pem: self.authority.as_deref().map(|path| read_text(path, terminal)).transpose()?,
            credentials: credentials.map(|bytes| BASE64.encode(&bytes)),
            ..NewTarget::default()
        })
    }
}

//! `longshore access cert create | revoke`.
//!
//! Must never: send a private key, or replace a file.

use std::fs::{DirBuilder, OpenOptions, remove_file};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};

use super::or_list;
use crate::cli::args::FormatArgs;
use crate::cli::cli_context::CliContext;
use crate::cli::error::{CliError, Exit};
use crate::cli::output;
use crate::cli::server::{ServerCommands, UserKey};
use longshore_api::types::CertificateCreate;

#[derive(Debug, Subcommand)]
pub(crate) enum CertificateCommand {
    /// Create a private key for a user, and a certificate that is valid for 30 days
    ///
    /// Writes ca.pem, cert.pem and key.pem, as DOCKER_CERT_PATH expects. The key does not leave
    /// this host.
    #[command(after_help = "\
Examples:
  longshore access cert create alice --out ~/.longshore/alice")]
    Create(CreateArgs),
    /// Revoke a certificate
    #[command(after_help = "\
Examples:
  longshore access cert revoke \"$(openssl x509 -in cert.pem -noout -serial | cut -d= -f2)\"")]
    Revoke {
        /// Serial number: 32 hexadecimal digits
        serial: String,
    },
}

#[derive(Debug, Args)]
pub(crate) struct CreateArgs {
    /// Name of the user
    #[arg(value_name = "USER")]
    user: String,
    /// Folder for the files; created if it is missing
    #[arg(long, value_name = "DIR")]
    out: PathBuf,
    #[command(flatten)]
    format: FormatArgs,
}

pub(super) async fn certificate(
    cli: &mut CliContext<'_>,
    command: CertificateCommand,
    server: &dyn ServerCommands,
) -> Result<(), CliError> {
    match command {
        CertificateCommand::Create(args) => create(cli, args, server).await,
        CertificateCommand::Revoke { serial } => {
            let revoked = cli.client.revoke_certificate(&serial).await?;
            cli.print(&format!(
                "No node accepts a certificate with the serial number {} any more\n",
                revoked.serial
            ))
        }
    }
}

async fn create(
    cli: &mut CliContext<'_>,
    args: CreateArgs,
    server: &dyn ServerCommands,
) -> Result<(), CliError> {
    let CreateArgs { user, out, format } = args;
    let paths = ["ca.pem", "cert.pem", "key.pem"].map(|name| out.join(name));
    // Checked first, so that no certificate is signed in vain.
    if let Some(path) = paths.iter().find(|path| path.symlink_metadata().is_ok()) {
        return Err(exists(path));
    }
    let UserKey { key, signing_request } = server.user_key()?;
    let signed = cli.client.create_certificate(&CertificateCreate { user, signing_request }).await;
    let signed = signed.map_err(|error| or_list(error, "`longshore access user ls` lists the users"))?;
    let texts =
        [(signed.authority.as_str(), 0o644), (signed.certificate.as_str(), 0o644), (key.as_str(), 0o600)];
    write_all(&out, &paths, texts)?;
    cli.show(format.format, &signed, |signed, _| {
        output::fields(&[
            ("user", signed.user.clone()),
            ("serial", signed.serial.clone()),
            ("expires", output::time(signed.expires_at_ms)),
            ("files", paths.each_ref().map(|path| path.display().to_string()).join("\n")),
        ])
    })
}

fn exists(path: &Path) -> CliError {
    CliError::new(Exit::Failed, format!("{} exists already", path.display()))
        .hint("choose another folder with --out")
}

/// Writes all files or none. Each has a text and a mode.
fn write_all(folder: &Path, paths: &[PathBuf; 3], files: [(&str, u32); 3]) -> Result<(), CliError> {
    let created = DirBuilder::new().recursive(true).mode(0o700).create(folder);
    created.map_err(|error| {
        CliError::new(Exit::Failed, format!("cannot create {}: {error}", folder.display()))
    })?;
    for (index, (path, (text, mode))) in paths.iter().zip(files).enumerate() {
        if let Err(error) = write_new(path, text, mode) {
            for earlier in &paths[..index] {
                let _ = remove_file(earlier);
            }
            return Err(match error.kind() {
                io::ErrorKind::AlreadyExists => exists(path),
                _ => CliError::new(Exit::Failed, format!("cannot write {}: {error}", path.display())),
            });
        }
    }
    Ok(())
}

fn write_new(path: &Path, text: &str, mode: u32) -> io::Result<()> {
    let mut file = OpenOptions::new().write(true).create_new(true).mode(mode).open(path)?;
    let written = file.write_all(text.as_bytes()).and_then(|()| file.sync_all());
    if written.is_err() {
        let _ = remove_file(path);
    }
    written
}

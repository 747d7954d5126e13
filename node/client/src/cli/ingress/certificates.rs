//! `longshore ingress cert`.

use std::path::PathBuf;
use std::time::Duration;

use longshore_api::types::NewSiteCertificate;
use longshore_core::{Instant, Runtime};
use x509_parser::pem::Pem;

use super::{read_text, show};
use crate::cli::cli_context::CliContext;
use crate::cli::error::{CliError, Exit};
use crate::cli::output::printable;

const POLL: Duration = Duration::from_millis(500);
const RENEWAL_TIMEOUT: Duration = Duration::from_secs(90);

#[derive(Debug, clap::Subcommand)]
pub(in crate::cli) enum CertCommand {
    /// Serve your own certificate for its names, until it expires
    #[command(after_help = "\
Examples:
  longshore ingress cert add fullchain.pem key.pem")]
    Add {
        /// The certificate with its intermediates, in PEM format
        chain: PathBuf,
        /// Its key [default: in the same file]
        key: Option<PathBuf>,
    },
    /// Remove the certificates that were added for a name
    #[command(after_help = "\
Examples:
  longshore ingress cert rm '*.example.com'")]
    #[command(alias = "remove")]
    Rm {
        /// One of its names
        name: String,
    },
    /// Get a new certificate now, also during a pause after failures
    #[command(after_help = "\
Examples:
  longshore ingress cert renew shop.example.com")]
    Renew {
        /// Host name
        name: String,
    },
    /// Print the certificate of the authority for names such as shop.internal
    #[command(after_help = "\
Examples:
  longshore ingress cert root > root.crt")]
    Root,
}

async fn renew(cli: &mut CliContext<'_>, name: &str) -> Result<String, CliError> {
    let (before, began) = (cli.client.renew_certificate(name).await?, Instant::now());
    cli.terminal.report(&format!("getting a certificate for {}\n", before.name));
    while began.elapsed() < RENEWAL_TIMEOUT {
        Runtime::sleep(POLL).await;
        let Some(now) =
            cli.client.inspect_ingress().await?.names.into_iter().find(|it| it.name == before.name)
        else {
            break;
        };
        if let Some(new) = now.certificate.filter(|it| Some(it) != before.certificate.as_ref()) {
            return Ok(format!("got {}", show::certificate(&new)));
        }
        if let Some(why) = now.error {
            return Err(CliError::new(
                Exit::Failed,
                format!("{} has no new certificate: {}", now.name, printable(&why)),
            ));
        }
    }
    Err(CliError::new(Exit::Partial, "the order has not ended; the fleet goes on with it")
        .hint("longshore ingress ls"))
}

/// The issuer of a site's certificate, if the file lacks it. Browsers fetch a missing intermediate,
/// and most other clients do not.
fn missing_issuer(file: &str) -> Option<String> {
    // `cat` joins two lines if a file lacks its last line break.
    let lines = Vec::from_iter(file.lines().map(|line| line.trim_start_matches('\u{feff}').trim()));
    let text = lines.join("\n").replace("----------", "-----\n-----");
    let blocks = Vec::from_iter(Pem::iter_from_buffer(text.as_bytes()).map_while(Result::ok));
    let all = Vec::from_iter(blocks.iter().filter_map(|block| block.parse_x509().ok()));

    let mut issuers = all.iter().filter(|certificate| !certificate.is_ca()).map(|site| site.issuer());
    let missing = issuers.find(|issuer| all.iter().all(|other| other.subject().as_raw() != issuer.as_raw()));
    missing.map(|issuer| printable(&issuer.to_string()))
}

pub(super) async fn run(cli: &mut CliContext<'_>, command: CertCommand) -> Result<(), CliError> {
    let said = match command {
        CertCommand::Add { chain, key } => {
            // Together, so that their order does not matter.
            let both = [chain]
                .iter()
                .chain(&key)
                .map(|path| read_text(path))
                .collect::<Result<Vec<_>, _>>()?
                .join("\n");
            let new = NewSiteCertificate { chain: both.clone(), key: both };
            let added = cli.client.add_certificate(&new).await?;
            if let Some(issuer) = missing_issuer(&new.chain) {
                cli.terminal.report(&format!(
                    "warning: the file lacks the certificate of the issuer {issuer}; unless clients trust that \
                     one itself, add the full chain, such as fullchain.pem\n"
                ));
            }
            format!("added {}", show::certificate(&added))
        }
        CertCommand::Rm { name } => cli
            .client
            .remove_certificate(&name)
            .await?
            .iter()
            .map(|it| format!("removed {}", show::certificate(it)))
            .collect(),
        CertCommand::Renew { name } => renew(cli, &name).await?,
        CertCommand::Root => cli.client.inspect_ingress().await?.root.ok_or_else(|| {
            CliError::new(Exit::Failed, "the fleet has no local authority yet")
                .hint("it creates one for its first name such as shop.internal; see `longshore ingress ls`")
        })?,
    };
    cli.print(&said)
}

//! `longshore ingress`: HTTPS by host name.

mod certificates;
mod show;

use std::io::Read;
use std::path::{Path, PathBuf};

use longshore_api::client::ClientError;
use longshore_api::types::*;
use longshore_model::ingress::covers_subnet;

use super::args::{FormatArgs, ListArgs};
use super::cli_context::CliContext;
use super::error::{CliError, Exit};
use super::project_source::project_or_own;

const FILE_BYTES_MAX: usize = 64 << 10;
/// One of the first networks that Docker gives to a project.
const A_BRIDGE: &str = "172.18.0.0/16";

#[derive(Debug, clap::Subcommand)]
pub(super) enum IngressCommand {
    /// List the names with their certificates, and the requests of their last minute
    #[command(after_help = "\
Examples:
  longshore ingress ls")]
    #[command(alias = "list")]
    Ls(ListArgs),
    /// Change the settings for all names; without an option, show them
    #[command(after_help = "\
Examples:
  longshore ingress set --acme letsencrypt --accept-terms
  longshore ingress set --float 192.0.2.100
  longshore ingress set --ports 8080,8443 --trust edge/traefik")]
    Set(SetArgs),
    /// Test whether each address of a name leads to this fleet
    #[command(after_help = "\
Examples:
  longshore ingress check shop.example.com

Exit code 1: one does not, or the name has none")]
    Check {
        /// Host name
        name: String,
        #[command(flatten)]
        format: FormatArgs,
    },
    /// Add, remove and renew certificates
    #[command(subcommand)]
    Cert(certificates::CertCommand),
    /// Answer all requests for a project's names with a page; its containers keep running
    #[command(after_help = "\
Examples:
  longshore ingress pause shop --page wait.html")]
    Pause {
        /// Name of the project [default: that of this folder]
        project: Option<String>,
        /// HTML of at most 32 KiB [default: a page that reloads itself]
        #[arg(long, value_name = "FILE")]
        page: Option<PathBuf>,
    },
    /// End such a pause
    #[command(after_help = "\
Examples:
  longshore ingress resume shop")]
    Resume {
        /// Name of the project [default: that of this folder]
        project: Option<String>,
    },
    /// Show the last requests for a project's names, with the reason for each status of the proxy
    #[command(after_help = "\
Examples:
  longshore ingress logs shop --tail 20
  longshore ingress logs --unrouted")]
    Logs {
        /// Name of the project [default: that of this folder]
        project: Option<String>,
        /// Show the requests that were malformed, or for an unknown name
        #[arg(long, conflicts_with = "project")]
        unrouted: bool,
        /// So many from the end, at most 1000
        #[arg(long, short = 'n', value_name = "NUMBER", default_value_t = 100)]
        tail: u16,
        #[command(flatten)]
        format: FormatArgs,
    },
}

#[derive(Debug, clap::Args)]
pub(super) struct SetArgs {
    /// Where to order certificates: letsencrypt, letsencrypt-staging, the URL of a directory, or none
    #[arg(long, value_name = "AUTHORITY")]
    acme: Option<String>,
    /// Accept the authority's terms of service
    #[arg(long, requires = "acme")]
    accept_terms: bool,
    /// Certificates to trust for the authority's own HTTPS [default: those of each host]
    #[arg(long, value_name = "FILE", requires = "acme")]
    acme_ca: Option<PathBuf>,
    /// File with KEY_ID:HMAC_KEY, for an authority that needs an external account
    #[arg(long, value_name = "FILE", requires = "acme")]
    eab_file: Option<PathBuf>,
    /// Contact of the account, for an authority that needs one
    #[arg(long, value_name = "ADDRESS", requires = "acme")]
    email: Option<String>,
    /// Proxies in front, which may name the client and the scheme, or none; may be repeated
    #[arg(long, value_name = "CIDR|PROJECT/SERVICE", value_delimiter = ',')]
    trust: Option<Vec<String>>,
    /// The ports for HTTP and HTTPS [default: 80,443]
    #[arg(long, value_name = "HTTP,HTTPS", value_delimiter = ',')]
    ports: Option<Vec<u16>>,
    /// A free IPv4 address in the hosts' LAN, which one living host holds; or none
    #[arg(long, value_name = "ADDRESS")]
    float: Option<String>,
    #[command(flatten)]
    format: FormatArgs,
}

fn read_text(path: &Path) -> Result<String, CliError> {
    let (mut bytes, wrong) =
        (Vec::new(), |why: String| CliError::new(Exit::Usage, format!("{}: {why}", path.display())));
    let read = std::fs::File::open(path)
        .and_then(|file| file.take(FILE_BYTES_MAX as u64 + 1).read_to_end(&mut bytes));
    if read.map_err(|error| wrong(error.to_string()))? > FILE_BYTES_MAX {
        return Err(wrong("it has more than 64 KiB".to_owned()));
    }
    if bytes.starts_with(&[0x30, 0x82]) {
        return Err(wrong("it is in DER or PKCS #12 format".to_owned())
            .hint("convert it to PEM with `openssl x509` or `openssl pkcs12 -nodes`"));
    }
    longshore_api::config::text::decode(&bytes).map(str::to_owned).map_err(|error| wrong(error.to_string()))
}

async fn set(cli: &mut CliContext<'_>, args: SetArgs) -> Result<(), CliError> {
    let SetArgs { acme, accept_terms, email, trust, ports, float, .. } = args;
    let [acme_ca, eab] = [args.acme_ca, args.eab_file].map(|path| path.as_deref().map(read_text).transpose());
    let edit = IngressEdit { acme, accept_terms, acme_ca: acme_ca?, eab: eab?, trust, ports, float };
    let settings = match email {
        Some(_) => cli.client.change_ingress_settings(&IngressChange::new(edit, email)).await?,
        None => cli.client.edit_ingress(&edit).await?,
    };

    if let Some(subnet) = settings.trust.iter().find(|subnet| covers_subnet(subnet, A_BRIDGE)) {
        cli.terminal.report(&format!(
            "warning: {subnet} has the containers of all projects, so each can pass any `allow`; \
             trust only the proxy, with --trust PROJECT/SERVICE\n"
        ));
    }
    cli.show(args.format.format, &settings, |it, _| show::settings(it))
}

async fn check(cli: &mut CliContext<'_>, name: &str, format: FormatArgs) -> Result<(), CliError> {
    let all = cli.client.check_domain(name).await?;
    cli.show(format.format, &all, |all, _| show::addresses(all))?;
    let (message, hint) = match all.iter().find(|it| it.error.is_some()) {
        _ if all.is_empty() => {
            (format!("{name} does not resolve"), "give it an A or AAAA record with the address of a host")
        }
        Some(it) => (
            format!("{} of {name} does not lead to this fleet", it.address),
            "correct that record, or open port 80; hosts listen once a route is deployed",
        ),
        None => return Ok(()),
    };
    Err(CliError::new(Exit::Failed, message).hint(hint))
}

async fn requests_of(
    cli: &CliContext<'_>,
    project: &str,
    query: &AccessLogQuery,
) -> Result<AccessLogDetails, ClientError> {
    match cli.client.access_log_details(project, query).await {
        // The node is older than release 0.28.0, or else the plain request gets the same error.
        Err(ClientError::Api { error, .. }) if error.code == ErrorCode::NotFound => {
            let AccessLogView { requests, silent } = cli.client.access_log(project, query).await?;
            Ok(AccessLogDetails::new(requests.into_iter().map(LoggedRequestDetails::new).collect(), silent))
        }
        log => log,
    }
}

pub(super) async fn ingress(cli: &mut CliContext<'_>, command: IngressCommand) -> Result<(), CliError> {
    match command {
        IngressCommand::Ls(args) => match cli.client.inspect_ingress().await? {
            view if args.quiet => {
                cli.print(&String::from_iter(view.names.iter().map(|it| format!("{}\n", it.name))))
            }
            view => cli.show(args.format, &view, show::names),
        },
        IngressCommand::Set(args) => set(cli, args).await,
        IngressCommand::Check { name, format } => check(cli, &name, format).await,
        IngressCommand::Cert(command) => certificates::run(cli, command).await,
        IngressCommand::Pause { project, page } => {
            let (page, project) = (
                page.as_deref().map(read_text).transpose()?.unwrap_or_default(),
                project_or_own(cli, project).await?,
            );
            cli.client.pause_ingress(&project, &IngressPause { page }).await?;
            cli.print(&format!(
                "the names of {project} are paused until `longshore ingress resume {project}`\n"
            ))
        }
        IngressCommand::Resume { project } => {
            let project = project_or_own(cli, project).await?;
            cli.client.resume_ingress(&project).await?;
            cli.print(&format!("the names of {project} are served\n"))
        }
        IngressCommand::Logs { project, unrouted, tail, format } => {
            let query = AccessLogQuery { tail: Some(tail) };
            let log = if unrouted {
                cli.client.unrouted_requests(&query).await?
            } else {
                let project = project_or_own(cli, project).await?;
                requests_of(cli, &project, &query).await?
            };
            cli.show(format.format, &log, show::requests)?;
            let lacking = || {
                CliError::new(
                    Exit::Partial,
                    format!("the requests through {} are missing: no answer", log.silent.join(", ")),
                )
            };
            log.silent.is_empty().then_some(()).ok_or_else(lacking)
        }
    }
}

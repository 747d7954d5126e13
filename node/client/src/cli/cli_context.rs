//! The context of client commands: a node to talk to, and a terminal.

use std::pin::Pin;

use serde::Serialize;

use super::args::{Format, GlobalArgs};
use super::credentials::Credentials;
use super::error::{CliError, Exit};
use super::remote;
use super::terminal::Terminal;
use longshore_api::client::{Client, Target};
use longshore_api::config::keys::TRACE_VARIABLE;
use longshore_api::config::{SOCKET_NAME, Settings, SystemHost};

/// The context of one client command.
pub(super) struct CliContext<'a> {
    pub(super) client: Client,
    /// More nodes, for commands that take several.
    pub(super) others: Vec<Client>,
    pub(super) terminal: &'a mut Terminal,
    /// Resolves at Ctrl-C, for commands that handle it.
    pub(super) interrupt: super::signals::Interrupt,
}

impl<'a> CliContext<'a> {
    /// Runs `command` against the node that the arguments name.
    pub(super) fn with(
        global: &GlobalArgs,
        terminal: &'a mut Terminal,
        command: impl AsyncFnOnce(&mut CliContext<'a>) -> Result<(), CliError>,
    ) -> Result<(), CliError> {
        Self::with_hosts(global, terminal, false, command)
    }

    /// Like [`with`](Self::with). With `many`, the arguments may name several nodes: `--host` may
    /// be repeated, and may have a list with commas.
    pub(super) fn with_hosts(
        global: &GlobalArgs,
        terminal: &'a mut Terminal,
        many: bool,
        command: impl AsyncFnOnce(&mut CliContext<'a>) -> Result<(), CliError>,
    ) -> Result<(), CliError> {
        let (client, others) = clients(global, terminal, many)?;
        let verbose = global.verbose;
        let result = block_on(async {
            let interrupt = super::signals::interrupt();
            let mut cli = CliContext { client, others, terminal, interrupt };
            if let Some((name, folder)) = &global.implied_project {
                super::project_origin::check_implied(&cli.client, name, folder).await?;
            }
            command(&mut cli).await
        })?;
        result.map_err(|error| match verbose {
            true => error,
            false => CliError { request_id: None, ..error },
        })
    }

    /// Runs `command` against the node of this data folder, whatever context is chosen.
    pub(super) fn of_this_host(
        data_dir: &std::path::Path,
        terminal: &'a mut Terminal,
        command: impl AsyncFnOnce(&mut CliContext<'a>) -> Result<(), CliError>,
    ) -> Result<(), CliError> {
        let client = Client::new(Target::Unix(data_dir.join(SOCKET_NAME)));
        block_on(async {
            let interrupt = super::signals::interrupt();
            command(&mut CliContext { client, others: Vec::new(), terminal, interrupt }).await
        })?
    }

    /// All nodes that the arguments name, in order.
    pub(super) fn clients(&self) -> impl Iterator<Item = &Client> {
        std::iter::once(&self.client).chain(&self.others)
    }

    pub(super) fn print(&mut self, text: &str) -> Result<(), CliError> {
        self.terminal.print(text)
    }

    /// Prints `value` as JSON or as the text from `render`, which is told whether to use colour.
    pub(super) fn show<T: Serialize>(
        &mut self,
        format: Format,
        value: &T,
        render: impl FnOnce(&T, bool) -> String,
    ) -> Result<(), CliError> {
        let text = match format {
            Format::Json => super::output::json(value),
            Format::Table => render(value, self.terminal.stdout_colour),
        };
        self.terminal.print(&text)
    }
}

/// Runs a client command's future on this thread.
pub(super) fn block_on<F: Future>(future: F) -> Result<F::Output, CliError> {
    // Boxed, so that tokio compiles once for all commands.
    let future: Pin<Box<dyn Future<Output = F::Output> + '_>> = Box::pin(future);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime
        .map_err(|error| CliError::new(Exit::Failed, format!("cannot create an event queue: {error}")))?;
    Ok(runtime.block_on(future))
}

/// The node that the arguments name and, with `many`, the other ones.
pub(super) fn clients(
    global: &GlobalArgs,
    terminal: &Terminal,
    many: bool,
) -> Result<(Client, Vec<Client>), CliError> {
    let named = global.hosts(&terminal.variables);
    let hosts: Vec<&str> = match many {
        true => named.iter().flat_map(|list| list.split(',')).collect(),
        false => named.iter().map(String::as_str).collect(),
    };
    let credentials = Credentials::load(&terminal.variables)?;
    // An invalid one counts as none, as in requests.
    let trace = terminal.variables.get(TRACE_VARIABLE).and_then(|text| text.parse().ok());
    let mut clients = hosts.into_iter().map(|host| Ok(remote::client(host, &credentials)?.with_trace(trace)));
    let Some(first) = clients.next() else {
        let client = match remote::chosen(global, &terminal.variables)? {
            Some(context) => context.client(&terminal.variables)?,
            None => credentials.client_of(own_node(global, terminal)?)?,
        };
        return Ok((client.with_trace(trace), Vec::new()));
    };
    let (first, others) = (first?, clients.collect::<Result<Vec<_>, CliError>>()?);
    match many || others.is_empty() {
        true => Ok((first, others)),
        false => Err(CliError::new(Exit::Usage, "this command talks to one node: give --host once")),
    }
}

/// The node whose data folder the arguments or the configuration name.
fn own_node(global: &GlobalArgs, terminal: &Terminal) -> Result<Target, CliError> {
    let data_dir = Settings::data_dir(
        global.data_dir.as_deref(),
        &terminal.variables,
        global.config_path(&terminal.variables).as_deref(),
        &SystemHost,
    )?;
    Ok(Target::Unix(data_dir.join(SOCKET_NAME)))
}

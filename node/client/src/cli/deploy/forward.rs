//! `longshore forward`: listens on this machine, and carries each connection to a port of a service.

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;

use clap::Args;
use data_encoding::BASE64;
use futures_util::stream::{self, FuturesUnordered, StreamExt};
use longshore_api::client::{Client, Watch};
use longshore_api::types::{ForwardRequest, InputView, OutputView};
use longshore_core::Runtime;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;

use super::short_forms::{means_a_project, running_container};
use crate::cli::cli_context::CliContext;
use crate::cli::error::{CliError, Exit};
use crate::cli::output::printable;
use crate::cli::project_source::take_project;
use crate::cli::signals;
use crate::cli::streams::with_list_hint;

/// Most open connections. Further ones wait in the listeners' queues.
const CONNECTIONS_MAX: usize = 64;
/// Most pieces of a connection that wait to be sent, and the size of one.
const PIECES_AHEAD: usize = 4;
const PIECE_BYTES: usize = 32 << 10;
/// Pause after a failed `accept`, which would fail again at once without free file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(200);

#[derive(Debug, Args)]
pub(in crate::cli) struct ForwardArgs {
    /// A service of this folder's project, a project and then its service, or a container
    name: String,
    /// A port in the container, with another port for this machine before it; :PORT takes a free one
    #[arg(required = true, value_name = "[LOCAL:]PORT")]
    ports: Vec<String>,
    /// Address to listen on; every client that connects uses the service with your rights
    #[arg(long, value_name = "IP", default_value_t = Ipv4Addr::LOCALHOST.into())]
    address: IpAddr,
    /// Which container of the service, from 1 [default: a healthy one]
    #[arg(long, value_name = "N")]
    index: Option<u32>,
    /// Only containers on this node
    #[arg(long, value_name = "NODE")]
    on: Option<String>,
}

/// A port of this machine, and the port in the container that it leads to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct PortPair {
    /// `None`: that of `--address`.
    address: Option<IpAddr>,
    /// 0: any free one.
    local: u16,
    remote: u16,
}

/// Reads `PORT`, `LOCAL:PORT` or `ADDRESS:LOCAL:PORT`. An empty `LOCAL` means any free port.
fn parse_ports(text: &str) -> Result<PortPair, CliError> {
    let numbers = text.strip_suffix("/tcp").unwrap_or(text);
    let (local, remote) = numbers.rsplit_once(':').unwrap_or((numbers, numbers));
    let (address, local) = match local.rsplit_once(':') {
        Some((address, local)) => (address.trim_matches(['[', ']']).parse().map(Some), local),
        None => (Ok(None), local),
    };
    let local = if local.is_empty() { Ok(0) } else { local.parse() };

    match (address, local, remote.parse()) {
        (Ok(address), Ok(local), Ok(remote @ 1..)) => Ok(PortPair { address, local, remote }),
        _ => Err(CliError::new(Exit::Usage, format!("{text:?} is not a TCP port from 1 to 65535")).hint(
            "write one such as 5432, or 15432:5432 or 127.0.0.1:15432:5432 for another port on this machine",
        )),
    }
}

/// Where connections go.
struct Destination {
    client: Client,
    /// `None`: `name` is a container.
    project: Option<String>,
    name: String,
    index: Option<u32>,
    on: Option<String>,
}

impl Destination {
    /// Opens a connection to the container, and returns its output. `input`: the bytes for it.
    /// Chooses a service's container anew each time, so that the forward outlasts deploys and
    /// failovers.
    async fn connect(
        &self,
        mut request: ForwardRequest,
        input: mpsc::Receiver<InputView>,
    ) -> Result<Watch<OutputView>, CliError> {
        let mut name = self.name.clone();
        request.on = self.on.clone();
        if let Some(project) = &self.project {
            let view = self.client.last_known_project(project).await?;
            let container = running_container(&view, &self.name, self.index, self.on.as_deref())?;
            name = container.name.clone();
            request.on = Some(container.node.clone());
        }
        let input = stream::unfold(input, |mut input| async move { Some((input.recv().await?, input)) });
        Ok(self.client.forward(&name, &request, input).await?)
    }

    /// Fails as a connection would without the rights or a container. The service notices nothing.
    async fn check(&self, port: u16) -> Result<(), CliError> {
        let mut request = ForwardRequest::new(port);
        request.dry_run = true;
        let (_, no_input) = mpsc::channel(1);
        self.connect(request, no_input).await.map(drop).map_err(with_list_hint)
    }

    /// Carries one local connection to `port` of the container, until it ends.
    async fn carry(&self, mut local: TcpStream, port: u16) -> Result<(), CliError> {
        let _ = local.set_nodelay(true);
        let (sender, input) = mpsc::channel(PIECES_AHEAD);
        let carried = async {
            let output = self.connect(ForwardRequest::new(port), input).await?;
            let (reader, writer) = local.split();
            relay(reader, sender, output, writer).await
        };

        let ended = carried.await;
        if ended.is_err() {
            // A reset, so that the program does not take a cut reply for a whole one.
            let _ = rustix::net::sockopt::set_socket_linger(&local, Some(Duration::ZERO));
        }
        ended
    }
}

/// Copies bytes in both directions. Ends with the container's stream, or when the local program has
/// gone.
async fn relay(
    reader: impl AsyncRead + Unpin,
    sender: mpsc::Sender<InputView>,
    output: Watch<OutputView>,
    writer: impl AsyncWrite + Unpin,
) -> Result<(), CliError> {
    let mut receiving = std::pin::pin!(receive(output, writer));
    tokio::select! {
        biased;
        ended = &mut receiving => ended,
        // A program that has finished sending may still wait for the reply.
        sent = send(reader, sender) => if sent.is_ok() { receiving.await } else { Ok(()) },
    }
}

/// Copies the local program's bytes to the container.
async fn send(mut reader: impl AsyncRead + Unpin, sender: mpsc::Sender<InputView>) -> io::Result<()> {
    let mut buffer = vec![0; PIECE_BYTES];
    loop {
        let length = reader.read(&mut buffer).await?;
        let piece = InputView::Data { data: BASE64.encode(&buffer[..length]) };
        if length == 0 || sender.send(piece).await.is_err() {
            return Ok(());
        }
    }
}

/// Copies the container's bytes to the local program. An empty piece marks their regular end.
async fn receive(mut output: Watch<OutputView>, mut writer: impl AsyncWrite + Unpin) -> Result<(), CliError> {
    let failed = |why: &str| CliError::new(Exit::Failed, why);
    let mut is_complete = false;
    while let Some(next) = output.next().await? {
        let data = match next {
            OutputView::Piece { data, .. } => data,
            OutputView::Lost { why, .. } => return Err(failed(&why)),
            OutputView::Exit { .. } => continue,
        };

        let bytes = BASE64.decode(data.as_bytes()).map_err(|_| failed("the node sent unreadable data"))?;
        is_complete = bytes.is_empty();
        let written = if is_complete { writer.shutdown().await } else { writer.write_all(&bytes).await };
        if written.is_err() {
            // The local program has gone.
            return Ok(());
        }
    }
    if is_complete { Ok(()) } else { Err(failed("the node has ended the connection")) }
}

/// Returns the listener with its real address, which has a port even if `address` has none.
/// `remote` is only for the hint.
async fn listen(address: SocketAddr, remote: u16) -> Result<(TcpListener, SocketAddr), CliError> {
    let bound = TcpListener::bind(address)
        .await
        .and_then(|listener| listener.local_addr().map(|address| (listener, address)));
    bound.map_err(|error| {
        let hint = match error.kind() {
            io::ErrorKind::AddrNotAvailable => "name an address of this machine".to_owned(),
            _ => {
                format!("write :{remote} for any free port on this machine, or LOCAL:{remote} to choose one")
            }
        };
        CliError::new(Exit::Failed, format!("cannot listen on {address}: {error}")).hint(hint)
    })
}

/// Reads the container, or the project and its service, from the start of the line. Leaves only the
/// ports in `args.ports`.
async fn destination(cli: &mut CliContext<'_>, args: &mut ForwardArgs) -> Result<Destination, CliError> {
    let mut name = args.name.clone();
    let mut project = None;
    if args.index.is_some() || means_a_project(cli, Some(&name)).await? {
        // After a project's name, clap has taken the service for the first port.
        args.ports.insert(0, name);
        let own = take_project(cli, &mut args.ports).await?;
        if args.ports.len() < 2 {
            return Err(CliError::new(
                Exit::Usage,
                format!("{own} is a project; name its service and a port"),
            )
            .hint(format!("`longshore ls {own}` lists its services")));
        }
        name = args.ports.remove(0);
        project = Some(own);
    }
    Ok(Destination { client: cli.client.clone(), project, name, index: args.index, on: args.on.clone() })
}

/// `longshore forward`: listens on the local ports, and carries each connection to the container,
/// until Ctrl-C.
pub(in crate::cli) async fn forward(cli: &mut CliContext<'_>, mut args: ForwardArgs) -> Result<(), CliError> {
    let destination = destination(cli, &mut args).await?;
    let name = &destination.name;
    // In `forward PROJECT SERVICE PORT` with an unknown project, the service is left among the
    // ports.
    let names_a_service = args.ports.len() > 1 && parse_ports(&args.ports[0]).is_err();
    if names_a_service && destination.project.is_none() {
        return Err(CliError::new(Exit::Failed, format!("there is no project {name:?}")).hint("longshore ls"));
    }
    let pairs: Vec<PortPair> = args.ports.iter().map(|text| parse_ports(text)).collect::<Result<_, _>>()?;
    // A dry run, so that missing rights or a missing container show before any port is opened.
    destination.check(pairs[0].remote).await?;

    // Each listener becomes a stream of connections, paired with their port in the container.
    let mut listeners = Vec::new();
    let mut lines = String::new();
    let mut is_public = false;
    for PortPair { address, local, remote } in pairs {
        let (listener, address) =
            listen(SocketAddr::new(address.unwrap_or(args.address), local), remote).await?;
        is_public |= !address.ip().is_loopback();
        lines += &format!("{address} -> {name}:{remote}\n");
        listeners
            .push(stream::poll_fn(move |cx| listener.poll_accept(cx).map(|local| Some((local, remote)))));
    }
    if is_public {
        let warning = format!("warning: other machines can use {name} with your rights\n");
        cli.terminal.report(&warning);
    }
    cli.print(&lines)?;
    cli.terminal.report("forwarding until Ctrl-C\n");

    let mut accepted = stream::select_all(listeners);
    let mut open = FuturesUnordered::new();
    let mut stop = std::pin::pin!(signals::stop_requested());
    loop {
        tokio::select! {
            biased;
            _ = &mut stop => return Err(CliError::quiet(Exit::Interrupted)),
            Some(ended) = open.next() => report_end(cli, name, ended)?,
            Some((local, port)) = accepted.next(), if open.len() < CONNECTIONS_MAX => match local {
                Ok((local, _)) => open.push(destination.carry(local, port)),
                Err(error) => {
                    cli.terminal.report(&format!("cannot accept a connection: {error}\n"));
                    Runtime::sleep(ACCEPT_PAUSE).await;
                }
            },
        }
    }
}

/// A failed connection ends the command only if the user has lost the right to it.
fn report_end(cli: &mut CliContext<'_>, name: &str, ended: Result<(), CliError>) -> Result<(), CliError> {
    match ended {
        Err(error) if error.exit != Exit::Denied => {
            cli.terminal.report(&format!("a connection to {name} failed: {}\n", printable(&error.message)));
            Ok(())
        }
        ended => ended,
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn ports_are_written_as_in_a_compose_file() {
        for (text, local) in [("5432", 5432), ("15432:5432", 15432), (":5432", 0), ("0:5432/tcp", 0)] {
            assert_eq!(
                parse_ports(text).ok(),
                Some(PortPair { address: None, local, remote: 5432 }),
                "{text}"
            );
        }
        let with_address = [
            ("127.0.0.1:15433:5432", "127.0.0.1", 15433),
            ("127.0.0.2::5432", "127.0.0.2", 0),
            ("[::1]:1:5432", "::1", 1),
        ];
        for (text, address, local) in with_address {
            let address = address.parse().ok();
            assert_eq!(parse_ports(text).ok(), Some(PortPair { address, local, remote: 5432 }), "{text}");
        }
        for text in ["", ":", "0", "80:0", "80:", "65536", "53/udp", "db", "1:2:3", "80-82"] {
            assert!(parse_ports(text).is_err_and(|error| error.exit == Exit::Usage), "{text}");
        }
    }

    proptest! {
        #[test]
        fn no_text_gives_the_port_0_of_a_container(text in "[0-9:/a-zé+-]{0,12}") {
            prop_assert!(!parse_ports(&text).is_ok_and(|pair| pair.remote == 0));
        }
    }
}

//! Shows the output of containers, and of commands in them.

use std::collections::BTreeMap;
use std::time::Duration;

use clap::Args;
use data_encoding::BASE64;

use super::cli_context::CliContext;
use super::error::{CliError, Exit};
use super::escapes::Tamer;
use super::since::{parse_since, whole_seconds};
use longshore_api::client::Watch;
use longshore_api::types::{LogsQuery, OutputStream, OutputView};

/// Colours of prefixes, used in turn. All are readable on dark and light backgrounds (ANSI 36, 33,
/// 32, 35, 34, 31).
const COLOURS: [u8; 6] = [36, 33, 32, 35, 34, 31];
/// Maximum size of a line that is held back until it ends.
const LINE_BYTES_MAX: usize = 64 << 10;

#[derive(Debug, Args)]
pub(super) struct LogsArgs {
    /// Name or id of a container, or of a service to show all its containers
    name: String,
    #[command(flatten)]
    options: LogOptions,
}

#[derive(Debug, Args)]
pub(super) struct LogOptions {
    /// Keep showing new output
    #[arg(long, short)]
    follow: bool,
    /// Show only the last N lines of each container
    #[arg(long, short = 'n', value_name = "N")]
    tail: Option<u32>,
    /// Show only output from within a duration, or since a time such as 2026-03-01T14:00:00Z
    #[arg(long, value_name = "TIME", value_parser = parse_since)]
    since: Option<Duration>,
    /// Show the time of each line
    #[arg(long, short)]
    timestamps: bool,
    /// Only containers on this node
    #[arg(long, value_name = "NODE")]
    on: Option<String>,
    /// Do not show the container's name before each line
    #[arg(long)]
    pub(super) no_prefix: bool,
}

impl LogOptions {
    pub(super) fn query(&self) -> LogsQuery {
        LogsQuery {
            follow: self.follow,
            tail: self.tail,
            since_ms: None,
            last_s: self.since.map(whole_seconds),
            timestamps: self.timestamps,
            on: self.on.clone(),
        }
    }
}

pub(super) async fn logs(cli: &mut CliContext<'_>, args: LogsArgs) -> Result<(), CliError> {
    logs_of(cli, args.name, args.options).await
}

pub(super) async fn logs_of(
    cli: &mut CliContext<'_>,
    name: String,
    args: LogOptions,
) -> Result<(), CliError> {
    let watch = cli.client.logs(&name, &args.query()).await.map_err(with_list_hint)?;
    print_logs(cli, name, &args, watch).await
}

pub(super) async fn print_logs(
    cli: &mut CliContext<'_>,
    name: String,
    args: &LogOptions,
    watch: Watch<OutputView>,
) -> Result<(), CliError> {
    let mut printer = Printer::of_logs((!args.no_prefix).then_some(name), cli.terminal.stdout_colour);
    match show(cli, watch, &mut printer).await? {
        StreamEnd::All | StreamEnd::Exit(_) => Ok(()),
        StreamEnd::Interrupted => Err(CliError::quiet(Exit::Interrupted)),
        StreamEnd::Lost(why) => {
            Err(CliError::new(Exit::Partial, format!("the output is not complete: {why}")))
        }
    }
}

/// The result of this command, given how the process in the container has ended.
pub(super) fn ended(cli: &mut CliContext<'_>, end: StreamEnd) -> Result<(), CliError> {
    match end {
        StreamEnd::Exit(0) => Ok(()),
        StreamEnd::Exit(code) => Err(CliError::quiet(Exit::Command(u8::try_from(code).unwrap_or(u8::MAX)))),
        StreamEnd::Interrupted => {
            cli.terminal.report("Interrupted; the command goes on in the container.\n");
            Err(CliError::quiet(Exit::Interrupted))
        }
        StreamEnd::Lost(why) => Err(CliError::new(Exit::Failed, why)),
        StreamEnd::All => {
            let message = "lost the connection to the command; it may go on in the container";
            Err(CliError::new(Exit::Failed, message))
        }
    }
}

/// Removes a leading `--`, which clap leaves in the command.
pub(super) fn without_dashes(mut command: Vec<String>) -> Vec<String> {
    if command.first().is_some_and(|word| word == "--") {
        command.remove(0);
    }
    command
}

pub(super) fn with_list_hint(error: impl Into<CliError>) -> CliError {
    error.into().or_hint("`longshore ps` lists the containers")
}

pub(super) enum StreamEnd {
    All,
    Exit(i64),
    Interrupted,
    /// Some output is missing.
    Lost(String),
}

pub(super) async fn show(
    cli: &mut CliContext<'_>,
    mut watch: Watch<OutputView>,
    printer: &mut Printer,
) -> Result<StreamEnd, CliError> {
    let mut end = StreamEnd::All;
    loop {
        let next = tokio::select! {
            biased;
            () = &mut cli.interrupt => {
                end = StreamEnd::Interrupted;
                break;
            }
            next = watch.next() => next?,
        };
        match next {
            Some(OutputView::Piece { node, container, stream, data }) => {
                printer.print(cli, &node, &container, stream, &data)?;
            }
            Some(OutputView::Exit { code }) => end = StreamEnd::Exit(code),
            Some(OutputView::Lost { node, container, why }) => {
                end = StreamEnd::Lost(format!("{container} on {node}: {why}"));
            }
            None => break,
        }
    }
    printer.finish(cli)?;
    Ok(end)
}

fn write(cli: &mut CliContext<'_>, stream: OutputStream, bytes: &[u8]) -> Result<(), CliError> {
    match stream {
        OutputStream::Stdout => cli.terminal.print_bytes(bytes),
        OutputStream::Stderr => {
            cli.terminal.report_bytes(bytes);
            Ok(())
        }
    }
}

enum Prefixes {
    Never,
    /// For each container whose name is not exactly the requested one: the name then stands for
    /// several containers.
    Several {
        exact: String,
    },
}

/// Collects output into lines and puts the container's name before each, so that lines of several
/// containers do not mix.
pub(super) struct Printer {
    prefixes: Prefixes,
    only: Option<OutputStream>,
    /// The user has started the process, which may steer the terminal.
    is_raw: bool,
    colour: bool,
    known: BTreeMap<(String, String), usize>,
    lines: BTreeMap<(String, String, bool), Vec<u8>>,
    /// For standard output and standard error.
    tamers: [Tamer; 2],
}

impl Printer {
    /// Passes output on unchanged. With `only`, drops the other stream.
    pub(super) fn only(only: Option<OutputStream>) -> Self {
        Self { only, is_raw: true, ..Self::new(Prefixes::Never, false) }
    }

    /// With `asked`, the name that the user has typed, each other container's lines get a prefix.
    pub(super) fn of_logs(asked: Option<String>, colour: bool) -> Self {
        Self::new(asked.map_or(Prefixes::Never, |exact| Prefixes::Several { exact }), colour)
    }

    fn new(prefixes: Prefixes, colour: bool) -> Self {
        Self {
            prefixes,
            only: None,
            is_raw: false,
            colour,
            known: BTreeMap::new(),
            lines: BTreeMap::new(),
            tamers: Default::default(),
        }
    }

    /// Prints what it can of a piece. `data` is in base64.
    pub(super) fn print(
        &mut self,
        cli: &mut CliContext<'_>,
        node: &str,
        container: &str,
        stream: OutputStream,
        data: &str,
    ) -> Result<(), CliError> {
        let bytes = BASE64.decode(data.as_bytes()).map_err(|error| {
            CliError::new(Exit::Failed, format!("the node sent output that cannot be read: {error}"))
        })?;
        for (stream, text) in self.take(node, container, stream, &bytes) {
            self.pass(cli, stream, &text)?;
        }
        Ok(())
    }

    /// Prints all that was held back.
    pub(super) fn finish(&mut self, cli: &mut CliContext<'_>) -> Result<(), CliError> {
        for (stream, text) in self.rest() {
            self.pass(cli, stream, &text)?;
        }
        let tamers = std::mem::take(&mut self.tamers);
        for (stream, tamer) in [OutputStream::Stdout, OutputStream::Stderr].into_iter().zip(tamers) {
            write(cli, stream, tamer.finish().as_bytes())?;
        }
        Ok(())
    }

    fn pass(&mut self, cli: &mut CliContext<'_>, stream: OutputStream, text: &[u8]) -> Result<(), CliError> {
        let (is_terminal, tamer) = match stream {
            OutputStream::Stdout => (cli.terminal.stdout_is_terminal, &mut self.tamers[0]),
            OutputStream::Stderr => (cli.terminal.stderr_is_terminal, &mut self.tamers[1]),
        };
        if is_terminal && !self.is_raw {
            write(cli, stream, tamer.pass(text).as_bytes())
        } else {
            write(cli, stream, text)
        }
    }

    fn prefix(&mut self, node: &str, container: &str) -> String {
        match &self.prefixes {
            Prefixes::Several { exact } if exact != container => {}
            _ => return String::new(),
        }
        let next = self.known.len();
        let number = *self.known.entry((node.to_owned(), container.to_owned())).or_insert(next);
        let name = format!("{container}@{node}");
        match self.colour {
            true => format!("\u{1b}[{}m{name} |\u{1b}[0m ", COLOURS[number % COLOURS.len()]),
            false => format!("{name} | "),
        }
    }

    /// Takes output, and returns what can be written now.
    fn take(
        &mut self,
        node: &str,
        container: &str,
        stream: OutputStream,
        bytes: &[u8],
    ) -> Vec<(OutputStream, Vec<u8>)> {
        if self.only.is_some_and(|only| only != stream) {
            return Vec::new();
        }
        let prefix = self.prefix(node, container);
        if prefix.is_empty() {
            return vec![(stream, bytes.to_vec())];
        }
        let key = (node.to_owned(), container.to_owned(), stream == OutputStream::Stderr);
        let waiting = self.lines.entry(key).or_default();
        waiting.extend_from_slice(bytes);
        let mut out = Vec::new();
        while let Some(end) = waiting.iter().position(|byte| *byte == b'\n') {
            let line: Vec<u8> = waiting.drain(..=end).collect();
            out.extend_from_slice(prefix.as_bytes());
            out.extend_from_slice(&line);
        }
        if waiting.len() > LINE_BYTES_MAX {
            out.extend_from_slice(prefix.as_bytes());
            out.append(waiting);
            out.push(b'\n');
        }
        if out.is_empty() { Vec::new() } else { vec![(stream, out)] }
    }

    /// The last lines, which had no line end.
    fn rest(&mut self) -> Vec<(OutputStream, Vec<u8>)> {
        let lines = std::mem::take(&mut self.lines);
        let mut rest = Vec::new();
        for ((node, container, is_stderr), line) in lines.into_iter().filter(|(_, line)| !line.is_empty()) {
            let stream = if is_stderr { OutputStream::Stderr } else { OutputStream::Stdout };
            rest.push((stream, [self.prefix(&node, &container).into_bytes(), line, vec![b'\n']].concat()));
        }
        rest
    }
}

/// As with Docker, a name without a value copies the variable from this environment, if it is set.
pub(super) fn with_values(cli: &CliContext<'_>, given: Vec<String>) -> Vec<String> {
    let variable = |text: String| match cli.terminal.variables.get(&text) {
        Some(value) if !text.contains('=') => format!("{text}={value}"),
        _ => text,
    };
    given.into_iter().map(variable).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_of_several_containers_are_not_mixed() {
        let mut printer = Printer::new(Prefixes::Several { exact: "web".into() }, false);
        let mut written = String::new();
        let mut take = |node: &str, container: &str, text: &str| {
            for (_, bytes) in printer.take(node, container, OutputStream::Stdout, text.as_bytes()) {
                written += std::str::from_utf8(&bytes).unwrap();
            }
        };
        take("a", "web.1", "one\ntw");
        take("b", "web.2", "uno\n");
        take("a", "web.1", "o\nlast");
        for (_, bytes) in printer.rest() {
            written += std::str::from_utf8(&bytes).unwrap();
        }
        assert_eq!(written, "web.1@a | one\nweb.2@b | uno\nweb.1@a | two\nweb.1@a | last\n");
    }

    #[test]
    fn exact_name_has_no_prefix_and_several_containers_have_own_colours() {
        let mut one = Printer::new(Prefixes::Several { exact: "web".into() }, true);
        assert_eq!(one.take("a", "web", OutputStream::Stderr, b"x"), [(OutputStream::Stderr, b"x".to_vec())]);
        let first = one.prefix("a", "web.1");
        let second = one.prefix("b", "web.1");
        assert!(first.contains("[36m") && second.contains("[33m") && first == one.prefix("a", "web.1"));
        let long = vec![b'x'; LINE_BYTES_MAX + 1];
        let (_, cut) = one.take("a", "web.1", OutputStream::Stdout, &long).pop().unwrap();
        assert!(cut.ends_with(b"x\n"), "a line without an end is not kept back for ever");
    }
}

//! `longshore completions SHELL`, and the completions that the shell requests on TAB.
//!
//! The script calls this program for every completion, so that it can offer the current names of
//! nodes, groups, operations, tokens, users, images and zones. The running node has
//! [`ANSWER_LIMIT`] to answer.
//! Must never: print anything else, or block the prompt. If the node does not answer, no names are
//! offered.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use clap::builder::ValueHint;
use clap::{Arg, ColorChoice, Command, CommandFactory, Subcommand};
use clap_complete::CompleteEnv;
use clap_complete::engine::{ArgValueCompleter, CompletionCandidate};
use clap_complete::env::{Bash, Elvish, EnvCompleter, Fish, Powershell, Zsh};

use longshore_model::image::ImageReference;

use super::args::{ColourChoice, GlobalArgs};
use super::cli_context;
use super::command::{Cli, CompletionsArgs, Shell};
use super::docker_verbs::DockerVerb;
use super::error::{CliError, Exit};
use super::terminal::Terminal;
use super::{api, output};
use longshore_api::client::Client;
use longshore_api::client::ClientError;
use longshore_api::timer::within;
use longshore_api::types::{
    ContainerView, EngineView, GroupQuery, OperationQuery, OperationState, OperationView, RunView, UserView,
};

/// Set by the script when it asks for completions.
const VARIABLE: &str = "LONGSHORE_COMPLETE";

/// Time limit for the node's answer.
pub(super) const ANSWER_LIMIT: Duration = Duration::from_millis(300);

/// By default bash ends a word at a colon, and so could not complete the tag of an image.
const BASH_WORDS: &str = "COMP_WORDBREAKS=\"${COMP_WORDBREAKS//:/}\"\n";

/// Maximum number of operations to request, the newest first.
const OPERATIONS_MAX: u32 = 100;

impl Shell {
    fn completer(self) -> &'static dyn EnvCompleter {
        match self {
            Self::Bash => &Bash,
            Self::Zsh => &Zsh,
            Self::Fish => &Fish,
            Self::Powershell => &Powershell,
            Self::Elvish => &Elvish,
        }
    }
}

/// Prints the script with which the shell calls this program for completions.
pub(super) fn completions(args: &CompletionsArgs, terminal: &mut Terminal) -> Result<(), CliError> {
    let program = std::env::args_os().next().unwrap_or_default();
    let script = script(args.shell.completer(), PathBuf::from(program), std::env::current_dir().ok());
    let script = script
        .map_err(|error| CliError::new(Exit::Failed, format!("cannot generate the script: {error}")))?;
    terminal.print_bytes(&script)
}

/// A program that was called by its bare name is on the PATH, and keeps that name in the script.
/// Any other gets its absolute path.
fn script(shell: &dyn EnvCompleter, program: PathBuf, here: Option<PathBuf>) -> std::io::Result<Vec<u8>> {
    let program = match here {
        Some(here) if program.components().count() > 1 => here.join(program),
        _ => program,
    };
    let mut script = Vec::new();
    if shell.is("bash") {
        script.extend_from_slice(BASH_WORDS.as_bytes());
    }
    shell.write_registration(VARIABLE, "longshore", "longshore", &program.to_string_lossy(), &mut script)?;
    Ok(script)
}

/// Answers a completion request, if the shell has started this process for one. Must be called
/// before anything else.
pub(super) fn handle_request() -> Option<ExitCode> {
    let words: Vec<OsString> = std::env::args_os().collect();
    let asker = NodeCandidates { global: global_args(&words), limit: ANSWER_LIMIT };
    let completed = CompleteEnv::with_factory(|| command(Arc::new(asker.clone())))
        .var(VARIABLE)
        .try_complete(words, std::env::current_dir().ok().as_deref());
    match completed {
        Ok(false) => None,
        Ok(true) => Some(ExitCode::SUCCESS),
        // The shell discards this message. It is for people who set the variable by hand.
        Err(error) => {
            let _ = error.print();
            Some(ExitCode::from(Exit::Usage.code()))
        }
    }
}

/// The kinds of names that can be completed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum CompletionKind {
    Nodes,
    Zones,
    Capabilities,
    Groups,
    Tokens,
    Images,
    /// Containers and runs.
    Containers,
    Projects,
    Secrets,
    Registries,
    Users,
    Roles,
    /// Roles that the fleet has defined.
    CustomRoles,
    AccessTokens,
    Operations(OperationFilter),
    /// Endpoints of the HTTP API. These need no node.
    Endpoints,
}

/// The operations that a command accepts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum OperationFilter {
    All,
    UnderWay,
    /// Some part failed or was cancelled.
    Retriable,
}

impl OperationFilter {
    fn has(self, state: OperationState) -> bool {
        match self {
            Self::All => true,
            Self::UnderWay => !state.is_terminal(),
            Self::Retriable => state.is_terminal() && state != OperationState::Succeeded,
        }
    }
}

impl CompletionKind {
    /// The kind of names for an argument, found by its command and value name.
    fn of(path: &[String], value_name: &str) -> Option<Self> {
        let mut path: Vec<&str> = path.iter().map(String::as_str).collect();
        if path.first().is_some_and(|name| *name == "logs" || DockerVerb::has_subcommand(name)) {
            path.insert(0, "op");
        }
        match (path.as_slice(), value_name) {
            (["join" | "init" | "serve" | "sim" | "launch", ..], _) => None,
            (_, "NODE") => Some(Self::Nodes),
            (_, "GROUP") => Some(Self::Groups),
            (["token", ..], "ID") => Some(Self::Tokens),
            (["op", "cancel" | "wait" | "watch"], "ID") => Some(Self::Operations(OperationFilter::UnderWay)),
            (["op", "retry"], "ID") => Some(Self::Operations(OperationFilter::Retriable)),
            (["op", ..], "ID") => Some(Self::Operations(OperationFilter::All)),
            (["op", ..], "IMAGE") => Some(Self::Images),
            (["op", "stop" | "start" | "restart" | "rm" | "exec" | "logs"], "NAME" | "CONTAINER") => {
                Some(Self::Containers)
            }
            (_, "PROJECT" | "POINT|PROJECT") => Some(Self::Projects),
            (["secret", ..], "NAME") => Some(Self::Secrets),
            (["logout"], "REGISTRY") => Some(Self::Registries),
            (["access", "token", ..], "ID") => Some(Self::AccessTokens),
            (["access", "can"], "CONTAINER") => Some(Self::Containers),
            (["access", "role", ..], "ROLE") => Some(Self::CustomRoles),
            (["access", ..], "ROLE") => Some(Self::Roles),
            (["access" | "audit", ..], "USER") => Some(Self::Users),
            (["op", ..], "ZONE") => Some(Self::Zones),
            (["op", ..], "CAPABILITY") => Some(Self::Capabilities),
            (["api"], "METHOD|PATH" | "PATH") => Some(Self::Endpoints),
            _ => None,
        }
    }
}

/// A name, and a description for shells that show one.
type Candidate = (String, Option<String>);

/// A source of names.
pub(super) trait CandidateSource: Send + Sync {
    /// All names of a kind, in the order of display. Empty after any failure.
    fn ask(&self, names: CompletionKind) -> Vec<Candidate>;
}

/// The root command, with completers for its arguments.
pub(super) fn command(asker: Arc<dyn CandidateSource>) -> Command {
    completed(Cli::command().color(ColorChoice::Never), &[], &asker)
}

fn completed(command: Command, path: &[String], asker: &Arc<dyn CandidateSource>) -> Command {
    let command = command.mut_args(|arg| completed_arg(arg, path, asker));
    command.mut_subcommands(|inner| {
        let path = [path, &[inner.get_name().to_owned()]].concat();
        completed(inner, &path, asker)
    })
}

fn completed_arg(arg: Arg, path: &[String], asker: &Arc<dyn CandidateSource>) -> Arg {
    let value_name = arg.get_value_names().and_then(|names| names.first()).map(ToString::to_string);
    // A positional argument without a value name is called by its field's name.
    let value_name = value_name.unwrap_or_else(|| arg.get_id().as_str().to_ascii_uppercase());
    if let Some(names) = CompletionKind::of(path, &value_name) {
        let asker = Arc::clone(asker);
        return arg.add(ArgValueCompleter::new(move |current: &std::ffi::OsStr| {
            let Some(current) = current.to_str() else { return Vec::new() };
            let named = asker.ask(names).into_iter().filter(|(name, _)| name.starts_with(current));
            named.map(|(name, word)| CompletionCandidate::new(name).help(word.map(Into::into))).collect()
        }));
    }
    match value_name.as_str() {
        "DIR" => arg.value_hint(ValueHint::DirPath),
        "FILE" => arg.value_hint(ValueHint::FilePath),
        "URL|PATH" => arg.value_hint(ValueHint::AnyPath),
        _ => arg,
    }
}

/// The global options among the words typed so far. clap cannot parse these, since the command is
/// incomplete.
pub(super) fn global_args(words: &[OsString]) -> GlobalArgs {
    let words: Vec<&str> = words.iter().map(|word| word.to_str().unwrap_or_default()).collect();
    let values = |flag: &str| {
        let next = words.windows(2).filter(|pair| pair[0] == flag).map(|pair| pair[1].to_owned());
        let joined =
            words.iter().filter_map(|word| word.strip_prefix(flag)?.strip_prefix('=').map(str::to_owned));
        next.chain(joined).collect::<Vec<_>>()
    };
    GlobalArgs {
        host: values("--host"),
        fleet_context: values("--context").pop(),
        is_for_this_host: false,
        data_dir: values("--data-dir").pop(),
        config: values("--config").pop().map(PathBuf::from),
        implied_project: None,
        color: ColourChoice::Never,
        verbose: false,
    }
}

/// Names from the node that the global options select.
#[derive(Debug, Clone)]
pub(super) struct NodeCandidates {
    pub(super) global: GlobalArgs,
    /// Time limit for the answer.
    pub(super) limit: Duration,
}

impl CandidateSource for NodeCandidates {
    fn ask(&self, names: CompletionKind) -> Vec<Candidate> {
        if names == CompletionKind::Endpoints {
            // Up to the first path parameter.
            let begins = |(path, _): (String, _)| path.split('{').next().unwrap_or_default().to_owned();
            let begins: BTreeSet<String> = api::endpoints().into_iter().map(begins).collect();
            return begins.into_iter().map(|path| (path, None)).collect();
        }
        let Ok((client, _)) = cli_context::clients(&self.global, &Terminal::system(), true) else {
            return Vec::new();
        };
        let Ok(runtime) = tokio::runtime::Builder::new_current_thread().enable_all().build() else {
            return Vec::new();
        };
        let asked = runtime.block_on(async { within(self.limit, names_of(&client, names)).await });
        // Do not wait for a DNS lookup that hangs.
        runtime.shutdown_background();
        asked.and_then(Result::ok).unwrap_or_default()
    }
}

async fn names_of(client: &Client, names: CompletionKind) -> Result<Vec<Candidate>, ClientError> {
    let unique = |names: Vec<String>| {
        let mut seen = BTreeSet::new();
        names.into_iter().filter(|name| seen.insert(name.clone())).map(|name| (name, None)).collect()
    };
    Ok(match names {
        CompletionKind::Nodes => {
            let nodes = client.list_nodes().await?.nodes.into_iter();
            nodes
                .map(|node| (node.name, Some(format!("{}, {}", node.id, output::node_state(node.state).0))))
                .collect()
        }
        CompletionKind::Zones => {
            unique(client.list_nodes().await?.nodes.into_iter().filter_map(|node| node.zone).collect())
        }
        CompletionKind::Capabilities => {
            let capabilities =
                client.list_nodes().await?.nodes.into_iter().flat_map(|node| match node.engine {
                    EngineView::Ready { capabilities, .. } => capabilities,
                    EngineView::Unavailable { .. } | EngineView::NotConfigured | EngineView::Unknown => {
                        Vec::new()
                    }
                });
            unique(capabilities.collect())
        }
        CompletionKind::Groups => {
            let groups = client.list_groups(GroupQuery { keys: false }).await?.groups.into_iter();
            let word = |leader: Option<String>| leader.map(|leader| format!("led by {leader}"));
            groups.map(|group| (group.placement.group, word(group.placement.leader))).collect()
        }
        CompletionKind::Tokens => {
            client.list_tokens().await?.into_iter().map(|token| (token.id, None)).collect()
        }
        CompletionKind::Operations(which) => {
            let operations = newest(client).await?.into_iter().filter(|operation| which.has(operation.state));
            let word = |operation: &OperationView| {
                let (kind, images) = (&operation.kind, operation.images.join(", "));
                output::one_line(&format!("{kind} of {images}, {}", operation.state.name()))
            };
            operations.map(|operation| (operation.id.clone(), Some(word(&operation)))).collect()
        }
        // First the images that engines have, then those that only operations mention.
        CompletionKind::Images => {
            let there = client.list_images(None).await.unwrap_or_default().images.into_iter();
            let operations = newest(client).await?.into_iter();
            let spoken_of = operations.flat_map(|operation| operation.images);
            unique(there.flat_map(|image| image.tags).chain(spoken_of).map(familiar).collect())
        }
        CompletionKind::Containers => {
            let runs = client.list_runs().await?.into_iter();
            let run = |run: RunView| Some((run.name?, Some(format!("service of {}", run.image))));
            let containers = client.list_containers(None).await?.containers.into_iter();
            let container = |it: ContainerView| (it.name, Some(format!("{} on {}", it.image, it.node)));
            runs.filter_map(run).chain(containers.map(container)).collect()
        }
        CompletionKind::Projects => {
            unique(client.list_projects().await?.into_iter().map(|it| it.name).collect())
        }
        CompletionKind::Secrets => {
            unique(client.list_secrets().await?.into_iter().map(|it| it.name).collect())
        }
        CompletionKind::Registries => {
            let registries = client.list_registries().await?.into_iter();
            registries.map(|registry| (registry.registry, Some(registry.username))).collect()
        }
        CompletionKind::Users => {
            let users = client.list_users().await?.into_iter();
            let roles = |user: &UserView| {
                let roles: Vec<&str> = user.grants.iter().map(|grant| grant.role.as_str()).collect();
                roles.join(", ")
            };
            users.map(|user| (user.name.clone(), Some(roles(&user)))).collect()
        }
        CompletionKind::Roles | CompletionKind::CustomRoles => {
            let roles = client.list_roles().await?.into_iter();
            let roles = roles.filter(|role| names == CompletionKind::Roles || !role.built_in);
            roles.map(|role| (role.name, Some(role.permissions.join(" ")))).collect()
        }
        CompletionKind::AccessTokens => {
            let tokens = client.list_access_tokens().await?.into_iter();
            tokens.map(|token| (token.id, Some(format!("of {}", token.user)))).collect()
        }
        CompletionKind::Endpoints => Vec::new(),
    })
}

/// The short form of an image name, such as `nginx:1.27`.
fn familiar(image: String) -> String {
    image.parse::<ImageReference>().map_or(image, |reference| reference.familiar())
}

async fn newest(client: &Client) -> Result<Vec<OperationView>, ClientError> {
    let query = OperationQuery { limit: Some(OPERATIONS_MAX), ..OperationQuery::default() };
    client.list_operations(&query).await
}

/// For tests: the script for a shell, as it would be printed.
#[cfg(test)]
pub(super) fn script_of(shell: &str, program: &str) -> String {
    let shell = <Shell as clap::ValueEnum>::from_str(shell, false).expect("a shell of ours");
    let script =
        script(shell.completer(), program.into(), Some("/here".into())).expect("writing to memory works");
    String::from_utf8(script).expect("scripts are text")
}

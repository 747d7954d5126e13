//! `longshore hand-back`: removes a project, and puts its data where Docker Compose expects it.
//!
//! The node copies the volumes. Its unit forbids it to write to the user's folders, so this process
//! copies those. Until the last step the fleet's own data counts, so the command can be repeated.

mod destinations;
mod folders;
mod placeholders;
mod sent_files;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use clap::Args;
use longshore_api::client::Client;
use longshore_api::overview::words::bytes;
use longshore_api::types::*;
use longshore_core::{Instant, Runtime};

use self::destinations::Destinations;
use self::folders::{Folder, UsedPath};
use super::detached::FOLDER_TIMEOUT;
use super::remove;
use crate::cli::args::FormatArgs;
use crate::cli::cli_context::CliContext;
use crate::cli::data_jobs::until_done;
use crate::cli::error::{CliError, Exit};
use crate::cli::output::printable;
use crate::cli::project_lookup::find;
use crate::cli::project_origin;
use crate::cli::project_source::{self, SourceArgs};

const POLL: Duration = Duration::from_millis(200);
/// Between two lines about one copy.
const LINE_INTERVAL: Duration = Duration::from_secs(3);

#[derive(Debug, Args)]
pub(in crate::cli) struct HandBackArgs {
    #[command(flatten)]
    source: SourceArgs,
    /// Also set aside files that are newer than the project's, and go on without data that cannot
    /// come along
    #[arg(long)]
    force: bool,
    /// Also replace this folder or file, which is outside the project's folder or not in the
    /// compose file; may be repeated
    #[arg(long, value_name = "PATH")]
    allow: Vec<PathBuf>,
    /// Check everything, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation
    #[arg(long, short)]
    yes: bool,
    #[command(flatten)]
    format: FormatArgs,
}

/// One run of the command.
struct HandBack<'a> {
    /// The project's name.
    name: &'a str,
    /// The folder of the compose file.
    folder: &'a Path,
    destinations: Destinations,
    client: Client,
    request: HandBackRequest,
    last_progress: Option<ProgressLine>,
}

/// A line of progress that was printed.
struct ProgressLine {
    /// Such as `copying folder ./data`.
    doing: String,
    at: Instant,
}

/// A folder or file that was replaced by the project's data.
struct ReplacedFolder {
    /// As the compose file has it.
    written: String,
    /// Where the user's former files are, if there were any.
    set_aside: Option<String>,
}

impl HandBack<'_> {
    /// Has the node take a step of the hand-back, and returns the state after it.
    async fn step(&mut self, step: HandBackStep) -> Result<HandBackView, CliError> {
        self.request.step = step;
        Ok(self.client.hand_back(self.name, &self.request).await?)
    }

    /// Prints the progress of a copy if a line is due, and waits a moment. Fails at Ctrl-C. `done`
    /// and `total` are bytes.
    async fn report(
        &mut self,
        cli: &mut CliContext<'_>,
        doing: &str,
        done: u64,
        total: u64,
    ) -> Result<(), CliError> {
        let last = self.last_progress.as_ref();
        let is_due = last.is_none_or(|last| last.doing != doing || last.at.elapsed() >= LINE_INTERVAL);
        if is_due && !doing.is_empty() {
            let share = if total > 0 {
                format!(": {} of {}", bytes(done.min(total)), bytes(total))
            } else {
                String::new()
            };
            cli.terminal.report(&format!("{}{share}\n", printable(doing)));
            self.last_progress = Some(ProgressLine { doing: doing.to_owned(), at: Instant::now() });
        }
        tokio::select! {
            biased;
            () = &mut cli.interrupt => Err(CliError::new(Exit::Interrupted, "interrupted")),
            () = Runtime::sleep(POLL) => Ok(()),
        }
    }

    /// The folders of the hand-back, each marked if it has to be copied. Fails if one cannot be
    /// copied, or if the node objects to something that needs `--force`.
    async fn check_folders(
        &self,
        cli: &CliContext<'_>,
        view: &HandBackView,
    ) -> Result<Vec<Folder>, CliError> {
        let home = cli.terminal.variables.get("HOME").map(Path::new);
        let mut all = Vec::new();
        for item in &view.items {
            all.extend(Folder::of(item, self.folder, home)?);
        }
        if all.is_empty() && view.objections.is_empty() {
            return Ok(all);
        }

        let used = self.paths_of_other_projects(cli, &view.node).await?;
        let force = self.request.force;
        let destinations = self.destinations.clone();
        let objections = view.objections.clone();
        let checked =
            Runtime::blocking(move || folders::check(all, &destinations, &used, force, objections)).await;
        checked.map_err(|error| CliError::new(Exit::Failed, error.to_string()))?
    }

    /// The users' own folders on `node` that other projects mount directly. A hand-back must not
    /// replace them.
    async fn paths_of_other_projects(
        &self,
        cli: &CliContext<'_>,
        node: &str,
    ) -> Result<Vec<UsedPath>, CliError> {
        let mut used = Vec::new();
        for other in cli.client.list_projects().await?.iter().filter(|project| project.name != self.name) {
            for store in other.stores.iter().filter(|store| store.in_place && store.node == node) {
                used.push(UsedPath { project: other.name.clone(), path: PathBuf::from(&store.location) });
            }
        }
        Ok(used)
    }

    /// Replaces one folder, and shows the progress. Returns where the user's former files are.
    async fn copy_folder(
        &mut self,
        cli: &mut CliContext<'_>,
        folder: Folder,
    ) -> Result<Option<String>, CliError> {
        let doing = format!("copying folder {}", folder.written);
        let total = folder.bytes;
        let done = Arc::new(AtomicU64::new(0));
        // After Ctrl-C this function returns and drops `done`. The upgrade then fails, which ends
        // the copy.
        let counter = Arc::downgrade(&done);
        let on_copied = move |bytes: u64| -> io::Result<()> {
            counter.upgrade().ok_or(io::ErrorKind::Interrupted)?.fetch_add(bytes, Ordering::Relaxed);
            Ok(())
        };

        let copy = Runtime::blocking(move || folder.replace(&on_copied));
        let mut copy = std::pin::pin!(copy);
        loop {
            tokio::select! {
                biased;
                ended = &mut copy => return ended.map_err(|error| CliError::new(Exit::Failed, error.to_string()))?,
                reported = self.report(cli, &doing, done.load(Ordering::Relaxed), total) => reported?,
            }
        }
    }

    /// Takes a recovery point, from which this host can fetch the data of another one.
    async fn take_point(&self, cli: &mut CliContext<'_>) -> Result<(), CliError> {
        cli.terminal.report("the data is on another host, so a recovery point brings it here\n");
        let point = JobSubmission {
            kind: JobKind::Point,
            label: Some("hand-back".to_owned()),
            ..JobSubmission::default()
        };
        let data_job = self.client.begin_job(self.name, &point).await?.job.unwrap_or_default();
        until_done(cli, self.name, &data_job, self.name).await.map(drop)
    }

    /// Has the node copy the volumes, and shows its progress.
    async fn copy_volumes(&mut self, cli: &mut CliContext<'_>) -> Result<HandBackView, CliError> {
        let mut view = self.step(HandBackStep::Copy).await?;
        while let Some(doing) = &view.doing {
            self.report(cli, doing, view.done_bytes, view.total_bytes).await?;
            view = self.step(HandBackStep::Progress).await?;
        }
        Ok(view)
    }

    /// Replaces the user's folders that lack the project's data, and returns those. Enters the
    /// paths of all folders in the request, for the node's last step.
    async fn copy_folders(
        &mut self,
        cli: &mut CliContext<'_>,
        folders: &[Folder],
    ) -> Result<Vec<ReplacedFolder>, CliError> {
        let mut replaced = Vec::new();
        for folder in folders {
            self.request.folders.insert(folder.written.clone(), folder.path.display().to_string());
            if folder.is_due {
                let set_aside = self.copy_folder(cli, folder.clone()).await?;
                replaced.push(ReplacedFolder { written: folder.written.clone(), set_aside });
            }
        }
        Ok(replaced)
    }

    /// Copies the volumes and folders of a project whose containers are gone to where Compose
    /// expects them, and returns the result. `before`: the check from before the project's removal.
    async fn carry_out(
        &mut self,
        cli: &mut CliContext<'_>,
        before: &HandBackView,
    ) -> Result<HandBackView, CliError> {
        // Check again: containers may have written their first data when they ended.
        let checked = self.step(HandBackStep::Check).await?;
        self.check_folders(cli, &checked).await?;
        // `before.node` is this host. Data on another host comes here through a recovery point.
        if checked.items.iter().any(|item| item.node != before.node) {
            self.take_point(cli).await?;
        }

        let view = self.copy_volumes(cli).await?;
        let folders = self.check_folders(cli, &view).await?;
        let replaced = self.copy_folders(cli, &folders).await?;
        placeholders::create(&cli.terminal.variables, self.name, &view.items)?;

        // Until this step the fleet's own data counts, so the command can be repeated.
        let mut view = self.step(HandBackStep::Finish).await?;
        for folder in replaced {
            if let Some(item) = view.items.iter_mut().find(|item| item.destination == folder.written) {
                item.set_aside = folder.set_aside;
            }
        }
        use_host_paths(&folders, &mut view);
        Ok(view)
    }
}

/// Replaces the paths of the compose file by those of this host.
fn use_host_paths(folders: &[Folder], view: &mut HandBackView) {
    for item in &mut view.items {
        if let Some(folder) = folders.iter().find(|folder| folder.written == item.destination) {
            item.destination = folder.path.display().to_string();
        }
    }
}

/// A line for each volume and folder, which begins with `verb`, and a warning for what stays
/// behind.
fn listed(view: &HandBackView, verb: &str) -> String {
    let mut lines = Vec::new();
    for item in &view.items {
        let mut line = format!("{verb}: {}", item.data);
        if item.folder.is_some() {
            line += &format!(" at {}", item.destination);
        }
        if item.node != view.node {
            line += &format!(", from {}", item.node);
        }
        if let Some(place) = &item.set_aside {
            line += &format!("; its former files are in {place}");
        }
        lines.push(line);
    }

    lines.extend(view.left_behind.iter().map(|sentence| format!("warning: {sentence}")));
    lines.iter().map(|line| printable(line) + "\n").collect()
}

/// Compose gets nothing of the services that the fleet's cache has replaced.
fn cache_warnings(project: &ProjectView) -> Vec<String> {
    let caches = project.services.iter().filter_map(|service| service.cache.as_ref());
    caches.map(|cache| format!("the keys of the cache {cache} stay in the fleet")).collect()
}

fn first_request(folder: &Path, args: &HandBackArgs) -> HandBackRequest {
    let mut request = HandBackRequest::default();
    request.origin = project_origin::origin(folder);
    request.checkout = Checkout::of(folder);
    request.force = args.force;
    request
}

/// Fails unless the node runs on this machine, and sees the project's folder.
fn check_same_host(view: &HandBackView, folder: &Path) -> Result<(), CliError> {
    if view.is_on_clients_host {
        return Ok(());
    }
    let message = format!("the node {} does not see {}", view.node, folder.display());
    Err(CliError::new(Exit::Failed, message)
        .hint("run the command as root on the host that will run Compose, in a folder outside /tmp"))
}

/// `longshore hand-back`: removes a project from the fleet, and puts its data where Docker Compose
/// expects it on this host.
pub(in crate::cli) async fn hand_back(cli: &mut CliContext<'_>, args: HandBackArgs) -> Result<(), CliError> {
    let format = args.format.format;
    let input = args.source.input(cli.terminal)?;
    let (name, folder) = project_source::locate(&input).map_err(|error| {
        error.hint(
            "run the command in the project's folder: Compose needs that file, and the fleet has no copy",
        )
    })?;
    let known = cli.client.inspect_project(&name).await?;
    if args.source.project.is_none() {
        let hint = format!("if this folder is for that project, run `longshore hand-back -p {name}`");
        project_origin::check_origin_of_data(&known, &folder).map_err(|error| error.hint(hint))?;
    }
    let mut command = HandBack {
        name: &name,
        folder: &folder,
        request: first_request(&folder, &args),
        client: cli.client.clone().with_reply_timeout(FOLDER_TIMEOUT),
        destinations: Destinations::new(input.clone(), &folder, &args.allow),
        last_progress: None,
    };

    // Find all that would fail while the project still runs.
    let mut view = command.step(HandBackStep::Check).await?;
    if view.is_handed_back {
        return cli
            .show(format, &view, |view, _| format!("{name} was handed back on {} already\n", view.node));
    }
    check_same_host(&view, &folder)?;
    let folders = command.check_folders(cli, &view).await?;
    use_host_paths(&folders, &mut view);
    placeholders::check(&cli.terminal.variables, &view.items)?;
    let mut warnings = cache_warnings(&known);
    warnings.extend(sent_files::check(&input, &known, &folders, args.force)?);
    view.left_behind.extend(warnings.clone());

    let plan = listed(&view, "to be handed back");
    if args.dry_run {
        return cli.show(format, &view, |_, _| format!("{plan}dry run: {name} was not changed\n"));
    }
    if cli.terminal.stdin_is_terminal && !args.yes {
        cli.terminal.report(&plan);
        let question = format!("Stop {name}, and hand it back to Compose on {}?", view.node);
        cli.terminal.confirm(&question, args.yes)?;
    }

    remove::remove_after_last_writes(cli, &name).await?;
    // A project without data has no record after its removal.
    if find(&cli.client, &name).await?.is_some() {
        let hint = format!("{name} is down, and has all its data; repeat the command, or run `longshore up`");
        view = Box::pin(command.carry_out(cli, &view)).await.map_err(|error| error.or_hint(hint))?;
        view.left_behind.extend(warnings);
    }

    view.is_handed_back = true;
    let option = args.source.project.as_ref().map(|name| format!(" -p {name}")).unwrap_or_default();
    let last_line = format!("{name} has left the fleet; start it with `docker compose{option} up -d`\n");
    cli.show(format, &view, |view, _| listed(view, "handed back") + &last_line)
}

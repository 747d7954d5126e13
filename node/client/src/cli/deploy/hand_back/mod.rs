//! `longshore hand-back`: removes a project, and puts its data where Docker Compose expects it.
//!
//! The node copies the volumes. Its unit forbids it to write to the user's folders, so this process
//! copies those. Until the last step the fleet's own data counts, so the command can be repeated.

mod destinations;
mod folders;
mod placeholders;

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
use self::folders::Folder;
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
    name: &'a str,
    /// That of the compose file.
    folder: &'a Path,
    destinations: Destinations,
    client: Client,
    request: HandBackRequest,
    /// The last line of progress, and when it was printed.
    shown: Option<(String, Instant)>,
}

impl HandBack<'_> {
    async fn step(&mut self, step: HandBackStep) -> Result<HandBackView, CliError> {
        self.request.step = step;
        Ok(self.client.hand_back(self.name, &self.request).await?)
    }

    /// Prints the progress of a copy, and waits a moment.
    async fn report(
        &mut self,
        cli: &mut CliContext<'_>,
        doing: &str,
        done: u64,
        total: u64,
    ) -> Result<(), CliError> {
        let is_due =
            self.shown.as_ref().is_none_or(|(last, at)| last != doing || at.elapsed() >= LINE_INTERVAL);
        if is_due && !doing.is_empty() {
            let share = if total > 0 {
                format!(": {} of {}", bytes(done.min(total)), bytes(total))
            } else {
                String::new()
            };
            cli.terminal.report(&format!("{}{share}\n", printable(doing)));
            self.shown = Some((doing.to_owned(), Instant::now()));
        }
        tokio::select! {
            biased;
            () = &mut cli.interrupt => Err(CliError::new(Exit::Interrupted, "interrupted")),
            () = Runtime::sleep(POLL) => Ok(()),
        }
    }

    /// The folders that have to be copied. Fails if one cannot be.
    async fn check_folders(
        &self,
        cli: &CliContext<'_>,
        view: &HandBackView,
    ) -> Result<Vec<Folder>, CliError> {
        let home = cli.terminal.variables.get("HOME").map(Path::new);
        let all = view.items.iter().filter_map(|item| Folder::of(item, self.folder, home).transpose());
        let all: Vec<Folder> = all.collect::<Result<_, _>>()?;
        if all.is_empty() && view.objections.is_empty() {
            return Ok(all);
        }
        let mut used = Vec::new();
        for other in cli.client.list_projects().await?.into_iter().filter(|it| it.name != self.name) {
            let here = other.stores.iter().filter(|store| store.in_place && store.node == view.node);
            used.extend(
                here.map(|store| (format!("the project {}", other.name), store.location.clone().into())),
            );
        }
        let force = self.request.force;
        let destinations = self.destinations.clone();
        let objections = view.objections.clone();
        let checked =
            Runtime::blocking(move || folders::check(all, &destinations, &used, force, objections)).await;
        checked.map_err(|error| CliError::new(Exit::Failed, error.to_string()))?
    }

    /// Returns where the former files are.
    async fn copy_folder(
        &mut self,
        cli: &mut CliContext<'_>,
        folder: Folder,
    ) -> Result<Option<String>, CliError> {
        let doing = format!("copying folder {}", folder.written);
        let total = folder.bytes;
        let done = Arc::new(AtomicU64::new(0));
        // After Ctrl-C the counter is gone, which ends the copy.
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

    /// For a project that is down.
    async fn carry_out(
        &mut self,
        cli: &mut CliContext<'_>,
        before: &HandBackView,
    ) -> Result<HandBackView, CliError> {
        // Containers may have written their first data when they ended.
        let checked = self.step(HandBackStep::Check).await?;
        self.check_folders(cli, &checked).await?;
        if checked.items.iter().any(|item| item.node != before.node) {
            cli.terminal.report("the data is on another host, so a recovery point brings it here\n");
            let point = JobSubmission {
                kind: JobKind::Point,
                label: Some("hand-back".to_owned()),
                ..JobSubmission::default()
            };
            let job = self.client.begin_job(self.name, &point).await?.job.unwrap_or_default();
            until_done(cli, self.name, &job, self.name).await?;
        }

        let mut view = self.step(HandBackStep::Copy).await?;
        while let Some(doing) = &view.doing {
            self.report(cli, doing, view.done_bytes, view.total_bytes).await?;
            view = self.step(HandBackStep::Progress).await?;
        }
        let mut copied = Vec::new();
        let folders = self.check_folders(cli, &view).await?;
        for folder in folders.clone() {
            let written = folder.written.clone();
            self.request.folders.insert(written.clone(), folder.path.display().to_string());
            if folder.is_due {
                copied.push((written, self.copy_folder(cli, folder).await?));
            }
        }
        placeholders::create(&cli.terminal.variables, self.name, &view.items)?;

        let mut view = self.step(HandBackStep::Finish).await?;
        for (written, set_aside) in copied {
            let item = view.items.iter_mut().find(|item| item.destination == written);
            item.into_iter().for_each(|item| item.set_aside.clone_from(&set_aside));
        }
        show_paths(&folders, &mut view);
        Ok(view)
    }
}

/// Replaces the paths of the compose file by those of this host.
fn show_paths(folders: &[Folder], view: &mut HandBackView) {
    for item in &mut view.items {
        if let Some(folder) = folders.iter().find(|folder| folder.written == item.destination) {
            item.destination = folder.path.display().to_string();
        }
    }
}

fn listed(view: &HandBackView, is_done: bool) -> String {
    let line = |item: &HandBackItem| {
        let from = if item.node == view.node { String::new() } else { format!(", from {}", item.node) };
        let former = item.set_aside.as_ref().map(|place| format!("; its former files are in {place}"));
        let verb = if is_done { "handed back" } else { "to be handed back" };
        let at = if item.folder.is_some() { format!(" at {}", item.destination) } else { String::new() };
        format!("{verb}: {}{at}{from}{}", item.data, former.unwrap_or_default())
    };
    let left = view.left_behind.iter().map(|sentence| format!("warning: {sentence}"));
    view.items.iter().map(line).chain(left).map(|line| printable(&line) + "\n").collect()
}

pub(in crate::cli) async fn hand_back(cli: &mut CliContext<'_>, args: HandBackArgs) -> Result<(), CliError> {
    let input = args.source.input(cli.terminal)?;
    let (name, folder) = project_source::locate(&input)?;
    let known = cli.client.inspect_project(&name).await?;
    let option = args.source.project.as_ref().map(|name| format!(" -p {name}")).unwrap_or_default();
    if option.is_empty() {
        let hint = format!("if this folder is for that project, run `longshore hand-back -p {name}`");
        project_origin::check_origin_of_data(&known, &folder).map_err(|error| error.hint(hint))?;
    }
    let mut request = HandBackRequest::default();
    request.origin = project_origin::origin(&folder);
    request.checkout = Checkout::of(&folder);
    request.force = args.force;
    let client = cli.client.clone().with_reply_timeout(FOLDER_TIMEOUT);
    let destinations = Destinations::new(input, &folder, &args.allow);
    let mut command = HandBack { name: &name, folder: &folder, destinations, client, request, shown: None };

    let mut view = command.step(HandBackStep::Check).await?;
    let format = args.format.format;
    if view.is_handed_back {
        return cli
            .show(format, &view, |view, _| format!("{name} was handed back on {} already\n", view.node));
    }
    if !view.is_on_clients_host {
        let message = format!("the node {} does not see {}", view.node, folder.display());
        return Err(CliError::new(Exit::Failed, message)
            .hint("run the command as root on the host that will run Compose, in a folder outside /tmp"));
    }
    show_paths(&command.check_folders(cli, &view).await?, &mut view);
    placeholders::check(&cli.terminal.variables, &view.items)?;
    let caches = known.services.iter().filter_map(|service| service.cache.as_ref());
    let caches =
        Vec::from_iter(caches.map(|cache| format!("the keys of the cache {cache} stay in the fleet")));
    view.left_behind.extend(caches.clone());
    if args.dry_run {
        return cli.show(format, &view, |view, _| {
            listed(view, false) + &format!("dry run: {name} was not changed\n")
        });
    }
    if cli.terminal.stdin_is_terminal && !args.yes {
        cli.terminal.report(&listed(&view, false));
        cli.terminal
            .confirm(&format!("Stop {name}, and hand it back to Compose on {}?", view.node), false)?;
    }

    remove::remove_after_last_writes(cli, &name).await?;
    // A project without data has no record after its removal.
    if find(&cli.client, &name).await?.is_some() {
        let hint = format!("{name} is down, and has all its data; repeat the command, or run `longshore up`");
        view = Box::pin(command.carry_out(cli, &view)).await.map_err(|error| error.or_hint(hint))?;
        view.left_behind.extend(caches);
    }
    view.is_handed_back = true;
    cli.show(format, &view, |view, _| {
        listed(view, true)
            + &format!("{name} has left the fleet; start it with `docker compose{option} up -d`\n")
    })
}

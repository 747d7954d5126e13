//! `longshore point ... --target URL`: this process reads the target. Only a restore needs a node.

use bytes::Bytes;
use futures_util::future::try_join;
use futures_util::stream;
use longshore_api::command::{Content, Operator, PointReader, TargetReader};
use longshore_api::types::JobPlan;
use tokio::sync::mpsc;

use super::files::{Destination, Meter, show_files};
use super::{PointCommand, RestoreArgs};
use crate::cli::cli_context::CliContext;
use crate::cli::error::{CliError, Exit};
use crate::cli::offsite::{self, AtTerminal, TargetArgs};
use crate::cli::output;

/// Bytes that go to the node at a time. The time limit applies to each piece.
const PIECE_BYTES: usize = 1 << 20;

impl PointCommand {
    pub(in crate::cli) fn has_url(&self) -> bool {
        match self {
            Self::Ls { from, .. } => from.has_url(),
            Self::Files(args) => args.from.has_url(),
            Self::Get(args) => args.from.has_url(),
            Self::Export(args) => args.from.has_url(),
            Self::Restore(args) => args.from.has_url(),
            _ => false,
        }
    }
}

pub(in crate::cli) async fn point_at_url(
    cli: &mut CliContext<'_>,
    command: PointCommand,
    reader: &dyn TargetReader,
) -> Result<(), CliError> {
    match command {
        PointCommand::Ls { session: project, from, list } => {
            let source = from.read(cli.terminal)?;
            let operator = &mut AtTerminal { terminal: cli.terminal, agrees: true };
            let is_named = project.is_some();
            let all = reader.list(&source, project, operator).await?;
            if is_named && all.is_empty() {
                cli.terminal.report("note: the target has no such project; without a name, this lists all\n");
            }
            offsite::show_points(cli, &all, list)
        }
        PointCommand::Files(args) => {
            let point = open(cli, reader, &args.from, &args.point).await?;
            let place = args.path.unwrap_or_default();
            show_files(cli, &point.files(&place).await?, args.format)?;
            report_damaged(cli, &point.lost_files(&place).await?);
            Ok(())
        }
        PointCommand::Get(args) => {
            let point = open(cli, reader, &args.from, &args.point).await?;
            let destination = Destination::create(cli, &args.output, args.force)?;
            save(cli, &*point, Content::Path(args.path), destination).await
        }
        PointCommand::Export(args) => {
            let point = open(cli, reader, &args.from, &args.point).await?;
            let destination = args.destination(cli)?;
            save(cli, &*point, if args.tar { Content::Tar } else { Content::Export }, destination).await
        }
        PointCommand::Restore(mut args) => {
            args.source.point = import(cli, reader, &args).await?;
            args.from = TargetArgs::default();
            Box::pin(super::point(cli, PointCommand::Restore(args))).await
        }
        other => Box::pin(super::point(cli, other)).await,
    }
}

/// For commands that only read, and so ask nothing.
async fn open(
    cli: &mut CliContext<'_>,
    reader: &dyn TargetReader,
    from: &TargetArgs,
    name: &str,
) -> Result<Box<dyn PointReader>, CliError> {
    let source = from.read(cli.terminal)?;
    reader.open(&source, name, &mut AtTerminal { terminal: cli.terminal, agrees: true }).await
}

fn report_damaged(cli: &mut CliContext<'_>, files: &[String]) {
    for file in files {
        cli.terminal.report(&format!("damaged: {}\n", output::one_line(file)));
    }
}

async fn save(
    cli: &mut CliContext<'_>,
    point: &dyn PointReader,
    content: Content,
    mut destination: Destination<'_>,
) -> Result<(), CliError> {
    let (sender, mut pieces) = mpsc::channel::<Bytes>(1);
    let store = async {
        while let Some(piece) = pieces.recv().await {
            destination.write(&piece, cli.terminal)?;
        }
        Ok(())
    };
    let (damaged, ()) = tokio::select! {
        biased;
        () = &mut cli.interrupt => return Err(CliError::quiet(Exit::Interrupted)),
        both = try_join(point.write(content, sender), store) => both?,
    };
    destination.finish(&output::one_line(&point.view().id), cli.terminal)?;

    if damaged.is_empty() {
        return Ok(());
    }
    report_damaged(cli, &damaged);
    let message =
        format!("the tar lacks {}, and has all others", output::count(damaged.len(), "damaged file"));
    Err(CliError::new(Exit::Partial, message).hint("an older recovery point may have them"))
}

/// Returns the id that the point has in this fleet.
async fn import(
    cli: &mut CliContext<'_>,
    reader: &dyn TargetReader,
    args: &RestoreArgs,
) -> Result<String, CliError> {
    let present = cli.client.list_sessions().await?;
    let source = args.from.read(cli.terminal)?;
    let operator = &mut AtTerminal { terminal: cli.terminal, agrees: args.yes };
    let point = reader.open(&source, &args.source.point, operator).await?;
    let view = point.view();
    if args.source.point != view.id
        && let Some(earlier) = point.last_before_new_beginning()
    {
        let message = format!("the newest recovery point of {} lacks its earlier data", view.session);
        let hint =
            format!("name {earlier} for the earlier data, or {} for the newest", output::one_line(&view.id));
        return Err(CliError::new(Exit::Failed, message).hint(hint));
    }
    if args.copy.is_none() && present.iter().any(|it| it.name == view.session && !it.runs.is_empty()) {
        operator.weigh(&[format!(
            "this replaces {}, which runs in this fleet; --as NAME makes a copy",
            view.session
        )])?;
    }

    let plan = send(cli, &*point).await?;
    let id = offsite::until_imported(cli, plan).await?;
    offsite::report_import(cli, &view, &id);
    Ok(id)
}

async fn send(cli: &mut CliContext<'_>, point: &dyn PointReader) -> Result<JobPlan, CliError> {
    let client = offsite::patient(cli);
    let (from_target, mut batches) = mpsc::channel::<Bytes>(1);
    let (to_node, mut pieces) = mpsc::channel(1);
    let forward = async {
        let mut meter = Meter::new(0);
        while let Some(batch) = batches.recv().await {
            for piece in batch.chunks(PIECE_BYTES) {
                if to_node.send(Ok(batch.slice_ref(piece))).await.is_err() {
                    // The node has stopped reading, and its reply says why.
                    return Ok(());
                }
                meter.add(piece.len(), cli.terminal);
            }
        }
        drop(to_node);
        Ok(())
    };
    tokio::select! {
        biased;
        Err(error) = try_join(point.write(Content::Portable, from_target), forward) => Err(error),
        plan = client.adopt_point(stream::poll_fn(move |context| pieces.poll_recv(context))) => Ok(plan?),
    }
}

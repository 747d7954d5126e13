//! What a command says and asks before it replaces the volumes of a project.

use longshore_api::types::*;

use super::jobs::{self, JobArgs};
use super::render;
use crate::cli::cli_context::CliContext;
use crate::cli::error::CliError;
use crate::cli::output::one_line;

/// Who keeps the old data if the project gets new volumes, and what no undo will bring back.
fn notes(project: &str, generations: &[GenerationView]) -> Vec<String> {
    let mut notes = Vec::new();
    for generation in generations.iter().filter(|it| it.present) {
        let node = generation.node.as_deref().unwrap_or_default();
        for volume in generation.volumes.iter().filter(|it| it.external || !it.also_used_by.is_empty()) {
            let name = &volume.on_engine;
            let fate = if volume.external {
                format!("the external volume {name} on {node} keeps the old data, and is never deleted")
            } else {
                format!("the volume {name} on {node} keeps the old data")
            };
            let users: String = volume.also_used_by.iter().map(|other| format!("{other} and ")).collect();
            notes.push(format!(
                "{fate}; only {project} gets another volume, while {users}any later project will use {name}"
            ));
        }
    }
    for generation in generations.iter().filter(|it| !it.present) {
        let number = generation.number;
        let note = |cache| {
            format!(
                "after this, no undo brings back the keys that {cache} had in generation {number}; \
                 to keep them, first run `longshore point create {project} --generation {number}`"
            )
        };
        notes.extend(generation.caches.iter().map(note));
    }
    notes
}

/// Empty for a new copy, and if the node is older than the list of generations.
pub(super) async fn known_generations(cli: &CliContext<'_>, project: &str) -> Vec<GenerationView> {
    cli.client.list_generations(project).await.unwrap_or_default()
}

pub(super) fn report_notes(cli: &mut CliContext<'_>, project: &str, generations: &[GenerationView]) {
    for note in notes(project, generations) {
        cli.terminal.report(&format!("note: {}\n", one_line(&note)));
    }
}

/// Call it before a restore, a move or a failover.
pub(super) async fn announce(cli: &mut CliContext<'_>, project: &str) {
    let generations = known_generations(cli, project).await;
    report_notes(cli, project, &generations);
}

/// Runs a restore or a test. On a terminal, it first shows the loss, and asks.
pub(super) async fn restore(
    cli: &mut CliContext<'_>,
    name: &str,
    asked: &JobSubmission,
    yes: bool,
    args: JobArgs,
) -> Result<(), CliError> {
    if asked.kind == JobKind::Restore {
        announce(cli, name).await;
    }
    if yes || asked.dry_run || !cli.terminal.stdin_is_terminal {
        return jobs::run(cli, name, asked, args).await;
    }

    let plan = jobs::begin(cli, name, &JobSubmission { dry_run: true, ..asked.clone() }).await?;
    cli.terminal.report(&render::plan(&plan));
    if render::replaces_data(&plan) {
        cli.terminal.confirm("Restore, and set these writes aside?", yes)?;
    }
    let plan = jobs::begin(cli, name, asked).await?;
    jobs::finish(cli, &plan, args).await
}

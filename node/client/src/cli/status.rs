//! `longshore status`.

use super::args::FormatArgs;
use super::cli_context::CliContext;
use super::error::{CliError, Exit};
use super::project_lookup::if_found;
use super::{incident, mirror_view, offsite, output, points};
use longshore_api::types::{MirrorView, StatusView};

#[derive(serde::Serialize)]
struct Report<'a> {
    #[serde(flatten)]
    status: &'a StatusView,
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    mirrors: &'a [MirrorView],
}

pub(super) async fn status(cli: &mut CliContext<'_>, args: FormatArgs) -> Result<(), CliError> {
    let (status, mirrors) = futures_util::future::join(cli.client.status(), cli.client.list_mirrors()).await;
    let mut status = status?;
    // Nodes before release 0.30.0 have no mirrors, and no route for them.
    let mut mirrors = if_found(mirrors)?.unwrap_or_default();
    let has_failed =
        status.unprotected.iter().any(|gap| gap.is_failure) || mirrors.iter().any(mirror_view::is_failing);
    let incident = if status.warnings.is_empty() { None } else { incident::find(cli, args.format).await };
    let mut text = String::new();
    if let Some(incident) = incident {
        text = incident::render(&incident);
        status.unprotected.retain(|gap| incident.projects.iter().all(|project| project.name != gap.session));
        // The incident's command also knows what else the project would lack.
        let is_listed = |name: &str| incident.projects.iter().any(|project| project.name == name);
        for mirror in mirrors.iter_mut().filter(|mirror| is_listed(&mirror.session)) {
            mirror.hint = None;
        }
        status.warnings = incident.other_warnings;
    }
    cli.show(args.format, &Report { status: &status, mirrors: &mirrors }, |_, _| {
        text + &mirror_view::block(&mirrors)
            + &points::unprotected(&status.unprotected)
            + &offsite::summary(&status.offsite)
            + &render(&status)
    })?;
    match has_failed {
        true => Err(CliError::quiet(Exit::Failed)),
        false => Ok(()),
    }
}

pub(super) fn render(status: &StatusView) -> String {
    let mut pairs = vec![
        ("fleet", status.fleet.clone()),
        ("node", format!("{} ({}), {}", status.node_id, status.name, output::role(status.role))),
        ("address", status.address.clone()),
        ("leader", status.leader.clone().unwrap_or_else(|| "none known".to_owned())),
        (
            "nodes",
            format!("{} of {} alive, {} voting", status.nodes_alive, status.nodes_total, status.voters),
        ),
        (
            "log",
            format!(
                "term {}, committed {}, applied {}",
                status.term, status.committed_index, status.applied_index
            ),
        ),
        ("operations", format!("{} running in this node's groups", status.operations_running)),
        ("engine", output::engine_in_full(&status.engine)),
        ("version", status.version.clone()),
    ];
    // Nodes of release 0.1.0 do not report this.
    if !status.formats.is_empty() {
        pairs.push(("formats", format!("those of {}", status.formats)));
    }
    pairs.push(("up for", output::span(status.uptime_ms)));
    if let Some(skew_ms) = status.clock_skew_max_ms {
        pairs.push(("clock skew", format!("{skew_ms} ms at most")));
    }
    let warnings: Vec<String> = status.warnings.iter().map(|warning| output::one_line(warning)).collect();
    if !warnings.is_empty() {
        pairs.push(("warnings", warnings.join("\n")));
    }
    output::fields(&pairs)
}

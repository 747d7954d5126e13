//! `longshore doctor`: problems of health, configuration and security on all nodes.

use std::time::Duration;

use super::args::ListArgs;
use super::cli_context::CliContext;
use super::error::{CliError, Exit};
use super::output;
use longshore_api::client::ClientError;
use longshore_api::types::{Checkup, ErrorCode, Finding, Forecast, Severity, WhatIfQuery};

const REPLY_TIMEOUT: Duration = Duration::from_secs(10);
/// A host may take 30 s for a mount, after it has formatted the image.
const TRIAL_TIMEOUT: Duration = Duration::from_secs(130);
/// Names of nodes in one line. JSON has all.
const NAMES_MAX: usize = 8;

#[derive(Debug, Clone, Copy, clap::Args)]
pub(super) struct DoctorArgs {
    /// Let each host mount a small mirrored image [default: if a project asks for a mirror]
    #[arg(long)]
    mirror: bool,
    #[command(flatten)]
    list: ListArgs,
}

#[derive(serde::Serialize)]
struct Report<'a> {
    #[serde(flatten)]
    checkup: &'a Checkup,
    /// It has no effect on the exit code.
    worst_case: Option<Forecast>,
    /// How many hosts have mounted a mirrored image, if they were asked to.
    #[serde(skip_serializing_if = "Option::is_none")]
    mirror_hosts: Option<usize>,
}

/// Lets the hosts try a mount, and adds their findings. Returns how many have succeeded. `None`:
/// the user may not start that, and has not asked for it.
async fn try_mirrors(
    cli: &CliContext<'_>,
    checkup: &mut Checkup,
    is_asked_for: bool,
) -> Result<Option<usize>, CliError> {
    let trial = match cli.client.clone().with_reply_timeout(TRIAL_TIMEOUT).try_mirrors().await {
        Ok(trial) => trial,
        // A fleet without a quorum cannot confirm a user, and its other findings matter more.
        Err(ClientError::Api { error, .. })
            if !is_asked_for && matches!(error.code, ErrorCode::Denied | ErrorCode::NoQuorum) =>
        {
            return Ok(None);
        }
        Err(error) => return Err(error.into()),
    };
    let able = (trial.nodes as usize).saturating_sub(trial.findings.len() + trial.unknown.len());
    checkup.findings.extend(trial.findings);
    checkup.findings.sort_by_key(|finding| (finding.muted, std::cmp::Reverse(finding.severity)));
    Ok(Some(able))
}

pub(super) async fn doctor(cli: &mut CliContext<'_>, args: DoctorArgs) -> Result<(), CliError> {
    let DoctorArgs { mirror: is_asked_for, list: args } = args;
    let (client, each) = (
        cli.client.clone().with_reply_timeout(REPLY_TIMEOUT),
        WhatIfQuery { brief: true, ..WhatIfQuery::default() },
    );
    let (checkup, forecasts, mirrors) =
        futures_util::future::join3(client.checkup(), client.what_if(&each), client.list_mirrors()).await;
    let mut checkup = checkup?;
    let worst_case = forecasts.ok().and_then(|it| it.forecasts.into_iter().next());
    let mut mirror_hosts = None;
    if is_asked_for || mirrors.is_ok_and(|all| !all.is_empty()) {
        mirror_hosts = try_mirrors(cli, &mut checkup, is_asked_for).await?;
    }

    let counting = || checkup.findings.iter().filter(|finding| !finding.muted);
    match args.quiet {
        true => cli.print(&counting().map(|it| output::one_line(&it.code) + "\n").collect::<String>())?,
        false => {
            cli.show(args.format, &Report { checkup: &checkup, worst_case, mirror_hosts }, |report, _| {
                render(report)
            })?
        }
    }
    match counting().any(|finding| finding.severity >= Severity::Error) {
        true => Err(CliError::quiet(Exit::Failed)),
        false if checkup.unknown.is_empty() => Ok(()),
        false => Err(CliError::quiet(Exit::Partial)),
    }
}

fn names(nodes: &[String]) -> String {
    match nodes.split_at_checked(NAMES_MAX) {
        Some((first, rest)) if !rest.is_empty() => format!("{} and {} more", first.join(", "), rest.len()),
        _ => nodes.join(", "),
    }
}

pub(super) fn describe(finding: &Finding) -> String {
    let muted = if finding.muted { "muted " } else { "" };
    let on = if finding.nodes.is_empty() { String::new() } else { format!(" on {}", names(&finding.nodes)) };
    let head = format!("{muted}{} {}{on}", finding.severity.name(), finding.code);
    let lines = [&finding.what, &finding.remedy].into_iter().filter(|line| !line.is_empty());
    lines.fold(output::one_line(&head) + "\n", |text, line| format!("{text}  {}\n", output::one_line(line)))
}

fn render(Report { checkup, worst_case, mirror_hosts }: &Report<'_>) -> String {
    let mut text: String = checkup.findings.iter().map(|finding| describe(finding) + "\n").collect();
    if let Some(first) = checkup.unknown.first() {
        let nodes: Vec<String> = checkup.unknown.iter().map(|missing| missing.node.clone()).collect();
        let [head, why] =
            [names(&nodes), format!("{}: {}", first.node, first.why)].map(|it| output::one_line(&it));
        text.push_str(&format!("not examined: {head}\n  {why}\n\n"));
    }
    if let Some(able) = mirror_hosts {
        text += &format!("mirrors\n  {} could mount a mirrored image\n\n", output::count(*able, "host"));
    }
    let worst = worst_case.as_ref().map_or("It is unknown.".to_owned(), |it| output::one_line(&it.summary));
    text.push_str(&format!("the worst case\n  {worst}\n  see `longshore what-if --all`\n\n"));
    let counting = checkup.findings.iter().filter(|finding| !finding.muted);
    let (warnings, errors): (Vec<_>, Vec<_>) =
        counting.partition(|finding| finding.severity == Severity::Warning);
    let examined = (checkup.nodes as usize).saturating_sub(checkup.unknown.len());
    let (nodes, errors, warnings) = (
        output::count(checkup.nodes as usize, "node"),
        output::count(errors.len(), "error"),
        output::count(warnings.len(), "warning"),
    );
    let security = if checkup.security_checked { "" } else { "; only admins get the checks of security" };
    format!("{text}Examined {examined} of {nodes}: {errors}, {warnings}{security}\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn problem_of_a_hundred_nodes_is_one_short_line() {
        let finding = Finding {
            code: "disk-low".into(),
            severity: Severity::Warning,
            security: false,
            nodes: (0..100).map(|node| format!("h{node}")).collect(),
            what: "little\nspace".into(),
            remedy: String::new(),
            muted: false,
        };
        let text = describe(&finding);
        assert!(
            text.starts_with("warning disk-low on h0, h1, h2, h3, h4, h5, h6, h7 and 92 more\n  little"),
            "{text}"
        );
        assert_eq!(text.lines().count(), 2);
    }
}
